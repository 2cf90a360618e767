//! The comparison with `specs/multi-paxos/MCMultiPaxos.tla`.
//!
//! The environment is the specification's: a message stays in the network after it has arrived, and any leader may get
//! the next command. The `k`-th command opens a session with the nonce `k`, which is its value in the specification. A
//! read's id is the highest slot that any member had executed when the read arrived.
//!
//! The abstraction leaves out the timers, the outputs and the replicated state, which follows from the slots.

use crate::past::{self, Disk};
use quorate_machine::NodeId;
use quorate_model::{Action, Protocol, Request, State, System};
use quorate_multi_paxos::{
    Consensus, Durable, Leader, Message, MultiPaxos, Progress, Record, Role, Run, Slots, Timer,
};
use quorate_refinement::mapping::{self, Members, Terms};
use quorate_refinement::{BoundsError, Compared, Constants, Move, Subject, Value, constants};
use quorate_replicated::{Command, Config, Index, Payload};
use quorate_verify_consensus::Digits;
use std::convert::Infallible;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

pub(crate) static COMPARED: Compared = Compared {
    folder: "multi-paxos",
    ci: &[
        "MCMultiPaxos",
        "MCMultiPaxosOrder",
        "MCMultiPaxosTakeover",
        "MCMultiPaxosGap",
        "MCMultiPaxosPages",
        "MCMultiPaxosRivals",
    ],
    compare: |text, graph| graph.with(&Specified::new(text)?),
};

type Member = MultiPaxos<Digits>;
type Group = Members<Member>;

/// Multi-Paxos within the bounds of a configuration file.
struct Specified {
    system: System<Group>,
    nodes: u32,
    ballots: u64,
    writes: u64,
    reads: u64,
    heartbeats: bool,
    instant_syncs: bool,
    /// The links that deliver nothing, each as the digits of sender and receiver.
    cut: Vec<String>,
}

/// The writes and reads so far.
type Spent = (u64, u64);

impl Specified {
    fn new(text: &str) -> Result<Self, BoundsError> {
        let (values, replaced) = constants(text)?;
        let mut disks: &[Disk] = &[];
        for (name, by) in replaced {
            disks = match (name.as_str(), by.as_str()) {
                ("InitialDisk", "Gap") => past::GAP,
                ("InitialDisk", "Rivals") => past::RIVALS,
                ("InitialDisk", "Behind") => past::BEHIND,
                _ => return Err(BoundsError::Replaced(name, by)),
            };
        }
        let read = Constants(values);
        let (nodes, batch_entries) = (read.number("N")?, read.number("Batch")?);
        let ids = || (1..=nodes).map(NodeId);
        let configs = ids().map(|id| Config {
            pre_vote: false,
            check_quorum: false,
            batch_entries,
            ..Config::new(id, ids(), Digits::default())
        });
        let (crashes, unsynced) = (read.number("MaxCrashes")?, read.number("MaxUnsynced")?);
        let members = Members::new("multi-paxos", configs.collect(), crashes, unsynced);
        let members = members.with_disks(ids().map(|id| past::disk(disks, id)).collect());
        Ok(Specified {
            system: System::new(Arc::new(members)),
            nodes,
            ballots: read.number("MaxBallot")?,
            writes: read.number("MaxWrites")?,
            reads: read.number("MaxReads")?,
            heartbeats: read.flag("Heartbeats")?,
            instant_syncs: read.flag("InstantSyncs")?,
            cut: read.names("Cut")?,
        })
    }

    /// The specification's name of an action; `None` if it is out of bounds.
    fn name(&self, state: &State<Group>, action: &Action<Member>) -> Option<&'static str> {
        Some(match action {
            Action::Duplicate(sent) => {
                let link = format!("{}{}", sent.from.0, sent.to.0);
                match sent.message {
                    _ if self.cut.contains(&link) => return None,
                    Message::Prepare { .. } => "ReceivesPrepare",
                    Message::Promise(_) => "ReceivesPromise",
                    Message::Accept(_) => "ReceivesAccept",
                    Message::Accepted(_) => "ReceivesAccepted",
                    _ => "ReceivesRejected",
                }
            }
            Action::Timeout(node, Timer::Election) => {
                let promised = mapping::up(state, *node)?.machine.promised();
                let node = NodeId(*node as u32 + 1);
                crate::has_ballot(node, promised, self.nodes, self.ballots).then_some("TimesOut")?
            }
            Action::Timeout(_, Timer::Heartbeat) => self.heartbeats.then_some("Heartbeat")?,
            Action::Timeout(..) => "Proposes",
            Action::Sync(_) => "Syncs",
            Action::Crash(_) => "Crashes",
            Action::Recover(_) => "Recovers",
            _ => return None,
        })
    }
}

fn number(number: u64) -> Value {
    Value::number(number)
}

fn slot(slot: Index) -> Value {
    number(slot.0)
}

fn value(value: &Payload<u8>) -> Value {
    number(match value {
        Payload::Open { nonce, .. } => *nonce,
        _ => 0,
    })
}

fn vote(at: Index, ballot: u64, of: &Payload<u8>) -> Value {
    Value::record([
        ("slot", slot(at)),
        ("ballot", number(ballot)),
        ("value", value(of)),
    ])
}

fn votes(slots: &Slots<u8>) -> Value {
    let votes = slots.after(Index(0));
    Value::set(votes.map(|(at, one)| vote(at, one.ballot.0, &one.value)))
}

fn runs(runs: &[Run<u8>]) -> Value {
    Value::set(runs.iter().flat_map(|run| {
        let values = (run.after.0 + 1..).zip(&run.values);
        values.map(|(at, of)| vote(Index(at), run.ballot.0, of))
    }))
}

fn kind(name: &str, mut fields: Vec<(&'static str, Value)>) -> Value {
    fields.push(("kind", Value::string(name)));
    Value::record(fields)
}

fn progress(of: &Progress) -> Value {
    let ahead = of
        .ahead
        .into_iter()
        .flat_map(|(after, last)| after.0 + 1..=last.0);
    Value::record([
        ("through", slot(of.through)),
        ("ahead", Value::set(ahead.map(number))),
        ("sent", slot(of.sent)),
        ("answered", slot(of.answered)),
        ("repaired", of.repaired.is_some().into()),
        ("round", number(of.round)),
    ])
}

fn leader(leader: &Leader<Digits>) -> Value {
    let reads = leader.reads.iter().map(|read| {
        let (must, round) = (number(read.id), number(read.round));
        Value::record([("must", must), ("round", round), ("slot", slot(read.index))])
    });
    let fields = vec![
        (
            "progress",
            Value::sequence(leader.progress.iter().map(progress)),
        ),
        ("found", votes(&leader.found)),
        ("recovered", slot(leader.recovered)),
        ("proposed", slot(leader.proposed)),
        (
            "queue",
            Value::sequence(leader.queue.as_slice().iter().map(value)),
        ),
        ("reads", Value::sequence(reads)),
        ("round", number(leader.round)),
    ];
    kind("Leader", fields)
}

impl Terms for Specified {
    type Machine = Member;
    type Error = Infallible;

    fn server(&self, node: NodeId) -> Value {
        number(node.0.into())
    }

    fn machine(&self, _: NodeId, member: &Member) -> Result<Value, Infallible> {
        let role = match member.role() {
            Role::Leader(leading) => leader(leading),
            Role::Candidate(candidate) => {
                let awaited = candidate.awaited.iter();
                let awaited =
                    awaited.map(|(one, at)| Value::sequence([self.server(*one), slot(*at)]));
                let fields = vec![
                    ("awaited", Value::set(awaited)),
                    ("found", votes(&candidate.found)),
                ];
                kind("Candidate", fields)
            }
            _ => kind("Follower", Vec::new()),
        };
        Ok(Value::record([
            ("up", true.into()),
            ("promised", number(member.promised().0)),
            ("votes", votes(member.slots())),
            ("chosen", slot(member.commit())),
            ("leader", self.server(member.leader().unwrap_or(NodeId(0)))),
            ("role", role),
        ]))
    }

    fn down(&self) -> Value {
        Value::record([("up", false.into())])
    }

    fn durable(&self, disk: &Durable<u8>) -> Value {
        Value::record([
            ("promised", number(disk.promised.0)),
            ("votes", votes(&disk.slots)),
            ("chosen", slot(disk.chosen)),
        ])
    }

    fn record(&self, record: &Record<u8>) -> Value {
        match record {
            Record::Promised { ballot, chosen } => kind(
                "Promised",
                vec![("ballot", number(ballot.0)), ("chosen", slot(*chosen))],
            ),
            Record::Accepted { run, chosen } => {
                let votes = runs(std::slice::from_ref(run));
                kind(
                    "Accepted",
                    vec![("votes", votes), ("chosen", slot(*chosen))],
                )
            }
            _ => kind("Snapshot", Vec::new()),
        }
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message<u8>) -> Value {
        let (name, mut fields) = match message {
            Message::Prepare { after, .. } => ("Prepare", vec![("after", slot(*after))]),
            Message::Promise(page) => {
                let (votes, more) = (runs(&page.votes), page.has_more.into());
                (
                    "Promise",
                    vec![
                        ("after", slot(page.after)),
                        ("votes", votes),
                        ("more", more),
                    ],
                )
            }
            Message::Accept(accept) => (
                "Accept",
                vec![
                    ("after", slot(accept.run.after)),
                    ("votes", runs(std::slice::from_ref(&accept.run))),
                    ("chosen", slot(accept.chosen)),
                    ("round", number(accept.round)),
                ],
            ),
            Message::Accepted(answer) => (
                "Accepted",
                vec![
                    ("after", slot(answer.after)),
                    ("last", slot(answer.last)),
                    ("through", slot(answer.through)),
                    ("round", number(answer.round)),
                ],
            ),
            Message::Rejected { .. } => ("Rejected", Vec::new()),
            _ => ("Other", Vec::new()),
        };
        let ballot = number(message.ballot().0);
        fields.extend([
            ("from", self.server(from)),
            ("to", self.server(to)),
            ("ballot", ballot),
        ]);
        kind(name, fields)
    }
}

impl Subject for Specified {
    type Protocol = Group;
    type History = Spent;
    type Error = Infallible;

    fn system(&self) -> &System<Group> {
        &self.system
    }

    fn history(&self) -> Spent {
        (0, 0)
    }

    fn actions(&self, state: &State<Group>, &(writes, reads): &Spent, out: &mut Vec<Move<Group>>) {
        let mut actions = Vec::new();
        stateright::Model::actions(&self.system, state, &mut actions);
        out.extend(actions.into_iter().filter_map(|action| {
            let name = self.name(state, &action)?;
            Some(Move { action, name })
        }));
        let id = state
            .machines()
            .map(|member| member.commit().0)
            .max()
            .unwrap_or(0);
        let commands = [
            (writes < self.writes).then_some(("Writes", Command::Open { nonce: writes + 1 })),
            (reads < self.reads).then_some(("Reads", Command::Read { id, query: () })),
        ];
        let nodes = self.system.protocol().nodes().iter().zip(state.nodes());
        for (&node, _) in nodes.filter(|(_, one)| one.machine().is_some_and(Member::is_leader)) {
            for (name, command) in commands.clone().into_iter().flatten() {
                let action = Action::Request(Request {
                    client: 0,
                    node,
                    command,
                });
                out.push(Move { action, name });
            }
        }
        if self.instant_syncs && out.iter().any(|one| one.name == "Syncs") {
            out.retain(|one| ["Syncs", "Crashes"].contains(&one.name));
        }
    }

    fn identify(&self, state: &State<Group>, spent: &Spent, hasher: &mut impl Hasher) {
        for node in state.nodes() {
            // Messages that wait for the same sync leave together into a set, so their order and number do not matter.
            let running = node.up().map(|up| {
                let batches = up.unsynced.iter().map(Vec::len);
                let waiting = mapping::waiting(self, NodeId(0), up.gate(), batches);
                (&up.machine, &up.unsynced, &up.timers, waiting)
            });
            (node.durable(), running).hash(hasher);
        }
        (state.hashed_network(), state.spent().crashes, spent).hash(hasher);
    }

    fn follow(
        &self,
        _: &State<Group>,
        spent: &Spent,
        step: &Move<Group>,
        _: &State<Group>,
    ) -> Spent {
        let count = |name| u64::from(step.name == name);
        (spent.0 + count("Writes"), spent.1 + count("Reads"))
    }

    fn abstraction(&self, state: &State<Group>, spent: &Spent) -> Result<Value, Infallible> {
        let mut variables = mapping::variables(self, self.system.protocol(), state)?;
        let crashes = state.spent().crashes.into();
        let spent = [
            ("writes", spent.0),
            ("reads", spent.1),
            ("crashes", crashes),
        ];
        variables.push((
            "spent",
            Value::record(spent.map(|(name, n)| (name, number(n)))),
        ));
        Ok(Value::record(variables))
    }
}
