//! The JSON and text formats of the checker dbcop. Neither has times, and sessions are numbered from 1.

use super::datum::{Datum, Parser, Syntax};
use super::{ParseError, expected};
use crate::{History, Operation, Outcome, Step, Value};

fn transaction(session: usize, steps: Vec<Step>, is_committed: bool) -> Operation {
    Operation {
        outcome: if is_committed {
            Outcome::Ok
        } else {
            Outcome::Failed
        },
        ..Operation::new(session, steps)
    }
}

/// Reads an array of sessions, which may be the field `data` of an object.
pub(super) fn parse_json(text: &str) -> Result<History, ParseError> {
    let file = Parser::new(text, Syntax::Json).only()?;
    file.require_distinct_fields(1)?;
    let sessions = file.field("data").unwrap_or(&file);
    json_sessions(sessions).ok_or(expected(
        1,
        r#"arrays of transactions such as {"events": [{"Read": {"variable": 0, "version": 1}}], "committed": true}"#,
    ))
}

fn json_sessions(sessions: &Datum) -> Option<History> {
    let mut history = History::new();
    for (session, transactions) in (1..).zip(sessions.list()?) {
        for fields in transactions.list()? {
            fields.require_distinct_fields(1).ok()?;
            let &Datum::Bool(is_committed) = fields.field("committed")? else {
                return None;
            };
            let steps = fields.field("events")?.list()?.iter().map(json_step);
            history.push(transaction(
                session,
                steps.collect::<Option<_>>()?,
                is_committed,
            ));
        }
    }
    Some(history)
}

fn json_step(event: &Datum) -> Option<Step> {
    if !matches!(event, Datum::Map(fields) if fields.len() == 1) {
        return None;
    }
    let read = event.field("Read");
    let access = read.or(event.field("Write"))?;
    access.require_distinct_fields(1).ok()?;
    let key = access.field("variable")?.to_value();
    let value = access.field("version")?.to_value();
    Some(match read {
        Some(_) => Step::read(key, value),
        None => Step::write(key, value),
    })
}

/// Returns the lines with content, without their comments.
fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = text
        .lines()
        .map(|line| line.split_once("//").map_or(line, |it| it.0).trim());
    (1..).zip(lines).filter(|(_, line)| !line.is_empty())
}

pub(super) fn is_text(text: &str) -> bool {
    let first = lines(text)
        .next()
        .and_then(|(_, line)| line.strip_prefix('['));
    let word = first.and_then(|it| it.trim_start().split([' ', '\t', ']']).next());
    word.and_then(text_step).is_some()
}

pub(super) fn parse_text(text: &str) -> Result<History, ParseError> {
    let (mut history, mut session) = (History::new(), 1);
    for (line, mut rest) in lines(text) {
        if rest.bytes().all(|byte| byte == b'-') {
            session += 1;
            continue;
        }
        let malformed = || expected(line, "a transaction such as `[x:=1 y==2 z==?]`");
        while !rest.is_empty() {
            let parts = rest.strip_prefix('[').and_then(|it| it.split_once(']'));
            let (events, after) = parts.ok_or_else(malformed)?;
            let steps: Option<_> = events.split_whitespace().map(text_step).collect();
            history.push(Operation {
                line: Some(line),
                ..transaction(
                    session,
                    steps.ok_or_else(malformed)?,
                    !after.starts_with('!'),
                )
            });
            rest = after.strip_prefix('!').unwrap_or(after).trim_start();
        }
    }
    Ok(history)
}

fn text_step(word: &str) -> Option<Step> {
    let (key, rest) = word.split_at(word.find(|c: char| !c.is_alphanumeric() && c != '_')?);
    Some(match rest.split_at_checked(2)? {
        ("==", "?") => Step::read(key, Value::Nil),
        ("==", version) => Step::read(key, version.parse::<u64>().ok()?),
        (":=", version) => Step::write(key, version.parse::<u64>().ok()?),
        _ => return None,
    })
}
