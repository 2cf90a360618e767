//! The messages in flight in a simulated run, as a search has them: each from its sending to its first arrival.
//!
//! A lost message is one that has not arrived, so it stays until its connection is closed or too many others follow it.

use quorate_machine::{Machine, NodeId};
use quorate_model::{Cached, Envelope};

/// A network that can lose messages loses the oldest beyond this number, as it does beyond the bound of a search.
const MESSAGES_MAX: usize = 64;

/// The messages, oldest first.
type Network<M> = Vec<Cached<Envelope<M>>>;

pub(super) fn send<M: Machine>(network: &mut Network<M>, sent: Envelope<M>, can_lose: bool) {
    if can_lose && network.len() >= MESSAGES_MAX {
        network.remove(0);
    }
    network.push(Cached::unhashed(sent));
}

/// Removes a message that has arrived, or that part of a [split](Machine::split) one. A second copy changes nothing.
pub(super) fn arrive<M: Machine>(
    network: &mut Network<M>,
    (from, to): (NodeId, NodeId),
    message: &M::Message,
    is_ordered: bool,
) {
    let is_on_link = |sent: &Cached<Envelope<M>>| (sent.from, sent.to) == (from, to);
    let on_link = || network.iter().enumerate().filter(|(_, it)| is_on_link(it));
    let whole = on_link().find(|(_, sent)| sent.message == *message);
    let whole = whole.map(|(place, _)| (place, Vec::new()));
    let part = || on_link().find_map(|(place, it)| Some((place, rest::<M>(&it.message, message)?)));
    let Some((place, rest)) = whole.or_else(part) else {
        return;
    };
    let rest = rest
        .into_iter()
        .map(|message| Envelope { from, to, message });
    network.splice(place..=place, rest.map(Cached::unhashed));
    if is_ordered {
        // The earlier messages of the link are lost.
        network
            .extract_if(..place, |sent| is_on_link(sent))
            .for_each(drop);
    }
}

/// The other parts of `whole`, if splitting it yields `part`.
fn rest<M: Machine>(whole: &M::Message, part: &M::Message) -> Option<Vec<M::Message>> {
    if whole == part {
        return Some(Vec::new());
    }
    let [first, second] = M::split(whole)?;
    match rest::<M>(&first, part) {
        Some(parts) => Some(parts.into_iter().chain([second]).collect()),
        None => Some(
            [first]
                .into_iter()
                .chain(rest::<M>(&second, part)?)
                .collect(),
        ),
    }
}
