//! The text formats of the checkers AWDIT and Plume. Neither has times.

use std::collections::HashMap;

use super::{ParseError, expected};
use crate::{History, Operation, Step, Value};

fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..)
        .zip(text.lines().map(str::trim))
        .filter(|(_, line)| !line.is_empty())
}

fn value(word: &str) -> Value {
    word.trim()
        .parse()
        .map_or_else(|_| word.trim().into(), Value::Int)
}

fn step(kind: &str, key: &str, content: &str) -> Option<Step> {
    match kind {
        "r" => Some(Step::read(value(key), value(content))),
        "w" => Some(Step::write(value(key), value(content))),
        _ => None,
    }
}

fn begin(history: &mut History, session: Value, line: usize) -> usize {
    history.push(Operation {
        line: Some(line),
        ..Operation::new(session, [])
    });
    history.operations.len() - 1
}

pub(super) fn parse_awdit(text: &str) -> Result<History, ParseError> {
    let (mut history, mut session, mut current) = (History::new(), 0_usize, None);
    for (line, text) in lines(text) {
        let ends_session = text.bytes().all(|byte| byte == b'=');
        if ends_session || text.bytes().all(|byte| byte == b'-') {
            session += usize::from(ends_session);
            current = None;
            continue;
        }
        let step = match text.split_whitespace().collect::<Vec<_>>()[..] {
            [kind, key, content] => step(kind, key, content),
            _ => None,
        };
        let step = step.ok_or(expected(
            line,
            "`r KEY VALUE`, `w KEY VALUE`, `-----` or `=====`",
        ))?;
        let index = *current.get_or_insert_with(|| begin(&mut history, session.into(), line));
        history.operations[index].steps.push(step);
    }
    Ok(history)
}

/// Keys begin at 0 unless the history writes 0 itself, and transaction -1 holds the aborted writes.
pub(super) fn parse_plume(text: &str) -> Result<History, ParseError> {
    let (mut history, mut transactions) = (History::new(), HashMap::new());
    for (line, text) in lines(text) {
        let call = text.strip_suffix(')').and_then(|it| it.split_once('('));
        let parts =
            call.and_then(
                |(kind, arguments)| match arguments.split(',').collect::<Vec<_>>()[..] {
                    [key, content, session, id] => {
                        Some((step(kind, key, content)?, value(session), value(id)))
                    }
                    _ => None,
                },
            );
        let (step, session, id) = parts.ok_or(expected(
            line,
            "`r(KEY,VALUE,SESSION,TRANSACTION)` or `w(...)`",
        ))?;
        if id == Value::Int(-1) {
            history.push(Operation {
                line: Some(line),
                ..Operation::new(session, [step]).failed()
            });
            continue;
        }
        let index = transactions.entry((session.clone(), id));
        let index = *index.or_insert_with(|| begin(&mut history, session, line));
        history.operations[index].steps.push(step);
    }
    if !history
        .steps()
        .any(|it| it.written() == Some(&Value::Int(0)))
    {
        history.initial = Value::Int(0);
    }
    Ok(history)
}
