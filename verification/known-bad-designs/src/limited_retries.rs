//! Asynchronous replication that gives up after three tries.
//!
//! The source acknowledges an item as soon as its own disk has it, so the client never sends it again. A limit on
//! retries then turns every outage that outlasts them into a silent loss. The outbox of `quorate-outbox` retries without
//! limit, and refuses new items when it is full.

use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, Explained, KnownBadDesign, Scenario};

/// The property that the design violates.
pub const NOT_LOST: &str = "an acknowledged item is in the outbox or at the replica";

const DESCRIPTION: &str = "The source n1 acknowledges an item, and sends it to the replica n2 afterwards. The mistake: the \
     source deletes the item after three failed tries. Look at the last write of n1, during a short outage of n2.";

const SOURCE: NodeId = NodeId(1);
const REPLICA: NodeId = NodeId(2);
const TRIES_MAX: u8 = 3;

/// The source or the replica of a single item.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Site {
    /// How often the source has sent the item, up to the limit.
    tries: u8,
    is_unavailable: bool,
}

/// A request to a site.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Command {
    /// A client gives the item to the source.
    Write,
    /// The replica begins to refuse requests.
    BeginOutage,
    /// The replica works again.
    EndOutage,
}

/// A request of the source, or the replica's response.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// The item.
    Item,
    /// The replica has the item on disk.
    Stored,
    /// The replica cannot take the item now.
    Unavailable,
}

/// A write to a site's disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// Stores the item.
    Store,
    /// Deletes the item.
    Delete,
}

/// What a site reports.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Output {
    /// The source has the item on disk, and promises to replicate it.
    Acknowledged,
    /// The replica refuses requests from now on.
    Refusing,
    /// The replica takes requests again.
    Serving,
}

impl Machine for Site {
    /// Whether the source gives up.
    type Config = bool;
    type Command = Command;
    type Message = Message;
    type Timer = ();
    type Record = Record;
    /// Whether the disk has the item.
    type Durable = bool;
    type Output = Output;

    fn apply(has_item: &mut bool, record: &Record) {
        *has_item = *record == Record::Store;
    }

    fn start(_: &bool, _: &bool, _: &mut Effects<Self>) -> Self {
        Site::default()
    }

    fn step(&mut self, gives_up: &bool, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(Command::Write) => {
                fx.persist(Record::Store);
                fx.output(Output::Acknowledged);
                self.send(fx);
            }
            Event::Command(Command::BeginOutage) => {
                self.is_unavailable = true;
                fx.output(Output::Refusing);
            }
            Event::Command(Command::EndOutage) => {
                self.is_unavailable = false;
                fx.output(Output::Serving);
            }
            Event::Receive { message, .. } => match message {
                Message::Item if self.is_unavailable => fx.send(SOURCE, Message::Unavailable),
                Message::Item => {
                    fx.persist(Record::Store);
                    fx.send(SOURCE, Message::Stored);
                }
                Message::Unavailable if self.tries < TRIES_MAX || !gives_up => self.send(fx),
                Message::Unavailable | Message::Stored => fx.persist(Record::Delete),
            },
            Event::Timeout(()) => {}
        }
    }

    fn backed(_: NodeId, message: &Message, has_item: &bool) -> bool {
        *message != Message::Stored || *has_item
    }
}

impl Site {
    fn send(&mut self, fx: &mut Effects<Self>) {
        self.tries = TRIES_MAX.min(self.tries + 1);
        fx.send(REPLICA, Message::Item);
    }
}

/// A client writes one item, and the replica has one outage. No node crashes.
pub fn scenario(gives_up: bool) -> Scenario<Site> {
    let name = match gives_up {
        true => "replication that gives up after three tries",
        false => "replication that retries without limit",
    };
    Scenario::new(name, 2, move |_, _| gives_up)
        .bounds(Bounds {
            crashes: 0,
            duplications: 0,
            ..Bounds::default()
        })
        .client_fn(|me, node| (node == SOURCE && me.request().is_none()).then_some(Command::Write))
        .client_fn(|me, node| match me.request() {
            None if node == REPLICA => Some(Command::BeginOutage),
            Some(Command::BeginOutage) if node == REPLICA => Some(Command::EndOutage),
            _ => None,
        })
        .always(NOT_LOST, |state| {
            let mut outputs = state.clients().outputs();
            let is_acknowledged = outputs.any(|output| *output == Output::Acknowledged);
            !is_acknowledged || state.nodes().any(|node| *node.durable())
        })
        .sometimes("the item has moved to the replica", |state| {
            state.nodes().map(|node| *node.durable()).eq([false, true])
        })
}

/// The design with a limit on retries.
pub fn design() -> Explained<KnownBadDesign<Scenario<Site>>> {
    Explained {
        configuration: KnownBadDesign {
            protocol: scenario(true),
            breaks: NOT_LOST,
        },
        description: DESCRIPTION,
    }
}
