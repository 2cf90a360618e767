//! The links between nodes: which messages can arrive next, and what a report says about the network.
//!
//! An unordered network is a multiset. Two reductions apply to it: a message is lost by never arriving, and a message
//! whose delivery changes nothing [may stay](Protocol::is_consumed) in flight. On an ordered link either message would block those behind it, so
//! there a loss is a step, and every delivery removes its message.
//!
//! Within the bound on messages in flight, an ordered link loses only its oldest message, because a later one can still be
//! lost once it is the oldest. An overfull network cannot wait for that, so it loses messages from any position.

use crate::note::Note;
use crate::system::sorting::sort_few;
use crate::{Cached, Envelope, Protocol, State};
use quorate_machine::Machine;
use std::borrow::Borrow;

/// With a higher bound, ordered links do not lose the excess: they could keep exponentially many different queues.
const LOSSY_IN_FLIGHT_MAX: usize = 31;

type Sent<M> = Cached<Envelope<M>>;

fn is_same_link<M: Machine>(one: &Sent<M>, other: &Sent<M>) -> bool {
    (one.from, one.to) == (other.from, other.to)
}

impl<P: Protocol> State<P> {
    /// The messages that can arrive next: the oldest of each link if links are ordered, and otherwise each distinct message.
    pub(crate) fn deliverable(&self, protocol: &P) -> impl Iterator<Item = &Sent<P::Machine>> {
        let is_ordered = protocol.is_ordered();
        let groups = self.network.chunk_by(move |one, other| match is_ordered {
            true => is_same_link(one, other),
            false => one == other,
        });
        groups.filter_map(<[_]>::first)
    }
}

/// The messages without repetitions, in the order of their first occurrence.
pub(crate) fn distinct<T: PartialEq>(messages: &[T]) -> impl Iterator<Item = &T> {
    let numbered = messages.iter().enumerate();
    numbered.filter_map(|(at, sent)| (!messages[..at].contains(sent)).then_some(sent))
}

/// Whether a safety search continues from an overfull network by losing messages, instead of cutting the run off.
pub(crate) fn loses_excess<P: Protocol>(protocol: &P, in_flight: usize) -> bool {
    !protocol.is_ordered() || protocol.loses_messages() && in_flight <= LOSSY_IN_FLIGHT_MAX
}

/// Whether two equal messages have a different one between them. A loss names its message by value and removes the
/// oldest such message, so the search cannot lose only the later one.
pub(crate) fn has_separated_copies<T: PartialEq>(messages: &[T]) -> bool {
    (1..messages.len())
        .any(|at| messages[at - 1] != messages[at] && messages[..at].contains(&messages[at]))
}

/// Brings messages into the order of a state's network. Those of an ordered link keep their order.
pub(crate) fn sort<M: Machine>(network: &mut [impl Borrow<Sent<M>>], is_ordered: bool) {
    match is_ordered {
        true => sort_few(network, |sent| (sent.borrow().from, sent.borrow().to)),
        false => sort_few(network, |sent| sent.borrow().order()),
    }
}

/// The ways in which the network of `protocol` differs from the default, for reports.
pub(crate) fn notes<P: Protocol>(protocol: &P) -> Vec<Note> {
    let ordered = protocol
        .is_ordered()
        .then(|| match protocol.loses_messages() {
            true => Note::Ordered,
            false => Note::OrderedWithoutLosses,
        });
    let duplicating = protocol.keeps_delivered().then_some(Note::Duplicating);
    let narrowed = protocol.narrowed().map(|how| Note::Narrowed { how });
    Vec::from_iter([ordered, duplicating, narrowed].into_iter().flatten())
}
