//! Liveness: properties that must eventually be satisfied, and the assumptions that they need.
//!
//! Safety is judged state by state; that something good happens is judged of whole behaviours, which go on for ever. A
//! counterexample is a **lasso**: some steps, and a cycle that goes round for ever (or a state in which nothing happens
//! any more), which satisfies every fairness assumption. [`check_liveness`] looks for one in the whole graph with
//! `quorate-fair`, verifies what it finds by the definitions alone, and draws it as a [`Trace`](crate::Trace) with its
//! cycle marked.
//!
//! A [`Liveness`] belongs to a [`Protocol`] ([`Protocol::liveness`]), whose machine, nodes, clients and bounds are
//! those of the check of safety; a [`Scenario`](crate::Scenario) states it together with its safety properties.
//!
//! # What is assumed
//!
//! Without any assumption nothing need ever happen. The defaults are:
//!
//! | what | fairness | it means |
//! |---|---|---|
//! | deliveries, per link and message | strong | a message sent infinitely often eventually arrives |
//! | timers, per node and timer | weak | a timer fires, unless it is disarmed or armed again first |
//! | syncs, per node | weak | a disk that has something to write writes it |
//! | recoveries, per node | weak | a crashed node restarts, unless it [may stay down](crate::Protocol::nodes_staying_down) |
//! | requests, per client | none | no client has to make a request |
//! | crashes, losses, duplications | – | within the bounds they may happen, and never have to |
//!
//! [`Liveness::fair`] changes it for the classes that a [`Pattern`] names. Messages are lost only as often as
//! [`Liveness::losses`] says, or without limit if [`Liveness::lossy`] names them; an order of arrivals is
//! never assumed. To a node that is down the network keeps the latest message of each kind.
//!
//! # Bounds
//!
//! Runs that leave the [`Bounds`](crate::Bounds), those with more messages in flight included, are cut off:
//! [`LivenessReport::cut`] tells whether there are any. A violation is still real, since an action that leads outside
//! counts as enabled and no cycle is fair because of a bound. Without a violation, a property holds only if the bounds
//! hide no stall: from every state that waits for the goal, fair steps must lead to it within the protocol's own bounds,
//! and those bounds must cut off no step of such a state but a fault, unless the model [assumes](Liveness::assume_within_bounds) that.
//! Otherwise the property is undecided, and its trace leads to such a state.
//!
//! A property is [undecided](crate::Verdict::Undecided) also if it would hold vacuously: if a bound cuts off every
//! step of some kind, if the premise of a *leads to* holds in no state, or if no run reaches the goal within the bounds.
//!
//! # Timing
//!
//! Many protocols promise progress only when time is on their side: no deterministic protocol reaches consensus if it
//! never is (Fischer, Lynch and Paterson, 1985). [`Liveness::timely`] says so in the manner of Dwork, Lynch and
//! Stockmeyer (1988): a timer fires when it is *due*, by a condition on the state such as that no message is in flight,
//! and only a bounded number of times out of time (which it never has to: fairness asks for timers that are due). All
//! those times may be spent at the beginning, so the promise is one for runs that become timely at some unknown moment,
//! whatever state they are in then.
//!
//! # No assumption without a witness
//!
//! Every assumption should be shown to be necessary. [`Liveness::without`] names a property and a replacement
//! assumption; the property must then be violated, and the lasso shows how. An assumption that cannot be dropped on the
//! same graph (timing, the bound on losses or crashes) is a configuration of its own that
//! [`must fail`](Liveness::must_fail).
//!
//! [`Protocol`]: crate::Protocol
//! [`Protocol::fires`]: crate::Protocol::fires
//! [`Protocol::liveness`]: crate::Protocol::liveness

mod check;
mod followed;
mod judge;
mod model;
mod replay;
mod report;
mod watch;

pub use crate::search::check::LivenessError;
pub use crate::system::liveness::{Class, Liveness, Moment, Of, Pattern, digest, is_quiet};
pub use check::{check_liveness, check_liveness_covered};
pub(crate) use check::{decide_any, decide_typed, undecided};
pub use followed::Followed;
pub(crate) use judge::arguments;
pub(crate) use replay::replay;
pub use report::{LivenessFinding, LivenessReport};
pub(crate) use watch::Watch;
