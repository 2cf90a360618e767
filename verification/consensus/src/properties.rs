//! The properties that every replicated log must have, under their names in reports.
//!
//! The model also refuses a step in which a node's commit index decreases, a node commits another entry than an earlier
//! node did, or a snapshot covers an entry that no node has committed. Reports list these rules as properties too.
//!
//! Some properties are checked only by the simulation. Those marked *strict* need
//! [`Setup::strict_outputs`](field@crate::simulation::Setup::strict_outputs), and those of the calm period need
//! [`Setup::calm_period`](field@crate::simulation::Setup::calm_period).

use crate::committed::disagreement;
use crate::inspect::{applied_index, is_leader, reported_entries, snapshot_index, waiting_outputs};
use crate::{Digits, DiskOf, Inspect, Limits, MachineOf, Model, Op, Safety};
use quorate_machine::{NodeId, Promise};
use quorate_model::{Property, Protocol, State, Up, ensure};
use quorate_replicated::{Consensus, Index, Output};

/// The applied prefixes of any two nodes agree, and equal prefixes give equal states.
pub const AGREEMENT: &str = "state-machine safety";
/// Every committed entry is on the disks of a quorum.
pub const DURABLE: &str = "committed is durable";
/// A node whose records are all synced would recover the same state after a crash.
pub const MEMORY: &str = "memory and disk agree once synced";
/// The answers that clients receive are those of one copy of the object.
pub const LINEARIZABLE: &str = "clients see a linearizable history";
/// All answers to a command are equal, however often it is submitted.
pub const STEADY: &str = "a retry gets the first answer";
/// No command takes effect twice.
pub const ONCE: &str = "each command is applied once";
/// With [`Inspect::HAS_DURABLE_OUTPUTS`]: no output but `Copied` leaves a node before one that an earlier step has made.
pub const OUTPUT_ORDER: &str = quorate_model::OUTPUT_ORDER;
/// With [`Inspect::HAS_DURABLE_OUTPUTS`]: once `Applied`, `Opened`, `Installed` or the answer to a read has left a node, the
/// node's own disk has the entries that it reflects.
///
/// The search covers a read only through [`OUTPUT_ORDER`], by which it follows the writes of earlier steps. That it follows those
/// of its own step is [`READ_ORDER`], which only the simulation checks.
pub const RECOVERABLE: &str = "an answered entry is on the node's own disk";

/// Simulation, *strict:* after each step, the latest `Became` has the node's term, role and leader. Each one reports a change.
pub const BECAME: &str = "outputs report every change of term, role and leader";
/// Simulation, *strict:* a leader names itself, and another node names only a leader that has led the node's term.
pub const KNOWN_LEADER: &str = "a known leader has led the term";
/// Simulation: a request is not applied or answered if all its submissions were refused. *Strict:* it takes effect at
/// most once for each submission that was not refused.
pub const NO_EFFECT: &str = "a refused request has no effect";
/// Simulation, *strict:* a node refuses or answers only the requests that it has received, each at most once.
pub const REQUESTED: &str = "an answer belongs to a request";
/// Simulation, *strict:* a node refuses as `NotLeader` if it does not lead, and as `Busy` if a limit is reached.
/// It accepts no request beyond the limits.
pub const REFUSAL_REASON: &str = "a refusal has its documented reason";
/// Simulation, *strict:* `NotLeader` names the leader that the node knows. A leader that steps down may name its successor.
pub const LEADER_HINT: &str = "a refusal names the known leader";
/// Simulation, *strict:* a node outputs each write and each opening of a session when it applies the entry.
pub const REPORTED: &str = "applied entries are reported once, in order";
/// Simulation, *strict:* `Copied`, `Saved` and `Installed` have the documented fields, and no snapshot is `Unreadable`.
pub const SNAPSHOT_OUTPUTS: &str = "outputs describe their snapshot";
/// Simulation, *strict:* each `Outcome` follows from the session's earlier commands, and the least recently used session
/// expires when the table is full.
pub const SESSIONS: &str = "outcomes follow the table of sessions";
/// Simulation, *strict:* a node outputs the writes that a read reflects before it answers the read or confirms its index.
pub const READ_ORDER: &str = "a read follows the outputs that it reflects";
/// Simulation, *strict:* `last_index` is at least `commit`. A leader's reaches every entry applied in its term or earlier.
pub const LEADER_LOG: &str = "the log reaches every applied entry";
/// Simulation, *strict:* `contents` identifies each message that extends a follower's log or completes a snapshot, and
/// reports nothing in an idle group.
pub const CONTENTS: &str = "a message adds what its contents say";
pub(crate) const PROGRESS: &str = "a commit follows the progress in a message";
pub(crate) const COMMIT_TIMER: &str = "the commit timer sends the commit index";
pub(crate) const ELECTION_TIMER: &str = "the election timer disturbs no leader";
pub(crate) const UNSUPPORTED: &str = "an unsupported command is refused as busy";
pub(crate) const IDLE_SNAPSHOT: &str = "an idle member can take a snapshot";
/// Simulation, calm period: no member changes its term, role or leader, whether or not clients send requests.
pub const LEADER_STAYS: &str = "without faults, the leader stays";
/// Simulation, calm period: the leader answers every request at its first attempt, and all members apply the writes.
pub const NO_RETRY: &str = "without faults, every request is answered without a retry";

/// Must be reached in every configuration.
pub const ELECTED: &str = "a leader is elected";
/// Must be reached if a client writes.
pub const ANSWERED: &str = "every client has all its answers";
/// Must be reached if a client reads.
pub const READ: &str = "a read sees a write, by read index";
/// Must be reached if a client writes and may retry.
pub const REPEATED: &str = "a retried command is answered from its session";
/// Must be reached if clients open their own sessions.
pub const EXPIRED: &str = "a session expires";
/// Must be reached if nodes take snapshots.
pub const COMPACTED: &str = "a log begins after a snapshot";
/// Must be reached if nodes take snapshots.
pub const INSTALLED: &str = "a follower takes over a leader's snapshot";
/// Must be reached with [`Model::answering_early`].
pub const LEADER_AHEAD: &str = "a leader answers before it has synced a later entry";
/// Must be reached with [`Model::answering_early`].
pub const FOLLOWER_AHEAD: &str = "a follower answers before it has synced a later entry";
/// Must be reached with [`Model::answering_early`], if two batches can be unsynced.
pub const FIRST_BATCH: &str = "an answer waits only for the first of two unsynced batches";

type Checked = Result<(), String>;

/// The invariants that the configuration can violate. One that holds for lack of requests would inflate the reports.
pub(crate) fn safety<P: Safety>(model: &Model<P>, limits: &Limits) -> Vec<Property<Model<P>>> {
    let has_requests = limits.scripts.iter().any(|script| !script.is_empty());
    let mut disks = model.nodes().iter().map(|node| model.disk(*node));
    let has_commands = has_requests || disks.any(|disk| disk != Default::default());
    let mut all = vec![
        Property::always_because(AGREEMENT, agreement),
        Property::always_because(DURABLE, durable),
    ];
    all.extend(has_requests.then(|| Property::always_because(LINEARIZABLE, linearizable)));
    all.push(Property::always_because(MEMORY, memory));
    all.extend(has_requests.then(|| Property::always_because(STEADY, steady)));
    all.extend(has_commands.then(|| Property::always_because(ONCE, once)));
    let has_answers = has_commands && Model::<P>::HAS_DURABLE_OUTPUTS;
    all.extend(has_answers.then(|| Property::always_because(RECOVERABLE, recoverable)));
    all
}

fn linearizable<P: Safety>(state: &State<Model<P>>, model: &Model<P>) -> Checked {
    let clients = state.clients();
    ensure(clients.linearizable, || model.display_clients(clients))
}

fn steady<P: Safety>(state: &State<Model<P>>, model: &Model<P>) -> Checked {
    let clients = state.clients();
    ensure(clients.steady, || model.display_clients(clients))
}

fn agreement<P: Safety>(state: &State<Model<P>>, model: &Model<P>) -> Checked {
    for (slot, (one, a)) in model.running(state).enumerate() {
        for (other, b) in model.running(state).skip(slot + 1) {
            if let Some(how) = disagreement::<Digits, P::Protocol>(&a.machine, &b.machine) {
                return Err(format!("{one} and {other} {how}"));
            }
        }
    }
    Ok(())
}

fn durable<P: Safety>(state: &State<Model<P>>, model: &Model<P>) -> Checked {
    let stores = |id: NodeId, has: &dyn Fn(&DiskOf<P>) -> bool| {
        match state.nodes().nth(id.0 as usize - 1) {
            // The node will restore its state from all others before it restarts.
            Some(node) if node.is_lost() => {
                let mut others = state.nodes().filter(|other| !other.is_lost());
                others.any(|other| has(other.durable()))
            }
            Some(node) => has(node.durable()),
            None => false,
        }
    };
    let committed = &state.clients().committed;
    match committed.first_volatile::<Digits, P::Protocol>(model.founders(), stores) {
        None => Ok(()),
        Some((index, entry)) => {
            let disks = Vec::from_iter(state.nodes().map(|node| node.durable()));
            Err(format!(
                "{entry:?} is committed at {index}, but not on a quorum of the disks {disks:?}"
            ))
        }
    }
}

fn memory<P: Safety>(state: &State<Model<P>>, model: &Model<P>) -> Checked {
    model.running(state).try_for_each(|(id, up)| {
        let (machine, disk) = (&up.machine, &*up.durable);
        let agrees = !up.unsynced.is_empty() || P::Protocol::matches_disk(machine, disk);
        ensure(agrees, || {
            let memory = model.display_machine(machine);
            format!("{id} has [{memory}] in memory, and its disk has {disk:?}")
        })
    })
}

/// All operations append different digits, so a digit that occurs twice was applied twice.
fn once<P: Safety>(state: &State<Model<P>>, model: &Model<P>) -> Checked {
    model.running(state).try_for_each(|(id, up)| {
        let digits = &up.machine.replicated().state;
        ensure(digits.are_distinct(), || {
            format!("{id} has applied the digits {}", digits.value())
        })
    })
}

/// An applied entry or a snapshot whose output is not in the gate has been reported, so this needs no history.
fn recoverable<P: Safety>(state: &State<Model<P>>, model: &Model<P>) -> Checked {
    for (id, up) in model.running(state) {
        let (disk, base) = (&*up.durable, snapshot_index(&up.machine));
        let covered = state.clients().committed.entries().get(..base.0 as usize);
        if let Some([.., entry]) = covered {
            let is_report = |output: &Output<Digits>| matches!(output, Output::Installed { at, .. } | Output::Saved { at, .. } if at.index == base);
            let is_safe =
                P::Protocol::stores(disk, base, entry) || waiting_outputs(up).any(is_report);
            ensure(is_safe, || {
                format!("{id} has reported a snapshot up to {base}, and its disk has {disk:?}")
            })?;
        }
        for index in reported_entries(&up.machine, Index(0)) {
            let entry = P::Protocol::committed(&up.machine, index);
            let is_safe = entry.is_some_and(|entry| P::Protocol::stores(disk, index, &entry))
                || waiting_outputs(up).any(|output| applied_index(output) == Some(index));
            ensure(is_safe, || {
                format!("{id} has answered the entry {index}, and its disk has {disk:?}")
            })?;
        }
    }
    Ok(())
}

/// The states that show that an answer does not wait for the records of later entries.
pub(crate) fn early_answers<P: Safety>(limits: &Limits) -> Vec<Property<Model<P>>> {
    let mut all = Vec::new();
    let mut add = |applies: bool, name, condition: fn(&Up<MachineOf<P>>) -> bool| {
        // The node must have applied the entry in the latest step. Otherwise it may have written its records after the answer.
        let is_reached = move |state: &State<Model<P>>, model: &Model<P>| {
            let mut nodes = model.running(state);
            nodes.any(|(id, up)| state.clients().applied_early == Some(id) && condition(up))
        };
        all.extend(applies.then(|| Property::sometimes(name, is_reached)));
    };
    fn is_ahead<M: Consensus<Digits>>(up: &Up<M>) -> bool {
        !up.unsynced.is_empty() && waiting_outputs(up).next().is_none()
    }
    add(true, LEADER_AHEAD, |up| {
        is_leader(&up.machine) && is_ahead(up)
    });
    add(true, FOLLOWER_AHEAD, |up| {
        !is_leader(&up.machine) && is_ahead(up)
    });
    add(limits.unsynced > 1, FIRST_BATCH, |up| {
        let waiting = up
            .gate()
            .waiting_for_batches(up.unsynced.iter().map(Vec::len));
        let outputs = waiting.filter(|(_, promise)| matches!(promise, Promise::Output(_)));
        up.unsynced.len() > 1 && outputs.last().is_some_and(|(batches, _)| batches == 1)
    });
    all
}

/// The states that a search must reach, to show that its bounds are wide enough.
pub(crate) fn reachable<P: Safety>(limits: &Limits) -> Vec<Property<Model<P>>> {
    let ops = || limits.scripts.iter().flatten();
    let writes = ops().any(|op| matches!(op, Op::Append(_)));
    let reads = ops().any(|op| *op == Op::Read);
    let snapshots = limits.snapshots > 0;
    let mut all = Vec::new();
    let mut add = |applies: bool, name, condition: fn(&State<Model<P>>, &Model<P>) -> bool| {
        all.extend(applies.then(|| Property::sometimes(name, condition)));
    };
    add(true, ELECTED, |state, _| state.machines().any(is_leader));
    add(writes, ANSWERED, |state, model| model.is_answered(state));
    add(reads, READ, |state, model| model.has_read(state));
    add(writes && limits.retries > 0, REPEATED, |state, _| {
        state.clients().repeated
    });
    add(limits.open_sessions, EXPIRED, |state, _| {
        state.clients().expired
    });
    add(snapshots, COMPACTED, |state, _| {
        let mut machines = state.machines();
        machines.any(|machine| snapshot_index(machine) > Index(0))
    });
    add(snapshots, INSTALLED, |state, _| state.clients().installed);
    all
}
