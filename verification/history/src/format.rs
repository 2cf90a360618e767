//! The file formats of histories, and their detection.

mod datum;
mod dbcop;
mod jepsen;
mod json;
mod note;
mod plain;
mod reading;

use std::fmt;
use std::str::FromStr;

use crate::{History, Value};
use datum::{Datum, Parser, Syntax};
use jepsen::events;
pub(crate) use note::Kind as NoteKind;
pub use note::Note;
use note::Notes;
use reading::Draft;
pub use reading::{EmptyReads, Keys, Order, ReadOptions};

/// A file format for histories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Format {
    /// The format of [`History::to_json`]: one object for each operation.
    Json,
    /// Jepsen's events in EDN, as in `history.edn`. Knossos, Elle and Porcupine use it.
    JepsenEdn,
    /// Jepsen's events in JSON, as elle-cli reads them.
    JepsenJson,
    /// Jepsen's events as lines of `jepsen.log` or `history.txt`. Other lines are skipped with a [`Note`].
    JepsenLog,
    /// AWDIT's text: `r KEY VALUE` or `w KEY VALUE`. Dashes end a transaction, and equals signs a session.
    Awdit,
    /// Plume's text: `r(KEY,VALUE,SESSION,TRANSACTION)` or `w(…)`.
    Plume,
    /// dbcop's JSON: an array of sessions, each an array of transactions with `events`.
    DbcopJson,
    /// dbcop's text: transactions such as `[x:=1 y==2]`. Dashes end a session.
    DbcopText,
}

impl Format {
    /// Every format.
    pub const ALL: &[Format] = &[
        Format::Json,
        Format::JepsenEdn,
        Format::JepsenJson,
        Format::JepsenLog,
        Format::Awdit,
        Format::Plume,
        Format::DbcopJson,
        Format::DbcopText,
    ];

    /// Returns the name that [`FromStr`] accepts, such as `jepsen-edn`.
    pub fn name(self) -> &'static str {
        match self {
            Format::Json => "json",
            Format::JepsenEdn => "jepsen-edn",
            Format::JepsenJson => "jepsen-json",
            Format::JepsenLog => "jepsen-log",
            Format::Awdit => "awdit",
            Format::Plume => "plume",
            Format::DbcopJson => "dbcop-json",
            Format::DbcopText => "dbcop-text",
        }
    }

    pub(crate) fn is_jepsen(self) -> bool {
        matches!(
            self,
            Format::JepsenEdn | Format::JepsenJson | Format::JepsenLog
        )
    }

    /// Recognises the format of `text` by its content.
    pub fn detect(text: &str) -> Option<Format> {
        let text = without_byte_order_mark(text);
        let mut lines = text.lines().map(str::trim);
        let first = lines.find(|line| !line.is_empty() && !line.starts_with(';'))?;
        if first.starts_with("r(") || first.starts_with("w(") {
            return Some(Format::Plume);
        }
        if first.starts_with("r ") || first.starts_with("w ") {
            return Some(Format::Awdit);
        }
        if dbcop::is_text(text) {
            return Some(Format::DbcopText);
        }
        let lines = std::iter::once(first).chain(lines.filter(|line| !line.starts_with(';')));
        let mut characters = lines.flat_map(str::chars).filter(|c| !c.is_whitespace());
        let opening = characters.find(|c| !"[(".contains(*c))?;
        match (opening, characters.next()) {
            ('{', Some('"' | '}')) | (']', None) => {
                let first = Parser::new(text, Syntax::Json).records().next();
                Some(match first {
                    Some(Ok((_, it))) if it.field("type").is_some() => Format::JepsenJson,
                    Some(Ok((_, it))) if it.field("data").unwrap_or(&it).list().is_some() => {
                        Format::DbcopJson
                    }
                    _ => Format::Json,
                })
            }
            ('{', _) | (')', None) => Some(Format::JepsenEdn),
            _ if text.lines().any(events::resembles_log_event) => Some(Format::JepsenLog),
            ('#', _) if text.contains(":type") => Some(Format::JepsenEdn),
            _ => None,
        }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The name is not that of a [`Format`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown format {0:?}; the formats are {all}", all = names())]
pub struct UnknownFormat(String);

fn names() -> String {
    let names: Vec<_> = Format::ALL.iter().map(|format| format.name()).collect();
    names.join(", ")
}

impl FromStr for Format {
    type Err = UnknownFormat;

    fn from_str(name: &str) -> Result<Self, UnknownFormat> {
        let format = Format::ALL.iter().find(|format| format.name() == name);
        format
            .copied()
            .ok_or_else(|| UnknownFormat(name.to_owned()))
    }
}

/// Why a text is not a history. Lines are counted from 1.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the fields are described by the messages")]
pub enum ParseError {
    /// The text has no operations.
    #[error("the history is empty")]
    Empty,
    /// The text is in none of the formats.
    #[error("the format is not recognised; the formats are {}", names())]
    Unrecognised,
    /// The text is malformed, or a field is missing or has the wrong type.
    #[error("line {line}: expected {expected}")]
    Expected { line: usize, expected: &'static str },
    /// An object in the JSON format has a field that the format does not define.
    #[error("line {line}: unknown field {name}")]
    UnknownField { line: usize, name: Value },
    /// An object has a field twice, so that one of the values would be lost.
    #[error("line {line}: the field {name} is repeated")]
    RepeatedField { line: usize, name: Value },
    /// A completion in one of Jepsen's formats is that of another operation than its process invoked.
    #[error("line {line}: the completion does not match the invocation at line {invocation}")]
    Mismatched { line: usize, invocation: usize },
    /// The history is that of a data type that cannot be checked, such as a set or a bank.
    #[error("line {line}: the operation {name} is not supported; the operations are {supported}")]
    Unsupported {
        line: usize,
        name: Value,
        supported: &'static str,
    },
    /// One of the [`ReadOptions`] has no meaning for this file.
    #[error("{choice} can be chosen only for {scope}")]
    Inapplicable {
        choice: &'static str,
        scope: &'static str,
    },
}

fn expected(line: usize, expected: &'static str) -> ParseError {
    ParseError::Expected { line, expected }
}

fn without_byte_order_mark(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text)
}

/// A history, with notes on the parts of its file that a check does not cover.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Parsed {
    /// The operations of the file.
    pub history: History,
    /// At most one note of each kind.
    pub notes: Vec<Note>,
    /// The options that select this reading of the file.
    pub options: ReadOptions,
}

impl Parsed {
    /// Reads a history in the given format, or else in the one that [`Format::detect`] finds.
    ///
    /// If the file has several [readings](Parsed::readings), returns the first, with a [note](Note::is_guess).
    ///
    /// # Errors
    ///
    /// Fails if the format is not recognised, or if the text has no operations, is malformed, nests deeper than 64
    /// levels, or has an unsupported operation.
    pub fn new(text: &str, format: Option<Format>) -> Result<Self, ParseError> {
        let options = ReadOptions {
            format,
            ..ReadOptions::default()
        };
        let mut drafts = drafts(text, &options)?;
        if drafts.len() > 1 {
            drafts[0].notes.add(NoteKind::Guess, None);
        }
        Ok(drafts.swap_remove(0).finish())
    }

    /// Returns every history that the text can mean under `options`, beginning with the most likely. There is at
    /// least one. A verdict applies to the file only if all of them have it.
    ///
    /// # Errors
    ///
    /// Fails as [`Parsed::new`] does, or if an option does not apply to the file.
    pub fn readings(text: &str, options: &ReadOptions) -> Result<Vec<Self>, ParseError> {
        Ok(drafts(text, options)?
            .into_iter()
            .map(Draft::finish)
            .collect())
    }
}

fn drafts(text: &str, options: &ReadOptions) -> Result<Vec<Draft>, ParseError> {
    let text = without_byte_order_mark(text);
    if text.trim().is_empty() {
        return Err(ParseError::Empty);
    }
    let format = options.format.or_else(|| Format::detect(text));
    let format = format.ok_or(ParseError::Unrecognised)?;
    let choices = [
        options.order.map(|_| "the order of events"),
        options.keys.map(|_| "the place of keys"),
        options.empty_reads.map(|_| "the meaning of empty values"),
    ];
    if let Some(choice) = choices.into_iter().flatten().find(|_| !format.is_jepsen()) {
        let scope = "Jepsen's formats";
        return Err(ParseError::Inapplicable { choice, scope });
    }
    let draft = |history, notes| Draft {
        history,
        notes,
        options: ReadOptions {
            format: Some(format),
            ..options.clone()
        },
    };
    let single = |history| vec![draft(history, Notes::default())];
    let of_events = |read: &dyn Fn(&mut Notes) -> Result<Vec<events::Event>, ParseError>| {
        let mut notes = Notes::default();
        let events = read(&mut notes)?;
        jepsen::readings(&events, &draft(History::new(), notes))
    };
    let parsed = match format {
        Format::Json => json::parse(text).map(single),
        Format::JepsenEdn => of_events(&|notes| events::from_records(text, Syntax::Edn, notes)),
        Format::JepsenJson => of_events(&|notes| events::from_records(text, Syntax::Json, notes)),
        Format::JepsenLog => of_events(&|notes| events::from_log(text, notes)),
        Format::Awdit => plain::parse_awdit(text).map(single),
        Format::Plume => plain::parse_plume(text).map(single),
        Format::DbcopJson => dbcop::parse_json(text).map(single),
        Format::DbcopText => dbcop::parse_text(text).map(single),
    }?;
    let mut drafts = Vec::new();
    for draft in parsed {
        if draft.history.operations.is_empty() {
            return Err(ParseError::Empty);
        }
        let choices = draft.choose_empty_reads()?;
        drafts.extend(choices.into_iter().flat_map(Draft::choose_initial));
    }
    Ok(drafts)
}

impl History {
    /// Reads a history in any [`Format`]. Use [`Parsed::new`] to learn what was skipped, is missing or was guessed.
    ///
    /// # Errors
    ///
    /// Fails as [`Parsed::new`] does.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        Parsed::new(text, None).map(|parsed| parsed.history)
    }

    /// Reads a history in the given format.
    ///
    /// # Errors
    ///
    /// Fails as [`Parsed::new`] does.
    pub fn parse_as(text: &str, format: Format) -> Result<Self, ParseError> {
        Parsed::new(text, Some(format)).map(|parsed| parsed.history)
    }

    /// Returns the history in [`Format::Json`], with one operation on each line.
    pub fn to_json(&self) -> String {
        json::write(self)
    }
}

impl FromStr for Value {
    type Err = ParseError;

    /// Parses a value in JSON.
    fn from_str(text: &str) -> Result<Self, ParseError> {
        Parser::new(text, Syntax::Json)
            .only()
            .map(Datum::into_value)
    }
}
