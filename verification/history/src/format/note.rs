//! The parts of a file that a check does not cover, or covers only under an assumption.

use std::collections::{BTreeSet, HashMap};
use std::fmt;

use crate::{History, Outcome};

/// The number of names that a note lists.
const NAMES_MAX: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Guess,
    Disordered,
    NoProcess,
    OtherField,
    OtherLine,
    TrailingText,
    Nemesis,
    Remark,
    LostInvocation,
    LostCompletion,
    Unfinished,
    EmptyRead,
    IgnoredRead,
    Overlap,
    Failed,
    Unknown,
    NoSteps,
    NoReads,
}

/// One kind of input that was skipped, or that constrains a check less than a successful operation does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    pub(crate) kind: Kind,
    count: usize,
    first_line: Option<usize>,
    names: BTreeSet<String>,
}

impl Note {
    /// Returns whether events are missing from the file. A verdict then applies only to what remains.
    pub fn is_gap(&self) -> bool {
        matches!(self.kind, Kind::LostInvocation | Kind::LostCompletion)
    }

    /// Returns whether the file has another [reading](crate::Parsed::readings), whose verdict may differ.
    pub fn is_guess(&self) -> bool {
        matches!(self.kind, Kind::Guess | Kind::Disordered)
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = match self.kind {
            Kind::Guess => return f.write_str("the file can be read in several ways"),
            Kind::Disordered => {
                return f.write_str(
                    "the times or indices contradict the order of lines, and the events cannot be paired in their order",
                );
            }
            Kind::NoProcess => {
                return f.write_str("no event has a process, so all are one session");
            }
            Kind::OtherField => "events with skipped fields",
            Kind::IgnoredRead => "ignored reads of nil",
            Kind::Overlap => {
                "operations that overlap or touch an earlier one of their session, and so are concurrent with it"
            }
            Kind::OtherLine => "skipped lines that are not events",
            Kind::TrailingText => "events with skipped text after the value",
            Kind::Nemesis => "skipped events of the nemesis",
            Kind::Remark => "skipped info events that belong to no client",
            Kind::LostInvocation => "completions without an invocation",
            Kind::LostCompletion => {
                "invocations without a completion before the next of their process"
            }
            Kind::Unfinished => "invocations without a completion at the end of the file",
            Kind::EmptyRead => "empty values, which are shown as null",
            Kind::Failed => "failed operations, whose reads are not checked",
            Kind::Unknown => "operations of unknown outcome, whose reads are not checked",
            Kind::NoSteps => "operations without steps",
            Kind::NoReads => {
                return f.write_str("no successful operation reads or compares a value");
            }
        };
        write!(f, "{subject}: {}", self.count)?;
        if let Some(line) = self.first_line {
            write!(f, " (first at line {line})")?;
        }
        for (index, name) in self.names.iter().enumerate().take(NAMES_MAX) {
            write!(f, "{} {name}", if index == 0 { ":" } else { "," })?;
        }
        match self.names.len().saturating_sub(NAMES_MAX) {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}

/// Collects at most one note of each kind.
#[derive(Clone, Default)]
pub(super) struct Notes(Vec<Note>);

impl Notes {
    fn entry(&mut self, kind: Kind, line: Option<usize>) -> &mut Note {
        let known = self.0.iter().position(|note| note.kind == kind);
        let index = known.unwrap_or_else(|| {
            self.0.push(Note {
                kind,
                count: 0,
                first_line: line,
                names: BTreeSet::new(),
            });
            self.0.len() - 1
        });
        let note = &mut self.0[index];
        note.first_line = note.first_line.min(line);
        note
    }

    pub(super) fn add(&mut self, kind: Kind, line: Option<usize>) {
        self.entry(kind, line).count += 1;
    }

    pub(super) fn add_count(&mut self, kind: Kind, count: usize) {
        self.entry(kind, None).count += count;
    }

    pub(super) fn add_named(&mut self, kind: Kind, line: usize, names: Vec<String>) {
        let note = self.entry(kind, Some(line));
        note.count += 1;
        note.names.extend(names);
    }

    /// Returns the number of events that are known to be missing.
    pub(super) fn gaps(&self) -> usize {
        let gaps = self.0.iter().filter(|note| note.is_gap());
        gaps.map(|note| note.count).sum()
    }

    /// Adds the notes that apply to every format, and returns all notes.
    pub(super) fn finish(mut self, history: &History) -> Vec<Note> {
        let mut spans = Vec::new();
        for operation in &history.operations {
            match operation.outcome {
                Outcome::Failed => self.add(Kind::Failed, operation.line),
                Outcome::Unknown => self.add(Kind::Unknown, operation.line),
                Outcome::Ok if operation.steps.is_empty() => {
                    self.add(Kind::NoSteps, operation.line)
                }
                Outcome::Ok => spans.extend(operation.end.map(|end| (operation, end))),
            }
        }
        spans.sort_by_key(|(operation, _)| operation.start);
        let mut busy_until = HashMap::new();
        for (operation, end) in spans {
            let until = busy_until.entry(&operation.session).or_insert(None);
            if operation.start <= *until {
                self.add(Kind::Overlap, operation.line);
            }
            *until = Some(end).max(*until);
        }
        if !history.has_observation() {
            self.add(Kind::NoReads, None);
        }
        self.0
    }
}
