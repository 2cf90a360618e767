//! Phase 1, discovery: a majority accepts a new epoch. This module also makes a leader step down.
//!
//! A member promises an epoch to one prospective leader, and stores that before it answers. So at most one leader
//! completes the discovery of an epoch. After its promise, a member rejects proposals of earlier epochs, so its report
//! includes every transaction that it acknowledged in those epochs.
//!
//! In the paper, the leader fetches the most recent history of the majority. Here, as in ZooKeeper, it must already have
//! it: a member that reports a more recent history is not counted.

use crate::election::retry_ticks;
use crate::{
    Config, Election, Epoch, Leader, Message, Output, Phase, Record, Report, Role, Stage,
    StateMachine, Timer, Zab,
};
use quorate_machine::{Effects, NodeId};
use quorate_replicated::{Consensus, Payload, Request};

/// The number of election timeouts for which a leader that stepped down because of a slow disk is not a candidate.
const ABSTENTION_TIMEOUTS: u32 = 2;

impl<S: StateMachine> Zab<S> {
    /// Becomes the prospective leader of a new epoch, which is greater than both the accepted epoch and `highest`.
    pub(crate) fn lead(&mut self, config: &Config<S>, highest: Epoch, fx: &mut Effects<Self>) {
        let highest = highest.max(self.epochs.accepted);
        let epoch = highest.next();
        if epoch == highest {
            return; // The epoch counter is exhausted, and an epoch must not be reused.
        }
        self.accept(epoch, Some(config.id), fx);
        self.change_role(Role::Leading(Leader::new(config, self.log.last())), fx);
        fx.disarm(Timer::Election);
        Self::expect_quorum(config, fx);
        self.on_heartbeat_timeout(config, fx);
        self.complete_discovery(config, fx);
    }

    fn accept(&mut self, epoch: Epoch, promised: Option<NodeId>, fx: &mut Effects<Self>) {
        (self.epochs.accepted, self.epochs.promised) = (epoch, promised);
        fx.persist(Record::Epochs(self.epochs));
        // Discard a partly received snapshot, because the next leader may split the same state into different parts.
        self.incoming.take_if(|incoming| incoming.leader.is_some());
    }

    /// Checks the epoch of a message from `leader`, and becomes its follower if the epoch is acceptable.
    ///
    /// Returns `false` if the message must be ignored: its epoch is old, or the sender is still in discovery and this
    /// member has not promised the epoch to it.
    pub(crate) fn follow(
        &mut self,
        config: &Config<S>,
        leader: NodeId,
        epoch: Epoch,
        is_discovered: bool,
        fx: &mut Effects<Self>,
    ) -> bool {
        let accepted = self.epochs.accepted;
        if epoch < accepted {
            fx.send(leader, Message::Rejected { accepted });
            return false;
        }
        if epoch > accepted {
            self.accept(epoch, Some(leader), fx);
        } else if !is_discovered && self.epochs.promised != Some(leader) {
            return false;
        }
        let is_same = matches!(self.role, Role::Following { leader: same, .. } if same == leader);
        if epoch > accepted || !is_same {
            let role = Role::Following {
                leader,
                is_up_to_date: false,
            };
            self.change_role(role, fx);
        }
        // Credentials decide an election, so the timeout needs to be random only if elections are disabled.
        let (least, most) = (*config.election_ticks.start(), *config.election_ticks.end());
        let most = if config.pre_vote { least } else { most };
        fx.arm(Timer::Election, least..=most);
        true
    }

    /// Asks `to` to accept this leader's epoch and to report its history.
    pub(crate) fn announce_epoch(&self, to: NodeId, fx: &mut Effects<Self>) {
        let is_discovered = self.leading().is_some_and(|l| l.phase != Phase::Discovery);
        let message = Message::NewEpoch {
            epoch: self.epochs.accepted,
            is_discovered,
        };
        if is_discovered {
            fx.send_before_sync(to, message);
        } else {
            // The message is held until the leader's own promise and history are durable. Any answer therefore proves
            // that they are durable, and the leader can count itself without an acknowledgement.
            fx.send(to, message);
        }
    }

    /// Sends this member's report to its leader, once the reported state is durable.
    pub(crate) fn report(&self, leader: NodeId, fx: &mut Effects<Self>) {
        let report = Report {
            credentials: self.credentials(),
            receiving: self.receiving(),
        };
        let epoch = self.epochs.accepted;
        fx.send(leader, Message::AckEpoch { epoch, report });
    }

    pub(crate) fn on_ack_epoch(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        epoch: Epoch,
        report: Report,
        fx: &mut Effects<Self>,
    ) {
        let Some(learner) = self.answered(config, from, epoch) else {
            return;
        };
        let is_stale = learner.matched.is_some_and(|matched| {
            report.credentials.epoch < epoch || report.credentials.last.index < matched
        });
        // A follower sends the same report for every proposal after a gap. Send the next step only for the first one.
        let is_sent = true;
        if is_stale || learner.stage == (Stage::Synchronizing { report, is_sent }) {
            return;
        }
        let is_sent = false;
        learner.stage = Stage::Synchronizing { report, is_sent };
        match self.leading().map(|leader| leader.phase) {
            Some(Phase::Discovery) => self.complete_discovery(config, fx),
            _ => self.synchronize(config, from, fx),
        }
    }

    /// Begins synchronization if a majority has accepted the epoch and has no more recent history than this leader.
    fn complete_discovery(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        let own = self.credentials();
        let Role::Leading(leader) = &mut self.role else {
            return;
        };
        let reports = leader.learners.iter().filter_map(|of| of.stage.report());
        let behind = reports.filter(|report| report.credentials <= own);
        if behind.count() + 1 < config.majority() {
            return;
        }
        leader.phase = Phase::Synchronization;
        self.epochs.current = self.epochs.accepted;
        fx.persist(Record::Epochs(self.epochs));
        self.acknowledge(config.id, 0, fx);
        match config.check_quorum {
            true => Self::expect_quorum(config, fx),
            false => fx.disarm(Timer::Quorum),
        }
        for peer in config.peers() {
            self.synchronize(config, peer, fx);
        }
    }

    /// Steps down because a member has accepted a later epoch. That member can never follow this leader, so a new
    /// epoch is needed to include it.
    pub(crate) fn on_rejected(
        &mut self,
        config: &Config<S>,
        accepted: Epoch,
        fx: &mut Effects<Self>,
    ) {
        if self.leading().is_some() && accepted > self.epochs.accepted {
            self.accept(accepted, None, fx);
            self.look(Election::default(), retry_ticks(config), fx);
        }
    }

    /// Steps down if discovery has failed, if no majority answers, or if the leader's disk is much slower than the others.
    pub(crate) fn on_quorum_timeout(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        let Role::Leading(leader) = &mut self.role else {
            return;
        };
        let is_slow = leader.race.is_lost();
        if !leader.check_quorum(config) || leader.phase == Phase::Discovery {
            let long = ABSTENTION_TIMEOUTS.saturating_mul(*config.election_ticks.end());
            let ticks = match is_slow {
                true => long..=long,
                false => retry_ticks(config),
            };
            self.look(Election::abstaining(), ticks, fx);
        } else if is_slow {
            // Repeat the check immediately. It will find no new answers, and the leader will step down. This way a slow
            // disk changes only a timer's duration, which the model checker ignores, and needs no state in the model.
            fx.arm(Timer::Quorum, 0..=0);
        } else {
            Self::expect_quorum(config, fx);
        }
    }

    fn expect_quorum(config: &Config<S>, fx: &mut Effects<Self>) {
        let timeout = *config.election_ticks.end();
        fx.arm(Timer::Quorum, timeout..=timeout);
    }

    /// Changes the role. A former leader stops its timers, and refuses the requests that it has not proposed.
    pub(crate) fn change_role(&mut self, role: Role<S>, fx: &mut Effects<Self>) {
        let Role::Leading(former) = std::mem::replace(&mut self.role, role) else {
            return;
        };
        for timer in [Timer::Heartbeat, Timer::Quorum, Timer::Propose] {
            fx.disarm(timer);
        }
        let proposals = former.proposals.as_slice().iter();
        let proposals = proposals.filter_map(|payload| match *payload {
            Payload::Open { nonce, .. } => Some(Request::Open { nonce }),
            Payload::Write {
                session, sequence, ..
            } => Some(Request::Write { session, sequence }),
            Payload::Noop | Payload::Members(_) => None,
        });
        let reads = former.reads.all().map(|read| Request::Read { id: read.id });
        for request in proposals.chain(reads) {
            fx.output(Output::not_leader(request, self.leader()));
        }
    }
}
