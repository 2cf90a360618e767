//! A state machine and a store with versions, and the encoding in CBOR.

use crate::anywhere::{PATIENCE, credit, tuning};
use crate::shelf::versioned::{BONUS, Versioned};
use crate::stored::patiently;
use crate::{Failure, cluster, ensure};
use quorate::protocol::raft::Raft;
use quorate::stored::{Ordered, StoreOptions, StoredReplica};
use quorate::{
    GroupId, Index, Node, Replica, RequestError, SnapshotFormat, StateMachine, wire_by_cbor,
};
use quorate_multi_paxos::MultiPaxos;
use quorate_zab::Zab;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering::SeqCst};
use std::time::Duration;

/// One type stands for all versions of the program, because each type compiles a whole replica. This changes only while all
/// members are stopped.
pub static VERSION: AtomicU16 = AtomicU16::new(1);

/// Whether a snapshot was decoded.
static LOADED: AtomicBool = AtomicBool::new(false);

/// The first queue has its change of version in a snapshot, and the second in its log.
const QUEUES: [GroupId; 2] = [GroupId(1), GroupId(2)];
const BANKS: [GroupId; 3] = [GroupId(3), GroupId(4), GroupId(5)];

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Job {
    name: String,
    /// New in version 2, so the records of version 1 lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    priority: Option<i64>,
    #[serde(flatten)]
    labels: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Command {
    Push(Job),
    /// Makes the log longer, and leaves the state as it is.
    Remark {
        text: String,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Queue {
    jobs: Vec<Job>,
    /// The number of jobs at the change to each version.
    #[serde(default)]
    migrated: BTreeMap<u16, usize>,
}

wire_by_cbor!(Command, Queue);

impl StateMachine for Queue {
    type Command = Command;
    type Query = ();
    type Response = Queue;

    fn version() -> u16 {
        VERSION.load(SeqCst)
    }

    fn required_version(command: &Command) -> u16 {
        match command {
            Command::Push(job) if job.priority.is_some() => 2,
            _ => 1,
        }
    }

    fn migrate(&mut self, version: u16) {
        self.migrated.entry(version).or_insert(self.jobs.len());
    }

    fn apply(&mut self, _: Index, command: &Command) -> Queue {
        if let Command::Push(job) = command {
            self.jobs.push(job.clone());
        }
        self.clone()
    }

    fn query(&self, (): &()) -> Queue {
        self.clone()
    }

    fn size_bytes(command: &Command) -> usize {
        let (Command::Push(Job { name: text, .. }) | Command::Remark { text }) = command;
        text.len()
    }

    fn snapshots() -> Option<SnapshotFormat<Self>> {
        Some(SnapshotFormat {
            load: |bytes| {
                LOADED.store(true, SeqCst);
                (SnapshotFormat::<Self>::by_wire().load)(bytes)
            },
            ..SnapshotFormat::by_wire()
        })
    }

    fn reads_snapshots_back() -> bool {
        false
    }
}

type Bank = StoredReplica<Versioned>;

struct Member {
    queues: [Replica<Queue>; 2],
    /// On Raft, Multi-Paxos and ZAB.
    banks: [Bank; 3],
}

/// A job of version 1, and one of version 2.
fn jobs() -> [Job; 2] {
    [("backup", None), ("Grüße", Some(-7))].map(|(name, priority)| Job {
        name: name.to_owned(),
        priority,
        labels: [("owner".to_owned(), "anna".to_owned())].into(),
    })
}

fn queue(node: &Node, group: GroupId) -> Result<Replica<Queue>, Failure> {
    Ok(Replica::start(node, group, tuning(), Queue::default())?)
}

fn store(node: &Node, group: GroupId) -> Result<Versioned, Failure> {
    Versioned::open(&node.options().data.join(format!("bank-{}", group.0)))
}

fn options() -> StoreOptions {
    let mut options = StoreOptions::default();
    options.tuning = tuning();
    options.max_wait = PATIENCE;
    options.stall_timeout = PATIENCE;
    options
}

/// Starts the program of `version` on all members, and waits until that version is in effect.
async fn start(data: &Path, version: u16) -> Result<Vec<Member>, Failure> {
    VERSION.store(version, SeqCst);
    let mut members = Vec::new();
    for node in cluster::open(data).await? {
        let [raft, paxos, zab] = BANKS.map(|group| store(&node, group));
        members.push(Member {
            queues: [queue(&node, QUEUES[0])?, queue(&node, QUEUES[1])?],
            banks: [
                Bank::start_on::<Raft<Ordered>>(&node, BANKS[0], options(), raft?)?,
                Bank::start_on::<MultiPaxos<Ordered>>(&node, BANKS[1], options(), paxos?)?,
                Bank::start_on::<Zab<Ordered>>(&node, BANKS[2], options(), zab?)?,
            ],
        });
        node.connect();
    }
    let in_effect = |found| ensure(found == version, "the program's version takes effect");
    for member in &members {
        for queue in &member.queues {
            patiently(async || in_effect(queue.version().await?)).await?;
        }
        for bank in &member.banks {
            patiently(async || in_effect(bank.version().await?)).await?;
        }
    }
    Ok(members)
}

async fn stop(members: Vec<Member>) -> Result<(), Failure> {
    for Member { queues, banks } in members {
        queues[0].node().clone().shutdown().await?;
        for queue in queues {
            queue.stopped().await;
        }
        for bank in banks {
            bank.stopped().await;
        }
    }
    Ok(())
}

/// Whether all stopped members have a snapshot of the first queue.
fn has_snapshots(data: &Path) -> Result<bool, Failure> {
    for id in cluster::MEMBERS {
        LOADED.store(false, SeqCst);
        Replica::salvage(&data.join(id.0.to_string()), QUEUES[0], Queue::default())?;
        if !LOADED.load(SeqCst) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Leaves groups that have changed to version 2, with commands from before and after the change.
pub async fn write(data: &Path) -> Result<(), Failure> {
    let [old, new] = jobs().map(Command::Push);
    for (version, command) in [(1, &old), (2, &new)] {
        let members = start(data, version).await?;
        for queue in &members[0].queues {
            queue.apply(command.clone()).await?;
        }
        for bank in &members[0].banks {
            bank.apply(credit("anna", 1)).await?;
        }
        if version == 1 {
            let refused = members[0].queues[0].apply(new.clone()).await;
            ensure(
                matches!(refused, Err(RequestError::NotInEffect(why)) if (why.needed, why.in_effect) == (2, 1)),
                "a command needs its version",
            )?;
        }
        stop(members).await?;
    }
    for round in 1..=10 {
        let members = start(data, 2).await?;
        for _ in 0..18 {
            let text = "\0".repeat(1 << 19);
            members[0].queues[0].apply(Command::Remark { text }).await?;
        }
        tokio::time::sleep(Duration::from_millis(200 * round)).await;
        stop(members).await?;
        if has_snapshots(data)? {
            return Ok(());
        }
    }
    Err("a long log is not followed by a snapshot".into())
}

/// Opens what `write` has written, now or with an earlier release.
pub async fn read(data: &Path) -> Result<(), Failure> {
    VERSION.store(1, SeqCst);
    for node in cluster::open(data).await? {
        let bank = Bank::start(&node, BANKS[0], options(), store(&node, BANKS[0])?);
        for error in [bank.err().map(Failure::from), queue(&node, QUEUES[0]).err()] {
            let is_refused = error.is_some_and(|it| it.to_string().contains("too old"));
            ensure(is_refused, "the old program is refused")?;
        }
        node.shutdown().await?;
    }

    let members = start(data, 3).await?;
    let expected = Queue {
        jobs: jobs().into(),
        migrated: [(2, 1), (3, 2)].into(),
    };
    for member in &members {
        for queue in &member.queues {
            let found = patiently(async || queue.query(()).await).await?;
            ensure(found == expected, "each migration runs at its entry")?;
        }
        for bank in &member.banks {
            let found = patiently(async || bank.query(|it| it.balance("anna")).await).await?;
            ensure(
                found == 2 + (2 + 3) * BONUS,
                "each migration of a store runs once",
            )?;
        }
    }
    stop(members).await?;
    ensure(has_snapshots(data)?, "the snapshots are read")
}
