//! A barrier as a set in a store: a party adds itself, polls until the set is full, and deletes the set when it passes.
//!
//! A party that polls after the deletion waits for ever. A party that returns before the deletion finds the set still full, and passes
//! alone. The remedy: each round has its own set, which outlives the first party that passes. (ZOOKEEPER-1011 is a race of this kind.)

use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, Explained, KnownBadDesign, Scenario};
use std::collections::BTreeSet;

/// The property that a single round violates.
pub const NOBODY_STRANDED: &str = "once a party has passed, the others can pass";
/// The property that a second round violates.
pub const NOBODY_EARLY: &str = "no party passes a round before all have arrived";

const STORE: NodeId = NodeId(1);
const PARTIES: usize = 2;

/// The setup of a node.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    id: NodeId,
    rounds: u8,
    set_per_round: bool,
}

/// A message between a party and the store. Numbers name a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// Adds the sender to a set, and asks for its size.
    Add(u8),
    /// Asks for the size of a set.
    Poll(u8),
    /// The size of the set.
    Size(usize),
    /// Deletes the set.
    Delete,
}

/// The only timer: a party arrives at the barrier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Arrive;

/// The store or a party.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Node {
    sets: BTreeSet<(u8, NodeId)>,
    arrived: u8,
    passed: u8,
}

impl Machine for Node {
    type Config = Setup;
    type Command = ();
    type Message = Message;
    type Timer = Arrive;
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}

    fn start(setup: &Setup, (): &(), fx: &mut Effects<Self>) -> Self {
        if setup.id != STORE {
            fx.arm(Arrive, 1..=1);
        }
        Node::default()
    }

    fn step(&mut self, setup: &Setup, event: Event<Self>, fx: &mut Effects<Self>) {
        let own_set = if setup.set_per_round { self.passed } else { 0 };
        let Event::Receive { from, message } = event else {
            self.arrived += 1;
            return fx.send(STORE, Message::Add(own_set));
        };
        match message {
            Message::Add(set) | Message::Poll(set) => {
                if message == Message::Add(set) {
                    self.sets.insert((set, from));
                }
                let members = self.sets.iter().filter(|(of, _)| *of == set);
                fx.send(from, Message::Size(members.count()));
            }
            Message::Delete => self.sets.clear(),
            Message::Size(PARTIES) => {
                self.passed += 1;
                if !setup.set_per_round {
                    fx.send(STORE, Message::Delete);
                }
                if self.passed < setup.rounds {
                    fx.arm(Arrive, 1..=1);
                }
            }
            Message::Size(_) => fx.send(STORE, Message::Poll(own_set)),
        }
    }

    fn backed(_: NodeId, _: &Message, (): &()) -> bool {
        true // no node crashes here
    }
}

/// Two parties that use the barrier once, or twice if it is `reused`.
pub fn scenario(reused: bool, set_per_round: bool) -> Scenario<Node> {
    let name = match (set_per_round, reused) {
        (true, _) => "a barrier with a set per round",
        (false, false) => "a barrier whose first passer deletes the arrivals",
        (false, true) => "a barrier that reuses its set of arrivals",
    };
    let rounds = 1 + u8::from(reused);
    let scenario = Scenario::<Node>::new(name, 3, |id, _| Setup {
        id,
        rounds,
        set_per_round,
    })
    .bounds(Bounds {
        crashes: 0,
        duplications: 0,
        ..Bounds::default()
    })
    .sometimes("all parties pass", move |state| {
        state.machines().skip(1).all(|party| party.passed == rounds)
    });
    if reused {
        return scenario.always(NOBODY_EARLY, |state| {
            let parties = || state.machines().skip(1);
            parties().all(|one| parties().all(|other| one.passed <= other.arrived))
        });
    }
    // All have arrived and nobody adds itself again, so an empty set stays empty.
    scenario.always(NOBODY_STRANDED, |state| {
        state.network().all(|sent| sent.message != Message::Size(0))
    })
}

/// The design with one set for all rounds.
pub fn design(reused: bool) -> Explained<KnownBadDesign<Scenario<Node>>> {
    let (breaks, description) = match reused {
        false => (
            NOBODY_STRANDED,
            "n2 and n3 add themselves to a set at n1, and poll until it is full. The mistake: the first party that passes deletes the \
             set, so the other one polls an empty set for ever (compare ZOOKEEPER-1011). Look at Delete before the last Poll.",
        ),
        true => (
            NOBODY_EARLY,
            "n2 and n3 add themselves to a set at n1, and poll until it is full, twice. The mistake: rounds share the set, so a fast \
             party counts the arrivals of the last round (compare apache/curator#1290). Look at the second Add before Delete.",
        ),
    };
    Explained {
        configuration: KnownBadDesign {
            protocol: scenario(reused, false),
            breaks,
        },
        description,
    }
}
