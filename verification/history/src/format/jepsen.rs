//! Jepsen's histories: events in which a process invokes an operation, or completes it as `ok`, `fail` or `info`.
//!
//! As in Knossos and Elle, the order of the events is their time, and `fail` means only that the operation had no
//! effect.

use std::collections::HashMap;

use super::datum::{Datum, Parser, Syntax};
use super::note::{Kind, Notes};
use super::{ParseError, expected};
use crate::{History, Operation, Outcome, Step, Value};

const SUPPORTED: &str = "read, get, write, put, append, cas, delete, acquire, release and txn";

/// The key of a history that names none.
const REGISTER: &str = "register";

struct Event {
    line: usize,
    process: Value,
    /// `None` for an invocation.
    outcome: Option<Outcome>,
    function: Datum,
    key: Option<Value>,
    value: Datum,
}

/// The index of an operation that has not completed, and its invocation.
type Pending<'a> = (usize, &'a Event);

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

pub(super) fn parse_records(
    text: &str,
    syntax: Syntax,
    notes: &mut Notes,
) -> Result<History, ParseError> {
    let mut events = Vec::new();
    let (mut has_process, mut line_without_process) = (false, None);
    for record in Parser::new(text, syntax).records() {
        let (line, record) = record?;
        match record.field("process") {
            Some(_) => has_process = true,
            None => line_without_process = line_without_process.or(Some(line)),
        }
        let kind = record.field("type").and_then(Datum::text).and_then(outcome);
        let (Some(outcome), Datum::Map(fields)) = (kind, record) else {
            return Err(expected(
                line,
                "an event whose type is invoke, ok, fail or info",
            ));
        };
        let (function, value) = (Datum::Nil, Datum::Nil);
        let mut event = Event {
            line,
            process: Value::Int(0),
            outcome,
            function,
            key: None,
            value,
        };
        for (name, datum) in fields {
            match name.text() {
                Some("process") => event.process = datum.into_value(),
                Some("f") => event.function = datum,
                Some("key") => event.key = Some(datum.into_value()),
                Some("value") => event.value = datum,
                _ => {}
            }
        }
        events.push(event);
    }
    match line_without_process {
        Some(line) if has_process => Err(expected(line, "a process, as the other events have")),
        _ => history(events, notes),
    }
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
pub(super) fn resembles_log_event(line: &str) -> bool {
    // Jepsen also logs its analysis, which quotes events as maps.
    let words = line.split_whitespace();
    let words = words.take_while(|word| !word.trim_start_matches(['[', '(']).starts_with('{'));
    let words: Vec<&str> = [""].into_iter().chain(words).chain([""]).collect();
    let is_damaged = words.windows(3).any(|words| {
        let is_process = words[0].parse::<i128>().is_ok();
        let is_type = words[1].starts_with(':') && outcome(words[1]).is_some();
        let function = words[2].strip_prefix(':');
        let is_function = function.is_some_and(|name| {
            SUPPORTED
                .split([',', ' '])
                .any(|it| it == name && !it.is_empty())
        });
        (is_type && (is_process || is_function)) || (is_process && is_function && words[1] != ":f")
    });
    is_damaged || split_log_line(line).is_some()
}

pub(super) fn parse_log(text: &str, notes: &mut Notes) -> Result<History, ParseError> {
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
            Ok((value, rest)) => {
                if !is_unsuccessful && !rest.trim().is_empty() {
                    notes.add(Kind::TrailingText, Some(line));
                }
                value
            }
        };
        let function = Datum::Text(function.to_owned());
        events.push(Event {
            line,
            process,
            outcome,
            function,
            key: None,
            value,
        });
    }
    history(events, notes)
}

/// Pairs invocations with completions.
fn history(mut events: Vec<Event>, notes: &mut Notes) -> Result<History, ParseError> {
    events.retain(|event| {
        let is_nemesis = matches!(&event.process, Value::Text(name) if name.contains("nemesis"));
        if is_nemesis {
            notes.add(Kind::Nemesis, Some(event.line));
        }
        !is_nemesis
    });
    let is_timed = events.iter().any(|event| event.outcome.is_none());
    let has_key_in_value = has_key_in_value(&events);
    let mut history = History::new();
    // For each process, its operation without a completion, and the time after its last completion.
    let mut processes: HashMap<&Value, (Option<Pending<'_>>, u64)> = HashMap::new();
    for (time, event) in (1..).map(|index: u64| 2 * index).zip(&events) {
        let (pending, idle_since) = processes.entry(&event.process).or_default();
        let mut begin = |start| {
            let operation =
                Operation::new(event.process.clone(), steps(event, has_key_in_value)?).unknown();
            history.push(Operation {
                start: is_timed.then_some(start),
                line: Some(event.line),
                ..operation
            });
            Ok::<_, ParseError>(history.operations.len() - 1)
        };
        let (index, outcome, invocation) = match (event.outcome, pending.take()) {
            (None, earlier) => {
                if let Some((_, earlier)) = earlier {
                    notes.add(Kind::LostCompletion, Some(earlier.line));
                }
                *pending = Some((begin(time)?, event));
                continue;
            }
            (Some(outcome), Some((index, invocation))) => (index, outcome, Some(invocation)),
            (Some(Outcome::Unknown), None) if !matches!(event.process, Value::Int(_)) => {
                notes.add(Kind::Remark, Some(event.line));
                continue;
            }
            (Some(outcome), None) => {
                if is_timed {
                    notes.add(Kind::LostInvocation, Some(event.line));
                }
                // The value of an `info` event may be an error in place of the arguments.
                if is_timed && outcome == Outcome::Unknown {
                    continue;
                }
                // The operation may have started at any time since the previous one of its process.
                (begin(*idle_since)?, outcome, None)
            }
        };
        *idle_since = time + 1;
        let operation = &mut history.operations[index];
        operation.outcome = outcome;
        operation.end = (is_timed && outcome != Outcome::Unknown).then_some(time);
        if let Some(invocation) = invocation {
            complete(operation, invocation, event, has_key_in_value)?;
        }
    }
    for (_, invocation) in processes.into_values().filter_map(|(pending, _)| pending) {
        notes.add(Kind::Unfinished, Some(invocation.line));
    }
    treat_empty_as_absent(&mut history, notes);
    refuse_collections(&events, &history)?;
    if begins_at_zero(&history) {
        history.initial = Value::Int(0);
    }
    Ok(history)
}

/// Takes the results of reads from the completion, which must otherwise agree with the invocation.
fn complete(
    operation: &mut Operation,
    invocation: &Event,
    completion: &Event,
    has_key_in_value: bool,
) -> Result<(), ParseError> {
    let mismatched = ParseError::Mismatched {
        line: completion.line,
        invocation: invocation.line,
    };
    if completion.function != invocation.function && completion.function != Datum::Nil {
        return Err(mismatched);
    }
    let is_read = |step: &Step| matches!(step, Step::Read { .. });
    let has_results = operation.steps.is_empty() || operation.steps.iter().any(is_read);
    if operation.outcome != Outcome::Ok || (!has_results && completion.value == Datum::Nil) {
        return Ok(());
    }
    let steps = steps(completion, has_key_in_value)?;
    // The invocation of a read may leave out the pair that has its key.
    let is_key_known = !has_key_in_value || invocation.value != Datum::Nil;
    let agree = |(invoked, completed): (&Step, &Step)| match is_read(invoked) {
        true => is_read(completed) && (!is_key_known || invoked.key() == completed.key()),
        false => invoked == completed,
    };
    let invoked = &operation.steps;
    let is_same = invoked.len() == steps.len() && invoked.iter().zip(&steps).all(agree);
    if !is_same && !invoked.is_empty() {
        return Err(mismatched);
    }
    operation.steps = steps;
    Ok(())
}

/// Returns whether every value is a pair of a key and the actual value, as `jepsen.independent` writes them.
fn has_key_in_value(events: &[Event]) -> bool {
    let mut events = events
        .iter()
        .filter(|it| matches!(it.outcome, None | Some(Outcome::Ok)));
    events.all(|event| match (event.function.text(), event.value.list()) {
        _ if event.key.is_some() || is_transaction(&event.value) => false,
        (Some("read"), _) if event.outcome.is_none() && event.value == Datum::Nil => true,
        (Some("cas"), Some([_, arguments])) => arguments.list().is_some_and(|it| it.len() == 2),
        (_, Some([_, _])) => true,
        _ => false,
    })
}

/// Returns whether `value` is a list of steps such as `[:r KEY VALUE]`.
fn is_transaction(value: &Datum) -> bool {
    let is_step = |step: &Datum| match step.list() {
        Some([name, _, _]) => matches!(name.text(), Some("r" | "read" | "w" | "write" | "append")),
        _ => false,
    };
    value
        .list()
        .is_some_and(|steps| !steps.is_empty() && steps.iter().all(is_step))
}

fn steps(event: &Event, has_key_in_value: bool) -> Result<Vec<Step>, ParseError> {
    let (key, value) = match event.value.list() {
        Some([key, value]) if has_key_in_value => (Some(key.to_value()), value),
        _ => (event.key.clone(), &event.value),
    };
    if !is_transaction(value)
        && event.function != Datum::Nil
        && event.function.text() != Some("txn")
    {
        let key = key.unwrap_or_else(|| REGISTER.into());
        return Ok(vec![step(event.line, &event.function, key, value)?]);
    }
    let malformed = || {
        expected(
            event.line,
            "a transaction such as [[:r KEY VALUE] [:w KEY VALUE]]",
        )
    };
    let inner = |datum: &Datum| {
        let Some([function, inner, value]) = datum.list() else {
            return Err(malformed());
        };
        let key = key.clone().map_or_else(
            || inner.to_value(),
            |key| vec![key, inner.to_value()].into(),
        );
        step(event.line, function, key, value)
    };
    value
        .list()
        .ok_or_else(malformed)?
        .iter()
        .map(inner)
        .collect()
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

/// Workloads of sets and banks also have the operation `read`. Taking them for registers would give a false violation.
fn refuse_collections(events: &[Event], history: &History) -> Result<(), ParseError> {
    let builds_collection = |step: &Step| {
        matches!(
            step,
            Step::Append { .. }
                | Step::Write {
                    value: Value::List(_),
                    ..
                }
                | Step::Cas {
                    new: Value::List(_),
                    ..
                }
        )
    };
    if events.iter().any(|event| is_transaction(&event.value))
        || history
            .operations
            .iter()
            .flat_map(|it| &it.steps)
            .any(builds_collection)
    {
        return Ok(());
    }
    let reads_collection = |step: &Step| {
        matches!(
            step,
            Step::Read {
                value: Value::List(_),
                ..
            }
        )
    };
    let mut operations = history.operations.iter();
    match operations.find(|it| it.outcome == Outcome::Ok && it.steps.iter().any(reads_collection)) {
        Some(operation) => Err(expected(
            operation.line.unwrap_or(1),
            "a read of a register, but it returns a collection; sets and banks are not supported",
        )),
        None => Ok(()),
    }
}

/// Clients of strings and lists report an absent key as empty. That is unambiguous unless an empty value is written.
fn treat_empty_as_absent(history: &mut History, notes: &mut Notes) {
    let writes_empty = |step: &Step| match step {
        Step::Write { value, .. } | Step::Cas { new: value, .. } => value.is_empty(),
        _ => false,
    };
    if history
        .operations
        .iter()
        .flat_map(|it| &it.steps)
        .any(writes_empty)
    {
        return;
    }
    for operation in &mut history.operations {
        for step in &mut operation.steps {
            if let Step::Read { value, .. } = step
                && value.is_empty()
            {
                *value = Value::Nil;
                notes.add(Kind::EmptyRead, operation.line);
            }
        }
    }
}

/// Jepsen's files do not record the initial value, and its tests use either nil or 0. Returns whether no key is ever
/// found absent, and 0 is found in a key before any write of 0 to it has started.
fn begins_at_zero(history: &History) -> bool {
    let mut first_writes: HashMap<&Value, Option<u64>> = HashMap::new();
    let mut reads = Vec::new();
    for operation in &history.operations {
        for step in &operation.steps {
            let (found, written) = match step {
                Step::Read { value, .. } => (Some(value), None),
                Step::Write { value, .. } => (None, Some(value)),
                Step::Cas { expected, new, .. } => (Some(expected), Some(new)),
                _ => return false,
            };
            match found.filter(|_| operation.outcome == Outcome::Ok) {
                Some(Value::Nil) => return false,
                Some(Value::Int(0)) => reads.push((step.key(), operation.end)),
                _ => {}
            }
            // A failed write counts too, so that a read of its value remains a violation.
            if written == Some(&Value::Int(0)) {
                let first = first_writes.entry(step.key()).or_insert(operation.start);
                *first = operation.start.min(*first);
            }
        }
    }
    reads
        .into_iter()
        .any(|(key, end)| first_writes.get(key).is_none_or(|&start| end < start))
}
