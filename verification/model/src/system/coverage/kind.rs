//! The kinds of steps and messages, and the shape of a transition.

use crate::hash::fixed_hash;
use crate::system::step::TurnOutcome;
use crate::{Action, Protocol};
use fnv::FnvHasher;
use quorate_machine::{Machine, NodeId};
use serde::{Deserialize, Serialize};
use std::fmt::{self, Debug, Write};
use std::hash::Hasher;

pub(super) const REQUEST: &str = "request";
pub(super) const MESSAGE: &str = "message";
pub(super) const TIMER: &str = "timer";

/// The kind of all values whose debug output does not begin with a name, such as numbers and tuples.
const UNNAMED: &str = "unnamed";

/// The kind of a value: the name with which its debug output begins.
pub(crate) fn name(value: &dyn Debug) -> String {
    let mut name = String::new();
    read_name(value, &mut |part| name.push_str(part));
    match name.is_empty() {
        true => UNNAMED.to_owned(),
        false => name,
    }
}

/// A hash of [`name`] that allocates nothing.
fn name_hash(value: &dyn Debug) -> u64 {
    let mut hasher = FnvHasher::default();
    read_name(value, &mut |part| hasher.write(part.as_bytes()));
    hasher.finish()
}

/// Passes the name to `take` in parts. The rest of the value is never formatted.
fn read_name(value: &dyn Debug, take: &mut dyn FnMut(&str)) {
    struct Reader<'a> {
        take: &'a mut dyn FnMut(&str),
        has_begun: bool,
    }
    impl Write for Reader<'_> {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            if !self.has_begun && text.starts_with(|c: char| !c.is_alphabetic()) {
                return Err(fmt::Error);
            }
            self.has_begun |= !text.is_empty();
            let end = text.find(|c: char| !(c.is_alphanumeric() || c == '_'));
            (self.take)(&text[..end.unwrap_or(text.len())]);
            end.map_or(Ok(()), |_| Err(fmt::Error))
        }
    }
    let has_begun = false;
    // The error only ends the formatting.
    let _ = write!(Reader { take, has_begun }, "{value:?}");
}

/// What starts a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Cause {
    Request,
    Delivery,
    Duplication,
    Loss,
    Timer,
    Sync,
    Crash,
    Recovery,
    LostDisk,
    Restore,
}

impl Cause {
    fn of<M: Machine>(action: &Action<M>) -> (Cause, &dyn Debug) {
        match action {
            Action::Request(request) => (Cause::Request, &request.command),
            Action::Deliver(envelope) => (Cause::Delivery, &envelope.message),
            Action::Duplicate(envelope) => (Cause::Duplication, &envelope.message),
            Action::Timeout(_, timer) => (Cause::Timer, timer),
            Action::Lose(_) => (Cause::Loss, &()),
            Action::Sync(_) => (Cause::Sync, &()),
            Action::Crash(_) => (Cause::Crash, &()),
            Action::Recover(_) => (Cause::Recovery, &()),
            Action::LoseDisk(_) => (Cause::LostDisk, &()),
            Action::Readmit { .. } | Action::Restore { .. } => (Cause::Restore, &()),
        }
    }

    pub(super) fn text(self) -> &'static str {
        match self {
            Cause::Request => "request",
            Cause::Delivery => "delivery",
            Cause::Duplication => "duplication",
            Cause::Loss => "loss",
            Cause::Timer => "timer",
            Cause::Sync => "sync",
            Cause::Crash => "crash",
            Cause::Recovery => "recovery",
            Cause::LostDisk => "lost disk",
            Cause::Restore => "restore",
        }
    }
}

/// The index of a [`Shape`] in its tally.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ShapeId(pub(super) u32);

impl ShapeId {
    /// The loss of a message, which every tally knows from the start.
    pub(crate) const LOSS: ShapeId = ShapeId(0);
}

/// A transition without its nodes and values. Transitions are counted by their shapes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Shape {
    pub(super) cause: Cause,
    /// The kind of the command, message or timer.
    pub(super) kind: String,
    /// The kinds of the messages that the step sends, each with its number of receivers.
    pub(super) sends: Vec<(String, usize)>,
    /// Whether the step writes records.
    pub(super) writes: bool,
}

/// The parts of a transition from which its shape is read.
pub(crate) struct Outline<'a> {
    cause: Cause,
    value: &'a dyn Debug,
    sent: Vec<(NodeId, &'a dyn Debug)>,
    writes: bool,
}

impl Shape {
    pub(super) fn loss() -> Self {
        Shape {
            cause: Cause::Loss,
            kind: UNNAMED.to_owned(),
            sends: Vec::new(),
            writes: false,
        }
    }

    pub(crate) fn outline<P: Protocol>(outcome: &TurnOutcome<P>) -> Outline<'_> {
        let (cause, value) = Cause::of(&outcome.action);
        let batches = [&outcome.before.0, &outcome.after.0];
        let [before, after] = batches.map(|node| node.up().map_or(0, |up| up.unsynced.len()));
        let sent = outcome.sent.iter();
        let sent = sent.map(|envelope| (envelope.to, &envelope.message as &dyn Debug));
        Outline {
            cause,
            value,
            sent: sent.collect(),
            writes: after + usize::from(cause == Cause::Sync) > before,
        }
    }

    /// The kind of step, such as `timer Election` or `sync`. A duplication counts as a delivery.
    pub(super) fn step(&self) -> String {
        let kind = &self.kind;
        match self.cause {
            Cause::Request => format!("{REQUEST} {kind}"),
            Cause::Delivery | Cause::Duplication => format!("{MESSAGE} {kind}"),
            Cause::Timer => format!("{TIMER} {kind}"),
            cause => cause.text().to_owned(),
        }
    }
}

impl Outline<'_> {
    /// Outlines with equal keys have equal shapes.
    pub(super) fn key(&self) -> u64 {
        let head = fixed_hash(&(self.cause, name_hash(self.value), self.writes));
        self.sent.iter().fold(head, |key, (to, message)| {
            key.wrapping_add(fixed_hash(&(to, name_hash(*message))))
        })
    }

    pub(super) fn shape(&self) -> Shape {
        let sent = self.sent.iter();
        let mut sent: Vec<_> = sent.map(|(to, message)| (name(*message), *to)).collect();
        sent.sort();
        sent.dedup();
        let kinds = sent.chunk_by(|one, other| one.0 == other.0);
        Shape {
            cause: self.cause,
            kind: name(self.value),
            sends: kinds.map(|all| (all[0].0.clone(), all.len())).collect(),
            writes: self.writes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kind_is_the_leading_name() {
        assert_eq!(name(&Some(1)), "Some");
        assert_eq!(name(&format_args!("{}{}(3)", "Vo", "te_2")), "Vote_2");
        for unnamed in [name(&17), name(&()), name(&"text"), name(&(Some(1), 2))] {
            assert_eq!(unnamed, UNNAMED);
        }
    }

    #[test]
    fn values_of_one_kind_have_one_hash() {
        assert_eq!(name_hash(&Some(1)), name_hash(&Some(2)));
        assert_eq!(name_hash(&1), name_hash(&2));
        assert_ne!(name_hash(&Some(1)), name_hash(&None::<u8>));
    }
}
