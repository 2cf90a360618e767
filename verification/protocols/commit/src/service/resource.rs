//! One transaction in one resource, which behaves as `quorate_commit` assumes.

use super::plan::Share;
use quorate_commit::{Command, Decision, TxnId, Vote};

/// The state of a transaction in a resource. The default means that the resource has nothing to do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Branch {
    /// Whether a prepare request waits for its vote. An abort does not cancel the request.
    pub(super) is_asked: bool,
    /// Whether the work is durably prepared, and holds its locks.
    pub(super) is_prepared: bool,
    /// A vote that the member has not received yet. The simulator can lose a command, so the resource repeats it.
    pub(super) unreported: Option<Vote>,
    /// A decision that the resource has received and not applied yet.
    pub(super) instruction: Option<Decision>,
}

impl Branch {
    /// Returns the commands that the resource may submit now.
    pub(super) fn commands(
        self,
        txn: TxnId,
        may_refuse: bool,
    ) -> impl Iterator<Item = Command<Share>> {
        let may_vote = self.is_asked && self.instruction.is_none() && self.unreported.is_none();
        let votes = [
            self.unreported,
            may_vote.then_some(Vote::Yes),
            (may_vote && may_refuse && !self.is_prepared).then_some(Vote::No),
        ];
        let votes = votes.into_iter().flatten();
        let done = self.instruction.map(|_| Command::Done { txn });
        votes
            .map(move |vote| Command::Prepared { txn, vote })
            .chain(done)
    }

    /// Handles a prepare request. A resource that has prepared the work only repeats its vote.
    pub(super) fn ask(&mut self) {
        match self.is_prepared && self.instruction.is_none() {
            true => self.unreported = Some(Vote::Yes),
            false => self.is_asked = true,
        }
    }

    /// Records a vote. Returns false if it only repeats an unreported one.
    pub(super) fn vote(&mut self, vote: Vote) -> bool {
        let is_new = self.unreported.is_none();
        if is_new {
            self.is_asked = false;
            self.is_prepared = vote == Vote::Yes;
            self.unreported = Some(vote);
        }
        is_new
    }

    /// Applies the decision that the resource has received.
    pub(super) fn finish(&mut self) {
        self.instruction = None;
        self.is_prepared = false;
        self.unreported.take_if(|vote| *vote == Vote::Yes);
    }

    /// Handles a start of the member: the resource drops a decision that it has not applied, and reports prepared work.
    pub(super) fn reconnect(&mut self) {
        self.instruction = None;
        self.unreported = self.is_prepared.then_some(Vote::Yes);
    }
}
