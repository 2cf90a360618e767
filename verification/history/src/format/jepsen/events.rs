//! Reads Jepsen's events from EDN, JSON or the lines of a log.

use super::order::Stamp;
use super::steps::is_supported;
use crate::format::datum::{Datum, Parser, Syntax};
use crate::format::note::{Kind, Notes};
use crate::format::{ParseError, expected};
use crate::{Outcome, Value};

/// An event of a client.
pub(in crate::format) struct Event {
    pub(super) line: usize,
    pub(super) process: Value,
    /// `None` for an invocation.
    pub(super) outcome: Option<Outcome>,
    pub(super) function: Datum,
    pub(super) key: Option<Value>,
    pub(super) value: Datum,
    pub(super) time: Option<Stamp>,
    pub(super) index: Option<Stamp>,
}

impl Event {
    fn new(line: usize, outcome: Option<Outcome>) -> Self {
        Event {
            line,
            process: Value::Int(0),
            outcome,
            function: Datum::Nil,
            key: None,
            value: Datum::Nil,
            time: None,
            index: None,
        }
    }

    pub(super) fn function(&self) -> &str {
        let name = self.function.text().unwrap_or_default();
        name.trim_start_matches(':')
    }

    pub(super) fn is_read(&self) -> bool {
        matches!(self.function(), "r" | "read" | "get")
    }

    /// A process with a name such as `clock-nemesis` is a client only if it accesses the store.
    fn is_of_nemesis(&self) -> bool {
        let Value::Text(name) = &self.process else {
            return false;
        };
        name.trim_start_matches(':') == "nemesis"
            || (name.contains("nemesis") && !is_supported(self.function()))
    }
}

/// Returns the outcome of the events of a type, or `None` if the type does not exist.
fn outcome(kind: &str) -> Option<Option<Outcome>> {
    match kind.strip_prefix(':').unwrap_or(kind) {
        "invoke" => Some(None),
        "ok" => Some(Some(Outcome::Ok)),
        "fail" => Some(Some(Outcome::Failed)),
        "info" => Some(Some(Outcome::Unknown)),
        _ => None,
    }
}

pub(in crate::format) fn from_records(
    text: &str,
    syntax: Syntax,
    notes: &mut Notes,
) -> Result<Vec<Event>, ParseError> {
    let mut events = Vec::new();
    let (mut has_process, mut line_without_process) = (false, None);
    let (mut has_result, mut line_without_result) = (false, None);
    for record in Parser::new(text, syntax).records() {
        let (line, record) = record?;
        match record.field("process") {
            Some(_) => has_process = true,
            None => line_without_process = line_without_process.or(Some(line)),
        }
        let has_value = record.field("value").is_some();
        let (event, others) = from_record(line, record)?;
        if event.is_of_nemesis() {
            notes.add(Kind::Nemesis, Some(line));
            continue;
        }
        if !others.is_empty() {
            notes.add_named(Kind::OtherField, line, others);
        }
        match (
            event.is_read() && event.outcome == Some(Outcome::Ok),
            has_value,
        ) {
            (true, true) => has_result = true,
            (true, false) => line_without_result = line_without_result.or(Some(line)),
            (false, _) => {}
        }
        events.push(event);
    }
    match line_without_process {
        Some(line) if has_process => {
            return Err(expected(line, "a process, as the other events have"));
        }
        Some(_) => notes.add(Kind::NoProcess, None),
        None => {}
    }
    // Some writers omit a value that is nil. If no read has one, the results are probably in another field.
    match line_without_result {
        Some(line) if !has_result => Err(expected(line, "the result of the read in `value`")),
        _ => Ok(events),
    }
}

/// Returns the event, and the names of its fields that have no meaning here.
fn from_record(line: usize, record: Datum) -> Result<(Event, Vec<String>), ParseError> {
    let kind = record.field("type").and_then(Datum::text).and_then(outcome);
    let (Some(outcome), Datum::Map(fields)) = (kind, record) else {
        return Err(expected(
            line,
            "an event whose type is invoke, ok, fail or info",
        ));
    };
    let (mut event, mut others) = (Event::new(line, outcome), Vec::new());
    for (name, datum) in fields {
        match name.text() {
            Some("process") => event.process = datum.into_value(),
            Some("f") => event.function = datum,
            Some("key") => event.key = Some(datum.into_value()),
            Some("value") => event.value = datum,
            Some("time") => event.time = Stamp::new(datum),
            Some("index") => event.index = Stamp::new(datum),
            Some("type") => {}
            Some("error" | "exception") if outcome != Some(Outcome::Ok) => {}
            _ => others.push(name.into_value().to_name()),
        }
    }
    Ok((event, others))
}

/// Splits a line that ends in `PROCESS :TYPE :FUNCTION VALUE` into these four.
fn split_log_line(line: &str) -> Option<(&str, Option<Outcome>, &str, &str)> {
    fn word(text: &str) -> (&str, &str) {
        let text = text.trim_start();
        text.split_once(char::is_whitespace).unwrap_or((text, ""))
    }
    let (mut process, mut rest) = word(line);
    while !rest.is_empty() {
        let (kind, after) = word(rest);
        let is_process = process == ":nemesis" || process.parse::<i128>().is_ok();
        if let (true, Some(outcome)) = (is_process && kind.starts_with(':'), outcome(kind)) {
            let (function, value) = word(after);
            return Some((process, outcome, function.strip_prefix(':')?, value));
        }
        (process, rest) = (kind, after);
    }
    None
}

/// Returns whether a line has at least two of the process, the type and the function of an event in their places.
pub(in crate::format) fn resembles_log_event(line: &str) -> bool {
    // Jepsen also logs its analysis, which quotes events as maps.
    let words = line.split_whitespace();
    let words = words.take_while(|word| !word.trim_start_matches(['[', '(']).starts_with('{'));
    let words: Vec<&str> = [""].into_iter().chain(words).chain([""]).collect();
    let is_damaged = words.windows(3).any(|words| {
        let is_process = words[0].parse::<i128>().is_ok();
        let is_type = words[1].starts_with(':') && outcome(words[1]).is_some();
        let function = words[2].strip_prefix(':');
        let is_function = function.is_some_and(is_supported);
        (is_type && (is_process || is_function)) || (is_process && is_function && words[1] != ":f")
    });
    is_damaged || split_log_line(line).is_some()
}

pub(in crate::format) fn from_log(text: &str, notes: &mut Notes) -> Result<Vec<Event>, ParseError> {
    const EVENT: &str =
        "one event PROCESS :TYPE :FUNCTION VALUE, whose type is invoke, ok, fail or info";
    if !text.lines().any(resembles_log_event) {
        return Err(expected(1, EVENT));
    }
    let mut events = Vec::new();
    for (line, text) in (1..).zip(text.lines()) {
        let Some((process, outcome, function, value)) = split_log_line(text) else {
            if resembles_log_event(text) {
                return Err(expected(line, EVENT));
            }
            if !text.trim().is_empty() {
                notes.add(Kind::OtherLine, Some(line));
            }
            continue;
        };
        // A lost line break would hide the second event.
        if split_log_line(value).is_some() {
            return Err(expected(line, EVENT));
        }
        let time = Stamp::of_log_line(&text[..text.len() - value.len()]);
        // The nemesis logs free text, and so may a client that reports an error.
        let Ok(process) = process.parse().map(Value::Int) else {
            notes.add(Kind::Nemesis, Some(line));
            continue;
        };
        let is_unsuccessful = matches!(outcome, Some(Outcome::Failed | Outcome::Unknown));
        let needs_value = !matches!(function, "acquire" | "release" | "delete");
        let value = match Parser::new(value, Syntax::Edn).first(line) {
            Err(_) if is_unsuccessful || (value.trim().is_empty() && !needs_value) => Datum::Nil,
            Err(error) => return Err(error),
            // Only a completion can end in an error message. Here the text is probably a further argument.
            Ok((_, rest)) if outcome.is_none() && !rest.trim().is_empty() => {
                return Err(expected(line, "one value, such as [KEY VALUE] for a key"));
            }
            Ok((value, rest)) => {
                if !is_unsuccessful && !rest.trim().is_empty() {
                    notes.add(Kind::TrailingText, Some(line));
                }
                value
            }
        };
        events.push(Event {
            process,
            function: Datum::Text(function.to_owned()),
            value,
            time,
            ..Event::new(line, outcome)
        });
    }
    Ok(events)
}
