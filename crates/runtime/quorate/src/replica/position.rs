//! A member's position in the log, compared with the end of its leader's log.
//!
//! A member tells its leader how far it has applied, and the leader answers with the end of its own log. The first answer
//! is the goal of a member that catches up. An end *before* the member's position proves a loss: with every protocol, a
//! leader has all entries that were committed in its term or an earlier one.

use super::Idle;
use super::engine::EngineHandle;
use super::outputs::Shared;
use crate::checksums::VERSION;
use crate::{Bytes, DataLoss, GroupId, Index, Malformed, Node, NodeId, StateMachine, Term};
use prost::Message;
use quorate_driver::Closed;
use quorate_transport::{Inbound, Transport};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// The bits that distinguish these messages from those of their group.
const POSITIONS: u64 = 0b111 << 61;

/// The interval between two questions, and the shorter one of a member that catches up or seems to be ahead.
const ASK_EVERY: Duration = Duration::from_secs(1);
const ASK_SOON: Duration = Duration::from_millis(100);

/// A member stops after so many consecutive answers that end before its position. A new leader of a user's own protocol
/// may need a moment to complete its log.
const ANSWERS_NEEDED: u32 = 10;

/// The messages that may wait for the task. More are dropped.
const WAITING_MAX: usize = 64;

/// A question, or the same with the leader's answer.
#[derive(Clone, Copy, Message)]
struct Position {
    /// A random number for each start, so that a member ignores the answers to its predecessor.
    #[prost(fixed64, tag = "1")]
    start: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(uint64, tag = "3")]
    applied: u64,
    /// The end of the leader's log.
    #[prost(uint64, optional, tag = "4")]
    last: Option<u64>,
}

struct Inbox(mpsc::Sender<(NodeId, Position)>);

impl Inbound for Inbox {
    fn receive(&self, from: NodeId, payload: Bytes) -> Result<(), Malformed> {
        let position = Position::decode(payload).map_err(|why| Malformed::new(why.to_string()))?;
        // See `WAITING_MAX`.
        let _ = self.0.try_send((from, position));
        Ok(())
    }
}

struct Watch<S: StateMachine> {
    group: GroupId,
    transport: Transport,
    engine: EngineHandle<S>,
    shared: Arc<Shared<S>>,
    start: u64,
    /// The shortest log that a leader has reported. A later leader may have dropped the end of an earlier one's.
    goal: u64,
    has_caught_up: Arc<AtomicBool>,
    /// See [`ANSWERS_NEEDED`].
    answers_behind: u32,
}

/// Starts watching the replica of `group`, and returns a flag that is set once it has caught up. Call it before the node
/// connects.
pub(super) fn watch<S: StateMachine>(
    node: &Node,
    group: GroupId,
    engine: EngineHandle<S>,
    shared: Arc<Shared<S>>,
    idle: Idle,
) -> Arc<AtomicBool> {
    let (sender, inbox) = mpsc::channel(WAITING_MAX);
    let transport = node.transport().clone();
    transport.register(GroupId(group.0 ^ POSITIONS), Arc::new(Inbox(sender)));
    let has_caught_up = Arc::new(AtomicBool::new(false));
    let watch = Watch {
        group,
        transport,
        engine: engine.clone(),
        shared,
        start: rand::random(),
        goal: u64::MAX,
        has_caught_up: has_caught_up.clone(),
        answers_behind: 0,
    };
    let alarm = node.data_loss_alarm();
    tokio::spawn(async move {
        if let Ok(loss) = watch.run(inbox, idle).await {
            alarm.raise(loss).await;
            engine.shutdown().await;
        }
    });
    has_caught_up
}

impl<S: StateMachine> Watch<S> {
    async fn run(
        mut self,
        mut inbox: mpsc::Receiver<(NodeId, Position)>,
        mut idle: Idle,
    ) -> Result<DataLoss, Closed> {
        let (mut leadership, mut asked_at) = (self.shared.leadership(), Instant::now());
        loop {
            let has_leader = leadership.borrow().leader.is_some();
            let is_behind = has_leader && !self.has_caught_up.load(Ordering::Relaxed);
            let pause = match is_behind || self.answers_behind > 0 {
                true => ASK_SOON,
                false => ASK_EVERY,
            };
            let is_due = async {
                // A member rests only while it is exactly at the end of its leader's log.
                if pause == ASK_EVERY {
                    idle.until_active().await;
                }
                sleep_until(asked_at + pause).await;
            };
            tokio::select! {
                changed = leadership.changed() => changed.map_err(|_| Closed)?,
                () = is_due => {}
                Some((from, position)) = inbox.recv() => {
                    match self.receive(from, position).await? {
                        Some(loss) => return Ok(loss),
                        None => continue,
                    }
                }
            }
            self.ask().await?;
            asked_at = Instant::now();
        }
    }

    /// This member's position, with the end of its log if it leads.
    async fn own(&self) -> Result<Position, Closed> {
        let start = self.start;
        let position = self.engine.look(move |machine| {
            let (Term(term), Index(applied)) = (machine.term, machine.commit);
            Position {
                start,
                term,
                applied,
                last: machine.is_leader.then_some(machine.last_index.0),
            }
        });
        position.await
    }

    async fn ask(&mut self) -> Result<(), Closed> {
        let (own, older) = (self.own().await?, self.transport.members_below(VERSION));
        let leader = self.shared.status().leader;
        // A member whose log contradicts the leader's may never come to follow it.
        let asked = match leader {
            Some(leader) => vec![leader],
            None => self.shared.members().borrow().members.voters.clone(),
        };
        match own.last {
            Some(last) => self.approach(own.applied, last),
            // A leader of an earlier release does not answer, so there is no goal to wait for.
            None if leader.is_some_and(|id| older.contains(&id)) => self.approach(0, 0),
            None => {
                let me = self.transport.me();
                for to in asked.iter().filter(|id| **id != me && !older.contains(id)) {
                    self.send(*to, own);
                }
            }
        }
        Ok(())
    }

    async fn receive(&mut self, from: NodeId, it: Position) -> Result<Option<DataLoss>, Closed> {
        match it.last {
            None => {
                let Position { term, last, .. } = self.own().await?;
                // The leader of an earlier term may lack what was committed since.
                if last.is_some() && term >= it.term {
                    self.send(from, Position { last, ..it });
                }
            }
            Some(_) if it.start != self.start => {}
            Some(last) if it.applied <= last => self.approach(it.applied, last),
            Some(last) => {
                self.answers_behind += 1;
                let loss = DataLoss::Ahead {
                    group: self.group,
                    leader: from,
                    applied: Index(it.applied),
                    last: Index(last),
                };
                return Ok((self.answers_behind >= ANSWERS_NEEDED).then_some(loss));
            }
        }
        Ok(None)
    }

    /// Notes that this member had applied `applied` when its leader's log reached at least as far, up to `last`.
    fn approach(&mut self, applied: u64, last: u64) {
        (self.goal, self.answers_behind) = (self.goal.min(last), 0);
        if applied >= self.goal {
            self.has_caught_up.store(true, Ordering::Relaxed);
        }
    }

    fn send(&self, to: NodeId, position: Position) {
        let group = GroupId(self.group.0 ^ POSITIONS);
        (self.transport).send(to, group, position.encode_to_vec().into());
    }
}
