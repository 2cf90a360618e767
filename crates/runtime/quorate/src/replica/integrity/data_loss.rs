//! Watching a replica for evidence that a disk has lost acknowledged entries.
//!
//! The rules are those of [`Raft::disputed`], [`Raft::has_lost`] and [`Raft::contradiction`]. This module applies them to
//! incoming messages, carries a leader's statement to its follower, and keeps the commit index across restarts in the
//! file `committed-GROUP`.

use crate::node::{DataLoss, GroupFile, SideChannel};
use crate::replica::{Idle, Term};
use crate::{Bytes, GroupId, Index, Malformed, Node, NodeId, StateMachine};
use quorate_driver::{Closed, Handle};
use quorate_process::task;
use quorate_raft::{Acknowledged, Committed, Position, Raft};
use quorate_storage::HintFile;
use quorate_transport::Inbound;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

/// Statements that may wait for the follower's check. More are dropped; the leader repeats them at each heartbeat.
const WAITING_MAX: usize = 16;

/// A follower stops after so many consecutive true statements. A deposed leader may make a few about an earlier member
/// with the same number before it learns of the new term.
const STATEMENTS_NEEDED: u32 = 10;

/// The interval at which the commit index is recorded, and so the age of the newest entries that are protected.
const RECORD_EVERY: Duration = Duration::from_millis(200);

/// Starts watching the replica of `group`. Call it before the node connects.
pub(in crate::replica) fn watch<S: StateMachine>(
    node: &Node,
    group: GroupId,
    raft: &Handle<Raft<S>>,
    idle: Idle,
) -> io::Result<()> {
    let file = CommitFile::of(node, group);
    let earlier = file.read()?;
    let statements = SideChannel::Statements.of(group);
    let (diverge, diverged) = watch::channel(None);
    let transport = node.transport().clone();
    let filter = raft.add_filter(move |raft, from, message| {
        if let Some(acknowledged) = raft.disputed(from, message) {
            transport.send(from, statements, encode(acknowledged));
        }
        let Some(Position { index, .. }) = raft.contradiction(earlier, message) else {
            return true;
        };
        diverge.send_replace(Some(DataLoss::Diverged {
            group,
            leader: from,
            index,
        }));
        false
    });
    filter.map_err(io::Error::other)?;
    let (sender, stated) = mpsc::channel(WAITING_MAX);
    let inbound = Arc::new(Statements(sender));
    node.transport().register(statements, inbound);

    let (last_file, last_raft) = (file.clone(), raft.clone());
    node.finish_first(group, move || {
        let (file, raft) = (last_file.clone(), last_raft.clone());
        Box::pin(async move {
            // A replica that has stopped has nothing more to record.
            let _ = file.record(&raft, earlier).await;
        })
    });
    let (alarm, raft) = (node.data_loss_alarm(), raft.clone());
    node.tasks().spawn("data loss watch", async move {
        let loss = tokio::select! {
            biased;
            () = raft.stopped() => return,
            Some(loss) = divergence(diverged) => loss,
            Some(loss) = fallback(group, &raft, stated) => loss,
            Err(Closed) = file.keep_recording(&raft, earlier, idle) => return,
        };
        alarm.raise(loss).await;
        raft.shutdown().await;
    });
    Ok(())
}

async fn divergence(mut found: watch::Receiver<Option<DataLoss>>) -> Option<DataLoss> {
    *found.wait_for(Option::is_some).await.ok()?
}

/// Checks the statements of leaders until they prove a loss. Returns `None` when the replica stops.
async fn fallback<S: StateMachine>(
    group: GroupId,
    raft: &Handle<Raft<S>>,
    mut stated: mpsc::Receiver<(NodeId, Acknowledged)>,
) -> Option<DataLoss> {
    let mut confirmed = 0;
    loop {
        let (leader, acknowledged) = stated.recv().await?;
        let is_lost = raft.look(move |raft| raft.has_lost(acknowledged)).await;
        confirmed = if is_lost.ok()? { confirmed + 1 } else { 0 };
        if confirmed == STATEMENTS_NEEDED {
            return Some(DataLoss::FallenBack {
                group,
                leader,
                index: acknowledged.entry.index,
            });
        }
    }
}

fn position(term: u64, index: u64) -> Position {
    Position {
        term: Term(term),
        index: Index(index),
    }
}

/// A statement is three little-endian numbers: the leader's term, and the entry's term and index.
fn encode(Acknowledged { term, entry, .. }: Acknowledged) -> Bytes {
    let numbers = [term.0, entry.term.0, entry.index.0].map(u64::to_le_bytes);
    Bytes::copy_from_slice(numbers.as_flattened())
}

struct Statements(mpsc::Sender<(NodeId, Acknowledged)>);

impl Inbound for Statements {
    fn receive(&self, from: NodeId, payload: Bytes) -> Result<(), Malformed> {
        let (&[term, entry_term, index], []) = payload.as_chunks() else {
            return Err(Malformed::new("a statement of a leader has 24 bytes"));
        };
        let [term, entry_term, index] = [term, entry_term, index].map(u64::from_le_bytes);
        let acknowledged = Acknowledged::new(Term(term), position(entry_term, index));
        // See `WAITING_MAX`.
        let _ = self.0.try_send((from, acknowledged));
        Ok(())
    }
}

/// The file with the last entry that was known to be committed.
#[derive(Clone)]
struct CommitFile {
    path: PathBuf,
    /// Numbers that an earlier member has left in the same directory are ignored.
    incarnation: u64,
}

impl CommitFile {
    fn of(node: &Node, group: GroupId) -> Self {
        CommitFile {
            path: GroupFile::Committed.path(&node.options().data, group),
            incarnation: node.transport().identity().incarnation.get(),
        }
    }

    fn read(&self) -> io::Result<Committed> {
        Ok(match HintFile::read(&self.path)? {
            Some([incarnation, term, entry_term, index]) if incarnation == self.incarnation => {
                Committed::new(Term(term), position(entry_term, index))
            }
            _ => Committed::default(),
        })
    }

    async fn keep_recording<S: StateMachine>(
        &self,
        raft: &Handle<Raft<S>>,
        mut recorded: Committed,
        mut idle: Idle,
    ) -> Result<(), Closed> {
        loop {
            idle.until_active().await;
            sleep(RECORD_EVERY).await;
            recorded = self.record(raft, recorded).await?;
        }
    }

    /// Records the replica's commit index if it is beyond `recorded`, and returns what the file has then.
    async fn record<S: StateMachine>(
        &self,
        raft: &Handle<Raft<S>>,
        recorded: Committed,
    ) -> Result<Committed, Closed> {
        let committed = raft.look(Raft::committed).await?;
        let Committed { term, entry, .. } = committed;
        if entry.index <= recorded.entry.index {
            return Ok(recorded);
        }
        let numbers = [self.incarnation, term.0, entry.term.0, entry.index.0];
        let path = self.path.clone();
        let write = move || HintFile::open(&path)?.write(numbers);
        // The record log reports a full or failing disk. The write is tried again at the next interval.
        match task::spawn_blocking(write).finish().await {
            Some(Ok(())) => Ok(committed),
            _ => Ok(recorded),
        }
    }
}
