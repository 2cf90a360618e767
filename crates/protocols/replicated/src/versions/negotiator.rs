//! One member's part in a change of version.

use super::{FIRST, NotInEffect, TooOld, check_command, check_program};
use crate::Members;
use quorate_machine::NodeId;
use std::collections::BTreeMap;

/// A request for the versions of another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Question {
    /// The sender's round.
    pub round: u64,
    /// A version that all members have announced, and that the receiver should promise.
    pub promise: u16,
}

/// A member's announcement of its versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Answer {
    /// The round of the question.
    pub round: u64,
    /// The version of the member's program.
    pub supported: u16,
    /// The member has durably promised to run no program before this version.
    pub promised: u16,
}

/// The leader's next step after a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Some member has not announced a later version than the one in effect.
    Wait,
    /// All members support a later version. The next round asks for their promises.
    CollectPromises,
    /// All members have promised this version, so its entry may be appended.
    Propose(u16),
}

/// The versions of one member, and the answers of the others in its latest round. Only the promise survives a restart.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Negotiator {
    me: NodeId,
    supported: u16,
    promised: u16,
    /// The version that this member will promise.
    due: u16,
    /// The latest version whose entry this member knows to be committed.
    in_effect: u16,
    too_old: Option<TooOld>,
    round: u64,
    answers: BTreeMap<NodeId, Answer>,
}

impl Negotiator {
    /// Starts a program of the version `supported` on a member that has `promised`. Rounds are numbered after `round`,
    /// which must differ from those of the member's earlier starts.
    pub fn start(me: NodeId, supported: u16, promised: u16, round: u64) -> Result<Self, TooOld> {
        check_program(supported, promised)?;
        Ok(Negotiator {
            me,
            supported,
            promised,
            due: FIRST,
            in_effect: FIRST,
            too_old: None,
            round,
            answers: BTreeMap::new(),
        })
    }

    /// The version of this program.
    pub fn supported(&self) -> u16 {
        self.supported
    }

    /// The version in effect, as far as this member knows.
    pub fn in_effect(&self) -> u16 {
        self.in_effect
    }

    /// The reason why this member must stop.
    pub fn too_old(&self) -> Option<TooOld> {
        self.too_old
    }

    /// Whether this member may take data of `version`. If not, it is [too old](Negotiator::too_old) from now on.
    pub fn admits(&mut self, version: u16) -> bool {
        self.too_old = (self.too_old).or(check_program(self.supported, version).err());
        self.too_old.is_none()
    }

    /// Notes that the entry of `version` is committed. A member that has joined since then promises it too.
    pub fn learn(&mut self, version: u16) {
        if self.admits(version) {
            self.in_effect = self.in_effect.max(version);
            self.due = self.due.max(version);
        }
    }

    /// Checks that a command which needs the version `needed` may be submitted.
    pub fn check_command(&self, needed: u16) -> Result<(), NotInEffect> {
        check_command(self.in_effect, needed)
    }

    /// The promise to make durable. Call [`Negotiator::promise_is_durable`] afterwards.
    pub fn due_promise(&self) -> Option<u16> {
        (self.due > self.promised).then_some(self.due)
    }

    /// Notes that the promise of `version` has reached the disk.
    pub fn promise_is_durable(&mut self, version: u16) {
        self.promised = self.promised.max(version);
    }

    /// The number of the latest round.
    pub fn round(&self) -> u64 {
        self.round
    }

    /// Forgets all answers, and returns the question for the other members.
    pub fn begin_round(&mut self) -> Question {
        self.round = self.round.wrapping_add(1);
        let (round, promise) = (self.round, self.due);
        let question = Question { round, promise };
        let own = self.answer(question);
        self.answers.clear();
        self.answers.insert(self.me, own);
        question
    }

    /// Answers a question. A promise that it asks for is announced in a later round, once it is durable.
    pub fn answer(&mut self, Question { round, promise }: Question) -> Answer {
        if promise <= self.supported {
            self.due = self.due.max(promise);
        }
        Answer {
            round,
            supported: self.supported,
            promised: self.promised,
        }
    }

    /// Notes the answer of the member `from`, if it belongs to the latest round.
    pub fn record(&mut self, from: NodeId, answer: Answer) {
        if answer.round == self.round {
            self.answers.insert(from, answer);
        }
    }

    /// The `members` that have not announced `version` or a later one in the latest round.
    pub fn members_below(&self, members: &Members, version: u16) -> Vec<NodeId> {
        let mut below = members.all();
        below.retain(|id| (self.answers.get(id)).is_none_or(|it| it.supported < version));
        below
    }

    /// Ends a round of the leader. `members` is its latest configuration, committed or not.
    pub fn decide(&mut self, members: &Members) -> Decision {
        let (mut supported, mut promised) = (self.supported, self.supported);
        for member in members.all() {
            let Some(answer) = self.answers.get(&member) else {
                return Decision::Wait;
            };
            supported = supported.min(answer.supported);
            promised = promised.min(answer.promised);
        }
        if supported <= self.in_effect {
            Decision::Wait
        } else if promised < supported {
            self.due = self.due.max(supported);
            Decision::CollectPromises
        } else {
            Decision::Propose(supported)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_below_lists_older_and_silent_members() {
        let [me, older, silent] = [1, 2, 3].map(NodeId);
        let members = Members::new([me, older, silent], Default::default());
        let start = |id, supported| Negotiator::start(id, supported, FIRST, 0).unwrap();
        let mut leader = start(me, 2);
        let question = leader.begin_round();
        leader.record(older, start(older, FIRST).answer(question));
        assert_eq!(leader.members_below(&members, FIRST), [silent]);
        assert_eq!(leader.members_below(&members, 2), [older, silent]);
    }
}
