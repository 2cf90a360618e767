//! The interface between the search and one kind of cluster.
//!
//! A run consists of rounds. In each round the clients work, the operator performs one procedure, and the faults of the
//! [plan](crate::plan) begin and end meanwhile. The first round is the founding. After the last fault of a round, the status
//! must become green within [`Deployment::recovery_time`], and then the data is checked.
//!
//! The framework owns the nodes, restarts them after faults, and makes the checks that need no knowledge of the data. A
//! deployment reaches it through [`World`]. All methods run inside the simulation, on [`Host::TEST`](quorate_lockstep::Host),
//! which has no faults. They block, and several threads call them at once, so a deployment keeps its records in a `Mutex`
//! and its asynchronous clients on a runtime of its own. Every request needs a timeout, because a node may never answer.

use crate::faults::Kind;
use crate::world::{Exit, Node, World};
use fastrand::Rng;
use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// The callers that write at the same moment in a burst, so that their commands form a batch.
pub(crate) const BURST_CALLERS: usize = 8;

/// One in so many operations of a client is such a burst.
pub(crate) const BURST_INTERVAL: u32 = 24;

/// Draws the settings of a deployment, writes its configurations, and adds its first nodes with their commands. The
/// framework starts them when the first round begins.
pub(crate) type Create = fn(&'static World, &mut Rng) -> Box<dyn Deployment>;

/// A cluster of real processes, and the record of what it has acknowledged.
///
/// A method that finds a broken promise calls [`World::fail`]. An `Err` describes a condition that does not hold yet.
pub(crate) trait Deployment: Send + Sync {
    /// The time after the last fault within which the status must be green, and every other wait must end.
    fn recovery_time(&self) -> Duration;

    /// Whether the manual promises anything under this kind of fault. The plan leaves the other kinds out.
    fn tolerates(&self, kind: Kind) -> bool {
        !matches!(kind, Kind::StuckStore | Kind::FailingStore)
    }

    /// The [special](Kind::is_special) kinds of faults that this deployment has.
    fn own_faults(&self) -> Vec<Kind> {
        Vec::new()
    }

    /// Begins or ends one of those that change its surroundings, or the configurations of the killed `nodes`.
    fn switch(&self, _kind: Kind, _nodes: &[Node], _is_on: bool) {}

    /// The directory of the node's record log, if the node repairs that by itself. After damage to that log or to the small
    /// files beside it, no exit or [repair](Deployment::repair) may follow.
    fn record_log(&self, _node: Node) -> Option<PathBuf> {
        None
    }

    /// Withdraws the promises for the data that a fault has hit, if that had no other copy. Nothing that a node says may do so.
    fn admit(&self, _node: Node, _hit: &Hit) {}

    /// The time for which the status may overlook a fault. An audit waits so long, and a few other faults last longer.
    fn notice_time(&self) -> Duration {
        Duration::from_secs(10)
    }

    /// Completes the founding, if starting the nodes is not enough. Faults have begun, and the clients have not.
    fn found(&self) {}

    /// The number of clients. Each has a thread that calls [`Deployment::operate`], with pauses.
    fn clients(&self) -> usize;

    /// Makes one request and records its outcome. Gives up after a few seconds, because the request may fail under faults.
    fn operate(&self, client: usize, rng: &mut Rng);

    /// The names of the procedures that these settings allow. A name may be repeated to be drawn more often.
    fn procedures(&self) -> Vec<&'static str>;

    /// The procedures of the run's [features](crate::features). The plan has each of them once.
    fn required_procedures(&self) -> Vec<&'static str> {
        Vec::new()
    }

    /// The procedures that are drawn while a minority is [lost](World::lost). Each must work, or be refused without harm.
    fn procedures_without_minority(&self) -> Vec<&'static str>;

    /// Takes the steps of a procedure that come before the round's faults and clients, so that the faults meet its later steps.
    /// Returns whether the clients must wait until it has ended.
    fn prepare(&self, _procedure: &str, _rng: &mut Rng) -> bool {
        false
    }

    /// Performs a procedure as the manual describes it. The status was green when the round began, but faults come at any
    /// step, so each step that may fail is repeated with [`World::wait_for`].
    fn perform(&self, procedure: &str, rng: &mut Rng);

    /// Whether the status is green, which means that the manual allows the operator to stop any one node.
    fn status(&self) -> Result<(), String>;

    /// Whether the nodes report a lasting fault of `target`, if the manual promises that.
    fn reports(&self, _kind: Kind, _target: Node) -> Result<(), String> {
        Ok(())
    }

    /// Takes the steps of an audit that come before its fault.
    fn prepare_audit(&self) {}

    /// Checks what the nodes promise while one fault lasts. An audit calls this before it asks for the status.
    fn audit(&self, _rng: &mut Rng) {}

    /// Tries once, for a few seconds at most, what a green status promises while `stopped` is down: usually a write.
    fn probe(&self, stopped: Node) -> Result<(), String>;

    /// Tries every service once while the nodes `lost` are down for good. This takes the place of a green status.
    fn serves(&self, lost: &[Node]) -> Result<(), String> {
        self.probe(lost[0])
    }

    /// Decides what follows an exit that neither the operator nor a fault has asked for. Must not block or start and stop
    /// nodes. A panic in the log fails the run before this is called.
    fn judge_exit(&self, _node: Node, exit: &Exit) -> Reaction {
        match exit {
            Exit { code: 0, .. } => Reaction::Fail,
            _ if exit.had_disk_error => Reaction::Restart,
            _ if exit.is_damaged => Reaction::Repair,
            _ => Reaction::Fail,
        }
    }

    /// Rebuilds the data of a stopped node as the manual says, on a thread of its own. The framework then starts the node.
    fn repair(&self, node: Node);

    /// Checks that nothing acknowledged is lost, and checks the histories. Called after each round, when the status is green,
    /// no fault is active and no client works.
    fn check(&self);

    /// Makes the checks that need stopped nodes, after the last round.
    fn finish(&self) {}
}

/// The data of a node that a fault has damaged or removed.
#[derive(Debug, Default)]
pub(crate) struct Hit {
    /// A file or folder, relative to the data directory. The default is the whole directory.
    pub(crate) entry: PathBuf,
    /// The groups whose records in the [record log](Deployment::record_log) are hit. `None` stands for all.
    pub(crate) groups: Option<BTreeSet<u64>>,
}

impl Hit {
    /// Whether the fault has hit this folder of the data directory, or something in it.
    pub(crate) fn touches(&self, folder: &str) -> bool {
        self.entry.iter().next().is_none_or(|first| first == folder)
    }
}

/// The search's reaction to an [`Exit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reaction {
    /// Starts the node again after a moment, as a service manager does.
    Restart,
    /// Calls [`Deployment::repair`].
    Repair,
    /// Leaves the node stopped, for example because it was removed from the cluster.
    Leave,
    /// Fails the run.
    Fail,
}

/// The promises that a run can find broken. A shortened plan must break the same one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Check {
    /// The answers to the clients satisfy their level of consistency.
    History,
    /// Nothing that was acknowledged is lost.
    Durability,
    /// No process panics, exits or refuses to start without a documented reason.
    Exits,
    /// While the status is green, any one node may be stopped.
    GreenIsTrue,
    /// A command that exits with 0 has done what it says.
    Commands,
    /// After the last fault, the status becomes green and procedures end within [`Deployment::recovery_time`].
    Recovery,
    /// In real time, the memory of a node does not grow without a limit.
    Memory,
    /// Reads and deletions work on filled volumes, and a write is refused for space only if it would endanger that.
    Space,
    /// No timer fires ahead of a command whose caller has waited since before its deadline.
    Timers,
    /// The status becomes green while copies of the cluster run at other addresses.
    Copies,
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Check::History => "histories are consistent",
            Check::Durability => "nothing acknowledged is lost",
            Check::Exits => "no process exits unexpectedly",
            Check::GreenIsTrue => "a green status is true",
            Check::Commands => "a command does what it says",
            Check::Recovery => "the cluster recovers in time",
            Check::Memory => "memory is bounded",
            Check::Space => "a lack of space stops only the writes that it must",
            Check::Timers => "no timer overtakes a waiting command",
            Check::Copies => "a copy does not disturb its original",
        })
    }
}
