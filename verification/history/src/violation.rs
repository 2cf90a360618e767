//! A violation: the operations that matter, and the reason in words.

use std::fmt;

use crate::budget::Budget;
use crate::diagram::{self, Arrow};
use crate::encoded::{Encoded, Key};
use crate::graph::{Analysis, Anomaly, Edge, Reason, Sources, analyse};
use crate::transaction::{Transaction, transactions};
use crate::{History, Level, Limits, Operation, Outcome, check_within};

/// The work for explaining a violation. A minimised history needs far less.
const EXPLANATION_WORK: u64 = 10_000_000;

/// The number of operations that the report in text lists.
const LISTED_MAX: usize = 200;

/// The length in characters at which the report in text cuts an operation as it was recorded.
const RECORDED_LENGTH_MAX: usize = 400;

/// Explains the mark of the operations that differ from the checked history.
pub(crate) const REDUCED: &str = "* Steps and elements that do not matter are left out.";

/// A small part of a history that violates a level. It is displayed as a report with a diagram.
#[derive(Clone, Debug)]
pub struct Violation {
    level: Level,
    history: History,
    origins: Vec<usize>,
    recorded: Vec<Operation>,
    is_minimal: bool,
    reasons: Vec<String>,
    pub(crate) arrows: Vec<Arrow>,
}

impl Violation {
    pub(crate) fn new(original: &History, small: &Encoded, level: Level, is_minimal: bool) -> Self {
        let transactions = transactions(small);
        let mut explainer = Explainer {
            small,
            transactions: &transactions,
            level,
            arrows: Vec::new(),
        };
        explainer.add_reads_from();
        let mut budget = Budget::new(&Limits::default());
        budget.grant(EXPLANATION_WORK);
        let reasons = match analyse(&transactions, &small.names, level, &mut budget) {
            Ok(Analysis::Violated(anomaly)) => explainer.explain(anomaly),
            _ => vec![format!(
                "No order of these operations respects {} and explains every value that was read.",
                if level == Level::Linearizable {
                    "real time"
                } else {
                    "the order of each session"
                }
            )],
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
            arrows: explainer.arrows,
        }
    }

    /// Returns the level that is violated.
    pub fn level(&self) -> Level {
        self.level
    }

    /// Returns the operations that matter. Reports number them from `#1`.
    ///
    /// Steps and list elements that do not matter are left out, and a compare-and-set of which only one half matters
    /// becomes a read or a write. Every write that one of the remaining reads may have seen is included.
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
        Some(&self.recorded[index]).filter(|it| it.steps != self.history.operations[index].steps)
    }

    pub(crate) fn has_reduced_operations(&self) -> bool {
        self.recorded != self.history.operations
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
        let operations = &self.history.operations;
        for (index, operation) in operations.iter().enumerate().take(LISTED_MAX) {
            writeln!(
                f,
                "  {:<3} {operation}  ({})",
                self.number(index),
                self.location(index, operation)
            )?;
            if let Some(recorded) = self.reduced_from(index) {
                let recorded = diagram::cut(recorded.to_string(), RECORDED_LENGTH_MAX);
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

struct Explainer<'a> {
    small: &'a Encoded,
    transactions: &'a [Transaction],
    level: Level,
    arrows: Vec<Arrow>,
}

impl Explainer<'_> {
    fn add_reads_from(&mut self) {
        let Ok(sources) = Sources::find(self.transactions, &self.small.names) else {
            return;
        };
        for (reader, reads) in sources.reads.iter().enumerate() {
            for &writer in reads.iter().flat_map(|read| &read.writers) {
                self.add_arrow(writer, reader, false);
            }
        }
    }

    fn add_arrow(&mut self, from: usize, to: usize, is_in_cycle: bool) {
        if let (Some(from), Some(to)) = (self.transactions.get(from), self.transactions.get(to)) {
            self.arrows.push(Arrow {
                from: from.entry,
                to: to.entry,
                is_in_cycle,
            });
        }
    }

    fn node(&self, node: usize) -> String {
        match self.transactions.get(node) {
            Some(transaction) => format!("#{}", transaction.entry + 1),
            None => "the initial state".to_owned(),
        }
    }

    fn key(&self, key: Key) -> String {
        self.small.names.keys[key].name.to_name()
    }

    fn explain(&mut self, anomaly: Anomaly) -> Vec<String> {
        vec![match anomaly {
            Anomaly::Cycle(cycle) => return self.cycle(cycle),
            Anomaly::Internal { reader, key } => {
                format!(
                    "{} reads a value of {} that contradicts its own writes.",
                    self.node(reader),
                    self.key(key)
                )
            }
            Anomaly::Diverged {
                readers: [a, b],
                key,
            } if a == b => {
                format!(
                    "{} reads {} with repeated or reordered elements.",
                    self.node(a),
                    self.key(key)
                )
            }
            Anomaly::Diverged {
                readers: [a, b],
                key,
            } => format!(
                "{} and {} read values of {} that no single order of its appends produces.",
                self.node(a),
                self.node(b),
                self.key(key)
            ),
            Anomaly::Unwritten { reader, read } => self.unwritten(reader, read),
        }]
    }

    fn unwritten(&self, reader: usize, read: usize) -> String {
        let (own, read) = (
            self.transactions[reader].entry,
            &self.transactions[reader].reads[read],
        );
        let entries = self.small.entries.iter().enumerate();
        let mut writers = entries.filter(|(_, entry)| {
            let mut writes = entry
                .accesses
                .iter()
                .filter(|it| it.kind.changes_key() && it.key == read.key);
            writes.any(|it| {
                it.tokens
                    .last()
                    .is_some_and(|token| read.tokens.contains(token))
            })
        });
        let failed = writers
            .clone()
            .find(|(_, entry)| entry.outcome == Outcome::Failed);
        let cause = match failed.or(writers.next_back()) {
            None => "no operation wrote it, and it is not the initial value".to_owned(),
            Some((index, _)) if failed.is_some() => {
                format!("#{} failed and so had no effect", index + 1)
            }
            Some((index, _)) if index == own => "it writes that value only afterwards".to_owned(),
            Some((index, _)) => format!(
                "that is not a value that #{} left behind when it committed",
                index + 1
            ),
        };
        let value = self.small.names.value(read.key, &read.tokens);
        format!(
            "{} reads {} = {value}, but {cause}.",
            self.node(reader),
            self.key(read.key)
        )
    }

    fn cycle(&mut self, mut cycle: Vec<Edge>) -> Vec<String> {
        // Begin at the first operation, and skip the points in time between operations.
        let first = (0..cycle.len()).min_by_key(|&index| cycle[index].from);
        cycle.rotate_left(first.unwrap_or(0));
        cycle.dedup_by(|next, edge| {
            let continues = next.from > self.transactions.len()
                || (edge.reason == Reason::Session && next.reason == Reason::Session);
            if continues {
                edge.to = next.to;
            }
            continues
        });
        let mut reasons = vec!["These requirements form a cycle:".to_owned()];
        for edge in cycle {
            let (from, to) = (self.node(edge.from), self.node(edge.to));
            reasons.push(format!("- {from} precedes {to}, {}.", self.because(edge)));
            self.add_arrow(edge.from, edge.to, true);
        }
        reasons
    }

    fn because(&self, edge: Edge) -> String {
        let (from, to) = (self.node(edge.from), self.node(edge.to));
        match edge.reason {
            Reason::Initial => "as it precedes every operation".to_owned(),
            Reason::Session => "because it is earlier in the same session".to_owned(),
            Reason::RealTime => format!("because it ended before {to} started"),
            Reason::ReadFrom(key) => format!("because {to} reads {} from it", self.key(key)),
            Reason::Listed { key, reader } => {
                format!(
                    "because {} reads their changes to {} in that order",
                    self.node(reader),
                    self.key(key)
                )
            }
            Reason::Unlisted(key) => format!(
                "because {} is read with its change but without that of {to}",
                self.key(key)
            ),
            Reason::Overwritten { key, source } => {
                format!(
                    "because it reads {} from {}, which {to} overwrites",
                    self.key(key),
                    self.node(source)
                )
            }
            Reason::Visible { key, reader } => {
                let (key, reader) = (self.key(key), self.node(reader));
                let relation = match self.level {
                    Level::Linearizable | Level::Sequential => format!("{from} precedes {reader}"),
                    Level::Causal => format!("{from} causally precedes {reader}"),
                    Level::ReadAtomic => {
                        format!("{reader} reads from {from} or follows it in its session")
                    }
                    Level::ReadCommitted => format!("{reader} has already read from {from}"),
                    Level::ReadYourWrites => {
                        format!("{from} is earlier in the session of {reader}")
                    }
                    Level::MonotonicReads => format!("its session has already read from {from}"),
                    Level::MonotonicWrites => {
                        format!("its session has read from {from} or a later write of that session")
                    }
                    Level::WritesFollowReads => format!(
                        "its session has read from {from} or a write that depends on {from}"
                    ),
                };
                format!(
                    "because both write {key}, and {reader} reads it from {to} although {relation}"
                )
            }
        }
    }
}
