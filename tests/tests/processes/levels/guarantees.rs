//! Each level holds during partitions and kills, and is no stronger than it claims.
//!
//! During a partition, scripted sessions attempt one anomaly for each level. The history of these sessions must violate
//! exactly the levels that the tested one does not imply. Random sessions then run through further faults, and the whole
//! history must satisfy the tested level.

use super::sessions::At::{self, Answering, Trying};
use super::sessions::{Recorder, SPACE, Workload};
use super::{client_at, define};
use quorate_history::Level::{
    Causal, Linearizable, MonotonicReads, MonotonicWrites, ReadCommitted, ReadYourWrites,
    Sequential, WritesFollowReads,
};
use quorate_history::{Level as Checked, check};
use quorate_kv::spaces::{Kind, Settings};
use quorate_kv::{Guarantees, Level};
use quorate_tests::chance;
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::simulated;
use quorate_tests::wait::{DEADLINE, eventually};

/// From the strongest to the weakest. The last one only forbids values that nobody wrote.
const CHECKED: [Checked; 8] = [
    Linearizable,
    Sequential,
    Causal,
    ReadYourWrites,
    MonotonicReads,
    MonotonicWrites,
    WritesFollowReads,
    ReadCommitted,
];

/// The answered operations between two faults, at a scale of one.
const OPERATIONS: usize = 20;

/// The scripted sessions. `main` is in the majority, and `cut` is isolated.
struct Anomalies<'r> {
    recorder: &'r Recorder,
    holding: &'r [Checked],
    main: At,
    cut: u32,
}

impl Anomalies<'_> {
    /// The isolated member, for an operation whose answer would violate `level`.
    fn against(&self, level: Checked) -> At {
        match self.holding.contains(&level) {
            true => Trying(self.cut),
            false => Answering(self.cut),
        }
    }

    /// A session misses a write that another one has completed.
    async fn stale_read(&self) {
        self.recorder.session().write(self.main, "stale").await;
        let cut = self.against(Linearizable);
        self.recorder.session().read(cut, "stale").await;
    }

    /// Each of two sessions writes a key, and then misses the other one's write.
    async fn two_orders(&self) {
        let (mut anna, mut ben) = (self.recorder.session(), self.recorder.session());
        anna.write(self.main, "left").await;
        ben.write(self.against(Sequential), "right").await;
        anna.read(self.main, "right").await;
        ben.read(self.against(Sequential), "left").await;
    }

    async fn own_write_missing(&self) {
        let mut anna = self.recorder.session();
        anna.write(self.main, "own").await;
        anna.read(self.against(ReadYourWrites), "own").await;
    }

    async fn read_goes_back(&self) {
        self.recorder.session().write(self.main, "seen").await;
        let mut anna = self.recorder.session();
        anna.read(self.main, "seen").await;
        anna.read(self.against(MonotonicReads), "seen").await;
    }

    async fn second_write_overtakes(&self) {
        let mut anna = self.recorder.session();
        anna.write(self.main, "first").await;
        anna.write(self.against(MonotonicWrites), "second").await;
        self.read_both("second", "first").await;
    }

    async fn answer_precedes_question(&self) {
        self.recorder.session().write(self.main, "question").await;
        let mut anna = self.recorder.session();
        anna.read(self.main, "question").await;
        anna.write(self.against(WritesFollowReads), "answer").await;
        self.read_both("answer", "question").await;
    }

    /// A new session reads two keys at the isolated member.
    async fn read_both(&self, one: &str, other: &str) {
        let (mut ben, cut) = (self.recorder.session(), self.against(Linearizable));
        ben.read(cut, one).await;
        ben.read(cut, other).await;
    }
}

/// Tests reads and writes at these levels in a space of `kind`. Exactly the levels in `holding` must hold.
async fn exactly(kind: Kind, [reads, writes]: [Level; 2], holding: &[Checked]) {
    let mut cluster = Cluster::start(Setup::default());
    define(&cluster.retrying_client(), SPACE, kind, Settings::default()).await;
    let recorder = Recorder::new(&cluster, reads, writes);

    let first = cluster.leader().await;
    cluster.partition(first.id, true);
    let main = cluster.leader_after(first.term).await.id;
    let anomalies = Anomalies {
        recorder: &recorder,
        holding,
        main: Answering(main),
        cut: first.id,
    };
    tokio::join!(
        anomalies.stale_read(),
        anomalies.two_orders(),
        anomalies.own_write_missing(),
        anomalies.read_goes_back(),
        anomalies.second_write_overtakes(),
        anomalies.answer_precedes_question(),
    );
    let scripted = recorder.history();
    for level in CHECKED.into_iter().filter(|it| !holding.contains(it)) {
        let verdict = check(&scripted, level).unwrap();
        assert!(verdict.is_violated(), "{level}: {}", scripted.to_json());
    }

    let workload = Workload::start(&recorder, chance::seed());
    let progress = || recorder.more(OPERATIONS * chance::scale());
    progress().await;
    // The isolated member returns with only its disk, and without a majority.
    cluster.kill(first.id);
    cluster.start_member(first.id);
    progress().await;
    cluster.all_links().cut(false);
    progress().await;
    cluster.kill(main);
    progress().await;
    cluster.start_member(main);
    progress().await;
    cluster.partition(6 - main - first.id, true);
    progress().await;
    cluster.all_links().cut(false);
    workload.stop().await;

    converged(&cluster).await;
    // A write that only the isolated member had acknowledged has survived its kill.
    let client = client_at(&cluster, main, DEADLINE).at(Level::Eventual);
    let right = client.get(format!("{SPACE}right")).await.unwrap();
    assert!(right.is_some() || kind == Kind::Cp);
    for key in Workload::KEYS {
        recorder.session().read(Answering(main), key).await;
    }
    let history = recorder.history();
    for level in holding {
        let verdict = check(&history, *level).unwrap();
        assert!(verdict.holds(), "{level}: {verdict}");
    }
    cluster.finish().await;
}

/// Waits until all members have the same keys and values.
async fn converged(cluster: &Cluster) {
    let clients = [1, 2, 3].map(|id| client_at(cluster, id, DEADLINE).at(Level::Eventual));
    eventually("the members converge", || async {
        let mut states = Vec::new();
        for client in &clients {
            states.push(client.entries(SPACE, "space0", 0).await.unwrap().entries);
        }
        let is_equal = states.iter().all(|state| *state == states[0]);
        (is_equal && states[0].len() > Workload::KEYS.len()).then_some(())
    })
    .await;
}

#[simulated]
async fn linearizable_holds() {
    exactly(Kind::Cp, [Level::Linearizable; 2], &CHECKED).await;
}

#[simulated]
async fn sequential_holds_and_is_not_linearizable() {
    exactly(Kind::Cp, [Level::Sequential; 2], &CHECKED[1..]).await;
}

#[simulated]
async fn causal_holds_and_is_not_sequential() {
    exactly(Kind::Ap, [Level::Causal; 2], &CHECKED[2..]).await;
}

#[simulated]
async fn read_your_writes_holds_and_is_not_causal() {
    let levels = [Guarantees::READ_YOUR_WRITES.into(); 2];
    exactly(Kind::Ap, levels, &[ReadYourWrites, ReadCommitted]).await;
}

#[simulated]
async fn monotonic_reads_hold_and_are_not_causal() {
    let levels = [Guarantees::MONOTONIC_READS.into(); 2];
    exactly(Kind::Ap, levels, &[MonotonicReads, ReadCommitted]).await;
}

// The next two guarantees order writes, which a session that moves can observe only with monotonic reads.

#[simulated]
async fn monotonic_writes_hold_and_are_not_causal() {
    let levels = [Guarantees::MONOTONIC_READS, Guarantees::MONOTONIC_WRITES];
    let holding = [MonotonicWrites, MonotonicReads, ReadCommitted];
    exactly(Kind::Ap, levels.map(Level::from), &holding).await;
}

#[simulated]
async fn writes_follow_reads_holds_and_is_not_causal() {
    let levels = [Guarantees::MONOTONIC_READS, Guarantees::WRITES_FOLLOW_READS];
    let holding = [WritesFollowReads, MonotonicReads, ReadCommitted];
    exactly(Kind::Ap, levels.map(Level::from), &holding).await;
}

#[simulated]
async fn eventual_converges_without_any_session_guarantee() {
    exactly(Kind::Ap, [Level::Eventual; 2], &[ReadCommitted]).await;
}
