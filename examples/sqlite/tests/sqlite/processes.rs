//! Members as processes with 256 MiB each, under `kill -9`, a lost disk and a new member.
//!
//! `QUORATE_TEST_MIB` sets the size of the database, and `QUORATE_TEST_SEED` the choice of members.

use bytes::Bytes;
use http::{Method, Request};
use quorate_http_client::HttpClient;
use quorate_tests::process::{Process, free_addresses};
use quorate_tests::wait::{DEADLINE, eventually};
use rand::{Rng, SeedableRng, rngs::StdRng};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::sleep;

const MEMORY_KIB: u64 = 256 << 10;
const ROW_BYTES: u64 = 64 << 10;
const WRITERS: u64 = 8;

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().unwrap())
}

/// The body of a successful answer.
async fn call(address: &str, method: Method, path: &str, body: Bytes) -> Option<Bytes> {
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
async fn retry(addresses: &[String], method: Method, path: &str, body: Value) -> Value {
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

struct Members {
    processes: BTreeMap<usize, Process>,
    dir: TempDir,
    peers: Vec<String>,
    http: Vec<String>,
    log_mib: u64,
    peak_kib: u64,
}

impl Members {
    fn start(&mut self, id: usize, how: Option<&str>) {
        let dir = self.dir.path();
        let script = format!("ulimit -d {MEMORY_KIB} && echo $$ > pid{id} && exec \"$@\"");
        let mut command = Command::new("sh");
        command.current_dir(dir).args(["-c", &script, "sh"]);
        command.args([env!("CARGO_BIN_EXE_replicated-sqlite"), &id.to_string()]);
        command.args(["--peers", &self.peers[..id.max(3)].join(",")]);
        command.args([
            "--http",
            &self.http[id - 1],
            "--log-mib",
            &self.log_mib.to_string(),
        ]);
        // Thread stacks count for the limit, so their number must not depend on the machine.
        command.env("TOKIO_WORKER_THREADS", "2").args(how);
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

    fn kill(&mut self, id: usize) {
        assert!(self.processes[&id].runs(), "member {id} has ended");
        self.peak_kib = self
            .peak_kib
            .max(self.counter(id, "status", "VmHWM:").unwrap_or(0));
        self.processes.remove(&id);
    }

    /// Waits until the member is ready, and returns its status. A transfer may take long, but must make progress.
    async fn ready(&self, id: usize) -> String {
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
    async fn measure_restart(&mut self, mib: u64) -> u64 {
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
        self.start(follower, None);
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

/// Clients that insert rows into a table without a unique key, and retry each one in their session.
struct Writers {
    tasks: JoinSet<Vec<Value>>,
    acknowledged: Arc<AtomicU64>,
    /// The writers pause at this number of rows, and end when it is zero.
    limit: Arc<AtomicU64>,
}

impl Writers {
    fn start(http: &[String]) -> Self {
        let mut writers = Writers {
            tasks: JoinSet::new(),
            acknowledged: Arc::default(),
            limit: Arc::new(AtomicU64::new(1)),
        };
        for writer in 0..WRITERS {
            let (acknowledged, limit) = (writers.acknowledged.clone(), writers.limit.clone());
            let mut http = http.to_vec();
            http.rotate_left(writer as usize % 4);
            writers.tasks.spawn(async move {
                let session = retry(&http, Method::POST, "/sessions", json!({})).await;
                let mut rows = Vec::new();
                while limit.load(Relaxed) > 0 {
                    if acknowledged.load(Relaxed) >= limit.load(Relaxed) {
                        sleep(Duration::from_millis(10)).await;
                        continue;
                    }
                    let sequence = rows.len() + 1;
                    let text = format!("{sequence:08}").repeat(ROW_BYTES as usize / 8);
                    let sql = "INSERT INTO t VALUES (?, ?, ?) RETURNING rowid, writer, sequence";
                    let insert = json!({"sql": sql, "params": [writer, sequence, text]});
                    let path = format!("/sessions/{session}/{sequence}");
                    let row = retry(&http, Method::PUT, &path, insert).await["rows"][0].take();
                    assert_eq!([&row[1], &row[2]], [&json!(writer), &json!(sequence)]);
                    rows.push(row);
                    acknowledged.fetch_add(1, Relaxed);
                }
                rows
            });
        }
        writers
    }

    /// Lets the writers continue up to `limit` rows, and waits until they have `rows`.
    async fn reach(&mut self, rows: u64, limit: u64) {
        self.limit.store(limit.max(1), Relaxed);
        while self.acknowledged.load(Relaxed) < rows {
            assert!(self.tasks.try_join_next().is_none(), "a writer has failed");
            sleep(Duration::from_millis(5)).await;
        }
    }
}

/// Kills a member `times` times on the way to `goal` rows, while writes are in flight.
async fn kill_randomly(
    members: &mut Members,
    writers: &mut Writers,
    rng: &mut StdRng,
    times: u64,
    goal: u64,
) {
    for left in (1..=times).rev() {
        let rows = writers.acknowledged.load(Relaxed);
        let step = (goal.saturating_sub(rows) / left).max(2);
        writers.reach(rows + step / 2, rows + step).await;
        let id = rng.random_range(1..=members.processes.len());
        members.kill(id);
        // A member that misses a whole step may need an image.
        if rng.random_bool(0.3) {
            writers.reach(rows + step, rows + step).await;
        }
        members.start(id, (id == 4).then_some("--join"));
    }
    writers.reach(goal, goal).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_row_is_lost_or_doubled() {
    let (mib, seed) = (
        setting("QUORATE_TEST_MIB", 32),
        setting("QUORATE_TEST_SEED", 1),
    );
    let (rows, kills) = ((mib << 20) / ROW_BYTES, 2 + mib / 256);
    let rng = &mut StdRng::seed_from_u64(seed);
    let (peers, http) = free_addresses::<4>()
        .map(|[peer, http]| (peer, http))
        .into_iter()
        .unzip();
    let members = &mut Members {
        processes: BTreeMap::new(),
        dir: tempfile::tempdir().unwrap(),
        peers,
        http,
        log_mib: if mib < 1024 { 1 } else { 16 },
        peak_kib: 0,
    };
    (1..=3).for_each(|id| members.start(id, None));
    let create = json!({"sql": "CREATE TABLE IF NOT EXISTS t (writer, sequence, text)"});
    retry(&members.http, Method::POST, "/execute", create).await;
    let mut writers = Writers::start(&members.http);
    writers.reach(rows / 10, rows / 10).await;
    members.measure_restart(mib / 10).await;
    kill_randomly(members, &mut writers, rng, kills, rows * 6 / 10).await;

    // A restore needs all other members.
    for id in 1..=3 {
        members.ready(id).await;
    }
    let lost = rng.random_range(1..=3);
    members.kill(lost);
    fs::remove_dir_all(members.dir.path().join(format!("sqlite-data/{lost}"))).unwrap();
    writers.reach(0, rows * 8 / 10).await;
    members.start(lost, Some("--restore"));
    assert!(!members.ready(lost).await.contains("imported_images: 0"));
    kill_randomly(members, &mut writers, rng, kills, rows).await;

    members.start(4, Some("--join"));
    writers.reach(0, rows * 21 / 20).await;
    let voters = retry(&members.http, Method::PUT, "/members/4", json!({})).await;
    assert_eq!(voters, json!([1, 2, 3, 4]));
    assert!(!members.ready(4).await.contains("imported_images: 0"));
    kill_randomly(members, &mut writers, rng, 2, rows * 11 / 10).await;

    writers.limit.store(0, Relaxed);
    let mut expected: Vec<Value> = writers.tasks.join_all().await.concat();
    expected.sort_by_key(|row| row[0].as_u64());
    let written = members.measure_restart(mib * 11 / 10).await;
    assert!(written < (8 * members.log_mib) << 20, "{written} bytes");
    for id in 1..=4 {
        members.ready(id).await;
        // A row with a wrong text is missing from the answer.
        let sql = "SELECT rowid, writer, sequence FROM t WHERE rowid > ? AND length(text) = ? \
                   AND replace(text, format('%08d', sequence), '') = '' ORDER BY rowid LIMIT 1000";
        let mut found: Vec<Value> = Vec::new();
        loop {
            let after = found.last().map_or(json!(0), |row| row[0].clone());
            let body = Bytes::from(json!({"sql": sql, "params": [after, ROW_BYTES]}).to_string());
            let query = || call(&members.http[id - 1], Method::POST, "/query", body.clone());
            let page: Value =
                serde_json::from_slice(&eventually("rows are read", query).await).unwrap();
            match page["rows"].as_array().unwrap().as_slice() {
                [] => break,
                page => found.extend_from_slice(page),
            }
        }
        assert!(
            found == expected,
            "member {id} has {} rows, and {} were acknowledged",
            found.len(),
            expected.len()
        );
    }
    (1..=4).for_each(|id| members.kill(id));
    eprintln!(
        "{} rows; the highest resident memory was {} MiB",
        expected.len(),
        members.peak_kib >> 10
    );
    assert!((1..MEMORY_KIB).contains(&members.peak_kib));
}
