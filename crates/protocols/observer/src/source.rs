//! A member's answer to an observer.

use crate::{Message, Pull};
use quorate_replicated::{Index, Payload, Snapshot};

/// What a member reads to answer an observer. `C` is the application's command.
pub struct Source<'a, C> {
    /// The last entry that the member knows to be committed.
    pub committed: Index,
    /// The snapshot that has replaced the beginning of the member's log.
    pub snapshot: Option<&'a Snapshot>,
    /// Returns an entry of the member's log, committed or not.
    pub payload: &'a dyn Fn(Index) -> Option<Payload<C>>,
    /// Whether the member knows a leader.
    pub has_leader: bool,
    /// The most entries in one answer.
    pub batch_entries: usize,
    /// The most bytes of commands in one answer, unless its only command is longer.
    pub batch_bytes: usize,
    /// Returns the length of a command in bytes.
    pub size_bytes: fn(&C) -> usize,
}

impl<C> Source<'_, C> {
    /// The answer to `pull`. A member that has nothing new and knows no leader does not answer: it may be cut off from
    /// the others, so the observer should ask another one.
    pub fn answer(&self, pull: Pull) -> Option<Message<C>> {
        let Pull { after, resume } = pull;
        let payloads = self.entries_after(after);
        let newer = self.snapshot.filter(|snapshot| snapshot.at.index > after);
        match newer {
            Some(snapshot) if payloads.is_empty() => {
                let resumed = resume.filter(|(at, _)| *at == snapshot.at);
                let number = resumed.map_or(0, |(_, number)| number);
                snapshot.part(number).map(Message::Part)
            }
            _ if payloads.is_empty() && !self.has_leader => None,
            _ => Some(Message::Entries { after, payloads }),
        }
    }

    fn entries_after(&self, after: Index) -> Vec<Payload<C>> {
        let (mut payloads, mut bytes) = (Vec::new(), 0_usize);
        while payloads.len() < self.batch_entries {
            let index = after.plus(payloads.len()).next();
            // A later leader may replace an entry that is not committed.
            if index > self.committed {
                break;
            }
            let Some(payload) = (self.payload)(index) else {
                break;
            };
            if let Payload::Write { command, .. } = &payload {
                bytes = bytes.saturating_add((self.size_bytes)(command));
            }
            if bytes > self.batch_bytes && !payloads.is_empty() {
                break;
            }
            payloads.push(payload);
        }
        payloads
    }
}
