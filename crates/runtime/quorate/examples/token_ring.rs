//! A protocol of one's own in one file: a token that goes round a ring, so that one node at a time uses something.
//!
//! ```text
//! cargo run --release -p quorate --example token_ring
//! cargo run --release -p quorate --example token_ring -- check forgetful       a bug, and its counterexample
//! cargo run --release -p quorate --example token_ring -- explore
//! ```
//!
//! [`Ring`] is the machine, [`three_nodes`] defines client requests and properties. That is all: every state is
//! checked, every fair behaviour, and long runs under faults in virtual time.

use quorate::NodeId;
use quorate::checking::{Bounds, Checks, Scenario};
use quorate::protocol::{Effects, Event, Machine};
use std::process::ExitCode;

/// The token's number grows by one each time it is passed on; node `number % nodes` has it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Seen {
    number: u32,
    /// Whether the token was passed on, and is not to be used here any more.
    passed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Ring {
    seen: Seen,
    /// Whether the client waits for the token.
    asked: bool,
}

struct Config {
    me: NodeId,
    nodes: u32,
    /// Passes the token on without noting it on disk.
    forgetful: bool,
}

/// A request to use the protected resource as soon as the token is here.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Use;

/// The timer to pass the token on, or to resend it if it did not arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Pass;

impl Ring {
    fn holds(&self, config: &Config) -> bool {
        !self.seen.passed && self.seen.number % config.nodes == config.me.0 - 1
    }

    fn serve(&mut self, config: &Config, fx: &mut Effects<Self>) {
        if self.holds(config) && std::mem::take(&mut self.asked) {
            fx.output(self.seen.number);
        }
    }
}

impl Machine for Ring {
    type Config = Config;
    type Command = Use;
    type Message = u32;
    type Timer = Pass;
    type Record = Seen;
    type Durable = Seen;
    /// The token's number while it was used.
    type Output = u32;

    fn apply(durable: &mut Seen, record: &Seen) {
        *durable = *record;
    }

    fn start(config: &Config, durable: &Seen, fx: &mut Effects<Self>) -> Self {
        let ring = Ring {
            seen: *durable,
            asked: false,
        };
        if durable.number % config.nodes == config.me.0 - 1 {
            fx.arm(Pass, 5..=10);
        }
        ring
    }

    fn step(&mut self, config: &Config, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(Use) => {
                self.asked = true;
                self.serve(config, fx);
            }
            Event::Receive { message, .. } if message > self.seen.number => {
                self.seen = Seen {
                    number: message,
                    passed: false,
                };
                fx.persist(self.seen);
                fx.arm(Pass, 5..=10);
                self.serve(config, fx);
            }
            // The next node has it already, and has forgotten nothing.
            Event::Receive { .. } => {}
            Event::Timeout(Pass) => {
                if !self.seen.passed {
                    self.seen.passed = true;
                    if !config.forgetful {
                        fx.persist(self.seen);
                    }
                }
                let next = NodeId(config.me.0 % config.nodes + 1);
                fx.send(next, self.seen.number + 1);
                fx.arm(Pass, 5..=10);
            }
        }
    }

    fn backed(_: NodeId, message: &u32, sender: &Seen) -> bool {
        sender.number >= *message || (sender.passed && sender.number + 1 == *message)
    }
}

/// Three nodes; two clients that want the token once.
fn three_nodes(forgetful: bool) -> Scenario<Ring> {
    const NODES: u32 = 3;
    let config = move |me, _: &[NodeId]| Config {
        me,
        nodes: NODES,
        forgetful,
    };
    Scenario::<Ring>::new("three nodes", NODES, config)
        .bounds(Bounds {
            in_flight: 2,
            unsynced: 1,
            ..Bounds::default()
        })
        .bound("the token's number", 4, |state| {
            state.machines().all(|ring| ring.seen.number <= 4)
        })
        .client([Use])
        .client([Use])
        .always("one node at a time has the token", |state| {
            let nodes = (0..).zip(state.nodes());
            let holders = nodes.filter(|(place, node)| {
                let ring = node.machine();
                ring.is_some_and(|ring| !ring.seen.passed && ring.seen.number % NODES == *place)
            });
            holders.count() <= 1
        })
        .sometimes("the token has gone round", |state| {
            state.clients().outputs().any(|number| *number >= NODES)
        })
        .leads_to(
            "a client that waits gets the token",
            |state| state.machines().any(|ring| ring.asked),
            |state| !state.machines().any(|ring| ring.asked),
        )
}

fn main() -> ExitCode {
    quorate::checking::command_line(|_scope| {
        let right = Checks::new("token-ring").protocol(|| three_nodes(false));
        let wrong = Checks::new("forgetful").protocol(|| three_nodes(true));
        [right, wrong.optional()]
    })
}
