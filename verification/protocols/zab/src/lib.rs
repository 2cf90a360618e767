//! ZAB in the model checker and the simulator.
//!
//! The clients and the properties of a replicated log are those of [`quorate_verify_consensus`]. This crate adds the
//! properties of the ZAB paper, which [`quorate_zab::invariants::History`] checks in every step, and the bounds.
//!
//! Establishing a leader takes about ten steps, so three epochs from empty disks are out of reach. The configurations
//! about synchronization therefore begin with [disks](Disks) that two earlier epochs have left behind.

mod disks;
#[cfg(feature = "entry")]
mod entry;
pub mod liveness;
#[cfg(feature = "refinement")]
mod refinement;
mod safety;
mod scopes;
pub mod simulation;

pub use disks::Disks;
#[cfg(feature = "entry")]
pub use entry::ENTRY;
pub use safety::ZabLimits;
pub use scopes::scope;

use quorate_replicated::{Consensus, Entry, Index, StateMachine};
use quorate_verify_consensus::Inspect;
use quorate_zab::{Durable, Role, Zab, Zxid};

/// The access of the shared checks to ZAB's log and disk.
pub struct ZabProtocol;

impl<S: StateMachine> Inspect<S> for ZabProtocol {
    type Machine = Zab<S>;
    type Entry = Entry<S::Command>;

    fn committed(zab: &Zab<S>, index: Index) -> Option<Self::Entry> {
        zab.log().get(index).cloned()
    }

    fn stores(disk: &Durable<S::Command>, index: Index, entry: &Self::Entry) -> bool {
        let term = entry.term;
        let is_equal = disk.log.get(index).is_none_or(|stored| stored == entry);
        disk.log.contains(Zxid { term, index }) && is_equal
    }

    fn matches_disk(zab: &Zab<S>, disk: &Durable<S::Command>) -> bool {
        (zab.epochs(), zab.log()) == (disk.epochs, &disk.log)
            && zab.snapshot() == disk.saved.snapshot.as_ref()
    }
}

/// Examples of the notation in [`display`] and in messages, for the explorer's legend.
const NOTATION: &[(&str, &str)] = &[
    ("t2", "epoch 2"),
    ("i3@t2", "a zxid: the transaction at index 3, from epoch 2"),
    ("accepted t3", "the node ignores leaders before epoch 3"),
    ("current t2", "the leader of epoch 2 synchronized it last"),
    ("t2:s1000#0=1", "epoch 2: session 1000 appends the digit 1"),
];

/// A node in one line.
fn display<S: StateMachine>(zab: &Zab<S>) -> String {
    let role = match (zab.role(), zab.leading()) {
        (_, Some(leader)) => format!("leads ({:?})", leader.phase()).to_lowercase(),
        (Role::Following { leader, .. }, _) => format!("follows {leader}"),
        _ => "looking".to_owned(),
    };
    let (epochs, log, commit) = (zab.epochs(), zab.log(), zab.commit());
    let (accepted, current) = (epochs.accepted, epochs.current);
    format!("{role} · accepted {accepted} · current {current} · {log:?} · commit {commit}")
}
