//! Elections, semaphores, barriers and counters, with members and parties that fail.

use parking_lot::Mutex;
use quorate_coordination::{
    Barrier, Counter, Error, Leader, LockRequest, Observer, Passed, Session,
};
use quorate_kv::Client;
use quorate_process::task::SpawnBoxed;
use quorate_tests::chance;
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::nemesis::{FAULTS, Nemesis};
use quorate_tests::process::Process;
use quorate_tests::simulated;
use quorate_tests::wait::{DEADLINE, until};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const PARTIES: usize = 3;
const PERMITS: usize = 2;

/// The answers that clients have received.
#[derive(Default)]
struct History {
    entered: BTreeMap<u64, Vec<Passed>>,
    left: BTreeMap<u64, Vec<Passed>>,
    elected: Vec<Leader>,
    observed: Vec<Leader>,
    /// The revisions of two fenced writes under one permit: it was held at least between them.
    permits: Vec<(u64, u64)>,
    counted: Vec<i64>,
}

/// In each round of a double barrier a party counts, takes a permit and wins an election.
async fn party(store: &Client, history: &Mutex<History>) -> Result<Infallible, Error> {
    let session = Session::open(store, Duration::from_secs(4)).await?;
    let mut barrier = Barrier::new(&session, "round", PARTIES as u32);
    loop {
        let passed = barrier.enter(None).await?;
        history
            .lock()
            .entered
            .entry(barrier.round())
            .or_default()
            .push(passed);
        if passed == Passed::Broken {
            continue;
        }
        let permit = session
            .hold(LockRequest::permit("pool", PERMITS as u32))
            .await?
            .unwrap();
        let first = permit.store().put("pool", "").await?.revision;
        let count = Counter::new(store, "count").add(1).await.unwrap();
        history.lock().counted.push(count);
        sleep(Duration::from_millis(100)).await;
        let last = permit.store().put("pool", "").await?.revision;
        history.lock().permits.push((first, last));
        permit.release().await?;

        let value = bytes::Bytes::from(count.to_string());
        let leader = session
            .hold(LockRequest::exclusive("leader").with_value(value.clone()))
            .await?
            .unwrap();
        let epoch = leader.token();
        history.lock().elected.push(Leader { value, epoch });
        sleep(Duration::from_millis(30)).await;
        leader.release().await?;

        let passed = barrier.leave().await?;
        history
            .lock()
            .left
            .entry(barrier.round())
            .or_default()
            .push(passed);
    }
}

impl History {
    fn progress(&self) -> [usize; 2] {
        let open = self
            .left
            .values()
            .filter(|answers| answers[0] == Passed::Open);
        [open.count(), self.observed.len()]
    }

    fn check(&mut self) {
        for (round, answers) in self.entered.iter().chain(&self.left) {
            let same = answers.iter().all(|answer| *answer == answers[0]);
            assert!(
                same && answers.len() <= PARTIES,
                "round {round}: {answers:?}"
            );
        }
        for (round, answers) in &self.left {
            assert!(
                answers[0] == Passed::Broken || self.entered[round].len() == PARTIES,
                "round {round} was left early"
            );
        }
        assert!(self.observed.is_sorted_by_key(|leader| leader.epoch));
        let mut leaders = BTreeMap::new();
        for Leader { epoch, value } in self.elected.iter().chain(&self.observed) {
            assert_eq!(
                *leaders.entry(epoch).or_insert(value),
                value,
                "two leaders in epoch {epoch}"
            );
        }
        for (revision, _) in &self.permits {
            let held = self
                .permits
                .iter()
                .filter(|(first, last)| (first..=last).contains(&revision));
            assert!(
                held.count() <= PERMITS,
                "too many permits at revision {revision}"
            );
        }
        self.counted.sort_unstable();
        assert!(
            self.counted.is_sorted_by(|a, b| a < b),
            "{:?}",
            self.counted
        );
        // Each party may have been stopped during an addition.
        assert!(self.counted.last() <= Some(&((self.counted.len() + PARTIES) as i64)));
    }
}

#[simulated]
async fn elections_semaphores_barriers_and_counters_hold_under_faults() {
    let mut dice = StdRng::seed_from_u64(chance::seed());
    let mut nemesis = Nemesis::start();
    let history = Arc::new(Mutex::new(History::default()));
    let mut clients = JoinSet::<()>::new();
    for _ in 0..PARTIES {
        let (store, history) = (nemesis.cluster.retrying_client(), history.clone());
        clients.spawn_boxed(async move {
            loop {
                let Err(error) = party(&store, &history).await;
                eprintln!("a party opens a new session: {error}");
            }
        });
    }
    let (mut observer, seen) = (
        Observer::new(&nemesis.cluster.retrying_client(), "leader"),
        history.clone(),
    );
    clients.spawn_boxed(async move {
        loop {
            let leader = observer.next().await.unwrap();
            seen.lock().observed.extend(leader);
        }
    });
    let progress = async || {
        let before = history.lock().progress();
        let advanced = || {
            history
                .lock()
                .progress()
                .iter()
                .zip(before)
                .all(|(now, before)| *now > before + 1)
        };
        until("rounds end and leaders are observed", advanced).await;
    };
    progress().await;
    for _ in 0..FAULTS.len() + chance::scale() / 4 {
        nemesis.during_fault(&mut dice, progress()).await;
    }
    assert!(clients.try_join_next().is_none(), "a client has panicked");
    clients.shutdown().await;
    history.lock().check();
    nemesis.cluster.finish().await;
}

#[simulated]
async fn a_killed_or_paused_client_breaks_its_round_and_loses_its_leadership() {
    let cluster = Cluster::start(Setup::default());
    let store = cluster.retrying_client();
    let session = Session::open(&store, DEADLINE).await.unwrap();
    let start = |words: &[&str]| {
        let mut command = Cluster::quorate();
        command
            .args(words)
            .env("QUORATE_ENDPOINTS", cluster.endpoints().join(","));
        Process::start(&mut command, &cluster.dir().join("clients.log"))
    };
    let fail = async |name: &'static str, signal| {
        let candidate = start(&["elect", name, "--ttl", "5"]);
        let until_orphaned = "while kill -0 $PPID; do sleep 1; done";
        let party = start(&[
            "barrier",
            name,
            "--parties",
            "2",
            "--ttl",
            "5",
            "--",
            "sh",
            "-c",
            until_orphaned,
        ]);
        let mut barrier = Barrier::new(&session, name, 2);
        assert_eq!(barrier.enter(None).await.unwrap(), Passed::Open);
        let mut observer = Observer::new(&store, name);
        let epoch = loop {
            if let Some(leader) = observer.next().await.unwrap() {
                break leader.epoch;
            }
        };
        party.signal(signal);
        candidate.signal(signal);
        assert_eq!(barrier.leave().await.unwrap(), Passed::Broken);
        assert!(session.lock(name).await.unwrap().token() > epoch);
    };
    let both = async { tokio::join!(fail("killed", Signal::KILL), fail("paused", Signal::STOP)) };
    timeout(DEADLINE, both).await.unwrap();
    cluster.finish().await;
}
