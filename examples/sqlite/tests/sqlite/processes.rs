//! Members as processes with 256 MiB each, under `kill -9`, a lost disk and a new member.
//!
//! `QUORATE_TEST_MIB` sets the size of the database, and `QUORATE_TEST_SEED` the choice of members.

#![expect(clippy::disallowed_methods, reason = "users call tokio directly")]

use crate::members::{MEMORY_KIB, Members, call, retry};
use bytes::Bytes;
use http::Method;
use quorate_admin::MembershipChange;
use quorate_tests::wait::{DEADLINE, eventually};
use rand::{Rng, SeedableRng, rngs::StdRng};
use serde_json::{Value, json};
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;

const ROW_BYTES: u64 = 64 << 10;
const WRITERS: u64 = 8;

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().unwrap())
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
        members.start(id, if id == 4 { &["--start=join"] } else { &[] });
    }
    writers.reach(goal, goal).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_row_is_lost_or_doubled() {
    if !quorate_skip::has_file("/proc/self/io", "the memory and the writes of members") {
        return;
    }
    let (mib, seed) = (
        setting("QUORATE_TEST_MIB", 16 * setting("QUORATE_TEST_SCALE", 1)),
        setting("QUORATE_TEST_SEED", 1),
    );
    let (rows, kills) = ((mib << 20) / ROW_BYTES, 2 + mib / 256);
    let rng = &mut StdRng::seed_from_u64(seed);
    let members = &mut Members::new(if mib < 1024 { 1 } else { 16 });
    (1..=3).for_each(|id| members.start(id, &[]));
    members.cluster().init(&[], DEADLINE).await.unwrap();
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
    fs::remove_dir_all(members.data(lost)).unwrap();
    writers.reach(0, rows * 8 / 10).await;
    members.start(lost, &["--start=restore"]);
    assert!(!members.ready(lost).await.contains("imported_images: 0"));
    kill_randomly(members, &mut writers, rng, kills, rows).await;

    for id in 1..=3 {
        members.ready(id).await;
    }
    members.start(4, &["--start=join"]);
    writers.reach(0, rows * 21 / 20).await;
    let (add, cluster) = (MembershipChange::new([4], []), members.cluster());
    let voters = add.apply(&cluster, 5 * DEADLINE, drop).await.unwrap();
    assert_eq!(voters, [1, 2, 3, 4]);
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
