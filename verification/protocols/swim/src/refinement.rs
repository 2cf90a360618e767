//! The comparison with `specs/swim/Swim.tla`.
//!
//! The abstraction leaves out the timers, which follow from a member's state, and the position of the next partner, which
//! stays 0 because every eligible peer is chosen in clusters of this size.

use crate::{IDS, Limits, SwimModel};
use quorate_machine::{NodeId, Promise};
use quorate_model::{Action, Node, Protocol, State, System};
use quorate_refinement::{BoundsError, Compared, Constants, Move, Subject, Value, constants};
use quorate_swim::{Belief, Kind, Message, Peer, Probe, Swim, Timer};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

pub(crate) static COMPARED: Compared = Compared {
    folder: "swim",
    ci: &["MCSwimRefine", "MCSwimRefineHelpers", "MCSwimRefineGossip"],
    compare: |text, graph| graph.with(&SwimSubject::new(text)?),
};

struct SwimSubject {
    system: System<SwimModel>,
    timeouts_max: u8,
}

impl SwimSubject {
    fn new(text: &str) -> Result<Self, BoundsError> {
        let (values, replaced) = constants(text)?;
        if let Some((name, by)) = replaced.into_iter().next() {
            return Err(BoundsError::Replaced(name, by));
        }
        let values = Constants(values);
        // The specification's timing, losses and broken link serve its liveness properties, and have no counterpart here.
        for (name, required) in [("Timely", "FALSE"), ("MaxLosses", "0"), ("Cut", "{}")] {
            if values.text(name)? != required {
                return Err(BoundsError::Value(name, values.text(name)?.to_owned()));
            }
        }
        let (members, probers): (u32, usize) =
            (values.number("Members")?, values.number("Probers")?);
        if !(2..=3).contains(&members) {
            return Err(BoundsError::Value("Members", members.to_string()));
        }
        let mut limits = Limits {
            probers: &IDS[..probers.min(members as usize)],
            crashes: values.number("MaxCrashes")?,
            in_flight: usize::MAX,
            ..Limits::of(members)
        };
        limits.tuning.extra_probes = values.flag("ExtraProbes")?;
        limits.tuning.fanout = if values.flag("Gossips")? { u8::MAX } else { 0 };
        limits.tuning.retransmissions = values.number("Transmissions")?;
        let model = SwimModel::new("the specification's members", limits);
        Ok(SwimSubject {
            system: System::new(Arc::new(model)),
            timeouts_max: values.number("MaxTimeouts")?,
        })
    }
}

type Whole = State<SwimModel>;

impl Subject for SwimSubject {
    type Protocol = SwimModel;
    /// The number of timers that have fired.
    type History = u8;
    type Error = Infallible;

    fn system(&self) -> &System<SwimModel> {
        &self.system
    }

    fn history(&self) -> u8 {
        0
    }

    fn actions(&self, state: &Whole, timeouts: &u8, out: &mut Vec<Move<SwimModel>>) {
        let mut actions = Vec::new();
        stateright::Model::actions(&self.system, state, &mut actions);
        out.extend(actions.into_iter().filter_map(|action| {
            let name = match &action {
                Action::Deliver(_) => "Receive",
                Action::Timeout(..) if *timeouts == self.timeouts_max => return None,
                Action::Timeout(_, Timer::Probe) => "ProbeTimeout",
                Action::Timeout(_, Timer::Gossip) => "GossipTimeout",
                Action::Timeout(_, Timer::Relay(_)) => "RelayTimeout",
                Action::Timeout(..) => "SuspicionTimeout",
                Action::Sync(_) => "Sync",
                Action::Crash(_) => "Crash",
                Action::Recover(_) => "Recover",
                _ => return None,
            };
            Some(Move { action, name })
        }));
    }

    fn identify(&self, state: &Whole, timeouts: &u8, hasher: &mut impl Hasher) {
        (state, timeouts).hash(hasher);
    }

    fn follow(&self, _: &Whole, timeouts: &u8, step: &Move<SwimModel>, _: &Whole) -> u8 {
        timeouts + u8::from(matches!(step.action, Action::Timeout(..)))
    }

    fn abstraction(&self, state: &Whole, timeouts: &u8) -> Result<Value, Infallible> {
        let ids = self.system.protocol().nodes();
        let each = |value: &dyn Fn(NodeId, &Node<Swim>) -> Value| {
            Value::sequence(ids.iter().zip(state.nodes()).map(|(id, it)| value(*id, it)))
        };
        let down = || Value::record([("up", false.into())]);
        let net = state.network();
        let spent = [
            ("timeouts", number(*timeouts)),
            ("crashes", number(state.spent().crashes)),
            ("losses", number(0u8)),
        ];
        Ok(Value::record([
            (
                "node",
                each(&|_, it| it.machine().map_or_else(down, |swim| machine(ids, swim))),
            ),
            ("disk", each(&|_, it| number(it.durable().0))),
            ("waiting", each(&waiting)),
            (
                "net",
                Value::set(net.map(|it| message(it.from, it.to, &it.message))),
            ),
            ("spent", Value::record(spent)),
        ]))
    }
}

fn number(value: impl Into<u64>) -> Value {
    Value::number(value.into())
}

/// The specification writes 0 for no member.
fn member(id: Option<NodeId>) -> Value {
    number(id.map_or(0, |id| id.0))
}

fn members(ids: &BTreeSet<NodeId>) -> Value {
    Value::set(ids.iter().map(|id| number(id.0)))
}

fn waiting(id: NodeId, node: &Node<Swim>) -> Value {
    let promises = node.up().into_iter().flat_map(|up| up.gate().waiting());
    Value::set(promises.filter_map(|promise| match promise {
        Promise::Send { to, message: sent } => Some(message(id, *to, sent)),
        Promise::Output(_) => None,
    }))
}

/// A member's entry for itself in `peers` keeps its initial value.
fn machine(ids: &[NodeId], swim: &Swim) -> Value {
    let each = |value: &dyn Fn(&NodeId) -> Value| Value::sequence(ids.iter().map(value));
    let (next, is_extra_turn) = swim.next_probe();
    Value::record([
        ("up", true.into()),
        ("gen", number(swim.generation().0)),
        (
            "peers",
            each(&|id| peer(swim.peers().get(id).unwrap_or(&Peer::default()))),
        ),
        ("next", member(next)),
        ("extra", is_extra_turn.into()),
        ("probe", probe(swim.probe())),
        ("relays", each(&|id| member(swim.relays().get(id).copied()))),
        (
            "rumors",
            each(&|id| number(swim.rumors().get(id).copied().unwrap_or(0))),
        ),
        ("strain", number(swim.strain())),
    ])
}

fn belief(belief: Belief) -> Value {
    Value::sequence([number(belief.generation.0), number(belief.status as u8)])
}

fn peer(peer: &Peer) -> Value {
    Value::record([
        ("belief", belief(peer.belief)),
        ("accusers", members(&peer.accusers)),
        ("confirmed", peer.is_confirmed.into()),
        ("stages", number(peer.stages)),
    ])
}

fn probe(probe: Option<&Probe>) -> Value {
    Value::record([
        ("target", member(probe.map(|it| it.target))),
        ("gen", number(probe.map_or(0, |it| it.generation.0))),
        ("indirect", probe.is_some_and(|it| it.is_indirect).into()),
        (
            "helpers",
            probe.map_or(Value::set([]), |it| members(&it.helpers)),
        ),
    ])
}

fn message(from: NodeId, to: NodeId, message: &Message) -> Value {
    let (kind, target) = match message.kind {
        Kind::Ping => ("Ping", None),
        Kind::Ack => ("Ack", None),
        Kind::PingRequest(target) => ("PingRequest", Some(target)),
        Kind::IndirectAck(target) => ("IndirectAck", Some(target)),
        Kind::Nack(target) => ("Nack", Some(target)),
        _ => ("Gossip", None),
    };
    let reports = message.reports.iter().map(|report| {
        Value::record([
            ("member", number(report.member.0)),
            ("belief", belief(report.belief)),
            ("accusers", members(&report.accusers)),
        ])
    });
    Value::record([
        ("kind", Value::string(kind)),
        ("from", number(from.0)),
        ("to", number(to.0)),
        ("target", member(target)),
        ("gen", number(message.generation.0)),
        ("reports", Value::set(reports)),
    ])
}
