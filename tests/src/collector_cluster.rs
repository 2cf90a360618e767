//! A collector cluster of real processes.

use crate::binary;
use crate::collector::Collector;
use crate::links::Links;
use crate::process::free_addresses;
use crate::programs;
use crate::wait::eventually;
use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use std::process::Output;
use std::time::Duration;
use tokio::time::sleep;

/// A trace is complete after 300 ms of quiet, and incomplete after two seconds.
pub const SHORT_WINDOWS: &str = "[assembly]\nquiet = \"300ms\"\ndeadline = \"2s\"\n";

/// The status takes a debug build some milliseconds, so it is asked for less often than other conditions.
const STATUS_PAUSE: Duration = Duration::from_millis(100);

/// The nodes of a cluster, by their index from 0. The ids that the cluster gives them may be in another order.
pub struct CollectorCluster {
    /// The nodes. They need not run.
    pub nodes: Vec<Collector>,
    /// The peer address of each node.
    pub peers: Vec<String>,
}

impl CollectorCluster {
    /// Starts `count` nodes with [`SHORT_WINDOWS`], and waits until they have settled.
    pub async fn start(count: usize, copies: u8) -> Self {
        let keys = format!("copies = {copies}\n");
        CollectorCluster::with(count, SHORT_WINDOWS, &keys).await
    }

    /// Starts `count` nodes with these further `sections`, and these `keys` in the section `[cluster]`.
    pub async fn with(count: usize, sections: &str, keys: &str) -> Self {
        let mut cluster = CollectorCluster::create(count, sections, keys);
        (0..count).for_each(|node| cluster.launch(node));
        cluster.settled().await;
        cluster
    }

    /// Nodes that do not run yet. Node 0 founds the cluster, and the others join any node.
    pub fn create(count: usize, sections: &str, keys: &str) -> Self {
        let addresses = |_| {
            let [[grpc, http], [query, peer]] = free_addresses();
            [grpc, http, query, peer]
        };
        let addresses: Vec<[String; 4]> = (0..count).map(addresses).collect();
        let peers: Vec<String> = addresses.iter().map(|[.., peer]| peer.clone()).collect();
        let node = |(node, [grpc, http, query, peer]): (usize, [String; 4])| {
            let join = if node == 0 { &[][..] } else { &peers[..] };
            let sections = format!("{sections}[cluster]\npeer = {peer:?}\njoin = {join:?}\n{keys}");
            Collector::create_at([grpc, http, query], &sections)
        };
        CollectorCluster {
            nodes: addresses.into_iter().enumerate().map(node).collect(),
            peers,
        }
    }

    /// Changes the configuration file of a node.
    pub fn configure(&self, node: usize, change: impl FnOnce(String) -> String) {
        let path = self.nodes[node].dir().join("collector.toml");
        let text = fs::read_to_string(&path).expect("the configuration can be read");
        fs::write(path, change(text)).expect("the configuration can be written");
    }

    /// Starts the process of a node.
    pub fn launch(&mut self, node: usize) {
        self.nodes[node].launch();
    }

    /// Stops a node with SIGTERM, and checks that it exits in good order.
    pub async fn stop(&mut self, node: usize) {
        self.nodes[node].signal(Signal::TERM);
        assert_eq!(self.nodes[node].ended().await.code, Some(0));
    }

    /// Kills a node and deletes its data directory.
    pub fn lose_disk(&mut self, node: usize) {
        self.nodes[node].kill();
        fs::remove_dir_all(self.nodes[node].data()).expect("a data directory can be deleted");
    }

    /// Cuts the link between two nodes of a simulation.
    pub fn break_link(&self, one: usize, other: usize) {
        Links::between(&[self.nodes[one].host()], &[self.nodes[other].host()]).cut(true);
    }

    /// The nodes whose processes run.
    pub fn running(&self) -> Vec<usize> {
        let nodes = 0..self.nodes.len();
        nodes.filter(|node| self.nodes[*node].runs()).collect()
    }

    /// The status of the cluster as a node reports it.
    pub fn status(&self, node: usize) -> Option<Value> {
        self.nodes[node].json("/api/quorate/cluster")
    }

    /// The id of a running node.
    pub fn id(&self, node: usize) -> u64 {
        let status = self.status(node).expect("the node answers");
        status["node"].as_u64().expect("a status names its node")
    }

    /// Waits until `condition` holds for the status of every running node.
    pub async fn until(&self, what: &str, condition: impl Fn(&Value) -> bool) {
        eventually(what, || async {
            let failed = self.nodes.iter().position(Collector::has_failed);
            assert_eq!(failed, None, "a node has failed before: {what}");
            let holds = |node| self.status(node).is_some_and(|status| condition(&status));
            let all = self.running().into_iter().all(holds);
            if !all {
                sleep(STATUS_PAUSE).await;
            }
            all.then_some(())
        })
        .await;
    }

    /// Waits until the running nodes are the members, every trace has all its copies, and nothing is moving.
    pub async fn settled(&self) {
        let count = self.running().len();
        self.until("the cluster has settled", |status| {
            status["settled"] == true
                && status["nodes"]
                    .as_array()
                    .is_some_and(|it| it.len() == count)
        })
        .await;
    }

    /// Waits until no node has open traces or closed ledgers.
    pub async fn all_sealed(&self) {
        let has_none = |node: usize| {
            let live = self.nodes[node].get("/metrics");
            live.is_ok_and(|(_, text)| text.lines().any(|line| line == "quorate_open_spans 0"))
        };
        self.until("all traces are sealed", |status| {
            let mut ledgers = status["ledgers"].as_array().into_iter().flatten();
            ledgers.all(|ledger| ledger["phase"] == "serving")
                && self.running().into_iter().all(has_none)
        })
        .await;
    }

    /// Sends a request to a node until it is acknowledged, as an SDK does.
    pub async fn send(&self, node: usize, request: &[u8]) {
        self.nodes[node]
            .eventually("the spans are acknowledged", || async {
                matches!(self.nodes[node].send(request), Ok(200)).then_some(())
            })
            .await;
    }

    /// Runs `quorate collector ARGUMENTS` against a node.
    pub fn command(&self, node: usize, arguments: &[&str]) -> Output {
        let mut command = programs::command(binary::quorate());
        command.arg("collector").args(arguments).arg("--from");
        command.arg(format!("http://{}", self.nodes[node].query));
        command.output().expect("the binary can be run")
    }

    /// Removes a running node by asking another, waits until its process has ended, and deletes its directory.
    pub async fn remove(&mut self, node: usize) {
        let other = self.running().into_iter().find(|other| *other != node);
        let id = self.id(node).to_string();
        let output = self.command(other.expect("another node runs"), &["remove", &id]);
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        assert_eq!(self.nodes[node].ended().await.code, Some(0));
        self.lose_disk(node);
        let join = format!("join = {:?}", self.peers);
        self.configure(node, |text| text.replace("join = []", &join));
    }
}
