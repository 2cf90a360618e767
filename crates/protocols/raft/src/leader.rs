//! A leader's volatile state.

use crate::{Config, Index, Lease, Members, Payload, Position, StateMachine};
use quorate_machine::NodeId;
use quorate_replicated::batch::Proposals;
use quorate_replicated::reads::{PendingRead, Reads};
use quorate_replicated::slow_disks::DiskRace;

/// How a follower is sent entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Flow {
    /// Where the logs agree is not known: one append at a time, `awaiting` its answer or not.
    Probe {
        /// Whether an append is in flight.
        awaiting: bool,
    },
    /// The logs agree: appends follow each other without waiting.
    Stream,
    /// The follower needs entries that only the snapshot has: its parts are sent, each after the answer to the last.
    Snapshot {
        /// The snapshot's position.
        at: Position,
        /// The part that was sent last.
        part: u64,
        /// Heartbeats since then.
        waited: u8,
    },
}

/// The replication progress of one member, as the leader knows it. The leader also tracks itself.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Progress {
    pub member: NodeId,
    /// The member's log equals the leader's up to here, durably.
    pub matched: Index,
    /// The next entry to send.
    pub next: Index,
    /// The replication mode.
    pub flow: Flow,
    /// The latest read round that the member has acknowledged.
    pub round: u64,
    /// Whether it has been heard since the last check of the quorum.
    pub active: bool,
    /// The read round that began when the leader added it, 0 if it was there before. Answers of earlier rounds are of an
    /// earlier membership, and perhaps of another disk (drmingdrmer/raft-rejoin-bug).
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
    /// One per member, ascending.
    pub(crate) progress: Vec<Progress>,
    /// Proposals to append at the end of the turn.
    pub(crate) proposals: Proposals<S>,
    pub(crate) reads: Reads<S>,
    /// The latest read round that was sent.
    pub(crate) round: u64,
    /// The first entry of this leader's term.
    pub(crate) first: Index,
    /// The follower that is to lead instead.
    pub(crate) successor: Option<NodeId>,
    /// The latest comparison of this leader's disk with those of its followers.
    pub(crate) race: DiskRace,
    /// The promises that this leader counts on.
    pub(crate) lease: Lease,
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
        }
    }

    /// The progress of each member, learners included, in ascending order.
    pub fn progress(&self) -> &[Progress] {
        &self.progress
    }

    /// The latest read round that was sent.
    pub fn round(&self) -> u64 {
        self.round
    }

    /// The first entry of this leader's term.
    pub fn first(&self) -> Index {
        self.first
    }

    /// The proposals that are not appended yet.
    pub fn proposals(&self) -> &[Payload<S::Command>] {
        self.proposals.as_slice()
    }

    /// All reads that wait for their round, oldest first, including those that ask only for a read index.
    #[doc(hidden)]
    pub fn all_reads(&self) -> impl Iterator<Item = PendingRead<()>> {
        self.reads.all()
    }

    /// The queries that wait for their round, oldest first.
    pub fn reads(&self) -> impl Iterator<Item = &PendingRead<S::Query>> {
        self.reads.iter()
    }

    /// The follower that this leader hands over to.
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

    /// Every member but this one.
    pub(crate) fn peers(&self, own: NodeId) -> Vec<NodeId> {
        let all = self.progress.iter().map(|of| of.member);
        all.filter(|member| *member != own).collect()
    }

    /// Other members count from now on. Nothing is known of those who are new, even if they were members before.
    pub(crate) fn adopt(&mut self, members: &Members, own: NodeId, next: Index) {
        let all = members.all();
        let is_known = |member: &NodeId| self.slot(*member).is_ok();
        if !all.iter().all(is_known) {
            self.lease.begin_anew();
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

    /// Takes a proposal unless too much is waiting.
    pub(crate) fn propose(&mut self, config: &Config<S>, payload: Payload<S::Command>) -> bool {
        self.proposals.offer(config, payload)
    }

    /// The last index that a majority has on disk.
    pub(crate) fn durable_on_majority(&self, members: &Members) -> Index {
        members.reached(|member| self.of(member).map_or(Index(0), |of| of.matched))
    }

    /// The last read round that a majority has acknowledged.
    pub(crate) fn confirmed_round(&self, members: &Members) -> u64 {
        members.reached(|member| self.of(member).map_or(0, |of| of.round))
    }

    /// Whether a majority has been heard since the last time that this was asked.
    pub(crate) fn check_quorum(&mut self, members: &Members, own: NodeId) -> bool {
        let is_heard = |member| member == own || self.of(member).is_some_and(|of| of.active);
        let is_majority = members.decide(is_heard);
        self.progress.iter_mut().for_each(|of| of.active = false);
        is_majority
    }
}
