//! A collector cluster that archives to one bucket of a real S3 server, read by DuckDB.
//!
//! The tests run in real time, because the server is a Go program.

use quorate_tests::collector_cluster::{CollectorCluster, SHORT_WINDOWS};
use quorate_tests::faketime::{Clock, JUMP_DELAY};
use quorate_tests::programs;
use quorate_tests::s3::{BUCKET, S3};
use quorate_tests::spans::{hex, request, span};
use quorate_tests::wait::{eventually, until};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::time::sleep;

/// The last name needs escaping in a path.
const SERVICES: [&str; 3] = ["cart", "checkout", "a/b=c 100% é"];

struct Site {
    cluster: CollectorCluster,
    /// The wall clock of all nodes, if the test moves it.
    clock: Option<Clock>,
    s3: S3,
}

impl Site {
    /// Starts three of four nodes with two copies; `None` if a tool is missing.
    async fn start(file_age: &str, moves_clock: bool) -> Option<Self> {
        let python = programs::command("python3")
            .args(["-c", "import duckdb, s3fs"])
            .output();
        if !python.is_ok_and(|it| it.status.success()) {
            quorate_skip::skip("S3", "python3 lacks duckdb or s3fs");
            return None;
        }
        let archive = format!("[archive]\nurl = \"s3://{BUCKET}/shop\"\nfile_age = {file_age:?}\n");
        let sections = format!("{SHORT_WINDOWS}{archive}");
        let cluster = CollectorCluster::create(4, &sections, "copies = 2\n");
        let mut clock = None;
        if moves_clock {
            // At a quarter past, the previous hour is overdue, and only a jump begins the next one.
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
            let clock = clock.insert(Clock::new(&cluster.nodes[0].dir().join("clock"))?);
            clock.shift(900 - (now.as_secs() % 3600) as i64);
        }
        // S3 refuses signatures from a clock that is wrong by more than 15 minutes.
        let s3 = S3::start(moves_clock).await?;
        let mut site = Site { cluster, clock, s3 };
        (0..3).for_each(|node| site.launch(node));
        site.cluster.settled().await;
        Some(site)
    }

    fn launch(&mut self, node: usize) {
        let mut variables = Vec::from(self.s3.variables());
        if let Some(clock) = &self.clock {
            variables.extend(clock.variables());
            variables.push(("AWS_SKIP_SIGNATURE", "true".to_owned()));
        }
        let variables = variables
            .iter()
            .map(|(name, value)| format!("{name}={value}"));
        let variables: Vec<String> = variables.collect();
        let mut outer = vec!["env", "-i"];
        outer.extend(variables.iter().map(String::as_str));
        self.cluster.nodes[node].launch_under(&outer);
    }

    fn jump(&mut self, hours: i64) {
        self.clock.as_mut().unwrap().jump(hours);
    }

    /// Sends traces with one span of each service, and waits until they are sealed.
    async fn send(&self, traces: Range<u128>) {
        let of_service = |(number, service): (u64, &str)| {
            let spans = traces.clone().map(|trace| span(trace, number, number - 1));
            request(service, spans.collect())
        };
        let requests: Vec<_> = (1..).zip(SERVICES).map(of_service).collect();
        self.cluster.send(0, &requests.concat()).await;
        self.cluster.all_sealed().await;
    }

    /// The hours of the archive, as `read.py` prints them.
    fn hours(&self) -> Vec<Value> {
        let script = "../../tests/tests/processes/collector_cluster_archive/read.py";
        let mut command = programs::command("python3");
        command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join(script));
        command
            .arg(format!("s3://{BUCKET}/shop"))
            .envs(self.s3.variables());
        let output = command.output().unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        serde_json::from_slice(&output.stdout).unwrap()
    }

    /// Waits for the marker of the `index`th hour, and returns the hour as it was then.
    async fn marked(&self, index: usize) -> Value {
        eventually("the hour has a marker", || async {
            let hours = self.hours();
            hours
                .get(index)
                .filter(|hour| hour["markers"] != json!({}))
                .cloned()
        })
        .await
    }
}

fn spans_of(traces: Range<u128>) -> Vec<Value> {
    let spans = traces.flat_map(|trace| SERVICES.map(|service| (hex(trace), service)));
    let sorted: BTreeSet<_> = spans.collect();
    sorted.into_iter().map(|span| json!(span)).collect()
}

/// An hour with its `_SUCCESS`. A hand-over may archive a span twice.
fn assert_whole(hour: &Value, traces: Range<u128>) {
    assert_eq!(hour["markers"], json!({"_SUCCESS": ""}));
    let mut spans = hour["spans"].as_array().unwrap().clone();
    spans.dedup();
    assert_eq!(spans, spans_of(traces));
}

#[tokio::test]
#[ignore = "needs SeaweedFS, and Python with duckdb and s3fs; run with --ignored"]
async fn all_nodes_write_one_bucket_partitioned_by_service() {
    let Some(site) = Site::start("1s", false).await else {
        return;
    };
    site.send(1..101).await;
    let spans = eventually("all spans are archived", || async {
        let hours = site.hours();
        let spans = hours.iter().flat_map(|it| it["spans"].as_array().unwrap());
        Some(spans.cloned().collect::<Vec<_>>()).filter(|spans| spans.len() >= 300)
    })
    .await;
    // Each span has two copies, of which only the owner's is archived.
    let distinct: BTreeSet<String> = spans.iter().map(Value::to_string).collect();
    assert_eq!(
        distinct,
        spans_of(1..101).iter().map(Value::to_string).collect()
    );
    assert!(spans.len() < 450, "{} rows", spans.len());
}

#[tokio::test]
#[ignore = "needs SeaweedFS, libfaketime, and Python with duckdb and s3fs; run with --ignored"]
async fn an_hour_is_marked_when_all_nodes_have_uploaded_it() {
    // Only the barrier and a node's leaving finish files.
    let Some(mut site) = Site::start("24h", true).await else {
        return;
    };
    site.send(1..41).await;
    assert_eq!(site.hours(), [] as [Value; 0]);
    site.jump(1);
    assert_whole(&site.marked(0).await, 1..41);

    // A dead node has spans in its queue, so the hour waits for it.
    site.send(41..81).await;
    let waiting = format!("(waiting for node {})", site.cluster.id(2));
    site.cluster.nodes[2].kill();
    site.jump(1);
    let says_so = || {
        site.cluster.nodes[0]
            .get("/readyz")
            .is_ok_and(|(_, text)| text.contains(&waiting))
    };
    until("only the dead node is awaited", says_so).await;
    let hour = &site.hours()[1];
    assert_eq!(hour["markers"], json!({}));
    assert!(hour["spans"].as_array().unwrap().len() < 120);
    site.launch(2);
    assert_whole(&site.marked(1).await, 41..81);

    // A node that leaves finishes its files first. Clocks that are set back do not reopen an hour.
    site.launch(3);
    site.cluster.settled().await;
    site.jump(-1);
    sleep(JUMP_DELAY).await;
    site.send(81..121).await;
    site.cluster.remove(1).await;
    site.jump(2);
    assert_whole(&site.marked(2).await, 81..121);
    assert_whole(&site.hours()[1], 41..81);

    // A lost disk takes its queue with it, and the marker says so.
    site.cluster.settled().await;
    site.send(121..161).await;
    let lost = site.cluster.id(2);
    site.cluster.lose_disk(2);
    let remove = || {
        site.cluster
            .command(0, &["remove", &lost.to_string(), "--force"])
    };
    until("the node is removed", || remove().status.success()).await;
    site.cluster.settled().await;
    site.jump(1);
    let content = format!("{{\"lostNodes\": [{lost}]}}\n");
    assert_eq!(
        site.marked(3).await["markers"],
        json!({"_PARTIAL": content})
    );
}
