//! Sessions that move between members, and record what they write and read.

use super::client_at;
use parking_lot::Mutex;
use quorate_history::{History, Operation, Step};
use quorate_kv::{Client, ClientError, Level, SessionToken};
use quorate_process::task::SpawnBoxed;
use quorate_tests::cluster::Cluster;
use quorate_tests::wait::{DEADLINE, until};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The prefix of all keys.
pub(super) const SPACE: &str = "space/";

/// The timeout of an operation that the level may forbid the member to answer.
const SHORT: Duration = Duration::from_millis(700);

/// A pause before each operation. Timestamps have a resolution of a millisecond, so with it they follow real time.
const PAUSE: Duration = Duration::from_millis(3);

/// A session that fails so often in a row may depend on a member that is down. A new one takes its place.
const FAILURES_MAX: usize = 2;

/// The member at which an operation is made.
#[derive(Clone, Copy)]
pub(super) enum At {
    /// A member that must answer the operation.
    Answering(u32),
    /// A member that may refuse the operation, or not answer at all.
    Trying(u32),
}

/// One history, and the clients of its sessions.
pub(super) struct Recorder {
    /// For each member, a client that waits and one that gives up.
    clients: Vec<[Client; 2]>,
    reads: Level,
    writes: Level,
    began: Instant,
    history: Mutex<History>,
    /// The source of distinct values and session numbers.
    numbers: AtomicUsize,
    answered: AtomicUsize,
}

impl Recorder {
    pub(super) fn new(cluster: &Cluster, reads: Level, writes: Level) -> Arc<Self> {
        let clients = |id| [DEADLINE, SHORT].map(|timeout| client_at(cluster, id, timeout));
        Arc::new(Recorder {
            clients: cluster.ids().into_iter().map(clients).collect(),
            reads,
            writes,
            began: Instant::now(),
            history: Mutex::default(),
            numbers: AtomicUsize::new(0),
            answered: AtomicUsize::new(0),
        })
    }

    pub(super) fn session(&self) -> Session<'_> {
        Session {
            recorder: self,
            name: format!("s{}", self.numbers.fetch_add(1, SeqCst)),
            token: SessionToken::default(),
        }
    }

    pub(super) fn history(&self) -> History {
        self.history.lock().clone()
    }

    /// Waits until `count` further operations have been answered.
    pub(super) async fn more(&self, count: usize) {
        let goal = self.answered.load(SeqCst) + count;
        until("sessions make progress", || {
            self.answered.load(SeqCst) >= goal
        })
        .await;
    }

    fn now(&self) -> u64 {
        self.began.elapsed().as_micros() as u64
    }
}

pub(super) struct Session<'r> {
    recorder: &'r Recorder,
    name: String,
    token: SessionToken,
}

impl Session<'_> {
    async fn client(&self, at: At, level: Level) -> Client {
        tokio::time::sleep(PAUSE).await;
        let client = match at {
            At::Answering(id) => &self.recorder.clients[id as usize - 1][0],
            At::Trying(id) => &self.recorder.clients[id as usize - 1][1],
        };
        client.in_session_of(self.token.clone()).at(level)
    }

    /// Returns whether the member answered.
    pub(super) async fn read(&mut self, at: At, key: &str) -> bool {
        let client = self.client(at, self.recorder.reads).await;
        let start = self.recorder.now();
        let read = client.get(format!("{SPACE}{key}")).await;
        let item = read.as_ref().ok().cloned().flatten();
        let value = item.map(|item| String::from_utf8(item.value.into()).unwrap());
        self.record(at, &client, start, Step::read(key, value), read.err())
    }

    /// Writes a new value. Returns whether the member acknowledged it.
    pub(super) async fn write(&mut self, at: At, key: &str) -> bool {
        let client = self.client(at, self.recorder.writes).await;
        let value = self.recorder.numbers.fetch_add(1, SeqCst).to_string();
        let start = self.recorder.now();
        let written = client.put(format!("{SPACE}{key}"), value.clone()).await;
        self.record(at, &client, start, Step::write(key, value), written.err())
    }

    fn record(
        &mut self,
        at: At,
        client: &Client,
        start: u64,
        step: Step,
        error: Option<ClientError>,
    ) -> bool {
        self.token = client.session_token();
        let operation = Operation::new(self.name.as_str(), [step]);
        let timed = operation.clone().between(start, self.recorder.now());
        let operation = match (&error, at) {
            (None, _) => timed,
            (Some(ClientError::Unavailable { .. }), At::Trying(_)) => timed.failed(),
            (Some(ClientError::Unknown { .. }), At::Trying(_)) => operation.unknown_since(start),
            (Some(error), _) => panic!("{operation:?}: {error}"),
        };
        self.recorder.history.lock().push(operation);
        let is_answered = error.is_none();
        self.recorder.answered.fetch_add(is_answered.into(), SeqCst);
        is_answered
    }
}

/// Sessions that read and write random [`Workload::KEYS`], and often move to another member.
pub(super) struct Workload {
    is_stopped: Arc<AtomicBool>,
    sessions: JoinSet<()>,
}

impl Workload {
    pub(super) const KEYS: [&str; 3] = ["x", "y", "z"];
    const SESSIONS: usize = 5;

    pub(super) fn start(recorder: &Arc<Recorder>, seed: u64) -> Self {
        let (is_stopped, mut sessions) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
        let mut dice = StdRng::seed_from_u64(seed);
        for _ in 0..Self::SESSIONS {
            let dice = StdRng::from_rng(&mut dice);
            sessions.spawn_boxed(roam(recorder.clone(), dice, is_stopped.clone()));
        }
        Workload {
            is_stopped,
            sessions,
        }
    }

    pub(super) async fn stop(self) {
        self.is_stopped.store(true, SeqCst);
        self.sessions.join_all().await;
    }
}

async fn roam(recorder: Arc<Recorder>, mut dice: StdRng, is_stopped: Arc<AtomicBool>) {
    let (mut session, mut member, mut failures) = (recorder.session(), 1, 0);
    while !is_stopped.load(SeqCst) {
        if failures > 0 || dice.random_ratio(1, 5) {
            member = dice.random_range(1..=3);
        }
        let key = Workload::KEYS[dice.random_range(0..Workload::KEYS.len())];
        let is_answered = match dice.random_ratio(2, 5) {
            true => session.write(At::Trying(member), key).await,
            false => session.read(At::Trying(member), key).await,
        };
        failures = if is_answered { 0 } else { failures + 1 };
        if failures > FAILURES_MAX {
            (session, failures) = (recorder.session(), 0);
        }
    }
}
