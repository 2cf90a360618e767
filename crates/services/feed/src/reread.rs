//! Telling the messages that a reader has read from new ones with the same numbers.
//!
//! A member that loses its disk can lose messages that a reader has read, and then gives their numbers to new ones. A clock
//! cannot show that. So a reader keeps a mark of each recent message, and reads those again after a reconnect. It drops the
//! ones that match. That works with every consensus protocol and release. A member also sends the marks of its own messages
//! that a new reader skips, because their numbers can be used again too.

use crate::post::Post;
use crate::proto::{Said, Skipped};
use crate::wire::said_of;
use quorate::NodeId;
use quorate::checksums::Crc32;
use quorate_broadcast::{Batch, Clock};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The window of a member. Its earlier messages have reached all members.
const MARKS_MAX: usize = 64 << 10;

/// See `Skipped.marks` in `feed.proto`.
fn mark_of(said: &Said) -> u64 {
    let mut hasher = Crc32::new();
    for part in [said.author.as_bytes(), &[0xff], &said.body] {
        hasher.update(part);
    }
    u64::from(hasher.finalize()) << 32 | u64::from(said.request)
}

/// The request tells messages with equal contents apart, but a member of release 0.9 does not send it.
fn is_match(one: u64, other: u64) -> bool {
    one == other || one >> 32 == other >> 32 && (one as u32 == 0 || other as u32 == 0)
}

/// The marks of the messages in `batches` up to the number `last`, for a reader that begins after those.
pub(crate) fn skipped(sender: NodeId, last: u64, batches: &[Arc<Batch<Post>>]) -> Skipped {
    let numbered = batches
        .iter()
        .flat_map(|batch| (batch.first..).zip(&batch.payloads));
    let posts = numbered.take_while(|(number, _)| *number <= last);
    Skipped {
        sender: sender.0,
        marks: posts.map(|(_, post)| mark_of(&said_of(post))).collect(),
    }
}

/// The marks of one sender's messages.
#[derive(Default)]
struct Recent {
    /// The number before that of the first mark.
    after: u64,
    marks: VecDeque<u64>,
    /// The last number that the present connection has brought, or `after`.
    compared: u64,
}

/// The result of [`Marks::compare`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Read,
    /// The reader lacks this message. So many earlier ones may be new too, but are no longer retained.
    New {
        missed: u64,
    },
}

/// The marks of one reader.
#[derive(Default)]
pub(crate) struct Marks(BTreeMap<NodeId, Recent>);

impl Marks {
    /// Keeps the marks of messages that a reader with the clock `seen` has skipped.
    pub(crate) fn begin(&mut self, skipped: Skipped, seen: &Clock) {
        let sender = NodeId(skipped.sender);
        self.0.entry(sender).or_insert_with(|| Recent {
            after: seen.get(sender).saturating_sub(skipped.marks.len() as u64),
            marks: skipped.marks.into(),
            compared: seen.get(sender),
        });
    }

    /// The clock after which a new connection must begin, for a reader that has `seen` these messages.
    pub(crate) fn rewind(&mut self, seen: &Clock) -> Clock {
        // Messages that were reported as missed must not come later.
        (self.0).retain(|sender, it| {
            it.after.saturating_add(it.marks.len() as u64) == seen.get(*sender)
        });
        let mut start = seen.clone();
        for (sender, recent) in &mut self.0 {
            recent.compared = recent.after;
            start.set(*sender, recent.after);
        }
        start
    }

    /// Compares the next message of the connection with the one that had its number, and keeps its mark.
    pub(crate) fn compare(&mut self, sender: NodeId, sequence: u64, said: &Said) -> Verdict {
        let (recent, mark) = (self.0.entry(sender).or_default(), mark_of(said));
        let before = sequence.saturating_sub(1);
        let uncompared = before.saturating_sub(std::mem::replace(&mut recent.compared, sequence));
        let at = before.checked_sub(recent.after);
        let at = at.and_then(|at| usize::try_from(at).ok());
        let missed = match at.and_then(|at| recent.marks.get(at)) {
            Some(known) if is_match(*known, mark) => return Verdict::Read,
            Some(_) => uncompared,
            None => 0,
        };
        let kept = at.filter(|at| *at <= recent.marks.len() && missed == 0);
        recent.marks.truncate(kept.unwrap_or(0));
        if recent.marks.len() >= MARKS_MAX {
            recent.marks.pop_front();
        }
        recent.after = before.saturating_sub(recent.marks.len() as u64);
        recent.marks.push_back(mark);
        Verdict::New { missed }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: NodeId = NodeId(1);
    const NEW: Verdict = Verdict::New { missed: 0 };

    fn compare(marks: &mut Marks, sequence: u64, body: &'static str, request: u32) -> Verdict {
        let said = Said {
            author: String::new(),
            body: body.into(),
            request,
        };
        marks.compare(ONE, sequence, &said)
    }

    fn rewind(marks: &mut Marks, seen: u64) -> u64 {
        let seen = Clock::from_entries([(ONE, seen)]).unwrap();
        marks.rewind(&seen).get(ONE)
    }

    /// A reader that has read the messages 5 to 8, and has reconnected.
    fn reconnected() -> Marks {
        let mut marks = Marks::default();
        for sequence in 5..=8 {
            assert_eq!(compare(&mut marks, sequence, "old", 1), NEW);
        }
        assert_eq!(rewind(&mut marks, 8), 4);
        marks
    }

    #[test]
    fn messages_are_new_from_the_first_difference_on() {
        let mut marks = reconnected();
        assert_eq!(compare(&mut marks, 5, "old", 0), Verdict::Read);
        assert_eq!(compare(&mut marks, 6, "old", 2), NEW);
        assert_eq!(compare(&mut marks, 7, "old", 1), NEW);
        assert_eq!(rewind(&mut marks, 7), 4);
    }

    #[test]
    fn discarded_messages_are_missed_only_before_a_difference() {
        assert_eq!(compare(&mut reconnected(), 7, "old", 1), Verdict::Read);
        let verdict = compare(&mut reconnected(), 7, "new", 0);
        assert_eq!(verdict, Verdict::New { missed: 2 });
    }

    #[test]
    fn a_reader_does_not_go_back_before_missed_messages() {
        let mut marks = reconnected();
        assert_eq!(rewind(&mut marks, 10), 10);
        let mut marks = reconnected();
        assert_eq!(compare(&mut marks, 11, "later", 1), NEW);
        assert_eq!(rewind(&mut marks, 11), 10);
    }

    #[test]
    fn a_reader_keeps_the_marks_of_one_window() {
        let (mut marks, last) = (Marks::default(), MARKS_MAX as u64 + 3);
        for sequence in 1..=last {
            assert_eq!(compare(&mut marks, sequence, "", 1), NEW);
        }
        assert_eq!(rewind(&mut marks, last), 3);
    }
}
