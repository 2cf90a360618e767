//! A reference model of the session table, which predicts the outcome of each write from the earlier outputs.

use super::{Entries, Ledger};
use crate::properties::SESSIONS;
use quorate_replicated::{Config, Index, Outcome, Output, SessionId};
use quorate_simulator::Violation;
use std::collections::{BTreeMap, BTreeSet};

struct Session {
    used: Index,
    /// The sequence number and the response of the latest applied command.
    last: Option<(u64, Entries)>,
}

/// The sessions after the latest entry that any node has reported.
#[derive(Default)]
pub(super) struct Sessions {
    open: BTreeMap<SessionId, Session>,
    latest: Index,
    /// The indices of the entries that have opened a session, or used one that was open.
    uses: BTreeSet<Index>,
}

impl Sessions {
    /// The last entry up to `index` that opened a session, or used one that was open.
    pub(super) fn last_use(&self, index: Index) -> Option<Index> {
        self.uses.range(..=index).next_back().copied()
    }

    /// Checks the output for the entry at `index`, unless another node has reported that entry before.
    pub(super) fn check(
        &mut self,
        config: &Config<Ledger>,
        index: Index,
        output: &Output<Ledger>,
    ) -> Result<(), Violation> {
        if index <= self.latest {
            return Ok(());
        }
        self.latest = index;
        let Output::Applied {
            session,
            sequence,
            outcome,
            ..
        } = output
        else {
            self.open(index, config.max_sessions as usize);
            return Ok(());
        };
        if *outcome != Outcome::Expired {
            self.uses.insert(index);
        }
        // The model does not know the sessions of the initial state.
        if config.genesis.sessions() > 0 {
            return Ok(());
        }
        let Some(known) = self.open.get_mut(session) else {
            return Violation::unless(*outcome == Outcome::Expired, SESSIONS, || {
                format!("{output:?}, but the session is not open")
            });
        };
        let last = known.last;
        known.used = index;
        let is_right = match *outcome {
            Outcome::Applied(response) => {
                known.last = Some((*sequence, response));
                last.is_none_or(|(last, _)| last < *sequence)
            }
            Outcome::Repeated(response) => last == Some((*sequence, response)),
            Outcome::Superseded => last.is_some_and(|(last, _)| last > *sequence),
            Outcome::Expired => false,
        };
        Violation::unless(is_right, SESSIONS, || {
            format!("{output:?}, but the session is open, and its last command is {last:?}")
        })
    }

    fn open(&mut self, used: Index, limit: usize) {
        self.open
            .insert(SessionId(used.0), Session { used, last: None });
        self.uses.insert(used);
        if self.open.len() > limit {
            let oldest = self.open.values().map(|session| session.used).min();
            self.open.retain(|_, session| Some(session.used) != oldest);
        }
    }
}
