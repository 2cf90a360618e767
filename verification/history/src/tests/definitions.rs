//! The levels as their definitions state them: by trying every order of the operations.
//!
//! This code shares nothing with the checkers. It expects the operations of a session in the order of the list.

use std::collections::BTreeMap;

use crate::{History, Level, Operation, Outcome, Step, Value};

pub(super) fn holds(history: &History, level: Level) -> bool {
    let operations: Vec<&Operation> = history
        .operations
        .iter()
        .filter(|it| it.outcome != Outcome::Failed)
        .collect();
    let may_precede = |a: usize, b: usize| match level {
        Level::Linearizable => {
            operations[b].outcome != Outcome::Ok || operations[b].end >= operations[a].start
        }
        _ => !in_session(&operations, b, a),
    };
    let is_valid = |order: &[usize]| match level {
        Level::Linearizable | Level::Sequential => is_legal(&operations, order, &history.initial),
        _ => any_choice(|choose| {
            let reads = reads(&operations, order, &history.initial, choose);
            reads.is_some_and(|it| is_commit_order(&operations, order, &it, level))
        }),
    };
    any_order(&operations, &mut Vec::new(), &may_precede, &is_valid)
}

/// Tries every sequence of all successful operations and some of the others.
fn any_order(
    operations: &[&Operation],
    order: &mut Vec<usize>,
    may_precede: &dyn Fn(usize, usize) -> bool,
    is_valid: &dyn Fn(&[usize]) -> bool,
) -> bool {
    let left: Vec<usize> = (0..operations.len())
        .filter(|it| !order.contains(it))
        .collect();
    if left.iter().all(|&it| operations[it].outcome != Outcome::Ok) && is_valid(order) {
        return true;
    }
    let mut first = left
        .iter()
        .filter(|&&a| left.iter().all(|&b| may_precede(a, b)));
    first.any(|&next| {
        order.push(next);
        let found = any_order(operations, order, may_precede, is_valid);
        order.pop();
        found
    })
}

/// Calls `is_valid` for every sequence of answers to its requests for a number below a bound.
fn any_choice(is_valid: impl Fn(&mut dyn FnMut(usize) -> usize) -> bool) -> bool {
    let mut answers: Vec<(usize, usize)> = Vec::new();
    loop {
        let mut asked = 0;
        let mut choose = |bound| {
            if asked == answers.len() {
                answers.push((0, bound));
            }
            asked += 1;
            answers[asked - 1].0
        };
        if is_valid(&mut choose) {
            return true;
        }
        while answers
            .pop_if(|(answer, bound)| *answer + 1 >= *bound)
            .is_some()
        {}
        match answers.last_mut() {
            Some((answer, _)) => *answer += 1,
            None => return false,
        }
    }
}

fn in_session(operations: &[&Operation], earlier: usize, later: usize) -> bool {
    let (a, b) = (operations[earlier], operations[later]);
    earlier < later && a.session == b.session && a.outcome == Outcome::Ok
}

/// Returns the value that a step leaves behind if it changes the key.
pub(super) fn written(step: &Step, old: &Value) -> Option<Value> {
    match (step, old) {
        (Step::Write { value, .. } | Step::Cas { new: value, .. }, _) => Some(value.clone()),
        (
            Step::Append {
                value: Value::Text(end),
                ..
            },
            Value::Text(old),
        ) => Some(format!("{old}{end}").into()),
        (
            Step::Append {
                value: value @ Value::Text(_),
                ..
            },
            _,
        ) => Some(value.clone()),
        (Step::Append { value, .. }, Value::List(old)) => {
            Some([&old[..], std::slice::from_ref(value)].concat().into())
        }
        (Step::Append { value, .. }, _) => Some(vec![value.clone()].into()),
        _ => None,
    }
}

/// Returns the value that a step has observed.
fn observed<'a>(operation: &Operation, step: &'a Step) -> Option<&'a Value> {
    match step {
        Step::Read { value, .. } if operation.outcome == Outcome::Ok => Some(value),
        Step::Cas { expected, .. } => Some(expected),
        _ => None,
    }
}

fn is_legal(operations: &[&Operation], order: &[usize], initial: &Value) -> bool {
    let mut store = BTreeMap::new();
    order
        .iter()
        .map(|&index| operations[index])
        .all(|operation| {
            operation.steps.iter().all(|step| {
                let value = store.entry(step.key()).or_insert(initial.clone());
                let fits = match step {
                    Step::Mismatch { expected, .. } => {
                        operation.outcome != Outcome::Ok || expected != value
                    }
                    _ => observed(operation, step).is_none_or(|it| it == value),
                };
                *value = written(step, value).unwrap_or(value.clone());
                fits
            })
        })
}

/// A read of another operation's version.
struct Read<'a> {
    reader: usize,
    key: &'a Value,
    /// The operations that made the version: none for the initial one, and several for a list.
    writers: Vec<usize>,
}

/// Returns the reads in program order, or `None` if one matches no version that precedes it. `choose` picks one of
/// the versions that match.
fn reads<'a>(
    operations: &[&'a Operation],
    order: &[usize],
    initial: &Value,
    choose: &mut dyn FnMut(usize) -> usize,
) -> Option<Vec<Read<'a>>> {
    let mut versions: BTreeMap<&Value, Vec<(Value, Vec<usize>)>> = BTreeMap::new();
    let mut reads = Vec::new();
    for &reader in order {
        let operation = operations[reader];
        // The operation's own versions, with the other operations that made them.
        let mut own: BTreeMap<&Value, (Value, Option<Vec<usize>>)> = BTreeMap::new();
        for step in &operation.steps {
            let key = step.key();
            let versions = versions
                .entry(key)
                .or_insert(vec![(initial.clone(), Vec::new())]);
            let fits = |value: &Value| match step {
                Step::Mismatch { expected, .. } => expected != value,
                _ => observed(operation, step) == Some(value),
            };
            let is_refusal =
                matches!(step, Step::Mismatch { .. }) && operation.outcome == Outcome::Ok;
            if is_refusal || observed(operation, step).is_some() {
                let writers = match own.get(key) {
                    Some((value, writers)) => fits(value).then(|| writers.clone())?,
                    None => {
                        let matching: Vec<_> = versions.iter().filter(|it| fits(&it.0)).collect();
                        Some(matching.get(choose(matching.len()))?.1.clone())
                    }
                };
                reads.extend(writers.map(|writers| Read {
                    reader,
                    key,
                    writers,
                }));
            }
            let latest = versions.last().map(|it| (it.0.clone(), Some(it.1.clone())));
            let (old, writers) = own.get(key).cloned().or(latest)?;
            if let Some(new) = written(step, &old) {
                own.insert(
                    key,
                    (new, writers.filter(|_| matches!(step, Step::Append { .. }))),
                );
            }
        }
        for (key, (value, writers)) in own {
            let writers = [writers.unwrap_or_default(), vec![reader]].concat();
            versions.entry(key).or_default().push((value, writers));
        }
    }
    Some(reads)
}

fn is_commit_order(
    operations: &[&Operation],
    order: &[usize],
    reads: &[Read<'_>],
    level: Level,
) -> bool {
    let session = |a, b| in_session(operations, a, b);
    let reads_from = |a: usize, b: usize| {
        reads
            .iter()
            .any(|it| it.reader == b && it.writers.contains(&a))
    };
    let is_committed = |a: usize| operations[a].outcome == Outcome::Ok;
    let depends = |a: usize, b: usize| match level {
        Level::MonotonicWrites => session(a, b),
        _ => order
            .iter()
            .any(|&it| reads_from(a, it) && (session(it, b) || (it == b && is_committed(b)))),
    };
    let causal_past = |reader: usize| {
        let mut past = vec![reader];
        for &earlier in order.iter().rev() {
            if past
                .iter()
                .any(|&it| session(earlier, it) || reads_from(earlier, it))
            {
                past.push(earlier);
            }
        }
        past.split_off(1)
    };
    let position = |index: usize| order.iter().position(|&it| it == index);
    reads.iter().enumerate().all(|(index, read)| {
        let (reader, source) = (read.reader, read.writers.last().copied());
        let earlier = reads[..index]
            .iter()
            .filter(|it| match it.reader == reader {
                true => is_committed(reader),
                false => level != Level::ReadCommitted && session(it.reader, reader),
            });
        let seen: Vec<usize> = earlier.flat_map(|it| it.writers.clone()).collect();
        let is_visible = |writer: usize| match level {
            Level::Causal => causal_past(reader).contains(&writer),
            Level::ReadAtomic => session(writer, reader) || reads_from(writer, reader),
            Level::ReadYourWrites => session(writer, reader),
            Level::ReadCommitted | Level::MonotonicReads => seen.contains(&writer),
            _ => {
                let returns_to_dependency =
                    seen.contains(&writer) && source.is_some_and(|it| depends(it, writer));
                returns_to_dependency || seen.iter().any(|&it| depends(writer, it))
            }
        };
        let writes_key =
            |step: &Step| step.key() == read.key && written(step, &Value::Nil).is_some();
        let mut newer = order
            .iter()
            .filter(|&&it| position(it) > source.and_then(position));
        !newer.any(|&it| operations[it].steps.iter().any(writes_key) && is_visible(it))
    })
}
