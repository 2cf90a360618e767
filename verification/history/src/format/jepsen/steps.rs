//! Turns the function and the value of an event into steps, and finds out where a file has its keys.

use super::events::Event;
use crate::format::datum::Datum;
use crate::format::{Keys, ParseError, expected};
use crate::{Outcome, Step, Value};

const SUPPORTED: &str = "read, get, write, put, append, cas, delete, acquire, release and txn";

/// The key of a history that names none.
const REGISTER: &str = "register";

pub(super) fn is_supported(function: &str) -> bool {
    let mut names = SUPPORTED.split([',', ' ']);
    !matches!(function, "" | "and") && names.any(|it| it == function)
}

/// Returns the places of keys that fit the events, beginning with the most likely.
pub(super) fn candidates(events: &[Event]) -> Vec<Keys> {
    if events.iter().any(|it| it.key.is_some()) {
        return vec![Keys::Field];
    }
    let reads = || {
        events
            .iter()
            .filter(|it| it.is_read() && it.outcome.is_none())
    };
    // `jepsen.independent` invokes a read with `[KEY nil]`, which has no meaning for a single register.
    let names_key =
        |event: &Event| matches!(event.value.list(), Some([key, Datum::Nil]) if *key != Datum::Nil);
    if reads().any(names_key) {
        return vec![Keys::Value];
    }
    let mut values = events
        .iter()
        .filter(|it| matches!(it.outcome, None | Some(Outcome::Ok)) && it.value != Datum::Nil);
    if values.clone().next().is_none() || !values.all(|it| split(it).is_some()) {
        return vec![Keys::None];
    }
    match events
        .iter()
        .any(|it| it.outcome.is_none() && it.value == Datum::Nil)
    {
        true => vec![Keys::None, Keys::Value],
        false => vec![Keys::Value, Keys::None],
    }
}

/// Splits the value of an event into its key and its arguments.
fn split(event: &Event) -> Option<(&Datum, &[Datum])> {
    let needs_argument = match event.function() {
        "acquire" | "release" | "delete" => false,
        _ => !event.is_read() || event.outcome == Some(Outcome::Ok),
    };
    match (event.function(), event.value.list()) {
        _ if is_transaction(&event.value) => None,
        ("cas", Some([key, arguments @ ..])) if arguments.len() == 2 => Some((key, arguments)),
        ("cas", Some([key, arguments])) => arguments.list().map(|it| (key, it)),
        (_, Some([key, argument])) => Some((key, std::slice::from_ref(argument))),
        _ => (!needs_argument).then_some((&event.value, &[])),
    }
}

/// Returns whether `value` is a list of steps such as `[:r KEY VALUE]`.
pub(super) fn is_transaction(value: &Datum) -> bool {
    let is_step = |step: &Datum| match step.list() {
        Some([name, _]) => name.text() == Some("r"),
        Some([name, _, _]) => matches!(name.text(), Some("r" | "read" | "w" | "write" | "append")),
        _ => false,
    };
    value
        .list()
        .is_some_and(|steps| !steps.is_empty() && steps.iter().all(is_step))
}

pub(super) fn steps(event: &Event, keys: Keys) -> Result<Vec<Step>, ParseError> {
    let pair;
    let (key, value) = match keys {
        Keys::None => (None, &event.value),
        Keys::Field => (event.key.clone(), &event.value),
        Keys::Value => {
            let (key, arguments) = split(event).ok_or(expected(
                event.line,
                "a value [KEY VALUE], because the keys are in the values",
            ))?;
            let value = match arguments {
                [] => &Datum::Nil,
                [value] => value,
                _ => {
                    pair = Datum::List(arguments.to_vec());
                    &pair
                }
            };
            (Some(key.to_value()), value)
        }
    };
    if is_transaction(value) || event.function == Datum::Nil || event.function() == "txn" {
        return transaction(event, key, value);
    }
    if key.is_none() && keys == Keys::Field {
        return Err(expected(event.line, "the field `key` in every event"));
    }
    let key = key.unwrap_or_else(|| REGISTER.into());
    Ok(vec![step(event.line, &event.function, key, value)?])
}

fn transaction(event: &Event, key: Option<Value>, value: &Datum) -> Result<Vec<Step>, ParseError> {
    let malformed = || {
        expected(
            event.line,
            "a transaction such as [[:r KEY VALUE] [:w KEY VALUE]]",
        )
    };
    let inner = |datum: &Datum| {
        let (function, inner, value) = match datum.list() {
            Some([function, inner, value]) => (function, inner, value),
            // A read that has not returned may leave out its result.
            Some([function, inner])
                if function.text() == Some("r") && event.outcome != Some(Outcome::Ok) =>
            {
                (function, inner, &Datum::Nil)
            }
            _ => return Err(malformed()),
        };
        let key = key.clone().map_or_else(
            || inner.to_value(),
            |key| vec![key, inner.to_value()].into(),
        );
        step(event.line, function, key, value)
    };
    let steps = value.list().ok_or_else(malformed)?;
    steps.iter().map(inner).collect()
}

fn step(line: usize, function: &Datum, key: Value, value: &Datum) -> Result<Step, ParseError> {
    Ok(
        match function.text().map(|name| name.trim_start_matches(':')) {
            Some("r" | "read" | "get") => Step::read(key, value.to_value()),
            Some("w" | "write" | "put") => Step::write(key, value.to_value()),
            Some("append") => Step::append(key, value.to_value()),
            Some("delete") => Step::write(key, Value::Nil),
            Some("cas") => match value.list() {
                Some([old, new]) => Step::cas(key, old.to_value(), new.to_value()),
                _ => return Err(expected(line, "the value [EXPECTED NEW] for a cas")),
            },
            Some("acquire" | "release") if *value == Datum::Bool(false) => {
                return Err(expected(line, "the type fail for a lock that was refused"));
            }
            // A mutex is a register that is either absent or held.
            Some("acquire") => Step::cas(key, Value::Nil, "held"),
            Some("release") => Step::cas(key, "held", Value::Nil),
            _ => {
                return Err(ParseError::Unsupported {
                    line,
                    name: function.to_value(),
                    supported: SUPPORTED,
                });
            }
        },
    )
}
