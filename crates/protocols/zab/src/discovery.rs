//! Phase 1, discovery: a majority accepts a new epoch. Also the ways in which an epoch ends.
//!
//! A member promises an epoch to one prospective leader, and stores that before it answers. So at most one leader
//! completes the discovery of an epoch. After its promise a member acknowledges nothing of earlier epochs, so its report
//! covers all that it will ever have acknowledged in them.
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

/// A leader with a slow disk stays out of the election for so many election timeouts.
const ABSTENTION_TIMEOUTS: u32 = 2;

impl<S: StateMachine> Zab<S> {
    /// Becomes the prospective leader of an epoch above its own and `highest`.
    pub(crate) fn lead(&mut self, config: &Config<S>, highest: Epoch, fx: &mut Effects<Self>) {
        let highest = highest.max(self.epochs.accepted);
        let epoch = highest.next();
        if epoch == highest {
            return; // The last epoch must not be used twice.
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
        // Two leaders may divide the same state into different parts.
        self.incoming.take_if(|incoming| incoming.leader.is_some());
    }

    /// Follows the sender of a leader's message if its epoch allows that. Returns whether the message is to be handled.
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
        // An election is decided by credentials, so followers may all time out at once.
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
            // This waits until the leader's own promise and history are durable. So any answer proves that they are,
            // and the leader can count itself without an acknowledgement.
            fx.send(to, message);
        }
    }

    /// Sends this member's report to its leader, once all that it describes is durable.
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
        // Each proposal after a gap is answered with the same report, and one answer to them is enough.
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

    /// A member has accepted a later epoch, so it can never follow this leader. Only a new epoch can include it.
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

    /// Steps down if discovery has failed, if no majority answers, or if other members would serve much faster.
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
            // A check that follows at once finds no answers. The disk thus changes only a duration, not the model.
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
        let reads = former
            .reads
            .iter()
            .map(|read| Request::Read { id: read.id });
        for request in proposals.chain(reads) {
            fx.output(Output::not_leader(request, self.leader()));
        }
    }
}
