//! Gossip within the bounds of `specs/gossip/MCGossipRefine*.cfg`.
//!
//! The specification has no gate: its records are durable at once. So a Rust replica syncs before anything else
//! happens, and the abstraction counts a message as sent when it is promised. Likewise a crashed replica recovers at
//! once, and is mapped to its state after that. Syncs and recoveries then change nothing in the specification.
//!
//! The abstraction omits values, timestamps, timers and the record of the lag. Clients do not wait for tokens, and their
//! deletes remove only the versions that they have seen.

use quorate_gossip::{
    Actor, Command, Config, DeleteScope, Delta, Dot, Gossip, Item, Message, Operation, Snapshot,
    Timer, Token, Version, Write, inspect,
};
use quorate_machine::{Effects, Machine, NodeId, Promise};
use quorate_model::{Action, Node, Protocol, Request, State, System};
use quorate_refinement::mapping::{self, Members};
use quorate_refinement::{BoundsError, Compared, Constants, Move, Subject, Value, constants};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// The comparison with `specs/gossip`.
pub static COMPARED: Compared = Compared {
    folder: "gossip",
    ci: &[
        "MCGossipRefine",
        "MCGossipRefineParts",
        "MCGossipRefineOutsider",
    ],
    compare: |text, graph| graph.with(&GossipSubject::new(text)?),
};

type Replicas = Members<Gossip>;

/// The constants of a configuration.
struct Bounds {
    nodes: u32,
    /// The replicas that no other replica counts as a member.
    outsiders: Vec<u32>,
    rounds: Vec<u32>,
    /// Each write as a number of three digits: its replica, its key, and 1 for a delete.
    writes: Vec<u32>,
    max_writes: usize,
    max_in_flight: usize,
    max_restarts: u8,
    small_parts: bool,
}

impl Bounds {
    fn parse(text: &str) -> Result<Self, BoundsError> {
        let (constants, replaced) = constants(text)?;
        if let Some((name, by)) = replaced.into_iter().next() {
            return Err(BoundsError::Replaced(name, by));
        }
        let read = Constants(constants);
        let numbers = |name| -> Result<Vec<u32>, BoundsError> {
            let number = |text: String| text.parse().or(Err(BoundsError::Value(name, text)));
            read.names(name)?.into_iter().map(number).collect()
        };
        if read.flag("Timely")? {
            return Err(BoundsError::Value("Timely", "TRUE".to_owned()));
        }
        Ok(Bounds {
            nodes: read.number("N")?,
            outsiders: numbers("Outsiders")?,
            rounds: numbers("RunRounds")?,
            writes: numbers("Allowed")?,
            max_writes: read.number("MaxWrites")?,
            max_in_flight: read.number("MaxInFlight")?,
            max_restarts: read.number("MaxFaults")?,
            small_parts: read.flag("SmallParts")?,
        })
    }

    fn ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        (1..=self.nodes).map(NodeId)
    }

    fn config(&self, id: NodeId) -> Config {
        let members = self
            .ids()
            .filter(|other| *other == id || !self.outsiders.contains(&other.0));
        let mut config = Config::new(id, members, 0);
        if self.small_parts {
            config.part_bytes = 1;
        }
        config
    }

    fn vector(&self, token: &Token) -> Value {
        Value::sequence(
            self.ids()
                .map(|id| Value::number(token.count(Actor::new(id, 0)))),
        )
    }

    fn delta(&self, delta: &Delta) -> Value {
        Value::record([
            ("base", self.vector(&delta.base)),
            ("vector", self.vector(&delta.vector)),
            ("purged", self.vector(&delta.purged)),
        ])
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message) -> Value {
        let (kind, mut fields) = match message {
            Message::Pull { resume, .. } => {
                let resume = resume.as_deref().map_or_else(nil, |(delta, after)| {
                    Value::record([("delta", self.delta(delta)), ("after", dot(*after))])
                });
                ("Pull", vec![("resume", resume)])
            }
            Message::Part(part) => {
                let fields = vec![
                    ("delta", self.delta(&part.delta)),
                    ("after", part.after.map_or_else(nil, dot)),
                    ("items", Value::set(part.items.iter().map(item))),
                    ("last", part.is_last.into()),
                ];
                ("Part", fields)
            }
            Message::Ack(_) => ("Ack", Vec::new()),
            _ => ("Digest", Vec::new()),
        };
        fields.extend([
            ("kind", Value::string(kind)),
            ("from", node(from)),
            ("to", node(to)),
            ("vector", self.vector(message.vector())),
        ]);
        Value::record(fields)
    }

    fn peer(&self, replica: &Gossip, id: NodeId) -> Value {
        let peer = inspect::peer(replica, id);
        let incoming = peer.incoming.map_or_else(nil, |(delta, _)| {
            let items = Value::set(inspect::staged(replica, id).map(item));
            Value::record([("delta", self.delta(&delta)), ("items", items)])
        });
        let outgoing = peer.outgoing.map_or_else(nil, |(delta, data)| {
            Value::record([("delta", self.delta(&delta)), ("versions", versions(&data))])
        });
        Value::record([
            ("reported", self.vector(&peer.reported.unwrap_or_default())),
            ("confirmed", self.vector(&peer.confirmed)),
            ("offering", peer.is_offering.into()),
            ("incoming", incoming),
            ("outgoing", outgoing),
        ])
    }

    fn replica(&self, replica: &Gossip) -> Value {
        let data = replica.store().data();
        let unpushed = inspect::unpushed(replica);
        Value::record([
            ("vector", self.vector(data.token())),
            ("purged", self.vector(data.purged())),
            ("versions", versions(data)),
            (
                "peer",
                Value::sequence(self.ids().map(|id| self.peer(replica, id))),
            ),
            ("pulling", inspect::pulling(replica).map_or_else(nil, node)),
            (
                "unpushed",
                unpushed.map_or_else(nil, |base| self.vector(base)),
            ),
        ])
    }
}

fn nil() -> Value {
    Value::model("Nil")
}

fn node(id: NodeId) -> Value {
    Value::number(id.0.into())
}

fn dot(dot: Dot) -> Value {
    Value::sequence([node(dot.process.node), Value::number(dot.count)])
}

fn version(key: &[u8], version: &Version) -> Value {
    Value::record([
        ("dot", dot(version.dot)),
        ("key", Value::number(key[0].into())),
        ("deleted", version.content.is_tombstone().into()),
    ])
}

fn versions(data: &Snapshot) -> Value {
    let entries = data.entries();
    Value::set(
        entries.flat_map(|(key, entry)| entry.versions().iter().map(|one| version(key, one))),
    )
}

fn item(item: &Item) -> Value {
    Value::record([
        ("version", version(&item.key, &item.version)),
        (
            "siblings",
            Value::set(item.siblings.iter().copied().map(dot)),
        ),
    ])
}

struct GossipSubject {
    bounds: Bounds,
    system: System<Replicas>,
}

impl GossipSubject {
    fn new(text: &str) -> Result<Self, BoundsError> {
        let bounds = Bounds::parse(text)?;
        let configs = bounds.ids().map(|id| bounds.config(id)).collect();
        let replicas = Members::new("gossip", configs, bounds.max_restarts, 1);
        Ok(GossipSubject {
            system: System::new(Arc::new(replicas)),
            bounds,
        })
    }

    /// Returns the specification's name of an action, or `None` if the bounds exclude it.
    fn name(&self, action: &Action<Gossip>) -> Option<&'static str> {
        match action {
            Action::Duplicate(envelope) => Some(match envelope.message {
                Message::Pull { .. } => "ReceivesPull",
                Message::Part(_) => "ReceivesPart",
                Message::Ack(_) => "ReceivesAck",
                _ => "ReceivesDigest",
            }),
            Action::Timeout(_, Timer::Push) => Some("Pushes"),
            Action::Timeout(_, Timer::Pull) => Some("TimesOut"),
            Action::Timeout(at, _) => self
                .bounds
                .rounds
                .contains(&(*at as u32 + 1))
                .then_some("RunsRound"),
            Action::Crash(_) => Some("Restarts"),
            _ => None,
        }
    }

    fn write(code: u32) -> Move<Replicas> {
        let operation = match code % 10 {
            0 => Operation::Put("v".into()),
            _ => Operation::Delete(DeleteScope::Seen),
        };
        let write = Write::new(vec![(code / 10 % 10) as u8].into(), operation, 0);
        Move {
            name: "Writes",
            action: Action::Request(Request {
                client: 0,
                node: NodeId(code / 100),
                command: Command::Write { id: 0, write },
            }),
        }
    }
}

impl Subject for GossipSubject {
    type Protocol = Replicas;
    /// The specification's variable `writes`.
    type History = BTreeSet<Value>;
    type Error = Infallible;

    fn system(&self) -> &System<Replicas> {
        &self.system
    }

    fn history(&self) -> Self::History {
        BTreeSet::new()
    }

    fn actions(
        &self,
        state: &State<Replicas>,
        writes: &Self::History,
        out: &mut Vec<Move<Replicas>>,
    ) {
        for (at, node) in state.nodes().enumerate() {
            let (action, name) = match node.up() {
                None => (Action::Recover(at), "Recovers"),
                Some(up) if !up.unsynced.is_empty() => (Action::Sync(at), "Syncs"),
                Some(_) => continue,
            };
            return out.push(Move { action, name });
        }
        if state.network().len() > self.bounds.max_in_flight {
            let losses = state.hashed_network().iter().cloned().map(Action::Lose);
            return out.extend(losses.map(|action| Move {
                action,
                name: "Loses",
            }));
        }
        let mut actions = Vec::new();
        stateright::Model::actions(&self.system, state, &mut actions);
        out.extend(actions.into_iter().filter_map(|action| {
            let name = self.name(&action)?;
            Some(Move { action, name })
        }));
        if writes.len() < self.bounds.max_writes {
            out.extend(self.bounds.writes.iter().copied().map(Self::write));
        }
    }

    fn identify(&self, state: &State<Replicas>, writes: &Self::History, hasher: &mut impl Hasher) {
        state.nodes().for_each(|node| node.hash(hasher));
        state.network().for_each(|envelope| envelope.hash(hasher));
        (state.network().len(), state.spent().crashes, writes).hash(hasher);
    }

    fn follow(
        &self,
        _: &State<Replicas>,
        writes: &Self::History,
        step: &Move<Replicas>,
        after: &State<Replicas>,
    ) -> Self::History {
        let mut writes = writes.clone();
        if let Action::Request(request) = &step.action
            && let Command::Write { write, .. } = &request.command
            && let Some(up) = mapping::up(after, mapping::position(&step.action))
        {
            let data = up.machine.store().data();
            let entry = data.get(&write.key);
            writes.extend(entry.versions().iter().map(|new| {
                Value::record([
                    ("version", version(&write.key, new)),
                    ("past", self.bounds.vector(data.token())),
                ])
            }));
        }
        writes
    }

    fn abstraction(
        &self,
        state: &State<Replicas>,
        writes: &Self::History,
    ) -> Result<Value, Infallible> {
        let bounds = &self.bounds;
        let sent = state
            .network()
            .map(|sent| bounds.message(sent.from, sent.to, &sent.message));
        let mut net = Vec::from_iter(sent);
        let mut replicas = Vec::new();
        for (id, node) in bounds.ids().zip(state.nodes()) {
            let Node::Up(up) = node else {
                let config = self.system.protocol().config(id);
                replicas.push(bounds.replica(&Gossip::start(
                    config,
                    node.durable(),
                    &mut Effects::new(),
                )));
                continue;
            };
            replicas.push(bounds.replica(&up.machine));
            net.extend(up.gate().waiting().filter_map(|promise| match promise {
                Promise::Send { to, message } => Some(bounds.message(id, *to, message)),
                Promise::Output(_) => None,
            }));
        }
        Ok(Value::record([
            ("node", Value::sequence(replicas)),
            ("net", Value::set(net)),
            ("writes", Value::Set(writes.clone())),
            ("faults", Value::number(state.spent().crashes.into())),
        ]))
    }
}
