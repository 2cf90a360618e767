//! Multi-Paxos as one deterministic [`Machine`].
//!
//! The log is a sequence of *slots*, and each slot is one instance of Paxos (Lamport, "Paxos Made Simple", 2001, section
//! 3). Every member is proposer, acceptor and learner. The machine implements [`Consensus`], so it runs the same state
//! machines, sessions and snapshots as Raft.
//!
//! **Phase 1** (`election.rs`). A candidate asks for a promise that covers all slots at once. Acceptors answer with
//! their votes, one page at a time. Any member can win, even with a shorter log, because the promises supply what it
//! lacks. The winner is the *stable leader*: it needs only phase 2 until a higher [`Ballot`] appears.
//!
//! **Phase 2** (`proposer.rs`, `acceptor.rs`). The leader first proposes again what phase 1 has found: in each slot the
//! value of the highest ballot, or a no-op where there is a gap. New commands follow in batches. An acceptor votes in
//! any slot, in any order, and its log may have holes. A value is *chosen* once a majority has its vote on disk.
//!
//! **Learning** (`learner.rs`). Each [`Message::Accept`] says up to which slot all values are chosen. A member executes
//! the chosen slots in order, and stops at its first hole. The leader fills the holes of a lagging member (`leader.rs`),
//! which meanwhile votes in new slots like any other.
//!
//! **Reads** need no slot. The leader answers once a majority has confirmed its ballot, and once it has executed all
//! slots that phase 1 has found.
//!
//! **Snapshots** (`snapshot.rs`) replace a prefix of the chosen slots. An acceptor then cannot report its votes there,
//! so it ignores a candidate that asks for them. **A lost disk** is restored from all other members (`restore.rs`),
//! and **damaged records** are rebuilt from their intact copies (`repair.rs`).
//!
//! Caveats: the members are fixed, and there are no leases and no hand-over; these commands are refused. The slots after
//! the last snapshot are kept in memory.
//!
//! # Promises and properties
//!
//! The outputs, refusals and accessors of [`Consensus`] name their properties in [`quorate_replicated`]. These are the
//! promises of Multi-Paxos itself, with the names under which `quorate check multi-paxos` reports them:
//!
//! | promise | property |
//! |---|---|
//! | A chosen value never changes, and [`MultiPaxos::chosen`] covers only chosen values. | agreement per slot; the chosen prefix has no hole |
//! | [`MultiPaxos::promised`] never decreases. | promises and executed slots never go back; a promise stands, across crashes |
//! | [`MultiPaxos::slots`] has the member's votes. | memory and disk agree once synced; only a vote of a higher ballot replaces a vote; a ballot has one value in each slot |
//! | [`MultiPaxos::is_leader`] means that phase 1 is complete. | a majority has promised each leader's ballot |
//! | Slots are executed in order. | no hole is executed; applied entries are reported once, in order |
//! | Outputs keep their order, and an answer leaves only after the member's own disk has its entries. | outputs leave in the order of their steps; an answered entry is on the node's own disk |
//! | Hand-overs and changes of members are refused. | an unsupported command is refused as busy |
//! | A snapshot is refused only if there is nothing new, or during a transfer. | a refusal has its documented reason; an idle member can take a snapshot |
//! | The leader is stable. | without faults, the leader stays |
//!
//! # Differences from Raft
//!
//! | | Multi-Paxos | Raft |
//! |---|---|---|
//! | the log | a map from slots to votes, with holes, and with ballots in no order | a sequence whose terms ascend |
//! | a conflict | A vote of a higher ballot replaces the vote in that slot only. | The follower truncates its log. |
//! | an election | The candidate collects the votes that it lacks. Members own disjoint ballots, so votes cannot split. | Only a candidate with a recent log wins. |
//! | earlier entries | The new leader proposes them again in its own ballot. | The first entry of the new term commits them. |
//! | a commit | Each slot needs a majority, which may differ from slot to slot. | A majority has the whole prefix. |
//!
//! Two of the consequences concern applications:
//!
//! - **A command without an answer can take effect much later.** A vote that only a minority has may survive several
//!   leaders, until one finds it in phase 1. Histories are still linearizable, because the outcome of such a command is
//!   unknown. A session ignores it if a later command of that session has been applied, and a lock's expiry counts only
//!   under the leader that issued it.
//! - **A leader's commands can be chosen without its earlier ones,** whose slots then hold no-ops. A state machine must
//!   not depend on a command that has not been answered. Raft and ZAB keep this order.

mod acceptor;
mod ballot;
mod consensus;
mod election;
pub mod invariants;
mod leader;
mod learner;
mod message;
mod proposer;
mod repair;
mod restore;
mod slots;
mod snapshot;
#[cfg(feature = "wire")]
mod wire;

pub use ballot::Ballot;
pub use election::Candidate;
pub use leader::{Leader, Progress};
pub use message::{Accept, Accepted, Durable, Message, Promise, Record, Timer};
pub use quorate_replicated::Consensus;
pub use slots::{Run, Slots, Vote};

use quorate_machine::{Checkpoint, Effects, Event, Machine, NodeId, Outline, Remains, Repair};
use quorate_replicated::transfer::Incoming;
use quorate_replicated::{Command, Config, Index, Output, Replicated, Snapshot, StateMachine};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// A member's role as a proposer. In every role it is an acceptor and a learner too.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Role<S: StateMachine> {
    /// Proposes nothing.
    Follower,
    /// Asks whether phase 1 could succeed; holds the members that have agreed, in ascending order.
    PreCandidate(Vec<NodeId>),
    /// Runs phase 1.
    Candidate(Candidate<S::Command>),
    /// Has completed phase 1, and runs phase 2.
    Leader(Box<Leader<S>>),
}

/// One member of a Multi-Paxos group. See the [crate's introduction](crate).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MultiPaxos<S: StateMachine> {
    /// No lower ballot is accepted, in any slot. A candidate or leader uses this ballot.
    promised: Ballot,
    slots: Slots<S::Command>,
    /// The votes up to this slot are for the chosen values, and there is no hole among them.
    chosen: Index,
    /// The last slot that `replicated` reflects. It lags behind `chosen` only while a long backlog is executed.
    executed: Index,
    role: Role<S>,
    /// The leader of the promised ballot, if this member has heard from it recently.
    leader: Option<NodeId>,
    replicated: Replicated<S>,
    snapshot: Option<Arc<Snapshot>>,
    /// A snapshot that is being written.
    incoming: Option<Box<Incoming>>,
    /// Votes that a snapshot has replaced. Dropping a million at once would delay heartbeats, so each step drops some.
    forgotten: Vec<Slots<S::Command>>,
}

impl<S: StateMachine> MultiPaxos<S> {
    /// The highest ballot that this member has promised.
    pub fn promised(&self) -> Ballot {
        self.promised
    }

    /// This member's votes, including those that are not durable yet.
    pub fn slots(&self) -> &Slots<S::Command> {
        &self.slots
    }

    /// The last slot up to which this member knows every chosen value.
    pub fn chosen(&self) -> Index {
        self.chosen
    }

    /// This member's role as a proposer.
    pub fn role(&self) -> &Role<S> {
        &self.role
    }

    /// Whether this member has completed phase 1 of the promised ballot.
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    fn receive(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        message: Message<S::Command>,
        fx: &mut Effects<Self>,
    ) {
        if !message.is_valid(&config.members, from, config.id) {
            return;
        }
        match message {
            Message::PreVote { ballot, chosen } => {
                self.on_pre_vote(config, from, ballot, chosen, fx);
            }
            Message::PreVoted { ballot } => self.on_pre_voted(config, from, ballot, fx),
            Message::Prepare { ballot, after } => self.on_prepare(config, from, ballot, after, fx),
            Message::Promise(promise) => self.on_promise(config, from, promise, fx),
            Message::Accept(accept) => self.on_accept(config, from, accept, fx),
            Message::Accepted(accepted) => self.on_accepted(config, from, accepted, fx),
            Message::Rejected { promised } => self.on_rejected(config, promised, fx),
            Message::Install { ballot, part } => self.on_install(config, from, ballot, *part, fx),
            Message::Installing { ballot, at, next } => {
                self.on_installing(from, ballot, at, next, fx);
            }
        }
    }
}

impl<S: StateMachine> Machine for MultiPaxos<S> {
    type Config = Config<S>;
    type Command = Command<S>;
    type Message = Message<S::Command>;
    type Timer = Timer;
    type Record = Record<S::Command>;
    type Durable = Durable<S::Command>;
    type Output = Output<S>;

    fn apply(durable: &mut Self::Durable, record: &Self::Record) {
        match record {
            Record::Promised { ballot, chosen } => {
                durable.promised = *ballot;
                durable.chosen = durable.chosen.max(*chosen);
            }
            Record::Accepted { run, chosen } => {
                durable.slots.insert(run.clone());
                durable.chosen = durable.chosen.max(*chosen);
            }
            Record::SnapshotBegun { at } => durable.saved.begin(snapshot::position(*at)),
            Record::SnapshotPart(part) => durable.saved.add(part),
            Record::SnapshotComplete => {
                if let Some(at) = durable.saved.complete() {
                    durable.slots.begin_after(at.index);
                    durable.chosen = durable.chosen.max(at.index);
                }
            }
        }
    }

    fn checkpoint(record: &Self::Record) -> Option<Checkpoint> {
        match record {
            Record::SnapshotBegun { .. } => Some(Checkpoint::Begins),
            Record::SnapshotComplete => Some(Checkpoint::Completes),
            Record::Promised { .. } | Record::Accepted { .. } | Record::SnapshotPart(_) => None,
        }
    }

    fn start(config: &Config<S>, durable: &Self::Durable, fx: &mut Effects<Self>) -> Self {
        let snapshot = durable.saved.snapshot.clone();
        let at = snapshot::position(durable.slots.base());
        let (replicated, output) = Replicated::recover(config, at, snapshot.as_deref());
        output.into_iter().for_each(|output| fx.output(output));
        fx.arm(Timer::Election, config.first_election_ticks(false));
        let mut member = MultiPaxos {
            promised: durable.promised,
            slots: durable.slots.clone(),
            chosen: durable.chosen,
            executed: at.index,
            role: Role::Follower,
            leader: None,
            replicated,
            snapshot,
            incoming: None,
            forgotten: Vec::new(),
        };
        member.execute(fx);
        member
    }

    fn step(&mut self, config: &Config<S>, event: Event<Self>, fx: &mut Effects<Self>) {
        self.forgotten.pop_if(Slots::drop_some);
        let before = (self.term(), self.role_name(), self.leader);
        match event {
            Event::Command(Command::Snapshot) => self.on_snapshot(config, fx),
            Event::Command(Command::Save(part)) => self.on_save(*part, fx),
            Event::Command(command) => self.on_command(config, command, fx),
            Event::Receive { from, message } => self.receive(config, from, message, fx),
            Event::Timeout(Timer::Election) => self.on_election_timeout(config, fx),
            Event::Timeout(Timer::Heartbeat) => self.on_heartbeat_timeout(config, fx),
            Event::Timeout(Timer::Quorum) => self.on_quorum_timeout(config, fx),
            Event::Timeout(Timer::Propose) => self.on_propose(config, false, fx),
            Event::Timeout(Timer::Execute) => {
                self.execute(fx);
                self.answer_reads(fx);
            }
        }
        let after = (self.term(), self.role_name(), self.leader);
        if before != after {
            let (term, role, leader) = after;
            fx.output(Output::Became { term, role, leader });
        }
    }

    fn compact(&self, config: &Config<S>, last: Option<&Self::Record>) -> Vec<Self::Record> {
        match last {
            None => self.compacted(config),
            Some(_) => Vec::new(),
        }
    }

    fn waits_for(&self, config: &Config<S>, timer: Timer, delayed: &[NodeId]) -> bool {
        self.waits_for_disks(config, timer, delayed)
    }

    fn split(message: &Self::Message) -> Option<[Self::Message; 2]> {
        message.split()
    }

    fn split_record(record: &Self::Record) -> Option<[Self::Record; 2]> {
        let Record::Accepted { run, chosen } = record else {
            return None;
        };
        let halves = quorate_replicated::batch::halve(run.after, &run.values)?;
        Some(halves.map(|(after, values)| Record::Accepted {
            run: Run::new(run.ballot, after, values),
            chosen: *chosen,
        }))
    }

    fn hash_retransmitted(message: &Self::Message, hasher: &mut impl Hasher) -> bool {
        match message {
            Message::Accept(Accept { run, .. }) => (run.ballot, run.after, run.last()).hash(hasher),
            Message::Install { ballot, part } => (ballot, part.at, part.number).hash(hasher),
            _ => return false,
        }
        true
    }

    fn backed(_to: NodeId, message: &Self::Message, sender: &Self::Durable) -> bool {
        invariants::is_backed(message, sender)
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
