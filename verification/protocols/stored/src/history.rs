//! The part of the environment that the model and the simulation share: the disks of the stores, the committed commands,
//! and the check of every answer.
//!
//! Another property shows that every store is a prefix of the committed commands. An answer, which is a length, therefore
//! names its place in the only possible order, and linearizability needs no search.

use crate::events::{Entry, Output};
use crate::properties::{AGREEMENT, LINEARIZABLE, SILENT, STEADY, Violated, require};
use crate::store::{Number, StoreDisk};
use quorate_replicated::{Index, SessionId};

/// The environment of all members. Crashes do not affect it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct History {
    /// The disk of each member's store.
    pub(crate) stores: Vec<StoreDisk>,
    /// The commands that any member has committed, without retries.
    pub(crate) committed: Vec<Entry>,
    /// The highest answer that a client has received.
    pub(crate) seen: Number,
    /// Whether the limits are so small that answers expire.
    pub(crate) answers_expire: bool,
}

impl History {
    /// The committed commands up to `index`.
    pub(crate) fn through(&self, index: Index) -> &[Entry] {
        &self.committed[..self.committed.partition_point(|entry| entry.index <= index)]
    }

    /// Records and checks an output of the member at position `node`.
    pub(crate) fn observe<P>(&mut self, node: usize, output: &Output<P>) -> Result<(), Violated> {
        let disk = &mut self.stores[node];
        match output {
            Output::StoreOpened { store, marker } => disk.open(store.as_ref(), *marker),
            Output::StoreWritten(version) => disk.write(version.clone()),
            Output::StoreSynced => disk.sync(),
            Output::Committed(entry) => return self.commit(*entry),
            Output::Written {
                session,
                number,
                response,
            } => return self.check_response(*session, *number, *response),
            Output::RepliedWithoutData(marker) => {
                let reason = format!("n{} replies, but its store is behind {marker}", node + 1);
                return Err((SILENT, reason));
            }
            _ => {}
        }
        Ok(())
    }

    fn commit(&mut self, entry: Entry) -> Result<(), Violated> {
        if (self.committed.last()).is_none_or(|last| last.index < entry.index) {
            self.committed.push(entry);
        }
        let first = self.through(entry.index).last();
        require(first == Some(&entry), AGREEMENT, || {
            format!("{entry:?} is committed, but earlier {first:?} was")
        })
    }

    /// The response to a command is its position among the committed ones. The notes may lack it only after the session
    /// has gone on.
    fn check_response(
        &self,
        session: SessionId,
        number: Number,
        response: Option<Number>,
    ) -> Result<(), Violated> {
        let is_right = match response {
            Some(Number(length)) => {
                let position = (length as usize).checked_sub(1);
                let entry = position.and_then(|position| self.committed.get(position));
                entry.is_some_and(|entry| entry.number == number)
            }
            None => {
                let latest = self.committed.iter().rfind(|one| one.session == session);
                self.answers_expire || latest.is_some_and(|latest| latest.number != number)
            }
        };
        require(is_right, STEADY, || {
            format!("the command {number:?} is answered with {response:?}")
        })
    }

    /// A client receives `response` to an operation whose place is at least `lowest`.
    pub(crate) fn answered(&mut self, lowest: Number, response: Number) -> Result<(), Violated> {
        self.seen = self.seen.max(response);
        require(response >= lowest, LINEARIZABLE, || {
            format!("an operation sees {response:?} commands, but must see {lowest:?}")
        })
    }

    /// The lowest place of an operation that is invoked now.
    pub(crate) fn lowest(&self, is_write: bool) -> Number {
        Number(self.seen.0 + u32::from(is_write))
    }
}
