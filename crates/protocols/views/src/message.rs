//! The machine's commands, outputs, messages, records, timers and durable state.

use crate::fetch::Piece;
use quorate_machine::{Machine, NodeId, majority};
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};

/// A numbered set of members, one in a sequence of such sets.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct View {
    /// Grows by one with each change.
    pub number: u64,
    /// The members, each once, ascending.
    pub members: Vec<NodeId>,
    /// The names of members that have got the number of an earlier one, see [`View::name`].
    pub renamed: BTreeMap<NodeId, NodeId>,
}

impl View {
    /// The view `number` with these members, in any order.
    pub fn new(number: u64, members: impl IntoIterator<Item = NodeId>) -> Self {
        let mut members: Vec<NodeId> = members.into_iter().collect();
        members.sort_unstable();
        members.dedup();
        View {
            number,
            members,
            renamed: BTreeMap::new(),
        }
    }

    /// This view with names for the members that reuse the number of an earlier one.
    #[must_use]
    pub fn with_names(mut self, names: impl IntoIterator<Item = (NodeId, NodeId)>) -> Self {
        let names = names.into_iter();
        self.renamed = names.filter(|(member, _)| self.has(*member)).collect();
        self
    }

    /// The name by which the protocol knows `member`: its number, unless an earlier member had it. So one that has left
    /// and rejoins with another disk is a different member for the protocol, which can rely on what the earlier one had
    /// promised.
    pub fn name(&self, member: NodeId) -> NodeId {
        self.renamed.get(&member).copied().unwrap_or(member)
    }

    /// The names of all members, ascending.
    pub fn names(&self) -> Vec<NodeId> {
        let names = self.members.iter().map(|member| self.name(*member));
        let mut names: Vec<NodeId> = names.collect();
        names.sort_unstable();
        names
    }

    /// The member with this name.
    pub fn member(&self, name: NodeId) -> Option<NodeId> {
        let mut members = self.members.iter().copied();
        members.find(|member| self.name(*member) == name)
    }

    /// Whether any set of `members` members intersects every majority: once they have stopped, nothing more is decided,
    /// and each earlier decision is known to one of them.
    pub fn is_stopped_by(&self, members: usize) -> bool {
        self.members.len().saturating_sub(members) < majority(self.members.len())
    }

    /// Whether `node` is a member.
    pub fn has(&self, node: NodeId) -> bool {
        self.members.binary_search(&node).is_ok()
    }
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members = self.members.iter().map(|member| member.0.to_string());
        let members = members.collect::<Vec<_>>().join(", ");
        write!(f, "view {} of {{{members}}}", self.number)
    }
}

/// A request from a local client.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Command<M: Machine> {
    /// A request to the protocol's machine. Without effect while the node has stopped, or is no member.
    Part(M::Command),
    /// This view was decided: enter it, or leave if the node is no member of it.
    Enter(View),
}

/// A message between peers.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Message<M: Machine> {
    /// A message of the protocol within a view.
    Part {
        /// The number of the view.
        view: u64,
        /// The message of the protocol's machine.
        message: M::Message,
    },
    /// The sender is to enter a view: stop, and send it your records.
    Fetch {
        /// The view that the sender is to enter.
        next: View,
        /// The last record that it has from the receiver.
        after: Option<M::Record>,
    },
    /// Some of the sender's records.
    Piece(Piece<M>),
    /// The sender has entered a view. With the number 0, the runtime reports that the sender is being restored or repaired.
    Entered {
        /// The number of the view.
        view: u64,
        /// Whether the sender wants to know the same of the receiver.
        asks: bool,
    },
}

/// The timers of a node.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Timer<T> {
    /// A timer of the protocol's machine.
    Part(T),
    /// Peers are asked again for their records, or whether they have entered the view.
    Fetch,
}

impl<T: fmt::Debug> fmt::Debug for Timer<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Timer::Part(timer) => timer.fmt(f),
            Timer::Fetch => f.write_str("Fetch"),
        }
    }
}

/// One durable write.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Record<M: Machine> {
    /// A record of the protocol's machine.
    Part(M::Record),
    /// The node has stopped, and is to enter this view.
    Next(View),
    /// The node has entered this view.
    Entered(View),
    /// The node is no member of this view, and has forgotten everything.
    Left(View),
}

/// An output to the application.
#[derive(Clone, PartialEq, Eq)]
pub enum Output<M: Machine> {
    /// An output of the protocol's machine.
    Part(M::Output),
    /// The node has entered this view. Requests that wait are to be made again.
    Entered {
        view: View,
        /// The records that the node has taken over from others.
        learned: Vec<M::Record>,
        /// Whether the node was no member before: then these are all that it has.
        is_new: bool,
    },
    /// A majority of the members has entered the view with this number: another one may follow.
    Settled(u64),
    /// The node is no member of this view. Requests that wait are to be made elsewhere.
    Left(View),
}

/// An output of the protocol's machine has the hash that it has alone: event logs, which have digests of outputs, are those of the protocol
/// until members change.
impl<M: Machine> Hash for Output<M> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self {
            Output::Part(output) => output.hash(state),
            Output::Entered {
                view,
                learned,
                is_new,
            } => ("entered", view, learned, is_new).hash(state),
            Output::Settled(view) => ("settled", view).hash(state),
            Output::Left(view) => ("left", view).hash(state),
        }
    }
}

/// The durable state, which survives a crash.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Durable<M: Machine> {
    /// The latest view that the node has entered or left; none before the first change.
    pub view: Option<View>,
    /// The view that is to be entered.
    pub next: Option<View>,
    /// The durable state of the protocol's machine.
    pub part: M::Durable,
}

impl<M: Machine> Default for Durable<M> {
    fn default() -> Self {
        Durable {
            view: None,
            next: None,
            part: M::Durable::default(),
        }
    }
}

impl<M: Machine> Durable<M> {
    /// The number of the latest view that the node has entered or left.
    pub fn number(&self) -> u64 {
        self.view.as_ref().map_or(0, |view| view.number)
    }

    /// The number of the latest view that the node has heard of.
    pub fn heard_of(&self) -> u64 {
        let next = self.next.as_ref().map_or(0, |next| next.number);
        next.max(self.number())
    }

    pub(crate) fn fold(&mut self, record: &Record<M>) {
        match record {
            Record::Part(record) => M::apply(&mut self.part, record),
            Record::Next(next) => self.next = Some(next.clone()),
            Record::Entered(view) => self.come_to(view),
            Record::Left(view) => {
                self.come_to(view);
                self.part = M::Durable::default();
            }
        }
    }

    fn come_to(&mut self, view: &View) {
        self.next.take_if(|next| next.number <= view.number);
        self.view = Some(view.clone());
    }
}

/// Implements `Debug` where a derive would ask it of the protocol's machine and not of its types.
macro_rules! debug {
    ($($type:ident { $($pattern:pat => $shown:expr),+ $(,)? })+) => {$(
        impl<M: Machine> fmt::Debug for $type<M> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $($pattern => f.write_str(&$shown)),+
                }
            }
        }
    )+};
}

debug! {
    Command {
        Command::Part(command) => format!("{command:?}"),
        Command::Enter(view) => format!("Enter({view:?})"),
    }
    Message {
        Message::Part { view: 0, message } => format!("{message:?}"),
        Message::Part { view, message } => format!("{message:?} in view {view}"),
        Message::Fetch { next, after: None } => format!("Fetch({next:?})"),
        Message::Fetch { next, after: Some(after) } => format!("Fetch({next:?}, after {after:?})"),
        Message::Piece(piece) => format!("{piece:?}"),
        Message::Entered { view, asks: false } => format!("Entered(view {view})"),
        Message::Entered { view, asks: true } => format!("Entered(view {view}, asks back)"),
    }
    Record {
        Record::Part(record) => format!("{record:?}"),
        Record::Next(view) => format!("Next({view:?})"),
        Record::Entered(view) => format!("Entered({view:?})"),
        Record::Left(view) => format!("Left({view:?})"),
    }
    Output {
        Output::Part(output) => format!("{output:?}"),
        Output::Entered { view, learned, .. } => format!("Entered({view:?}, learned {learned:?})"),
        Output::Settled(view) => format!("Settled(view {view})"),
        Output::Left(view) => format!("Left({view:?})"),
    }
    Durable {
        Durable { view, next, part } => format!("Durable({view:?}, next {next:?}, {part:?})"),
    }
}
