//! The comparison with `specs/zab/MCZab.tla`.
//!
//! The abstraction leaves out timers, outputs, the replicated state and the bytes of snapshots. A transaction's value is
//! the sequence number of its write. The specification's history variables are derived from the steps of the machines.

use crate::Disks;
use quorate_machine::NodeId;
use quorate_model::{Action, Request, State, System};
use quorate_refinement::mapping::{self, Members, Terms, position};
use quorate_refinement::{BoundsError, Compared, Constants, Move, Subject, Value, constants};
use quorate_replicated::{Command, Config, Consensus, Entry, Index, Log, Payload, SessionId};
use quorate_verify_consensus::Digits;
use quorate_zab::{
    Credentials, Durable, Epochs, Leader, Message, Phase, Record, Report, Role, Stage, Timer, Zab,
    Zxid,
};
use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

pub(crate) static COMPARED: Compared = Compared {
    folder: "zab",
    ci: &["MCZabSync", "MCZabSnap", "MCZabRivals", "MCZabRepeats"],
    compare: |text, graph| graph.with(&ZabSubject::new(text)?),
};

type Member = Zab<Digits>;
type Whole = State<Members<Member>>;
type Fields = Vec<(&'static str, Value)>;

/// ZAB within the bounds of a configuration of the specification.
struct ZabSubject {
    system: System<Members<Member>>,
    disks: Disks,
    links: Vec<u64>,
    faulty: Vec<u64>,
    max_writes: u64,
    repeats: bool,
}

/// The specification's history variables.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct History {
    writes: u64,
    leaders: BTreeSet<Value>,
    proposed: BTreeSet<Value>,
    delivered: BTreeSet<Value>,
}

impl ZabSubject {
    fn new(text: &str) -> Result<Self, BoundsError> {
        let (values, replaced) = constants(text)?;
        if let Some((name, by)) = replaced.into_iter().next() {
            return Err(BoundsError::Replaced(name, by));
        }
        let values = Constants(values);
        let numbers = |name| -> Result<Vec<u64>, BoundsError> {
            let parse = |text: String| text.parse().map_err(|_| BoundsError::Value(name, text));
            values.names(name)?.into_iter().map(parse).collect()
        };
        let disks = match values.text("Disks")?.trim_matches('"') {
            "empty" => Disks::Empty,
            "diverged" => Disks::Diverged,
            "compacted" => Disks::Compacted,
            other => return Err(BoundsError::Value("Disks", other.to_owned())),
        };
        let (ids, pre_vote) = (1..=numbers("Server")?.len() as u32, values.flag("Elects")?);
        let config = |id| Config {
            pre_vote,
            check_quorum: false,
            batch_entries: 1,
            ..Config::new(NodeId(id), ids.clone().map(NodeId), Digits::default())
        };
        let configs: Vec<_> = ids.clone().map(config).collect();
        let initial = configs
            .iter()
            .map(|of| disks.of(of.id, &of.genesis))
            .collect();
        let links = numbers("Links")?;
        let leaderships: Vec<u64> = links.iter().map(|link| link / 10).collect();
        let members: Members<Member> =
            Members::new("zab", configs, values.number("MaxCrashes")?, 1);
        let members = members.with_disks(initial).within(move |state| {
            let mut nodes = state.nodes().zip(1..);
            nodes.all(|(node, id)| {
                let leader = node.machine().filter(|zab| zab.leading().is_some());
                leader.is_none_or(|zab| leaderships.contains(&(10 * zab.term().0 + id)))
            })
        });
        Ok(ZabSubject {
            system: System::new(Arc::new(members)),
            disks,
            links,
            faulty: numbers("Faulty")?,
            max_writes: values.number("MaxWrites")?,
            repeats: values.flag("Repeats")?,
        })
    }

    /// The specification's name of an action; `None` if the bounds exclude it.
    fn name(&self, action: &Action<Member>) -> Option<&'static str> {
        match action {
            // Messages stay in the network, so every delivery is a duplication.
            Action::Duplicate(envelope) => {
                let (leader, follower) = match envelope.message {
                    Message::Notification { .. }
                    | Message::FollowerInfo { .. }
                    | Message::Rejected { .. } => return Some("Receives"),
                    Message::AckEpoch { .. } | Message::Ack { .. } => (envelope.to, envelope.from),
                    _ => (envelope.from, envelope.to),
                };
                let link = 100 * envelope.message.epoch().0 + u64::from(10 * leader.0 + follower.0);
                self.links.contains(&link).then_some("Receives")
            }
            Action::Timeout(_, Timer::Election) => Some("TimesOut"),
            Action::Timeout(_, Timer::Propose) => Some("Flushes"),
            Action::Timeout(_, Timer::Heartbeat) => self.repeats.then_some("Beats"),
            Action::Timeout(..) => self.repeats.then_some("GivesUp"),
            Action::Sync(_) => Some("Syncs"),
            Action::Crash(node) => self
                .faulty
                .contains(&(*node as u64 + 1))
                .then_some("Crashes"),
            Action::Recover(_) => Some("Recovers"),
            _ => None,
        }
    }
}

impl Subject for ZabSubject {
    type Protocol = Members<Member>;
    type History = History;
    type Error = &'static str;

    fn system(&self) -> &System<Members<Member>> {
        &self.system
    }

    fn history(&self) -> History {
        let committed = self.disks.committed().into_iter().zip(1..);
        let delivered = committed.map(|(entry, index)| Value::record(placed(index, &entry)));
        History {
            delivered: delivered.collect(),
            ..History::default()
        }
    }

    fn actions(&self, state: &Whole, history: &History, out: &mut Vec<Move<Members<Member>>>) {
        let mut actions = Vec::new();
        stateright::Model::actions(&self.system, state, &mut actions);
        out.extend(actions.into_iter().filter_map(|action| {
            let name = self.name(&action)?;
            Some(Move { action, name })
        }));
        for (node, id) in state.nodes().zip(1..) {
            if history.writes < self.max_writes && node.machine().is_some_and(Zab::is_established) {
                let command = Command::Write {
                    session: SessionId(1),
                    sequence: history.writes + 1,
                    command: 0,
                };
                let (client, node, name) = (0, NodeId(id), "Writes");
                let action = Action::Request(Request {
                    client,
                    node,
                    command,
                });
                out.push(Move { action, name });
            }
        }
    }

    fn identify(&self, state: &Whole, history: &History, hasher: &mut impl Hasher) {
        for node in state.nodes() {
            // The order and the number of the messages that wait for one batch make no difference to a set.
            let running = node.up().map(|up| {
                let batches = up.unsynced.iter().map(Vec::len);
                let promised = mapping::waiting(&Specified, NodeId(0), up.gate(), batches);
                (&up.machine, &up.unsynced, &up.timers, promised)
            });
            (node.durable(), running).hash(hasher);
        }
        state.hashed_network().hash(hasher);
        (state.spent().crashes, history).hash(hasher);
    }

    fn follow(
        &self,
        before: &Whole,
        history: &History,
        step: &Move<Members<Member>>,
        after: &Whole,
    ) -> History {
        let mut history = history.clone();
        history.writes += u64::from(step.name == "Writes");
        let node = position(&step.action);
        let (Some(was), Some(is)) = (mapping::up(before, node), mapping::up(after, node)) else {
            return history;
        };
        let (zab, log) = (&is.machine, is.machine.log());
        if let Some(leader) = zab.leading() {
            let leadership = numbers([zab.term().0, node as u64 + 1]);
            let is_discovered = leader.phase() != Phase::Discovery;
            history.leaders.extend(is_discovered.then_some(leadership));
            let last = was.machine.last_index();
            for (entry, index) in log.after(last).zip(last.0 + 1..) {
                let after = [("after", Value::number(zab.commit().0))];
                let fields = placed(index, entry).into_iter().chain(after);
                history.proposed.insert(Value::record(fields));
            }
        }
        for (entry, index) in log.entries().zip(log.base().index.0 + 1..=zab.commit().0) {
            history
                .delivered
                .insert(Value::record(placed(index, entry)));
        }
        history
    }

    fn abstraction(&self, state: &Whole, history: &History) -> Result<Value, &'static str> {
        let mut variables = mapping::variables(&Specified, self.system.protocol(), state)?;
        let spent = [
            ("writes", Value::number(history.writes)),
            ("crashes", Value::number(state.spent().crashes.into())),
        ];
        variables.extend([
            ("leaders", Value::Set(history.leaders.clone())),
            ("proposed", Value::Set(history.proposed.clone())),
            ("delivered", Value::Set(history.delivered.clone())),
            ("spent", Value::record(spent)),
        ]);
        Ok(Value::record(variables))
    }
}

/// The mapping to the specification's values.
struct Specified;

fn or_nil(value: Option<Value>) -> Value {
    value.unwrap_or_else(|| Value::model("Nil"))
}

fn numbers<const N: usize>(numbers: [u64; N]) -> Value {
    Value::sequence(numbers.map(Value::number))
}

fn kind(kind: &str, mut fields: Fields) -> Value {
    fields.push(("kind", Value::string(kind)));
    Value::record(fields)
}

fn index(index: Index) -> Value {
    Value::number(index.0)
}

fn zxid(zxid: Zxid) -> Value {
    numbers([zxid.term.0, zxid.index.0])
}

fn credentials(of: Credentials) -> Value {
    numbers([of.epoch.0, of.last.term.0, of.last.index.0])
}

fn value(payload: &Payload<u8>) -> Value {
    or_nil(match payload {
        Payload::Write { sequence, .. } => Some(Value::number(*sequence)),
        _ => None,
    })
}

fn txn(entry: &Entry<u8>) -> Value {
    let epoch = Value::number(entry.term.0);
    Value::record([("epoch", epoch), ("value", value(&entry.payload))])
}

fn txns<'a>(entries: impl IntoIterator<Item = &'a Entry<u8>>) -> (&'static str, Value) {
    ("txns", Value::sequence(entries.into_iter().map(txn)))
}

fn placed(index: u64, entry: &Entry<u8>) -> Fields {
    vec![("index", Value::number(index)), ("txn", txn(entry))]
}

fn epochs(epochs: Epochs) -> Fields {
    let promise = epochs.promised.map(|leader| Specified.server(leader));
    vec![
        ("accepted", Value::number(epochs.accepted.0)),
        ("promise", or_nil(promise)),
        ("current", Value::number(epochs.current.0)),
    ]
}

fn stored(of: Epochs, log: &Log<u8>) -> Fields {
    let log = Value::record([("base", zxid(log.base())), txns(log.entries())]);
    [epochs(of), vec![("log", log)]].concat()
}

fn receiving(snapshot: Option<(Zxid, u64)>) -> (&'static str, Value) {
    let fields = snapshot.map(|(at, parts)| [("at", zxid(at)), ("parts", Value::number(parts))]);
    ("receiving", or_nil(fields.map(Value::record)))
}

fn report(of: Report) -> (&'static str, Value) {
    let credentials = ("credentials", credentials(of.credentials));
    (
        "report",
        Value::record([credentials, receiving(of.receiving)]),
    )
}

fn leading(leader: &Leader<Digits>) -> Fields {
    let stages = leader.learners().iter().map(|of| match of.stage {
        Stage::Synchronizing {
            report: of,
            is_sent,
        } => kind(
            "Synchronizing",
            vec![report(of), ("isSent", is_sent.into())],
        ),
        Stage::Streaming { sent } => kind("Streaming", vec![("sent", index(sent))]),
        _ => kind("Unknown", Vec::new()),
    });
    let matched = leader.learners().iter().map(|of| of.matched.map(index));
    let queue = leader.proposals().as_slice().iter().map(value);
    vec![
        ("phase", Value::string(format!("{:?}", leader.phase()))),
        ("initial", index(leader.initial().index)),
        ("queue", Value::sequence(queue)),
        ("stage", Value::sequence(stages)),
        ("matched", Value::sequence(matched.map(or_nil))),
    ]
}

impl Terms for Specified {
    type Machine = Member;
    type Error = &'static str;

    fn server(&self, node: NodeId) -> Value {
        Value::number(node.0.into())
    }

    fn machine(&self, _: NodeId, zab: &Member) -> Result<Value, &'static str> {
        let role = match zab.role() {
            Role::Looking(election) => {
                let supporters = election.supporters.iter().map(|id| self.server(*id));
                let fields = vec![
                    ("supporters", Value::set(supporters)),
                    ("highest", Value::number(election.accepted.0)),
                    ("abstains", election.is_abstaining.into()),
                ];
                kind("Looking", fields)
            }
            Role::Following {
                leader,
                is_up_to_date,
            } => {
                let leader = ("leader", self.server(*leader));
                kind(
                    "Following",
                    vec![leader, ("upToDate", (*is_up_to_date).into())],
                )
            }
            Role::Leading(leader) => kind("Leading", leading(leader)),
            _ => return Err("a role that the specification lacks"),
        };
        let mut fields = stored(zab.epochs(), zab.log());
        fields.extend([("up", true.into()), ("commit", index(zab.commit()))]);
        fields.extend([receiving(zab.receiving()), ("role", role)]);
        Ok(Value::record(fields))
    }

    fn down(&self) -> Value {
        Value::record([("up", false.into())])
    }

    fn durable(&self, durable: &Durable<u8>) -> Value {
        Value::record(stored(durable.epochs, &durable.log))
    }

    fn record(&self, record: &Record<u8>) -> Value {
        match record {
            Record::Epochs(of) => kind("Epochs", epochs(*of)),
            Record::Append { after, entries } => {
                kind("Append", vec![("after", index(*after)), txns(entries)])
            }
            Record::SnapshotBegun { .. } => kind("SnapshotBegun", Vec::new()),
            Record::SnapshotPart(part) => {
                let number = ("part", Value::number(part.number));
                kind("SnapshotPart", vec![("at", zxid(part.at)), number])
            }
            _ => kind("SnapshotComplete", Vec::new()),
        }
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message<u8>) -> Value {
        let (name, mut fields) = match message {
            Message::Notification {
                credentials: of, ..
            } => ("Notification", vec![("credentials", credentials(*of))]),
            Message::FollowerInfo { reply_to, .. } => {
                ("FollowerInfo", vec![("replyTo", Value::number(reply_to.0))])
            }
            Message::NewEpoch { is_discovered, .. } => {
                ("NewEpoch", vec![("discovered", (*is_discovered).into())])
            }
            Message::AckEpoch { report: of, .. } => ("AckEpoch", vec![report(*of)]),
            Message::Trunc { last, to, .. } => {
                ("Trunc", vec![("last", zxid(*last)), ("keep", zxid(*to))])
            }
            Message::Diff { prev, entries, .. } => {
                ("Diff", vec![("prev", zxid(*prev)), txns(entries)])
            }
            Message::Snap { part, .. } => {
                let number = ("part", Value::number(part.number));
                ("Snap", vec![("at", zxid(part.at)), number])
            }
            Message::NewLeader { last, .. } => ("NewLeader", vec![("last", zxid(*last))]),
            Message::Propose {
                prev,
                entries,
                commit,
                ..
            } => {
                let commit = ("commit", index(*commit));
                (
                    "Propose",
                    vec![("prev", zxid(*prev)), txns(entries), commit],
                )
            }
            Message::Ack { matched, .. } => ("Ack", vec![("matched", index(*matched))]),
            _ => ("Rejected", Vec::new()),
        };
        fields.extend([("from", self.server(from)), ("to", self.server(to))]);
        fields.push(("epoch", Value::number(message.epoch().0)));
        kind(name, fields)
    }
}
