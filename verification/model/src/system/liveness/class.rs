//! The classes of actions to which fairness applies, and patterns that select several classes.

use crate::{Envelope, system::step::Action};
use quorate_machine::{Machine, NodeId};
use std::cell::RefCell;
use std::collections::HashMap;
use std::fmt::{self, Debug};
use std::sync::Arc;

/// A class of actions: fairness requires that one of its actions is eventually taken. Crashes, losses and duplications
/// belong to no class, so they never have to happen.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Class {
    /// A message arrives over a link.
    Deliver {
        /// The message's debug output, or only the name of its variant if all of that kind share the class.
        kind: Arc<str>,
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
    },
    /// A timer of a node fires.
    Timer {
        /// The timer's debug output, or only the name of its variant if all of that kind share the class.
        timer: Arc<str>,
        /// The node.
        node: NodeId,
    },
    /// Records of a node become durable.
    Sync {
        /// The node.
        node: NodeId,
    },
    /// A node starts again.
    Recover {
        /// The node.
        node: NodeId,
    },
    /// A client makes any request to any node.
    Request {
        /// The client.
        client: u8,
    },
}

impl Class {
    /// The class of all timers of `node` that have the kind of this one.
    #[doc(hidden)]
    pub fn of_timer(node: NodeId, timer: &dyn Debug) -> Self {
        let timer = name(&timer);
        Class::Timer { timer, node }
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Class::Deliver { kind, from, to } => {
                write!(f, "delivery of {kind} from {from} to {to}")
            }
            Class::Timer { timer, node } => write!(f, "timer {timer} of {node}"),
            Class::Sync { node } => write!(f, "syncs of {node}"),
            Class::Recover { node } => write!(f, "recovery of {node}"),
            Class::Request { client } => write!(f, "requests of client {client}"),
        }
    }
}

impl Debug for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A selection of classes, such as all deliveries, the timers of one kind, or the syncs of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pattern {
    what: What,
    named: Option<String>,
    from: Option<NodeId>,
    at: Option<NodeId>,
    client: Option<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum What {
    Delivery,
    Timer,
    Sync,
    Recovery,
    Request,
}

impl Pattern {
    const fn new(what: What) -> Self {
        Pattern {
            what,
            named: None,
            from: None,
            at: None,
            client: None,
        }
    }

    fn named(self, name: impl Into<String>) -> Self {
        Pattern {
            named: Some(name.into()),
            ..self
        }
    }

    /// Every delivery.
    pub const fn deliveries() -> Self {
        Pattern::new(What::Delivery)
    }

    /// The deliveries of a kind of message: the name of its variant.
    pub fn deliveries_of(kind: impl Into<String>) -> Self {
        Pattern::deliveries().named(kind)
    }

    /// Every timer.
    pub const fn timers() -> Self {
        Pattern::new(What::Timer)
    }

    /// The timers of a kind: the name of its variant.
    pub fn timers_of(kind: impl Into<String>) -> Self {
        Pattern::timers().named(kind)
    }

    /// Every sync.
    pub const fn syncs() -> Self {
        Pattern::new(What::Sync)
    }

    /// Every recovery.
    pub const fn recoveries() -> Self {
        Pattern::new(What::Recovery)
    }

    /// Every request of a client.
    pub const fn requests() -> Self {
        Pattern::new(What::Request)
    }

    /// The requests of one client.
    pub fn requests_of(client: u8) -> Self {
        Pattern {
            client: Some(client),
            ..Pattern::requests()
        }
    }

    /// Restricts the pattern to messages that this node sent.
    #[must_use]
    pub fn from(self, node: NodeId) -> Self {
        Pattern {
            from: Some(node),
            ..self
        }
    }

    /// Restricts the pattern to actions at this node: deliveries to it, its timers, syncs and recoveries.
    #[must_use]
    pub fn at(self, node: NodeId) -> Self {
        Pattern {
            at: Some(node),
            ..self
        }
    }

    /// Whether the pattern names a kind of message or timer, which may be misspelt.
    pub(crate) fn has_name(&self) -> bool {
        self.named.is_some()
    }

    /// Whether the pattern names the class.
    pub fn matches(&self, class: &Class) -> bool {
        let (what, name, from, at) = match class {
            Class::Deliver { kind, from, to } => {
                (What::Delivery, Some(kind), Some(*from), Some(*to))
            }
            Class::Timer { timer, node } => (What::Timer, Some(timer), None, Some(*node)),
            Class::Sync { node } => (What::Sync, None, None, Some(*node)),
            Class::Recover { node } => (What::Recovery, None, None, Some(*node)),
            Class::Request { .. } => (What::Request, None, None, None),
        };
        self.what == what
            && (self.named.as_deref())
                .is_none_or(|wanted| name.is_some_and(|it| name_in(it) == wanted))
            && (self.client).is_none_or(|client| *class == Class::Request { client })
            && self.from.is_none_or(|wanted| from == Some(wanted))
            && self.at.is_none_or(|wanted| at == Some(wanted))
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.what, &self.named) {
            (What::Delivery, None) => f.write_str("deliveries")?,
            (What::Delivery, Some(kind)) => write!(f, "deliveries of {kind}")?,
            (What::Timer, None) => f.write_str("timers")?,
            (What::Timer, Some(timer)) => write!(f, "{timer} timers")?,
            (What::Sync, _) => f.write_str("syncs")?,
            (What::Recovery, _) => f.write_str("recoveries")?,
            (What::Request, _) => f.write_str("requests")?,
        }
        if let Some(client) = self.client {
            write!(f, " of client {client}")?;
        }
        if let Some(node) = self.from {
            write!(f, " from {node}")?;
        }
        if let Some(node) = self.at {
            write!(f, " at {node}")?;
        }
        Ok(())
    }
}

/// Finds the class of an action. The texts of messages and timers are cached.
pub(crate) struct Classes<M: Machine> {
    nodes: Vec<NodeId>,
    /// Whether all messages or timers of a kind share a class.
    is_by_kind: bool,
    messages: RefCell<HashMap<u64, Texts, ahash::RandomState>>,
    timers: RefCell<HashMap<M::Timer, Texts, ahash::RandomState>>,
}

/// The texts by which a message or timer is classified.
#[derive(Clone)]
struct Texts {
    kind: Arc<str>,
    class: Arc<str>,
}

impl<M: Machine> Classes<M> {
    /// Each value has a class of its own, unless `is_by_kind`.
    pub(crate) fn new(nodes: &[NodeId], is_by_kind: bool) -> Self {
        Classes {
            nodes: nodes.to_vec(),
            is_by_kind,
            messages: RefCell::default(),
            timers: RefCell::default(),
        }
    }

    pub(crate) fn of(&self, action: &Action<M>) -> Option<Class> {
        Some(match action {
            Action::Request(request) => Class::Request {
                client: request.client,
            },
            Action::Deliver(envelope) => Class::Deliver {
                kind: self.message(envelope).class,
                from: envelope.from,
                to: envelope.to,
            },
            Action::Timeout(node, timer) => Class::Timer {
                timer: self.timer(*timer),
                node: self.nodes[*node],
            },
            Action::Sync(node) => Class::Sync {
                node: self.nodes[*node],
            },
            Action::Recover(node) => Class::Recover {
                node: self.nodes[*node],
            },
            Action::Duplicate(_)
            | Action::Lose(_)
            | Action::Crash(_)
            | Action::LoseDisk(_)
            | Action::Readmit { .. }
            | Action::Restore { .. } => return None,
        })
    }

    pub(crate) fn kind(&self, envelope: &crate::Cached<Envelope<M>>) -> Arc<str> {
        self.message(envelope).kind
    }

    fn message(&self, envelope: &crate::Cached<Envelope<M>>) -> Texts {
        let mut messages = self.messages.borrow_mut();
        let texts = messages.entry(envelope.cached_hash());
        (texts.or_insert_with(|| self.texts(&envelope.message))).clone()
    }

    fn timer(&self, timer: M::Timer) -> Arc<str> {
        let mut timers = self.timers.borrow_mut();
        let texts = timers.entry(timer).or_insert_with(|| self.texts(&timer));
        texts.class.clone()
    }

    fn texts(&self, value: &dyn Debug) -> Texts {
        let text = format!("{value:?}");
        let kind = Arc::from(name_in(&text));
        let class = match self.is_by_kind {
            true => Arc::clone(&kind),
            false => Arc::from(text),
        };
        Texts { kind, class }
    }
}

fn name(value: &impl Debug) -> Arc<str> {
    Arc::from(name_in(&format!("{value:?}")))
}

/// The name of a value's variant: its debug text up to the first punctuation. All values without a name, such as
/// numbers, share the name `it`.
fn name_in(text: &str) -> &str {
    let end = text.find(|c: char| !(c.is_alphanumeric() || c == '_'));
    let word = &text[..end.unwrap_or(text.len())];
    let named = word.starts_with(char::is_alphabetic);
    if named { word } else { "it" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_names_classes() {
        let voted = Class::Deliver {
            kind: Arc::from("Voted"),
            from: NodeId(1),
            to: NodeId(2),
        };
        assert!(Pattern::deliveries().matches(&voted));
        assert!(Pattern::deliveries_of("Voted").matches(&voted));
        assert!(
            Pattern::deliveries()
                .from(NodeId(1))
                .at(NodeId(2))
                .matches(&voted)
        );
        assert!(!Pattern::deliveries_of("Vote").matches(&voted));
        assert!(!Pattern::deliveries().from(NodeId(2)).matches(&voted));
        assert!(!Pattern::syncs().matches(&voted));
        assert!(!Pattern::timers_of("Voted").matches(&voted));
    }

    #[test]
    fn variants_have_names_and_numbers_have_none() {
        assert_eq!(&*name(&Some(1)), "Some");
        assert_eq!(&*name(&17), "it");
        assert_eq!(&*name(&()), "it");
    }
}
