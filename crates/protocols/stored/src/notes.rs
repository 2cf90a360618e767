//! The bookkeeping that a store writes together with each batch: its index, and each session's last answer.

use crate::{Limits, Measured};
use quorate_replicated::{Index, SessionId};
use std::collections::{BTreeMap, BTreeSet};

/// The response to the last command of a session.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Answer<R> {
    /// The session.
    pub session: SessionId,
    /// The index of the command.
    pub index: Index,
    /// The store's response.
    pub response: R,
}

impl<R> Answer<R> {
    /// The `response` to the command of `session` at `index`.
    pub fn new(session: SessionId, index: Index, response: R) -> Self {
        Answer {
            session,
            index,
            response,
        }
    }
}

/// The change of the [`Notes`] by one batch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Update<R> {
    /// The store's new index.
    pub applied: Index,
    /// The sessions whose answers are forgotten.
    pub expired: Vec<SessionId>,
    /// The new answers, in the order of the log. Each replaces the earlier one of its session.
    pub answers: Vec<Answer<R>>,
}

/// How far a store has applied the log, and the answers that it keeps for retries.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Notes<R> {
    applied: Index,
    answers: BTreeMap<Index, Answer<R>>,
    indices: BTreeMap<SessionId, Index>,
    answer_bytes: usize,
}

impl<R: Measured> Notes<R> {
    /// The notes of a store that has applied all commands up to `applied`.
    pub fn new(applied: Index, answers: impl IntoIterator<Item = Answer<R>>) -> Self {
        let mut notes = Notes {
            applied,
            answers: BTreeMap::new(),
            indices: BTreeMap::new(),
            answer_bytes: 0,
        };
        answers.into_iter().for_each(|answer| notes.insert(answer));
        notes
    }

    /// The store reflects all commands up to this index, and no later one.
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// The response to the command at `index`, unless it has expired or its session has gone on.
    pub fn response(&self, index: Index) -> Option<&R> {
        self.answers.get(&index).map(|answer| &answer.response)
    }

    /// The response to the command at `index`, if `session` has sent that command.
    pub fn response_to(&self, session: SessionId, index: Index) -> Option<&R> {
        let answer = self.answers.get(&index)?;
        (answer.session == session).then_some(&answer.response)
    }

    /// The index of the last command that the store has applied, unless all answers have expired.
    pub fn last_command(&self) -> Option<Index> {
        self.answers.keys().next_back().copied()
    }

    /// Whether the answers prove that the store has applied another entry at `index` than this one. `session` is that of
    /// a command which is not a retry, and `None` for any other entry.
    pub(crate) fn contradict(&self, index: Index, session: Option<SessionId>) -> bool {
        if index > self.applied {
            return false;
        }
        match (self.answers.get(&index), session) {
            (Some(answer), _) => Some(answer.session) != session,
            // Answers expire oldest first. So while an older one is kept, only its own session replaces an answer.
            (None, Some(session)) => {
                let has_older = self.answers.range(..index).next().is_some();
                has_older && self.indices.get(&session).is_none_or(|last| *last < index)
            }
            (None, None) => false,
        }
    }

    /// All answers, oldest first.
    pub fn answers(&self) -> impl Iterator<Item = &Answer<R>> {
        self.answers.values()
    }

    /// The update for a batch that ends at `applied`. The oldest answers expire beyond the limits, but never one of this
    /// batch, because its callers have not read theirs yet.
    pub fn update(&self, limits: &Limits, applied: Index, answers: Vec<Answer<R>>) -> Update<R> {
        let mut sessions = BTreeSet::new();
        let (mut count, mut bytes) = (self.answers.len(), self.answer_bytes);
        for answer in answers.iter().rev() {
            if sessions.insert(answer.session) {
                (count, bytes) = (count + 1, bytes + answer.response.size_bytes());
                let earlier = self.indices.get(&answer.session);
                if let Some(earlier) = earlier.and_then(|index| self.response(*index)) {
                    (count, bytes) = (count - 1, bytes - earlier.size_bytes());
                }
            }
        }
        let mut expired = Vec::new();
        for oldest in self.answers.values() {
            if count <= limits.answers && bytes <= limits.answer_bytes {
                break;
            }
            if !sessions.contains(&oldest.session) {
                (count, bytes) = (count - 1, bytes - oldest.response.size_bytes());
                expired.push(oldest.session);
            }
        }
        Update {
            applied,
            expired,
            answers,
        }
    }

    /// Records that a store has written `update`.
    pub fn commit(&mut self, update: Update<R>) {
        self.applied = update.applied;
        for session in update.expired {
            self.remove(session);
        }
        for answer in update.answers {
            self.insert(answer);
        }
    }

    fn insert(&mut self, answer: Answer<R>) {
        self.remove(answer.session);
        self.answer_bytes += answer.response.size_bytes();
        self.indices.insert(answer.session, answer.index);
        self.answers.insert(answer.index, answer);
    }

    fn remove(&mut self, session: SessionId) {
        let index = self.indices.remove(&session);
        if let Some(answer) = index.and_then(|index| self.answers.remove(&index)) {
            self.answer_bytes -= answer.response.size_bytes();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    /// Applies one batch of `(session, length of the response)`, and returns the sessions that have answers.
    fn batch(notes: &mut Notes<Bytes>, limits: &Limits, batch: &[(u64, usize)]) -> Vec<u64> {
        let mut index = notes.applied();
        let answers = batch.iter().map(|(session, length)| {
            index = index.next();
            Answer::new(SessionId(*session), index, vec![0; *length].into())
        });
        let answers = answers.collect();
        notes.commit(notes.update(limits, index, answers));
        notes.answers().map(|answer| answer.session.0).collect()
    }

    #[test]
    fn the_oldest_answers_expire_beyond_the_number() {
        let limits = Limits {
            answers: 2,
            ..Limits::default()
        };
        let notes = &mut Notes::new(Index(0), []);
        assert_eq!(batch(notes, &limits, &[(1, 1), (2, 1)]), [1, 2]);
        assert_eq!(batch(notes, &limits, &[(1, 1), (1, 1)]), [2, 1]);
        assert_eq!(batch(notes, &limits, &[(3, 1)]), [1, 3]);
        assert_eq!(notes.response(Index(3)), None);
        assert!(notes.response(Index(4)).is_some());
    }

    #[test]
    fn answers_contradict_only_entries_that_the_store_cannot_have_applied() {
        let limits = Limits {
            answers: 2,
            ..Limits::default()
        };
        let notes = &mut Notes::new(Index(0), []);
        let sessions = [9, 1, 2, 2];
        for session in sessions {
            batch(notes, &limits, &[(session, 1)]);
        }
        let contradict =
            |index, session: Option<u64>| notes.contradict(Index(index), session.map(SessionId));
        for (index, session) in (1..).zip(sessions) {
            assert!(!contradict(index, Some(session)), "{index}");
        }
        assert!(!contradict(1, Some(7)), "that answer has expired");
        assert!(!contradict(5, Some(7)), "the store has not reached it");
        assert!(contradict(4, Some(1)) && contradict(4, None));
        assert!(contradict(3, Some(1)) && contradict(3, Some(7)));
    }

    #[test]
    fn the_answers_of_the_latest_batch_stay_even_beyond_the_bytes() {
        let limits = Limits {
            answer_bytes: 10,
            ..Limits::default()
        };
        let notes = &mut Notes::new(Index(0), []);
        assert_eq!(batch(notes, &limits, &[(1, 4), (2, 4)]), [1, 2]);
        assert_eq!(batch(notes, &limits, &[(3, 9), (4, 9)]), [3, 4]);
        assert_eq!(batch(notes, &limits, &[(5, 1)]), [4, 5]);
    }
}
