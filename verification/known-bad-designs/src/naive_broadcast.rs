//! Causal broadcast as it is often written down, with three mistakes, one at a time.
//!
//! The delivery of Birman, Schiper and Stephenson compares a message's vector clock with the receiver's: the entry of
//! the sender must be the next, and no other may be ahead. The common mistakes are in the code around this rule:
//!
//! - **The own entry counts broadcasts, and nothing else.** "Increment the own entry at every event" is the rule of
//!   vector clocks in general. A member that follows it here at a delivery leaves a gap in its numbers, and nobody ever
//!   delivers its next message: they all wait for one that does not exist.
//! - **A message that comes twice must be recognised.** "No entry is ahead of mine" is true of a message that was
//!   delivered before as well.
//! - **A delivered message must leave the buffer**, or the buffer grows for ever, and is searched ever longer.

use quorate_clocks::VectorClock;
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, Explained, KnownBadDesign, Scenario, Seen, State};

/// The property violated by counting deliveries.
pub const DELIVERED: &str = "a message is delivered once all messages before it have arrived";
/// The property violated by accepting duplicates.
pub const ONCE: &str = "a message is delivered at most once";
/// The property violated by keeping delivered messages in the buffer.
pub const PRUNED: &str = "a delivered message leaves the buffer";

const COUNTING: &str = "Causal broadcast with vector clocks (Birman, Schiper and Stephenson, 1991). The mistake: a member counts \
     deliveries in its own entry, as vector clocks do elsewhere, so its broadcasts have gaps in their numbers, and the others wait for \
     a message that does not exist. Look at the clock of a member that delivers and then broadcasts.";

const REPEATING: &str = "Causal broadcast with vector clocks (Birman, Schiper and Stephenson, 1991). The mistake: “no entry is ahead \
     of mine” is the only condition, and it is true of a message that was delivered before as well. Look at the message of which a copy \
     stays in flight.";

const KEEPING: &str = "Causal broadcast with vector clocks (Birman, Schiper and Stephenson, 1991). The mistake: a message stays in the \
     buffer when it is delivered, as in sketches that only say when to deliver, so the buffer grows for ever. Look at the buffer after \
     a message has arrived.";

/// The mistake of a design.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// The correct design.
    None,
    /// A delivery is counted in the own entry of the clock.
    CountsDeliveries,
    /// A duplicate of a delivered message is delivered again.
    TakesAgain,
    /// Messages stay in the buffer.
    Keeps,
}

/// The setup of a node: its identifier, the members, and its flaw.
#[derive(Clone, Debug)]
pub struct Role {
    me: NodeId,
    members: Vec<NodeId>,
    flaw: Flaw,
}

/// A request to broadcast a payload.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Broadcast {
    word: u8,
}

/// A payload and its vector clock.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Said {
    word: u8,
    clock: VectorClock<NodeId>,
}

/// A member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Member {
    clock: VectorClock<NodeId>,
    buffer: Vec<(NodeId, Said)>,
    /// Messages that have arrived.
    arrived: u8,
    /// Words of others that were delivered, in order.
    delivered: Vec<u8>,
}

impl Machine for Member {
    type Config = Role;
    type Command = Broadcast;
    type Message = Said;
    type Timer = ();
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}

    fn start(_: &Role, (): &(), _: &mut Effects<Self>) -> Self {
        Member {
            clock: VectorClock::new(),
            buffer: Vec::new(),
            arrived: 0,
            delivered: Vec::new(),
        }
    }

    fn step(&mut self, role: &Role, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(Broadcast { word }) => {
                self.clock.increment(role.me);
                let others = role.members.iter().filter(|member| **member != role.me);
                for member in others {
                    let clock = self.clock.clone();
                    fx.send(*member, Said { word, clock });
                }
            }
            Event::Receive { from, message } => {
                self.arrived = self.arrived.saturating_add(1);
                let known = message.clock.get(from) <= self.clock.get(from);
                let waits = self.buffer.contains(&(from, message.clone()));
                if role.flaw == Flaw::TakesAgain || !(known || waits) {
                    self.buffer.push((from, message));
                }
                self.deliver(role);
            }
            Event::Timeout(()) => {}
        }
    }

    fn backed(_: NodeId, _: &Said, (): &()) -> bool {
        true // nobody crashes here
    }
}

impl Member {
    /// Delivers what is due, until nothing is.
    fn deliver(&mut self, role: &Role) {
        while let Some(at) = self
            .buffer
            .iter()
            .position(|(from, m)| self.is_due(role, *from, m))
        {
            let (from, message) = match role.flaw {
                Flaw::Keeps => self.buffer[at].clone(),
                _ => self.buffer.remove(at),
            };
            let number = message.clock.get(from);
            self.clock.set(from, number.max(self.clock.get(from)));
            self.delivered.push(message.word);
            if role.flaw == Flaw::CountsDeliveries {
                self.clock.increment(role.me);
            }
        }
    }

    fn is_due(&self, role: &Role, from: NodeId, message: &Said) -> bool {
        let (number, known) = (message.clock.get(from), self.clock.get(from));
        let next = match role.flaw {
            Flaw::TakesAgain => number <= known + 1,
            _ => number == known + 1,
        };
        let mut others = message.clock.iter().filter(|(member, _)| *member != from);
        next && others.all(|(member, number)| number <= self.clock.get(member))
    }

    fn repeats(&self) -> bool {
        let mut words = self.delivered.iter().enumerate();
        words.any(|(at, word)| self.delivered[..at].contains(word))
    }
}

/// Whether every member has delivered all, if all has arrived.
fn nothing_waits(state: &State<Scenario<Member>>) -> bool {
    let seen = state.clients().seen();
    let mut members = (1..).map(NodeId).zip(state.machines());
    members.all(|(id, member)| {
        let of_others = seen.iter().filter(|seen| match seen {
            Seen::Asked { node, .. } => *node != id,
            Seen::Told { .. } => false,
        });
        usize::from(member.arrived) < of_others.count() || member.buffer.is_empty()
    })
}

/// Two members and two broadcasts.
pub fn scenario(name: &str, flaw: Flaw) -> Scenario<Member> {
    let role = move |me, members: &[NodeId]| Role {
        me,
        members: members.to_vec(),
        flaw,
    };
    let scenario = Scenario::new(name, 2, role)
        .bounds(Bounds {
            crashes: 0,
            // A message that arrives twice would be counted twice by what is asked of `arrived`.
            duplications: u8::from(flaw == Flaw::TakesAgain),
            ..Bounds::default()
        })
        .client([Broadcast { word: 1 }])
        .client([Broadcast { word: 2 }])
        .sometimes(
            "a message answers another",
            |state: &State<Scenario<Member>>| {
                let mut sent = state.network();
                sent.any(|envelope| envelope.message.clock.len() > 1)
            },
        );
    match flaw {
        Flaw::None => scenario
            .always(DELIVERED, nothing_waits)
            .always(ONCE, |state| !state.machines().any(Member::repeats))
            .always(PRUNED, is_pruned),
        Flaw::CountsDeliveries => scenario.always(DELIVERED, nothing_waits),
        Flaw::TakesAgain => scenario.always(ONCE, |state| !state.machines().any(Member::repeats)),
        Flaw::Keeps => scenario.always(PRUNED, is_pruned),
    }
}

fn is_pruned(state: &State<Scenario<Member>>) -> bool {
    state.machines().all(|member| {
        let mut kept = member.buffer.iter();
        kept.all(|(_, message)| !member.delivered.contains(&message.word))
    })
}

/// The design that counts deliveries in the member's own clock entry.
pub fn counting() -> Explained<KnownBadDesign<Scenario<Member>>> {
    Explained {
        configuration: KnownBadDesign {
            protocol: scenario(
                "a causal broadcast that counts deliveries",
                Flaw::CountsDeliveries,
            ),
            breaks: DELIVERED,
        },
        description: COUNTING,
    }
}

/// The design without deduplication.
pub fn repeating() -> Explained<KnownBadDesign<Scenario<Member>>> {
    Explained {
        configuration: KnownBadDesign {
            protocol: scenario("a causal broadcast without deduplication", Flaw::TakesAgain),
            breaks: ONCE,
        },
        description: REPEATING,
    }
}

/// The design that never prunes its buffer.
pub fn keeping() -> Explained<KnownBadDesign<Scenario<Member>>> {
    Explained {
        configuration: KnownBadDesign {
            protocol: scenario(
                "a causal broadcast whose buffer is never pruned",
                Flaw::Keeps,
            ),
            breaks: PRUNED,
        },
        description: KEEPING,
    }
}
