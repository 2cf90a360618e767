//! Renaming of nodes by mirrored execution.
//!
//! The checker cannot look into a machine, so it cannot rename the ids in one. But if a node reaches a state by some
//! steps, the renamed state is the one that the renamed node reaches by the renamed steps. So each new turn of a node is
//! computed under every permutation, and the results are recorded as the images of the node, the clients and the messages
//! sent. If a part would get two different images, the protocol is not symmetric.
//!
//! A search keeps the states that it has really reached, and merges permutations only by their fingerprints. So each of its
//! paths is a run of the system.

use super::cache::Fact;
use super::inputs::{Input, OfferList};
use super::numbers::{Entry, Id, Numbers};
use super::parts::{Images, LANES, Part};
use super::{Action, Machine, Numbered, State, View};
use crate::hash::fixed_hash;
use crate::note::Note;
use crate::reads::track_network;
use crate::system::any::AnyProtocol;
use crate::system::record::describe;
use crate::system::sorting::sort_few;
use crate::system::{links, step};
use crate::{Cached, Protocol, Symmetry};
use std::sync::OnceLock;

/// The permutations of a search. The first one is the identity.
pub(super) struct Group {
    symmetry: Symmetry<Machine>,
    permutations: Vec<Vec<usize>>,
    /// `products[p][q]` is the permutation that applies first `p` and then `q`.
    products: Vec<Vec<usize>>,
    /// The first difference between nodes that were declared interchangeable.
    asymmetry: OnceLock<String>,
}

impl Group {
    pub(super) fn new(protocol: &AnyProtocol, uses_symmetry: bool) -> Self {
        let symmetry = match uses_symmetry {
            true => protocol.symmetry().split(&|node| protocol.may_crash(node)),
            false => Symmetry::default(),
        };
        let permutations = symmetry.permutations(protocol.nodes());
        let products = permutations.iter().map(|first| {
            let products = permutations.iter().filter_map(|second| {
                let product: Vec<usize> = first.iter().map(|index| second[*index]).collect();
                permutations.iter().position(|one| *one == product)
            });
            products.collect()
        });
        Group {
            symmetry,
            products: products.collect(),
            permutations,
            asymmetry: OnceLock::new(),
        }
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.permutations.len()
    }

    #[inline]
    pub(super) fn is_reduced(&self) -> bool {
        self.len() > 1
    }
}

impl<T, F> Numbers<Part<T, F>> {
    #[inline]
    pub(super) fn image(&self, part: &Part<T, F>, by: usize) -> Option<&Entry<Part<T, F>>> {
        Some(self.get(part.images.get()?.ids[by]))
    }

    /// Records `images` as those of their first element, and with them the images of all the others. `None` if a part
    /// already has other images.
    fn record(&self, images: &[Id], group: &Group) -> Option<()> {
        let agrees = images.iter().zip(&group.products).all(|(id, products)| {
            let (part, ids) = (self.get(*id), products.iter().map(|at| images[*at]));
            let known = part.images.get_or_init(|| {
                let ids = Box::from_iter(ids.clone());
                let block = |ids: &[Id]| {
                    let weight = |lane| ids.get(lane).map_or(part, |id| self.get(*id)).weight;
                    std::array::from_fn(weight)
                };
                let weights = ids.chunks(LANES).map(block).collect();
                Images { ids, weights }
            });
            known.ids.iter().copied().eq(ids)
        });
        agrees.then_some(())
    }

    fn digests(&self) -> impl Iterator<Item = (u64, u64)> {
        let parts = self.iter();
        parts.filter_map(|part| Some((part.weight, fixed_hash(&part.images.get()?.weights))))
    }
}

impl Numbered {
    /// The difference that makes the reduction unusable, if one was found.
    pub(crate) fn asymmetry(&self) -> Option<&str> {
        self.group.asymmetry.get().map(String::as_str)
    }

    /// The symmetry in words, if the search uses one.
    pub(crate) fn symmetry_note(&self) -> Option<Note> {
        self.group.is_reduced().then(|| Note::Symmetry {
            groups: self.group.symmetry.described(),
            permutations: self.group.len(),
        })
    }

    /// A hash of each known part, with a hash of its images. If two searches of a protocol have different images of one
    /// part, the protocol is not symmetric.
    pub(crate) fn digests(&self) -> Vec<(u64, u64)> {
        let digests = self.nodes.digests().chain(self.messages.digests());
        digests.chain(self.clients.digests()).collect()
    }

    /// Ends the search, which must begin again without symmetry.
    pub(super) fn refute(&self, reason: impl FnOnce() -> String) {
        self.group.asymmetry.get_or_init(reason);
        self.system.stop();
    }

    /// Records the images of the parts of the initial state.
    pub(super) fn record_start(&self) {
        if !self.group.is_reduced() {
            return;
        }
        let (state, sent) = step::start(self.system.protocol(), &self.system.parts);
        let view = self.number_state(&state);
        let ids = |sent: &Vec<_>| Vec::from_iter(sent.iter().map(|it| self.number_message(it).id));
        let sent = Vec::from_iter(sent.iter().map(ids));
        let recorded = (0..self.rules.nodes).try_for_each(|index| {
            let places = self.group.permutations.iter().map(|to| to[index]);
            let results = places.map(|place| (view.nodes[place].id, &sent[place][..]));
            self.record_results(&Vec::from_iter(results))
        });
        let clients = vec![view.clients.id; self.group.len()];
        if recorded.and(self.record_clients(&clients)).is_none() {
            self.refute(|| "the nodes send different messages when they start".to_owned());
        }
    }

    pub(super) fn record_clients(&self, images: &[Id]) -> Option<()> {
        self.clients.record(images, &self.group)
    }

    /// Records the images of a node and of the messages that it has sent, given for each permutation.
    pub(super) fn record_results(&self, results: &[(Id, &[Id])]) -> Option<()> {
        let (node, sent) = results[0];
        let takes_events = |id| self.nodes.get(id).facts.takes_events;
        let is_alike = |(image, other): &(Id, &[Id])| {
            other.len() == sent.len() && takes_events(*image) == takes_events(node)
        };
        results.iter().all(is_alike).then_some(())?;
        // A broadcast goes to its receivers in the order of their ids, so only the order for one receiver is preserved.
        let receiver = |id: &Id| self.messages.get(*id).value.to;
        for (position, id) in sent.iter().enumerate() {
            let to = receiver(id);
            let earlier = sent[..position].iter().filter(|one| receiver(one) == to);
            let (earlier, nodes) = (earlier.count(), self.system.protocol().nodes());
            let images = results.iter().zip(&self.group.permutations);
            let images = images.map(|((_, sent), permutation)| {
                let to = crate::system::symmetry::renamed(nodes, permutation, to);
                sent.iter()
                    .copied()
                    .filter(|one| receiver(one) == to)
                    .nth(earlier)
            });
            let images: Vec<Id> = images.collect::<Option<_>>()?;
            self.messages.record(&images, &self.group)?;
        }
        let nodes = Vec::from_iter(results.iter().map(|(node, _)| *node));
        self.nodes.record(&nodes, &self.group)
    }

    pub(super) fn view_image<'a>(&'a self, view: &View<'a>, by: usize) -> Option<View<'a>> {
        let mut image = view.clone();
        for node in &view.nodes {
            let node = self.nodes.image(node, by)?;
            image.nodes[node.facts.index] = node;
        }
        image.clients = self.clients.image(view.clients, by)?;
        for sent in &mut image.messages {
            *sent = self.messages.image(sent, by)?;
        }
        let hash = |hash| if self.rules.is_ordered { 0 } else { hash };
        sort_few(&mut image.messages, |it| {
            (it.facts.link, hash(it.facts.hash))
        });
        Some(image)
    }

    pub(super) fn input_image(&self, input: Input, by: usize) -> Option<Input> {
        let message = |id| Some(self.messages.get(id).images.get()?.ids[by]);
        Some(match input {
            Input::Offer(id) => Input::Offer(self.offer_image(id, by)),
            Input::Deliver(id) => Input::Deliver(message(id)?),
            Input::Duplicate(id) => Input::Duplicate(message(id)?),
            Input::Lose(id) => Input::Lose(message(id)?),
        })
    }

    fn offer_image(&self, id: Id, by: usize) -> Id {
        let (offer, nodes) = (self.offers.get(id), self.system.protocol().nodes());
        offer.images.get_or_init(|| {
            let rename = |to: &Vec<usize>| self.group.symmetry.renamed(nodes, to, &offer.action);
            let images = self.group.permutations.iter().map(rename);
            images.map(|image| self.number_offer(&image).id).collect()
        })[by]
    }

    /// Gives up the symmetry if `difference` finds one in a permutation of `view`. `state` must be that state, and is overwritten.
    #[inline]
    pub(super) fn compare_images(
        &self,
        view: &View<'_>,
        state: &mut State,
        mut difference: impl FnMut(usize, &State) -> Option<String>,
    ) {
        let found = (1..self.group.len()).find_map(|by| match self.load_image(view, by, state) {
            Some(()) => difference(by, state),
            None => Some("a state has no permutation".to_owned()),
        });
        if let Some(reason) = found {
            self.refute(|| reason);
        }
    }

    /// Makes `state` a permutation of `view`. It must be one already.
    fn load_image(&self, view: &View<'_>, by: usize, state: &mut State) -> Option<()> {
        for node in &view.nodes {
            let node = self.nodes.image(node, by)?;
            replace(&mut state.nodes[node.facts.index], &node.value);
        }
        let clients = self.clients.image(view.clients, by)?;
        replace(&mut state.clients, &clients.value);
        for (loaded, sent) in state.network.iter_mut().zip(view.network()) {
            replace(loaded, &self.messages.image(sent, by)?.value);
        }
        links::sort(&mut state.network, self.rules.is_ordered);
        Some(())
    }

    /// Makes sure that the permutations of a state have the permuted `offers`, whose listing may have read the network.
    pub(super) fn audit_offers(&self, view: &View<'_>, offers: &OfferList, reads_network: bool) {
        if !self.group.is_reduced() {
            return;
        }
        let key = Fact::Mirrored.of(self.core_orbit(view));
        if self.cache.get(key).is_some() {
            return;
        }
        let mut offered: Vec<Action> = Vec::with_capacity(offers.ids.len());
        let compare = |by: usize, image: &State| {
            offered.clear();
            self.system.bounded_offers(image, &mut offered);
            if offered.len() != offers.ids.len() {
                return Some("the nodes are offered different steps".to_owned());
            }
            let image = |id: Id| &self.offers.get(self.offer_image(id, by)).action;
            let missing = offers
                .ids
                .iter()
                .find(|id| !offered.contains(image(**id)))?;
            let step = describe(self.system.protocol(), &self.offers.get(*missing).action);
            Some(format!("other nodes have no step like `{step}`"))
        };
        let audit = || self.compare_images(view, &mut self.load(view), compare);
        let ((), images_read_network) = track_network(audit);
        if !reads_network && !images_read_network {
            self.cache.insert(key, 0);
        }
    }
}

/// An assignment that leaves the shared reference count alone if it can.
#[inline]
fn replace<T>(place: &mut Cached<T>, value: &Cached<T>) {
    if !place.is(value) {
        *place = value.clone();
    }
}
