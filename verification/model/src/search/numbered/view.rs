//! The forms of a numbered state, and its fingerprints.

use super::numbers::{Entry, Id};
use super::parts::{Clients, LANES, Message, NodePart, Part};
use super::{Numbered, State};
use crate::Spent;
use crate::hash::mix;

/// A state as a list of numbers: the nodes, the clients, the faults with the flags, and the messages.
#[derive(Clone, PartialEq)]
pub(crate) struct Packed(Box<[Id]>);

/// A state as references into the tables.
#[derive(Clone)]
pub(crate) struct View<'a> {
    pub(super) nodes: Vec<&'a Entry<NodePart>>,
    pub(super) clients: &'a Entry<Clients>,
    pub(super) spent: Spent,
    /// The messages in the order of [`State::network`], including those that are `lost`.
    pub(super) messages: Vec<&'a Entry<Message>>,
    /// One bit for each of the first 32 `messages`.
    pub(super) lost: u32,
    /// Whether this is an overfull state that a search does not expand; see [`losses`](super::losses).
    pub(crate) is_transient: bool,
    /// False if the step to this state cannot have left a message without its backing.
    pub(super) may_be_unbacked: bool,
}

impl<'a> View<'a> {
    /// The messages in flight.
    #[inline]
    pub(super) fn network(&self) -> impl Iterator<Item = &'a Entry<Message>> {
        let mut lost = self.lost;
        self.messages.iter().copied().filter(move |_| {
            let is_kept = lost & 1 == 0;
            lost >>= 1;
            is_kept
        })
    }

    #[inline]
    pub(super) fn in_flight(&self) -> usize {
        self.messages.len() - self.lost.count_ones() as usize
    }

    #[inline]
    pub(super) fn has_failed_node(&self) -> bool {
        self.nodes.iter().any(|node| node.value.has_failed())
    }

    /// Removes the messages that are marked as lost.
    pub(crate) fn settled(mut self) -> Self {
        (self.messages, self.lost) = (self.network().collect(), 0);
        self
    }

    #[inline]
    fn faults(&self, flags: u8) -> u32 {
        let Spent {
            crashes,
            duplications,
            lost_disks,
        } = self.spent;
        u32::from_le_bytes([crashes, duplications, lost_disks, flags])
    }

    pub(crate) fn pack(&self) -> Packed {
        let flags = u8::from(self.is_transient) | u8::from(self.may_be_unbacked) << 1;
        let mut ids = Vec::with_capacity(self.nodes.len() + 2 + self.in_flight());
        ids.extend(self.nodes.iter().map(|node| node.id));
        ids.extend([self.clients.id, self.faults(flags)]);
        self.network().for_each(|sent| ids.push(sent.id));
        Packed(ids.into())
    }

    /// A hash of everything but the network.
    #[inline]
    pub(super) fn core(&self) -> u64 {
        let weights = self.nodes.iter().map(|node| node.weight);
        seal(
            weights.fold(self.clients.weight, u64::wrapping_add),
            self.faults(0),
        )
    }
}

#[inline]
fn seal(sum: u64, faults: u32) -> u64 {
    mix(mix(sum) ^ u64::from(faults))
}

impl Numbered {
    pub(crate) fn unpack(&self, packed: &Packed) -> View<'_> {
        let (nodes, rest) = packed.0.split_at(self.rules.nodes);
        let [crashes, duplications, lost_disks, flags] = rest[1].to_le_bytes();
        View {
            nodes: nodes.iter().map(|id| self.nodes.get(*id)).collect(),
            clients: self.clients.get(rest[0]),
            spent: Spent {
                crashes,
                duplications,
                lost_disks,
            },
            messages: rest[2..].iter().map(|id| self.messages.get(*id)).collect(),
            lost: 0,
            is_transient: flags & 1 != 0,
            may_be_unbacked: flags & 2 != 0,
        }
    }

    pub(super) fn number_state(&self, state: &State) -> View<'_> {
        let (nodes, network) = (state.nodes.iter().enumerate(), state.network.iter());
        View {
            nodes: nodes.map(|(at, node)| self.number_node(at, node)).collect(),
            clients: self.number_clients(&state.clients),
            spent: state.spent,
            messages: network.map(|sent| self.number_message(sent)).collect(),
            lost: 0,
            is_transient: false,
            may_be_unbacked: true,
        }
    }

    /// The state in the form that the protocol reads.
    pub(crate) fn load(&self, view: &View<'_>) -> State {
        let mut network = Vec::with_capacity(view.in_flight());
        network.extend(view.network().map(|sent| sent.value.clone()));
        State {
            nodes: view.nodes.iter().map(|node| node.value.clone()).collect(),
            network,
            clients: view.clients.value.clone(),
            spent: view.spent,
        }
    }

    /// The hash by which a search knows a state and its permutations. It is the same in every run.
    #[inline]
    pub(crate) fn fingerprint(&self, view: &View<'_>) -> u64 {
        let sum = self.least_sum(view, true, |weight| weight);
        seal(sum, view.faults(view.is_transient.into()))
    }

    /// [`Numbered::fingerprint`] with twice the bits.
    pub(crate) fn wide_fingerprint(&self, view: &View<'_>) -> u128 {
        let sum = self.least_sum(view, true, mix);
        let second = seal(sum, view.faults(view.is_transient.into()));
        u128::from(self.fingerprint(view)) << 64 | u128::from(second)
    }

    /// A hash that the core of a state shares with its permutations.
    #[inline]
    pub(super) fn core_orbit(&self, view: &View<'_>) -> u64 {
        seal(self.least_sum(view, false, |weight| weight), view.faults(0))
    }

    /// Adds the weights of the images of the state's parts for each permutation, and returns the least of these sums.
    #[inline]
    fn least_sum(
        &self,
        view: &View<'_>,
        with_network: bool,
        map: impl Fn(u64) -> u64 + Copy,
    ) -> u64 {
        if !self.group.is_reduced() {
            return self.sums::<1>(view, with_network, 0, map)[0];
        }
        let blocks = 0..self.group.len().div_ceil(LANES);
        blocks.fold(u64::MAX, |least, block| {
            let sums = self.sums::<LANES>(view, with_network, block, map);
            sums.into_iter().fold(least, u64::min)
        })
    }

    #[inline]
    fn sums<const N: usize>(
        &self,
        view: &View<'_>,
        with_network: bool,
        block: usize,
        map: impl Fn(u64) -> u64 + Copy,
    ) -> [u64; N] {
        let mut sums = [0; N];
        view.clients.add_to(&mut sums, block, map);
        for node in &view.nodes {
            node.add_to(&mut sums, block, map);
        }
        if !with_network {
            return sums;
        }
        if !self.rules.is_ordered {
            for sent in view.network() {
                sent.add_to(&mut sums, block, map);
            }
            return sums;
        }
        // A permutation moves a message to another link, but not to another position in its link.
        let (mut link, mut position) = (None, 0);
        for sent in view.network() {
            let is_same_link = link.replace(sent.facts.link) == Some(sent.facts.link);
            position = if is_same_link { position + 1 } else { 1 };
            sent.add_to(&mut sums, block, |weight| mix(map(weight) ^ position));
        }
        sums
    }
}

impl<T, F> Part<T, F> {
    /// Adds the weights of the images in this block. A part lacks images only in a search whose symmetry is already refuted.
    #[inline]
    fn add_to<const N: usize>(&self, sums: &mut [u64; N], block: usize, map: impl Fn(u64) -> u64) {
        let images = if N == 1 { None } else { self.images.get() };
        let weights = images.map_or([self.weight; LANES], |images| images.weights[block]);
        for lane in 0..N {
            sums[lane] = sums[lane].wrapping_add(map(weights[lane]));
        }
    }
}
