//! The names of the invariants, the situations that must occur, and the liveness properties.
//!
//! The documentation of `quorate_commit` quotes these names beside its promises.

use super::plan::Plan;
use super::{Found, ServiceModel};
use quorate_commit::invariants::{AC1, AC3};
use quorate_commit::{Decision, Mode, Outcome, Reason, Rejection};
use quorate_model::{Liveness, Property};
use quorate_views::Timer;

pub(super) const OWN_WORK: &str = "each resource gets its own work";
pub(super) const NOT_PREPARED_AGAIN: &str = "a committed transaction is not prepared again";
pub(super) const UNIQUE_IDS: &str = "transaction ids increase and are never reused";
pub(super) const AT_MOST_ONCE: &str = "a remembered request commits at most once";
pub(super) const REPEATED_BEGIN: &str = "a repeated Begin gets its transaction and its outcome";
pub(super) const REJECTIONS: &str = "Begin is rejected exactly if invalid or busy, without effect";
pub(super) const OUTCOMES: &str = "Finished has the right request, transaction and reason";
pub(super) const QUERIES: &str = "a query gets the outcome that the coordinator knows";
pub(super) const ANNOUNCED: &str = "a coordinator sends its decision to the participants";
pub(super) const ENDS: &str =
    "a commit ends exactly when all remaining participants have acknowledged";
pub(super) const VOTES: &str = "a participant votes as its resource does, unless settled or full";
pub(super) const INSTRUCTIONS: &str =
    "a resource gets the decision that its node learns, and no other";
pub(super) const INQUIRIES: &str =
    "a participant asks for a missing decision, and answers inquiries";
pub(super) const KEEPS: &str = "a participant keeps a commit while another member may ask for it";
pub(super) const REPORTS: &str = "Unresolved is reported exactly while the decision is unknown";
pub(super) const NO_WAITING: &str = "prepare requests and decisions skip the disk as documented";
pub(super) const TIMEOUTS: &str = "timers have the configured durations";
pub(super) const ACCESSORS: &str = "accessors agree with the node's inputs and effects";
pub(super) const INVALID_MESSAGES: &str = "an invalid message has no effect";

const INVARIANTS: [&str; 21] = [
    AC1,
    AC3,
    OWN_WORK,
    NOT_PREPARED_AGAIN,
    UNIQUE_IDS,
    AT_MOST_ONCE,
    REPEATED_BEGIN,
    REJECTIONS,
    OUTCOMES,
    QUERIES,
    ANNOUNCED,
    ENDS,
    VOTES,
    INSTRUCTIONS,
    INQUIRIES,
    KEEPS,
    REPORTS,
    NO_WAITING,
    TIMEOUTS,
    ACCESSORS,
    INVALID_MESSAGES,
];

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Violation {
    property: &'static str,
    reason: String,
}

impl Violation {
    pub(super) fn new(property: &'static str, reason: String) -> Self {
        // A name that no property reports would hide this violation and all later ones.
        assert!(INVARIANTS.contains(&property), "`{property}` is not listed");
        Violation { property, reason }
    }

    pub(super) fn unless(
        holds: bool,
        property: &'static str,
        reason: impl FnOnce() -> String,
    ) -> Result<(), Self> {
        match holds {
            true => Ok(()),
            false => Err(Violation::new(property, reason())),
        }
    }
}

/// A situation that a configuration or the simulation must reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Goal {
    Committed,
    RepeatedCommit,
    Refused,
    TimedOut,
    Overtaken,
    Presumed,
    Unknown,
    Busy,
    Invalid,
    ResourceCommits,
    ResourceAborts,
    InheritedCommit,
    InheritedAbort,
    Unresolved,
    Resolved,
}

impl Goal {
    pub(super) fn of_outcome(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Committed => Goal::Committed,
            Outcome::Aborted(Reason::Refused(_)) => Goal::Refused,
            Outcome::Aborted(Reason::TimedOut) => Goal::TimedOut,
            Outcome::Aborted(Reason::Overtaken) => Goal::Overtaken,
            Outcome::Aborted(Reason::Presumed) => Goal::Presumed,
            Outcome::Unknown => Goal::Unknown,
        }
    }

    pub(super) fn of_rejection(rejection: Rejection) -> Self {
        match rejection {
            Rejection::Busy => Goal::Busy,
            Rejection::Invalid => Goal::Invalid,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Goal::Committed => "a transaction commits",
            Goal::RepeatedCommit => "a repeated Begin gets the earlier commit",
            Goal::Refused => "a caller learns of a no vote",
            Goal::TimedOut => "a caller learns that the votes have timed out",
            Goal::Overtaken => "a caller learns that consensus has aborted",
            Goal::Presumed => "a caller learns of a presumed abort",
            Goal::Unknown => "an outcome is reported as unknown",
            Goal::Busy => "a request is rejected as busy",
            Goal::Invalid => "a request is rejected as invalid",
            Goal::ResourceCommits => "a participant commits without the operator",
            Goal::ResourceAborts => "a participant aborts without the operator",
            Goal::InheritedCommit => "the successor learns of a commit from another member",
            Goal::InheritedAbort => "the successor learns of an abort from another member",
            Goal::Unresolved => "a transaction is reported as unresolved",
            Goal::Resolved => "the operator resolves a transaction",
        }
    }
}

pub(super) fn of_states(plan: &Plan) -> Vec<Property<ServiceModel>> {
    let invariants = INVARIANTS.into_iter().map(|name| {
        Property::always_because(name, move |state: &Found, _| {
            match &state.clients().violation {
                Some(violation) if violation.property == name => Err(violation.reason.clone()),
                _ => Ok(()),
            }
        })
    });
    let goals = plan.goals.iter().map(|goal| {
        Property::sometimes(goal.name(), move |state: &Found, _| {
            state.clients().reached.contains(goal)
        })
    });
    invariants.chain(goals).collect()
}

/// A liveness property: whenever some kind of work is pending, there is a later state in which none is.
#[derive(Clone, Copy)]
pub(super) struct Progress {
    pub(super) name: &'static str,
    is_pending: fn(&Found, &ServiceModel) -> bool,
}

pub(super) const DECIDED: Progress = Progress {
    name: "every prepared resource receives a decision",
    is_pending: |state, model| {
        let mut branches = state.clients().branches(&model.plan);
        branches.any(|(.., branch)| branch.is_prepared)
    },
};

pub(super) const RESOLVED: Progress = Progress {
    name: "Resolve ends Unresolved",
    is_pending: |state, _| !state.clients().unresolved.is_empty(),
};

pub(super) const ANSWERED: Progress = Progress {
    name: "a caller that repeats Begin receives an outcome",
    is_pending: |state, model| state.clients().has_waiting_caller(&model.plan),
};

pub(super) const IDLE: Progress = Progress {
    name: "every transaction ends, and the members become idle",
    is_pending: has_busy_member,
};

pub(super) fn liveness(properties: &[Progress]) -> Liveness<ServiceModel> {
    let properties = properties.iter();
    // The model's own bounds limit faults and queues.
    let assumed = Liveness::default().losses(0).assume_within_bounds();
    properties.fold(assumed, |liveness, progress| {
        let is_pending = progress.is_pending;
        let is_over = move |state: &Found, model: &ServiceModel| !is_pending(state, model);
        liveness.leads_to(progress.name, is_pending, is_over)
    })
}

/// Returns whether a member has an armed timer, or a record of a transaction that it should finish and forget. It may keep
/// up to `remembered` commits of orphaned transactions.
fn has_busy_member(state: &Found, model: &ServiceModel) -> bool {
    let plan = &model.plan;
    let members = state.clients().members(plan);
    let nodes = model.nodes.iter().zip(state.nodes());
    let mut nodes = nodes.filter(|(id, _)| members.has(**id) && plan.away != Some(**id));
    nodes.any(|(_, node)| {
        let disk = &node.durable().part;
        let are_kept = disk.votes.iter().all(|(txn, joined)| {
            plan.settings.outlives_member
                && !members.has(txn.coordinator)
                && (joined.mode, joined.decision) == (Mode::Blocking, Some(Decision::Commit))
        });
        let has_no_timer = node.up().is_some_and(|up| {
            let mut timers = up.timers.iter();
            !timers.any(|timer| matches!(timer, Timer::Part(_)))
        });
        let is_within_limit = disk.votes.len() <= plan.settings.remembered;
        !(disk.committed.is_empty() && are_kept && is_within_limit && has_no_timer)
    })
}
