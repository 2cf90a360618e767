//! The volatile state of a leader, including the progress of each member.

use crate::{Config, Epoch, Report, Role, StateMachine, Zab, Zxid};
use quorate_machine::{NodeId, committed_by_majority};
use quorate_replicated::Index;
use quorate_replicated::batch::Proposals;
use quorate_replicated::reads::Reads;
use quorate_replicated::slow_disks::DiskRace;

/// The phase of a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Phase {
    /// The leader waits for a majority to accept its epoch.
    Discovery,
    /// The leader waits for a majority to adopt its history.
    Synchronization,
    /// The leader is established, and serves clients.
    Broadcast,
}

/// The state of replication to one member, which decides the leader's next message to that member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Stage {
    /// The leader has no usable [`Report`] from the member, and requests one with each heartbeat.
    Unknown,
    /// The leader sends one synchronization step at a time, and waits for the member's next report.
    Synchronizing {
        /// The member's last report.
        report: Report,
        /// Whether the step for this report was sent since the last heartbeat. If so, a duplicate report is ignored.
        is_sent: bool,
    },
    /// The member is synchronized. The leader sends it proposals without waiting for acknowledgements.
    Streaming {
        /// The index of the last transaction that was sent to the member.
        sent: Index,
    },
}

impl Stage {
    /// Returns the member's last report while it is being synchronized, and `None` in the other stages.
    pub fn report(&self) -> Option<Report> {
        match *self {
            Stage::Synchronizing { report, .. } => Some(report),
            _ => None,
        }
    }
}

/// The leader's record of one member's progress. ZooKeeper calls the members that a leader serves *learners*.
///
/// The leader also keeps a record for itself, to count its own disk. That record stays in [`Stage::Unknown`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Learner {
    /// The member's id.
    pub member: NodeId,
    /// The state of replication to the member.
    pub stage: Stage,
    /// The highest index that the member has acknowledged as durable; `None` until its first `Ack` in this epoch.
    pub matched: Option<Index>,
    /// The latest read round that the member has acknowledged.
    pub round: u64,
    /// Whether the member has answered since the last quorum check.
    pub is_active: bool,
}

/// The volatile state of a leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Leader<S: StateMachine> {
    pub(crate) phase: Phase,
    /// The last zxid of the initial history, which is the history that the leader had when it began the epoch.
    pub(crate) initial: Zxid,
    /// One record for each member, including the leader, sorted by id.
    pub(crate) learners: Vec<Learner>,
    pub(crate) proposals: Proposals<S>,
    pub(crate) reads: Reads<S>,
    /// The latest read round that was sent.
    pub(crate) round: u64,
    /// Detects that the leader's disk is much slower than the followers' disks.
    pub(crate) race: DiskRace,
}

impl<S: StateMachine> Leader<S> {
    pub(crate) fn new(config: &Config<S>, initial: Zxid) -> Self {
        let learners = config.members.iter().map(|&member| Learner {
            member,
            stage: Stage::Unknown,
            matched: None,
            round: 0,
            is_active: false,
        });
        Leader {
            phase: Phase::Discovery,
            initial,
            learners: learners.collect(),
            proposals: Proposals::default(),
            reads: Reads::default(),
            round: 0,
            race: DiskRace::default(),
        }
    }

    /// The phase that the leader has reached.
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// The last zxid of the history that the leader had when it began the epoch.
    pub fn initial(&self) -> Zxid {
        self.initial
    }

    /// The progress of all members, including the leader, sorted by id.
    pub fn learners(&self) -> &[Learner] {
        &self.learners
    }

    /// The commands that are queued and not yet proposed.
    pub fn proposals(&self) -> &Proposals<S> {
        &self.proposals
    }

    /// The latest read round that was sent.
    pub fn round(&self) -> u64 {
        self.round
    }

    pub(crate) fn learner(&self, member: NodeId) -> Option<&Learner> {
        self.learners.iter().find(|of| of.member == member)
    }

    pub(crate) fn learner_mut(&mut self, member: NodeId) -> Option<&mut Learner> {
        self.learners.iter_mut().find(|of| of.member == member)
    }

    /// Returns the reports of the members that are being synchronized and have answered since the last quorum check.
    pub(crate) fn synchronizing(&self) -> impl Iterator<Item = Report> {
        let active = self.learners.iter().filter(|of| of.is_active);
        active.filter_map(|of| of.stage.report())
    }

    /// Returns the highest `v` such that `value` is at least `v` for a majority of the members.
    ///
    /// For a boolean `value`, the result is whether it is true for a majority.
    pub(crate) fn reached<T: Ord + Copy + Default>(&self, value: impl Fn(&Learner) -> T) -> T {
        let mut values: Vec<T> = self.learners.iter().map(value).collect();
        committed_by_majority(&mut values).unwrap_or_default()
    }

    /// Returns whether a majority, including the leader, has answered since the last call, and resets the record of answers.
    pub(crate) fn check_quorum(&mut self, config: &Config<S>) -> bool {
        let is_majority = self.reached(|of| of.is_active || of.member == config.id);
        self.learners.iter_mut().for_each(|of| of.is_active = false);
        is_majority
    }

    /// Returns whether the quorum check must be postponed, because it would fail only due to slow disks.
    ///
    /// `delayed` lists the members whose messages are waiting for a disk sync.
    pub(crate) fn waits_for(&self, config: &Config<S>, delayed: &[NodeId]) -> bool {
        let has_answered = |of: &Learner| of.is_active || of.member == config.id;
        // In discovery, `NewEpoch` is sent only after the leader's own sync, so no member can have answered before it.
        let is_unannounced = self.phase == Phase::Discovery && delayed.contains(&config.id);
        let may_answer = |of: &Learner| has_answered(of) || delayed.contains(&of.member);
        is_unannounced || (!self.reached(has_answered) && self.reached(may_answer))
    }

    /// Starts a heartbeat interval. Unanswered synchronization steps may be sent again, and an established leader
    /// compares the progress of its disk with that of the followers. `last` is the last index of the leader's log.
    pub(crate) fn on_heartbeat(&mut self, config: &Config<S>, last: Index) {
        for learner in &mut self.learners {
            if let Stage::Synchronizing { is_sent, .. } = &mut learner.stage {
                *is_sent = false;
            }
        }
        if self.phase == Phase::Broadcast {
            let has_target = |of: &Learner| of.matched >= Some(self.race.target());
            let own = self.learner(config.id).is_some_and(has_target);
            let others = self.reached(|of| of.member != config.id && has_target(of));
            self.race.on_heartbeat(config, own, others, last);
        }
    }
}

impl<S: StateMachine> Zab<S> {
    /// Marks `from` as active for the next quorum check, and returns its record.
    ///
    /// Returns `None` if this member is not the leader of `epoch`, in which case the answer must be ignored.
    pub(crate) fn answered(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        epoch: Epoch,
    ) -> Option<&mut Learner> {
        let learner = match &mut self.role {
            Role::Leading(leader) if epoch == self.epochs.accepted => leader.learner_mut(from)?,
            _ => return None,
        };
        learner.is_active = config.check_quorum && from != config.id;
        Some(learner)
    }
}
