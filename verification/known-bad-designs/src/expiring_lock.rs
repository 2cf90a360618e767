//! Two writers, and a lock that expires so that a dead one does not block the other.
//!
//! A writer that was granted the lock may be slow instead of dead. Its lock expires, another is granted it, and both
//! write: the trace is stored twice. No expiry is long enough, since nothing bounds a pause. The remedy is a fencing
//! token: every grant has a higher number, which the writer sends with the write, and the store accepts only the
//! latest. (Kleppmann, "How to do distributed locking", 2016.)

use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, Explained, KnownBadDesign, Scenario};

/// The property that the design violates.
pub const STORED_ONCE: &str = "the trace is stored at most once";

const DESCRIPTION: &str = "n1 grants a lock and stores a trace; n2 and n3 write it if they have the lock, which expires in case its \
     holder has crashed. The mistake: a slow holder still writes after its lock has expired and another has it (Kleppmann, “How to do \
     distributed locking”, 2016). Look at the timer LockExpires, which fires before the first holder's Write arrives.";

const STORE: NodeId = NodeId(1);

/// A node's role, and whether grants have tokens.
#[derive(Clone, Copy, Debug)]
pub struct Place {
    role: Role,
    fenced: bool,
}

/// A node's role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// Keeps the lock and the store.
    Store,
    /// Writes the trace.
    Writer,
}

/// The store or a writer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Node {
    role: Role,
    /// The store's: the writer that has the lock.
    holder: Option<NodeId>,
    /// The store's: how often the lock was granted.
    grants: u8,
    /// The store's: how often the trace was stored.
    stored: u8,
}

/// A message between a writer and the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// A writer asks for the lock.
    AskForLock,
    /// The writer has the lock.
    LockGranted {
        /// The number of the grant, if the design has tokens.
        token: Option<u8>,
    },
    /// Store the trace.
    Write {
        /// The token of the grant that allows it.
        token: Option<u8>,
    },
}

/// The only command.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct WriteTrace;

/// The only timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LockExpires;

/// The only record.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Trace;

impl Machine for Node {
    type Config = Place;
    type Command = WriteTrace;
    type Message = Message;
    type Timer = LockExpires;
    type Record = Trace;
    type Durable = u8;
    type Output = ();

    fn apply(stored: &mut u8, Trace: &Trace) {
        *stored = stored.saturating_add(1);
    }

    fn start(place: &Place, stored: &u8, _: &mut Effects<Self>) -> Self {
        Node {
            role: place.role,
            holder: None,
            grants: 0,
            stored: *stored,
        }
    }

    fn step(&mut self, place: &Place, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(WriteTrace) if self.role == Role::Writer => {
                fx.send(STORE, Message::AskForLock);
            }
            Event::Receive { from, message } => self.receive(place.fenced, from, &message, fx),
            Event::Timeout(LockExpires) => self.holder = None,
            Event::Command(WriteTrace) => {}
        }
    }

    fn backed(_: NodeId, _: &Message, _: &u8) -> bool {
        true // the lock is in memory, and nobody crashes here
    }
}

impl Node {
    fn receive(&mut self, fenced: bool, from: NodeId, message: &Message, fx: &mut Effects<Self>) {
        match (*message, self.role) {
            // The lock of a trace that is stored already is not granted.
            (Message::AskForLock, Role::Store) if self.holder.is_none() && self.stored == 0 => {
                self.holder = Some(from);
                self.grants = self.grants.saturating_add(1);
                fx.arm(LockExpires, 1..=1);
                let token = fenced.then_some(self.grants);
                fx.send(from, Message::LockGranted { token });
            }
            (Message::LockGranted { token }, Role::Writer) => {
                fx.send(STORE, Message::Write { token });
            }
            (Message::Write { token }, Role::Store) => {
                if fenced && (token < Some(self.grants) || self.stored > 0) {
                    return;
                }
                self.stored = self.stored.saturating_add(1);
                fx.persist(Trace);
            }
            _ => {}
        }
    }
}

/// Two writers; with `fenced`, the store looks at the token.
pub fn scenario(fenced: bool) -> Scenario<Node> {
    let name = match fenced {
        true => "an expiring lock with a token",
        false => "an expiring lock without a token",
    };
    let place = move |id, _: &[NodeId]| Place {
        role: match id {
            STORE => Role::Store,
            _ => Role::Writer,
        },
        fenced,
    };
    Scenario::new(name, 3, place)
        .bounds(Bounds {
            crashes: 0,
            duplications: 0,
            ..Bounds::default()
        })
        .client([WriteTrace])
        .client([WriteTrace])
        .always(STORED_ONCE, |state| {
            state.machines().all(|node: &Node| node.stored <= 1)
        })
        .sometimes("the trace is stored", |state| {
            state.machines().any(|node: &Node| node.stored > 0)
        })
        .sometimes("the lock expires before the write", |state| {
            state.machines().any(|node: &Node| node.grants > 1)
        })
}

/// The design without fencing tokens.
pub fn design() -> Explained<KnownBadDesign<Scenario<Node>>> {
    Explained {
        configuration: KnownBadDesign {
            protocol: scenario(false),
            breaks: STORED_ONCE,
        },
        description: DESCRIPTION,
    }
}
