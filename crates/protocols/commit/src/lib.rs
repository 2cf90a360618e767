//! Two-phase commit as one deterministic [`Machine`]: a transaction takes effect on all its participants or on none.
//!
//! Every node can be both a coordinator and a participant, and one [`Commit`] implements both roles. The work of a
//! transaction is opaque to the protocol. Each node has a **resource**, such as a database, which prepares its share of
//! the work and later commits or aborts it. The **caller** is the client that begins the transaction.
//!
//! ```text
//!  caller        coordinator              participants               their resources
//!    │   Begin        │    Prepare(work)       │        Prepare(work)        │
//!    ├───────────────►├───────────────────────►├────────────────────────────►│
//!    │                │                        │◄────────────────────────────┤ durable there
//!    │                │    Voted(yes)          │ ▓ voted yes    Prepared(yes)│
//!    │                │◄───────────────────────┤                             │
//!    │   Finished   ▓ │ committed              │                             │
//!    │◄───────────────┤    Decided(commit)     │                             │
//!    │                ├───────────────────────►│                  Commit     │
//!    │                │                        ├────────────────────────────►│
//!    │                │    Acknowledged        │ ▓ decided        Done       │
//!    │              ▓ │◄───────────────────────┤◄────────────────────────────┤ durable there
//!    │          ended │    Forget              │                             │
//!    │                ├───────────────────────►│ ▓ forgotten          ▓ a record, durable before what follows
//! ```
//!
//! The diagram shows a transaction that commits. ▓ marks a record in a node's log, and "durable there" marks a write to
//! the resource's own disk.
//!
//! # The protocol
//!
//! The protocol is that of Bernstein, Hadzilacos and Goodman, *Concurrency Control and Recovery in Database Systems*
//! (1987), chapter 7. Presumed abort is from Mohan, Lindsay and Obermarck, *Transaction Management in the R\*
//! Distributed Database Management System* (1986).
//!
//! [`Commit`] does no I/O. Each [`Machine::step`] handles one event, and produces [`Effects`]: records to persist,
//! messages to send and timers to arm. Most functions in the table are private methods of [`Commit`]. The TLA+ column
//! names the action in `specs/commit/Commit.tla`, and the operator that it applies. The last column names the property
//! that the model checker uses to guard the rule. AC1 to AC5 are the book's conditions for atomic commitment; see also
//! [`invariants`]. Elsewhere in this crate, a paragraph that begins with "Property" names such a property too.
//!
//! | rule | function | TLA+ | property |
//! |---|---|---|---|
//! | The coordinator sends [`Message::Prepare`] (the book's VOTE-REQ) to all participants. | [`begin`](Commit::begin) in `coordinator.rs` | `Begin`, `OnBegin` | AC4: no abort if all vote yes and nothing fails |
//! | A participant sends a yes vote ([`Message::Voted`]) only after it is durable in the resource and in the node's log. | [`on_prepare`](Commit::on_prepare) and [`on_prepared`](Commit::on_prepared) in `participant.rs` | `Vote`, `OnPrepared` | a yes vote is durable until its transaction ends |
//! | If all vote yes, the coordinator logs the commit and then sends [`Message::Decided`]. The transaction is committed once that record is durable. | [`on_voted`](Commit::on_voted) and [`commit`](Commit::commit) in `coordinator.rs` | `Receive`, `CommitIt` | AC3: commit only if all have voted yes |
//! | The coordinator aborts after a no vote, or if the votes time out. | [`abort`](Commit::abort) in `coordinator.rs` | `Receive` or `LosePatience`, `AbortIt` | AC1: participants that decide decide the same |
//! | A participant that has voted yes is *uncertain*: it may neither commit nor abort until it learns the decision. | [`on_decided`](Commit::on_decided) in `participant.rs` | `Receive`, `OnDecided` | a participant stays uncertain until it learns the decision |
//! | *Cooperative termination:* after a timeout, an uncertain participant asks the coordinator, and sends [`Message::Inquire`] (DECISION-REQ) to the other participants. | [`on_participant_timeout`](Commit::on_participant_timeout) in `participant.rs` | `Wait`, `OnWaiting` | AC5: every participant that has voted decides |
//! | A participant that knows the decision answers with it. One that has not voted yes aborts, and answers with that decision. | [`on_inquire`](Commit::on_inquire) in `participant.rs` | `Receive`, `OnInquire` | AC1: participants that decide decide the same |
//! | *Presumed abort:* the coordinator logs no abort, and answers a yes vote for an unknown transaction with an abort. So it keeps a commit until all participants have sent [`Message::Acknowledged`]. | [`on_voted`](Commit::on_voted) and [`on_acknowledged`](Commit::on_acknowledged) in `coordinator.rs` | `Receive`, `OnVoted` and `OnAcknowledged` | a coordinator keeps a committed transaction until it has ended |
//! | A restarted node recovers its votes and decisions from its log. | [`Machine::start`] | `Recover`, `Start` | memory and disk agree once synced |
//!
//! The protocol **blocks** if the coordinator is down and all running participants are uncertain. They must wait for
//! the coordinator, because it may have decided either way. No protocol that stores the decision on a single node can
//! avoid this (Bernstein et al., section 7.4). The protocol above is therefore called the *blocking mode*
//! ([`Mode::Blocking`]).
//!
//! # Differences from the textbook
//!
//! - **The coordinator resends its decision only on request**, so it needs no timer for a committed transaction. An
//!   uncertain participant repeats its vote to request the decision. A participant that has committed repeats its
//!   acknowledgement.
//! - **[`Message::Forget`] ends a committed transaction.** A participant keeps a commit until all participants have
//!   committed, because another one may still inquire. So no uncertain participant can ask about a forgotten commit,
//!   and "abort" is a safe answer for any unknown transaction.
//! - **A participant does not remember each transaction that it aborts before voting.** To bound its state, it keeps
//!   only one *mark* per coordinator. The mark is the latest transaction that it has voted yes on or *durably refused*,
//!   that is, logged that it will never vote yes on. See [Forgetting transactions](#forgetting-transactions).
//! - **The coordinator logs no start record**, which saves a sync. To keep transaction ids unique, it logs a new
//!   *epoch* once per *incarnation*, which is the time from a start of the node until it stops or crashes. See
//!   [`TxnId`].
//! - **A transaction can be decided by consensus**, so that it does not block. See [Non-blocking
//!   mode](#non-blocking-mode).
//!
//! # States
//!
//! A reply waits until the records before it are durable, unless the table says "at once". An event that is not listed
//! changes nothing. The tables assume that the members [never change](#membership-changes).
//!
//! A participant's states are those of [`Phase`]. A transaction is *settled* at a participant that has voted yes on, or
//! durably refused, that transaction or a later one of the same coordinator.
//!
//! | state | event | next state | record | reply | why this is safe |
//! |---|---|---|---|---|---|
//! | none | `Prepare` | preparing | | `Prepare` to the resource, at once unless it has to follow an abort | The request depends on no record. |
//! | none | `Prepare`, if settled or at [`Config::max_joined`] | none | | vote no | A duplicate must not prepare a transaction twice. |
//! | none | the resource votes yes | none | `Refused`, unless settled | abort to the resource | The transaction was aborted during preparation, or a crash lost the vote. The record prevents a later yes vote for work that the resource has undone. |
//! | none | `Inquire` | none | `Refused`, unless settled | answer abort | This node never voted yes, or has forgotten the transaction. A commit is forgotten only after all participants have committed. In that case the asker has already decided, and ignores the answer. |
//! | preparing | the resource votes yes | uncertain | `Voted` | vote yes | The vote survives a crash, here and in the resource. |
//! | preparing | the resource votes no | none | | vote no | A commit needs this node's yes. |
//! | preparing | decision to abort | none | `Refused`, unless settled | abort to the resource | The record prevents a yes on a late copy of the prepare request. |
//! | preparing | `Inquire` | none | `Refused`, unless settled | abort to the resource, answer abort | The record prevents a yes after a crash. |
//! | uncertain | timeout | uncertain | | vote yes again; `Inquire` to the others, or in non-blocking mode a proposal to abort | The node does not decide by itself. |
//! | uncertain | decision to commit | decided | `Decided` | commit to the resource, at once | The decision is durable where it was made. |
//! | uncertain | decision to abort | decided | `Decided` | abort to the resource | Only this record is sure to outlast the coordinator. |
//! | uncertain | `Release` or Paxos reports that the transaction is no longer open at its coordinator | decided | `Decided` | abort to the resource | A committed transaction would stay open until this node acknowledges it. |
//! | decided | `Inquire` | decided | | answer the decision | A decision never changes. |
//! | decided | timeout, restart, or a vote of the resource | decided | | the decision to the resource again; but a timeout repeats `Acknowledged` instead, if the resource has committed | The resource accepts a decision any number of times. |
//! | decided: commit | the resource is done | decided | | `Acknowledged` | The commit is durable here and in the resource. |
//! | decided: commit, done | `Forget` | none | `Forgotten` | | All participants have committed. |
//! | decided: abort | the resource is done | none | `Forgotten` | | The answer for an unknown transaction is abort too. |
//!
//! A transaction is *open* at its coordinator while it is in one of the states of [`Stage`]. A committed transaction
//! has *ended* once all participants have acknowledged it. In the state "none", the coordinator has no record of it.
//!
//! | state | event | next state | record | reply | why this is safe |
//! |---|---|---|---|---|---|
//! | none | `Begin` | voting | `Epoch`, once per incarnation | `Prepare` to all, at once if the [epoch is known to be durable](Coordinator::is_prompt) | The durable epoch makes the transaction id unique. |
//! | voting | a no, or the timeout | none | | abort to the caller and the participants | No commit was recorded, so the coordinator also presumes an abort after a restart. |
//! | voting | the last yes, in blocking mode | committed | `Committed` | commit to the caller and the participants | The durable record is the decision. |
//! | voting | the last yes, in non-blocking mode | proposed | `Committed` | a proposal to commit | After a restart, the record prevents a presumed abort. |
//! | proposed | timeout or restart | proposed | | the proposal again | Consensus decides only once. |
//! | proposed | consensus decides to commit | committed | | commit to the caller | A majority has stored the decision. |
//! | proposed | consensus decides to abort | none | `Abandoned` | abort to the caller and the participants | A majority has stored the decision. |
//! | committed | a vote | committed | | commit to the voter | The voter has missed the decision. |
//! | committed | the last `Acknowledged` | ended | `Ended` | `Forget` to all; in non-blocking mode also `Release` | `Forget` waits for the record, because a participant that has forgotten does not acknowledge again. |
//! | none | a yes | none | | abort to the voter | A committed transaction stays open until the voter has acknowledged it. If the transaction has since ended and been forgotten, the vote is a delayed copy, and the voter ignores the answer. |
//! | none or ended | `Acknowledged` | unchanged | | `Forget` | The transaction has ended, and the participant has missed the `Forget`. |
//!
//! # Forgetting transactions
//!
//! The transaction ids of one coordinator increase. A participant's mark ([`Durable::latest`]) is the latest of them
//! that it has voted yes on or durably refused. The participant votes no on a prepare request for any unknown
//! transaction up to the mark. So a delayed duplicate cannot prepare a transaction twice, and the participant need not
//! remember each refusal. In exchange, it refuses a prepare request that arrives after it has voted yes on a later
//! transaction of the same coordinator. Connections between nodes preserve order, so only a fault can make a request
//! arrive that late.
//!
//! A coordinator remembers the last [`Config::remembered`] committed transactions that have ended, and the id of the
//! latest one that it has forgotten. It can therefore answer [`Command::Ask`] without guessing, even for a transaction
//! that it began but has no record of. The answer is *aborted* if that transaction is later than the latest forgotten
//! one, and *unknown* otherwise.
//!
//! Property: *a query gets the outcome that the coordinator knows*.
//!
//! # Messages that do not wait for the disk
//!
//! A message or output normally waits until all earlier records are durable. Under load, some records of other
//! transactions are always waiting for a sync. Three kinds of message and output do not need to wait:
//!
//! - A prepare request to a participant depends only on the coordinator's epoch, so only the first requests of an
//!   incarnation wait. Once all participants have voted yes on the latest request, the epoch must be durable, and no
//!   earlier request can still be waiting. Later requests are sent at once ([`Coordinator::is_prompt`]).
//! - A prepare request to a resource depends on no record.
//! - A commit to a resource reports a decision that is durable elsewhere.
//!
//! So a transaction that commits in blocking mode waits for only two consecutive log syncs before all resources are
//! notified. The participants sync their votes in parallel, and then the coordinator syncs the decision.
//!
//! An abort to a resource does wait for its record, because uncertain participants commit if their coordinator is
//! removed. A prepare request that arrives before the resource has confirmed the abort waits for a sync too (`held.rs`). So
//! a caller's retry does not meet the locks of its aborted attempt, unless the members change in between.
//!
//! Property: *prepare requests and decisions skip the disk as documented*.
//!
//! # Non-blocking mode
//!
//! In [`Mode::NonBlocking`], the members agree on the decision with [`quorate_paxos`], following Gray and Lamport,
//! *Consensus on Transaction Commit* (2006). Voting is unchanged.
//!
//! - The coordinator *proposes* to commit once all participants have voted yes. No other node ever proposes to commit.
//! - An uncertain participant proposes to abort after a timeout.
//! - Every node follows the value that Paxos decides. While a majority of the members is up and connected, every
//!   running participant decides, even if the coordinator never restarts.
//!
//! The coordinator's `Committed` record now means that it has proposed to commit, and is durable before the proposal is
//! sent. So the coordinator can still presume an abort for an unknown transaction. That transaction was either never
//! proposed for commit, or aborted by Paxos, or already acknowledged by all participants.
//!
//! Unlike in Paxos Commit, the votes do not go through consensus. So voting costs the same as in blocking mode, and the
//! decision takes two more round trips and two more consecutive syncs.
//!
//! The members drop the Paxos state of all transactions before a coordinator's earliest open one ([`Message::Release`]).
//! A participant that stays down keeps its transaction open. The members then keep the Paxos state of all later
//! transactions of that coordinator.
//!
//! # Membership changes
//!
//! The crate `quorate-views` wraps the machine to change the members. To this machine, a change looks like a crash of
//! all nodes at once. Each member restarts from its own records, and [takes over](take_over) the Paxos state of a
//! majority of the former members. A removed participant counts as having acknowledged. If the coordinator was removed,
//! the participants decide without it (`termination.rs`).
//!
//! They commit a blocking transaction if none of them knows of an abort. So with [`Config::after_changes`], a coordinator
//! reports such an abort only once a majority has stored it (`aborts.rs`). Until then the outcome is unknown. These aborts have
//! Paxos state too, which a participant that stays down can keep from being released. At half of
//! [`keys_max`](paxos::Config::keys_max), further aborts stay unknown until that participant returns or is removed. Other
//! transactions continue.
//!
//! Properties: *a reported outcome is true*; *a commit ends exactly when all remaining participants have acknowledged*;
//! *every prepared resource receives a decision*.
//!
//! # Assumptions
//!
//! - After a resource has voted yes with [`Command::Prepared`], it can still commit and still abort after any crash. It
//!   accepts [`Output::Commit`] and [`Output::Abort`] any number of times, and answers with [`Command::Done`] once the
//!   result is durable.
//! - After a restart, a resource repeats `Prepared` for each prepared transaction whose decision it does not know. If
//!   the crash has lost the node's vote, the node durably refuses the transaction before the resource undoes it. The
//!   refusal prevents a yes vote if the prepare request arrives again.
//! - A copy of that request may also arrive before the repeated vote. A resource answers a request for a transaction that
//!   it has prepared with another yes. It must not prepare the work a second time, which could follow the commit.
//! - A resource is lost together with its member's disk. For a resource that can outlive its member, use [`external`].
//! - Members are not Byzantine. A node ignores invalid messages, and does not panic on them. Property: *an invalid
//!   message has no effect*.

#![allow(
    rustdoc::private_intra_doc_links,
    reason = "the introduction links private functions, so that rustdoc checks their names"
)]

mod aborts;
mod compact;
mod config;
mod consensus;
mod coordinator;
mod durable;
pub mod external;
mod held;
mod id;
pub mod invariants;
mod message;
mod participant;
mod termination;
#[cfg(feature = "wire")]
mod wire;

pub use config::{Config, epochs_above};
pub use consensus::take_over;
pub use coordinator::{Coordinator, Open, Stage};
pub use durable::{Committed, Durable, Joined, Record};
pub use id::{Decision, InvalidTxnId, Mode, Outcome, Reason, Rejection, RequestId, TxnId, Vote};
pub use message::{Command, Message, Output, Timer, Work};
pub use participant::{Part, Participant, Phase};

use durable::Consensus;
use held::Held;
use participant::PrepareRequest;
use quorate_machine::{Effects, Event, Machine, NodeId, Piece, Remains, Repair};
use quorate_paxos as paxos;
use std::collections::BTreeMap;

/// One node, which is both a coordinator and a participant. See the [crate's introduction](crate).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Commit<W> {
    coordinator: Coordinator,
    participant: Participant,
    /// One Paxos machine per coordinator, which decides that coordinator's non-blocking transactions. Each machine is
    /// created on first use.
    consensus: BTreeMap<NodeId, Consensus>,
    held: Held<W>,
    /// Whether an abort that the node learns reaches the resource without a durable record. That is safe only in
    /// [`external::External`], which presumes no commit. Releases before 0.9 always did so.
    aborts_at_once: bool,
}

impl<W: Work> Commit<W> {
    /// The node's state as a coordinator.
    ///
    /// Property: *accessors agree with the node's inputs and effects*.
    pub fn coordinator(&self) -> &Coordinator {
        &self.coordinator
    }

    /// The node's state as a participant.
    ///
    /// Property: *accessors agree with the node's inputs and effects*.
    pub fn participant(&self) -> &Participant {
        &self.participant
    }

    /// [`Machine::start`] for the replay of an event log of a release before 0.9. The node passes aborts to its resource
    /// before they are durable, which is unsafe, so never run it.
    #[doc(hidden)]
    pub fn start_aborting_at_once(
        config: &Config,
        durable: &Durable,
        fx: &mut Effects<Self>,
    ) -> Self {
        Self::recover(config, durable, true, fx)
    }

    fn recover(
        config: &Config,
        durable: &Durable,
        aborts_at_once: bool,
        fx: &mut Effects<Self>,
    ) -> Self {
        let mut commit = Commit {
            coordinator: Coordinator::recovered(config, durable),
            participant: Participant::recovered(durable),
            consensus: BTreeMap::new(),
            held: Held::new(),
            aborts_at_once,
        };
        commit.recover_consensus(config, durable, fx);
        commit.resume_participant(config, fx);
        commit.adopt_aborts_of_removed(config, fx);
        commit.doubt_earlier_aborts(config);
        commit.end_acknowledged(config, fx);
        commit.resume_proposals(config, fx);
        commit.propose_earlier_aborts(config, fx);
        commit
    }

    fn receive(
        &mut self,
        config: &Config,
        from: NodeId,
        message: Message<W>,
        fx: &mut Effects<Self>,
    ) {
        if !config.is_member(from) {
            return; // Ignore messages from nodes that are not members.
        }
        match message {
            Message::Prepare {
                txn,
                mode,
                participants,
                work,
            } => {
                let request = PrepareRequest {
                    txn,
                    mode,
                    participants,
                    work,
                };
                self.on_prepare(config, from, request, fx);
            }
            Message::Voted { txn, vote } => self.on_voted(config, from, txn, vote, fx),
            Message::Decided { txn, decision } if from == txn.coordinator => {
                self.on_decided(txn, decision, fx);
            }
            Message::Acknowledged { txn } => self.on_acknowledged(config, from, txn, fx),
            Message::Forget { txn } if from == txn.coordinator => self.on_forget(txn, fx),
            Message::Inquire { txn } if txn.coordinator == config.id => {
                self.report_outcome(config, from, txn, fx);
            }
            Message::Inquire { txn } => self.on_inquire(config, from, txn, fx),
            Message::Answered { txn, .. } if from == config.id => self.on_barrier(txn, fx),
            Message::Answered { txn, decision } if self.participant.has_participant(txn, from) => {
                self.on_answered(config, from, txn, decision, fx);
            }
            Message::Release { below } if from == below.coordinator => {
                self.on_release(config, below, fx);
            }
            Message::Consensus(message) => self.on_consensus(config, from, message, fx),
            // Ignore these messages if the sender does not have the required role in the transaction.
            Message::Decided { .. }
            | Message::Forget { .. }
            | Message::Answered { .. }
            | Message::Release { .. } => {}
        }
    }
}

impl<W: Work> Machine for Commit<W> {
    type Config = Config;
    type Command = Command<W>;
    type Message = Message<W>;
    type Timer = Timer;
    type Record = Record;
    type Durable = Durable;
    type Output = Output<W>;

    fn apply(durable: &mut Durable, record: &Record) {
        durable.fold(record);
    }

    fn start(config: &Config, durable: &Durable, fx: &mut Effects<Self>) -> Self {
        Self::recover(config, durable, false, fx)
    }

    fn step(&mut self, config: &Config, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(Command::Begin {
                request,
                mode,
                work,
            }) => self.begin(config, request, mode, work, fx),
            Event::Command(Command::Ask { request, txn }) => self.ask(config, request, txn, fx),
            Event::Command(Command::Prepared { txn, vote }) => {
                self.on_prepared(config, txn, vote, fx);
            }
            Event::Command(Command::Done { txn }) => self.on_done(txn, fx),
            Event::Receive { from, message } => self.receive(config, from, message, fx),
            Event::Timeout(Timer::Votes(txn)) => self.on_votes_timeout(config, txn, fx),
            Event::Timeout(Timer::Waiting(txn)) => self.on_participant_timeout(config, txn, fx),
            Event::Timeout(Timer::Consensus { coordinator, timer }) => {
                self.on_consensus_timeout(config, coordinator, timer, fx);
            }
        }
        debug_assert_eq!(invariants::node(self), Ok(()));
    }

    fn compact(&self, _config: &Config, last: Option<&Record>) -> Vec<Record> {
        self.compacted_after(last)
    }

    fn backed(to: NodeId, message: &Message<W>, sender: &Durable) -> bool {
        match message {
            Message::Prepare { txn, .. } => txn.epoch <= sender.epoch,
            // A node sends a yes vote or an inquiry only after it has voted yes on `txn` or durably refused it. So check
            // that the mark on its disk (`Durable::latest`) is at or after `txn`.
            Message::Voted {
                txn,
                vote: Vote::Yes,
            }
            | Message::Inquire { txn } => sender.is_settled(*txn),
            Message::Voted { vote: Vote::No, .. } => true,
            Message::Decided {
                txn,
                decision: Decision::Commit,
            } => sender.has_committed(*txn),
            Message::Decided {
                txn,
                decision: Decision::Abort,
            } => !sender.committed.contains_key(txn) && !sender.ended.contains_key(txn),
            Message::Acknowledged { txn } => sender.has_decided(*txn, Decision::Commit),
            Message::Forget { txn } => {
                !sender.committed.contains_key(txn) && sender.has_committed(*txn)
            }
            Message::Answered { txn, decision } => sender.has_decided(*txn, *decision),
            Message::Release { below } => sender.committed.keys().all(|txn| txn >= below),
            Message::Consensus(message) => {
                let known = sender.consensus.get(&message.key().coordinator);
                let none = paxos::Durable::default();
                Consensus::backed(to, message, known.unwrap_or(&none))
            }
        }
    }

    /// Refuses to repair a log with gaps, because no other node has a copy of this node's votes and decisions.
    ///
    /// The exception is a cluster in which no member has any intact record. That cluster is assumed never to have run a
    /// transaction, and the node restarts with an empty log.
    fn repair(
        _config: &Config,
        own: Remains<'_, Record>,
        peers: Vec<Remains<'_, Record>>,
    ) -> Repair<Record> {
        if !own.has_gaps {
            return Repair::Complete(own.intact_prefix().collect());
        }
        let have_all_answered = peers.iter().all(|peer| peer.has_answered);
        let mut pieces = [own].into_iter().chain(peers).flat_map(|log| log.pieces);
        match pieces.any(|piece| matches!(piece, Piece::Record(_))) {
            true => Repair::Unsupported,
            false if have_all_answered => Repair::Complete(Vec::new()),
            false => Repair::NeedsAll,
        }
    }
}
