//! A member's position in the log, compared with the end of its leader's log.
//!
//! A member tells its leader how far it has applied, and the leader answers with the end of its own log. That end is the
//! member's goal, and the time that the member needs to reach it is its lag. An end *before* the member's position proves a loss: with every protocol, a
//! leader has all entries that were committed in its term or an earlier one.
//!
//! The answer also names the version of the state machine that is in effect. A program that is too old learns it in this way
//! even if it cannot decode the message with the change.

use crate::node::{DataLoss, OVERDUE, ReplicaState, SideChannel, StateOf};
use crate::replica::engine::EngineHandle;
use crate::replica::outputs::Shared;
use crate::replica::versions::{self, Versions};
use crate::replica::{Idle, Term};
use crate::{Bytes, GroupId, Index, Malformed, Node, NodeId, StateMachine};
use parking_lot::Mutex;
use prost::Message;
use quorate_driver::Closed;
use quorate_transport::{Inbound, Transport};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// The interval between two questions, and the shorter one of a member that catches up or seems to be ahead.
const ASK_EVERY: Duration = Duration::from_secs(1);
const ASK_SOON: Duration = Duration::from_millis(100);

/// A member stops after so many consecutive answers that end before its position. A new leader of a user's own protocol
/// may need a moment to complete its log.
const ANSWERS_NEEDED: u32 = 10;

/// A member whose store lags by more than this is not chosen as the next leader.
const STORE_LAG_MAX: Duration = Duration::from_millis(500);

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
    /// Whether the asking member's store lags by more than [`STORE_LAG_MAX`].
    #[prost(bool, tag = "5")]
    has_slow_store: bool,
    /// The version in effect at the leader.
    #[prost(uint32, tag = "6")]
    version: u32,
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

/// How far a member is behind its leader.
#[derive(Default)]
pub(in crate::replica) struct Distance(Mutex<Pursuit>);

#[derive(Default)]
struct Pursuit {
    has_caught_up: bool,
    /// The time of the oldest question that is unanswered, or whose answer the member has not reached.
    since: Option<Instant>,
    /// The shortest log that a leader has reported since. A later leader may have dropped the end of an earlier one's.
    goal: Option<u64>,
}

impl Distance {
    pub(in crate::replica) fn has_caught_up(&self) -> bool {
        self.0.lock().has_caught_up
    }

    pub(in crate::replica) fn lag(&self, now: Instant) -> Duration {
        self.0.lock().since.map_or(Duration::ZERO, |it| now - it)
    }

    fn is_behind(&self) -> bool {
        !self.has_caught_up() || self.lag(Instant::now()) >= OVERDUE
    }

    fn is_level(&self) -> bool {
        self.0.lock().since.is_none()
    }

    fn note_question(&self, now: Instant) {
        self.0.lock().since.get_or_insert(now);
    }

    /// Notes that this member had applied `applied` when its leader's log reached at least as far, up to `last`.
    fn approach(&self, applied: u64, last: u64, now: Instant) {
        let pursuit = &mut *self.0.lock();
        let goal = pursuit.goal.map_or(last, |goal| goal.min(last));
        if applied >= goal {
            pursuit.has_caught_up = true;
            pursuit.goal = (applied < last).then_some(last);
            pursuit.since = pursuit.goal.and(Some(now));
        } else {
            pursuit.goal = Some(goal);
        }
    }
}

struct Watch<S: StateMachine> {
    group: GroupId,
    transport: Transport,
    engine: EngineHandle<S>,
    shared: Arc<Shared<S>>,
    versions: Arc<Versions>,
    start: u64,
    distance: Arc<Distance>,
    /// See [`ANSWERS_NEEDED`].
    answers_behind: u32,
    /// The lag of this member's store at the last question.
    store_lag: Option<Duration>,
}

/// Starts watching the replica of `group`. Call it before the node connects.
pub(in crate::replica) fn watch<S: StateMachine>(
    node: &Node,
    group: GroupId,
    engine: EngineHandle<S>,
    shared: Arc<Shared<S>>,
    idle: Idle,
    versions: Arc<Versions>,
) -> Arc<Distance> {
    let (sender, inbox) = mpsc::channel(WAITING_MAX);
    let transport = node.transport().clone();
    transport.register(SideChannel::Positions.of(group), Arc::new(Inbox(sender)));
    let distance = Arc::<Distance>::default();
    let watch = Watch {
        group,
        transport,
        engine: engine.clone(),
        shared,
        versions,
        start: rand::random(),
        distance: distance.clone(),
        answers_behind: 0,
        store_lag: None,
    };
    let alarm = node.data_loss_alarm();
    let (reported, shared, begun) = (distance.clone(), watch.shared.clone(), Instant::now());
    let state_of: Arc<StateOf> = Arc::new(move || ReplicaState {
        // A group without a leader has nothing to catch up with, but a member that has just started may not know its leader yet.
        is_behind: (shared.leader().is_some() || begun.elapsed() < OVERDUE) && reported.is_behind(),
        members: shared.members().borrow().members.clone(),
    });
    node.report_replica(Arc::downgrade(&state_of));
    node.tasks().spawn("position watch", async move {
        // A replica that has stopped is no longer reported.
        let _reported = state_of;
        if let Ok(loss) = watch.run(inbox, idle).await {
            alarm.raise(loss).await;
            engine.shutdown().await;
        }
    });
    distance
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
            let distance = &self.distance;
            let is_behind = has_leader && distance.is_behind();
            let is_level = distance.is_level() && self.store_lag.is_none();
            let pause = match is_behind || self.answers_behind > 0 {
                true => ASK_SOON,
                false => ASK_EVERY,
            };
            let is_due = async {
                // A member rests only while it is exactly at the end of its leader's log.
                if pause == ASK_EVERY && is_level {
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
        let (start, has_slow_store) = (self.start, self.store_lag > Some(STORE_LAG_MAX));
        let versions = self.versions.clone();
        let position = self.engine.look(move |machine| {
            versions.learn(machine.replicated.version());
            let (Term(term), Index(applied)) = (machine.term, machine.commit);
            Position {
                start,
                term,
                applied,
                last: machine.is_leader.then_some(machine.last_index.0),
                has_slow_store,
                version: 0,
            }
        });
        position.await
    }

    async fn ask(&mut self) -> Result<(), Closed> {
        // A machine that does not answer makes no progress either.
        self.distance.note_question(Instant::now());
        self.store_lag = self.shared.store_lags.own();
        let own = self.own().await?;
        let leader = self.shared.status().leader;
        // A member whose log contradicts the leader's may never come to follow it.
        let asked = match leader {
            Some(leader) => vec![leader],
            None => self.shared.members().borrow().members.voters.clone(),
        };
        match own.last {
            Some(last) => self.approach(own.applied, last),
            None => {
                let me = self.transport.me();
                for to in asked.iter().filter(|id| **id != me) {
                    self.send(*to, own);
                }
            }
        }
        Ok(())
    }

    async fn receive(&mut self, from: NodeId, it: Position) -> Result<Option<DataLoss>, Closed> {
        self.versions.learn(versions::from_field(it.version));
        match it.last {
            None => {
                self.shared.store_lags.note(from, it.has_slow_store);
                let Position { term, last, .. } = self.own().await?;
                // The leader of an earlier term may lack what was committed since.
                if last.is_some() && term >= it.term {
                    let version = versions::to_field(self.versions.in_effect());
                    self.send(
                        from,
                        Position {
                            last,
                            version,
                            ..it
                        },
                    );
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

    fn approach(&mut self, applied: u64, last: u64) {
        self.answers_behind = 0;
        self.distance.approach(applied, last, Instant::now());
    }

    fn send(&self, to: NodeId, position: Position) {
        let group = SideChannel::Positions.of(self.group);
        (self.transport).send(to, group, position.encode_to_vec().into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_the_age_of_the_oldest_goal_that_is_not_reached() {
        let (distance, mut now) = (Distance::default(), Instant::now());
        for (answer, lag_s) in [
            (Some((3, 3)), 0),
            (None, 0),
            (None, 1),
            (Some((4, 9)), 2),
            (Some((8, 20)), 3),
            // Under load a member is never at the end of the log, and still not late.
            (Some((9, 30)), 0),
            (Some((10, 40)), 1),
            // A new leader has dropped the goal.
            (Some((10, 10)), 0),
        ] {
            now += ASK_EVERY;
            distance.note_question(now);
            if let Some((applied, last)) = answer {
                distance.approach(applied, last, now);
            }
            assert_eq!(distance.lag(now).as_secs(), lag_s, "{answer:?}");
        }
    }
}
