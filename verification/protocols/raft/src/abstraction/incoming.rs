//! The snapshot that a machine is writing.
//!
//! A machine has no accessor for it. It is read from the machine's `Debug` text, strictly, so that a change there is an
//! error here and never a wrong abstraction.

use super::{AbstractionError, position, term};
use quorate_raft::{Index, Position, Raft, StateMachine, Term};
use quorate_refinement::Value;

/// A snapshot that is not complete yet; the default stands for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Incoming {
    /// The term of the leader that sends it; 0 if it is the machine's own.
    leader: Term,
    /// The last entry that it covers.
    pub(crate) at: Position,
    /// The number of parts that are there.
    pub(crate) parts: u64,
}

impl Incoming {
    /// Whether a snapshot of the machine's own state is being written.
    #[cfg(feature = "refinement")]
    pub(crate) fn is_own(&self) -> bool {
        self.leader == Term(0) && self.at != Position::default()
    }

    pub(super) fn value(self) -> Value {
        Value::record([
            ("term", term(self.leader)),
            ("at", position(self.at)),
            ("parts", Value::number(self.parts)),
        ])
    }
}

/// The snapshot that this machine is writing.
pub(crate) fn of<S: StateMachine>(raft: &Raft<S>) -> Result<Incoming, AbstractionError> {
    let text = format!("{raft:?}");
    read(&text).ok_or(AbstractionError::Incoming(text))
}

fn read(raft: &str) -> Option<Incoming> {
    // The last field but one: what precedes it may be of any form.
    let (_, incoming) = raft.rsplit_once(", incoming: ")?;
    if incoming.starts_with("None, ") {
        return Some(Incoming::default());
    }
    let incoming = incoming.strip_prefix("Some(Incoming { leader: ")?;
    let (leader, snapshot) = incoming.split_once(", snapshot: snapshot at i")?;
    let (at, parts) = snapshot.split_once(", ")?;
    let (index, at_term) = at.split_once("@t")?;
    let leader = match leader {
        "None" => 0,
        leader => leader
            .strip_prefix("Some(t")?
            .strip_suffix(')')?
            .parse()
            .ok()?,
    };
    Some(Incoming {
        leader: Term(leader),
        at: Position {
            term: Term(at_term.parse().ok()?),
            index: Index(index.parse().ok()?),
        },
        parts: parts.split_once(" parts })")?.0.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incoming_snapshot_is_read() {
        let incoming = |leader, parts| {
            let at = Position {
                term: Term(2),
                index: Index(5),
            };
            let leader = Term(leader);
            Some(Incoming { leader, at, parts })
        };
        let text = |incoming| format!("Raft {{ term: t3, incoming: {incoming}, forgotten: [] }}");
        let own = text("Some(Incoming { leader: None, snapshot: snapshot at i5@t2, 0 parts })");
        assert_eq!(read(&own), incoming(0, 0));
        let sent =
            text("Some(Incoming { leader: Some(t3), snapshot: snapshot at i5@t2, 1 parts })");
        assert_eq!(read(&sent), incoming(3, 1));
        assert_eq!(read(&text("None")), Some(Incoming::default()));
    }

    #[test]
    fn another_form_is_an_error() {
        assert_eq!(read("Raft { term: t3, forgotten: [] }"), None);
        assert_eq!(
            read("Raft { incoming: Some(Incoming { leader: None }), forgotten: [] }"),
            None
        );
    }
}
