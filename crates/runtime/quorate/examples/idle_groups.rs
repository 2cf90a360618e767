//! Measures what idle groups cost, and how long they take to replace a leader: `idle_groups [GROUPS [SECONDS]]`.
//!
//! Three members run in this process, each on a thread of its own, and the figures are a third of the process's. Needs
//! Linux.

#![allow(clippy::print_stdout)]

use quorate::testing::Cluster;
use quorate::{GroupId, Index, NodeId, Replica, RoleName, StateMachine, Tuning};
use std::error::Error;
use std::fs;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const MEMBERS: u32 = 3;

/// Longer than a group takes to rest and to compare its checksums once more.
const SETTLE: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Sum(u64);

impl StateMachine for Sum {
    type Command = u64;
    type Query = ();
    type Response = u64;
    fn apply(&mut self, _: Index, amount: &u64) -> u64 {
        self.0 += amount;
        self.0
    }
    fn query(&self, (): &()) -> u64 {
        self.0
    }
}

type Groups = Cluster<Vec<Replica<Sum>>>;
type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The first number in the file at `path` after `key`.
fn number(path: impl AsRef<std::path::Path>, key: &str) -> Option<f64> {
    let text = fs::read_to_string(path).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(key))?;
    line.split_whitespace().next()?.parse().ok()
}

fn sum_over_threads(file: &str, key: &str) -> Result<f64> {
    let threads = fs::read_dir("/proc/self/task")?.flatten();
    Ok(threads
        .filter_map(|it| number(it.path().join(file), key))
        .sum())
}

/// The CPU time in hundredths of a second, the wake-ups of threads, and the messages so far.
fn counters(cluster: &Groups) -> Result<[f64; 3]> {
    let links = cluster
        .running()
        .flat_map(|(id, _)| cluster.node(id).transport().stats());
    Ok([
        sum_over_threads("schedstat", "")? / 1e7,
        sum_over_threads("status", "voluntary_ctxt_switches:")?,
        links.map(|(_, link)| link.sent as f64).sum(),
    ])
}

fn resident_mb() -> Result<f64> {
    Ok(number("/proc/self/status", "VmRSS:").ok_or("no VmRSS")? / 1000.0)
}

fn leaders(cluster: &Groups) -> Vec<usize> {
    let is_leader = |it: &&Replica<Sum>| it.status().role == RoleName::Leader;
    let count = |(_, replicas): (_, &Vec<_>)| replicas.iter().filter(is_leader).count();
    cluster.running().map(count).collect()
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let argument = |at, default| {
        std::env::args()
            .nth(at)
            .map_or(Ok(default), |it| it.parse())
    };
    let (groups, seconds): (u64, u64) = (argument(1, 1000)?, argument(2, 20)?);
    let cluster = Cluster::start(MEMBERS, move |node, _| {
        let start = |group| Replica::start(node, GroupId(group), Tuning::default(), Sum(0));
        Ok((1..=groups)
            .map(start)
            .collect::<std::result::Result<Vec<_>, _>>()?)
    })
    .await?;
    for replica in &cluster[NodeId(1)] {
        replica.ready(Duration::from_secs(60)).await?;
        replica.apply(1).await?;
    }
    sleep(SETTLE).await;

    let (before, began) = (counters(&cluster)?, Instant::now());
    sleep(Duration::from_secs(seconds)).await;
    let (after, divisor) = (
        counters(&cluster)?,
        began.elapsed().as_secs_f64() * f64::from(MEMBERS),
    );
    let [cpu, wake_ups, messages] = [0, 1, 2].map(|at| (after[at] - before[at]) / divisor);
    let memory = resident_mb()? / f64::from(MEMBERS);
    println!(
        "{groups} groups, led by the members as {:?}",
        leaders(&cluster)
    );
    println!(
        "each member: {cpu:.2} % of a core, {memory:.0} MB, {messages:.0} messages/s, {wake_ups:.0} wake-ups/s"
    );

    let (began, lost) = (Instant::now(), leaders(&cluster)[0]);
    cluster.isolate(NodeId(1));
    for (share, missing) in [("half", lost / 2), ("all", 0)] {
        let are_led =
            async || leaders(&cluster)[1..].iter().sum::<usize>() + missing >= groups as usize;
        cluster.wait_until("leaders are elected", are_led).await?;
        let taken = began.elapsed();
        println!(
            "{share} of the leaders on a member that is cut off are replaced after {taken:.1?}"
        );
    }
    Ok(())
}
