//! The termination protocol of participants whose coordinator is no longer a member.
//!
//! A non-blocking transaction is still decided by consensus. The decision on a blocking transaction was on the coordinator's
//! disk, so it survives only at the participants that received it. The participants therefore ask each other. A participant
//! that has decided answers with the decision. A participant that has not voted yes aborts the transaction.
//!
//! If all remaining participants are uncertain, the decision cannot be recovered. They then **commit**, because the
//! coordinator may already have reported a commit to its caller. It has not reported an abort, because
//! they would have found that among the members (`aborts.rs`). But it may have decided to abort, because a vote was late or
//! because a removed participant voted no. The machine in [`external`](crate::external) does not take this risk.
//!
//! The remaining participants still agree with each other. A participant passes an abort to its resource only once the
//! abort is durable in its log, so it is never uncertain afterwards. For these transactions the checker therefore requires
//! AC1 and AC3 of the remaining members: a commit needs the yes of each of them, and contradicts no abort of theirs.
//!
//! Without the coordinator, only the participants remember a commit. So each participant keeps a committed transaction
//! until all the others have decided.

use crate::{Commit, Config, Decision, Message, Mode, Phase, TxnId, Vote, Work};
use quorate_machine::{Effects, NodeId};

type Fx<W> = Effects<Commit<W>>;

impl<W: Work> Commit<W> {
    /// Returns the other participants that may lag behind: they are still members, and have not reported reaching this
    /// node's phase (uncertain or decided).
    pub(crate) fn lagging_participants(&self, config: &Config, txn: TxnId) -> Vec<NodeId> {
        let Some(part) = self.participant.part(txn) else {
            return Vec::new();
        };
        let others = config.remaining_members(&part.participants).into_iter();
        let behind = others.filter(|node| *node != config.id && !part.as_far.contains(node));
        behind.collect()
    }

    /// Handles a participant's timeout in a transaction whose coordinator is no longer a member.
    pub(crate) fn on_termination_timeout(&mut self, config: &Config, txn: TxnId, fx: &mut Fx<W>) {
        let Some(part) = self.participant.part(txn) else {
            return;
        };
        match (part.phase, part.mode) {
            (Phase::Uncertain, Mode::NonBlocking) => {
                self.propose(config, txn, Decision::Abort, fx);
            }
            // The only remaining participant reports to itself, so that it commits only once the coordinator's removal is
            // durable. After a crash before then, it could still receive the coordinator's abort.
            (Phase::Uncertain, Mode::Blocking)
                if self.lagging_participants(config, txn).is_empty() && !self.aborts_at_once =>
            {
                self.report_uncertain(config, config.id, txn, fx);
            }
            (
                Phase::Uncertain
                | Phase::Decided {
                    decision: Decision::Commit,
                    done: true,
                },
                _,
            ) => {
                for node in self.lagging_participants(config, txn) {
                    fx.send(node, Message::Inquire { txn });
                }
                self.continue_termination(config, txn, fx);
            }
            (Phase::Decided { decision, .. }, _) => self.notify_resource(txn, decision, fx),
            (Phase::Preparing, _) => {}
        }
    }

    /// Handles an inquiry while this node is uncertain. If the coordinator was removed, the node sends its yes vote to
    /// the asker, to report that it is uncertain too. Otherwise it does not answer.
    pub(crate) fn report_uncertain(&self, config: &Config, to: NodeId, txn: TxnId, fx: &mut Fx<W>) {
        if !config.is_member(txn.coordinator) {
            let vote = Vote::Yes;
            fx.send(to, Message::Voted { txn, vote });
        }
    }

    /// Handles another participant's report that it is uncertain.
    pub(crate) fn on_uncertain(
        &mut self,
        config: &Config,
        from: NodeId,
        txn: TxnId,
        fx: &mut Fx<W>,
    ) {
        if self.participant.phase(txn) == Some(Phase::Uncertain) {
            self.record_same_phase(config, from, txn, fx);
        }
    }

    /// Handles the answer to an inquiry. The answer is the decision that the sender knows, or an abort if the sender
    /// has no record of the transaction.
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
                self.record_same_phase(config, from, txn, fx);
            }
            _ => self.on_decided(txn, decision, fx),
        }
    }

    fn record_same_phase(&mut self, config: &Config, from: NodeId, txn: TxnId, fx: &mut Fx<W>) {
        if let Some(part) = self.participant.part_mut(txn)
            && part.participants.contains(&from)
        {
            part.as_far.insert(from);
            self.continue_termination(config, txn, fx);
        }
    }

    /// Finishes a transaction whose coordinator was removed. Does nothing until all other remaining participants are
    /// known to be in the same phase as this node.
    ///
    /// If all are uncertain and the mode is blocking, the node commits. If all have decided and this node's resource has
    /// committed, the node forgets the transaction.
    fn continue_termination(&mut self, config: &Config, txn: TxnId, fx: &mut Fx<W>) {
        let Some(part) = self.participant.part(txn) else {
            return;
        };
        let (phase, mode) = (part.phase, part.mode);
        if !self.lagging_participants(config, txn).is_empty() {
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

    /// Returns a participant that has voted yes on `TXN`, whose coordinator is no longer a member.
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

    /// Steps a node. Returns the first message that it sends, and whether it instructs its resource to commit.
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
    fn remaining_participants_commit_if_all_voted_yes() {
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
