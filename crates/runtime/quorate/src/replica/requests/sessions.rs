//! The sessions of a member's own callers, each used by one of them at a time.

use crate::replica::{SessionId, SubmitError};
use parking_lot::Mutex;

/// Sessions that [`Replica::apply`](crate::Replica::apply) uses.
pub(crate) struct Sessions {
    /// Callers that may have a session at a time.
    limit: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    lent: usize,
    idle: Vec<Session>,
}

/// A session with the sequence number of its latest command.
struct Session {
    id: SessionId,
    sequence: u64,
}

/// The right to use a session, which has to be opened if there was no idle one. The session returns when this is dropped: a
/// later command has a higher number, so it takes the place of one that nobody waits for any more.
pub(crate) struct Lent<'a> {
    sessions: &'a Sessions,
    session: Option<Session>,
}

impl Sessions {
    pub(crate) fn new(limit: usize) -> Self {
        Sessions {
            limit: limit.max(1),
            state: Mutex::default(),
        }
    }

    /// An idle session, or the right to open one.
    pub(crate) fn lend(&self) -> Result<Lent<'_>, SubmitError> {
        let mut state = self.state.lock();
        if state.lent == self.limit {
            return Err(SubmitError::Busy);
        }
        state.lent += 1;
        // The one that was used last: the others expire if so many are not needed.
        let session = state.idle.pop();
        Ok(Lent {
            sessions: self,
            session,
        })
    }
}

impl Lent<'_> {
    /// A session was opened.
    pub(crate) fn fill(&mut self, id: SessionId) {
        self.session = Some(Session { id, sequence: 0 });
    }

    /// The session has expired.
    pub(crate) fn expired(&mut self) {
        self.session = None;
    }

    /// The session, if there is one, and the number of its next command.
    pub(crate) fn next(&mut self) -> Option<(SessionId, u64)> {
        let session = self.session.as_mut()?;
        session.sequence += 1;
        Some((session.id, session.sequence))
    }
}

impl Drop for Lent<'_> {
    fn drop(&mut self) {
        let mut state = self.sessions.state.lock();
        state.lent -= 1;
        state.idle.extend(self.session.take());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_has_one_user_at_a_time_and_never_repeats_a_number() {
        let sessions = Sessions::new(2);
        let mut first = sessions.lend().unwrap();
        assert_eq!(first.next(), None);
        first.fill(SessionId(7));
        assert_eq!(first.next(), Some((SessionId(7), 1)));
        let _second = sessions.lend().unwrap();
        assert_eq!(sessions.lend().err(), Some(SubmitError::Busy));
        drop(first);
        let mut again = sessions.lend().unwrap();
        assert_eq!(again.next(), Some((SessionId(7), 2)));
        again.expired();
        drop(again);
        assert_eq!(sessions.lend().unwrap().next(), None);
    }
}
