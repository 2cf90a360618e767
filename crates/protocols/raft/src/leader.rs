//! A leader's volatile state.

use crate::{Config, Index, Lease, Members, Payload, Position, StateMachine};
use quorate_machine::NodeId;
use quorate_replicated::batch::Proposals;
use quorate_replicated::reads::{PendingRead, Reads};
use quorate_replicated::slow_disks::DiskRace;
use quorate_replicated::transfer::Silence;

/// The mode in which the leader sends entries to a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Flow {
    /// The leader does not know where the follower's log matches its own, so it sends one AppendEntries request (a
    /// probe) at a time.
    Probe {
        /// Whether a probe is in flight.
        awaiting: bool,
    },
    /// The logs match, so the leader sends AppendEntries requests without waiting for the replies (pipelining).
    Stream,
    /// The follower needs compacted entries, so the leader sends its snapshot. The leader sends each part only after
    /// the reply to the previous one.
    Snapshot {
        /// The term and index of the last entry that the snapshot covers.
        at: Position,
        /// The number of the part that was sent last.
        part: u64,
        /// The number of heartbeat intervals since that part was sent.
        waited: u8,
    },
}

/// The replication progress of one member, as the leader knows it. The leader also tracks itself.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Progress {
    pub member: NodeId,
    /// The paper's matchIndex: the member's log matches the leader's up to this index, and is durable up to there.
    pub matched: Index,
    /// The paper's nextIndex: the index of the next entry to send.
    pub next: Index,
    /// How the leader sends entries to this member.
    pub flow: Flow,
    /// The latest [read round](Leader::round) that the member has acknowledged.
    pub round: u64,
    /// Whether the member has replied since the last quorum check. Without quorum checks, this is false only for the
    /// receiver of a snapshot that has not replied for 30 election timeouts.
    pub active: bool,
    /// The value of `Leader::round` just after this leader added the member, or 0 if the node was already a member at
    /// the election.
    ///
    /// The leader ignores the member's replies with a lower `round`. They may date from an earlier membership, and the
    /// node may have lost its disk since then (see the repository drmingdrmer/raft-rejoin-bug).
    pub since: u64,
    /// The number of the last [lease](crate::Lease) request that the member has answered.
    pub promised: u64,
}

impl Progress {
    fn new(member: NodeId, next: Index, since: u64) -> Self {
        Progress {
            member,
            matched: Index(0),
            next,
            flow: Flow::Probe { awaiting: false },
            round: 0,
            active: true,
            since,
            promised: 0,
        }
    }
}

/// The volatile state of a leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Leader<S: StateMachine> {
    /// The progress of each member, in ascending order of node id.
    pub(crate) progress: Vec<Progress>,
    /// The commands to append at the end of the driver's turn.
    pub(crate) proposals: Proposals<S>,
    pub(crate) reads: Reads<S>,
    /// The number that AppendEntries requests carry to confirm the leadership for reads. See `Leader::round`.
    pub(crate) round: u64,
    /// The index of the first entry of this leader's term.
    pub(crate) first: Index,
    /// The target of a leadership transfer that is in progress.
    pub(crate) successor: Option<NodeId>,
    /// Measures whether this leader's disk is much slower than those of its followers.
    pub(crate) race: DiskRace,
    /// The state of this leader's lease.
    pub(crate) lease: Lease,
    /// The learners that have replied since `Timer::Learners` was last armed, in ascending order.
    pub(crate) replied_learners: Vec<NodeId>,
    /// Whether this leader has abandoned a membership change, and must refuse it once that decision is committed.
    pub(crate) owes_refusal: bool,
    pub(crate) silence: Silence,
}

impl<S: StateMachine> Leader<S> {
    pub(crate) fn new(members: &Members, last: Index) -> Self {
        let all = members.all().into_iter();
        let progress = all.map(|member| Progress::new(member, last.next(), 0));
        Leader {
            progress: progress.collect(),
            proposals: Proposals::noop(),
            reads: Reads::default(),
            round: 0,
            first: last.next(),
            successor: None,
            race: DiskRace::default(),
            lease: Lease::default(),
            replied_learners: Vec::new(),
            owes_refusal: false,
            silence: Silence::default(),
        }
    }

    /// The progress of each member, including learners, in ascending order of node id.
    pub fn progress(&self) -> &[Progress] {
        &self.progress
    }

    /// The number of the latest read round.
    ///
    /// A read round confirms that this node is still the leader. Each AppendEntries request carries the number of the
    /// latest round, and the follower copies it into its reply. A read waits until a majority has acknowledged a round
    /// that began after the read arrived.
    pub fn round(&self) -> u64 {
        self.round
    }

    /// The index of the first entry of this leader's term.
    pub fn first(&self) -> Index {
        self.first
    }

    /// The queued commands that are not in the log yet.
    pub fn proposals(&self) -> &[Payload<S::Command>] {
        self.proposals.as_slice()
    }

    /// All pending reads, oldest first. This includes reads without a query, which only ask for the log index at which
    /// a read would be linearizable.
    #[doc(hidden)]
    pub fn all_reads(&self) -> impl Iterator<Item = PendingRead<()>> {
        self.reads.all()
    }

    /// The pending reads that query the state machine, oldest first. Reads that only ask for a log index are omitted.
    pub fn reads(&self) -> impl Iterator<Item = &PendingRead<S::Query>> {
        self.reads.iter()
    }

    /// The target of the leadership transfer that is in progress, if any.
    pub fn successor(&self) -> Option<NodeId> {
        self.successor
    }

    fn slot(&self, member: NodeId) -> Result<usize, usize> {
        self.progress.binary_search_by_key(&member, |of| of.member)
    }

    pub(crate) fn of(&self, member: NodeId) -> Option<&Progress> {
        self.progress.get(self.slot(member).ok()?)
    }

    pub(crate) fn of_mut(&mut self, member: NodeId) -> Option<&mut Progress> {
        let slot = self.slot(member).ok()?;
        self.progress.get_mut(slot)
    }

    /// All members except `own`.
    pub(crate) fn peers(&self, own: NodeId) -> Vec<NodeId> {
        let all = self.progress.iter().map(|of| of.member);
        all.filter(|member| *member != own).collect()
    }

    /// Updates `progress` to list exactly the members of a new configuration. An added member starts with a matchIndex
    /// of 0 and a nextIndex of `next`, even if it was a member in the past.
    pub(crate) fn track_members(&mut self, members: &Members, own: NodeId, next: Index) {
        let all = members.all();
        let is_known = |member: &NodeId| self.slot(*member).is_ok();
        if !all.iter().all(is_known) {
            self.lease.discard_promises();
            self.round = self.round.saturating_add(1);
            let round = self.round;
            if let Some(own) = self.of_mut(own) {
                own.round = round;
            }
        }
        let progress = all.into_iter().map(|member| match self.of(member) {
            Some(known) => known.clone(),
            None => Progress::new(member, next, self.round),
        });
        self.progress = progress.collect();
    }

    /// Queues a command for the log. Returns false if the queue is full.
    pub(crate) fn propose(&mut self, config: &Config<S>, payload: Payload<S::Command>) -> bool {
        self.proposals.offer(config, payload)
    }

    /// The highest index that a majority has stored durably.
    pub(crate) fn durable_on_majority(&self, members: &Members) -> Index {
        members.reached(|member| self.of(member).map_or(Index(0), |of| of.matched))
    }

    /// The highest `round` that a majority has copied from AppendEntries requests into its replies. Reads that wait for
    /// this round or an earlier one need no further confirmation of the leadership.
    pub(crate) fn confirmed_round(&self, members: &Members) -> u64 {
        members.reached(|member| self.of(member).map_or(0, |of| of.round))
    }

    /// Returns whether a majority has replied since the previous call, and resets each member's `active` flag for the
    /// next check.
    pub(crate) fn check_quorum(&mut self, members: &Members, own: NodeId) -> bool {
        let is_heard = |member| member == own || self.of(member).is_some_and(|of| of.active);
        let is_majority = members.decide(is_heard);
        self.progress.iter_mut().for_each(|of| of.active = false);
        is_majority
    }
}
