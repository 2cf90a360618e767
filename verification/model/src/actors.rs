//! Conversions between a [`Protocol`](crate::Protocol) and stateright's `ActorModel`, in both directions.
//!
//! - [`ActorSystem`] runs any protocol in an `ActorModel`. It is a second implementation of the network, the timers,
//!   crashes and storage, so it cross-checks [`System`](crate::System).
//! - [`ActorScenario`] turns an `ActorModel` into a protocol, for Quorate's engines.

mod explore;
mod scenario;

pub use crate::search::actors::{ActorNetwork, ActorState, ActorSystem, SAME_STATES};
#[doc(hidden)]
pub use crate::system::actor_obstacle::ActorObstacle;
pub use explore::explore_in_stateright;
#[doc(hidden)]
pub use explore::explore_in_stateright_as;
pub use scenario::{ActorHistory, ActorScenario, ActorScenarioError, ModelActor, ModelHistory};
