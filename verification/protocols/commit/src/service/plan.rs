//! The parameters of a search or of a simulated run.

use super::audited;
use super::properties::Goal;
use quorate_commit::{self as commit, Command, Mode, Record, RequestId, TxnId, external};
use quorate_machine::{NodeId, Ticks};
use quorate_model::Bounds;
use quorate_views::View;

/// A participant's work, which identifies the request and the participant. See [`share`].
pub(super) type Share = u64;

/// The name of the bound that keeps [`Plan::away`] down.
pub(super) const AWAY: &str = "permanently crashed nodes";

/// The number of messages in flight, which is high enough that no search has to drop one.
const IN_FLIGHT_MAX: usize = 24;

/// Returns the work of `node` in `request`.
pub(super) fn share(request: RequestId, node: NodeId) -> Share {
    100 * request.0 + u64::from(node.0)
}

/// Returns the request that `work` belongs to.
pub(super) fn request_of(work: Share) -> RequestId {
    RequestId(work / 100)
}

/// The members, the initial disks, and what the clients may do.
#[derive(Clone)]
pub(super) struct Plan {
    pub(super) settings: Settings,
    /// The views, numbered from 0. The operator changes the members in this order.
    pub(super) views: Vec<View>,
    /// The number of membership changes before the first view.
    pub(super) earlier_changes: u64,
    /// The members that take over a resource, each with the first member of that resource.
    pub(super) successors: Vec<(NodeId, NodeId)>,
    /// The requests of the callers. The index is the request id.
    pub(super) calls: Vec<Call>,
    /// The initial records of the nodes.
    pub(super) records: Vec<(NodeId, Record)>,
    /// A member that is down from the start, and never restarts.
    pub(super) away: Option<NodeId>,
    /// Whether the operator resolves the transactions that no member can decide.
    pub(super) has_operator: bool,
    /// The maximum number of no votes.
    pub(super) refusals: u8,
    /// The maximum number of optional requests: outcome queries, `Begin` after its answer, and `Resolve` without a report.
    pub(super) extras: u8,
    pub(super) crashes: u8,
    pub(super) duplications: u8,
    /// The situations that must occur.
    pub(super) goals: &'static [Goal],
}

/// A caller's request.
#[derive(Clone)]
pub(super) struct Call {
    pub(super) coordinator: NodeId,
    pub(super) mode: Mode,
    /// The participants as the caller lists them. The list may be invalid.
    pub(super) participants: Vec<NodeId>,
    pub(super) start: Start,
}

/// The moment at which a caller first submits its request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    /// The request was submitted before the initial state. All resources have prepared this transaction.
    Prepared(TxnId),
    /// The caller waits for the view with this number.
    InView(u64),
    /// The caller waits until a member has reported a transaction as unresolved.
    AfterReport,
}

/// The part of the configuration that all members share in all views.
#[derive(Clone)]
pub(super) struct Settings {
    pub(super) outlives_member: bool,
    /// See [`commit::Config::is_removable`].
    pub(super) is_removable: bool,
    /// See [`audited::Config::probes`].
    pub(super) probes: bool,
    pub(super) remembered: usize,
    pub(super) max_coordinated: usize,
    pub(super) max_joined: usize,
    pub(super) max_participants: usize,
    pub(super) vote_ticks: Ticks,
    pub(super) patience_ticks: Ticks,
    pub(super) repeat_ticks: Ticks,
}

impl Settings {
    pub(super) fn config(&self, id: NodeId, members: Vec<NodeId>, changes: u64) -> audited::Config {
        let mut external = external::Config::new(commit::Config {
            is_removable: self.is_removable,
            remembered: self.remembered,
            max_coordinated: self.max_coordinated,
            max_joined: self.max_joined,
            max_participants: self.max_participants,
            vote_ticks: self.vote_ticks.clone(),
            patience_ticks: self.patience_ticks.clone(),
            repeat_ticks: self.repeat_ticks.clone(),
            ..commit::Config::new(id, members).after_changes(changes)
        });
        external.outlives_member &= self.outlives_member;
        audited::Config {
            external,
            changes,
            probes: self.probes,
        }
    }
}

impl Call {
    pub(super) fn begin(&self, request: RequestId) -> Command<Share> {
        let participants = self.participants.iter();
        Command::Begin {
            request,
            mode: self.mode,
            work: Vec::from_iter(participants.map(|node| (*node, share(request, *node)))),
        }
    }
}

impl Plan {
    /// Returns the resource that `member` uses. A resource is identified by its first member.
    pub(super) fn resource_of(&self, member: NodeId) -> NodeId {
        let mut successors = self.successors.iter();
        let found = successors.find(|(successor, _)| *successor == member);
        found.map_or(member, |(_, resource)| *resource)
    }

    pub(super) fn call(&self, request: RequestId) -> Option<&Call> {
        self.calls.get(request.0 as usize)
    }

    pub(super) fn bounds(&self) -> Bounds {
        let mut own = vec![
            ("transactions", self.calls.len() as u64),
            ("earlier changes of members", self.earlier_changes),
            ("votes against", self.refusals.into()),
            ("optional requests", self.extras.into()),
            (
                "ended transactions remembered",
                self.settings.remembered as u64,
            ),
            ("events during a sync", 0),
            ("timeouts with messages in flight", 0),
            ("lost disks", 0),
        ];
        own.extend(self.away.map(|_| (AWAY, 1)));
        Bounds {
            crashes: self.crashes,
            duplications: self.duplications,
            in_flight: IN_FLIGHT_MAX,
            // A node handles its messages to itself during a sync, and each of them can cause another write.
            unsynced: 6,
            own,
        }
    }
}
