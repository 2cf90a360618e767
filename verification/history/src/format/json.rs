//! The JSON format: an array of operations, or one operation on each line.
//!
//! An object `{"initial": VALUE}` in place of an operation sets the initial value.

use super::datum::{Datum, Parser, Syntax};
use super::{ParseError, expected};
use crate::{History, Operation, Outcome, Step, Value};

pub(super) fn parse(text: &str) -> Result<History, ParseError> {
    let (mut history, mut has_initial) = (History::new(), false);
    for record in Parser::new(text, Syntax::Json).records() {
        let (line, record) = record?;
        let Datum::Map(fields) = record else {
            return Err(expected(line, "an object"));
        };
        match &fields[..] {
            [(name, initial)] if name.text() == Some("initial") => {
                if std::mem::replace(&mut has_initial, true) {
                    let name = name.to_value();
                    return Err(ParseError::RepeatedField { line, name });
                }
                history.initial = initial.to_value();
            }
            _ => history.push(operation(line, fields)?),
        }
    }
    require_all_times_or_none(&history)?;
    Ok(history)
}

/// One missing time would rule out linearizability, and would change the order of every session.
fn require_all_times_or_none(history: &History) -> Result<(), ParseError> {
    let operations = || history.operations.iter();
    let has_times = operations().any(|it| it.start.is_some() || it.end.is_some());
    match operations().find(|it| has_times && !it.is_timed()) {
        Some(operation) => Err(expected(
            operation.line.unwrap_or(1),
            match operation.start {
                Some(_) => r#"the field "end", or the outcome "unknown" if there was no answer"#,
                None => r#"the field "start", because the history has times"#,
            },
        )),
        None => Ok(()),
    }
}

fn operation(line: usize, fields: Vec<(Datum, Datum)>) -> Result<Operation, ParseError> {
    let time = |datum| match datum {
        Datum::Nil => Ok(None),
        Datum::Int(time) if u64::try_from(time).is_ok() => Ok(Some(time as u64)),
        _ => Err(expected(
            line,
            "a time that is an integer from 0 to 2^64 - 1",
        )),
    };
    let mut operation = Operation::new(Value::Nil, []);
    let (mut session, mut steps) = (None, None);
    for (name, datum) in fields {
        match (name.text(), datum) {
            (Some("session"), datum) => session = Some(datum.into_value()),
            (Some("steps"), Datum::List(list)) => steps = Some(list),
            (Some("steps"), _) => {}
            (Some("start"), datum) => operation.start = time(datum)?,
            (Some("end"), datum) => operation.end = time(datum)?,
            (Some("outcome"), datum) => {
                operation.outcome = match datum.text() {
                    Some("ok") => Outcome::Ok,
                    Some("failed") => Outcome::Failed,
                    Some("unknown") => Outcome::Unknown,
                    _ => return Err(expected(line, r#"the outcome "ok", "failed" or "unknown""#)),
                }
            }
            (Some("note"), _) => {}
            _ => {
                return Err(ParseError::UnknownField {
                    line,
                    name: name.into_value(),
                });
            }
        }
    }
    operation.line = Some(line);
    operation.session = session.ok_or(expected(line, r#"the field "session""#))?;
    let steps = steps.ok_or(expected(line, r#"the field "steps" with an array"#))?;
    operation.steps = steps
        .iter()
        .map(|it| step(line, it))
        .collect::<Result<_, _>>()?;
    Ok(operation)
}

fn step(line: usize, datum: &Datum) -> Result<Step, ParseError> {
    let malformed = || {
        expected(
            line,
            r#"a step such as ["read", KEY, VALUE] or ["cas", KEY, EXPECTED, NEW]"#,
        )
    };
    let Some([name, key, arguments @ ..]) = datum.list() else {
        return Err(malformed());
    };
    let key = key.to_value();
    Ok(match (name.text(), arguments) {
        (Some("read"), [value]) => Step::read(key, value.to_value()),
        (Some("write"), [value]) => Step::write(key, value.to_value()),
        (Some("append"), [value]) => Step::append(key, value.to_value()),
        (Some("mismatch"), [value]) => Step::mismatch(key, value.to_value()),
        (Some("cas"), [old, new]) => Step::cas(key, old.to_value(), new.to_value()),
        (Some("read" | "write" | "append" | "mismatch" | "cas"), _) => return Err(malformed()),
        _ => {
            let (name, supported) = (name.to_value(), "read, write, append, cas and mismatch");
            return Err(ParseError::Unsupported {
                line,
                name,
                supported,
            });
        }
    })
}

pub(super) fn write(history: &History) -> String {
    let initial =
        (history.initial != Value::Nil).then(|| format!("{{\"initial\": {}}}", history.initial));
    let operations = history.operations.iter().map(|operation| {
        let mut text = format!("{{\"session\": {}", operation.session);
        for (name, time) in [("start", operation.start), ("end", operation.end)] {
            text.extend(time.map(|time| format!(", \"{name}\": {time}")));
        }
        text += match operation.outcome {
            Outcome::Ok => "",
            Outcome::Failed => r#", "outcome": "failed""#,
            Outcome::Unknown => r#", "outcome": "unknown""#,
        };
        let steps = operation.steps.iter().map(|step| {
            let (name, first, second) = step.parts();
            let parts = [&Value::from(name), step.key(), first].map(Value::clone);
            Value::List(parts.into_iter().chain(second.cloned()).collect())
        });
        format!("{text}, \"steps\": {}}}", Value::List(steps.collect()))
    });
    let records: Vec<String> = initial.into_iter().chain(operations).collect();
    format!("[\n{}\n]\n", records.join(",\n"))
}
