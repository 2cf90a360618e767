//! Adapters between Quorate's [`Machine`](quorate_machine::Machine) and stateright's
//! [`Actor`](stateright::actor::Actor), in both directions.
//!
//! | you have | use | you get |
//! |---|---|---|
//! | an actor | [`FromActor`] | a machine, for Quorate's checkers, its simulator and its nodes |
//! | a machine | [`AsActor`] | an actor, for an `ActorModel` of your own |
//! | a machine and client actors | [`Participant`] | one actor type for both, as an `ActorModel` requires |
//!
//! The crate does not depend on Quorate's model checker, so a program that only runs an actor does not build it.
//! `quorate-model` uses these adapters to convert whole models: see `ActorScenario` and `ActorSystem` there.
//!
//! `ActorModel` does not suit protocols with a disk as it is, so the adapters make up for these properties:
//!
//! | `ActorModel` | the adapter |
//! |---|---|
//! | makes `save` atomic with the sends of its handler, so no crash can fall between them | keeps unsynced records in the actor's state, and saves them when a timer fires |
//! | hashes timer sets without their lengths, so distinct states collide | keeps a copy of the timers in the actor's state |
//! | bounds simultaneous crashes, not their total | counts crashes beside the model's state |
//! | keeps the volatile state of crashed actors | replaces it |
//! | gives an actor only its own state, whereas clients and bounds read the whole one | chooses requests and filters actions around the model |

#![warn(missing_docs)]

mod as_actor;
mod from_actor;
mod message;
mod observed;
mod participant;
#[cfg(feature = "wire")]
mod wire;

pub use as_actor::{AsActor, NodeState, NodeTimer, RunningNode};
pub use from_actor::{
    ActorConfig, ActorTimer, ClientMessage, FromActor, PeerMessage, Saved, SharedActor,
};
pub use message::NodeMessage;
pub use observed::{Observed, Traffic};
pub use participant::{Participant, Role};

/// Returns the message of a caught panic.
#[doc(hidden)]
pub fn panic_text(payload: &(dyn std::any::Any + Send)) -> String {
    let text = payload.downcast_ref::<&str>().copied();
    let text = text.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("without a message").to_owned()
}

/// Hashes with fixed seeds, so that an order derived from the result is the same in every run.
fn fixed_hash<T: std::hash::Hash + ?Sized>(value: &T) -> u64 {
    ahash::RandomState::with_seeds(1, 2, 3, 4).hash_one(value)
}
