//! A counterexample as a small text: to read, to keep beside the code, and to run again.

use crate::text::line;
use crate::{Trace, What};
use std::fmt;
use std::str::FromStr;

/// The steps that lead to a violation, in the words of a [`Trace`].
///
/// Its text names the configuration, the property and the steps, one a line. Nothing in it depends on the order of
/// choices or on hashes, so it outlives changes of everything but the steps themselves. [`replay`](crate::replay())
/// takes them again, and the explorer opens the file.
///
/// ```
/// use quorate_model::Counterexample;
///
/// let text = "configuration: two nodes
/// violates: a lock has one holder
///
/// client 0 asks n1: Lock
/// n1 → n2: Locked { by: 0 }
/// ";
/// let counterexample: Counterexample = text.parse()?;
/// assert_eq!(counterexample.steps[1], "n1 → n2: Locked { by: 0 }");
/// assert!(counterexample.to_string().ends_with(text));
/// # Ok::<(), quorate_model::NoCounterexample>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counterexample {
    /// The configuration: [`Protocol::name`](crate::Protocol::name).
    pub configuration: String,
    /// The property that is violated after the last step.
    pub violates: String,
    /// The steps. Those of a simulation whose clocks do not jump begin with their time in seconds.
    pub steps: Vec<String>,
}

/// The error from parsing a text that is not a counterexample.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a counterexample: line {line} should begin with `{expected}`")]
pub struct NoCounterexample {
    /// The line, numbered from 1.
    pub line: usize,
    /// The beginning that the line should have.
    pub expected: &'static str,
}

const CONFIGURATION: &str = "configuration: ";
const VIOLATES: &str = "violates: ";
/// The text between the time of a step and its event.
const AFTER_TIME: &str = "  ";
/// The end of a step that has an effect only if timers have durations.
const RESTARTS_TIMERS: &str = " (only restarts timers)";
const MICROS_PER_SECOND: u64 = 1_000_000;

impl Counterexample {
    /// The steps of `trace`, which violate a property of a configuration.
    pub fn new(configuration: &str, violates: &str, trace: &Trace) -> Self {
        let steps = trace.steps.iter().map(|step| {
            let event = match step.what {
                // The records that a crash loses follow from the steps before.
                What::Crash { .. } => format!("{} crashes", step.node),
                What::Request { .. } => step.headline(),
                _ if step.is_unchanged() => step.headline() + RESTARTS_TIMERS,
                _ => step.headline(),
            };
            match &step.at {
                Some(at) => format!("{at}{AFTER_TIME}{event}"),
                None => event,
            }
        });
        Counterexample {
            configuration: line(configuration),
            violates: line(violates),
            steps: steps.map(|step| line(&step)).collect(),
        }
    }

    /// The time of each step in microseconds, and its event; `None` unless all steps have times.
    pub(crate) fn timed_steps(&self) -> Option<Vec<(u64, &str)>> {
        let steps = self.steps.iter().map(|step| {
            let (at, event) = split_time(step)?;
            Some((at, event.strip_suffix(RESTARTS_TIMERS).unwrap_or(event)))
        });
        steps.collect()
    }

    /// The steps for a model without clocks.
    pub(crate) fn untimed_steps(&self) -> Vec<&str> {
        let steps = self.steps.iter().filter_map(|step| match split_time(step) {
            Some((_, event)) => (!event.ends_with(RESTARTS_TIMERS)).then_some(event),
            None => Some(step.as_str()),
        });
        steps.collect()
    }
}

fn split_time(step: &str) -> Option<(u64, &str)> {
    let (at, event) = step.split_once(AFTER_TIME)?;
    Some((parse_time(at)?, event))
}

/// A time in microseconds as seconds with six decimals, as the simulator prints it.
pub(crate) fn time_text(micros: u64) -> String {
    let (seconds, rest) = (micros / MICROS_PER_SECOND, micros % MICROS_PER_SECOND);
    format!("{seconds}.{rest:06}")
}

/// The inverse of [`time_text`].
pub(crate) fn parse_time(text: &str) -> Option<u64> {
    let (seconds, rest) = text.split_once('.').filter(|(_, rest)| rest.len() == 6)?;
    let whole = seconds
        .parse::<u64>()
        .ok()?
        .checked_mul(MICROS_PER_SECOND)?;
    whole.checked_add(rest.parse().ok()?)
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "# The steps of a counterexample; Quorate's explorer opens this file."
        )?;
        writeln!(f, "{CONFIGURATION}{}", self.configuration)?;
        writeln!(f, "{VIOLATES}{}\n", self.violates)?;
        self.steps.iter().try_for_each(|step| writeln!(f, "{step}"))
    }
}

impl FromStr for Counterexample {
    type Err = NoCounterexample;

    /// Empty lines and those that begin with `#` are ignored.
    fn from_str(text: &str) -> Result<Self, NoCounterexample> {
        let lines = (1..).zip(text.lines().map(str::trim));
        let mut lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let mut named = |expected: &'static str| {
            let end = text.lines().count() + 1;
            let (line, content) = lines.next().unwrap_or((end, ""));
            let value = content.strip_prefix(expected);
            let value = value.or_else(|| (content == expected.trim()).then_some(""));
            value
                .map(str::to_owned)
                .ok_or(NoCounterexample { line, expected })
        };
        Ok(Counterexample {
            configuration: named(CONFIGURATION)?,
            violates: named(VIOLATES)?,
            steps: lines.map(|(_, step)| step.to_owned()).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_texts_are_refused_with_their_line() {
        let error = |text: &str| text.parse::<Counterexample>().unwrap_err().to_string();
        let first = "not a counterexample: line 1 should begin with `configuration: `";
        assert_eq!(error(""), first);
        assert_eq!(error("{\"a\": 1}"), first);
        let second = "not a counterexample: line 3 should begin with `violates: `";
        assert_eq!(error("# a\nconfiguration: one\nn1 recovers"), second);
    }

    #[test]
    fn text_and_value_are_the_same() {
        let one = Counterexample {
            configuration: String::new(),
            violates: "a: b".to_owned(),
            steps: vec!["n1 recovers".to_owned()],
        };
        assert_eq!(one.to_string().parse(), Ok(one));
    }
}
