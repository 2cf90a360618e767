//! The choices that a file leaves open, and the histories that result from them.

use std::collections::HashMap;

use super::note::{Kind, Notes};
use super::{Format, ParseError, Parsed};
use crate::{History, Outcome, Step, Value};

/// The order of the events in one of Jepsen's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Order {
    /// The order in the file, which Knossos uses.
    Lines,
    /// The field `index`. Events with the same index are concurrent.
    Index,
    /// The field `time`, or the date and time of a line in a log. Events with the same time are concurrent.
    Time,
}

/// The place of the key in Jepsen's events. The steps of a transaction have keys of their own as well.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Keys {
    /// There is a single register.
    None,
    /// The field `key`.
    Field,
    /// The first element of each value, as `jepsen.independent` writes it.
    Value,
}

/// The meaning of `""` and `[]` in one of Jepsen's files that has no appends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EmptyReads {
    /// An empty value is the same as an absent key.
    Absent,
    /// An empty value is a value like any other.
    Value,
}

/// How to read a file. A field that is `None` allows every choice that fits the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReadOptions {
    /// The format of the file.
    pub format: Option<Format>,
    /// The order of Jepsen's events.
    pub order: Option<Order>,
    /// The place of the key in Jepsen's events.
    pub keys: Option<Keys>,
    /// The meaning of an empty value in Jepsen's events.
    pub empty_reads: Option<EmptyReads>,
    /// The value of every key before its first write.
    pub initial: Option<Value>,
    /// Whether to [remove the reads of nil](History::remove_nil_reads).
    pub ignore_nil_reads: bool,
}

/// A reading for which some choices are still open.
#[derive(Clone)]
pub(super) struct Draft {
    pub(super) history: History,
    pub(super) notes: Notes,
    pub(super) options: ReadOptions,
}

impl Draft {
    fn is_jepsen(&self) -> bool {
        self.options.format.is_some_and(Format::is_jepsen)
    }

    /// Returns a draft for each possible meaning of an empty value.
    pub(super) fn choose_empty_reads(mut self) -> Result<Vec<Draft>, ParseError> {
        let history = &self.history;
        let is_empty = |value: Option<&Value>| value.is_some_and(Value::is_empty);
        // A client that writes an empty value and also finds nil tells the two apart.
        let is_stored = is_empty(self.options.initial.as_ref())
            || (history.steps().any(|it| is_empty(it.written())) && finds_nil(history));
        // The comparison in an operation of unknown outcome can matter too.
        let is_compared = |step: &Step| matches!(step, Step::Cas { .. }) && is_empty(step.found());
        let is_found = history.successful_steps().any(|it| is_empty(it.found()))
            || history.steps().any(is_compared);
        Ok(match (self.options.empty_reads, history.has_appends()) {
            (Some(EmptyReads::Value), true) => {
                return Err(ParseError::Inapplicable {
                    choice: "an empty value that differs from an absent key",
                    scope: "histories without appends",
                });
            }
            (Some(EmptyReads::Absent), _) => vec![self.with_empty_as_absent()],
            (None, false) if self.is_jepsen() && is_found && !is_stored => {
                let absent = self.clone().with_empty_as_absent();
                self.options.empty_reads = Some(EmptyReads::Value);
                vec![absent, self]
            }
            _ => vec![self],
        })
    }

    fn with_empty_as_absent(mut self) -> Self {
        self.options.empty_reads = Some(EmptyReads::Absent);
        self.options
            .initial
            .iter_mut()
            .filter(|it| it.is_empty())
            .for_each(|it| *it = Value::Nil);
        for operation in &mut self.history.operations {
            for step in &mut operation.steps {
                let values = match step {
                    Step::Read { value, .. } | Step::Write { value, .. } => [Some(value), None],
                    Step::Cas { expected, new, .. } => [Some(expected), Some(new)],
                    _ => [None, None],
                };
                for value in values.into_iter().flatten().filter(|it| it.is_empty()) {
                    *value = Value::Nil;
                    self.notes.add(Kind::EmptyRead, operation.line);
                }
            }
        }
        self
    }

    /// Returns a draft for each possible initial value. Most formats do not record it, and tests use nil or 0.
    pub(super) fn choose_initial(mut self) -> Vec<Draft> {
        if self.options.ignore_nil_reads {
            self = self.without_nil_reads();
        }
        let is_defined = matches!(self.options.format, Some(Format::Json | Format::Awdit))
            || self.history.initial != Value::Nil;
        let recorded = is_defined.then(|| self.history.initial.clone());
        if let Some(initial) = self.options.initial.clone().or(recorded) {
            return vec![self.beginning_at(initial)];
        }
        if !finds_unwritten_zero(&self.history) {
            return vec![self.beginning_at(Value::Nil)];
        }
        let absent = self.clone().beginning_at(Value::Nil);
        let zero = self.beginning_at(Value::Int(0));
        match finds_nil(&zero.history) {
            false => vec![zero, absent],
            // Nil and 0 cannot both be the initial value. Knossos takes such a nil for an unknown result.
            true if zero.is_jepsen() && !zero.options.ignore_nil_reads => {
                vec![absent, zero.without_nil_reads()]
            }
            true => vec![absent],
        }
    }

    fn beginning_at(mut self, initial: Value) -> Self {
        self.options.initial = Some(initial.clone());
        self.history.initial = initial;
        self
    }

    fn without_nil_reads(mut self) -> Self {
        self.options.ignore_nil_reads = true;
        let count = self.history.remove_nil_reads();
        self.notes.add_count(Kind::IgnoredRead, count);
        self
    }

    pub(super) fn finish(self) -> Parsed {
        Parsed {
            notes: self.notes.finish(&self.history),
            history: self.history,
            options: self.options,
        }
    }
}

fn finds_nil(history: &History) -> bool {
    let mut steps = history.successful_steps();
    steps.any(|it| it.found() == Some(&Value::Nil))
}

/// Returns whether 0 is found in a register before any write of 0 to it has started.
fn finds_unwritten_zero(history: &History) -> bool {
    let zero = Some(&Value::Int(0));
    let mut first_writes: HashMap<&Value, Option<u64>> = HashMap::new();
    let mut reads = Vec::new();
    for operation in &history.operations {
        for step in &operation.steps {
            if step.found() == zero && operation.outcome == Outcome::Ok {
                reads.push((step.key(), operation.end));
            }
            // A failed write counts too, so that a read of its value remains a violation.
            if step.written() == zero {
                let first = first_writes.entry(step.key()).or_insert(operation.start);
                *first = operation.start.min(*first);
            }
        }
    }
    let is_early = |(key, end)| first_writes.get(key).is_none_or(|&start| end < start);
    !history.has_appends() && reads.into_iter().any(is_early)
}
