//! Maps the state of the Raft machine to the variables of `specs/raft/Raft.tla`.
//!
//! Each step of a Rust node matches one step of the specification. The mapping omits:
//!
//! - Timers, which follow from the rest of a server's state.
//! - The replicated state, which follows from the log.
//! - Outputs to the application.
//! - The content of a command, except for its session and sequence number.
//!
//! The table shows which function computes each variable of the specification:
//!
//! | variable | from | by |
//! |---|---|---|
//! | `node[s]` | the machine | [`Abstraction::machine`], [`down`] |
//! | `disk[s]` | `Durable` | [`Abstraction::durable`] |
//! | `unsynced[s]` | the records of steps that are not durable yet | [`Abstraction::unsynced`] |
//! | `promised[s]` | the messages that wait for a sync, grouped by the step whose records they wait for | [`Abstraction::promised`] |
//! | `net` | messages | [`Abstraction::message`] |
//!
//! The ghost variables of the specification (`decided`, `acked`, `answers`) depend on the history of a run, not on one
//! state. `refinement.rs` collects them from the machines' commits and outputs.
//!
//! The specification keeps whole logs, and only counts the entries that a snapshot has replaced. A Rust node discards the
//! replaced entries, so the mapping takes them from the history of committed entries ([`Names::committed`]).
//!
//! The specification has no entries that open a session. The mapping represents each of them as the first write of an
//! extra session ([`Names::opening`]). Like the original entry, that write has no effect on other sessions.

mod incoming;

pub(super) use incoming::of as incoming;

use quorate_machine::{Gate, NodeId};
use quorate_raft::{
    Durable, Entry, Flow, Index, Leader, Lease, Log, Message, Payload, Position, Progress, Promise,
    Raft, Record, Role, SessionId, StateMachine, Term,
};
use quorate_refinement::{Value, mapping};

/// Supplies the specification's names for servers and sessions, and the history that only the specification keeps.
pub trait Names {
    /// The element of `Server` that represents `node`.
    fn server(&self, node: NodeId) -> Value {
        Value::model(node.to_string())
    }

    /// The element of `Session` that represents `session`.
    fn session(&self, session: SessionId) -> Value {
        Value::model(session.to_string())
    }

    /// Returns a made-up element of `Session` for the log entry that opens a session with this nonce. The specification
    /// has no entries that open sessions, so the entry is represented as the first write of the made-up session.
    fn opening(&self, nonce: u64) -> Value {
        Value::model(format!("open{nonce}"))
    }

    /// Returns the highest index that any server had committed when the read with the id `read` arrived. The read must
    /// see all entries up to that index. The specification calls the index `must`.
    fn must(&self, read: u64) -> u64;

    /// Returns the committed entries up to the given index. The mapping needs them because a node discards the entries
    /// that its snapshot covers. The default returns no entries, which is enough if no node has a snapshot.
    fn committed(&self, _upto: Index) -> Vec<Value> {
        Vec::new()
    }
}

/// Converts the state of Rust nodes to values of the variables of `Raft.tla`.
#[derive(Clone, Debug)]
pub struct Abstraction<N> {
    names: N,
}

/// The value of `node[s]` for a server that is down.
pub fn down() -> Value {
    Value::record([("role", Value::string("Down"))])
}

impl<N: Names> Abstraction<N> {
    /// Creates an abstraction that uses `names`.
    pub fn new(names: N) -> Self {
        Abstraction { names }
    }

    /// The names that this abstraction uses.
    pub fn names(&self) -> &N {
        &self.names
    }

    /// The value of `node[s]` for a server that is running.
    pub fn machine<S: StateMachine>(&self, raft: &Raft<S>) -> Value {
        let (role, votes, lead) = match raft.role() {
            Role::Follower => ("Follower", &[][..], no_lead()),
            Role::PreCandidate(votes) => ("PreCandidate", &votes[..], no_lead()),
            Role::Candidate(votes) => ("Candidate", &votes[..], no_lead()),
            Role::Leader(leader) => ("Leader", &[][..], self.leader_state(leader)),
        };
        let votes = votes.iter().map(|voter| self.names.server(*voter));
        Value::record([
            ("role", Value::string(role)),
            ("term", term(raft.term())),
            ("vote", self.server_or_nil(raft.vote())),
            ("log", self.log(raft.log())),
            ("base", base(raft.log())),
            ("incoming", incoming(raft).value()),
            ("commit", Value::number(raft.commit().0)),
            ("leader", self.server_or_nil(raft.leader())),
            ("votes", Value::set(votes)),
            ("lead", lead),
            ("word", self.lease_promise(raft)),
        ])
    }

    fn lease_promise<S: StateMachine>(&self, raft: &Raft<S>) -> Value {
        let leader = match raft.promise() {
            None | Some(Promise::Forgotten) => None,
            Some(Promise::To(leader)) => Some(leader),
        };
        Value::record([
            ("given", raft.promise().is_some().into()),
            ("to", self.server_or_nil(leader)),
        ])
    }

    fn leader_state<S: StateMachine>(&self, leader: &Leader<S>) -> Value {
        let proposals = leader
            .proposals()
            .iter()
            .map(|payload| self.payload(payload));
        let reads = leader.all_reads().map(|read| {
            Value::record([
                ("round", Value::number(read.round)),
                ("index", Value::number(read.index.0)),
                ("must", Value::number(self.names.must(read.id))),
            ])
        });
        let known = leader.progress().iter();
        let progress = known.map(|of| (self.names.server(of.member), progress(of)));
        Value::record([
            ("first", Value::number(leader.first().0)),
            ("proposals", Value::sequence(proposals)),
            ("successor", self.server_or_nil(leader.successor())),
            ("reads", Value::sequence(reads)),
            ("round", Value::number(leader.round())),
            ("lease", lease(leader.lease())),
            ("progress", Value::function(progress)),
        ])
    }

    /// The value of `disk[s]`.
    pub fn durable<C: Clone + Eq>(&self, durable: &Durable<C>) -> Value {
        Value::record([
            ("term", term(durable.term)),
            ("vote", self.server_or_nil(durable.vote)),
            ("log", self.log(&durable.log)),
            ("base", base(&durable.log)),
        ])
    }

    /// The value of `unsynced[s]`. `batches` has one item for each step that is not durable yet, oldest first. Each
    /// item is the list of records that the step wrote.
    pub fn unsynced<'a, C: 'a>(&self, batches: impl IntoIterator<Item = &'a [Record<C>]>) -> Value {
        let batch = |records: &'a [Record<C>]| {
            let mut written = Position::default();
            Value::sequence(records.iter().map(|record| {
                if let Record::SnapshotPart(part) = record {
                    written = part.at;
                }
                self.record(record, written)
            }))
        };
        Value::sequence(batches.into_iter().map(batch))
    }

    /// Returns the specification's `promised[s]`: the messages that wait in `gate` until the node's disk has synced.
    /// Waiting outputs to the application are omitted. `batches` has one number for each unsynced step, oldest first: how
    /// many records the step wrote.
    pub fn promised<S: StateMachine>(
        &self,
        node: NodeId,
        gate: &Gate<Raft<S>>,
        batches: impl IntoIterator<Item = usize>,
    ) -> Value {
        mapping::promised(gate, batches, |to, message| self.message(node, to, message))
    }

    /// The element of `net` that represents a message.
    pub fn message<C>(&self, from: NodeId, to: NodeId, message: &Message<C>) -> Value {
        let (kind, own) = self.content(message);
        let envelope = [
            ("kind", Value::string(kind)),
            ("from", self.names.server(from)),
            ("to", self.names.server(to)),
            ("term", term(message.term())),
        ];
        Value::record(envelope.into_iter().chain(own))
    }

    /// The specification's name for the kind of a message, and the fields that are specific to that kind.
    fn content<C>(&self, message: &Message<C>) -> (&'static str, Vec<(&'static str, Value)>) {
        match message {
            Message::RequestPreVote { last, .. } => {
                ("RequestPreVote", vec![("last", position(*last))])
            }
            Message::PreVoted { granted, .. } => ("PreVoted", vec![("granted", (*granted).into())]),
            Message::RequestVote { last, .. } => ("RequestVote", vec![("last", position(*last))]),
            Message::Voted { granted, .. } => ("Voted", vec![("granted", (*granted).into())]),
            Message::Append {
                prev,
                entries,
                commit,
                round,
                ..
            } => (
                "Append",
                vec![
                    ("prev", position(*prev)),
                    ("entries", self.entries(entries)),
                    ("commit", Value::number(commit.0)),
                    ("round", Value::number(*round)),
                ],
            ),
            Message::Appended { matched, round, .. } => (
                "Appended",
                vec![
                    ("matched", Value::number(matched.0)),
                    ("round", Value::number(*round)),
                ],
            ),
            Message::Conflicted {
                refused,
                hint,
                round,
                ..
            } => (
                "Conflicted",
                vec![
                    ("refused", Value::number(refused.0)),
                    ("hint", position(*hint)),
                    ("round", Value::number(*round)),
                ],
            ),
            Message::Install { part, .. } => (
                "Install",
                vec![
                    ("log", self.committed(part.at)),
                    ("part", Value::number(part.number)),
                ],
            ),
            Message::Installing { at, next, .. } => (
                "Installing",
                vec![("at", position(*at)), ("next", Value::number(*next))],
            ),
            Message::HandOver { to, .. } => {
                ("HandOver", vec![("successor", self.names.server(*to))])
            }
            Message::Lease { number, .. } => ("Lease", vec![("number", Value::number(*number))]),
            Message::Promised { number, .. } => {
                ("Promised", vec![("number", Value::number(*number))])
            }
        }
    }

    /// Returns the specification's value for a record. `written` is the position of the last entry that the snapshot
    /// being written covers. A `SnapshotComplete` record does not store that position, but its value in the specification
    /// needs it.
    fn record<C>(&self, record: &Record<C>, written: Position) -> Value {
        match record {
            Record::Vote { term: at, vote } => Value::record([
                ("kind", Value::string("Vote")),
                ("term", term(*at)),
                ("vote", self.server_or_nil(*vote)),
            ]),
            Record::Append { after, entries } => Value::record([
                ("kind", Value::string("Append")),
                ("after", Value::number(after.0)),
                ("entries", self.entries(entries)),
            ]),
            Record::SnapshotBegun {
                at,
                own,
                term: entered,
                vote,
            } => Value::record([
                ("kind", Value::string("SnapshotBegun")),
                ("at", position(*at)),
                ("own", (*own).into()),
                ("term", term(*entered)),
                ("vote", self.server_or_nil(*vote)),
            ]),
            Record::SnapshotPart(part) => Value::record([
                ("kind", Value::string("SnapshotPart")),
                ("log", self.committed(part.at)),
                ("part", Value::number(part.number)),
            ]),
            Record::SnapshotComplete => Value::record([
                ("kind", Value::string("SnapshotComplete")),
                ("log", self.committed(written)),
            ]),
        }
    }

    /// The log entries that a snapshot at this position replaces.
    fn committed(&self, at: Position) -> Value {
        Value::sequence(self.names.committed(at.index))
    }

    fn log<C: Clone + Eq>(&self, log: &Log<C>) -> Value {
        let replaced = self.names.committed(log.base().index);
        let kept = log.entries().map(|entry| self.entry(entry));
        Value::sequence(replaced.into_iter().chain(kept))
    }

    fn entries<'a, C: 'a>(&self, entries: impl IntoIterator<Item = &'a Entry<C>>) -> Value {
        Value::sequence(entries.into_iter().map(|entry| self.entry(entry)))
    }

    /// The specification's value for a log entry.
    pub fn entry<C>(&self, entry: &Entry<C>) -> Value {
        named_entry(&self.names, entry)
    }

    fn payload<C>(&self, payload: &Payload<C>) -> Value {
        let (session, sequence) = named(&self.names, payload);
        Value::record([("session", session), ("sequence", sequence)])
    }

    fn server_or_nil(&self, node: Option<NodeId>) -> Value {
        node.map_or_else(nil, |node| self.names.server(node))
    }
}

/// The specification's value for a log entry, with the servers and sessions named by `names`.
pub fn named_entry<C>(names: &impl Names, entry: &Entry<C>) -> Value {
    let (session, sequence) = named(names, &entry.payload);
    Value::record([
        ("term", term(entry.term)),
        ("session", session),
        ("sequence", sequence),
    ])
}

fn named<C>(names: &impl Names, payload: &Payload<C>) -> (Value, Value) {
    match payload {
        Payload::Noop => (nil(), Value::Int(0)),
        Payload::Members(members) => {
            let set = |nodes: &[NodeId]| Value::set(nodes.iter().map(|node| names.server(*node)));
            let members = Value::record([
                ("voters", set(&members.voters)),
                ("outgoing", set(&members.outgoing)),
                ("next", set(&members.next)),
            ]);
            (members, Value::Int(0))
        }
        Payload::Open { nonce, .. } => (names.opening(*nonce), Value::Int(1)),
        Payload::Write {
            session, sequence, ..
        } => (names.session(*session), Value::number(*sequence)),
    }
}

/// The model value `Nil`.
pub fn nil() -> Value {
    Value::model("Nil")
}

/// The specification's `NoLead`: the value of the field `lead` for a server that is not a leader.
fn no_lead() -> Value {
    Value::record([("first", Value::Int(0))])
}

/// The number of entries that a snapshot has replaced.
fn base<C>(log: &Log<C>) -> Value {
    Value::number(log.base().index.0)
}

fn term(term: Term) -> Value {
    Value::number(term.0)
}

fn position(position: Position) -> Value {
    Value::record([
        ("term", term(position.term)),
        ("index", Value::number(position.index.0)),
    ])
}

fn lease(lease: Lease) -> Value {
    Value::record([
        ("asked", Value::number(lease.asked)),
        ("runs", lease.runs.into()),
        ("held", lease.held.into()),
        ("over", lease.is_over.into()),
        ("asks", lease.asks.into()),
    ])
}

fn progress(progress: &Progress) -> Value {
    let flow = match progress.flow {
        Flow::Probe { awaiting: false } => "Probe",
        Flow::Probe { awaiting: true } => "Awaiting",
        Flow::Stream => "Stream",
        Flow::Snapshot { .. } => "Snapshot",
    };
    let (at, part) = match progress.flow {
        Flow::Snapshot { at, part, .. } => (at.index.0, part),
        Flow::Probe { .. } | Flow::Stream => (0, 0),
    };
    let sends = [("at", Value::number(at)), ("part", Value::number(part))];
    Value::record([
        ("matched", Value::number(progress.matched.0)),
        ("next", Value::number(progress.next.0)),
        ("flow", Value::string(flow)),
        ("sends", Value::record(sends)),
        ("round", Value::number(progress.round)),
        ("active", progress.active.into()),
        ("since", Value::number(progress.since)),
        ("promised", Value::number(progress.promised)),
    ])
}
