//! Parses the disks and messages that a script describes.

use quorate_raft::{Durable, Entry, Index, Log, Message, Part, Payload, Position, Term};
use quorate_scripts::consensus::Op;
use quorate_scripts::parse::{node, number};
use quorate_scripts::{Options, Result};

/// Parses a position: `3@2` is the entry at index 3 with term 2.
fn position(word: &str) -> Result<Position> {
    let parts = word.split_once('@');
    let (index, term) = parts.ok_or_else(|| format!("{word} is no position"))?;
    Ok(Position {
        term: Term(number(term)?),
        index: Index(number(index)?),
    })
}

/// Parses a list of terms, such as `1,1,2`, into no-op entries with those terms.
fn entries(word: &str) -> Result<Vec<Entry<Op>>> {
    let terms = word.split(',').filter(|term| !term.is_empty());
    terms
        .map(|term| {
            Ok(Entry {
                term: Term(number(term)?),
                payload: Payload::Noop,
            })
        })
        .collect()
}

/// Parses a disk, such as `term=6 vote=n2 log=1,1,4`.
pub(super) fn disk(words: &[&str]) -> Result<Durable<Op>> {
    let mut fields = Options::new(words)?;
    let mut log = Log::default();
    log.splice(Index(0), entries(fields.text("log").unwrap_or_default())?);
    let disk = Durable {
        term: Term(fields.number("term", log.last().term.0)?),
        vote: fields.text("vote").map(node).transpose()?,
        log,
        ..Durable::default()
    };
    fields.finish().map(|()| disk)
}

/// Parses a message, which need not obey the protocol. An example is
/// `append term=5 prev=1@1 entries=3,2 commit=0 round=0`.
pub(super) fn message(words: &[&str]) -> Result<Message<Op>> {
    let Some((kind, rest)) = words.split_first() else {
        return Err("which message?".into());
    };
    let fields = Options::new(rest)?;
    let text = |key: &str| fields.clone().text(key).unwrap_or_default();
    let value = |key: &str| fields.clone().number(key, 0);
    let at = |key: &str| {
        fields
            .clone()
            .text(key)
            .map_or(Ok(Position::default()), position)
    };
    let term = Term(value("term")?);
    let round = value("round")?;
    let granted = text("granted") == "yes";
    Ok(match *kind {
        "request-pre-vote" => Message::RequestPreVote {
            term,
            last: at("last")?,
        },
        "pre-voted" => Message::PreVoted { term, granted },
        "request-vote" => Message::RequestVote {
            term,
            last: at("last")?,
        },
        "voted" => Message::Voted { term, granted },
        "append" => Message::Append {
            term,
            prev: at("prev")?,
            entries: entries(text("entries"))?,
            commit: Index(value("commit")?),
            round,
        },
        "appended" => Message::Appended {
            term,
            matched: Index(value("matched")?),
            round,
        },
        "conflicted" => Message::Conflicted {
            term,
            refused: Index(value("refused")?),
            hint: at("hint")?,
            round,
        },
        "install" => Message::Install {
            term,
            part: Box::new(Part {
                at: at("at")?,
                number: value("number")?,
                last: text("last") == "yes",
                data: Vec::new().into(),
            }),
        },
        "hand-over" => Message::HandOver {
            term,
            to: node(text("to"))?,
        },
        "lease" => Message::Lease {
            term,
            number: value("number")?,
        },
        "promised" => Message::Promised {
            term,
            number: value("number")?,
        },
        other => return Err(format!("{other} is no message").into()),
    })
}
