//! Properties of the form "if this event occurred now, the node would react like this".
//!
//! A *probe* gives an event to a copy of a node, and judges the outputs, messages and records of that step. The node
//! itself is not affected, so a probe adds no states to a search and does not change a simulated run. Probes cover the
//! promises about events that no correct client or peer causes, and about timers that the runtime fires early.

pub(crate) mod changes;
pub(crate) mod data_loss;
pub(crate) mod elections;
pub(crate) mod faulty_peers;
pub(crate) mod flow;
pub(crate) mod hand_over;
pub(crate) mod runtime;
pub(crate) mod slow_disks;
pub(crate) mod unreadable;

use quorate_machine::{Effects, Event, Machine, NodeId, Promise, TimerEffect};
use quorate_raft::{Config, Durable, Message, Output, Raft, Role, StateMachine, Timer};

/// A copy of a node, with the effects of its latest step.
struct Probe<'a, S: StateMachine> {
    config: &'a Config<S>,
    raft: Raft<S>,
    fx: Effects<Raft<S>>,
}

impl<'a, S: StateMachine> Probe<'a, S> {
    /// A copy of `raft` that has handled `event`.
    fn new(config: &'a Config<S>, raft: &Raft<S>, event: Event<Raft<S>>) -> Self {
        let (raft, fx) = (raft.clone(), Effects::new());
        let mut probe = Probe { config, raft, fx };
        probe.step(event);
        probe
    }

    /// A node that has started from `disk`.
    fn start(config: &'a Config<S>, disk: &Durable<S::Command>) -> Self {
        let mut fx = Effects::new();
        let raft = Raft::start(config, disk, &mut fx);
        Probe { config, raft, fx }
    }

    fn step(&mut self, event: Event<Raft<S>>) {
        self.fx = Effects::new();
        self.raft.step(self.config, event, &mut self.fx);
    }

    /// Lets the member `from` acknowledge the whole log, if this node leads.
    fn acknowledge_log(&mut self, from: NodeId) {
        if let Role::Leader(leader) = self.raft.role() {
            let message = Message::Appended {
                term: self.raft.term(),
                matched: self.raft.log().last().index,
                round: leader.round(),
            };
            self.step(Event::Receive { from, message });
        }
    }

    fn arms(&self, timer: Timer) -> bool {
        let mut effects = self.fx.timers().iter();
        effects.any(|effect| matches!(effect, TimerEffect::Arm(armed, _) if *armed == timer))
    }

    fn promises(&self) -> impl Iterator<Item = &Promise<Raft<S>>> {
        self.fx.immediate().iter().chain(self.fx.promises())
    }

    fn outputs(&self) -> impl Iterator<Item = &Output<S>> {
        self.promises().filter_map(|promise| match promise {
            Promise::Output(output) => Some(output),
            Promise::Send { .. } => None,
        })
    }

    fn sent(&self) -> impl Iterator<Item = (NodeId, &Message<S::Command>)> {
        self.promises().filter_map(|promise| match promise {
            Promise::Send { to, message } => Some((*to, message)),
            Promise::Output(_) => None,
        })
    }

    fn sent_to(&self, peer: NodeId) -> impl Iterator<Item = &Message<S::Command>> {
        self.sent()
            .filter_map(move |(to, message)| (to == peer).then_some(message))
    }
}
