//! Checks that the Rust code of Raft takes the same steps as the TLA+ specification `MCRaftRefine.tla`, within the bounds
//! of `MCRaft.tla`. This module translates steps and their history into TLA+ values, and `abstraction.rs` translates
//! states.
//!
//! The nodes run [`quorate_raft::Raft`] in the model checker's [`System`]. Steps, disks and crashes work as in the
//! other checks, and messages wait for the sender's sync as usual. The nodes' environment follows the specification:
//!
//! - **The network keeps every message that was ever sent.** A delivery leaves the message in the network, and no
//!   message is dropped for being too late.
//! - **Clients have no scripts.** At any time and at any leader, a session may write with any of its sequence numbers,
//!   and a client may read. A read's id is the highest index that was committed when the read arrived.
//! - **Any server may take a snapshot at any time.** Its application serialises the state into as many parts as the
//!   specification has, and returns them one by one.
//! - **An action is disabled once it has occurred as often as its bound allows.** The specification's variable `spent`
//!   counts the occurrences.
//!
//! The specification records the history of an execution in three *ghost variables*, which no node stores. This module
//! computes `decided` (the committed entries) from the nodes' commit indices. It computes `acked` (the answered writes)
//! and `answers` (the answered reads) from the nodes' outputs. An output is recorded as soon as a step produces it, even
//! if it still waits for a sync.

mod bounds;

pub use crate::abstraction;
pub use bounds::{Bounds, MayReceive};

use super::leases::{is_promise_relied_on, may_request_lease};
use abstraction::{Abstraction, Names, down, incoming, named_entry};
use quorate_machine::NodeId;
use quorate_model::{Action, Node, Protocol, Request, State, System, Up};
use quorate_raft::{
    Command, Config, Entry, Flow, Index, Message, Outcome, Output, Part, Raft, Replicated, Role,
    SessionId, Snapshot, SnapshotFormat, StateMachine, Term, Timer,
};
use quorate_refinement::Compared;
use quorate_refinement::Value;
use quorate_refinement::mapping::{self, position, told, up};
use quorate_refinement::{Move, Subject};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// Registers Raft's refinement check, which compares the Rust code with the specification in `specs/raft`.
pub static COMPARED: Compared = Compared {
    folder: "raft",
    ci: &[
        "MCRaftRefineLost",
        "MCRaftRefineSnapshot",
        "MCRaftRefineHandOver",
        "MCRaftRefineReplace",
        "MCRaftRefineLease",
    ],
    compare: |text, graph| graph.with(&RaftSubject::new(Bounds::parse(text)?)),
};

/// An empty state machine, because the specification does not model the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Nothing;

impl StateMachine for Nothing {
    type Command = ();
    type Query = ();
    type Response = ();
    fn apply(&mut self, _: Index, (): &()) {}
    fn query(&self, (): &()) {}
    fn snapshots() -> Option<SnapshotFormat<Self>> {
        Some(SnapshotFormat {
            save: |_, _| {},
            load: |_| Some(Nothing),
            save_response: |_, _| {},
            load_response: |_| Some(()),
        })
    }
}

/// Returns the id of the session at `position` in the specification's list of sessions. The ids start at one million, so
/// that they cannot collide with ordinary session ids, which are log indices.
fn session(position: usize) -> SessionId {
    SessionId(1_000_000 + position as u64)
}

/// The group of Raft nodes that is compared with the specification.
pub type Members = mapping::Members<Raft<Nothing>>;

fn members(bounds: &Bounds) -> Members {
    let nodes: Vec<NodeId> = (1..=bounds.servers.len() as u32).map(NodeId).collect();
    let founders = named(bounds, &bounds.founders);
    let mut genesis = Replicated::new(Nothing);
    for position in 0..bounds.sessions.len() {
        genesis.open(Index(session(position).0), u32::MAX);
    }
    let config = |id: &NodeId| Config {
        pre_vote: bounds.pre_vote,
        check_quorum: bounds.check_quorum,
        batch_entries: bounds.batch_entries,
        window_entries: bounds.window_entries,
        promise_ticks: if bounds.leases { 3 } else { 0 },
        lease_ticks: bounds.leases.into(),
        genesis: genesis.clone(),
        ..match founders.contains(id) {
            true => Config::new(*id, founders.iter().copied(), Nothing),
            false => Config::joining(*id, Nothing),
        }
    };
    let configs = nodes.iter().map(config).collect();
    Members::new("raft", configs, bounds.max_crashes, bounds.max_unsynced)
        .losing_disks(bounds.lost_disks)
}

/// The node ids of the specification's `servers`.
fn named(bounds: &Bounds, servers: &[String]) -> Vec<NodeId> {
    let all = (1..).map(NodeId).zip(&bounds.servers);
    let named = all.filter(|(_, server)| servers.contains(server));
    named.map(|(node, _)| node).collect()
}

/// Maps nodes and sessions to their names in the specification.
struct Specified<'a> {
    bounds: &'a Bounds,
    history: &'a History,
}

impl Names for Specified<'_> {
    fn server(&self, node: NodeId) -> Value {
        Value::model(self.bounds.servers[node.0 as usize - 1].clone())
    }

    fn session(&self, id: SessionId) -> Value {
        let sessions = &self.bounds.sessions;
        let position = (0..sessions.len()).find(|position| session(*position) == id);
        let name = position.map_or_else(|| id.to_string(), |known| sessions[known].clone());
        Value::model(name)
    }

    fn must(&self, read: u64) -> u64 {
        read
    }

    fn committed(&self, upto: Index) -> Vec<Value> {
        let decided = self.history.decided.iter().take(upto.0 as usize);
        decided.map(|(entry, _)| named_entry(self, entry)).collect()
    }
}

/// How often each bounded action has occurred. The specification keeps these counts in its variable `spent`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Spent {
    elections: u8,
    forgets: u8,
    writes: u8,
    reads: u8,
    snapshots: u8,
    hand_overs: u8,
    changes: u8,
}

/// The specification's history (ghost) variables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct History {
    spent: Spent,
    /// Every entry ever committed, with the term it was committed in.
    decided: Vec<(Entry<()>, Term)>,
    /// The writes that some leader has answered.
    acked: BTreeSet<(SessionId, u64)>,
    /// One pair for each answered read: the highest committed index when the read arrived, and the leader's commit
    /// index when it answered.
    answers: BTreeSet<(u64, Index)>,
}

/// The Rust nodes that the refinement check compares with `MCRaftRefine.tla`, together with their bounds.
pub struct RaftSubject {
    bounds: Bounds,
    system: System<Members>,
}

impl RaftSubject {
    /// Creates a group of Raft nodes with these bounds.
    pub fn new(bounds: Bounds) -> Self {
        RaftSubject {
            system: System::new(Arc::new(members(&bounds))),
            bounds,
        }
    }

    fn names<'a>(&'a self, history: &'a History) -> Abstraction<Specified<'a>> {
        Abstraction::new(Specified {
            bounds: &self.bounds,
            history,
        })
    }

    /// Returns the name that the specification uses for `action`. Returns `None` if the specification has no matching
    /// action, or if the bounds forbid the action in `state`. `spent` counts the bounded actions that have already occurred.
    fn name(
        &self,
        state: &State<Members>,
        spent: &Spent,
        action: &Action<Raft<Nothing>>,
    ) -> Option<&'static str> {
        let bounds = &self.bounds;
        let within = |name, spent, max| (spent < max).then_some(name);
        match action {
            Action::Duplicate(envelope) => {
                let name = receives(&envelope.message);
                let may_receive = match bounds.may_receive {
                    MayReceive::All => true,
                    MayReceive::NoAppend => name != "ReceivesAppend",
                    MayReceive::OneIsBehind => {
                        let is_first = envelope.message.term() == Term(1);
                        let may_append = !is_first || envelope.to == NodeId(2);
                        disks_are_synced(state) && (name != "ReceivesAppend" || may_append)
                    }
                    MayReceive::SecondMoves => {
                        let is_first = envelope.message.term() == Term(1);
                        let ends = [envelope.from, envelope.to];
                        let is_with_first = ends.contains(&NodeId(1));
                        disks_are_synced(state)
                            && ends.contains(&NodeId(2))
                            && is_first == is_with_first
                    }
                };
                may_receive.then_some(name)
            }
            // Disable `Deliver` and `Lose`, because they remove a message from the network, which the specification never
            // does. `Duplicate` delivers messages instead, and leaves them in the network.
            Action::Deliver(_) | Action::Lose(_) => None,
            Action::Timeout(node, Timer::Election) => {
                let raft = machine(state, *node)?;
                if raft.leader().is_some() {
                    within("Forgets", spent.forgets, bounds.max_forgets)
                } else if raft.term() < Term(bounds.max_term)
                    && (!bounds.in_turn || is_in_turn(state, *node, raft.term().next()))
                {
                    within("Stands", spent.elections, bounds.max_elections)
                } else {
                    None
                }
            }
            Action::Timeout(node, Timer::Heartbeat) => {
                let raft = machine(state, *node)?;
                let asks = bounds.asks_once && raft.term() == Term(1) && may_request_lease(raft, 1);
                (bounds.heartbeats || asks).then_some("Beats")
            }
            Action::Timeout(_, Timer::Quorum) => Some("Checks"),
            Action::Timeout(_, Timer::Replicate) => Some("Replicates"),
            Action::Timeout(_, Timer::HandOver) => Some("GoesOn"),
            Action::Timeout(_, Timer::Learners) => None,
            Action::Timeout(_, Timer::Lease) => Some("EndsLease"),
            Action::Timeout(node, Timer::Promise) => {
                (!is_promise_relied_on(state, NodeId(*node as u32 + 1))).then_some("EndsPromise")
            }
            Action::Sync(_) => Some("Syncs"),
            Action::Crash(_) => Some("Crashes"),
            Action::Recover(_) => Some("Recovers"),
            Action::LoseDisk(_) => Some("LoseDisk"),
            Action::Readmit { .. } => Some("Readmit"),
            Action::Restore { .. } => Some("Learn"),
            Action::Request(request) => match request.command {
                Command::Read { .. } => {
                    let has_asked = match machine(state, request.node.0 as usize - 1)?.role() {
                        Role::Leader(leader) => leader.lease().asked > 0,
                        _ => false,
                    };
                    (!bounds.once_asked || has_asked)
                        .then(|| within("Reads", spent.reads, bounds.max_reads))?
                }
                Command::Write { .. } => within("Writes", spent.writes, bounds.max_writes),
                Command::Snapshot => within("TakesSnapshot", spent.snapshots, bounds.max_snapshots),
                Command::Save(_) => Some("SavesPart"),
                Command::HandOver { .. } => {
                    within("HandsOver", spent.hand_overs, bounds.max_hand_overs)
                }
                Command::ChangeMembers { .. } => {
                    within("ChangesMembers", spent.changes, bounds.max_changes)
                }
                Command::Open { .. } | Command::ReadIndex { .. } => None,
            },
        }
    }

    /// The commands that clients may send to a leader: a write for each session and sequence number, and one read.
    fn commands(&self, history: &History) -> Vec<Command<Nothing>> {
        let sessions = (0..self.bounds.sessions.len()).map(session);
        let writes = sessions.flat_map(|session| {
            (1..=self.bounds.max_sequence).map(move |sequence| Command::Write {
                session,
                sequence,
                command: (),
            })
        });
        let read = Command::Read {
            id: history.decided.len() as u64,
            query: (),
        };
        writes.chain([read]).collect()
    }

    /// Returns one leadership transfer command for each follower to which the leader streams entries (`Flow::Stream`). In
    /// that mode, the follower's log is known to match the leader's.
    fn hand_overs(&self, node: NodeId, raft: &Raft<Nothing>) -> Vec<Command<Nothing>> {
        let Role::Leader(leader) = raft.role() else {
            return Vec::new();
        };
        let peers = leader.progress().iter();
        let in_step = peers.filter(|of| of.member != node && of.flow == Flow::Stream);
        let to = in_step.map(|of| Some(of.member));
        to.map(|to| Command::HandOver { to }).collect()
    }

    /// The membership change that the operator requests, if the leader would accept it now.
    fn change(&self, raft: &Raft<Nothing>) -> Option<Command<Nothing>> {
        let Role::Leader(leader) = raft.role() else {
            return None;
        };
        let voters = named(&self.bounds, &self.bounds.wish);
        let (members, (after, is_committed)) = (raft.members(), raft.members_at());
        let is_free = members.is_settled() && is_committed && leader.successor().is_none();
        let knows = raft.log().term_at(raft.commit()) == Some(raft.term());
        let is_change = !voters.is_empty() && members.voters != voters;
        (is_free && knows && is_change).then(|| Command::ChangeMembers {
            after,
            voters,
            context: Default::default(),
        })
    }

    /// Returns the snapshot commands that `raft` may receive now. `Snapshot` is possible if entries were committed since
    /// the last snapshot. `Save` is possible if the node's own snapshot still lacks a part.
    fn snapshot_commands(
        &self,
        state: &State<Members>,
        raft: &Raft<Nothing>,
    ) -> Vec<Command<Nothing>> {
        let is_new = raft.commit() > raft.log().base().index;
        let part = self.next_part(state, raft);
        let save = part.map(|part| Command::Save(Box::new(part)));
        let take = is_new.then_some(Command::Snapshot);
        take.into_iter().chain(save).collect()
    }

    /// Returns the next part of the snapshot that `raft` is taking of its own state, if any. Like a real application,
    /// this function builds the part by serialising the state that it finds in `Output::Copied`.
    fn next_part(&self, state: &State<Members>, raft: &Raft<Nothing>) -> Option<Part> {
        let incoming = Some(incoming(raft)).filter(|incoming| incoming.is_own())?;
        let copy = state
            .clients()
            .iter()
            .rev()
            .find_map(|output| match output {
                Output::Copied { at, state } if *at == incoming.at => Some(&state.0),
                _ => None,
            })?;
        let size_bytes = copy
            .save(usize::MAX)
            .iter()
            .map(|part| part.len())
            .sum::<usize>();
        let snapshot = Snapshot {
            at: incoming.at,
            parts: copy.save(size_bytes.div_ceil(self.bounds.parts)),
        };
        snapshot.part(incoming.parts)
    }

    fn variables(&self, state: &State<Members>, history: &History) -> Vec<(&'static str, Value)> {
        let (mut nodes, mut disks, mut unsynced, mut promised) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        let protocol = self.system.protocol();
        let abstraction = self.names(history);
        for (id, node) in protocol.nodes().iter().zip(state.nodes()) {
            let server = abstraction.names().server(*id);
            disks.push((server.clone(), abstraction.durable(node.durable())));
            let (machine, batches, promises) = match node.up() {
                Some(up) => self.running(&abstraction, *id, up),
                None => (down(), Value::sequence([]), Value::sequence([])),
            };
            nodes.push((server.clone(), machine));
            unsynced.push((server.clone(), batches));
            promised.push((server, promises));
        }
        let net = state
            .network()
            .map(|sent| abstraction.message(sent.from, sent.to, &sent.message));
        let mut variables = vec![
            ("node", Value::function(nodes)),
            ("disk", Value::function(disks)),
            ("unsynced", Value::function(unsynced)),
            ("promised", Value::function(promised)),
            ("net", Value::set(net)),
        ];
        variables.extend(self.ghosts(&abstraction, state, history));
        if self.bounds.lost_disks > 0 {
            let server = |node| abstraction.names().server(node);
            variables.extend(mapping::lost(protocol, state, server));
        }
        variables
    }

    fn running(
        &self,
        abstraction: &Abstraction<Specified<'_>>,
        id: NodeId,
        up: &Up<Raft<Nothing>>,
    ) -> (Value, Value, Value) {
        let batches = up.unsynced.iter().map(Vec::as_slice);
        let sizes = up.unsynced.iter().map(Vec::len);
        (
            abstraction.machine(&up.machine),
            abstraction.unsynced(batches),
            abstraction.promised(id, up.gate(), sizes),
        )
    }

    fn ghosts(
        &self,
        abstraction: &Abstraction<Specified<'_>>,
        state: &State<Members>,
        history: &History,
    ) -> [(&'static str, Value); 4] {
        let decided = history.decided.iter().map(|(entry, by)| {
            Value::record([
                ("entry", abstraction.entry(entry)),
                ("by", Value::number(by.0)),
            ])
        });
        let acked = history.acked.iter().map(|(session, sequence)| {
            Value::record([
                ("session", abstraction.names().session(*session)),
                ("sequence", Value::number(*sequence)),
            ])
        });
        let answers = history.answers.iter().map(|(must, saw)| {
            Value::record([
                ("must", Value::number(*must)),
                ("saw", Value::number(saw.0)),
            ])
        });
        let spent = &history.spent;
        let spent = [
            ("elections", spent.elections),
            ("forgets", spent.forgets),
            ("crashes", state.spent().crashes),
            ("writes", spent.writes),
            ("reads", spent.reads),
            ("snapshots", spent.snapshots),
            ("handovers", spent.hand_overs),
            ("changes", spent.changes),
        ];
        let spent = spent.map(|(what, times)| (what, Value::number(times.into())));
        [
            ("decided", Value::sequence(decided)),
            ("acked", Value::set(acked)),
            ("answers", Value::set(answers)),
            ("spent", Value::record(spent)),
        ]
    }
}

impl Subject for RaftSubject {
    type Protocol = Members;
    type History = History;
    type Error = Infallible;

    fn system(&self) -> &System<Members> {
        &self.system
    }

    fn history(&self) -> History {
        History::default()
    }

    fn actions(&self, state: &State<Members>, history: &History, out: &mut Vec<Move<Members>>) {
        let mut actions = Vec::new();
        stateright::Model::actions(&self.system, state, &mut actions);
        let commands = self.commands(history);
        for (node, running) in self.system.protocol().nodes().iter().zip(state.nodes()) {
            let Some(raft) = running.machine() else {
                continue;
            };
            let commands = commands.iter().filter(|_| raft.is_leader()).cloned();
            let commands = commands
                .chain(self.snapshot_commands(state, raft))
                .chain(self.hand_overs(*node, raft))
                .chain(self.change(raft));
            actions.extend(commands.map(|command| {
                Action::Request(Request {
                    client: 0,
                    node: *node,
                    command,
                })
            }));
        }
        out.extend(actions.into_iter().filter_map(|action| {
            let name = self.name(state, &history.spent, &action)?;
            Some(Move { action, name })
        }));
    }

    fn identify(&self, state: &State<Members>, history: &History, hasher: &mut impl Hasher) {
        let abstraction = self.names(history);
        for (id, node) in self.system.protocol().nodes().iter().zip(state.nodes()) {
            node.durable().hash(hasher);
            let Some(up) = node.up() else {
                mapping::identify_down(node, hasher);
                continue;
            };
            (true, &up.machine, &up.unsynced, &up.timers).hash(hasher);
            // Hash the messages that wait for the disk as sets, as the specification stores them. Order and duplicates do
            // not matter, because the network is also a set. If duplicates changed the hash, a node with a slow disk
            // could create new states for ever by queuing the same message.
            //
            // Outputs that wait for the disk are not hashed, because `history` already records them.
            let steps = up.unsynced.iter().map(Vec::len);
            abstraction.promised(*id, up.gate(), steps).hash(hasher);
        }
        let network = state.network();
        network.len().hash(hasher);
        network.for_each(|envelope| envelope.hash(hasher));
        let spent = state.spent();
        (spent.crashes, spent.lost_disks, history).hash(hasher);
    }

    fn follow(
        &self,
        before: &State<Members>,
        history: &History,
        step: &Move<Members>,
        after: &State<Members>,
    ) -> History {
        let mut history = history.clone();
        match step.name {
            "Stands" => history.spent.elections += 1,
            "Forgets" => history.spent.forgets += 1,
            "Writes" => history.spent.writes += 1,
            "Reads" => history.spent.reads += 1,
            "HandsOver" => history.spent.hand_overs += 1,
            "ChangesMembers" => history.spent.changes += 1,
            // Only count the snapshot, because taking one commits no entry and answers no request. Return early to skip
            // `told` below, which lists a step's new outputs and assumes that outputs leave the node in order. A
            // snapshot's `Output::Copied` does not wait for the disk, so it can overtake earlier outputs.
            "TakesSnapshot" => {
                history.spent.snapshots += 1;
                return history;
            }
            _ => {}
        }
        let node = position(&step.action);
        let (Some(_), Some(raft)) = (machine(before, node), machine(after, node)) else {
            // The node was down before or after this step, so the step is a crash or a recovery. Neither adds history.
            return history;
        };
        let known = history.decided.len();
        let news = raft.log().after(Index(known as u64));
        let news = news.take((raft.commit().0 as usize).saturating_sub(known));
        let news = news.map(|entry| (entry.clone(), raft.term()));
        history.decided.extend(news);
        for output in told(before, after, node) {
            match output {
                Output::Applied {
                    session,
                    sequence,
                    outcome: Outcome::Applied(()) | Outcome::Repeated(()),
                    ..
                } if raft.is_leader() => {
                    history.acked.insert((session, sequence));
                }
                Output::Answered { id, .. } => {
                    history.answers.insert((id, raft.commit()));
                }
                _ => {}
            }
        }
        history
    }

    fn abstraction(&self, state: &State<Members>, history: &History) -> Result<Value, Infallible> {
        Ok(Value::record(self.variables(state, history)))
    }
}

fn machine(state: &State<Members>, node: usize) -> Option<&Raft<Nothing>> {
    up(state, node).map(|up| &up.machine)
}

fn disks_are_synced(state: &State<Members>) -> bool {
    let mut up = state.nodes().filter_map(Node::up);
    up.all(|up| up.unsynced.is_empty())
}

/// Whether the specification's rule `InTurn` lets `node` start an election for `term`. The rule has three conditions:
///
/// - `node` is the first server if `term` is odd, and the second server if `term` is even.
/// - All disks are synced.
/// - `term` is 1, or the previous term has a leader.
fn is_in_turn(state: &State<Members>, node: usize, term: Term) -> bool {
    let leads_before = |raft: &Raft<Nothing>| raft.is_leader() && raft.term().next() == term;
    let is_next = term == Term(1) || state.machines().any(leads_before);
    disks_are_synced(state) && node as u64 == (term.0 + 1) % 2 && is_next
}

fn receives(message: &Message<()>) -> &'static str {
    match message {
        Message::RequestPreVote { .. } => "ReceivesRequestPreVote",
        Message::PreVoted { .. } => "ReceivesPreVoted",
        Message::RequestVote { .. } => "ReceivesRequestVote",
        Message::Voted { .. } => "ReceivesVoted",
        Message::Append { .. } => "ReceivesAppend",
        Message::Appended { .. } => "ReceivesAppended",
        Message::Conflicted { .. } => "ReceivesConflicted",
        Message::Install { .. } => "ReceivesInstall",
        Message::Installing { .. } => "ReceivesInstalling",
        Message::HandOver { .. } => "ReceivesHandOver",
        Message::Lease { .. } => "ReceivesLease",
        Message::Promised { .. } => "ReceivesPromised",
    }
}
