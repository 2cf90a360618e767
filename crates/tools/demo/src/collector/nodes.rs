//! The nodes of a collector cluster as processes of this binary.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_cluster::Status;
use quorate_tool_support::Failure;
use quorate_trace_client::Collector;
use tempfile::TempDir;
use tokio::time::sleep;

use crate::STEP_TIMEOUT;
use crate::members::reserve_addresses;
use crate::process::{Process, last_lines};
use crate::shell;

pub(super) const COUNT: usize = 3;

const POLL: Duration = Duration::from_millis(50);

/// The nodes, by their places from 0. When this is dropped, the processes end and the directory is removed.
pub(super) struct Nodes {
    // Before the directory, so that they have ended when it is removed.
    nodes: Vec<Node>,
    dir: TempDir,
}

struct Node {
    http: String,
    query: String,
    process: Option<Process>,
}

impl Nodes {
    /// Writes the configurations. No node is started.
    pub(super) fn create() -> Result<Self, Failure> {
        let dir = tempfile::Builder::new().prefix("quorate-demo-").tempdir();
        let dir = dir.map_err(Failure::local("creating a temporary directory"))?;
        let addresses = reserve_addresses(4 * COUNT)?;
        let (addresses, _) = addresses.as_chunks::<4>();
        let peers: Vec<&String> = addresses.iter().map(|[.., peer]| peer).collect();
        let mut nodes = Nodes {
            nodes: Vec::new(),
            dir,
        };
        for (place, [grpc, http, query, peer]) in addresses.iter().enumerate() {
            let data = toml::Value::from(nodes.file(place, "data").to_string_lossy().into_owned());
            let join = if place == 0 { &[][..] } else { &peers[..] };
            let text = format!(
                "[data]\ndir = {data}\n\n[listen]\ngrpc = {grpc:?}\nhttp = {http:?}\nquery = {query:?}\n\n\
                 [assembly]\nquiet = \"1s\"\n\n[cluster]\npeer = {peer:?}\njoin = {join:?}\ntrace_hand_overs = true\n"
            );
            let path = nodes.file(place, "toml");
            fs::write(&path, text)
                .map_err(Failure::local(format!("writing {}", path.display())))?;
            nodes.nodes.push(Node {
                http: format!("http://{http}"),
                query: format!("http://{query}"),
                process: None,
            });
        }
        Ok(nodes)
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    fn file(&self, place: usize, extension: &str) -> PathBuf {
        self.dir()
            .join(format!("collector{}.{extension}", place + 1))
    }

    /// The addresses for OTLP over HTTP.
    pub(super) fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.http.clone()).collect()
    }

    pub(super) fn start(&mut self, place: usize) -> Result<(), Failure> {
        let (config, log) = (self.file(place, "toml"), self.file(place, "log"));
        self.nodes[place].process = Some(Process::run(
            "collector",
            place as u32 + 1,
            &config,
            &log,
            &[],
        )?);
        Ok(())
    }

    /// Ends a node with SIGKILL.
    pub(super) fn kill(&mut self, place: usize) {
        self.nodes[place].process = None;
    }

    pub(super) fn delete_data(&self, place: usize) -> Result<(), Failure> {
        fs::remove_dir_all(self.file(place, "data"))
            .map_err(Failure::local("deleting a data directory"))
    }

    /// The process and the address of a node, for reading.
    pub(super) fn describe(&self, place: usize) -> String {
        let node = &self.nodes[place];
        let pid = node.process.as_ref().map_or(0, |process| process.0.id());
        format!("process {pid}, traces at {}", node.query)
    }

    /// A client of a node's query port.
    pub(super) async fn client(&self, place: usize) -> Result<Collector, Failure> {
        let unreachable =
            |why: String| Failure::Cluster(format!("{}: {why}", self.nodes[place].query));
        let address = self.nodes[place].query.parse::<http::Uri>();
        let address = address.map_err(|error| unreachable(error.to_string()))?;
        let client = Collector::new(&address, &Default::default()).await;
        client.map_err(|error| unreachable(error.to_string()))
    }

    /// The status of a node, once `is_wanted` holds for it.
    async fn status(
        &mut self,
        place: usize,
        what: &str,
        is_wanted: impl Fn(&Status) -> bool,
    ) -> Result<Status, Failure> {
        let (client, begun) = (self.client(place).await?, Instant::now());
        loop {
            if let Some(status) = client.cluster().await.ok().filter(&is_wanted) {
                return Ok(status);
            }
            let process = self.nodes[place].process.as_mut();
            if let Some(Ok(Some(status))) = process.map(|process| process.0.try_wait()) {
                return Err(Failure::Cluster(format!(
                    "a node ended by itself: {status}"
                )));
            }
            if begun.elapsed() > STEP_TIMEOUT {
                return Err(Failure::Cluster(format!("{what} within {STEP_TIMEOUT:?}")));
            }
            sleep(POLL).await;
        }
    }

    /// The id that the cluster has given to a node.
    pub(super) async fn id(&mut self, place: usize) -> Result<u32, Failure> {
        Ok(self
            .status(place, "a node did not start", |_| true)
            .await?
            .node)
    }

    pub(super) async fn place_of_leader(&mut self) -> Result<usize, Failure> {
        for place in 0..COUNT {
            let status = self
                .status(place, "no leader was elected", |it| it.leader.is_some())
                .await?;
            if status.leader == Some(status.node) {
                return Ok(place);
            }
        }
        Err(Failure::Cluster(
            "the nodes do not agree on their leader".to_owned(),
        ))
    }

    /// Waits until all nodes say that every trace has its copies and nothing is moving.
    pub(super) async fn settled(&mut self) -> Result<Status, Failure> {
        let what = "the cluster did not settle";
        let is_settled = |status: &Status| status.settled && status.nodes.len() == COUNT;
        for place in 1..COUNT {
            self.status(place, what, is_settled).await?;
        }
        self.status(0, what, is_settled).await
    }

    /// Adds the end of each log to a failure, as the logs are about to be removed.
    pub(super) fn explain(&self, failure: Failure) -> Failure {
        let Failure::Cluster(mut text) = failure else {
            return failure;
        };
        for place in 0..COUNT {
            let log = fs::read_to_string(self.file(place, "log")).unwrap_or_default();
            text += &last_lines(place as u32 + 1, &log);
        }
        Failure::Cluster(text)
    }

    /// Leaves the processes and the directory to the user, and returns commands to try.
    pub(super) fn keep(mut self) -> String {
        let mut pids = Vec::new();
        for process in self.nodes.iter_mut().filter_map(|node| node.process.take()) {
            pids.push(process.0.id().to_string());
            // Its drop would kill it.
            std::mem::forget(process);
        }
        self.dir.disable_cleanup(true);
        format!(
            "{}\n\
             export QUORATE_COLLECTOR={}    # open it in a browser, too\n\
             export OTEL_EXPORTER_OTLP_ENDPOINT={}\n\
             quorate collector status\n\
             quorate trace search --service quorate-collector    # the hand-overs\n\
             kill {}; rm -r {}    # ends it",
            shell::alias(),
            self.nodes[0].query,
            self.nodes[0].http,
            pids.join(" "),
            shell::word(self.dir())
        )
    }
}
