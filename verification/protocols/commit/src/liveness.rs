//! Liveness checks for two-phase commit: under which assumptions every participant eventually decides (AC5).
//!
//! The checks assume that the network is fair, disks sync, timers fire, and **every crashed node restarts**. If the
//! coordinator never restarts, plain two-phase commit blocks, but the non-blocking mode still decides. The checks of the
//! non-blocking mode start with the votes already durable, because voting is the same in both modes.

use super::scopes::base;
use super::{Begun, CommitModel, Limits};
use quorate_commit::{Decision, Mode, Phase};
use quorate_machine::NodeId;
use quorate_model::{Fairness, Liveness, Pattern, Scope, State};

type Found = State<CommitModel>;

/// The name of the property that every participant that has voted yes eventually decides (AC5).
pub const DECIDES: &str = "AC5: every participant that has voted decides";
/// The name of the property that every running participant eventually decides, even if other nodes never restart.
pub const DECIDES_ALONE: &str = "every running participant decides, even if other nodes stay down";
/// The name of the property that every participant eventually applies a committed transaction and then forgets it.
pub const ENDS: &str = "a committed transaction takes effect everywhere, and is forgotten";

/// Returns the model configurations whose liveness is checked in `scope`.
pub fn scope(scope: Scope) -> Vec<CommitModel> {
    let mut all = vec![
        recovering("coordinator and participant", two()),
        one_loss(),
        blocking(),
    ];
    if scope != Scope::Quick {
        all.extend([
            recovering("two participants", three()),
            non_blocking("has proposed nothing", Begun::Voted),
            non_blocking("has proposed to commit", Begun::Proposed),
        ]);
    }
    all
}

/// The maximum number of messages in flight. The value is high enough that the limit never forces the checker to drop a
/// message.
const IN_FLIGHT_MAX: usize = 24;

fn two() -> Limits {
    Limits {
        nodes: 2,
        transactions: vec![(1, vec![1, 2])],
        refusals: 1,
        crashes: 1,
        in_flight: IN_FLIGHT_MAX,
        ..base()
    }
}

fn three() -> Limits {
    Limits {
        crashes: 1,
        in_flight: IN_FLIGHT_MAX,
        ..base()
    }
}

/// Returns a configuration with a fault that is small enough for the engine `actors` in the scope `quick`.
fn one_loss() -> CommitModel {
    let limits = Limits {
        crashes: 0,
        unsynced: 1,
        ..two()
    };
    losing_a_message("a transaction and a lost message", limits)
}

/// Returns a model in which any one message may be lost. It assumes that resources answer, crashed nodes restart, and timers
/// fire only when nothing is in flight.
pub fn losing_a_message(name: &str, limits: Limits) -> CommitModel {
    let liveness = promises()
        .fair(Pattern::requests(), Fairness::Weak)
        .fair(Pattern::timers(), Fairness::Strong)
        .losses(1)
        .timely("timers fire only when nothing is in flight", 0, |moment| {
            moment.is_quiet()
        });
    CommitModel::new(name, limits).with_liveness(liveness)
}

/// Whether a participant, up or down, has voted yes and knows no decision.
fn is_uncertain(state: &Found) -> bool {
    let disks = state.nodes().map(quorate_model::Node::durable);
    let mut votes = disks.flat_map(|disk| disk.votes.values());
    votes.any(|joined| joined.decision.is_none()) || is_running_participant_uncertain(state)
}

/// Whether any running participant has voted yes and does not know the decision yet.
fn is_running_participant_uncertain(state: &Found) -> bool {
    state.machines().any(|machine| {
        let mut joined = machine.participant().joined();
        joined.any(|(_, part)| part.phase == Phase::Uncertain)
    })
}

/// Returns whether some participant's disk still holds a committed transaction, which it has yet to forget.
fn is_unfinished(state: &Found) -> bool {
    let disks = state.nodes().map(quorate_model::Node::durable);
    let mut votes = disks.flat_map(|disk| disk.votes.values());
    votes.any(|joined| joined.decision == Some(Decision::Commit))
}

/// Returns the liveness properties that hold if every crashed node restarts.
///
/// `assume_held_back` makes the checker include executions in which `CommitModel::fires` disables a timer forever.
/// Retries that repeat before a sync exceed the bound on waiting promises, which counts no progress.
pub(super) fn promises() -> Liveness<CommitModel> {
    Liveness::default()
        .losses(0)
        .assume_within_bounds()
        .assume_held_back(Pattern::timers())
        .leads_to(DECIDES, |s, _| is_uncertain(s), |s, _| !is_uncertain(s))
        .leads_to(ENDS, |s, _| is_unfinished(s), |s, _| !is_unfinished(s))
}

/// Returns a configuration in which every crashed node restarts.
///
/// Each call of `without` below drops one fairness assumption, to show that the assumption is necessary. The checker must
/// then find a violation of the given property (`DECIDES` or `ENDS`).
fn recovering(name: &str, limits: Limits) -> CommitModel {
    let silent = |kind: &str| Pattern::deliveries_of(kind);
    let liveness = promises()
        .fair(Pattern::requests(), Fairness::Weak)
        .losses(1)
        .without(
            "timers that fire",
            DECIDES,
            Pattern::timers(),
            Fairness::None,
        )
        .without("disks that sync", DECIDES, Pattern::syncs(), Fairness::None)
        .without(
            "crashed nodes that recover",
            DECIDES,
            Pattern::recoveries(),
            Fairness::None,
        )
        .without(
            "decisions that arrive",
            DECIDES,
            silent("Decided"),
            Fairness::None,
        )
        .without(
            "resources that answer",
            ENDS,
            Pattern::requests(),
            Fairness::None,
        )
        .without(
            "acknowledgements that arrive",
            ENDS,
            silent("Acknowledged"),
            Fairness::None,
        );
    CommitModel::new(format!("{name}, one crash and one loss"), limits).with_liveness(liveness)
}

/// Returns a model and its liveness checks for a coordinator that never restarts. `bad` limits both the number of lost
/// messages and the number of premature timeouts. A timeout is premature if messages or syncs are still pending.
fn without_coordinator(
    name: String,
    limits: Limits,
    bad: u8,
) -> (CommitModel, Liveness<CommitModel>) {
    let limits = Limits {
        impatience: false,
        in_flight: IN_FLIGHT_MAX,
        unsynced: 1,
        promises: 9,
        ..limits
    };
    // `timely` below limits premature timeouts. Each can start a Paxos ballot that preempts the previous ballot, so
    // without a limit Paxos might never decide.
    let liveness = Liveness::default()
        .assume_held_back(Pattern::timers())
        .fair(Pattern::requests(), Fairness::Weak)
        .fair(Pattern::recoveries().at(NodeId(1)), Fairness::None)
        .timely(
            "timers fire only when nothing is in flight",
            bad,
            |moment| moment.is_quiet(),
        )
        .losses(bad)
        .leads_to(
            DECIDES_ALONE,
            |s, _| is_running_participant_uncertain(s),
            |s, _| !is_running_participant_uncertain(s),
        );
    (CommitModel::new(name, limits), liveness)
}

fn blocking() -> CommitModel {
    let limits = Limits {
        crashes: 1,
        steady: vec![2, 3],
        ..base()
    };
    let name = "a coordinator that never restarts, blocking".to_owned();
    let (model, liveness) = without_coordinator(name, limits, 0);
    model.with_liveness(liveness.must_fail(1_000_000))
}

/// Returns a non-blocking configuration that starts with durable yes votes and a coordinator that is down.
fn non_blocking(what: &str, begun: Begun) -> CommitModel {
    let limits = Limits {
        mode: Mode::NonBlocking,
        rounds: 8,
        begun,
        away: vec![1],
        ..base()
    };
    let name = format!("a coordinator that {what}, and never restarts");
    let (model, liveness) = without_coordinator(name, limits, 2);
    let consensus = Pattern::deliveries_of("Consensus");
    let liveness = liveness
        .without(
            "timers that fire",
            DECIDES_ALONE,
            Pattern::timers(),
            Fairness::None,
        )
        .without(
            "disks that sync",
            DECIDES_ALONE,
            Pattern::syncs(),
            Fairness::None,
        )
        .without(
            "consensus messages that arrive",
            DECIDES_ALONE,
            consensus,
            Fairness::None,
        );
    model.with_liveness(liveness)
}
