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

/// The earlier name of [`mapping`].
pub use self::mapping as grain;
