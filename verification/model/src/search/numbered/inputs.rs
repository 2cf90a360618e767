//! The inputs that a state offers, in the order of [`System::bounded_actions`](crate::System::bounded_actions).

use super::cache::Fact;
use super::numbers::{Entry, Id};
use super::parts::Message;
use super::{Action, Numbered, State, View};
use crate::hash::{fixed_hash, text_hash};
use crate::reads::track_network;
use crate::system::any::AnyTimer;
use crate::system::coverage::{Counter, Withheld};
use crate::system::protocol::{DUPLICATIONS, IN_FLIGHT};
use crate::system::{BUSY, links};
use std::sync::OnceLock;

/// One in this many cores has the debug output of its offers compared with that of the equal ones in the table.
const AUDIT_INTERVAL: u64 = 256;
/// While a search has fewer parts than this, all offers are compared.
const EARLY_PARTS: usize = 256;

/// An [`Action`] with a number in place of its value.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Input {
    /// An [`Offer`].
    Offer(Id),
    Deliver(Id),
    Duplicate(Id),
    Lose(Id),
}

/// An action that involves no message: a request, a timer, a sync or a fault of a node.
pub(super) struct Offer {
    pub(super) action: Action,
    /// The index of the node that takes it.
    pub(super) node: usize,
    /// The numbers of its images under each permutation.
    pub(super) images: OnceLock<Box<[Id]>>,
}

/// The offers of a core, and the steps that its bounds withhold. Many cores have the same ones.
pub(super) struct OfferList {
    pub(super) ids: Box<[Id]>,
    withheld: Vec<Withheld<AnyTimer>>,
}

/// The inputs of one state.
pub(crate) struct Inputs<'a> {
    pub(super) list: Vec<Input>,
    /// `None` if the state is overfull, or if a node has failed.
    offers: Option<&'a OfferList>,
}

impl Inputs<'_> {
    pub(crate) fn len(&self) -> usize {
        self.list.len()
    }
}

impl Numbered {
    pub(crate) fn inputs(&self, view: &View<'_>) -> Inputs<'_> {
        let (mut list, messages) = (Vec::with_capacity(16), &view.messages);
        if view.has_failed_node() {
            return Inputs { list, offers: None };
        }
        if messages.len() > self.rules.in_flight {
            if self.system.can_lose() {
                let distinct = links::distinct(messages);
                list.extend(distinct.map(|sent| Input::Lose(sent.id)));
            }
            return Inputs { list, offers: None };
        }
        let offers = self.offers_of(view);
        list.extend(offers.ids.iter().copied().map(Input::Offer));
        let duplicates = view.spent.duplications < self.system.bounds.duplications
            && !self.rules.keeps_delivered;
        for sent in self.deliverable(view) {
            if (sent.facts.to).is_some_and(|to| view.nodes[to].facts.takes_events) {
                if duplicates {
                    list.push(Input::Duplicate(sent.id));
                }
                list.push(Input::Deliver(sent.id));
            }
        }
        if self.rules.loses_messages {
            list.extend(self.deliverable(view).map(|sent| Input::Lose(sent.id)));
        }
        let offers = Some(offers);
        Inputs { list, offers }
    }

    /// The messages that can arrive next: the oldest of each ordered link, or else all, equal ones once.
    fn deliverable<'a>(&self, view: &View<'a>) -> impl Iterator<Item = &'a Entry<Message>> {
        let is_ordered = self.rules.is_ordered;
        let groups = view.messages.chunk_by(move |one, other| match is_ordered {
            true => one.facts.link == other.facts.link,
            false => one == other,
        });
        groups.map(|group| group[0])
    }

    /// Counts the steps that the bounds have left out of `inputs`.
    pub(super) fn count_withheld(
        &self,
        view: &View<'_>,
        inputs: &Inputs<'_>,
        counter: &mut Counter<'_>,
    ) {
        if view.messages.len() > self.rules.in_flight {
            counter.omitted_losses(self.rules.is_ordered, &view.messages);
            return counter.withhold(IN_FLIGHT, 1);
        }
        let Some(offers) = inputs.offers else {
            return;
        };
        offers.withheld.iter().for_each(|one| counter.add(one));
        if view.nodes.iter().any(|node| node.facts.is_busy) {
            let receivers = self.deliverable(view).filter_map(|sent| sent.facts.to);
            let busy = receivers.filter(|to| view.nodes[*to].facts.is_busy);
            counter.withhold(BUSY, busy.count());
        }
        if view.spent.duplications >= self.system.bounds.duplications {
            let is_delivery = |input: &&Input| matches!(input, Input::Deliver(_));
            counter.withhold(DUPLICATIONS, inputs.list.iter().filter(is_delivery).count());
        }
    }

    #[inline]
    fn offers_of(&self, view: &View<'_>) -> &OfferList {
        let core = view.core();
        if let Some(id) = self.cache.get(Fact::Offers.of(core)) {
            return self.offer_lists.get(id);
        }
        let (offers, reads_network) = track_network(|| self.list_offers(&self.load(view), core));
        let audit = || self.audit_offers(view, offers, reads_network);
        let ((), images_read_network) = track_network(audit);
        if !reads_network && !images_read_network {
            self.cache.insert(Fact::Offers.of(core), offers.id);
        }
        offers
    }

    fn list_offers(&self, state: &State, core: u64) -> &Entry<OfferList> {
        let (mut actions, mut withheld) = (Vec::with_capacity(16), Vec::new());
        self.system.bounded_offers(state, &mut actions);
        (self.system).withheld_offers(state, &actions, &mut |one| withheld.push(one));
        let known = |id: &Id| &self.offers.get(*id).action;
        let offers = self.offer_lists.number(
            fixed_hash(&(&actions, &withheld)),
            |other| other.withheld == withheld && other.ids.iter().map(known).eq(&actions),
            || OfferList {
                ids: Box::from_iter(actions.iter().map(|one| self.number_offer(one).id)),
                withheld: withheld.clone(),
            },
        );
        // A command can have a field that `Eq` and `Hash` omit; see `system::identity`.
        let is_early = self.nodes.len() + self.clients.len() < EARLY_PARTS;
        if is_early || core.is_multiple_of(AUDIT_INTERVAL) {
            let mut pairs = offers.ids.iter().map(known).zip(&actions);
            let is_request = |action: &Action| matches!(action, Action::Request(_));
            if pairs.any(|(one, other)| is_request(one) && text_hash(one) != text_hash(other)) {
                self.system.parts.note_lookalikes();
            }
        }
        offers
    }

    pub(super) fn number_offer(&self, action: &Action) -> &Entry<Offer> {
        let make = || Offer {
            action: action.clone(),
            node: (action.node(self.system.protocol())).expect("an offer to a node"),
            images: OnceLock::new(),
        };
        (self.offers).number(fixed_hash(action), |other| other.action == *action, make)
    }

    pub(super) fn action(&self, input: Input) -> Action {
        let message = |id| self.messages.get(id).value.clone();
        match input {
            Input::Offer(id) => self.offers.get(id).action.clone(),
            Input::Deliver(id) => Action::Deliver(message(id)),
            Input::Duplicate(id) => Action::Duplicate(message(id)),
            Input::Lose(id) => Action::Lose(message(id)),
        }
    }
}
