//! The invariants that the model and the simulation share.

use crate::events::Entry;
use crate::history::History;
use crate::member::Ordering;
use crate::store::Store;
use quorate_machine::majority;
use quorate_replicated::{Index, Payload};

pub(crate) const ONCE: &str = "each command is applied once";
pub(crate) const EQUAL: &str = "a store equals the committed commands through its index";
pub(crate) const AGREEMENT: &str = "state-machine safety";
pub(crate) const MARKER: &str = "on every disk the store reaches the marker, unless it was lost";
pub(crate) const DURABLE: &str = "a committed command is in the log or durable store of a quorum";
pub(crate) const SILENT: &str =
    "a member whose store lacks its marker does not vote or acknowledge";
pub(crate) const STEADY: &str = "a retry gets the first answer";
pub(crate) const LINEARIZABLE: &str = "clients see a linearizable history";

/// The name of a violated property, and the reason.
pub(crate) type Violated = (&'static str, String);

pub(crate) fn require(
    holds: bool,
    property: &'static str,
    reason: impl FnOnce() -> String,
) -> Result<(), Violated> {
    if holds {
        Ok(())
    } else {
        Err((property, reason()))
    }
}

/// Checks the store of the member at position `node`.
pub(crate) fn check_store(history: &History, node: usize, store: &Store) -> Result<(), Violated> {
    let committed = history.through(store.notes.applied());
    let expected = || committed.iter().map(|entry| entry.number);
    if expected().eq(store.list.iter().copied()) {
        return Ok(());
    }
    let list = &store.list;
    let has_repeats = (0..list.len()).any(|at| list[..at].contains(&list[at]));
    let expected = Vec::from_iter(expected());
    let reason = format!("n{} has {store:?} instead of {expected:?}", node + 1);
    Err((if has_repeats { ONCE } else { EQUAL }, reason))
}

/// `logs` has the log's disk of every member.
pub(crate) fn check_markers<M: Ordering>(
    history: &History,
    logs: &[&M::Durable],
) -> Result<(), Violated> {
    let mut disks = (1..).zip(logs).zip(&history.stores);
    disks.try_for_each(|((id, log), store)| {
        let (marker, index) = (M::marker(log), store.durable_index());
        require(marker <= index.max(store.lost_through), MARKER, || {
            format!(
                "the log of n{id} begins after {marker}, but its store is durable up to {index}"
            )
        })
    })
}

/// A member that has lost a command counts as long as another member has it, because it fetches the command before it
/// votes again.
pub(crate) fn check_durable<M: Ordering>(
    history: &History,
    logs: &[&M::Durable],
) -> Result<(), Violated> {
    let quorum = majority(logs.len());
    let is_on_a_quorum = |entry: &&Entry| {
        let (mut holders, mut losers) = (0, 0);
        for (log, store) in logs.iter().zip(&history.stores) {
            let is_logged = matches!(
                M::stored(log, entry.index),
                Some(Payload::Write { command, .. }) if *command == entry.number
            );
            if is_logged || store.durable_index() >= entry.index {
                holders += 1;
            } else if store.lost_through >= entry.index {
                losers += 1;
            }
        }
        holders > 0 && holders + losers >= quorum
    };
    let everywhere = history.stores.iter().map(|store| store.durable_index());
    let everywhere = history.through(everywhere.min().unwrap_or(Index(0))).len();
    let mut others = history.committed[everywhere..].iter();
    match others.find(|entry| !is_on_a_quorum(entry)) {
        None => Ok(()),
        Some(entry) => Err((DURABLE, format!("{entry:?} is on too few disks"))),
    }
}
