//! ZAB, the atomic broadcast of ZooKeeper, as one deterministic [`Machine`].
//!
//! ZAB (Junqueira, Reed and Serafini, "Zab: High-performance broadcast for primary-backup systems", 2011) replicates a
//! history of transactions while a majority is up and connected. Unlike Raft, a leader makes a majority adopt its whole
//! history *before* it proposes anything. Each [`Epoch`] passes through four phases:
//!
//! 1. **Election** (`election.rs`). Members without a leader exchange their [`Credentials`], and support those with
//!    higher ones. The election only finds a promising leader. Safety does not depend on it.
//! 2. **Discovery** (`discovery.rs`). The prospective leader chooses a new epoch. A majority must promise to ignore
//!    earlier epochs, and confirm that none of its members has a more recent history than the leader.
//! 3. **Synchronization** (`synchronization.rs`). The leader makes each follower's history equal to its own, by
//!    truncation (TRUNC), missing transactions (DIFF) or a snapshot (SNAP). Only then does the follower store the new
//!    epoch as its current one and acknowledge the leader. A majority of such acknowledgements *establishes* the
//!    leader, and commits its initial history.
//! 4. **Broadcast** (`broadcast.rs`). The leader proposes transactions in batches, without waiting for earlier ones, and
//!    commits those that a majority has on disk. Reads need a round of messages, but no transaction.
//!
//! Sessions, snapshots, commands and outputs are those of [`quorate_replicated`], so [`Zab`] runs wherever another
//! [`Consensus`] protocol does. `snapshot.rs` compacts the log, `restore.rs` recovers a lost disk, `repair.rs` a
//! damaged one, and [`invariants`] has the properties of the paper.
//!
//! Synchronizing first costs more round trips after an election than Raft needs. It gives *primary order*: before a
//! leader proposes anything, it has delivered everything that earlier leaders will ever deliver.
//!
//! Traces and the explorer write epoch 2 as `e2`, and its zxid with the counter 3 as `e2:3`. Outputs and the raw state
//! use types that are shared with Raft, and show the same numbers as `t2` and `i3`.
//!
//! # Promises and properties
//!
//! The outputs, refusals and accessors of [`Consensus`] name their properties in [`quorate_replicated`]. These are the
//! promises of ZAB itself, with the names under which `quorate check zab` reports them:
//!
//! | promise | property |
//! |---|---|
//! | All members deliver the same history, in primary order. | total order; integrity; local primary order; global primary order; primary integrity |
//! | [`Zab::is_established`] is true for at most one member in an epoch. | one established leader per epoch |
//! | [`Leader::initial`] covers everything that earlier epochs deliver. | a leader has all committed transactions |
//! | [`Zab::epochs`] and [`Zab::log`] are what a restart recovers. | memory and disk agree once synced; no epoch is above the accepted one |
//! | [`Learner::matched`] is durable on that member. | committed is durable |
//! | Outputs keep their order, and an answer leaves only after the member's own disk has its entries. | outputs leave in the order of their steps; an answered entry is on the node's own disk |
//! | Leadership transfers and membership changes are refused. | an unsupported command is refused as busy |
//! | A snapshot is refused only if there is nothing new, or during a SNAP. | a refusal has its documented reason; an idle member can take a snapshot |
//! | An established leader stays while a majority answers. | without faults, the leader stays |
//!
//! # Differences from ZooKeeper
//!
//! - The wire protocol is not ZooKeeper's.
//! - The counter of a [`Zxid`] does not restart in a new epoch. It is also the index of the log, because revisions and
//!   fencing tokens must be dense.
//! - Support names the candidate's accepted epoch instead of an election round, and is discarded once the candidate has
//!   accepted another.
//! - Messages may be lost, duplicated or reordered. So every message names the history that it applies to, and a follower
//!   that cannot apply one is synchronized again.
//! - A commit is an index in the next proposal or heartbeat, and not a message for each transaction.
//! - Reads are linearizable.
//!
//! The members are fixed. Membership changes and leadership transfer are refused, and there are no read leases. A leader
//! whose disk is much slower than those of the others steps down, and stays out of the next election.

#![warn(missing_docs)]

mod broadcast;
mod discovery;
mod election;
pub mod invariants;
mod leader;
mod message;
pub mod notation;
mod repair;
mod restore;
mod snapshot;
mod storage;
mod synchronization;
#[cfg(feature = "wire")]
mod wire;

pub use election::{Credentials, Election};
pub use leader::{Leader, Learner, Phase, Stage};
pub use message::{Message, Report, Timer};
pub use quorate_replicated::{Command, Config, Consensus, Output, StateMachine};
pub use storage::{Durable, Epochs, Record};

use quorate_machine::{Checkpoint, Effects, Event, Machine, NodeId, Outline, Remains, Repair};
use quorate_replicated::transfer::Incoming;
use quorate_replicated::{
    Contents, Entry, Index, Log, Payload, Replicated, Request, RoleName, Snapshot, versions,
};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// The period of one leader. The runtime calls it a term.
pub type Epoch = quorate_replicated::Term;

/// The id of a transaction: its epoch, and its index in the log as the counter. Ordered by epoch first.
pub type Zxid = quorate_replicated::Position;

/// The role of a member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Role<S: StateMachine> {
    /// The member has no leader.
    Looking(Election),
    /// The member follows the leader of its accepted epoch.
    Following {
        /// The leader, established or not.
        leader: NodeId,
        /// Whether a proposal has shown that the leader is established (ZooKeeper's UPTODATE).
        is_up_to_date: bool,
    },
    /// The member leads its accepted epoch, or tries to.
    Leading(Leader<S>),
}

/// One member of a ZAB ensemble. See the [crate's introduction](crate).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Zab<S: StateMachine> {
    id: NodeId,
    epochs: Epochs,
    log: Log<S::Command>,
    /// The last transaction that is delivered to the state machine.
    commit: Index,
    /// A later committed transaction, if a step had no time to deliver the history up to it.
    postponed: Option<Index>,
    role: Role<S>,
    replicated: Replicated<S>,
    /// The snapshot that precedes the log.
    snapshot: Option<Arc<Snapshot>>,
    /// A snapshot that is being written.
    incoming: Option<Box<Incoming>>,
    /// Blocks of the log that a snapshot has replaced. Each step drops one, so that no step takes long.
    forgotten: Vec<Box<[Entry<S::Command>]>>,
}

impl<S: StateMachine> Zab<S> {
    /// The accepted and the current epoch, including changes that are not durable yet.
    pub fn epochs(&self) -> Epochs {
        self.epochs
    }

    /// The history after the snapshot, including transactions that are not durable yet.
    pub fn log(&self) -> &Log<S::Command> {
        &self.log
    }

    /// The role.
    pub fn role(&self) -> &Role<S> {
        &self.role
    }

    /// The state of this member as a leader, in any phase.
    pub fn leading(&self) -> Option<&Leader<S>> {
        match &self.role {
            Role::Leading(leader) => Some(leader),
            _ => None,
        }
    }

    /// Whether this member is an established leader.
    pub fn is_established(&self) -> bool {
        self.leading()
            .is_some_and(|leader| leader.phase == Phase::Broadcast)
    }

    fn receive(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        message: Message<S::Command>,
        fx: &mut Effects<Self>,
    ) {
        let is_own = from == config.id && !matches!(message, Message::Ack { .. });
        if is_own || !config.members.contains(&from) {
            return;
        }
        if let Some((epoch, is_discovered)) = message.leadership()
            && !self.follow(config, from, epoch, is_discovered, fx)
        {
            return;
        }
        match message {
            Message::Notification {
                accepted,
                credentials,
            } => self.on_notification(config, from, accepted, credentials, fx),
            Message::FollowerInfo { accepted, reply_to } => {
                self.on_follower_info(config, from, accepted, reply_to, fx);
            }
            Message::NewEpoch { .. } => self.report(from, fx),
            Message::AckEpoch { epoch, report } => {
                self.on_ack_epoch(config, from, epoch, report, fx);
            }
            Message::Rejected { accepted } => self.on_rejected(config, accepted, fx),
            Message::Trunc { last, to, .. } => self.on_trunc(from, last, to, fx),
            Message::Diff { prev, entries, .. } => self.on_diff(from, prev, entries, fx),
            Message::Snap { part, .. } => self.on_snap(from, *part, fx),
            Message::NewLeader { last, .. } => self.on_new_leader(from, last, fx),
            Message::Propose {
                prev,
                entries,
                commit,
                round,
                ..
            } => self.on_propose(from, prev, entries, commit, round, fx),
            Message::Ack {
                epoch,
                matched,
                round,
            } => self.on_ack(config, from, epoch, matched, round, fx),
        }
    }
}

impl<S: StateMachine> Machine for Zab<S> {
    type Config = Config<S>;
    type Command = Command<S>;
    type Message = Message<S::Command>;
    type Timer = Timer;
    type Record = Record<S::Command>;
    type Durable = Durable<S::Command>;
    type Output = Output<S>;

    fn apply(durable: &mut Self::Durable, record: &Self::Record) {
        durable.apply(record);
    }

    fn checkpoint(record: &Self::Record) -> Option<Checkpoint> {
        match record {
            Record::SnapshotBegun { .. } => Some(Checkpoint::Begins),
            Record::SnapshotComplete => Some(Checkpoint::Completes),
            Record::Epochs(_) | Record::Append { .. } | Record::SnapshotPart(_) => None,
        }
    }

    fn start(config: &Config<S>, durable: &Self::Durable, fx: &mut Effects<Self>) -> Self {
        let (base, snapshot) = (durable.log.base(), durable.saved.snapshot.clone());
        let (replicated, loaded) = Replicated::recover(config, base, snapshot.as_deref());
        if let Some(output) = loaded {
            fx.output(output);
        }
        fx.arm(Timer::Election, election::retry_ticks(config));
        Zab {
            id: config.id,
            epochs: durable.epochs,
            log: durable.log.clone(),
            commit: base.index,
            postponed: None,
            role: Role::Looking(Election::default()),
            replicated,
            snapshot,
            incoming: None,
            forgotten: Vec::new(),
        }
    }

    fn step(&mut self, config: &Config<S>, event: Event<Self>, fx: &mut Effects<Self>) {
        self.forgotten.pop();
        let before = (self.term(), self.role_name(), self.leader());
        match event {
            Event::Command(Command::Snapshot) => self.on_snapshot(config, fx),
            Event::Command(Command::Save(part)) => self.on_save(*part, fx),
            Event::Command(command) => match command.request() {
                request @ (Request::HandOver | Request::ChangeMembers) => {
                    fx.output(Output::busy(request));
                }
                _ => self.on_request(config, command, fx),
            },
            Event::Receive { from, message } => self.receive(config, from, message, fx),
            Event::Timeout(Timer::Election) => self.on_election_timeout(config, fx),
            Event::Timeout(Timer::Heartbeat) => self.on_heartbeat_timeout(config, fx),
            Event::Timeout(Timer::Quorum) => self.on_quorum_timeout(config, fx),
            Event::Timeout(Timer::Propose) => {
                self.deliver_postponed(fx);
                self.propose(config, fx);
            }
        }
        let (term, role, leader) = (self.term(), self.role_name(), self.leader());
        if before != (term, role, leader) {
            fx.output(Output::Became { term, role, leader });
        }
        debug_assert_eq!(invariants::node(self), Ok(()));
    }

    fn compact(&self, config: &Config<S>, last: Option<&Self::Record>) -> Vec<Self::Record> {
        match last {
            None => self.compacted(config),
            Some(_) => Vec::new(),
        }
    }

    fn waits_for(&self, config: &Config<S>, timer: Timer, delayed: &[NodeId]) -> bool {
        match (timer, &self.role) {
            // A new election round would not help while this member's disk is slow, because its messages would be held too.
            (Timer::Election, _) => delayed.contains(&config.id),
            (Timer::Quorum, Role::Leading(leader)) => leader.waits_for(config, delayed),
            _ => false,
        }
    }

    fn split(message: &Self::Message) -> Option<[Self::Message; 2]> {
        message.split()
    }

    fn split_record(record: &Self::Record) -> Option<[Self::Record; 2]> {
        let Record::Append { after, entries } = record else {
            return None;
        };
        let halves = quorate_replicated::batch::halve(*after, entries)?;
        Some(halves.map(|(after, entries)| Record::Append { after, entries }))
    }

    fn hash_retransmitted(message: &Self::Message, hasher: &mut impl Hasher) -> bool {
        match message {
            Message::Diff { epoch, prev, .. } => (epoch, prev).hash(hasher),
            Message::Snap { epoch, part } => (epoch, part.at, part.number).hash(hasher),
            _ => return false,
        }
        true
    }

    fn backed(_to: NodeId, message: &Self::Message, sender: &Self::Durable) -> bool {
        let Epochs {
            accepted, current, ..
        } = sender.epochs;
        // Skip the check once the sender has accepted a later epoch, whose leader may have truncated the history.
        accepted > message.epoch()
            || accepted == message.epoch()
                && match *message {
                    Message::AckEpoch { report, .. } => current >= report.credentials.epoch,
                    Message::Ack { matched, .. } => {
                        current == accepted && sender.log.last().index >= matched
                    }
                    _ => true,
                }
    }

    fn restore(
        config: &Config<S>,
        durable: &Self::Durable,
        peer: &Self::Durable,
    ) -> Option<Vec<Self::Record>> {
        Some(restore::records(config, durable, peer))
    }

    fn outline(&self) -> Option<Outline> {
        Some(self.outlined())
    }

    fn repair(
        config: &Config<S>,
        own: Remains<'_, Self::Record>,
        peers: Vec<Remains<'_, Self::Record>>,
    ) -> Repair<Self::Record> {
        repair::repair(config, own, peers)
    }
}

impl<S: StateMachine> Consensus<S> for Zab<S> {
    const NAME: &'static str = "zab";
    const HAS_CONTENTS: bool = true;
    const HAS_READ_INDEX: bool = true;

    fn replicated(&self) -> &Replicated<S> {
        &self.replicated
    }

    fn commit(&self) -> Index {
        self.commit
    }

    fn last_index(&self) -> Index {
        self.log.last().index
    }

    fn term(&self) -> Epoch {
        self.epochs.accepted
    }

    fn role_name(&self) -> RoleName {
        match self.role {
            Role::Leading(_) if self.is_established() => RoleName::Leader,
            Role::Leading(_) => RoleName::Candidate,
            Role::Looking(_) | Role::Following { .. } => RoleName::Follower,
        }
    }

    fn leader(&self) -> Option<NodeId> {
        match self.role {
            Role::Following {
                leader,
                is_up_to_date,
            } => is_up_to_date.then_some(leader),
            _ => self.is_established().then_some(self.id),
        }
    }

    fn snapshot(&self) -> Option<&Arc<Snapshot>> {
        self.snapshot.as_ref()
    }

    fn payload(&self, index: Index) -> Option<&Payload<S::Command>> {
        self.log.get(index).map(|entry| &entry.payload)
    }

    fn commit_timer(&self) -> Option<Timer> {
        // Heartbeats also time the leader's disk and repeat synchronization steps, so the timer must not be fired early
        // while either is in progress.
        let leader = self.leading()?;
        let is_free = !leader.race.is_running() && leader.synchronizing().next().is_none();
        (self.is_established() && is_free).then_some(Timer::Heartbeat)
    }

    fn election_timer(&self) -> Option<Timer> {
        let is_idle = matches!(&self.role, Role::Looking(election) if election.is_idle());
        is_idle.then_some(Timer::Election)
    }

    fn raise_term(durable: &Self::Durable, term: Epoch) -> Option<Self::Record> {
        let epochs = Epochs {
            accepted: term,
            promised: None,
            ..durable.epochs
        };
        (durable.epochs.accepted < term).then_some(Record::Epochs(epochs))
    }

    fn contents(message: &Self::Message) -> Contents {
        match message {
            Message::Diff { entries, .. } | Message::Propose { entries, .. }
                if !entries.is_empty() =>
            {
                Contents::Entries
            }
            Message::Snap { part, .. } => Contents::Snapshot(part.at.index),
            _ => Contents::Other,
        }
    }

    fn progress_in(&self, message: &Self::Message) -> Option<quorate_replicated::EntryProgress> {
        use quorate_replicated::EntryProgress::{Committed, Durable};
        match message {
            _ if message.epoch() != self.epochs.accepted => None,
            Message::Ack { matched, .. } => Some(Durable(*matched)),
            Message::Propose { commit, .. } => Some(Committed(*commit)),
            _ => None,
        }
    }

    fn version_in_message(message: &Self::Message) -> u16 {
        match message {
            Message::Diff { entries, .. } | Message::Propose { entries, .. } => {
                versions::in_entries(entries)
            }
            Message::Snap { part, .. } => versions::in_part(part),
            _ => versions::FIRST,
        }
    }

    fn version_in_record(record: &Self::Record) -> u16 {
        match record {
            Record::Append { entries, .. } => versions::in_entries(entries),
            Record::SnapshotPart(part) => versions::in_part(part),
            _ => versions::FIRST,
        }
    }
}
