//! Safety proofs for any number of nodes.
//!
//! A protocol's [`Rules`] are a transition system in many-sorted first-order logic: relations, actions with guards and
//! updates, and invariants. The same formulas have two uses:
//!
//! - [`prove()`] asks the SMT solver z3 whether the invariants hold at the start and after every action. Sorts have no
//!   size, so the result holds for any number of nodes, terms or entries.
//! - An [`Execution`] evaluates the guards and updates on concrete values, to check that real code follows the rules.
//!
//! The rules are proved, and code is tested against the rules. Nothing here proves code.
//!
//! [`Rules::validate`] refuses rules whose guards read the state of other nodes, and rules outside the decidable
//! fragment "stratified EPR" (Padon, Losa, Sagiv and Shoham, "Paxos Made EPR", 2017).
//!
//! The manual has a tutorial, `docs/verification/proving.md`.

#![warn(missing_docs)]

mod circuit;
#[doc(hidden)]
pub mod concrete;
mod counterexample;
mod execution;
mod finding;
mod finite;
mod formula;
mod fragment;
mod logs;
mod prove;
mod reach;
mod rules;
mod smt;
mod solver;
mod sorts;
#[cfg(test)]
mod tests;
mod vacuity;
mod validate;

pub use counterexample::Example;
pub use execution::{Execution, Interpretation, Refusal};
pub use finding::{Claim, Finding, Proof, Verdict};
pub use formula::{Expr, Formula, Sort, all, equal, exists, implies};
pub use logs::{Logs, Relation};
pub use prove::prove;
pub use rules::{Action, Rules};
pub use solver::{Solver, SolverError};
pub use sorts::{Meaning, Role};
pub use validate::RulesError;

// The tests compile the source of the built-in rules, which uses this name.
#[cfg(test)]
extern crate self as quorate_proof;
