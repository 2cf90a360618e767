//! Finds out which parts of a [`State`](crate::State) a function of a protocol reads.
//!
//! A property is a function of the state. If it has not read the network, it has the same result for every other network,
//! and an engine need not evaluate it again. The public accessors of a state `note` what they return. A property that
//! this crate defines must therefore use them, and not the fields.

use std::cell::Cell;
use std::ops::BitOr;
use std::sync::atomic::{AtomicU64, Ordering};

/// A set of parts of a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reads(u8);

impl Reads {
    /// No part.
    pub const NONE: Reads = Reads(0);
    /// The nodes, and the counts of faults.
    pub const NODES: Reads = Reads(1);
    /// The messages in flight.
    pub const NETWORK: Reads = Reads(2);
    /// The clients.
    pub const CLIENTS: Reads = Reads(4);
    /// Only the nodes' disks, which change far less often than the nodes.
    pub const DISKS: Reads = Reads(8);
    /// The whole state.
    pub const ALL: Reads = Reads(15);

    /// Whether both sets have a part in common.
    #[inline]
    pub fn overlaps(self, other: Reads) -> bool {
        self.0 & other.0 != 0
    }
}

impl BitOr for Reads {
    type Output = Reads;

    #[inline]
    fn bitor(self, other: Reads) -> Reads {
        Reads(self.0 | other.0)
    }
}

thread_local! {
    /// The parts that this thread has read in the current call of [`track`]; `None` if it has neither called that
    /// nor [`mark_searching`].
    static NOTED: Cell<Option<Reads>> = const { Cell::new(None) };
}

/// A thread that does not track its reads makes this odd, and [`track`] makes it even again. A function may hand the state
/// to such a thread, so it counts as having read everything if this number changes while it runs.
static UNTRACKED: AtomicU64 = AtomicU64::new(0);

#[inline]
pub(crate) fn note(part: Reads) {
    // `LocalKey::set` is not inlined, and this runs for each access to a state.
    NOTED.with(|cell| match cell.get() {
        Some(noted) => cell.set(Some(noted | part)),
        None if UNTRACKED.load(Ordering::Relaxed) & 1 == 0 => {
            UNTRACKED.fetch_or(1, Ordering::Relaxed);
        }
        None => {}
    });
}

/// Notes that this thread has states of its own, so its reads are not those of another thread's function.
#[inline]
pub(crate) fn mark_searching() {
    NOTED.with(|cell| cell.set(cell.get().or(Some(Reads::NONE))));
}

/// Calls `function`, and returns its result with at least the parts that it has read. Calls can be nested.
#[inline]
pub fn track<R>(function: impl FnOnce() -> R) -> (R, Reads) {
    let outer = NOTED.replace(Some(Reads::NONE)).unwrap_or(Reads::NONE);
    let make_even = |count: u64| (count & 1 == 1).then_some(count + 1);
    let before = UNTRACKED.fetch_update(Ordering::Relaxed, Ordering::Relaxed, make_even);
    let before = before.map_or_else(|even| even, |odd| odd + 1);
    let result = function();
    let is_tracked = UNTRACKED.load(Ordering::Relaxed) == before;
    let reads = NOTED.get().filter(|_| is_tracked).unwrap_or(Reads::ALL);
    NOTED.with(|cell| cell.set(Some(outer | reads)));
    (result, reads)
}

/// [`track`] for a search, which asks only whether `function` may have read the network.
#[inline]
pub(crate) fn track_network<R>(function: impl FnOnce() -> R) -> (R, bool) {
    let (result, reads) = track(function);
    (result, reads.overlaps(Reads::NETWORK))
}

thread_local! {
    /// Whether this thread has compared a value by its debug output in the current call of [`track_debug`].
    static USED_DEBUG: Cell<bool> = const { Cell::new(false) };
}

/// Notes that a value is compared or hashed by its debug output, so that a search names that assumption.
#[doc(hidden)]
pub fn note_debug_comparison() {
    USED_DEBUG.set(true);
}

/// Calls `function`, and returns its result with whether it has called [`note_debug_comparison`].
pub(crate) fn track_debug<R>(function: impl FnOnce() -> R) -> (R, bool) {
    let outer = USED_DEBUG.replace(false);
    let result = function();
    (result, USED_DEBUG.replace(outer || USED_DEBUG.get()))
}

thread_local! {
    /// Whether this thread has accessed the host of a running node in the current call of [`track_hosts`].
    static READ_HOST: Cell<bool> = const { Cell::new(false) };
}

#[inline]
pub(crate) fn note_host() {
    READ_HOST.with(|cell| cell.set(true));
}

/// Calls `function`, and returns its result with whether it may have read a machine. Calls cannot be nested.
pub(crate) fn track_hosts<R>(function: impl FnOnce() -> R) -> (R, bool) {
    READ_HOST.set(false);
    (function(), READ_HOST.get())
}

/// The ways in which a test of linearizability has paired answers with requests, as bits. The first says that an answer went
/// to a request to another node.
pub(crate) const PAIRED_ACROSS_NODES: u8 = 1;
/// An answer has fitted several open requests, and its node was needed to choose one.
pub(crate) const PAIRED_BY_NODE: u8 = 2;
/// Nodes cannot tell requests apart in a protocol that answers at other nodes, so both bits together mean ambiguity.
pub(crate) const AMBIGUOUS: u8 = PAIRED_ACROSS_NODES | PAIRED_BY_NODE;

thread_local! {
    /// The pairings of this thread in the current call of [`track_pairings`].
    static PAIRINGS: Cell<u8> = const { Cell::new(0) };
}

pub(crate) fn note_pairings(bits: u8) {
    note(Reads::CLIENTS);
    PAIRINGS.set(PAIRINGS.get() | bits);
}

/// Calls `function`, and returns its result with the pairings that it has noted. Calls cannot be nested.
#[inline]
pub(crate) fn track_pairings<R>(function: impl FnOnce() -> R) -> (R, u8) {
    PAIRINGS.with(|cell| cell.set(0));
    let result = function();
    (result, PAIRINGS.with(Cell::get))
}

/// The ways in which a function has used a history.
#[derive(Clone, Copy, Debug, Default)]
pub struct HistoryUse {
    /// Whether it has read the order of requests and outputs, or the numbers of clients.
    pub reads_order: bool,
    /// Whether a test of linearizability has reached its limit.
    pub gave_up: bool,
}

thread_local! {
    static READS_ORDER: Cell<bool> = const { Cell::new(false) };
    static GAVE_UP: Cell<bool> = const { Cell::new(false) };
}

#[inline]
pub(crate) fn note_order() {
    // The flag of another thread would be lost, but its read is noticed.
    note(Reads::CLIENTS);
    READS_ORDER.with(|cell| cell.set(true));
}

/// The reason why a test of linearizability has no result.
pub(crate) const TOO_MANY_ORDERS: &str = "no order of the requests was found that explains their answers, but there are too many to try all; \
     use fewer requests or distinct values, and `History::check_linearizable_hashed`";

pub(crate) fn note_giving_up() {
    note(Reads::CLIENTS);
    GAVE_UP.set(true);
}

/// Calls `function`, and returns its result with its use of histories on this thread. Calls cannot be nested.
pub fn track_history<R>(function: impl FnOnce() -> R) -> (R, HistoryUse) {
    READS_ORDER.set(false);
    GAVE_UP.set(false);
    let result = function();
    let used = HistoryUse {
        reads_order: READS_ORDER.get(),
        gave_up: GAVE_UP.get(),
    };
    (result, used)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_of_nested_calls_and_of_other_threads_count() {
        let ((), outer) = track(|| {
            note(Reads::CLIENTS);
            track(|| note(Reads::NETWORK));
        });
        assert!(outer.overlaps(Reads::CLIENTS) && outer.overlaps(Reads::NETWORK));
        for _ in 0..2 {
            let (_, reads) = track(|| std::thread::spawn(|| note(Reads::NETWORK)).join());
            assert!(reads.overlaps(Reads::NETWORK));
        }
    }
}
