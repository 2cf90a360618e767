//! The result of a validation.

use quorate_machine::NodeId;
use serde::Serialize;
use std::fmt;
use std::path::PathBuf;

/// One of the four checks of a validation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Part {
    /// Whether the replayed machine produces the recorded effects.
    Replay,
    /// Whether every received message was sent, and the steps have a causal order.
    Order,
    /// Whether the protocol's properties hold of the history.
    Invariants,
    /// Whether the specification allows each step.
    Specification,
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Part::Replay => "replay",
            Part::Order => "order",
            Part::Invariants => "invariants",
            Part::Specification => "specification",
        })
    }
}

/// A violation found by one of the checks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The check that found the violation.
    pub part: Part,
    /// The member that took the step.
    pub member: u32,
    /// The log file that records the step.
    pub file: PathBuf,
    /// The line in that file, counted from 1.
    pub line: usize,
    /// The step.
    pub event: String,
    /// The step's vector clock, in the order of the members; empty if there is none yet.
    pub clock: Vec<u32>,
    /// A description of the violation.
    pub what: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (file, line) = (self.file.display(), self.line);
        writeln!(f, "{}: member {}, {file}:{line}", self.part, self.member)?;
        if !self.event.is_empty() {
            writeln!(f, "  step:  {}", self.event)?;
        }
        if !self.clock.is_empty() {
            writeln!(f, "  clock: {:?}", self.clock)?;
        }
        let what = self.what.replace('\n', "\n         ");
        writeln!(f, "  found: {what}")
    }
}

/// The results for one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MemberReport {
    /// The member.
    pub member: u32,
    /// Whether the member's logs were given.
    pub recorded: bool,
    /// Starts of the member's process.
    pub incarnations: u64,
    /// Recorded steps of the member's machine.
    pub events: u64,
    /// Steps at the specification's step size, which includes syncs and crashes.
    pub steps: u64,
    /// Records that the member wrote and kept.
    pub records: u64,
    /// Records lost in crashes before they were durable.
    pub lost_records: u64,
    /// Whether all events were replayed with identical effects.
    pub identical: bool,
    /// Remarks on the member's logs, such as an older format; usually empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub remarks: String,
}

/// The extent of the check against the specification.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Specification {
    /// The check ran.
    Checked {
        /// Steps of all members.
        steps: u64,
        /// The number of steps, counted from the first, that the specification allows.
        validated: u64,
        /// The number of windows.
        windows: u64,
    },
    /// The check was skipped, for this reason.
    Skipped(String),
}

/// The result of a validation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Report {
    /// The results for each member.
    pub members: Vec<MemberReport>,
    /// Receipts matched with their sends. `None` if the order was not checked because a replay diverged.
    pub matched: Option<u64>,
    /// Messages that were sent and never received.
    pub lost: Option<u64>,
    /// Steps after which the invariants were evaluated.
    pub states: u64,
    /// Entries that were committed.
    pub committed: u64,
    /// The extent of the check against the specification.
    pub specification: Specification,
    /// The violations, in the order of the checks.
    pub findings: Vec<Finding>,
}

impl Report {
    /// Whether all four checks ran to completion and found nothing.
    pub fn conforms(&self) -> bool {
        let asked = match &self.specification {
            Specification::Checked {
                steps, validated, ..
            } => steps == validated,
            Specification::Skipped(_) => false,
        };
        asked && self.holds()
    }

    /// Whether the checks that ran found nothing.
    pub fn holds(&self) -> bool {
        self.findings.is_empty()
    }
}

/// A table of the members, a summary of each check, and the findings.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{:<8} {:>12} {:>9} {:>9} {:>9} {:>13}  replayed",
            "member", "incarnations", "events", "steps", "records", "lost records"
        )?;
        for member in &self.members {
            let name = NodeId(member.member).to_string();
            if !member.recorded {
                writeln!(f, "{name:<8} no log was given")?;
                continue;
            }
            let replayed = if member.identical {
                "identical"
            } else {
                "DIFFERS"
            };
            let remarks = match member.remarks.as_str() {
                "" => String::new(),
                remarks => format!("; {remarks}"),
            };
            writeln!(
                f,
                "{name:<8} {:>12} {:>9} {:>9} {:>9} {:>13}  {replayed}{remarks}",
                member.incarnations,
                member.events,
                member.steps,
                member.records,
                member.lost_records
            )?;
        }
        writeln!(f)?;
        match (self.matched, self.lost) {
            (Some(matched), Some(lost)) => writeln!(
                f,
                "order          {matched} messages received, each after it was sent; {lost} lost"
            )?,
            _ => writeln!(
                f,
                "order          not checked, as not every replay is identical"
            )?,
        }
        if self.states > 0 {
            let (states, committed) = (self.states, self.committed);
            writeln!(
                f,
                "invariants     after {states} steps, with {committed} entries committed"
            )?;
        } else {
            writeln!(f, "invariants     not checked")?;
        }
        match &self.specification {
            Specification::Checked {
                steps,
                validated,
                windows,
            } => writeln!(
                f,
                "specification  {validated} of {steps} steps conform, in {windows} windows"
            )?,
            Specification::Skipped(reason) => writeln!(f, "specification  not checked: {reason}")?,
        }
        for finding in &self.findings {
            write!(f, "\n{finding}")?;
        }
        Ok(())
    }
}
