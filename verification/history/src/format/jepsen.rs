//! Jepsen's histories: events in which a process invokes an operation, or completes it as `ok`, `fail` or `info`.
//!
//! As in Knossos and Elle, `fail` means only that the operation had no effect.

pub(super) mod events;
mod order;
mod steps;

use std::collections::HashMap;

use super::datum::Datum;
use super::note::{Kind, Notes};
use super::reading::Draft;
use super::{Keys, Order, ParseError, expected};
use crate::{History, Operation, Outcome, Step, Value};
use events::Event;
use steps::{is_supported, is_transaction, steps};

/// The index of an operation that has not completed, and its invocation.
type Pending<'a> = (usize, &'a Event);

/// Returns a history for each place of the keys and each order of the events that the file and the options allow.
pub(super) fn readings(events: &[Event], empty: &Draft) -> Result<Vec<Draft>, ParseError> {
    let places = (empty.options.keys).map_or_else(|| steps::candidates(events), |it| vec![it]);
    let (mut drafts, mut first_error) = (Vec::new(), None);
    for keys in places {
        match orders(events, keys, empty) {
            Ok(more) => drafts.extend(more),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    match first_error {
        Some(error) if drafts.is_empty() => Err(error),
        _ => Ok(drafts),
    }
}

/// Returns a history for each order in which the events pair up.
///
/// Lines in which they do not pair up are merely unsorted. Times or indices in which they do not pair up are a sign of
/// damage, such as two joined logs that use the same process, so the remaining histories get a note.
fn orders(events: &[Event], keys: Keys, empty: &Draft) -> Result<Vec<Draft>, ParseError> {
    let orders = (empty.options.order).map_or_else(|| order::candidates(events), |it| vec![it]);
    let read = |&order: &Order| {
        let mut draft = empty.clone();
        (draft.options.order, draft.options.keys) = (Some(order), Some(keys));
        draft.history = history(&order::sort(events, order)?, keys, &mut draft.notes)?;
        refuse_collections(events, &draft.history)?;
        Ok(draft)
    };
    let results: Vec<Result<Draft, ParseError>> = orders.iter().map(read).collect();
    let gaps = |result: &Result<Draft, _>| result.as_ref().map_or(usize::MAX, |it| it.notes.gaps());
    let fewest = results.iter().map(gaps).min();
    let (mut drafts, mut is_contradicted) = (Vec::<Draft>::new(), false);
    for (order, result) in orders.into_iter().zip(results) {
        if Some(gaps(&result)) == fewest {
            let draft = result?;
            if drafts.iter().all(|it| it.history != draft.history) {
                drafts.push(draft);
            }
        } else {
            is_contradicted |= order != Order::Lines;
        }
    }
    for draft in drafts.iter_mut().filter(|_| is_contradicted) {
        draft.notes.add(Kind::Disordered, None);
    }
    Ok(drafts)
}

/// Pairs invocations with completions.
fn history(events: &[(u64, &Event)], keys: Keys, notes: &mut Notes) -> Result<History, ParseError> {
    let is_timed = events.iter().any(|(_, event)| event.outcome.is_none());
    let mut history = History::new();
    // For each process, its operation without a completion, and the time after its last completion.
    let mut processes: HashMap<&Value, (Option<Pending<'_>>, u64)> = HashMap::new();
    for &(time, event) in events {
        let (pending, idle_since) = processes.entry(&event.process).or_default();
        let mut begin = |start| {
            let operation = Operation::new(event.process.clone(), steps(event, keys)?).unknown();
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
            (Some(Outcome::Unknown), None) if is_remark(event) => {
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
                (begin(time.min(*idle_since))?, outcome, None)
            }
        };
        *idle_since = time + 1;
        let operation = &mut history.operations[index];
        operation.outcome = outcome;
        operation.end = (is_timed && outcome != Outcome::Unknown).then_some(time);
        if let Some(invocation) = invocation {
            complete(operation, invocation, event, keys)?;
        }
    }
    for (_, invocation) in processes.into_values().filter_map(|(pending, _)| pending) {
        notes.add(Kind::Unfinished, Some(invocation.line));
    }
    Ok(history)
}

fn is_remark(event: &Event) -> bool {
    let accesses_store = is_supported(event.function()) || is_transaction(&event.value);
    !matches!(event.process, Value::Int(_)) && !accesses_store
}

/// Takes the results of reads from the completion, which must otherwise agree with the invocation.
fn complete(
    operation: &mut Operation,
    invocation: &Event,
    completion: &Event,
    keys: Keys,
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
    let steps = steps(completion, keys)?;
    // The invocation of a read may leave out the pair that has its key.
    let is_key_known = keys != Keys::Value || invocation.value != Datum::Nil;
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

/// Workloads of sets and banks also have the operation `read`. Taking them for registers or lists would give a false
/// violation.
fn refuse_collections(events: &[Event], history: &History) -> Result<(), ParseError> {
    let is_list = |value: &Value| matches!(value, Value::List(_));
    let writes_list = history.steps().any(|it| it.written().is_some_and(is_list));
    if history.has_appends() {
        let mut results = events.iter().filter(|it| it.outcome == Some(Outcome::Ok));
        let appends_list =
            |step: &Step| matches!(step, Step::Append { value, .. } if is_list(value));
        return match results.find(|it| it.value.contains_set()) {
            Some(event) if !writes_list && !history.steps().any(appends_list) => Err(expected(
                event.line,
                "a list in the order of its appends; sets are not supported",
            )),
            _ => Ok(()),
        };
    }
    if writes_list || events.iter().any(|event| is_transaction(&event.value)) {
        return Ok(());
    }
    let reads_collection = |step: &Step| matches!(step, Step::Read { value, .. } if is_list(value) && !value.is_empty());
    let mut operations = history.operations.iter();
    match operations.find(|it| it.outcome == Outcome::Ok && it.steps.iter().any(reads_collection)) {
        Some(operation) => Err(expected(
            operation.line.unwrap_or(1),
            "a read of a register, but it returns a collection; sets and banks are not supported",
        )),
        None => Ok(()),
    }
}
