//! The recorded operations of the key-value store's clients, and their translation for [`quorate_history`].

use std::time::Duration;

use quorate_history::{History, Level, Limits, Step, Verdict, check_within};

/// What a key holds. Histories are easiest to judge if every write has a value of its own.
pub type Value = Option<u64>;

/// What a client asked of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// What does it hold?
    Get,
    /// Set it.
    Put(u64),
    /// Set it if it holds what is expected.
    CompareAndSwap {
        /// What it must hold.
        expected: Value,
        /// Its new value.
        new: u64,
    },
}

/// What it was answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// It holds this.
    Got(Value),
    /// It is set.
    Written,
    /// It held what was expected, and is set.
    Swapped,
    /// It holds this instead.
    Mismatched(Value),
}

/// One operation of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recorded {
    /// Who asked.
    pub client: usize,
    /// The key.
    pub key: usize,
    /// What was asked.
    pub operation: Operation,
    /// When, by a clock that all clients share.
    pub called: Duration,
    /// When which answer came; nothing if it is not known whether the operation took effect.
    pub returned: Option<(Duration, Answer)>,
}

impl Recorded {
    fn steps(&self) -> Vec<Step> {
        let (key, answer) = (self.key, self.returned.map(|(_, answer)| answer));
        match (self.operation, answer) {
            (Operation::Get, None) => Vec::new(),
            (Operation::Get, Some(Answer::Got(found))) => vec![Step::read(key, found)],
            (Operation::Put(new), None | Some(Answer::Written)) => vec![Step::write(key, new)],
            (Operation::CompareAndSwap { expected, new }, None | Some(Answer::Swapped)) => {
                vec![Step::cas(key, expected, new)]
            }
            (Operation::CompareAndSwap { expected, .. }, Some(Answer::Mismatched(found))) => {
                // A swap that was refused although it found the expected value fits in no order.
                let refusal = (found == expected).then(|| Step::mismatch(key, expected));
                [Step::read(key, found)]
                    .into_iter()
                    .chain(refusal)
                    .collect()
            }
            _ => panic!("the answer belongs to another kind of operation: {self:?}"),
        }
    }
}

/// Checks that `history`, in which keys begin empty, is linearizable.
///
/// # Errors
///
/// Returns the verdict if it is a violation or undecided.
pub fn check(history: &[Recorded]) -> Result<(), Verdict> {
    let operations = history.iter().map(|one| {
        let returned = one.returned.map(|(at, _)| at);
        timed(one.client, one.steps(), one.called, returned)
    });
    require_linearizable(&operations.collect())
}

/// Returns an operation with times. Its outcome is unknown if it never `returned`.
pub(crate) fn timed(
    session: usize,
    steps: Vec<Step>,
    called: Duration,
    returned: Option<Duration>,
) -> quorate_history::Operation {
    let nanos = |time: Duration| time.as_nanos() as u64;
    let operation = quorate_history::Operation::new(session, steps);
    match returned {
        Some(returned) => operation.between(nanos(called), nanos(returned)),
        None => operation.unknown_since(nanos(called)),
    }
}

pub(crate) fn require_linearizable(history: &History) -> Result<(), Verdict> {
    // The limit is in real time outside a simulation, and an unoptimised build must not reach it.
    let mut limits = Limits::default();
    limits.time = Duration::from_secs(600);
    match check_within(history, Level::Linearizable, &limits).expect("every operation has times") {
        Verdict::Holds => Ok(()),
        other => Err(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks operations that follow each other.
    fn holds(operations: &[(Operation, Option<Answer>)]) -> bool {
        let recorded = (0..)
            .zip(operations)
            .map(|(index, &(operation, answer))| Recorded {
                client: 0,
                key: 0,
                operation,
                called: Duration::from_micros(2 * index),
                returned: answer.map(|answer| (Duration::from_micros(2 * index + 1), answer)),
            });
        check(&recorded.collect::<Vec<_>>()).is_ok()
    }

    #[test]
    fn every_kind_of_answer_constrains_the_history() {
        let put = |value| (Operation::Put(value), Some(Answer::Written));
        let get = |value| (Operation::Get, Some(Answer::Got(Some(value))));
        let swap = |expected, answer| {
            let expected = Some(expected);
            (Operation::CompareAndSwap { expected, new: 9 }, answer)
        };
        let refused = |found| Some(Answer::Mismatched(Some(found)));
        assert!(holds(&[
            put(1),
            (Operation::Get, None),
            swap(2, refused(1)),
            get(1)
        ]));
        assert!(holds(&[put(1), swap(1, Some(Answer::Swapped)), get(9)]));
        assert!(holds(&[put(1), swap(1, None), get(1), get(9)]));
        assert!(!holds(&[put(1), put(2), get(1)]));
        assert!(!holds(&[put(1), swap(2, Some(Answer::Swapped))]));
        assert!(!holds(&[put(1), swap(2, None), get(9)]));
        assert!(!holds(&[put(1), swap(2, refused(3))]));
        assert!(!holds(&[put(1), swap(1, refused(1))]));
    }
}
