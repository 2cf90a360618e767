//! The Raft consensus protocol as one deterministic [`Machine`].
//!
//! Raft keeps a log of commands identical on all members of a group, and applies it to a [`StateMachine`]. It makes
//! progress while a majority of the members is running and connected. This crate implements Ongaro and Ousterhout,
//! *In Search of an Understandable Consensus Algorithm* (2014, extended version; "the paper"), with extensions from
//! Ongaro's dissertation, *Consensus: Bridging Theory and Practice* (2014). Figures and sections are those of the paper,
//! unless a comment names the dissertation.
//!
//! [`Raft`] does no I/O and reads no clock. In each *step*, [`Machine::step`] handles one event: a command, a message
//! or a timeout. The step produces *effects*: records to persist, messages to send, timers to arm and outputs for the
//! application. The code that performs these effects is the *driver*. The driver works in *turns*, each of which
//! handles all events that have arrived. It measures timers in *ticks*, and makes records durable with a *sync* of the
//! disk.
//!
//! # The paper's names
//!
//! | Figure 2 | here |
//! |---|---|
//! | server | node; a *member* if it is in the configuration, and a *voter* if it also counts towards majorities |
//! | currentTerm, votedFor, log | [`Raft::term`], [`Raft::vote`], [`Raft::log`]; [`Durable`] has the copies on disk |
//! | commitIndex, lastApplied | [`Raft::commit`] is both |
//! | nextIndex, matchIndex | [`Progress::next`], [`Progress::matched`] |
//! | RequestVote | [`Message::RequestVote`], answered by [`Message::Voted`] |
//! | AppendEntries | [`Message::Append`], answered by [`Message::Appended`] on success and [`Message::Conflicted`] on failure |
//! | the term and index of an entry, as in prevLogTerm and prevLogIndex | a [`Position`] |
//!
//! # The rules of Figure 2
//!
//! Most functions in these tables are private methods of [`Raft`]. The TLA+ column names the action or operator in
//! `specs/raft/Raft.tla`, where the action `Receive` calls the handlers of messages. The last column names a property
//! that the model checker tests, and that guards the rule. [`invariants`] defines the properties of Figure 3 and
//! several others. The rest are in the verification crates; start at `quorate-verify-raft`. In these properties, a
//! message is *released* when the driver sends it, and *backed* if its sender's disk has the state that it reports.
//!
//! ## All servers
//!
//! | rule | function | TLA+ | property |
//! |---|---|---|---|
//! | Persist currentTerm, votedFor and the log before responding. | [`set_term_and_vote`](Raft::set_term_and_vote); [`Effects::send`] holds a message until the earlier records are durable | `Persist`, `Promise`, `Sync` | a released message is backed by its sender's disk |
//! | If a message has a higher term, adopt that term and become a follower. | see below | `CatchUpWith` | election safety |
//! | Apply committed entries in log order. | [`commit_to`](Raft::commit_to) | `CommitTo` | state-machine safety |
//!
//! Six handlers apply the rule for a higher term. For replies, [`on_pre_voted`](Raft::on_pre_voted),
//! [`on_voted`](Raft::on_voted) and [`record_reply`](Raft::record_reply) call
//! [`step_down_to_term`](Raft::step_down_to_term). For requests, [`on_append`](Raft::on_append) and
//! [`on_install`](Raft::on_install) also note the new leader, and [`on_request_vote`](Raft::on_request_vote) persists
//! the new term and its vote in one record. The extensions below make exceptions: a node may ignore RequestVote while
//! it knows a leader or has made a lease promise. Pre-vote requests, granted pre-votes, and the messages of leases and
//! leadership transfers do not make a node adopt their term.
//!
//! ## Elections (`election.rs`)
//!
//! | rule | function | TLA+ | property |
//! |---|---|---|---|
//! | When the election timeout elapses, a follower or candidate starts an election. | [`on_election_timeout`](Raft::on_election_timeout) | `Timeout` | a leader is elected |
//! | A candidate increments currentTerm, votes for itself and sends RequestVote. | [`become_candidate`](Raft::become_candidate) | `Stand` | a term begins with a candidate |
//! | Reject RequestVote from an earlier term, and vote for at most one candidate per term. | [`on_request_vote`](Raft::on_request_vote) | `OnRequestVote` | a vote stands for its term |
//! | Vote only for a candidate whose log is at least as up to date (section 5.4.1). | [`is_up_to_date`](Raft::is_up_to_date) | `UpToDate` | leader completeness |
//! | A candidate with the votes of a majority becomes the leader. | [`on_voted`](Raft::on_voted), [`become_leader`](Raft::become_leader) | `OnVoted` | election safety |
//! | A candidate that receives AppendEntries from the new leader becomes a follower. | [`become_follower`](Raft::become_follower) | `Follow` | a leader stays, and a majority follows it |
//!
//! ## Log replication (`replication.rs`)
//!
//! | rule | function | TLA+ | property |
//! |---|---|---|---|
//! | The leader appends a client's command, and responds after applying it. | [`on_command`](Raft::on_command), [`on_replicate`](Raft::on_replicate), [`commit_to`](Raft::commit_to) | `ClientWrite`, `Replicate` | clients see a linearizable history |
//! | The leader sends periodic heartbeats. | [`on_heartbeat_timeout`](Raft::on_heartbeat_timeout) | `Heartbeat` | a submitted command is applied |
//! | The leader sends each follower the entries from its nextIndex on. | [`send_append`](Raft::send_append) | `SendAppends` | a submitted command is applied |
//! | Reject AppendEntries from an earlier term. | [`on_append`](Raft::on_append) | `OnAppend` | a leader only appends to its log |
//! | Reject AppendEntries if the log has no entry with prevLogTerm at prevLogIndex. | [`on_append`](Raft::on_append) | `OnAppend` | log matching |
//! | Truncate the log only at a conflicting entry, and append the new entries. | [`on_append`](Raft::on_append) | `OnAppend` | a released message is backed by its sender's disk |
//! | A follower raises commitIndex to leaderCommit, but not beyond the request's last entry. | [`on_append`](Raft::on_append) | `OnAppend` | state-machine safety |
//! | If AppendEntries succeeds, the leader updates nextIndex and matchIndex. | [`on_appended`](Raft::on_appended) | `OnAppended` | committed is durable |
//! | If AppendEntries fails, the leader lowers nextIndex and retries. | [`on_conflicted`](Raft::on_conflicted) | `OnConflicted` | acknowledged entries are not sent again |
//! | The leader commits an entry of its own term that a majority has stored (section 5.4.2, Figure 8). | [`advance_commit`](Raft::advance_commit) | `AdvanceCommit` | leader completeness |
//!
//! # The rest of the paper
//!
//! | rule | function | TLA+ | property |
//! |---|---|---|---|
//! | Membership changes use joint consensus (section 6; `change.rs`, `members.rs`). | [`on_change_members`](Raft::on_change_members), [`advance_membership_change`](Raft::advance_membership_change) | `ChangeMembers`, `GoOnChanging` | committed is durable |
//! | A snapshot replaces a committed prefix of the log (section 7; `snapshot.rs`). The state machine must [support snapshots](StateMachine::snapshots). | [`on_snapshot`](Raft::on_snapshot), [`on_save`](Raft::on_save) | `TakeSnapshot`, `SavePart` | recovery needs no record from before a snapshot |
//! | The leader sends InstallSnapshot to a follower that needs compacted entries (Figure 13). | [`send_snapshot`](Raft::send_snapshot), [`on_install`](Raft::on_install) | `SendSnapshot`, `OnInstall` | state-machine safety |
//! | A retried command is answered again, but applied only once (section 8). The table of client sessions is part of the replicated state. | [`Replicated::execute`] | `TakesEffect` | a retry gets the first answer |
//! | A read needs no log entry. It waits until a majority has confirmed the leader (section 8; `read.rs`). | [`on_read`](Raft::on_read), [`answer_reads`](Raft::answer_reads) | `ClientRead`, `AnswerReads` | clients see a linearizable history |
//!
//! # Differences from the paper
//!
//! | here | why |
//! |---|---|
//! | Requests and replies are separate messages, not RPCs. A reply names the index that it refers to. | Messages may be lost, duplicated and reordered, and the leader keeps no table of open requests. |
//! | A step does not wait for the disk. The driver holds the step's messages, and *releases* (sends) them after the sync. | The node handles further events during the sync. |
//! | A node sends its own vote and its own acknowledgement to itself as messages. | They then count only once they are durable, like those of other nodes. |
//! | The leader sends AppendEntries before its own disk has the entries. | The leader's and the followers' syncs run in parallel (dissertation, section 10.2.1). |
//! | The leader queues commands until the end of the turn ([`Timer::Replicate`]), and pipelines AppendEntries up to a limit of unacknowledged entries, the *window* ([`Flow`]). | One record, one sync and one round trip serve many commands (dissertation, section 10.2.2). |
//! | A rejection of AppendEntries names the follower's last entry that may match the leader's log (the *hint*). | The leader skips a whole term per round trip, not one entry (an optimization from section 5.3). |
//! | A new leader first appends a no-op entry. | Committing it also commits the entries of earlier terms, which reads must see (section 8). |
//! | commitIndex advances only as entries are applied. | The node then needs no separate lastApplied. |
//! | A follower's election timer fires twice. The follower first forgets its leader, and then starts an election. | A node that knows a leader can ignore RequestVote without reading a clock, so a removed member cannot depose that leader (section 6). |
//! | A candidate waits three election timeouts. | An election needs two syncs in a row, which may take longer than one timeout. |
//! | A leader that is being removed transfers its leadership before the last step of the change. | A leader is then always a voter, and never has to count majorities without itself. |
//!
//! # Extensions for production
//!
//! | extension | purpose | function | TLA+ |
//! |---|---|---|---|
//! | Pre-vote (dissertation, section 9.6; `election.rs`) | A node increments its term only if a majority would vote for it, so a node that returns from a partition does not depose the leader. | [`ask_for_pre_votes`](Raft::ask_for_pre_votes) | `AskForPreVotes` |
//! | Check-quorum (dissertation, section 6.2; `election.rs`) | A leader that gets no replies from a majority steps down. | [`on_quorum_timeout`](Raft::on_quorum_timeout) | `QuorumCheck` |
//! | Leadership transfer, or *hand-over* (dissertation, section 3.10; `hand_over.rs`) | A leader that must stop is replaced within two round trips, without an election timeout. | [`hand_over`](Raft::hand_over) | `HandOver` |
//! | Leader leases (`lease.rs`) | Followers promise not to vote for another node for a limited time, so the leader answers reads without a round trip. | [`use_lease`](Raft::use_lease) | `UseLease` |
//! | Slow disks (`slow_disks.rs`) | Election and quorum timers pause while a reply waits for a slow disk. A leader whose disk is much slower than the others' steps down. | [`waits_for_disks`](Raft::waits_for_disks) | |
//! | Detection of lost entries (`data_loss.rs`) | Raft assumes that a disk keeps acknowledged entries. Other members can sometimes prove that a disk has lost some. | [`disputed`](Raft::disputed), [`contradiction`](Raft::contradiction) | |
//! | Restore (`restore.rs`) | A member that has lost its disk recovers its term and log from all other members. | [`Machine::restore`] | `MCRaftLost.tla` |
//! | Repair (`repair.rs`) | Damaged records are rebuilt from the intact copies of all members. | [`Machine::repair`] | `MCRaftDamaged.tla` |
//!
//! # Promises to the application
//!
//! These properties judge a node by its commands, outputs, messages and records. Most of them are checked in the
//! simulation. Those of membership changes are also checked in small searches.
//!
//! | promise | property |
//! |---|---|
//! | [`Output::Applied`] and [`Output::Opened`] report each entry once, in log order. | applied entries are reported once, in order |
//! | Outputs keep their order, and an answer leaves only after the member's own disk has its entries. | outputs leave in the order of their steps; an answered entry is on the node's own disk |
//! | A retried command has its first [`Outcome`]. | a retry gets the first answer; outcomes follow the table of sessions |
//! | [`Output::Answered`] reflects every earlier write, and follows the outputs of those writes. So does the answer to a request for the read index. | clients see a linearizable history; a read follows the outputs that it reflects; a request for the read index is handled like a read |
//! | A refused write, read or opening has no effect. | a refused request has no effect |
//! | [`Refusal`] gives the reason, and names the known leader. | a refusal has its documented reason; a refusal names the known leader |
//! | [`Output::Became`] reports every change of [`Raft::term`], [`Raft::role`] and [`Raft::leader`]. | outputs report every change of term, role and leader; a known leader has led the term |
//! | [`Output::Copied`], [`Output::Saved`] and [`Output::Installed`] describe their snapshot. | outputs describe their snapshot; a snapshot is refused only for its documented reasons |
//! | [`Output::Unreadable`] reports a snapshot that cannot be decoded, or an entry of a later version. | a node reports data that it cannot read |
//! | [`Output::Members`] reports every change of [`Raft::members`] and [`Raft::members_at`]. | the last output of members equals the node's members |
//! | [`Command::ChangeMembers`] changes nothing unless `after` names the latest configuration. | a change that is based on another configuration is refused |
//! | A change is refused only for its documented reasons. It then takes effect only through another submission that was not refused. | a change is begun or refused as documented; a refused change does not take effect; an abandoned change is refused when that decision is committed |
//! | A change ends, also if a new member stays down and the leader changes. | a change ends with the requested voters or the former ones; a change of members ends |
//! | New members catch up before they vote, and get time as long as all of them reply. | a new member gets a vote only after it has the log; only the replies of all learners restart their timeout |
//! | [`Command::HandOver`] chooses the most up-to-date voter, or is refused. A slow successor may be elected after the refusal. | a hand-over goes to a suitable successor, or is refused; a hand-over releases the followers of its term |
//! | A leader respects the limits of [`Config`] on batches and unacknowledged entries. | a leader fills the window of a follower, and does not exceed it |
//! | [`Consensus::commit_timer`] may be fired early. | the commit timer sends the commit index, and hastens nothing else |
//! | With pre-vote, [`Consensus::election_timer`] may be fired early. | the election timer asks for pre-votes, and disturbs no leader |
//! | [`Consensus::contents`] and `progress_in` describe a message. | a message adds what its contents say; the progress in a message is what its sender has stored or committed |
//! | [`Raft::disputed`], [`Raft::has_lost`] and [`Raft::contradiction`] detect lost entries, and raise no false alarm. | a follower that has lost an acknowledged entry is noticed; a leader that contradicts a committed entry is noticed; no loss is reported while all disks keep their entries |
//! | A node does not help to depose a live leader, and a leader that is cut off steps down. | a node supports only candidates that could win, and none against its leader; a leader without replies from a majority steps down |
//! | Slow disks pause timers, and a leader with a much slower disk steps down. | a timer waits for a slow disk only if the node needs that disk; a leader steps down if, and only if, its disk is much slower |
//! | A message that no correct peer sends replaces no committed entry. | an impossible message changes no log and no count |
//! | A group without faults needs no election and no retry. | without faults, the leader stays; without faults, every request is answered without a retry |
//!
//! # Limits
//!
//! The log and the bytes of the latest snapshot are kept in memory. The transport must authenticate members. A member
//! that returns without its disk must be [restored](Machine::restore), or removed and added again.

#![allow(
    rustdoc::private_intra_doc_links,
    reason = "the introduction links private functions, so that rustdoc checks their names"
)]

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
    /// The node answers leaders and candidates, and waits for its election timeout.
    Follower,
    /// The node runs a pre-vote. The list has the nodes that have granted their pre-vote to this node.
    PreCandidate(Vec<NodeId>),
    /// The node is a candidate. The list has the nodes that have voted for it.
    Candidate(Vec<NodeId>),
    Leader(Leader<S>),
}

/// One node of a Raft group. See the [crate's introduction](crate).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Raft<S: StateMachine> {
    term: Term,
    vote: Option<NodeId>,
    log: Log<S::Command>,
    /// The index of the last entry that is committed and applied (commitIndex and lastApplied).
    commit: Index,
    /// The commitIndex to advance to in a later step. It is set if a step ran out of time before it had applied all
    /// committed entries.
    postponed: Option<Index>,
    role: Role<S>,
    /// The leader of the current term, if known. A follower forgets its leader at the election timeout.
    leader: Option<NodeId>,
    /// The configurations in the log. The latest one is in effect.
    members: Configurations,
    replicated: Replicated<S>,
    /// The snapshot that precedes the log.
    snapshot: Option<Arc<Snapshot>>,
    /// The incomplete snapshot that is being written to disk. This node is either taking it or receiving it from a
    /// leader.
    incoming: Option<Box<Incoming>>,
    /// Blocks of log entries that a snapshot has replaced, and whose memory is not freed yet. Each step frees one
    /// block, because freeing all at once could take too long.
    forgotten: Vec<Box<[Entry<S::Command>]>>,
    /// This node's promise to a leader that it will not vote for another node for a limited time, if any.
    promise: Option<Promise>,
}

impl<S: StateMachine> Raft<S> {
    /// The current term (currentTerm).
    pub fn term(&self) -> Term {
        self.term
    }

    /// The candidate that this node has voted for in the current term (votedFor).
    pub fn vote(&self) -> Option<NodeId> {
        self.vote
    }

    /// The log, including entries that are not durable yet.
    pub fn log(&self) -> &Log<S::Command> {
        &self.log
    }

    /// The index of the last entry that is committed and applied (commitIndex and lastApplied).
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

    /// The leader of the current term, if this node knows it. A leader returns itself.
    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// Whether this node is the leader of its current term.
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
        // Ignore replies from nodes that are not members. Requests are accepted from any node, because the sender may
        // be a new member that this node's log does not list yet. Ignoring its requests could block the group forever.
        if message.is_reply() && !self.members().contains(from) {
            return;
        }
        // Ignore the request while this node has promised a leader not to vote for another node (see `lease.rs`). The
        // candidate retries later, when the promise may have expired.
        if message.is_vote_request() && self.is_vote_blocked(from) {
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
            Message::HandOver { term, to } => self.on_hand_over_message(config, from, term, to, fx),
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
                    // Start the log after the snapshot now, because the snapshot's remaining records are sure to follow.
                    // The node's log had the entry `at` when the node took this snapshot. The replayed log lacks that
                    // entry, so earlier records have been deleted, which happens only after a snapshot is complete.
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
        let promise = Self::promise_after_restart(config, durable, fx);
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
        let members_before = self.members_mark();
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
        if self.members_mark() != members_before {
            self.refuse_abandoned_change(fx);
            self.report_members(fx);
        }
        debug_assert!(invariants::node(self).is_ok());
    }

    fn compact(&self, config: &Config<S>, last: Option<&Self::Record>) -> Vec<Self::Record> {
        match last {
            None => self.compaction_records(config),
            Some(_) => Vec::new(),
        }
    }

    fn waits_for(&self, config: &Config<S>, timer: Timer, delayed: &[NodeId]) -> bool {
        self.waits_for_disks(config, timer, delayed)
    }

    /// Splits an AppendEntries request that exceeds the transport's size limit. A request can be too large because the
    /// state machine may underestimate the size of a command.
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

    /// Identifies a snapshot part, so that the driver can drop a retransmission while the original may still be in
    /// transit. AppendEntries does not need this, because a retransmitted request has few entries or none.
    fn hash_retransmitted(message: &Self::Message, hasher: &mut impl Hasher) -> bool {
        let Message::Install { term, part } = message else {
            return false;
        };
        (term, part.at, part.number).hash(hasher);
        true
    }

    fn backed(to: NodeId, message: &Self::Message, sender: &Self::Durable) -> bool {
        // A message is backed if the sender's disk has the term, vote or entries that the message reports. It is also
        // backed if the disk has a later term, because the vote or the entries may have been overwritten in that term.
        let entered = |term: Term| sender.term >= term;
        match *message {
            Message::RequestPreVote { .. }
            | Message::PreVoted { .. }
            // `Promised` needs nothing on disk, because a restarted node grants no votes until any promise has expired.
            | Message::Promised { .. } => true,
            Message::RequestVote { term, .. }
            | Message::Append { term, .. }
            | Message::Conflicted { term, .. }
            | Message::Install { term, .. }
            | Message::HandOver { term, .. }
            | Message::Lease { term, .. }
            // For `Installing`, check only the term. The message does not guarantee that the parts received so far stay
            // on disk: a restart or another snapshot may discard them.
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
        Some(self.to_outline())
    }

    fn repair(
        config: &Config<S>,
        own: Remains<'_, Self::Record>,
        peers: Vec<Remains<'_, Self::Record>>,
    ) -> Repair<Self::Record> {
        repair::repair(config, own, peers)
    }
}
