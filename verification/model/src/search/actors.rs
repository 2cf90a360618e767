//! A protocol as a stateright `ActorModel`, on which the searches can run instead of on its [`System`](crate::System).

mod clients;
mod erased;
mod model;
mod step;
mod system;
mod view;

pub(crate) use erased::{IN_FULL, NodeStates, QuorateProtocol};
pub(crate) use model::{Actors, Snapshot, Stepper};
pub use system::{ActorState, ActorSystem};

use crate::note::Note;
use crate::{NO_DEADLOCK_WITHOUT_LOSSES, Verdict};
use stateright::actor::{Envelope, Network};
use stateright::{Model, Path};
use std::hash::Hash;

/// The name of the property that a safety check of the actor model adds, on the protocol's own network: its
/// nodes reach exactly the combinations of machines, disks, timers and unsynced records that those of
/// [`System`](crate::System) reach.
pub const SAME_STATES: &str = "both models reach the same machine and disk states";

/// One of stateright's networks. All of them lose messages. A protocol with ordered links always runs on its own network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ActorNetwork {
    /// Reorders messages, and duplicates as many as [`Bounds::duplications`](crate::Bounds::duplications) allows. This
    /// is the network of [`System`](crate::System).
    #[default]
    Unordered,
    /// Reorders messages, and delivers each any number of times.
    Duplicating,
    /// Keeps the order of the messages from one node to another, and duplicates none.
    Ordered,
}

impl ActorNetwork {
    /// The network on which the actor model of `protocol` behaves as [`System`](crate::System) does.
    pub(crate) fn of<P: crate::Protocol>(protocol: &P) -> Self {
        match (protocol.is_ordered(), protocol.keeps_delivered()) {
            (true, _) => ActorNetwork::Ordered,
            (false, true) => ActorNetwork::Duplicating,
            (false, false) => ActorNetwork::Unordered,
        }
    }

    /// The reason why `verdict` on `property` says nothing about the protocol, if this network is not the protocol's own.
    #[doc(hidden)]
    pub fn objection(self, property: &str, verdict: Verdict) -> Option<String> {
        if property == NO_DEADLOCK_WITHOUT_LOSSES {
            let reason =
                "this network loses or repeats messages without limit; use `--network unordered`";
            return Some(reason.to_owned());
        }
        // Some states can be reached only by reordering or duplicating messages.
        (self == ActorNetwork::Ordered && verdict == Verdict::NotFound).then(|| {
            let property = property.to_owned();
            Note::NotReached { property }.into()
        })
    }

    /// The network's name.
    pub fn text(self) -> &'static str {
        match self {
            ActorNetwork::Unordered => "unordered",
            ActorNetwork::Duplicating => "duplicating",
            ActorNetwork::Ordered => "ordered",
        }
    }
}

/// Every message in a network, with repetitions. In stateright 0.31, `Network::iter_all` returns a repeated message once
/// too often, and never ends on an ordered network.
pub(crate) fn envelopes<T: Eq + Hash>(network: &Network<T>) -> Vec<Envelope<&T>> {
    fn borrowed<T>(Envelope { src, dst, msg }: &Envelope<T>) -> Envelope<&T> {
        let (src, dst) = (*src, *dst);
        Envelope { src, dst, msg }
    }
    match network {
        Network::UnorderedDuplicating(set, _) => set.iter().map(borrowed).collect(),
        Network::UnorderedNonDuplicating(counts) => (counts.iter())
            .flat_map(|(sent, count)| std::iter::repeat_n(borrowed(sent), *count))
            .collect(),
        Network::Ordered(links) => (links.iter())
            .flat_map(|(&(src, dst), queue)| {
                queue.iter().map(move |msg| Envelope { src, dst, msg })
            })
            .collect(),
    }
}

/// Builds a path from its steps and its last state. stateright builds paths only by following a model.
fn path_of<S: Clone + PartialEq, A: Clone + PartialEq>(
    steps: Vec<(S, A)>,
    last: S,
) -> Option<Path<S, A>> {
    struct Replay<S, A> {
        states: Vec<S>,
        actions: Vec<A>,
        taken: std::cell::Cell<usize>,
    }

    impl<S: Clone, A: Clone> Model for Replay<S, A> {
        type State = S;
        type Action = A;

        fn init_states(&self) -> Vec<S> {
            self.states[..1].to_vec()
        }

        fn actions(&self, _: &S, actions: &mut Vec<A>) {
            actions.extend(self.actions.get(self.taken.get()).cloned());
        }

        fn next_state(&self, _: &S, _: A) -> Option<S> {
            self.taken.set(self.taken.get() + 1);
            self.states.get(self.taken.get()).cloned()
        }
    }

    let (mut states, actions): (Vec<S>, Vec<A>) = steps.into_iter().unzip();
    states.push(last);
    let replay = Replay {
        states,
        actions,
        taken: 0.into(),
    };
    Path::from_actions(&replay, replay.states[0].clone(), &replay.actions)
}
