//! Short text forms of epochs, zxids and transactions, for counterexamples, the explorer and scripts.
//!
//! These types are shared with Raft, and their own `Debug` output shows terms and indexes.

use crate::{Epoch, Zxid};
use quorate_replicated::{Entry, Index, Log, Part, Payload};
use std::fmt::{self, Debug, Display};

/// Formats epoch 2 as `e2`.
pub fn epoch(epoch: Epoch) -> impl Display {
    fmt::from_fn(move |f| write!(f, "e{}", epoch.0))
}

/// Formats the zxid with epoch 2 and counter 3 as `e2:3`.
pub fn zxid(zxid: Zxid) -> impl Display {
    fmt::from_fn(move |f| write!(f, "{}:{}", epoch(zxid.term), zxid.index.0))
}

/// Formats a history as a list of its snapshot, if it has one, and its transactions with their zxids.
pub fn history<C: Clone + Debug + Eq>(log: &Log<C>) -> impl Display {
    fmt::from_fn(move |f| {
        let (base, mut list) = (log.base(), f.debug_list());
        if base != Zxid::default() {
            list.entry(&format_args!("snapshot to {}", zxid(base)));
        }
        list.entries(numbered(base.index, log.entries())).finish()
    })
}

/// Formats the transactions that follow the counter `after` as a list.
pub(crate) fn transactions<C: Debug>(after: Index, entries: &[Entry<C>]) -> impl Display {
    fmt::from_fn(move |f| {
        let entries = numbered(after, entries.iter());
        f.debug_list().entries(entries).finish()
    })
}

pub(crate) fn part(part: &Part) -> impl Display {
    let last = if part.last { ", the last" } else { "" };
    fmt::from_fn(move |f| write!(f, "part {} of {}{last}", part.number, zxid(part.at)))
}

fn numbered<'a, C: Debug + 'a>(
    after: Index,
    entries: impl Iterator<Item = &'a Entry<C>>,
) -> impl Iterator<Item = impl Debug> {
    entries.enumerate().map(move |(offset, entry)| {
        // `after` may come from a damaged message.
        let (term, index) = (entry.term, Index(after.0.saturating_add(offset as u64 + 1)));
        fmt::from_fn(move |f| {
            write!(f, "{} ", zxid(Zxid { term, index }))?;
            match &entry.payload {
                Payload::Open { nonce, limit } => write!(f, "open({nonce}, limit {limit})"),
                Payload::Write {
                    session,
                    sequence,
                    command,
                } => write!(f, "{session}#{sequence}={command:?}"),
                Payload::Noop => f.write_str("noop"),
                Payload::Members(members) => write!(f, "members {members:?}"),
            }
        })
    })
}
