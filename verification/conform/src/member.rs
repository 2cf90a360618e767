//! The recorded run of one member, converted to the specification's step size.
//!
//! An event log says which events were stepped, and how many records were known to be durable when. A specification
//! needs more: when which batch became durable, when the process crashed, what was released by which step. All of it
//! follows from the log, the machine and its [`EffectQueue`]:
//!
//! - Each batch of records that a step persisted becomes durable in a step of its own, [`Action::Sync`].
//! - A message to itself that a sync makes due is handled in that step, as in the specification. In logs of 0.9,
//!   other events of the turn can come first; the sync is then moved to where the log has the message. No other member
//!   can observe this: the messages that the sync released were sent at the end of the turn in any case.
//! - Where a log ends and another begins there was a crash (to the other members, a clean shutdown is a crash too).
//!   Records that the next start found durable, but the log did not yet list as durable, became durable before the
//!   crash. Messages that waited for them were never sent, since durability is logged before anything is released; for
//!   the specification they were sent and lost.

use crate::Fault;
use quorate_driver::{DrivenMachine, Moment, ReplayReport, Replayer};
use quorate_machine::{EffectQueue, Effects, Environment, Event, Gate, NodeId, Promise, Ticks};
use std::collections::VecDeque;
use std::fmt;
use std::path::{Path, PathBuf};

/// What a member did in a step.
#[derive(Clone, Debug)]
pub(crate) enum Action<M: DrivenMachine> {
    /// Started for the first time.
    Start,
    /// Started again.
    Recover,
    /// The machine rewrote the contents of its disk.
    Compact,
    /// The machine was handed an event.
    Event(Event<M>),
    /// The oldest batch became durable, and with it these messages of the member to itself were handled.
    Sync(Vec<M::Message>),
    /// The process ended.
    Crash,
}

impl<M: DrivenMachine> fmt::Display for Action<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Start => f.write_str("start"),
            Action::Recover => f.write_str("start after a crash"),
            Action::Compact => f.write_str("rewrite of the durable state"),
            Action::Event(Event::Command(command)) => write!(f, "command {command:?}"),
            Action::Event(Event::Receive { from, message }) => {
                write!(f, "receive {message:?} from {from}")
            }
            Action::Event(Event::Timeout(timer)) => write!(f, "timeout {timer:?}"),
            Action::Sync(own) if own.is_empty() => f.write_str("sync"),
            Action::Sync(own) => write!(f, "sync, with {own:?} to itself"),
            Action::Crash => f.write_str("crash"),
        }
    }
}

/// A step of a member.
#[derive(Clone, Debug)]
pub(crate) struct Step<M: DrivenMachine> {
    pub(crate) action: Action<M>,
    /// What left for other members, though perhaps not before the process ended.
    pub(crate) sent: Vec<(NodeId, M::Message)>,
    /// What it promised to the application.
    pub(crate) said: Vec<M::Output>,
    /// Whether the step persisted a batch.
    pub(crate) wrote: bool,
    /// The batch that became durable, if any.
    pub(crate) synced: Vec<M::Record>,
}

/// The effects of a step on the member's environment.
struct Done<M: DrivenMachine> {
    sent: Vec<(NodeId, M::Message)>,
    said: Vec<M::Output>,
    batch: Vec<M::Record>,
}

impl<M: DrivenMachine> Environment<M> for Done<M> {
    /// Outputs count when they are promised.
    fn effects(&mut self, effects: &Effects<M>) {
        let promises = effects.immediate().iter().chain(effects.promises());
        self.said
            .extend(promises.filter_map(|promise| match promise {
                Promise::Output(output) => Some(output.clone()),
                Promise::Send { .. } => None,
            }));
    }

    fn arm(&mut self, _: M::Timer, _: Ticks) {}

    fn disarm(&mut self, _: M::Timer) {}

    /// The driver that has recorded the steps writes their records together.
    fn separates_writes(&self) -> bool {
        false
    }

    fn write(&mut self, records: impl ExactSizeIterator<Item = M::Record>) {
        self.batch.extend(records);
    }

    fn send(&mut self, to: NodeId, message: M::Message) {
        self.sent.push((to, message));
    }

    fn output(&mut self, _: M::Output) {}
}

/// Does something with the way out of a member; returns what it did, and the messages to itself that are due.
fn carry_out<M: DrivenMachine>(
    queue: &mut EffectQueue<M>,
    act: impl FnOnce(&mut EffectQueue<M>, &mut Done<M>),
) -> (Done<M>, Vec<M::Message>) {
    let mut done = Done {
        sent: Vec::new(),
        said: Vec::new(),
        batch: Vec::new(),
    };
    act(queue, &mut done);
    let own = queue.own().cloned().collect();
    while queue.next_own().is_some() {}
    (done, own)
}

/// A member as of its latest step.
pub(crate) struct Member<'a, M: DrivenMachine> {
    id: NodeId,
    config: &'a M::Config,
    replayer: Replayer<'a, M>,
    /// The machine before the first start, and the one of a process whose end is being told.
    apart: Option<M>,
    up: bool,
    /// Whether the next step is a machine's start.
    starting: bool,
    /// Whether it has written its log anew.
    pub(crate) compacted: bool,
    /// Whether a step has postponed calls of a slow state machine.
    pub(crate) postponed: bool,
    queue: EffectQueue<M>,
    disk: M::Durable,
    /// Records on the disk, in all the member's life.
    on_disk: u64,
    /// How many are known to be durable: the syncs up to there are due.
    known: u64,
    unsynced: VecDeque<Vec<M::Record>>,
    /// Whether the process has ended, and what is told is what its successor found.
    ending: bool,
    /// Messages to itself that are due and that no sync handles.
    own: VecDeque<M::Message>,
}

impl<'a, M: DrivenMachine> Member<'a, M> {
    /// A member before its first start.
    pub(crate) fn new(id: NodeId, config: &'a M::Config, logs: &[PathBuf]) -> Self {
        let disk = M::Durable::default();
        Member {
            id,
            config,
            replayer: Replayer::new(config, logs),
            apart: Some(M::start(config, &disk, &mut Effects::new())),
            up: true,
            starting: false,
            compacted: false,
            postponed: false,
            queue: EffectQueue::new(id),
            disk,
            on_disk: 0,
            known: 0,
            unsynced: VecDeque::new(),
            ending: false,
            own: VecDeque::new(),
        }
    }

    pub(crate) fn id(&self) -> NodeId {
        self.id
    }

    /// The machine; none if the member is down. A member that was never started is as good as one that
    /// was and has not heard anything.
    pub(crate) fn machine(&self) -> Option<&M> {
        let machine = self.apart.as_ref().or_else(|| self.replayer.machine());
        machine.filter(|_| self.up)
    }

    pub(crate) fn disk(&self) -> &M::Durable {
        &self.disk
    }

    pub(crate) fn gate(&self) -> &Gate<M> {
        self.queue.gate()
    }

    /// The batches that are not durable, oldest first.
    pub(crate) fn unsynced(&self) -> impl Iterator<Item = &[M::Record]> {
        self.unsynced.iter().map(Vec::as_slice)
    }

    /// The file and the line of the log that the latest step is from.
    pub(crate) fn place(&self) -> (&Path, usize) {
        self.replayer.place()
    }

    pub(crate) fn report(&self) -> ReplayReport {
        self.replayer.report()
    }

    /// Takes the next step; nothing if there is none.
    pub(crate) fn advance(&mut self) -> Result<Option<Step<M>>, Fault> {
        loop {
            if let Some(step) = self.sync()? {
                return Ok(Some(step));
            }
            if self.ending {
                return Ok(Some(self.crash()));
            }
            let Some(moment) = self.replayer.advance()? else {
                return Ok(None);
            };
            if let Moment::Stepped { effects, .. } = &moment {
                self.postponed |= !effects.denied().is_empty();
            }
            match moment {
                Moment::Durable { records } => self.known = records,
                Moment::Started { before, found } => {
                    // A start that was killed before its machine's is as if it had not been.
                    self.ending = before.is_some() && self.up;
                    self.apart = before.filter(|_| self.ending);
                    self.known = found;
                    self.starting = true;
                }
                Moment::Stepped {
                    event: None,
                    effects,
                } => {
                    if !std::mem::take(&mut self.starting) {
                        self.compacted = true;
                        return Ok(Some(self.absorb(Action::Compact, effects)));
                    }
                    let action = if self.up {
                        Action::Start
                    } else {
                        Action::Recover
                    };
                    self.up = true;
                    return Ok(Some(self.absorb(action, effects)));
                }
                Moment::Stepped {
                    event: Some(Event::Receive { from, message }),
                    effects,
                } if from == self.id => return self.receive_own(message, effects).map(Some),
                Moment::Stepped {
                    event: Some(event),
                    effects,
                } => return Ok(Some(self.absorb(Action::Event(event), effects))),
            }
        }
    }

    /// The oldest batch becomes durable, if it is known to and nothing of the log has to come before.
    fn sync(&mut self) -> Result<Option<Step<M>>, Fault> {
        if self.on_disk >= self.known {
            return Ok(None);
        }
        let records = self.unsynced.front().map_or(0, |batch| batch.len() as u64);
        if records == 0 || self.on_disk + records > self.known {
            return Err(self.fault("the records of one step are not durable together"));
        }
        let mut queue = self.queue.clone();
        let (done, own) = carry_out(&mut queue, |queue, done| queue.synced(records, done));
        if !own.is_empty() && !self.ending {
            return Ok(None);
        }
        let synced = self.land(queue);
        let mut step = Step {
            action: Action::Sync(own.clone()),
            sent: done.sent,
            said: Vec::new(),
            wrote: false,
            synced,
        };
        for message in own {
            let mut fx = Effects::new();
            let from = self.id;
            if let Some(machine) = &mut self.apart {
                machine.step(self.config, Event::Receive { from, message }, &mut fx);
            }
            self.take(fx, &mut step);
        }
        Ok(Some(step))
    }

    /// The log has a message of the member to itself.
    fn receive_own(&mut self, message: M::Message, fx: Effects<M>) -> Result<Step<M>, Fault> {
        if self.own.front() == Some(&message) {
            self.own.pop_front();
            let from = self.id;
            return Ok(self.absorb(Action::Event(Event::Receive { from, message }), fx));
        }
        let next = self.unsynced.front().filter(|_| self.on_disk < self.known);
        let records = next.map_or(0, |batch| batch.len() as u64);
        let mut queue = self.queue.clone();
        let (done, mut own) = carry_out(&mut queue, |queue, done| queue.synced(records, done));
        if own.first() != Some(&message) {
            return Err(self.fault(format_args!(
                "the member receives {message:?} from itself, which is not due"
            )));
        }
        let synced = self.land(queue);
        self.own.extend(own.split_off(1));
        let mut step = Step {
            action: Action::Sync(own),
            sent: done.sent,
            said: Vec::new(),
            wrote: false,
            synced,
        };
        self.take(fx, &mut step);
        Ok(step)
    }

    /// Puts the oldest batch on the disk, and returns it.
    fn land(&mut self, queue: EffectQueue<M>) -> Vec<M::Record> {
        let batch = self.unsynced.pop_front().unwrap_or_default();
        for record in &batch {
            M::apply(&mut self.disk, record);
            self.on_disk += 1;
        }
        self.queue = queue;
        batch
    }

    fn absorb(&mut self, action: Action<M>, fx: Effects<M>) -> Step<M> {
        let mut step = Step {
            action,
            sent: Vec::new(),
            said: Vec::new(),
            wrote: false,
            synced: Vec::new(),
        };
        self.take(fx, &mut step);
        step
    }

    /// Takes the effects of a step apart.
    fn take(&mut self, mut fx: Effects<M>, step: &mut Step<M>) {
        let (done, own) = carry_out(&mut self.queue, |queue, done| {
            queue.carry_out(&mut fx, done)
        });
        self.own.extend(own);
        step.sent.extend(done.sent);
        step.said.extend(done.said);
        if !done.batch.is_empty() {
            self.unsynced.push_back(done.batch);
            step.wrote = true;
        }
    }

    fn crash(&mut self) -> Step<M> {
        self.ending = false;
        self.apart = None;
        self.up = false;
        self.queue = EffectQueue::new(self.id);
        self.unsynced.clear();
        self.own.clear();
        Step {
            action: Action::Crash,
            sent: Vec::new(),
            said: Vec::new(),
            wrote: false,
            synced: Vec::new(),
        }
    }

    fn fault(&self, reason: impl fmt::Display) -> Fault {
        let (file, line) = self.place();
        Fault::Grain {
            file: file.into(),
            line,
            reason: reason.to_string(),
        }
    }
}
