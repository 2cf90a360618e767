//! Gossip whose merge depends on which argument is the local one.
//!
//! Replicas converge only if their merge is commutative. Two common merges are not. Last writer wins that compares
//! only timestamps keeps the local value in a tie, so two replicas keep different values for ever. A merge of objects
//! that overlays the local fields with the received ones gives a result that depends on the order of arrival, and two
//! replicas that gossip at the same moment swap their values. A total order on the writes of each field fixes both.

use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, Explained, KnownBadDesign, Scenario, State, ensure};
use std::collections::{BTreeMap, BTreeSet};

/// The safety property that both designs violate.
pub const SAME_VALUE: &str = "replicas that have received the same writes hold the same value";

/// The liveness property that both designs violate.
pub const CONVERGE: &str = "the replicas converge";

/// The rule that decides between the local and the received value of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// The later timestamp wins, and the local value in a tie: a known-bad design.
    KeepsOwnInTie,
    /// The received value wins: a known-bad design.
    PrefersSecond,
    /// The later timestamp wins, and the greater value in a tie.
    TotalOrder,
}

/// The value of a field, with the time of its write. The derived order is total.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stamped {
    time: u8,
    value: &'static str,
}

/// A client's write of one field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Put(&'static str, Stamped);

/// The timer that sends the state to the peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Round;

/// A replica of one object. It is also the message of gossip.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Replica {
    /// The nodes whose writes have been merged. Each node accepts one write.
    writers: BTreeSet<NodeId>,
    fields: BTreeMap<&'static str, Stamped>,
}

impl Machine for Replica {
    type Config = (NodeId, Rule);
    type Command = Put;
    type Message = Replica;
    type Timer = Round;
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}

    fn start(_: &Self::Config, (): &(), _: &mut Effects<Self>) -> Self {
        Replica::default()
    }

    fn step(&mut self, &(me, rule): &Self::Config, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(Put(field, stamped)) => {
                self.writers.insert(me);
                let own = self.fields.entry(field).or_insert(stamped);
                // A write that follows another one on its replica gets a later timestamp.
                let time = match *own == stamped {
                    true => stamped.time,
                    false => stamped.time.max(own.time + 1),
                };
                *own = Stamped { time, ..stamped };
                fx.arm(Round, 10..=10);
            }
            Event::Receive { from, message } => {
                let has_news = !self.writers.is_superset(&message.writers);
                self.writers.extend(message.writers);
                for (field, theirs) in message.fields {
                    let own = self.fields.entry(field).or_insert(theirs);
                    *own = match rule {
                        Rule::KeepsOwnInTie if theirs.time <= own.time => *own,
                        Rule::KeepsOwnInTie | Rule::PrefersSecond => theirs,
                        Rule::TotalOrder => theirs.max(*own),
                    };
                }
                if has_news {
                    fx.send(from, self.clone());
                }
            }
            Event::Timeout(Round) => {
                fx.send(NodeId(3 - me.0), self.clone());
                fx.arm(Round, 10..=10);
            }
        }
    }

    fn backed(_: NodeId, _: &Replica, (): &()) -> bool {
        true
    }
}

/// Two replicas that each accept one write of the same field, and then gossip for ever.
pub fn scenario(rule: Rule) -> Scenario<Replica> {
    let (name, second_time) = match rule {
        Rule::KeepsOwnInTie => ("gossip that keeps its own value in a tie", 5),
        Rule::PrefersSecond => ("a merge of fields that prefers its second argument", 7),
        Rule::TotalOrder => ("gossip with a total order of writes", 5),
    };
    let replicas = Scenario::<Replica>::new(name, 2, move |me, _| (me, rule))
        .bounds(Bounds {
            crashes: 0,
            duplications: 0,
            ..Bounds::default()
        })
        .copies(1);
    let writes = [(1, 5, "red"), (2, second_time, "blue")];
    let clients = writes.into_iter().fold(replicas, |all, (at, time, value)| {
        all.client_fn(move |me, node| {
            let is_due = node == NodeId(at) && me.request().is_none();
            is_due.then_some(Put("colour", Stamped { time, value }))
        })
    });
    clients
        .always_because(SAME_VALUE, |state| {
            let [one, other] = both(state);
            ensure(one.writers != other.writers || one == other, || {
                format!("n1 has {:?}, and n2 has {:?}", one.fields, other.fields)
            })
        })
        .sometimes("both replicas have both writes", |state| {
            state.machines().all(|replica| replica.writers.len() == 2)
        })
        .eventually_always(CONVERGE, |state| {
            let [one, other] = both(state);
            one.fields == other.fields
        })
}

fn both(state: &State<Scenario<Replica>>) -> [Replica; 2] {
    let mut replicas = state.machines().cloned();
    [(); 2].map(|()| replicas.next().unwrap_or_default())
}

/// The design that keeps the local value in a tie.
pub fn keeping_own() -> Explained<KnownBadDesign<Scenario<Replica>>> {
    design(
        Rule::KeepsOwnInTie,
        "Replicas gossip a value with its timestamp, and take a received value only if its timestamp is later. The \
         mistake: two writes can have equal timestamps, and then each replica keeps its own. Look at how both ignore the \
         other's value, as they will in every later round.",
    )
}

/// The design that overlays the local fields with the received ones.
pub fn preferring_second() -> Explained<KnownBadDesign<Scenario<Replica>>> {
    design(
        Rule::PrefersSecond,
        "Replicas merge objects field by field, and take the second argument's value where both have the field. The \
         mistake: merge(a, b) differs from merge(b, a), so the result depends on the order of arrival. Look at how two \
         replicas with the same writes end with each other's value.",
    )
}

fn design(rule: Rule, description: &'static str) -> Explained<KnownBadDesign<Scenario<Replica>>> {
    Explained {
        configuration: KnownBadDesign {
            protocol: scenario(rule),
            breaks: SAME_VALUE,
        },
        description,
    }
}
