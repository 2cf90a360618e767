//! Long random runs of a replicated log under faults.
//!
//! The nodes replicate a [`Ledger`], whose every answer identifies the whole history before it. Clients open sessions,
//! write, read, ask the wrong node, lose answers and retry. An operator may have nodes take snapshots. The
//! [shared properties](crate::properties) are checked after every event. Once the faults end, all clients must finish,
//! and all running members must reach the same state. In half of the runs with fixed members, only a majority is running
//! by then, and the other nodes stay down for ever.
//!
//! The model searches histories of a few operations for a linearization. A run has hundreds, so its history is checked
//! by arithmetic instead (`history.rs`).
//!
//! The outputs of every step are compared with the commands that the node has received, and with its accessors
//! (`outputs.rs`). Two options add properties that [`Consensus`](quorate_replicated::Consensus) does not
//! require, but that Raft, Multi-Paxos and ZAB have: [`Setup::strict_outputs`](field@Setup::strict_outputs) and
//! [`Setup::calm_period`](field@Setup::calm_period).

mod calm;
mod clients;
mod group;
mod history;
mod ledger;
mod outputs;
mod probes;
mod reads;
mod releases;
mod requests;
mod sessions;
mod snapshots;

pub use group::Group;
pub use ledger::{Entries, Ledger};

use crate::Inspect;
use quorate_machine::{Machine, NodeId};
use quorate_replicated::{Command, Output};
use quorate_simulator::{Happened, Random, View, Violation};

/// The machine that `P` simulates.
pub type MachineOf<P> = <<P as Simulate>::Protocol as Inspect<Ledger>>::Machine;

/// A deliberate defect, which the simulation must detect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mutant {
    /// No defect.
    #[default]
    None,
    /// A node forgets its vote or promise at a restart; see [`Simulate::forget`].
    Amnesia,
    /// Disks report records as durable before they are.
    LyingDisks,
}

/// The nodes and clients of one run, and the faults that the protocol tolerates.
#[non_exhaustive]
pub struct Setup<M: Machine> {
    /// The configurations of the nodes `n1`, `n2` and so on.
    pub configs: Vec<M::Config>,
    /// The number of clients. The nodes must allow at least as many sessions.
    pub clients: usize,
    /// The number of nodes, at the end of the list, that are not members at first. If there are any, all nodes are
    /// restarted when the faults end, because any of them may be a voter by then.
    pub joins: usize,
    /// Whether nodes are asked to take snapshots; false by default.
    pub snapshots: bool,
    /// Whether disks are lost, which needs [`Machine::restore`]; false by default.
    pub loses_disks: bool,
    /// Whether clocks jump; true by default.
    pub clocks_jump: bool,
    /// The bound on the [drift](quorate_simulator::Subject::drift_percent) of every clock; none by default. With a bound,
    /// no clock jumps.
    pub drift_percent: Option<u32>,
    /// Whether the [properties](crate::properties) that are marked *strict* are checked; false by default. They assume that
    /// a node reports a change in the step that makes it, that only a leader accepts requests, and that the leader gives
    /// each write one entry.
    pub strict_outputs: bool,
    /// Whether a run that has settled continues without faults for some election timeouts; false by default. The leader
    /// must then stay, and answer every request without a retry.
    pub calm_period: bool,
    /// Whether the probes of `probes.rs` run.
    probes: bool,
}

impl<M: Machine> Setup<M> {
    /// A run with a node for each configuration, and this number of clients.
    pub fn new(configs: impl IntoIterator<Item = M::Config>, clients: usize) -> Self {
        Setup {
            configs: configs.into_iter().collect(),
            clients,
            joins: 0,
            snapshots: false,
            loses_disks: false,
            clocks_jump: true,
            drift_percent: None,
            strict_outputs: false,
            calm_period: false,
            probes: false,
        }
    }

    /// Adds the probes of Multi-Paxos and ZAB, which have fixed members, no leadership transfer, and all optional accessors.
    #[doc(hidden)]
    #[must_use]
    pub fn with_probes(mut self) -> Self {
        self.probes = true;
        self
    }

    setters! {
        joins: usize,
        snapshots: bool,
        loses_disks: bool,
        clocks_jump: bool,
        drift_percent: Option<u32>,
        strict_outputs: bool,
        calm_period: bool,
    }
}

/// A protocol's part of one simulated run. The value lives as long as the run, and may keep any history.
///
/// Nodes are identified by their index: `n1` is 0.
pub trait Simulate: Sized {
    /// The protocol.
    type Protocol: Inspect<Ledger>;

    /// Draws the size and the configuration of a group. A tick is 10 ms.
    fn draw(random: &mut Random, mutant: Mutant) -> (Self, Setup<MachineOf<Self>>);

    /// Checks the protocol's own invariants after an event at `node`, before the shared ones are checked.
    ///
    /// # Errors
    ///
    /// The invariant that does not hold.
    fn check(
        &mut self,
        _view: View<'_, MachineOf<Self>>,
        _node: usize,
        _what: Happened,
    ) -> Result<(), Violation> {
        Ok(())
    }

    /// Checks the invariants that hold only at the end of a turn of `node`, when all its due timers have fired.
    ///
    /// # Errors
    ///
    /// The invariant that does not hold.
    fn turn_ended(
        &mut self,
        _view: View<'_, MachineOf<Self>>,
        _node: usize,
    ) -> Result<(), Violation> {
        Ok(())
    }

    /// Observes a message that `node` is about to handle. [`Simulate::check`] follows after that step.
    fn receives(
        &mut self,
        _view: View<'_, MachineOf<Self>>,
        _node: usize,
        _from: NodeId,
        _message: &<MachineOf<Self> as Machine>::Message,
    ) {
    }

    /// Observes an output of `node`.
    fn told(&mut self, _node: usize, _output: &Output<Ledger>) {}

    /// May return an operator's command, which replaces the request that a client is about to send to `node`. It is not
    /// called once the faults have ended.
    fn operate(&mut self, _node: usize, _random: &mut Random) -> Option<Command<Ledger>> {
        None
    }

    /// Whether two members, which have applied the same entries, also agree in everything else that must converge.
    fn have_converged(_one: &MachineOf<Self>, _other: &MachineOf<Self>) -> bool {
        true
    }

    /// The protocol's own counters of interesting events, to show that the run was not idle.
    fn coverage(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }

    /// Removes the node's vote or promise from a disk, for [`Mutant::Amnesia`].
    fn forget(_disk: &mut <MachineOf<Self> as Machine>::Durable) {}
}
