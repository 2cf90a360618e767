//! Raft as one deterministic [`Machine`].
//!
//! Raft keeps a log of commands the same on every member, and applies it to a state machine, as long
//! as a majority is up and connected. This is the protocol of Ongaro and Ousterhout, "In Search of an
//! Understandable Consensus Algorithm" (2014), with the parts of Ongaro's dissertation (2014) that a
//! service cannot do without. How it goes, from top to bottom:
//!
//! **Terms and elections** (`election.rs`). Time is cut into [`Term`]s with at most one leader each. A
//! follower that hears no leader forgets it when [`Timer::Election`] first fires, and when it fires
//! again asks everybody whether they would vote for it ([`Message::RequestPreVote`]); a majority of
//! yeses and it enters the next term and asks for votes in earnest. A node votes once per term, for a
//! candidate whose log is at least as up to date as its own, and not while it hears a leader. The
//! record of term and vote is durable before the vote leaves: [`Effects::send`] sees to it. A leader
//! that no longer hears a majority steps down ([`Timer::Quorum`]).
//!
//! **Replication** (`replication.rs`). Commands gather until [`Timer::Replicate`], a timer of zero
//! ticks, fires at the end of the driver's turn; then they become one record, and one
//! [`Message::Append`] per follower. The append leaves before the leader's own disk has it, as it says
//! nothing about that disk; the leader counts itself through an acknowledgement that it promises
//! itself. Appends are pipelined: the next leaves before the last is acknowledged, up to a window. A
//! follower that lacks what precedes an append says where the logs may agree, skipping a term at a
//! time, and the leader probes there until one is accepted. An entry *of the leader's own term* that a
//! majority has on disk is committed, and everything before it (section 5.4.2, Figure 8).
//!
//! **Exactly once** (`session.rs`). Commands belong to sessions; a retried one is answered and not
//! applied again. The session table is part of the replicated state.
//!
//! **Reads** (`read.rs`). A read notes the commit index, waits until a majority has confirmed the
//! leader in a round that began after it, and is answered from the applied state: linearizable without
//! a log entry (dissertation, section 6.4). With a lease (`lease.rs`) the leader need not ask.
//!
//! **Log compaction** (`snapshot.rs`). A state machine that says how it is [saved](StateMachine::snapshots) takes the
//! place of the log up to some entry, on disk and in memory; a follower that needs older entries is sent the state
//! instead.
//!
//! **Handing over** (`hand_over.rs`). A leader that is to stop has a follower take its place, within two round trips.
//!
//! **Members change** (`members.rs`, `change.rs`) by joint consensus: an operator names the new ones, and the leader does the rest.
//!
//! **Slow disks** (`slow_disks.rs`). Members that are only slow are waited for; a leader whose disk is much slower than
//! others steps down.
//!
//! **Lost data** (`data_loss.rs`). A disk that lacks acknowledged entries breaks the protocol's assumptions. Leaders and
//! followers can find evidence of that.
//!
//! **Damaged records** (`repair.rs`) are rebuilt from the intact copies of all members.
//!
//! Properties that must hold are in [`invariants`]; the model checker, the simulator and the tests
//! share them.
//!
//! Caveats: the log is kept in memory, and so are the bytes of the last snapshot. The transport must authenticate
//! members: a member that returns without its disk must be [restored](Machine::restore), or removed and added again.

mod change;
mod compact;
mod consensus;
mod data_loss;
mod election;
mod hand_over;
pub mod invariants;
mod leader;
mod lease;
mod members;
mod message;
mod read;
mod repair;
mod replication;
mod restore;
mod salvage;
mod slow_disks;
mod snapshot;
#[cfg(feature = "wire")]
mod wire;

pub use data_loss::{Acknowledged, Committed};
pub use leader::{Flow, Leader, Progress};
pub use lease::{Lease, Promise};
pub use message::{Durable, Message, Record, Timer};
pub use quorate_replicated::{
    Command, Config, ConfigError, Consensus, Entry, Index, Log, Members, Outcome, Output, Part,
    Payload, Position, Refusal, Replicated, Request, RoleName, Saved, SessionId, Snapshot,
    SnapshotFormat, StateCopy, StateMachine, Term,
};

use bytes::Bytes;
use members::Configurations;
use quorate_machine::{Checkpoint, Effects, Event, Machine, NodeId, Outline, Remains, Repair};
use quorate_replicated::transfer::Incoming;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// A node's role in its term.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Role<S: StateMachine> {
    /// Follows, votes, waits.
    Follower,
    /// Runs a pre-vote; holds the nodes that granted it.
    PreCandidate(Vec<NodeId>),
    /// Stands for election; holds the nodes that voted for it.
    Candidate(Vec<NodeId>),
    Leader(Leader<S>),
}

/// One node of a Raft group. See the [crate's introduction](crate).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Raft<S: StateMachine> {
    term: Term,
    vote: Option<NodeId>,
    log: Log<S::Command>,
    /// The last entry that is committed and applied.
    commit: Index,
    /// A later committed entry, if a step had no time to apply the log up to it.
    postponed: Option<Index>,
    role: Role<S>,
    /// The leader that this node has heard in this term, lately.
    leader: Option<NodeId>,
    /// The membership, according to the log.
    members: Configurations,
    replicated: Replicated<S>,
    /// The snapshot that precedes the log.
    snapshot: Option<Arc<Snapshot>>,
    /// A snapshot that is being written.
    incoming: Option<Box<Incoming>>,
    /// Blocks of the log that a snapshot has replaced: one is dropped in each step.
    forgotten: Vec<Box<[Entry<S::Command>]>>,
    /// The promise that keeps this node from voting.
    promise: Option<Promise>,
}

impl<S: StateMachine> Raft<S> {
    /// The current term.
    pub fn term(&self) -> Term {
        self.term
    }

    /// The vote in the current term.
    pub fn vote(&self) -> Option<NodeId> {
        self.vote
    }

    /// The log, including what is not durable yet.
    pub fn log(&self) -> &Log<S::Command> {
        &self.log
    }

    /// The last committed and applied entry.
    pub fn commit(&self) -> Index {
        self.commit
    }

    pub fn role(&self) -> &Role<S> {
        &self.role
    }

    /// The replicated state as of [`Raft::commit`].
    pub fn replicated(&self) -> &Replicated<S> {
        &self.replicated
    }

    /// The leader that this node believes in: itself if it leads.
    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// Whether this node leads.
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    fn role_name(&self) -> RoleName {
        match self.role {
            Role::Follower => RoleName::Follower,
            Role::PreCandidate(_) => RoleName::PreCandidate,
            Role::Candidate(_) => RoleName::Candidate,
            Role::Leader(_) => RoleName::Leader,
        }
    }

    fn receive(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        message: Message<S::Command>,
        fx: &mut Effects<Self>,
    ) {
        // Only members are asked, so only they can answer. Others may ask: this node's log need not say yet who they are, and who
        // waits for a member that refuses them would wait for ever.
        if message.is_answer() && !self.members().contains(from) {
            return;
        }
        // Candidates ask again: by then the promise that binds this node may have ended.
        if message.is_candidates() && self.is_bound(from) {
            return;
        }
        match message {
            Message::RequestPreVote { term, last } => {
                self.on_request_pre_vote(from, term, last, fx);
            }
            Message::PreVoted { term, granted } => {
                self.on_pre_voted(config, from, term, granted, fx);
            }
            Message::RequestVote { term, last } => {
                self.on_request_vote(config, from, term, last, fx);
            }
            Message::Voted { term, granted } => self.on_voted(config, from, term, granted, fx),
            Message::Append {
                term,
                prev,
                entries,
                commit,
                round,
            } => {
                let append = replication::Append {
                    term,
                    prev,
                    entries,
                    commit,
                    round,
                };
                self.on_append(config, from, append, fx);
            }
            Message::Appended {
                term,
                matched,
                round,
            } => self.on_appended(config, from, term, matched, round, fx),
            Message::Conflicted {
                term,
                refused,
                hint,
                round,
            } => self.on_conflicted(config, from, term, refused, hint, round, fx),
            Message::Install { term, part } => self.on_install(config, from, term, *part, fx),
            Message::Installing { term, at, next } => {
                self.on_installing(config, from, term, at, next, fx);
            }
            Message::HandOver { term, to } => self.on_released(config, from, term, to, fx),
            Message::Lease { term, number } => self.on_lease(config, from, term, number, fx),
            Message::Promised { term, number } => self.on_promised(from, term, number),
        }
    }
}

impl<S: StateMachine> Machine for Raft<S> {
    type Config = Config<S>;
    type Command = Command<S>;
    type Message = Message<S::Command>;
    type Timer = Timer;
    type Record = Record<S::Command>;
    type Durable = Durable<S::Command>;
    type Output = Output<S>;

    fn apply(durable: &mut Self::Durable, record: &Self::Record) {
        match record {
            Record::Vote { term, vote } => {
                durable.term = *term;
                durable.vote = *vote;
            }
            Record::Append { after, entries } => {
                durable.log.splice(*after, entries.iter().cloned());
            }
            Record::SnapshotBegun {
                at,
                own,
                term,
                vote,
            } => {
                durable.term = *term;
                durable.vote = *vote;
                durable.saved.begin(*at);
                if *own && !durable.log.contains(*at) {
                    // The records before this one were released: the snapshot follows.
                    durable.log = Log::starting_after(*at);
                }
            }
            Record::SnapshotPart(part) => durable.saved.add(part),
            Record::SnapshotComplete => {
                if let Some(at) = durable.saved.complete() {
                    durable.log.begin_after(at);
                }
            }
        }
    }

    fn checkpoint(record: &Self::Record) -> Option<Checkpoint> {
        match record {
            Record::SnapshotBegun { .. } => Some(Checkpoint::Begins),
            Record::SnapshotComplete => Some(Checkpoint::Completes),
            Record::Vote { .. } | Record::Append { .. } | Record::SnapshotPart(_) => None,
        }
    }

    fn start(config: &Config<S>, durable: &Self::Durable, fx: &mut Effects<Self>) -> Self {
        let snapshot = durable.saved.snapshot.clone();
        let at = durable.log.base();
        let (replicated, report) = Replicated::recover(config, at, snapshot.as_deref());
        if let Some(report) = report {
            fx.output(report);
        }
        let promise = Self::remembered(config, durable, fx);
        fx.arm(
            Timer::Election,
            config.first_election_ticks(promise.is_some()),
        );
        let first = || {
            let first = Members::new(config.members.iter().copied(), Bytes::new());
            (Index(0), Arc::new(first))
        };
        let committed = replicated.members().cloned().unwrap_or_else(first);
        let mut members = Configurations::new(committed);
        members.splice(at.index, durable.log.entries());
        let raft = Raft {
            term: durable.term,
            vote: durable.vote,
            log: durable.log.clone(),
            commit: durable.log.base().index,
            postponed: None,
            role: Role::Follower,
            leader: None,
            members,
            replicated,
            snapshot,
            incoming: None,
            forgotten: Vec::new(),
            promise,
        };
        if raft.members_at().0 > Index(0) {
            raft.report_members(fx);
        }
        raft
    }

    fn step(&mut self, config: &Config<S>, event: Event<Self>, fx: &mut Effects<Self>) {
        self.forgotten.pop();
        let before = (self.term, self.role_name(), self.leader);
        let members_before = self.members_at();
        match event {
            Event::Command(Command::Snapshot) => self.on_snapshot(config, fx),
            Event::Command(Command::Save(part)) => self.on_save(*part, fx),
            Event::Command(command) => self.on_command(config, command, fx),
            Event::Receive { from, message } => self.receive(config, from, message, fx),
            Event::Timeout(Timer::Election) => self.on_election_timeout(config, fx),
            Event::Timeout(Timer::Heartbeat) => self.on_heartbeat_timeout(config, fx),
            Event::Timeout(Timer::Quorum) => self.on_quorum_timeout(config, fx),
            Event::Timeout(Timer::Replicate) => {
                self.apply_postponed(fx);
                self.use_lease(config, fx);
                self.on_replicate(config, fx);
            }
            Event::Timeout(Timer::HandOver) => self.on_hand_over_timeout(fx),
            Event::Timeout(Timer::Learners) => self.on_learners_timeout(config, fx),
            Event::Timeout(Timer::Lease) => self.on_lease_timeout(),
            Event::Timeout(Timer::Promise) => self.on_promise_timeout(),
        }
        let after = (self.term, self.role_name(), self.leader);
        if before != after {
            let (term, role, leader) = after;
            fx.output(Output::Became { term, role, leader });
        }
        if self.members_at() != members_before {
            self.report_members(fx);
        }
        debug_assert!(invariants::node(self).is_ok());
    }

    fn compact(&self, config: &Config<S>, last: Option<&Self::Record>) -> Vec<Self::Record> {
        match last {
            None => self.compacted(config),
            Some(_) => Vec::new(),
        }
    }

    // The deprecated name of `compact`, for existing callers.
    fn restate(&self, config: &Config<S>, last: Option<&Self::Record>) -> Vec<Self::Record> {
        self.compact(config, last)
    }

    fn waits_for(&self, config: &Config<S>, timer: Timer, delayed: &[NodeId]) -> bool {
        self.waits_for_disks(config, timer, delayed)
    }

    /// Entries are as long as the state machine says, which need not be true.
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

    /// Appends are not limited here: a repeated one carries few entries or none.
    fn hash_retransmitted(message: &Self::Message, hasher: &mut impl Hasher) -> bool {
        let Message::Install { term, part } = message else {
            return false;
        };
        (term, part.at, part.number).hash(hasher);
        true
    }

    fn backed(to: NodeId, message: &Self::Message, sender: &Self::Durable) -> bool {
        // A sender whose disk has entered a later term made its claim in good faith earlier.
        let entered = |term: Term| sender.term >= term;
        match *message {
            Message::RequestPreVote { .. }
            | Message::PreVoted { .. }
            // A restart keeps all promises.
            | Message::Promised { .. } => true,
            Message::RequestVote { term, .. }
            | Message::Append { term, .. }
            | Message::Conflicted { term, .. }
            | Message::Install { term, .. }
            | Message::HandOver { term, .. }
            | Message::Lease { term, .. }
            // It asks for a part. Those before it may be gone: a restart forgets them, another snapshot replaces them.
            | Message::Installing { term, .. } => entered(term),
            Message::Voted { term, granted } => {
                sender.term > term || (sender.term == term && (!granted || sender.vote == Some(to)))
            }
            Message::Appended { term, matched, .. } => {
                sender.term > term || (sender.term == term && sender.log.last().index >= matched)
            }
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
