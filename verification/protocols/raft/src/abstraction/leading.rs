//! A leader's private state: the start of its term, its queued commands, and its waiting reads.
//!
//! A leader has no accessors for these. The commands follow from what it does when it is asked to replicate; the rest is
//! read from its `Debug` text, strictly, so that a change there is an error here and never a wrong abstraction.

use super::AbstractionError;
use quorate_machine::{Effects, Event, Machine};
use quorate_raft::{Config, Leader, Payload, Raft, Record, StateMachine, Timer};

/// What is read from a leader's `Debug` text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Kept {
    /// The first entry of the leader's term.
    pub(super) first: u64,
    /// The reads that wait, oldest first.
    pub(super) reads: Vec<Read>,
}

/// A read that waits for its round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Read {
    pub(super) id: u64,
    pub(super) round: u64,
    pub(super) index: u64,
}

/// The commands that have gathered: what a copy of the leader would append if it replicated now.
pub(super) fn proposals<S: StateMachine>(
    config: &Config<S>,
    raft: &Raft<S>,
) -> Vec<Payload<S::Command>> {
    let mut fx = Effects::new();
    let mut raft = raft.clone();
    // Commands that a leader holds back while it hands over are proposals, too.
    for timer in [Timer::HandOver, Timer::Replicate] {
        raft.step(config, Event::Timeout(timer), &mut fx);
    }
    let appended = fx.records().iter().filter_map(|record| match record {
        Record::Append { entries, .. } => Some(entries),
        _ => None,
    });
    appended
        .flatten()
        .map(|entry| entry.payload.clone())
        .collect()
}

/// The first entry of the leader's term, and the reads that wait.
pub(super) fn kept<S: StateMachine>(leader: &Leader<S>) -> Result<Kept, AbstractionError> {
    let text = format!("{leader:?}");
    read_all(&text).ok_or(AbstractionError::Leader(text))
}

fn read_all(leader: &str) -> Option<Kept> {
    let reads = field(leader, "reads")?;
    let reads = reads.strip_prefix('[')?.strip_suffix(']')?;
    let reads = parts(reads).into_iter().map(read_one);
    Some(Kept {
        first: index(field(leader, "first")?)?,
        reads: reads.collect::<Option<_>>()?,
    })
}

fn index(text: &str) -> Option<u64> {
    text.strip_prefix('i')?.parse().ok()
}

fn read_one(read: &str) -> Option<Read> {
    Some(Read {
        id: field(read, "id")?.parse().ok()?,
        round: field(read, "round")?.parse().ok()?,
        index: index(field(read, "index")?)?,
    })
}

/// The text of a struct's field.
fn field<'a>(value: &'a str, name: &str) -> Option<&'a str> {
    let (_, body) = value.split_once(" { ")?;
    let fields = parts(body.strip_suffix(" }")?);
    let mut named = fields.into_iter().filter_map(|part| part.split_once(": "));
    named.find_map(|(this, text)| (this == name).then_some(text))
}

/// What commas separate, other than those within brackets or quotes.
fn parts(list: &str) -> Vec<&str> {
    let (mut parts, mut begin, mut depth, mut quoted, mut escaped) =
        (Vec::new(), 0, 0_i32, false, false);
    for (at, character) in list.char_indices() {
        if quoted {
            quoted = escaped || character != '"';
            escaped = !escaped && character == '\\';
            continue;
        }
        match character {
            '"' => quoted = true,
            '{' | '[' | '(' => depth += 1,
            '}' | ']' | ')' => depth -= 1,
            ',' if depth == 0 => {
                parts.push(list[begin..at].trim());
                begin = at + 1;
            }
            _ => {}
        }
    }
    let last = list[begin..].trim();
    parts.extend((!last.is_empty()).then_some(last));
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_reads_are_told_from_what_surrounds_them() {
        let text = r#"Leader { progress: [Progress { round: 7 }], reads: [PendingRead { id: 3, query: "a, \"} round: 9", round: 2, index: i5 }, PendingRead { id: 4, query: (1, 2), round: 3, index: i6 }], round: 1, first: i2 }"#;
        let read = |id, round, index| Read { id, round, index };
        let (first, reads) = (2, vec![read(3, 2, 5), read(4, 3, 6)]);
        assert_eq!(read_all(text), Some(Kept { first, reads }));
        let (first, reads) = (7, Vec::new());
        let text = "Leader { reads: [], round: 1, first: i7 }";
        assert_eq!(read_all(text), Some(Kept { first, reads }));
    }

    #[test]
    fn another_form_is_an_error() {
        for other in [
            "Leader { round: 1, first: i1 }",
            "Leader { reads: [], round: 1 }",
            "Leader { reads: [PendingRead { id: 3 }], first: i1 }",
            "Leader { reads: [Read { id: 3, round: 2, index: 5 }], first: i1 }",
        ] {
            assert_eq!(read_all(other), None, "{other}");
        }
    }
}
