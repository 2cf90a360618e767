//! Names: the protocol's machine knows members by their [names](View::name), and messages travel between their numbers.

use crate::View;
use quorate_machine::{Effects, Event, Machine};

/// The event with the sender's name.
pub(crate) fn event<M: Machine>(view: &View, event: Event<M>) -> Event<M> {
    match event {
        Event::Receive { from, message } => Event::Receive {
            from: view.name(from),
            message,
        },
        own => own,
    }
}

/// Addresses the messages to the members' numbers, and drops those for a member that has left.
pub(crate) fn effects<M: Machine>(view: &View, mut inner: Effects<M>) -> Effects<M> {
    if !view.renamed.is_empty() {
        inner.readdress(|name| view.member(name));
    }
    inner
}
