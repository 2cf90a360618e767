//! A register whose writes wait for a majority, but whose reads return the local copy.
//!
//! The design is offered as linearizable and fails in two ways. A replica outside the majority returns a stale value.
//! The replica that coordinates a write updates its own copy first, so it returns a phantom: a value that no majority
//! has, that the next read does not find, and that is gone if this replica fails.
//!
//! The remedy is a read that also waits until a majority holds the value that it returns (Attiya, Bar-Noy and Dolev,
//! "Sharing memory robustly in message-passing systems", 1995).

use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, ClientView, Explained, KnownBadDesign, Scenario, Seen};

/// The property that a stale read violates.
pub const NO_STALE_READ: &str = "a read returns every write that was acknowledged before it";

/// The property that a phantom read violates.
pub const NO_PHANTOM_READ: &str = "a value that was read is returned by every later read";

const STALE: &str = "Three replicas hold a register, and a write is acknowledged once two have it. The mistake: a read returns \
     the local copy. Look at the read after Written, which goes to the third replica and returns Old.";

const PHANTOM: &str = "Three replicas hold a register, and a write is acknowledged once two have it. The mistake: the writing \
     replica updates its own copy before it has a majority, and reads return the local copy. Look at the first read, which \
     returns New although no other replica has it, and at the second, which returns Old.";

/// The wrong answer that a scenario looks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Anomaly {
    /// A read misses an acknowledged write.
    Stale,
    /// A read returns a write that a later read misses.
    Phantom,
}

/// The setup of a replica.
#[derive(Clone, Debug)]
pub struct Setup {
    others: Vec<NodeId>,
    reads_locally: bool,
}

/// The register's value before and after the only write. The order is that of the versions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Value {
    /// The initial value.
    #[default]
    Old,
    /// The written value.
    New,
}

/// A client's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Request {
    /// Writes [`Value::New`].
    Write,
    /// Reads the register. The number identifies the request.
    Read(u8),
}

/// The answer to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Answer {
    /// A majority has the write.
    Written,
    /// The result of a read.
    Got(Value),
}

/// A message between replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// The receiver stores this value unless it has a newer one.
    Store(Request, Value),
    /// The sender holds this value.
    Stored(Request, Value),
}

/// A replica of the register.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Replica {
    copy: Value,
    /// The requests that wait for a second replica, in ascending order.
    waiting: Vec<Request>,
}

impl Machine for Replica {
    type Config = Setup;
    type Command = Request;
    type Message = Message;
    type Timer = ();
    type Record = Value;
    type Durable = Value;
    type Output = Answer;

    fn apply(disk: &mut Value, value: &Value) {
        *disk = *value;
    }

    fn start(_: &Setup, disk: &Value, _: &mut Effects<Self>) -> Self {
        Replica {
            copy: *disk,
            waiting: Vec::new(),
        }
    }

    fn step(&mut self, setup: &Setup, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(Request::Read(_)) if setup.reads_locally => {
                fx.output(Answer::Got(self.copy))
            }
            Event::Command(request) => {
                if request == Request::Write {
                    self.store(Value::New, fx);
                }
                self.waiting.push(request);
                self.waiting.sort_unstable();
                for other in &setup.others {
                    fx.send(*other, Message::Store(request, self.copy));
                }
            }
            Event::Receive { from, message } => self.receive(from, &message, fx),
            Event::Timeout(()) => {}
        }
    }

    fn backed(_: NodeId, message: &Message, disk: &Value) -> bool {
        let (Message::Store(_, value) | Message::Stored(_, value)) = message;
        disk >= value
    }
}

impl Replica {
    fn receive(&mut self, from: NodeId, message: &Message, fx: &mut Effects<Self>) {
        match *message {
            Message::Store(request, value) => {
                self.store(value, fx);
                fx.send(from, Message::Stored(request, self.copy));
            }
            // The sender and this replica are a majority.
            Message::Stored(request, value) if self.waiting.contains(&request) => {
                self.waiting.retain(|other| *other != request);
                self.store(value, fx);
                fx.output(match request {
                    Request::Write => Answer::Written,
                    Request::Read(_) => Answer::Got(value),
                });
            }
            Message::Stored(..) => {}
        }
    }

    fn store(&mut self, value: Value, fx: &mut Effects<Self>) {
        if value > self.copy {
            self.copy = value;
            fx.persist(value);
        }
    }
}

/// Returns the answer to the first read that began after `earlier` was answered.
fn read_after(seen: &[Seen<Replica>], earlier: Answer) -> Option<Value> {
    let after = seen
        .iter()
        .skip_while(|it| !matches!(it, Seen::Told { output, .. } if *output == earlier));
    let mut since_read = after.skip_while(|it| {
        !matches!(
            it,
            Seen::Asked {
                command: Request::Read(_),
                ..
            }
        )
    });
    since_read.find_map(|it| match it {
        Seen::Told {
            output: Answer::Got(value),
            ..
        } => Some(*value),
        _ => None,
    })
}

/// One client writes, and another reads. It reads twice in sequence if the anomaly needs that.
pub fn scenario(anomaly: Anomaly, reads_locally: bool) -> Scenario<Replica> {
    let name = match (anomaly, reads_locally) {
        (Anomaly::Stale, true) => "a quorum write with a stale local read",
        (Anomaly::Phantom, true) => "a quorum write with a phantom local read",
        (Anomaly::Stale, false) => "a quorum write with one quorum read",
        (Anomaly::Phantom, false) => "a quorum write with two quorum reads",
    };
    let (property, earlier, reads) = match anomaly {
        Anomaly::Stale => (NO_STALE_READ, Answer::Written, 1),
        Anomaly::Phantom => (NO_PHANTOM_READ, Answer::Got(Value::New), 2),
    };
    let setup = move |me: NodeId, nodes: &[NodeId]| Setup {
        others: nodes.iter().copied().filter(|node| *node != me).collect(),
        reads_locally,
    };
    let reader = move |view: &ClientView<'_, Replica>, _: NodeId| {
        let made = view.requests().count() as u8;
        let is_idle = made == 0 || view.outputs().any(|it| matches!(it, Answer::Got(_)));
        (is_idle && made < reads).then_some(Request::Read(made + 1))
    };
    Scenario::new(name, 3, setup)
        .bounds(Bounds {
            crashes: 0,
            duplications: 0,
            ..Bounds::default()
        })
        .client([Request::Write])
        .client_fn(reader)
        .always(property, move |state| {
            read_after(state.clients().seen(), earlier) != Some(Value::Old)
        })
        .sometimes("a later read returns the write", move |state| {
            read_after(state.clients().seen(), earlier) == Some(Value::New)
        })
}

/// The design with local reads, and the property that `anomaly` violates.
pub fn design(anomaly: Anomaly) -> Explained<KnownBadDesign<Scenario<Replica>>> {
    let (breaks, description) = match anomaly {
        Anomaly::Stale => (NO_STALE_READ, STALE),
        Anomaly::Phantom => (NO_PHANTOM_READ, PHANTOM),
    };
    Explained {
        configuration: KnownBadDesign {
            protocol: scenario(anomaly, true),
            breaks,
        },
        description,
    }
}
