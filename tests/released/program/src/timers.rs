//! Timers in a log, in a store and in the encodings of snapshots.

pub mod backup;
mod store;

use crate::anywhere::{PATIENCE, tuning};
use crate::stored::patiently;
use crate::versions::VERSION;
use crate::{Failure, cluster, ensure};
use quorate::stored::{StoreOptions, StoredReplica};
use quorate::timers::TimersPart;
use quorate::{BytesMut, GroupId, Index, Replica, SnapshotFormat, StateMachine, Tick, Timers};
use quorate::{Wire, wire_by_cbor, wire_by_serde};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;
use store::AlarmStore;
use tokio::time::timeout;

const HOUR: Duration = Duration::from_secs(3600);
const MOMENT: Duration = Duration::from_millis(20);

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Alarms {
    timers: Timers<String>,
    fired: Vec<String>,
    /// The migrations that each alarm has been through.
    migrations: BTreeMap<String, BTreeSet<u16>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Command {
    Set(String, Duration),
    Cancel(String),
    Tick(Tick),
    // The commands of a backup.
    Reset(Vec<String>, BTreeMap<String, BTreeSet<u16>>),
    Load(TimersPart<String>),
}

/// The same state in the other encoding.
#[derive(Debug, Serialize, Deserialize)]
struct Compact(Alarms, Vec<Command>);

wire_by_cbor!(Alarms, Command);
wire_by_serde!(Compact);

impl StateMachine for Alarms {
    type Command = Command;
    type Query = ();
    type Response = Alarms;

    fn version() -> u16 {
        VERSION.load(SeqCst)
    }

    fn migrate(&mut self, version: u16) {
        for versions in self.migrations.values_mut() {
            versions.insert(version);
        }
    }

    fn apply(&mut self, _: Index, command: &Command) -> Alarms {
        match command.clone() {
            Command::Set(name, delay) => {
                self.migrations.entry(name.clone()).or_default();
                self.timers.set(name, delay);
            }
            Command::Cancel(name) => drop(self.timers.cancel(name.as_str())),
            Command::Tick(tick) => self.fired.extend(self.timers.advance(tick)),
            Command::Reset(fired, migrations) => {
                (self.fired, self.migrations) = (fired, migrations);
                self.timers = Timers::new();
            }
            Command::Load(part) => self.timers.load(&part),
        }
        self.clone()
    }

    fn query(&self, (): &()) -> Alarms {
        self.clone()
    }

    fn snapshots() -> Option<SnapshotFormat<Self>> {
        Some(SnapshotFormat::by_wire())
    }

    fn to_commands(&self) -> Option<Vec<Command>> {
        let reset = Command::Reset(self.fired.clone(), self.migrations.clone());
        let parts = self.timers.to_parts().into_iter().map(Command::Load);
        Some([reset].into_iter().chain(parts).collect())
    }
}

fn set(name: &str, delay: Duration) -> Command {
    Command::Set(name.to_owned(), delay)
}

/// Commands that leave a timer that has fired, one that has 45 minutes left, and one that no tick has started.
fn history() -> (Vec<Command>, Alarms) {
    let mut alarms = Alarms::default();
    let mut commands = vec![set("first", MOMENT), set("late", HOUR)];
    for command in &commands {
        alarms.apply(Index(0), command);
    }
    let tick = Command::Tick(alarms.timers.tick_after(HOUR / 4));
    for command in [tick, set("pending", MOMENT)] {
        alarms.apply(Index(0), &command);
        commands.push(command);
    }
    (commands, alarms)
}

/// Checks the state that `write` or `history` leaves.
fn expect_pending(alarms: &Alarms) -> Result<(), Failure> {
    let Alarms { timers, fired, .. } = alarms;
    let left = timers.remaining("late").unwrap_or_default();
    ensure(
        *fired == ["first"]
            && timers.keys().eq(["late", "pending"])
            && timers.remaining("pending") == Some(MOMENT)
            && (HOUR / 2..HOUR).contains(&left),
        &format!("timers keep the time that they had left: {alarms:?}"),
    )
}

struct Member {
    memory: Replica<Alarms>,
    disk: StoredReplica<AlarmStore>,
}

impl Member {
    fn run_timers(&self) {
        self.memory.run_timers(|it| &it.timers, Command::Tick);
        self.disk.run_timers(|it| &it.timers, Command::Tick);
    }

    async fn apply(&self, command: Command) -> Result<(), Failure> {
        patiently(async || self.memory.apply(command.clone()).await).await?;
        patiently(async || self.disk.apply(command.clone()).await).await?;
        Ok(())
    }

    async fn wait_for(&self, holds: fn(&Alarms) -> bool) -> Result<(), Failure> {
        let find = move |alarms: &Alarms| holds(alarms).then_some(());
        timeout(PATIENCE, self.memory.wait_for(find)).await??;
        Ok(timeout(PATIENCE, self.disk.wait_for(move |it| find(it))).await??)
    }
}

async fn start(data: &Path) -> Result<Vec<Member>, Failure> {
    VERSION.store(1, SeqCst);
    let mut options = StoreOptions::default();
    (options.tuning, options.max_wait, options.stall_timeout) = (tuning(), PATIENCE, PATIENCE);
    let mut members = Vec::new();
    for node in cluster::open(data).await? {
        let store = AlarmStore::open(&node.options().data.join("alarms"))?;
        members.push(Member {
            memory: Replica::start(&node, GroupId(1), tuning(), Alarms::default())?,
            disk: StoredReplica::start(&node, GroupId(2), options.clone(), store)?,
        });
        node.connect();
    }
    for member in &members {
        member.memory.ready(PATIENCE).await?;
        member.disk.ready(PATIENCE).await?;
    }
    Ok(members)
}

async fn stop(members: Vec<Member>) -> Result<(), Failure> {
    for Member { memory, disk } in members {
        memory.node().clone().shutdown().await?;
        memory.stopped().await;
        disk.stopped().await;
    }
    Ok(())
}

/// Leaves the ticks of a leader in logs and in stores, and a state with timers in both encodings.
pub async fn write(data: &Path) -> Result<(), Failure> {
    let members = start(data).await?;
    members.iter().for_each(Member::run_timers);
    let cancel = Command::Cancel("cancelled".to_owned());
    for command in [set("late", HOUR), set("cancelled", HOUR), cancel] {
        members[0].apply(command).await?;
    }
    members[0].apply(set("first", MOMENT)).await?;
    members[0].wait_for(|it| !it.fired.is_empty()).await?;
    stop(members).await?;
    // Without `run_timers`, this timer does not fire before the stop.
    let members = start(data).await?;
    members[0].apply(set("pending", MOMENT)).await?;
    stop(members).await?;

    let (commands, alarms) = history();
    let (mut cbor, mut compact) = (BytesMut::new(), BytesMut::new());
    alarms.encode(&mut cbor);
    Compact(alarms, commands).encode(&mut compact);
    fs::write(data.join("cbor"), cbor)?;
    Ok(fs::write(data.join("compact"), compact)?)
}

/// Opens what `write` has written, now or with an earlier release.
pub async fn read(data: &Path) -> Result<(), Failure> {
    let cbor = Alarms::decode(fs::read(data.join("cbor"))?.into())?;
    let Compact(compact, commands) = Compact::decode(fs::read(data.join("compact"))?.into())?;
    let mut replayed = Alarms::default();
    for command in &commands {
        replayed.apply(Index(0), command);
    }
    expect_pending(&cbor)?;
    ensure(
        cbor == compact && cbor == replayed,
        "both encodings have the same timers",
    )?;

    let members = start(data).await?;
    for Member { memory, disk } in &members {
        expect_pending(&patiently(async || memory.query(()).await).await?)?;
        expect_pending(&patiently(async || disk.query(|it| Alarms::clone(it)).await).await?)?;
    }
    members.iter().for_each(Member::run_timers);
    for member in &members {
        (member.wait_for(|it| it.fired == ["first", "pending"])).await?;
    }
    let at_leader = patiently(async || {
        let mut answers = Vec::new();
        for member in &members {
            answers.extend(member.memory.as_leader().query(()).await.ok());
        }
        answers.pop().ok_or("no member leads")
    });
    let timers = at_leader.await?.timers;
    ensure(
        timers.len() == 1 && timers.contains("late"),
        "a timer does not fire early",
    )?;
    stop(members).await
}
