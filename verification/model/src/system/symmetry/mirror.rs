//! Renaming of nodes by mirrored execution.
//!
//! The checker cannot look into a machine, so it cannot rename the ids in one. But if a node reaches a state by some
//! steps, the renamed state is the one that the renamed node reaches by the renamed steps. So each new turn of a node is
//! played under every permutation, and the results are recorded as the images of the node, the clients and the messages
//! sent. If a part would get two different images, the protocol is not symmetric.

use super::orbits::{Image, Orbits};
use super::{PERMUTATIONS_MAX, Symmetry};
use crate::hash::{fixed_hash, wide_hash};
use crate::note::Note;
use crate::reads::track_network;
use crate::system::draft::Draft;
use crate::system::known::Fact;
use crate::system::pool::Parts;
use crate::system::recent::Played;
use crate::system::record::describe;
use crate::system::step;
use crate::{Action, Cached, Envelope, Node, Protocol, Request, State, System};
use quorate_machine::NodeId;
use std::collections::HashSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{OnceLock, PoisonError, RwLock};

/// The successors of the first states of a search are all compared with their permutations; those of later states only
/// at an interval. Every turn is mirrored anyway, so this only tests `Protocol::is_dead` and `Protocol::is_consumed`.
const AUDITED_STATES: usize = 2_000;
const AUDIT_INTERVAL: usize = 64;

type Sent<P> = Cached<Envelope<<P as Protocol>::Machine>>;

/// The permutations of a search, and the images of all parts that it has met.
pub(crate) struct Mirror<P: Protocol> {
    symmetry: Symmetry<P::Machine>,
    ids: Vec<NodeId>,
    is_ordered: bool,
    permutations: Vec<Vec<usize>>,
    nodes: Orbits<Node<P::Machine>>,
    envelopes: Orbits<Envelope<P::Machine>>,
    clients: Orbits<P::Clients>,
    /// Hashes of the turns that were mirrored.
    mirrored: RwLock<HashSet<u64, ahash::RandomState>>,
    expanded: AtomicUsize,
    /// The first difference between nodes that were declared interchangeable.
    asymmetry: OnceLock<String>,
}

/// A node that is down does not contain its id, so its label includes its index.
fn node_label<T>(index: usize, node: &Cached<T>) -> u64 {
    fixed_hash(&(index, node.cached_hash()))
}

fn labelled<T>(part: &Cached<T>) -> Image<T> {
    (part.cached_hash(), part.clone())
}

impl<P: Protocol> Mirror<P> {
    /// The mirror of a protocol; `None` if it has no interchangeable nodes.
    pub(crate) fn new(protocol: &P, parts: &Parts<P>) -> Option<Self> {
        let symmetry = protocol.symmetry().split(&|node| protocol.may_crash(node));
        let permutations = symmetry.permutations(protocol.nodes());
        if permutations.len() < 2 {
            return None;
        }
        let products = permutations.iter().map(|first| {
            let products = permutations.iter().filter_map(|second| {
                let product: Vec<usize> = first.iter().map(|index| second[*index]).collect();
                permutations.iter().position(|one| *one == product)
            });
            products.collect()
        });
        let products: Vec<Vec<usize>> = products.collect();
        let mirror = Mirror {
            symmetry,
            ids: protocol.nodes().to_vec(),
            is_ordered: protocol.is_ordered(),
            permutations,
            nodes: Orbits::new(&products),
            envelopes: Orbits::new(&products),
            clients: Orbits::new(&products),
            mirrored: RwLock::default(),
            expanded: AtomicUsize::new(0),
            asymmetry: OnceLock::new(),
        };
        if mirror.record_start(protocol, parts).is_none() {
            mirror.refute(|| "the nodes send different messages when they start".to_owned());
        }
        Some(mirror)
    }

    /// The difference that makes the reduction unusable, if one was found.
    pub(crate) fn asymmetry(&self) -> Option<&str> {
        self.asymmetry.get().map(String::as_str)
    }

    /// The symmetry in words, for reports.
    pub(crate) fn note(&self) -> Note {
        Note::Symmetry {
            groups: self.symmetry.described(),
            permutations: self.permutations.len(),
        }
    }

    fn refute(&self, reason: impl FnOnce() -> String) {
        self.asymmetry.get_or_init(reason);
    }

    /// A hash that a state shares with all its permutations.
    pub(crate) fn orbit(&self, state: &Draft<'_, P>) -> Option<u64> {
        // The rotation keeps the sum from being linear in the hashes of similar values.
        let add =
            |sum: u64, label: u64| sum.wrapping_add(label.wrapping_mul(label.rotate_left(29) | 1));
        let least = self.least_sum(state, add)?;
        Some(fixed_hash(&(least, state.spent, state.is_transient)))
    }

    /// [`Mirror::orbit`] with twice the bits.
    pub(crate) fn wide_orbit(&self, state: &Draft<'_, P>) -> Option<u128> {
        let add = |sum: u128, label: u64| {
            sum.wrapping_add(u128::from(label) * u128::from(label.rotate_left(29) | 1))
        };
        let least = self.least_sum(state, add)?;
        Some(wide_hash(&(least, state.spent, state.is_transient)))
    }

    /// For each permutation, adds the labels of the images of the state's parts, and returns the least of these sums.
    #[inline]
    fn least_sum<S: Copy + Default + Ord>(
        &self,
        state: &Draft<'_, P>,
        add: impl Fn(S, u64) -> S + Copy,
    ) -> Option<S> {
        // Clearing room for all permutations would take longer than summing a few.
        let sums = match self.permutations.len() {
            count @ ..=6 => &mut [S::default(); 6][..count],
            count => &mut [S::default(); PERMUTATIONS_MAX][..count],
        };
        for (index, node) in state.nodes().enumerate() {
            let label = || node_label(index, node);
            self.nodes.add_labels(node, index, label, sums, add)?;
        }
        let (mut link, mut position) = (None, 0_usize);
        for sent in state.network() {
            let label = || sent.cached_hash();
            if !self.is_ordered {
                self.envelopes.add_labels(sent, 0, label, sums, add)?;
                continue;
            }
            // A permutation moves a message to another link, but not to another position in its link.
            let is_same_link = link.replace((sent.from, sent.to)) == Some((sent.from, sent.to));
            position = if is_same_link { position + 1 } else { 0 };
            let add = |sum, label| add(sum, fixed_hash(&(position, label)));
            self.envelopes.add_labels(sent, 0, label, sums, add)?;
        }
        let label = || state.clients.cached_hash();
        self.clients
            .add_labels(state.clients, 0, label, sums, add)?;
        sums.iter().copied().min()
    }

    /// A hash of each known part, with a hash of its images. If two mirrors of a protocol have different images of one
    /// part, the protocol is not symmetric.
    pub(crate) fn digests(&self) -> Vec<(u64, u64)> {
        let mut digests = Vec::new();
        self.nodes.digests(0, &mut digests);
        self.envelopes.digests(1, &mut digests);
        self.clients.digests(2, &mut digests);
        digests
    }

    fn rename(&self, permutation: usize, id: NodeId) -> NodeId {
        let index = self.ids.iter().position(|other| *other == id);
        index.map_or(id, |index| self.ids[self.permutations[permutation][index]])
    }

    /// Makes `image` the permutation of `state`. It must be a copy or another permutation of that state.
    fn permute(&self, permutation: usize, state: &State<P>, image: &mut State<P>) -> Option<()> {
        for (index, node) in state.nodes.iter().enumerate() {
            let node = self.nodes.image(node_label(index, node), permutation)?;
            image.nodes[self.permutations[permutation][index]] = node;
        }
        for (renamed, envelope) in image.network.iter_mut().zip(&state.network) {
            *renamed = self.envelope(permutation, envelope)?;
        }
        crate::system::links::sort(&mut image.network, self.is_ordered);
        image.clients = self
            .clients
            .image(state.clients.cached_hash(), permutation)?;
        Some(())
    }

    fn envelope(&self, permutation: usize, envelope: &Sent<P>) -> Option<Sent<P>> {
        self.envelopes.image(envelope.cached_hash(), permutation)
    }

    fn action(&self, by: usize, action: &Action<P::Machine>) -> Option<Action<P::Machine>> {
        let at = |index: &usize| self.permutations[by][*index];
        let rename = |id| self.rename(by, id);
        Some(match action {
            Action::Request(request) => Action::Request(Request {
                client: request.client,
                node: rename(request.node),
                command: (self.symmetry.commands)(&request.command, &rename),
            }),
            Action::Deliver(envelope) => Action::Deliver(self.envelope(by, envelope)?),
            Action::Duplicate(envelope) => Action::Duplicate(self.envelope(by, envelope)?),
            Action::Lose(envelope) => Action::Lose(self.envelope(by, envelope)?),
            Action::Timeout(node, timer) => {
                Action::Timeout(at(node), (self.symmetry.timers)(timer, &rename))
            }
            Action::Sync(node) => Action::Sync(at(node)),
            Action::Crash(node) => Action::Crash(at(node)),
            Action::Recover(node) => Action::Recover(at(node)),
            Action::LoseDisk(node) => Action::LoseDisk(at(node)),
            Action::Readmit { node, by } => Action::Readmit {
                node: at(node),
                by: at(by),
            },
            Action::Restore { node, from } => Action::Restore {
                node: at(node),
                from: at(from),
            },
        })
    }

    fn record_start(&self, protocol: &P, parts: &Parts<P>) -> Option<()> {
        let (state, sent) = step::start(protocol, parts);
        for index in 0..state.nodes.len() {
            let places = self.permutations.iter().map(|to| to[index]);
            let images = places.map(|place| (&state.nodes[place], &sent[place][..]));
            self.record(index, &Vec::from_iter(images))?;
        }
        let clients = vec![labelled(&state.clients); self.permutations.len()];
        self.clients.record(&clients).then_some(())
    }

    /// Plays a turn under every permutation, unless that was done before, and records the images of its results.
    pub(crate) fn learn(&self, system: &System<P>, before: &State<P>, played: &Played<P>) {
        let key = fixed_hash(&(&played.before, &played.action));
        let mirrored = self.mirrored.read().unwrap_or_else(PoisonError::into_inner);
        if mirrored.contains(&key) && played.action.is_local() {
            return;
        }
        drop(mirrored);
        if self.mirror_turn(system, before, played).is_none() {
            let step = describe(system.protocol(), &played.action);
            self.refute(|| format!("other nodes do not react in the same way to `{step}`"));
            return;
        }
        let mirrored = self.mirrored.write();
        mirrored.unwrap_or_else(PoisonError::into_inner).insert(key);
    }

    fn mirror_turn(&self, system: &System<P>, before: &State<P>, played: &Played<P>) -> Option<()> {
        let mut state = before.clone();
        let others = (1..self.permutations.len()).map(|by| {
            self.permute(by, before, &mut state)?;
            let action = self.action(by, &played.action)?;
            step::play(system.protocol(), &system.parts, &state, &action, &mut ())
        });
        let others: Vec<Played<P>> = others.collect::<Option<_>>()?;
        let all = || std::iter::once(played).chain(&others);
        let images = all().map(|played| (&played.after.0, &played.sent[..]));
        self.record(played.node, &Vec::from_iter(images))?;
        let clients = Vec::from_iter(all().map(|played| labelled(&played.after.1)));
        self.clients.record(&clients).then_some(())
    }

    /// Records the images of the node at `index` and of the messages that it has sent, given for each permutation.
    #[allow(clippy::type_complexity, reason = "a pair of references")]
    fn record(
        &self,
        index: usize,
        images: &[(&Cached<Node<P::Machine>>, &[Sent<P>])],
    ) -> Option<()> {
        let (_, sent) = images[0];
        if images.iter().any(|(_, other)| other.len() != sent.len()) {
            return None;
        }
        // A broadcast goes to its receivers in the order of their ids, so only the order for one receiver is preserved.
        for (position, envelope) in sent.iter().enumerate() {
            let earlier = sent[..position].iter().filter(|one| one.to == envelope.to);
            let earlier = earlier.count();
            let envelopes = images.iter().enumerate().map(|(by, (_, sent))| {
                let to = self.rename(by, envelope.to);
                let mut sent = sent.iter().filter(|one| one.to == to);
                sent.nth(earlier).map(labelled)
            });
            let envelopes: Vec<_> = envelopes.collect::<Option<_>>()?;
            let agrees = self.envelopes.record(&envelopes);
            agrees.then_some(())?;
        }
        let nodes = images.iter().zip(&self.permutations);
        let nodes = nodes.map(|((node, _), to)| (node_label(to[index], node), (*node).clone()));
        let agrees = self.nodes.record(&Vec::from_iter(nodes));
        agrees.then_some(())
    }

    /// Compares an expanded state with its permutations, in everything that reads a whole state. `actions` are the steps
    /// that it offers. The search has evaluated the properties of `state` itself.
    pub(crate) fn audit(
        &self,
        system: &System<P>,
        state: &State<P>,
        actions: &[Action<P::Machine>],
    ) {
        let number = self.expanded.fetch_add(1, Ordering::Relaxed);
        let is_sampled = number < AUDITED_STATES || number.is_multiple_of(AUDIT_INTERVAL);
        if !is_sampled && system.knows(state, Fact::Mirrored) {
            return;
        }
        let compare = || self.compare_steps(system, state, actions, is_sampled);
        let (is_equally_busy, reads_network) = track_network(compare);
        // An overfull state offers only losses, so it says nothing about the steps of its nodes.
        if is_equally_busy && !reads_network && state.network.len() <= system.bounds.in_flight {
            system.learn(state, Fact::Mirrored);
        }
    }

    /// The comparison of [`Mirror::audit`]. Returns whether the same nodes are busy in each permutation, so that any other
    /// network would offer the same deliveries too.
    fn compare_steps(
        &self,
        system: &System<P>,
        state: &State<P>,
        actions: &[Action<P::Machine>],
        is_sampled: bool,
    ) -> bool {
        let outcome = |state: &State<P>, action: &Action<P::Machine>| {
            let (next, _) = system.advance(state, action)?;
            Some((
                self.orbit(&Draft::of(&next)),
                system.exceeded(&next).is_some(),
            ))
        };
        let sample = actions.iter().filter(|_| is_sampled);
        let outcomes: Vec<_> = sample.map(|one| outcome(state, one)).collect();
        let (mut offered, mut is_equally_busy) = (Vec::new(), true);
        self.compare(state, |by, image| {
            if let Some(difference) = Self::reporting(system, image) {
                return Some(difference);
            }
            let is_busy = |node| system.protocol().is_node_busy(node);
            let mut nodes = state.nodes.iter().zip(&self.permutations[by]);
            is_equally_busy &= nodes.all(|(node, to)| is_busy(node) == is_busy(&image.nodes[*to]));
            offered.clear();
            system.bounded_actions(image, &mut offered);
            if offered.len() != actions.len() {
                return Some("the nodes are offered different steps".to_owned());
            }
            let mut numbered = actions.iter().enumerate();
            let (_, action) = numbered.find(|(at, action)| {
                // Only requests and timers depend on the protocol's functions, apart from the number of steps.
                if !is_sampled && !matches!(action, Action::Request(_) | Action::Timeout(..)) {
                    return false;
                }
                let renamed = self.action(by, action).filter(|one| offered.contains(one));
                renamed.is_none_or(|one| is_sampled && outcome(image, &one) != outcomes[*at])
            })?;
            let step = describe(system.protocol(), action);
            Some(format!("other nodes have no step like `{step}`"))
        });
        is_equally_busy
    }

    /// Makes sure that no permutation of `state` decides a property that is still open.
    pub(crate) fn audit_properties(&self, system: &System<P>, state: &State<P>) {
        self.compare(state, |_, image| Self::reporting(system, image));
    }

    /// Makes sure that the permutations of a state beyond the bounds are beyond them too, and violate no invariant.
    pub(crate) fn audit_cut(&self, system: &System<P>, state: &State<P>) {
        self.compare(state, |_, image| {
            let differs = system.exceeded(image).is_none() || system.violates_invariant(image);
            differs.then(|| "a bound or an invariant at a bound tells the nodes apart".to_owned())
        });
    }

    /// Gives up the symmetry if `difference` finds one in a permutation of `state`.
    fn compare(
        &self,
        state: &State<P>,
        mut difference: impl FnMut(usize, &State<P>) -> Option<String>,
    ) {
        let mut image = state.clone();
        let found =
            (1..self.permutations.len()).find_map(|by| match self.permute(by, state, &mut image) {
                Some(()) => difference(by, &image),
                None => Some("a state has no permutation".to_owned()),
            });
        if let Some(reason) = found {
            self.refute(|| reason);
        }
    }

    /// The difference that `image` makes, if it would be a counterexample or an example of a property that is still open.
    fn reporting(system: &System<P>, image: &State<P>) -> Option<String> {
        let name = system.slots[system.decided_slot(image)?].property.name;
        Some(format!("the property `{name}` tells the nodes apart"))
    }
}
