//! Members of the example as processes.

use bytes::Bytes;
use http::{Method, Request};
use quorate_admin::Cluster;
use quorate_http_client::HttpClient;
use quorate_tests::process::{Process, free_addresses};
use quorate_tests::programs;
use quorate_tests::wait::DEADLINE;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::time::sleep;

pub(crate) const MEMORY_KIB: u64 = 256 << 10;

/// The body of a successful answer.
pub(crate) async fn call(address: &str, method: Method, path: &str, body: Bytes) -> Option<Bytes> {
    let request = Request::builder()
        .method(method)
        .uri(format!("http://{address}{path}"));
    let request = request
        .header("content-type", "application/json")
        .body(body);
    let answer = HttpClient::new(DEADLINE).send(request.ok()?).await.ok()?;
    answer.status.is_success().then_some(answer.body)
}

/// Sends a request to one member after the other, until one succeeds.
pub(crate) async fn retry(addresses: &[String], method: Method, path: &str, body: Value) -> Value {
    let (body, began) = (Bytes::from(body.to_string()), Instant::now());
    for address in addresses.iter().cycle() {
        if let Some(answer) = call(address, method.clone(), path, body.clone()).await {
            return serde_json::from_slice(&answer).unwrap();
        }
        assert!(
            began.elapsed() < 5 * DEADLINE,
            "{method} {path} keeps failing"
        );
        sleep(Duration::from_millis(20)).await;
    }
    unreachable!("there are addresses")
}

pub(crate) struct Members {
    pub(crate) processes: BTreeMap<usize, Process>,
    pub(crate) dir: TempDir,
    peers: Vec<String>,
    pub(crate) metrics: Vec<String>,
    pub(crate) http: Vec<String>,
    pub(crate) log_mib: u64,
    pub(crate) peak_kib: u64,
}

impl Members {
    /// Addresses for four members, none of which runs yet.
    pub(crate) fn new(log_mib: u64) -> Self {
        let addresses = free_addresses::<6>().concat();
        let [peers, http, metrics] = [0, 4, 8].map(|at| addresses[at..at + 4].to_vec());
        Members {
            processes: BTreeMap::new(),
            dir: tempfile::tempdir().unwrap(),
            peers,
            http,
            metrics,
            log_mib,
            peak_kib: 0,
        }
    }

    pub(crate) fn cluster(&self) -> Cluster {
        Cluster::new(self.http[..self.processes.len().max(3)].to_vec(), None)
    }

    pub(crate) fn data(&self, id: usize) -> PathBuf {
        self.dir.path().join(format!("data-{id}"))
    }

    pub(crate) fn start(&mut self, id: usize, options: &[&str]) {
        let (dir, metrics) = (self.dir.path(), &self.metrics[id - 1]);
        let mut config =
            format!("cluster = 'sqlite'\nid = {id}\ndata = 'data-{id}'\nmetrics = '{metrics}'\n");
        for (id, (peer, client)) in (1..=id.max(3)).zip(self.peers.iter().zip(&self.http)) {
            config += &format!("members.{id} = {{ peer = '{peer}', client = '{client}' }}\n");
        }
        fs::write(dir.join(format!("{id}.toml")), config).unwrap();
        let script = format!("ulimit -d {MEMORY_KIB} && echo $$ > pid{id} && exec \"$@\"");
        let mut command = programs::command("sh");
        command.current_dir(dir).args(["-c", &script, "sh"]);
        command.arg(env!("CARGO_BIN_EXE_replicated-sqlite"));
        command.args([
            format!("--config={id}.toml"),
            format!("--log-mib={}", self.log_mib),
        ]);
        // Thread stacks count for the limit, so their number must not depend on the machine.
        command.env("TOKIO_WORKER_THREADS", "2").args(options);
        let process = Process::start(&mut command, &dir.join(format!("{id}.log")));
        self.processes.insert(id, process);
    }

    /// A number from a member's file in `/proc`.
    fn counter(&self, id: usize, file: &str, name: &str) -> Option<u64> {
        let pid = fs::read_to_string(self.dir.path().join(format!("pid{id}"))).ok()?;
        let text = fs::read_to_string(format!("/proc/{}/{file}", pid.trim())).ok()?;
        let line = text.lines().find_map(|line| line.strip_prefix(name))?;
        line.split_whitespace().next()?.parse().ok()
    }

    pub(crate) fn kill(&mut self, id: usize) {
        assert!(self.processes[&id].runs(), "member {id} has ended");
        self.peak_kib = self
            .peak_kib
            .max(self.counter(id, "status", "VmHWM:").unwrap_or(0));
        self.processes.remove(&id);
    }

    /// Waits until the member is ready, and returns its status. A transfer may take long, but must make progress.
    pub(crate) async fn ready(&self, id: usize) -> String {
        let (mut why, mut since) = (Bytes::new(), Instant::now());
        while self.processes[&id].runs() && since.elapsed() < DEADLINE {
            let request = Request::get(format!("http://{}/ready", self.http[id - 1]));
            let request = request.body(Bytes::new()).unwrap();
            match HttpClient::new(DEADLINE).send(request).await {
                Ok(it) if it.status.is_success() => {
                    return String::from_utf8_lossy(&it.body).into();
                }
                Ok(it) if it.body != why => (why, since) = (it.body, Instant::now()),
                _ => sleep(Duration::from_millis(10)).await,
            }
        }
        panic!("member {id} is not ready: {why:?}");
    }

    /// Restarts a follower of an idle cluster, and returns the bytes that it writes until it is ready.
    pub(crate) async fn measure_restart(&mut self, mib: u64) -> u64 {
        let mut follower = 0;
        for id in self.processes.keys() {
            let status = self.ready(*id).await;
            follower = if status.contains("Follower") {
                *id
            } else {
                follower
            };
        }
        // A start rewrites the log's last round of writes, which this short command becomes.
        let (address, command) = (
            &self.http[follower - 1..follower],
            json!({"sql": "SELECT 1"}),
        );
        retry(address, Method::POST, "/execute", command).await;
        self.kill(follower);
        let began = Instant::now();
        self.start(follower, &[]);
        self.ready(follower).await;
        let took = began.elapsed();
        let [read, written] =
            ["rchar:", "wchar:"].map(|name| self.counter(follower, "io", name).unwrap());
        eprintln!(
            "restart at {mib} MiB: ready after {took:?}, {read} bytes read, {written} bytes written"
        );
        written
    }
}

impl Drop for Members {
    fn drop(&mut self) {
        for id in self.processes.keys().filter(|_| std::thread::panicking()) {
            let log = fs::read_to_string(self.dir.path().join(format!("{id}.log")));
            let log = log.unwrap_or_default();
            let end: Vec<&str> = log.lines().rev().take(30).collect();
            end.iter().rev().for_each(|line| eprintln!("{id}: {line}"));
        }
    }
}
