//! The parts of a file that a check does not cover, or covers only under an assumption.

use std::fmt;

use crate::{History, Outcome, Step};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    OtherLine,
    TrailingText,
    Nemesis,
    Remark,
    LostInvocation,
    LostCompletion,
    Unfinished,
    EmptyRead,
    Failed,
    Unknown,
    NoSteps,
    NoReads,
}

/// One kind of input that was skipped, or that constrains a check less than a successful operation does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    kind: Kind,
    count: usize,
    first_line: Option<usize>,
}

impl Note {
    /// Returns whether events are missing from the file. A verdict then applies only to what remains.
    pub fn is_gap(&self) -> bool {
        matches!(self.kind, Kind::LostInvocation | Kind::LostCompletion)
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = match self.kind {
            Kind::OtherLine => "skipped lines that are not events",
            Kind::TrailingText => "events with skipped text after the value",
            Kind::Nemesis => "skipped events of the nemesis",
            Kind::Remark => "skipped info events that belong to no client",
            Kind::LostInvocation => "completions without an invocation",
            Kind::LostCompletion => {
                "invocations without a completion before the next of their process"
            }
            Kind::Unfinished => "invocations without a completion at the end of the file",
            Kind::EmptyRead => "reads of an empty value, which are shown as null",
            Kind::Failed => "failed operations, whose reads are not checked",
            Kind::Unknown => "operations of unknown outcome, whose reads are not checked",
            Kind::NoSteps => "operations without steps",
            Kind::NoReads => {
                return f.write_str("no successful operation reads or compares a value");
            }
        };
        write!(f, "{subject}: {}", self.count)?;
        match self.first_line {
            Some(line) => write!(f, " (first at line {line})"),
            None => Ok(()),
        }
    }
}

/// Collects at most one note of each kind.
#[derive(Default)]
pub(super) struct Notes(Vec<Note>);

impl Notes {
    pub(super) fn add(&mut self, kind: Kind, line: Option<usize>) {
        match self.0.iter_mut().find(|note| note.kind == kind) {
            Some(note) => {
                note.count += 1;
                note.first_line = note.first_line.min(line);
            }
            None => self.0.push(Note {
                kind,
                count: 1,
                first_line: line,
            }),
        }
    }

    /// Adds the notes that apply to every format, and returns all notes.
    pub(super) fn finish(mut self, history: &History) -> Vec<Note> {
        let is_observation =
            |step: &Step| !matches!(step, Step::Write { .. } | Step::Append { .. });
        let mut has_reads = false;
        for operation in &history.operations {
            match operation.outcome {
                Outcome::Failed => self.add(Kind::Failed, operation.line),
                Outcome::Unknown => self.add(Kind::Unknown, operation.line),
                Outcome::Ok if operation.steps.is_empty() => {
                    self.add(Kind::NoSteps, operation.line)
                }
                Outcome::Ok => has_reads |= operation.steps.iter().any(is_observation),
            }
        }
        if !has_reads {
            self.add(Kind::NoReads, None);
        }
        self.0
    }
}
