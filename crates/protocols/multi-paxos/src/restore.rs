//! Recovery of a member that has lost its disk.
//!
//! - **The promise.** A ballot is durable at its owner before any member promises it. So the highest promise of the other
//!   members is at least as high as every promise that the lost disk has backed.
//! - **The votes.** A value that was chosen with the lost vote is on another disk too, and every higher ballot has the
//!   same value in that slot. So the member takes over the vote of the highest ballot in each slot. Slots are matched
//!   by number, because the members' snapshots end at different slots.

use crate::slots::all_runs;
use crate::snapshot::checkpoint;
use crate::{Ballot, Durable, Record, Slots};
use quorate_replicated::{Config, Index, StateMachine};

/// See [`Machine::restore`](quorate_machine::Machine::restore).
pub(crate) fn records<S: StateMachine>(
    config: &Config<S>,
    durable: &Durable<S::Command>,
    peer: &Durable<S::Command>,
) -> Vec<Record<S::Command>> {
    let ballot = durable.promised.max(peer.promised);
    let chosen = durable.chosen.max(peer.chosen);
    let base = durable.slots.base().max(peer.slots.base());
    let mut slots = durable.slots.clone();
    for run in all_runs(config, &peer.slots, base) {
        slots.merge(run);
    }
    let is_known = (ballot, chosen) == (durable.promised, durable.chosen) && slots == durable.slots;
    let records = rewritten(config, ballot, chosen, &slots, base);
    match &peer.saved.snapshot {
        Some(snapshot) if base > durable.slots.base() => checkpoint(snapshot, records.into_iter()),
        _ if is_known => Vec::new(),
        _ => records,
    }
}

/// The records of a promise and of the votes after `after`, for a member that is not running.
///
/// They may be written in several steps, so a later gap can hide some of them. The [repair](crate::repair) takes the
/// ballot that follows a gap as a bound on the gap, and the chosen prefix before a gap as complete. So the ballots
/// ascend, and the promise with the chosen prefix comes last.
pub(crate) fn rewritten<S: StateMachine>(
    config: &Config<S>,
    ballot: Ballot,
    chosen: Index,
    slots: &Slots<S::Command>,
    after: Index,
) -> Vec<Record<S::Command>> {
    let mut runs = all_runs(config, slots, after);
    runs.sort_by_key(|run| run.ballot);
    let votes = runs.into_iter().map(|run| Record::Accepted {
        run,
        chosen: Index(0),
    });
    votes.chain([Record::Promised { ballot, chosen }]).collect()
}
