//! Compares the whole graph of a Rust model with TLC's graph of the specification.
//!
//! Model checking shows that the properties hold of the Rust machine, and TLC shows that they hold of the
//! specification. Neither shows that the two are the same protocol. Here that is checked within bounds, state by state
//! and step by step: TLC writes down the graph of the specification, the model checker's own
//! [`System`](quorate_model::System) runs the machine that runs in production, and through an abstraction function
//!
//! - **every step of Rust is a step of the specification**, one for one and by the action of the same name, or
//!   changes nothing: Rust refines the specification;
//! - **every state and step of the specification that Rust never takes is counted**, by action: if there is none,
//!   the specification allows nothing that Rust does not do, and its graph *is* Rust's.
//!
//! A step that the specification does not allow is a [`Disagreement`]: a shortest path to it, what Rust changes, what
//! the specification's action of that name would change instead, and both states. Either side may be the one that is
//! wrong.
//!
//! # How
//!
//! [`Tlc`] runs TLC with `-dump dot,actionlabels`; [`Graph`] reads the states and steps, line by line, into a
//! [`Pool`] that has every value once. [`compare()`] walks over the Rust model breadth first. Each Rust state
//! is abstracted once, to a [`Value`] of TLA+; equal values have one number in the pool, so that no two states are
//! taken for one because of a hash.
//!
//! The Rust side is a [`Subject`]: each protocol has its own in `verification/protocols`, and says in a [`Compared`]
//! where its specification is. [`mapping`] has the code shared by protocols whose specifications have the machine's step
//! size.
//!
//! # Limits
//!
//! The result holds only within the bounds of the configurations in `specs/*/MC*Refine*.cfg`, which Rust and TLC read
//! from one file. Rust states are told apart by 128 bits of hash, and TLC's by 64. Each abstraction documents what it
//! leaves out.
//!
//! The network is the set of all messages ever sent. The reductions of `quorate check` only omit deliveries, so its runs
//! are a subset of these. Timers are not part of the abstraction, but an extra timer causes a step that the specification
//! lacks, and a missing one shows as a step that Rust never takes. Two Rust states count as one if they differ only in
//! the order or number of promises for the same step.
//!
//! # Comparing another protocol
//!
//! Implement [`Subject`]: a protocol with the same environment as the specification, the name of the action for each
//! step, and the abstraction. `tests/refinement/toy.rs` is a complete subject, and Paxos is an example that uses
//! [`mapping`]. Then register it with the program `quorate-refinement`:
//!
//! 1. In the protocol's `refinement.rs`, define `pub static COMPARED: Compared` with the folder in `specs`, the
//!    configurations that `.ci/release` compares (at least one), and the function `compare`.
//! 2. In its `entry.rs`, set `refinement: Some(&crate::refinement::COMPARED)` if the feature `refinement` is enabled.
//! 3. In its `Cargo.toml`, make that feature enable `dep:quorate-refinement` and `quorate-check/refinement`.
//! 4. In `verification/suite/Cargo.toml`, add `quorate-verify-NAME/refinement` to the feature `refinement`.
//!
//! The module of a configuration is the one in its folder with the longest name that is a prefix of the configuration's
//! name.

mod bounds;
mod compare;
mod difference;
mod graph;
pub mod mapping;
mod parse;
mod pool;
mod report;
mod run;
mod subject;
mod tlc;
mod value;

pub use bounds::{BoundsError, Constants, Definitions, constants};
pub use compare::{CompareError, compare};
pub use difference::{Difference, differences};
pub use graph::{Graph, GraphError, Step};
pub use parse::{ParseError, assignments};
pub use pool::{Pool, ValueId};
pub use report::{ActionCount, Choice, Disagreement, Report, Wrong};
pub use run::{Compared, Failed, RunError, Source, Specified, run};
pub use subject::{Move, Subject};
pub use tlc::{Tlc, TlcError};
pub use value::Value;
