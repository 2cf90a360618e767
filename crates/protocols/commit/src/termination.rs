//! The termination protocol of participants whose coordinator is no longer a member.
//!
//! A non-blocking transaction is still decided by consensus. A blocking one was decided on the coordinator's disk, and
//! only the participants that were notified know the decision. So the participants ask each other. One that has decided
//! reports the decision, and one that has not voted yes gives up its vote. If all that are members have voted yes,
//! nobody can know any more: then they **commit**, since the coordinator may have reported a commit already. It may
//! also have aborted in its last moment, for want of a vote that came too late, or because a participant refused that
//! has left as well. The machine of [`external`](crate::external) does not take this risk.
//!
//! Nobody else remembers the decision. So a participant keeps it until all others have decided.

use crate::participant::instruct;
use crate::{Commit, Config, Decision, Message, Mode, Phase, TxnId, Vote, Work};
use quorate_machine::{Effects, NodeId};

type Fx<W> = Effects<Commit<W>>;

impl<W: Work> Commit<W> {
    /// The other participants that are members and not known to be as far.
    pub(crate) fn behind(&self, config: &Config, txn: TxnId) -> Vec<NodeId> {
        let Some(part) = self.participant.part(txn) else {
            return Vec::new();
        };
        let others = config.present(&part.participants).into_iter();
        let behind = others.filter(|node| *node != config.id && !part.as_far.contains(node));
        behind.collect()
    }

    /// Handles a participant's timeout in a transaction whose coordinator has left.
    pub(crate) fn on_termination_timeout(&mut self, config: &Config, txn: TxnId, fx: &mut Fx<W>) {
        let Some(part) = self.participant.part(txn) else {
            return;
        };
        match (part.phase, part.mode) {
            (Phase::Uncertain, Mode::NonBlocking) => {
                self.propose(config, txn, Decision::Abort, fx);
            }
            (
                Phase::Uncertain
                | Phase::Decided {
                    decision: Decision::Commit,
                    done: true,
                },
                _,
            ) => {
                for node in self.behind(config, txn) {
                    fx.send(node, Message::Inquire { txn });
                }
                self.continue_termination(config, txn, fx);
            }
            (Phase::Decided { decision, .. }, _) => instruct(txn, decision, fx),
            (Phase::Preparing, _) => {}
        }
    }

    /// Another participant asks, and this one is uncertain too.
    pub(crate) fn say_as_far(&self, config: &Config, to: NodeId, txn: TxnId, fx: &mut Fx<W>) {
        if !config.is_member(txn.coordinator) {
            let vote = Vote::Yes;
            fx.send(to, Message::Voted { txn, vote });
        }
    }

    /// Another participant has voted yes, and knows no decision.
    pub(crate) fn on_uncertain(
        &mut self,
        config: &Config,
        from: NodeId,
        txn: TxnId,
        fx: &mut Fx<W>,
    ) {
        if self.participant.phase(txn) == Some(Phase::Uncertain) {
            self.on_as_far(config, from, txn, fx);
        }
    }

    /// Another participant knows the decision, or has forgotten it.
    pub(crate) fn on_answered(
        &mut self,
        config: &Config,
        from: NodeId,
        txn: TxnId,
        decision: Decision,
        fx: &mut Fx<W>,
    ) {
        match self.participant.phase(txn) {
            Some(Phase::Decided { .. }) if !config.is_member(txn.coordinator) => {
                self.on_as_far(config, from, txn, fx);
            }
            _ => self.on_decided(txn, decision, fx),
        }
    }

    fn on_as_far(&mut self, config: &Config, from: NodeId, txn: TxnId, fx: &mut Fx<W>) {
        if let Some(part) = self.participant.part_mut(txn)
            && part.participants.contains(&from)
        {
            part.as_far.insert(from);
            self.continue_termination(config, txn, fx);
        }
    }

    /// Continues once all other participants have reached the same phase.
    fn continue_termination(&mut self, config: &Config, txn: TxnId, fx: &mut Fx<W>) {
        let Some(part) = self.participant.part(txn) else {
            return;
        };
        let (phase, mode) = (part.phase, part.mode);
        if !self.behind(config, txn).is_empty() {
            return;
        }
        match phase {
            Phase::Uncertain if mode == Mode::Blocking => {
                self.on_decided(txn, Decision::Commit, fx);
            }
            Phase::Decided {
                decision: Decision::Commit,
                done: true,
            } => self.forget(txn, fx),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Durable, Output, Record, Timer};
    use quorate_machine::{Event, Machine, Promise};

    const TXN: TxnId = TxnId {
        coordinator: NodeId(3),
        epoch: 1,
        number: 1,
    };

    /// A participant that has voted yes. Its coordinator has left.
    fn uncertain(id: u32) -> (Config, Commit<()>) {
        let mut durable = Durable::default();
        let voted = Record::Voted {
            txn: TXN,
            mode: Mode::Blocking,
            participants: [1, 2].map(NodeId).into(),
        };
        Commit::<()>::apply(&mut durable, &voted);
        let config = Config::new(NodeId(id), [1, 2].map(NodeId)).after_changes(1);
        let node = Commit::start(&config, &durable, &mut Effects::new());
        (config, node)
    }

    /// The single message that a node sends because of an event; and whether its resource is asked to commit.
    fn step(
        (config, node): &mut (Config, Commit<()>),
        event: Event<Commit<()>>,
    ) -> (Option<Message<()>>, bool) {
        let mut fx = Effects::new();
        node.step(config, event, &mut fx);
        let sent = fx.promises().find_map(|promise| match promise {
            Promise::Send { message, .. } => Some(message.clone()),
            Promise::Output(_) => None,
        });
        let commits = Promise::Output(Output::Commit { txn: TXN });
        (sent, fx.immediate().contains(&commits))
    }

    fn receive(from: u32, message: Option<Message<()>>) -> Event<Commit<()>> {
        let message = message.expect("the other one has said something");
        let from = NodeId(from);
        Event::Receive { from, message }
    }

    #[test]
    fn all_that_are_left_have_voted_yes_and_commit() {
        let (mut one, mut two) = (uncertain(1), uncertain(2));
        let (asked, _) = step(&mut one, Event::Timeout(Timer::Waiting(TXN)));
        let (answer, _) = step(&mut two, receive(1, asked));
        let (_, commits) = step(&mut one, receive(2, answer));
        assert!(commits, "its caller may have been told so");
        let (asked, _) = step(&mut two, Event::Timeout(Timer::Waiting(TXN)));
        let (answer, _) = step(&mut one, receive(2, asked));
        let (_, commits) = step(&mut two, receive(1, answer));
        assert!(commits, "the other one tells the decision");
    }
}
