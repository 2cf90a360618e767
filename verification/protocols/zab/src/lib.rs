//! ZAB in the model checker and the simulator.
//!
//! The clients and the properties of a replicated log are those of [`quorate_verify_consensus`]. This crate adds the
//! properties of the ZAB paper, which [`quorate_zab::invariants::History`] checks in every step, and the bounds.
//!
//! Establishing a leader takes about ten steps, so three epochs from empty disks are out of reach. The configurations
//! about synchronization therefore begin with [disks](Disks) that two earlier epochs have left behind.
//!
//! The safety searches have at most three nodes and three new epochs. In many, a node takes no event while its disk
//! syncs; reports print that bound as `events during a sync`. Only groups of more than three wait briefly for a better
//! candidate, so that wait is simulated but not searched.

mod disks;
#[cfg(feature = "entry")]
mod entry;
pub mod liveness;
#[cfg(feature = "entry")]
mod playground;
#[cfg(feature = "refinement")]
mod refinement;
mod safety;
mod scopes;
pub mod simulation;

pub use disks::Disks;
#[cfg(feature = "entry")]
pub use entry::ENTRY;
#[cfg(feature = "entry")]
#[doc(hidden)]
pub use playground::playground;
pub use safety::ZabLimits;
pub use scopes::scope;

use quorate_model::Field;
use quorate_replicated::{Consensus, Entry, Index, StateMachine};
use quorate_verify_consensus::{Digits, Inspect};
use quorate_zab::{Durable, Role, Zab, Zxid, notation};

/// The access of the shared checks to ZAB's log and disk.
pub struct ZabProtocol;

impl<S: StateMachine> Inspect<S> for ZabProtocol {
    type Machine = Zab<S>;
    type Entry = Entry<S::Command>;

    const HAS_DURABLE_OUTPUTS: bool = true;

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
    ("e2", "epoch 2; outputs call it a term and write t2"),
    (
        "e2:3",
        "a zxid: epoch 2, counter 3; the counter is also the log index, which outputs write i3",
    ),
    ("accepted e3", "the node ignores leaders of epochs before 3"),
    (
        "accepted e3 for n1",
        "the node has also promised epoch 3 to n1",
    ),
    (
        "current e2",
        "the node was last synchronized by the leader of epoch 2",
    ),
    (
        "e2:3 append 7",
        "transaction e2:3, which appends the digit 7 to a replicated number; s1000#0=7 in links and files",
    ),
    ("commit 3", "the transactions up to counter 3 are committed"),
    (
        "round 0",
        "a counter with which the leader confirms its leadership for reads",
    ),
    (
        "append 2 → 12",
        "a client's request, and its answer: the number so far",
    ),
];

fn role<S: StateMachine>(zab: &Zab<S>) -> String {
    match (zab.role(), zab.leading()) {
        (_, Some(leader)) => format!("leads ({:?})", leader.phase()).to_lowercase(),
        (Role::Following { leader, .. }, _) => format!("follows {leader}"),
        _ => "looking".to_owned(),
    }
}

/// The columns of a node in the explorer.
fn columns(zab: &Zab<Digits>) -> Vec<Field> {
    let (epochs, log) = (zab.epochs(), zab.log());
    let history = (log.base().index.0 + 1..)
        .zip(log.entries())
        .map(|(counter, entry)| {
            // The debug output of an entry begins with its term, which ZAB calls an epoch.
            let (text, zxid) = (format!("{entry:?}"), log.position(Index(counter)));
            let command = text.split_once(':').map_or(&*text, |(_, command)| command);
            Field::new(
                &counter.to_string(),
                &format!("{} {command}", notation::zxid(zxid)),
            )
        });
    let delivered = notation::zxid(log.position(zab.commit()));
    let mut columns = vec![
        Field::new("role", &role(zab)),
        Field::new(
            "accepted epoch",
            &notation::epoch(epochs.accepted).to_string(),
        ),
        Field::new(
            "current epoch",
            &notation::epoch(epochs.current).to_string(),
        ),
        Field::new("delivered", &delivered.to_string()),
        Field::list("history", history.collect()),
    ];
    let snapshot = zab.snapshot().map(|snapshot| notation::zxid(snapshot.at));
    columns.extend(snapshot.map(|last| Field::new("snapshot up to", &last.to_string())));
    columns
}

/// A node in one line.
fn display<S: StateMachine>(zab: &Zab<S>) -> String {
    let role = role(zab);
    let (epochs, log) = (zab.epochs(), zab.log());
    format!(
        "{role} · accepted {} · current {} · {} · delivered {}",
        notation::epoch(epochs.accepted),
        notation::epoch(epochs.current),
        notation::history(log),
        notation::zxid(log.position(zab.commit())),
    )
}
