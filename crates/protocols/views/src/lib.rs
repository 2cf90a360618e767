//! Any protocol among members that change: [`Views`] is a [`Machine`] around the machine of a protocol whose members are fixed.
//!
//! A *view* is a set of members and its number. Which views there are is decided elsewhere, by a replicated log, one after the other.
//! The members run the protocol within a view, and a change is like a crash of all of them at once, from which each returns with what
//! a majority knew:
//!
//! 1. **Stop** (`change.rs`). A member that learns of the next view stops for good in the present one, durably, and
//!    asks the others for their records. Such a request also announces the view.
//! 2. **Fetch** (`fetch.rs`). A member that has stopped sends its records, a piece at a time. They do not change any
//!    more.
//! 3. **Enter.** With the records of so many members that no majority is without one of them, a member enters the next view: it
//!    [takes them over](Machine::restore) into its own, and starts the protocol's machine anew, with the new members.
//!
//! 4. **Settle** (`settle.rs`). Once a majority has entered a view, another one may follow.
//!
//! A majority knew every result of the present view before it stopped, so every member that enters the next view knows
//! it too. A member that was away, and finds that others have entered already, takes over the records of one of them.
//!
//! This is how a replicated state machine is reconfigured by stopping it (Lamport, Malkhi and Zhou, *Reconfiguring a State Machine*,
//! 2010; Birman, Malkhi and van Renesse, *Virtually Synchronous Methodology for Dynamic Service Replication*, 2010, who say *wedge*).
//! It costs a pause of two rounds and the time that the records take.
//!
//! # What is assumed
//!
//! - Views have different numbers, and each is decided after the one before it. Every view that is reported to a node
//!   was really decided.
//! - A view is followed by another one only when it has [settled](Output::Settled), and so many of its members are in the next one, too, that
//!   they can [stop](View::is_stopped_by) it. Otherwise nothing wrong happens, but nobody could enter the next one.
//! - The protocol's machine can [learn](Config::learn) from the disks of others, also from one that goes on meanwhile,
//!   and can [compact its log](Machine::compact). Its configuration follows from the [view](View).
//! - A member that rejoins after it had left has another [name](View::name). The earlier incarnation's state is
//!   forgotten (`names.rs`).
//! - Requests of clients end with a view. [`Output::Entered`] says that they are to be made again.

mod change;
mod compact;
mod fetch;
pub mod invariants;
mod message;
mod names;
mod repair;
mod settle;
#[cfg(test)]
mod tests;
#[cfg(feature = "wire")]
mod wire;

pub use fetch::Source;
pub use message::{Command, Durable, Message, Output, Record, Timer, View};

use quorate_machine::{Effects, Event, Machine, NodeId, Outline, Remains, Repair, Ticks};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// From a view to the protocol's configuration.
type Within<M> = dyn Fn(&View) -> <M as Machine>::Config + Send + Sync;

/// From a node's configuration, its records and those of another one to the records that it takes over.
type Learn<M> = fn(
    &<M as Machine>::Config,
    &<M as Machine>::Durable,
    &<M as Machine>::Durable,
) -> Vec<<M as Machine>::Record>;

/// The configuration, fixed while a node runs.
pub struct Config<M: Machine> {
    /// This node.
    pub id: NodeId,
    /// The members of the first view, which has the number 0.
    pub founders: Vec<NodeId>,
    /// The protocol's configuration for this node within a view.
    pub within: Box<Within<M>>,
    /// The records that a node takes over from another one when it enters a view. By default those by which it would
    /// [return](Machine::restore) without its disk.
    pub learn: Learn<M>,
    /// The approximate number of records in one piece of a state transfer.
    pub piece_records: usize,
    /// The time that a member waits for records before it asks again.
    pub retry_ticks: Ticks,
}

impl<M: Machine> Config<M> {
    /// A configuration for production with ticks of some ten milliseconds.
    pub fn new(
        id: NodeId,
        founders: impl IntoIterator<Item = NodeId>,
        within: impl Fn(&View) -> M::Config + Send + Sync + 'static,
    ) -> Self {
        let View { members, .. } = View::new(0, founders);
        Config {
            id,
            founders: members,
            within: Box::new(within),
            learn: |config, durable, peer| M::restore(config, durable, peer).unwrap_or_default(),
            piece_records: 1024,
            retry_ticks: 20..=30,
        }
    }

    fn first_view(&self) -> View {
        View::new(0, self.founders.iter().copied())
    }
}

/// One node of a protocol whose members change. See the [crate's introduction](crate).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Views<M: Machine> {
    /// The latest view that this node has entered, or of which it knows that it is no member.
    view: View,
    /// The view that is to be entered. As long as there is one, the node has stopped in `view`.
    next: Option<View>,
    /// The protocol's machine, if the node is a member of `view`.
    part: Option<Part<M>>,
    /// The records that peers have sent for `next`.
    sources: BTreeMap<NodeId, Source<M>>,
    /// The members that have entered `view`, until they are a majority.
    entered: Option<BTreeSet<NodeId>>,
}

/// The protocol's machine in a view, and its configuration, which follows from the view.
struct Part<M: Machine> {
    machine: M,
    config: Arc<M::Config>,
}

impl<M: Machine> Clone for Part<M> {
    fn clone(&self) -> Self {
        Part {
            machine: self.machine.clone(),
            config: self.config.clone(),
        }
    }
}

impl<M: Machine> PartialEq for Part<M> {
    fn eq(&self, other: &Self) -> bool {
        self.machine == other.machine
    }
}

impl<M: Machine> Eq for Part<M> {}

impl<M: Machine> Hash for Part<M> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.machine.hash(state);
    }
}

impl<M: Machine> fmt::Debug for Part<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.machine.fmt(f)
    }
}

impl<M: Machine> Views<M> {
    /// The latest view that this node has entered, or of which it knows that it is no member.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// The view that this node is to enter. Until then it has stopped.
    pub fn next(&self) -> Option<&View> {
        self.next.as_ref()
    }

    /// The protocol's machine, if the node is a member; it stands still while there is a [next view](Views::next).
    pub fn machine(&self) -> Option<&M> {
        self.part.as_ref().map(|part| &part.machine)
    }

    /// Has the protocol's machine handle an event, unless it has stopped.
    fn run(&mut self, event: Event<M>, fx: &mut Effects<Self>) {
        if self.next.is_some() {
            return;
        }
        let Some(Part { machine, config }) = &mut self.part else {
            return;
        };
        let mut inner = Effects::new();
        machine.step(config, names::event(&self.view, event), &mut inner);
        self.adopt(inner, fx);
    }

    /// Takes over the effects of the protocol's machine.
    fn adopt(&self, inner: Effects<M>, fx: &mut Effects<Self>) {
        let view = self.view.number;
        fx.enclose_transparently(
            &mut names::effects(&self.view, inner),
            Record::Part,
            |message| Message::Part { view, message },
            Timer::Part,
            Output::Part,
        );
    }
}

impl<M: Machine> Machine for Views<M> {
    type Config = Config<M>;
    type Command = Command<M>;
    type Message = Message<M>;
    type Timer = Timer<M::Timer>;
    type Record = Record<M>;
    type Durable = Durable<M>;
    type Output = Output<M>;

    const ALLOWS_TRIALS: bool = M::ALLOWS_TRIALS;

    fn apply(durable: &mut Durable<M>, record: &Record<M>) {
        durable.fold(record);
    }

    fn start(config: &Config<M>, durable: &Durable<M>, fx: &mut Effects<Self>) -> Self {
        let mut views = Views {
            view: durable.view.clone().unwrap_or_else(|| config.first_view()),
            next: durable.next.clone(),
            part: None,
            sources: BTreeMap::new(),
            entered: None,
        };
        let mut inner = Effects::new();
        views.begin(config, &durable.part, &mut inner);
        if views.next.is_none() {
            views.adopt(inner, fx);
        }
        views.announce(config, fx);
        views.fetch(config, fx);
        views
    }

    fn step(&mut self, config: &Config<M>, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(Command::Part(command)) => self.run(Event::Command(command), fx),
            Event::Command(Command::Enter(view)) => self.on_next(config, view, fx),
            Event::Receive { from, message } => match message {
                Message::Part { view, message } if view == self.view.number => {
                    self.run(Event::Receive { from, message }, fx);
                }
                // Of a view that has ended, or has yet to be entered: the protocol repeats what matters.
                Message::Part { .. } => {}
                Message::Fetch { next, after } => self.on_fetch(config, from, next, after, fx),
                Message::Piece(piece) => self.on_piece(config, from, piece, fx),
                Message::Entered { view: 0, .. } => self.discard_records_of(from),
                Message::Entered { view, asks } => self.on_entered(from, view, asks, fx),
            },
            Event::Timeout(Timer::Part(timer)) => self.run(Event::Timeout(timer), fx),
            Event::Timeout(Timer::Fetch) => match self.next {
                Some(_) => self.fetch(config, fx),
                None => self.ask_who_entered(config, fx),
            },
        }
        debug_assert_eq!(invariants::node(config, self), Ok(()));
    }

    fn compact(&self, _config: &Config<M>, last: Option<&Record<M>>) -> Vec<Record<M>> {
        self.compacted_after(last)
    }

    fn waits_for(&self, _config: &Config<M>, timer: Timer<M::Timer>, delayed: &[NodeId]) -> bool {
        match (timer, &self.part) {
            (Timer::Part(timer), Some(part)) => {
                let delayed: Vec<NodeId> =
                    delayed.iter().map(|node| self.view.name(*node)).collect();
                part.machine.waits_for(&part.config, timer, &delayed)
            }
            _ => false,
        }
    }

    fn split(message: &Message<M>) -> Option<[Message<M>; 2]> {
        match message {
            Message::Part { view, message } => {
                let parts = M::split(message)?;
                Some(parts.map(|message| Message::Part {
                    view: *view,
                    message,
                }))
            }
            Message::Fetch { .. } | Message::Entered { .. } => None,
            Message::Piece(piece) => piece.split().map(|parts| parts.map(Message::Piece)),
        }
    }

    fn hash_retransmitted(message: &Message<M>, hasher: &mut impl Hasher) -> bool {
        match message {
            Message::Part { view, message } => {
                view.hash(hasher);
                M::hash_retransmitted(message, hasher)
            }
            Message::Fetch { .. } | Message::Piece(_) => {
                message.hash(hasher);
                true
            }
            Message::Entered { .. } => false,
        }
    }

    fn backed(to: NodeId, message: &Message<M>, sender: &Durable<M>) -> bool {
        match message {
            Message::Part { view, message } => match sender.number().cmp(view) {
                std::cmp::Ordering::Less => false,
                std::cmp::Ordering::Equal => M::backed(to, message, &sender.part),
                // The disk no longer tells; it did when the message left.
                std::cmp::Ordering::Greater => true,
            },
            Message::Fetch { next, .. } => sender.heard_of() >= next.number,
            Message::Entered { view, .. } => sender.number() >= *view,
            Message::Piece(piece) => {
                sender.heard_of() >= piece.next && sender.number() >= piece.of.number
            }
        }
    }

    fn restore(
        config: &Config<M>,
        durable: &Durable<M>,
        peer: &Durable<M>,
    ) -> Option<Vec<Record<M>>> {
        compact::restored(config, durable, peer)
    }

    /// No member announces the first view, so this message needs no encoding of its own.
    fn fence_message() -> Option<Message<M>> {
        let (view, asks) = (0, false);
        Some(Message::Entered { view, asks })
    }

    /// The protocol's outline with the numbers of the views in its last place; `None` if the protocol uses that place.
    fn outline(&self) -> Option<Outline> {
        self.outline_with_views()
    }

    fn repair(
        config: &Config<M>,
        own: Remains<'_, Record<M>>,
        peers: Vec<Remains<'_, Record<M>>>,
    ) -> Repair<Record<M>> {
        repair::repair(config, own, peers)
    }
}
