//! How the checks read an implementation's machine and disk.

use quorate_machine::{Host, Machine, Promise, Value};
use quorate_replicated::{Consensus, Index, Members, Output, Payload, RoleName, StateMachine};

/// Access to the log and the disk of a consensus protocol that replicates `S`.
///
/// Implement it for a marker type, so that the machine's own crate need not depend on the checker.
pub trait Inspect<S: StateMachine>: 'static {
    /// The machine, the same that runs in production.
    type Machine: Consensus<S>;

    /// The value that the nodes agree on for one index. It must be equal on all nodes, so it cannot contain anything that
    /// differs between them, such as the ballot in which a Paxos acceptor accepted it.
    type Entry: Value;

    /// Whether the protocol promises that its outputs [keep their order](crate::properties::OUTPUT_ORDER), and that a node
    /// answers only [from entries on its own disk](crate::properties::RECOVERABLE). The search and the simulation then check both.
    const HAS_DURABLE_OUTPUTS: bool = false;

    /// The committed entry at `index`, which is after the node's snapshot and at most [`Consensus::commit`].
    fn committed(machine: &Self::Machine, index: Index) -> Option<Self::Entry>;

    /// Whether `disk` has `entry` at `index`, or a snapshot that covers it.
    fn stores(
        disk: &<Self::Machine as Machine>::Durable,
        index: Index,
        entry: &Self::Entry,
    ) -> bool;

    /// Whether a restart from `disk` would recover everything that the node considers durable. The checks ask only when
    /// all of the node's records are synced.
    fn matches_disk(machine: &Self::Machine, disk: &<Self::Machine as Machine>::Durable) -> bool;

    /// The new members, if `entry` changes them. By default the members are fixed.
    fn members(_entry: &Self::Entry) -> Option<&Members> {
        None
    }
}

pub(crate) fn is_leader<S: StateMachine>(machine: &impl Consensus<S>) -> bool {
    machine.role_name() == RoleName::Leader
}

/// The last index that the node has replaced by a snapshot; 0 if it has its whole log.
pub(crate) fn snapshot_index<S: StateMachine>(machine: &impl Consensus<S>) -> Index {
    machine
        .snapshot()
        .map_or(Index(0), |snapshot| snapshot.at.index)
}

/// The outputs that wait for the node's disk, oldest first.
pub(crate) fn waiting_outputs<M: Machine>(host: &Host<M>) -> impl Iterator<Item = &M::Output> {
    host.gate().waiting().filter_map(|promise| match promise {
        Promise::Output(output) => Some(output),
        Promise::Send { .. } => None,
    })
}

/// Whether `output` must keep its place among the others. The copy for a snapshot leaves at once, and answers no client.
pub(crate) fn is_ordered<S: StateMachine>(output: &Output<S>) -> bool {
    !matches!(output, Output::Copied { .. })
}

/// The index of the entry whose application `output` reports.
pub(crate) fn applied_index<S: StateMachine>(output: &Output<S>) -> Option<Index> {
    match *output {
        Output::Applied { index, .. } => Some(index),
        Output::Opened { session, .. } => Some(Index(session.0)),
        _ => None,
    }
}

/// The applied entries after `after` that have an output, and that are still in the node's log.
pub(crate) fn reported_entries<S: StateMachine>(
    machine: &impl Consensus<S>,
    after: Index,
) -> impl Iterator<Item = Index> {
    let applied = after.max(snapshot_index(machine)).0 + 1..=machine.commit().0;
    applied.map(Index).filter(|index| {
        matches!(
            machine.payload(*index),
            Some(Payload::Write { .. } | Payload::Open { .. })
        )
    })
}
