//! A violation: the operations that matter, and the reason in words.

mod explain;

use std::fmt;

use crate::diagram::{self, Arrow};
use crate::encoded::{Encoded, Entry};
use crate::{History, Level, Limits, Operation, check_within};
use explain::explain;

/// The number of operations that the report in text lists.
const LISTED_MAX: usize = 200;

/// The length in characters at which the report in text cuts an operation.
const OPERATION_LENGTH_MAX: usize = 400;

/// Explains the mark of the operations that differ from the checked history.
pub(crate) const REDUCED: &str = "* Steps that do not matter are left out.";

/// A small part of a history that violates a level. It is displayed as a report with a diagram.
#[derive(Clone, Debug)]
pub struct Violation {
    level: Level,
    history: History,
    origins: Vec<usize>,
    recorded: Vec<Operation>,
    /// The steps of `recorded` that matter. Unlike those of `history`, they have the values that the clients saw.
    pub(crate) shown: Vec<Operation>,
    is_minimal: bool,
    reasons: Vec<String>,
    pub(crate) arrows: Vec<Arrow>,
}

impl Violation {
    pub(crate) fn new(original: &History, small: &Encoded, level: Level, is_minimal: bool) -> Self {
        let (reasons, arrows) = explain(original, small, level);
        let shown = |entry: &Entry| {
            let source = &original.operations[entry.origin];
            let mut steps: Vec<usize> = entry.accesses.iter().map(|it| it.step).collect();
            steps.dedup();
            Operation {
                session: source.session.clone(),
                steps: steps.iter().map(|&it| source.steps[it].clone()).collect(),
                ..*source
            }
        };
        Violation {
            level,
            history: small.decode(original),
            origins: small.entries.iter().map(|entry| entry.origin).collect(),
            recorded: small
                .entries
                .iter()
                .map(|entry| original.operations[entry.origin].clone())
                .collect(),
            is_minimal,
            reasons,
            arrows,
            shown: small.entries.iter().map(shown).collect(),
        }
    }

    /// Returns the level that is violated.
    pub fn level(&self) -> Level {
        self.level
    }

    /// Returns a small history that violates the level by itself. Reports number its operations from `#1`.
    ///
    /// Steps and list elements that do not matter are left out, and a compare-and-set of which only one half matters
    /// becomes a read or a write. Every write that one of the remaining reads may have seen is included. For the
    /// values that the clients saw, use [`Violation::recorded`].
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Returns the index that each operation of [`Violation::history`] has in the checked history.
    pub fn origins(&self) -> &[usize] {
        &self.origins
    }

    /// Returns each operation of [`Violation::history`] as the checked history has it, with nothing left out.
    pub fn recorded(&self) -> &[Operation] {
        &self.recorded
    }

    /// Returns the recorded operation if the violation shows it differently.
    pub(crate) fn reduced_from(&self, index: usize) -> Option<&Operation> {
        Some(&self.recorded[index]).filter(|it| it.steps != self.shown[index].steps)
    }

    pub(crate) fn has_reduced_operations(&self) -> bool {
        self.recorded != self.shown
    }

    /// Returns the number of an operation in reports, with a mark if it is reduced.
    pub(crate) fn number(&self, index: usize) -> String {
        let mark = self.reduced_from(index).map_or("", |_| "*");
        format!("#{}{mark}", index + 1)
    }

    /// Returns false if a limit ended the minimisation, so that further steps may be removable.
    pub fn is_minimal(&self) -> bool {
        self.is_minimal
    }

    /// Returns sentences that explain the violation.
    pub fn reasons(&self) -> &[String] {
        &self.reasons
    }

    /// Returns whether `checked`, the history of this violation, is linearizable if keys begin at 0 and reads of nil
    /// are [ignored](History::remove_nil_reads). Knossos's examples assume both, and their files do not say so.
    pub fn vanishes_as_in_knossos(&self, checked: &History, limits: &Limits) -> bool {
        let holds = |history: &History| {
            let mut history = history.clone();
            history.initial = 0.into();
            history.remove_nil_reads();
            check_within(&history, self.level, limits).is_ok_and(|verdict| verdict.holds())
        };
        self.level == Level::Linearizable && holds(&self.history) && holds(checked)
    }

    /// Returns the diagram as an SVG image.
    pub fn to_svg(&self) -> String {
        diagram::svg(self)
    }

    /// Returns the report as a web page that needs no other file.
    pub fn to_html(&self) -> String {
        diagram::html(self)
    }

    pub(crate) fn headline(&self) -> String {
        let (level, count) = (self.level, self.history.operations.len());
        let note = if self.is_minimal {
            ""
        } else {
            " (a limit ended the search for fewer)"
        };
        format!(
            "{level} is violated by {count} operation{}{note}",
            if count == 1 { "" } else { "s" }
        )
    }

    /// Returns the session of an operation, and where to find it in the checked history.
    pub(crate) fn location(&self, index: usize, operation: &Operation) -> String {
        let session = operation.session.to_name();
        match operation.line {
            Some(line) => format!("session {session}, line {line}"),
            None => format!("session {session}, operation {}", self.origins[index]),
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}:\n\n{}", self.headline(), diagram::text(self))?;
        let operations = &self.shown;
        for (index, operation) in operations.iter().enumerate().take(LISTED_MAX) {
            writeln!(
                f,
                "  {:<3} {}  ({})",
                self.number(index),
                diagram::cut(operation.to_string(), OPERATION_LENGTH_MAX),
                self.location(index, operation)
            )?;
            if let Some(recorded) = self.reduced_from(index) {
                let recorded = diagram::cut(recorded.to_string(), OPERATION_LENGTH_MAX);
                writeln!(f, "      recorded as: {recorded}")?;
            }
        }
        if operations.len() > LISTED_MAX {
            writeln!(f, "  and {} more", operations.len() - LISTED_MAX)?;
        }
        if self.has_reduced_operations() {
            writeln!(f, "  {REDUCED}")?;
        }
        self.reasons
            .iter()
            .try_for_each(|reason| write!(f, "\n  {reason}"))
    }
}
