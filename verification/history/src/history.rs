//! Histories, their operations and the steps of an operation.

use std::fmt;

use crate::Value;

/// One access to one key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    /// A read returned `value`.
    Read {
        /// The key.
        key: Value,
        /// The result; [`Value::Nil`] if the key was absent.
        value: Value,
    },
    /// The key was set to `value`.
    Write {
        /// The key.
        key: Value,
        /// The new value; [`Value::Nil`] deletes the key.
        value: Value,
    },
    /// `value` was appended to the key's list or string.
    Append {
        /// The key.
        key: Value,
        /// The new element, or the end of the string.
        value: Value,
    },
    /// A compare-and-set found `expected` and wrote `new`.
    Cas {
        /// The key.
        key: Value,
        /// The value before.
        expected: Value,
        /// The value after.
        new: Value,
    },
    /// A compare-and-set was refused because the key did not hold `expected`.
    Mismatch {
        /// The key.
        key: Value,
        /// A value that the key did not hold.
        expected: Value,
    },
}

impl Step {
    /// Returns a [`Step::Read`].
    pub fn read(key: impl Into<Value>, value: impl Into<Value>) -> Self {
        let (key, value) = (key.into(), value.into());
        Step::Read { key, value }
    }

    /// Returns a [`Step::Write`].
    pub fn write(key: impl Into<Value>, value: impl Into<Value>) -> Self {
        let (key, value) = (key.into(), value.into());
        Step::Write { key, value }
    }

    /// Returns a [`Step::Append`].
    pub fn append(key: impl Into<Value>, value: impl Into<Value>) -> Self {
        let (key, value) = (key.into(), value.into());
        Step::Append { key, value }
    }

    /// Returns a [`Step::Cas`].
    pub fn cas(key: impl Into<Value>, expected: impl Into<Value>, new: impl Into<Value>) -> Self {
        let (key, expected, new) = (key.into(), expected.into(), new.into());
        Step::Cas { key, expected, new }
    }

    /// Returns a [`Step::Mismatch`].
    pub fn mismatch(key: impl Into<Value>, expected: impl Into<Value>) -> Self {
        let (key, expected) = (key.into(), expected.into());
        Step::Mismatch { key, expected }
    }

    /// Returns the key that the step accesses.
    pub fn key(&self) -> &Value {
        match self {
            Step::Read { key, .. }
            | Step::Write { key, .. }
            | Step::Append { key, .. }
            | Step::Cas { key, .. }
            | Step::Mismatch { key, .. } => key,
        }
    }

    /// Returns the value that a read or a successful compare-and-set found.
    pub(crate) fn found(&self) -> Option<&Value> {
        match self {
            Step::Read { value, .. }
            | Step::Cas {
                expected: value, ..
            } => Some(value),
            _ => None,
        }
    }

    /// Returns the value with which the step replaces that of its key.
    pub(crate) fn written(&self) -> Option<&Value> {
        match self {
            Step::Write { value, .. } | Step::Cas { new: value, .. } => Some(value),
            _ => None,
        }
    }

    /// Returns the step's name in the JSON format, and its arguments after the key.
    pub(crate) fn parts(&self) -> (&'static str, &Value, Option<&Value>) {
        match self {
            Step::Read { value, .. } => ("read", value, None),
            Step::Write { value, .. } => ("write", value, None),
            Step::Append { value, .. } => ("append", value, None),
            Step::Cas { expected, new, .. } => ("cas", expected, Some(new)),
            Step::Mismatch { expected, .. } => ("mismatch", expected, None),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = self.key().to_name();
        match self {
            Step::Read { value, .. } => write!(f, "read {key} = {value}"),
            Step::Write { value, .. } => write!(f, "write {key} = {value}"),
            Step::Append { value, .. } => write!(f, "append {value} to {key}"),
            Step::Cas { expected, new, .. } => write!(f, "cas {key} from {expected} to {new}"),
            Step::Mismatch { expected, .. } => write!(f, "find that {key} is not {expected}"),
        }
    }
}

/// What the client knows about the effect of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The operation took effect.
    Ok,
    /// The operation had no effect. Reading a value that only it wrote is a violation.
    Failed,
    /// The operation takes effect at any time after its start, or never. Its reads are ignored, and the later
    /// operations of its session may precede it.
    Unknown,
}

/// A request of a client with its result: one step, or a transaction of several.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Operation {
    /// The client that made the request.
    pub session: Value,
    /// The steps in program order.
    pub steps: Vec<Step>,
    /// Whether it took effect.
    pub outcome: Outcome,
    /// When the request was sent, on a clock that all sessions share. Only linearizability needs times.
    pub start: Option<u64>,
    /// When the answer arrived. Two operations are concurrent if one starts exactly when the other ends.
    pub end: Option<u64>,
    /// The line of the file at which the operation begins, counted from 1.
    pub line: Option<usize>,
}

impl Operation {
    /// Returns a successful operation without times.
    pub fn new(session: impl Into<Value>, steps: impl IntoIterator<Item = Step>) -> Self {
        Operation {
            session: session.into(),
            steps: steps.into_iter().collect(),
            outcome: Outcome::Ok,
            start: None,
            end: None,
            line: None,
        }
    }

    /// Sets the times of the request and of the answer.
    #[must_use]
    pub fn between(mut self, start: u64, end: u64) -> Self {
        (self.start, self.end) = (Some(start), Some(end));
        self
    }

    /// Marks the operation as one that was sent at `start` and has an [unknown](Outcome::Unknown) outcome.
    #[must_use]
    pub fn unknown_since(mut self, start: u64) -> Self {
        (self.start, self.end) = (Some(start), None);
        self.unknown()
    }

    /// Sets the outcome to [`Outcome::Unknown`].
    #[must_use]
    pub fn unknown(mut self) -> Self {
        self.outcome = Outcome::Unknown;
        self
    }

    /// Sets the outcome to [`Outcome::Failed`].
    #[must_use]
    pub fn failed(mut self) -> Self {
        self.outcome = Outcome::Failed;
        self
    }

    /// Returns whether the operation has the times that its outcome calls for.
    pub(crate) fn is_timed(&self) -> bool {
        match self.outcome {
            Outcome::Ok => self.start.is_some() && self.end.is_some(),
            Outcome::Unknown => self.start.is_some(),
            Outcome::Failed => true,
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, step) in self.steps.iter().enumerate() {
            write!(f, "{}{step}", if index == 0 { "" } else { "; " })?;
        }
        match self.outcome {
            Outcome::Ok => Ok(()),
            Outcome::Failed => f.write_str(" (failed)"),
            Outcome::Unknown => f.write_str(" (outcome unknown)"),
        }
    }
}

/// The recorded operations of all sessions.
///
/// If every operation has times, the operations of a session are ordered by their start. Otherwise they are in the
/// order of the list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct History {
    /// The operations.
    pub operations: Vec<Operation>,
    /// The value of every key before the first write.
    pub initial: Value,
}

impl History {
    /// Returns an empty history in which all keys are absent at first.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an operation.
    pub fn push(&mut self, operation: Operation) {
        self.operations.push(operation);
    }

    /// Removes the reads that returned [`Value::Nil`]. Knossos takes such a read for one whose result is unknown.
    ///
    /// Returns the number of reads that were removed from successful operations.
    pub fn remove_nil_reads(&mut self) -> usize {
        let mut count = 0;
        for operation in &mut self.operations {
            let before = operation.steps.len();
            operation.steps.retain(|step| {
                !matches!(
                    step,
                    Step::Read {
                        value: Value::Nil,
                        ..
                    }
                )
            });
            if operation.outcome == Outcome::Ok {
                count += before - operation.steps.len();
            }
        }
        count
    }

    /// Returns whether any step is known to have taken effect. Otherwise every level holds trivially.
    pub fn has_successful_step(&self) -> bool {
        let mut operations = self.operations.iter();
        operations.any(|it| it.outcome == Outcome::Ok && !it.steps.is_empty())
    }

    pub(crate) fn steps(&self) -> impl Iterator<Item = &Step> {
        self.operations.iter().flat_map(|it| &it.steps)
    }

    pub(crate) fn successful_steps(&self) -> impl Iterator<Item = &Step> {
        let operations = self.operations.iter();
        operations
            .filter(|it| it.outcome == Outcome::Ok)
            .flat_map(|it| &it.steps)
    }

    pub(crate) fn has_appends(&self) -> bool {
        self.steps().any(|it| matches!(it, Step::Append { .. }))
    }

    /// Returns whether a successful step reads or compares a value. Otherwise no level can be violated.
    pub(crate) fn has_observation(&self) -> bool {
        let mut steps = self.successful_steps();
        steps.any(|it| !matches!(it, Step::Write { .. } | Step::Append { .. }))
    }

    /// Returns whether the operations have times, which linearizability needs.
    pub fn is_timed(&self) -> bool {
        self.operations.iter().all(Operation::is_timed)
    }
}

impl FromIterator<Operation> for History {
    fn from_iter<I: IntoIterator<Item = Operation>>(operations: I) -> Self {
        History {
            operations: operations.into_iter().collect(),
            initial: Value::Nil,
        }
    }
}

impl Extend<Operation> for History {
    fn extend<I: IntoIterator<Item = Operation>>(&mut self, operations: I) {
        self.operations.extend(operations);
    }
}
