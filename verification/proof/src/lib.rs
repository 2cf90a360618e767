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
//! The manual has a tutorial, `docs/checker/proving.md`.
//!
//! # Writing rules
//!
//! Formulas are built with `!`, `&`, `|`, `implies`, `equal`, `all([x], a)` and `exists([x], a)`.
//!
//! | you need | use |
//! |---|---|
//! | one value for each node, such as its term | `Rules::register` and `Action::set` |
//! | ordered terms or ballots | `Rules::total_order` |
//! | logs, without indices | `Rules::logs`, as in `verification/rules/src/zab.rs` |
//! | several kinds of quorum, as in Flexible Paxos | `Rules::quorum_kind` for each, and `Rules::intersect` for each pair that shares a node |
//! | several kinds of node | `Rules::nodes` for each |
//! | a message without a sender | `Rules::anonymous_message` |
//! | facts that never change | `Rules::fixed`, `constant`, `function` and `axiom` |
//! | a fact that only invariants read | `Rules::history` |
//! | a guard that safety does not need | `Action::unneeded_guard` |
//!
//! `insert` adds one fact, so a step cannot send a set, such as all votes of a node. Send a summary instead, as `reported`
//! does in `verification/rules/src/paxos.rs`.
//!
//! # Verdicts
//!
//! The proof is an induction. Each *obligation* gets a z3 process of its own, and passes only if z3 answers `unsat` and
//! exits normally. After `unknown`, z3 gets up to four more attempts with other options and random seeds.
//!
//! | verdict | meaning |
//! |---|---|
//! | proved | All obligations of all invariants have passed, and the proof is not vacuous. |
//! | failed | The report has a smallest state and the step that breaks the invariant. The state need not be reachable. |
//! | undecided | z3 answered `unknown`, crashed or reached a limit; a signal arrived; no run within the limit on rounds reaches an action or a premise; or the claim depends on one that is not proved. |
//!
//! # No vacuous proofs
//!
//! | a proof could pass because | check |
//! |---|---|
//! | the axioms contradict each other, or allow only one node | They must allow two values of every sort at once, seven nodes, seven values of each ordered sort, and two quorums of `Rules::quorums` with different members. Fewer than seven pass only if each has a constant, and the verdict then states a limit on nodes. |
//! | an action never happens | A run from the start must take every action. |
//! | a property cannot fail | It must be false in some state that uses only the relations that actions insert. |
//! | a premise is never true | A run must reach the premise of each `implies` in a property, and `a` and `b` of `!(a & b)` if they are facts. |
//! | a guard knows what no node can know | A guard may read only its own node's state, and messages that were sent. |
//! | the invariants say too little | The proof must fail without each guard. A guard that is marked as not needed is left out of the proof. |
//!
//! A property counts as proved only if the first four checks pass. They accept rules that are narrower than intended,
//! such as an axiom that lets one node own all ballots, or a guard with `&` in place of `implies`. A guard that seems not
//! to be needed is often the only sign of that; a link to the code finds it if its model is large enough. No check finds
//! a property that is weaker than intended. A guard counts as needed if any invariant needs it, even one that no property
//! uses.
//!
//! **Runs.** In one *round*, every node may take every action once. The search begins with one round and three values of
//! each sort, and by default grows to 8 rounds with four nodes and six other values. If the axioms allow it, a run has at
//! least three nodes, and every quorum of `Rules::quorums` or `Rules::intersect` has at least two members. An action that
//! needs a quorum of a single node is therefore undecided; declare such quorums by `Rules::quorum_kind` and an axiom.
//!
//! **Nodes.** The first parameter of an action is the node that takes it. If a term could take actions, "no node has won
//! this term" would be a legal guard. So once the rules use `Rules::nodes`, only the sorts that it declares and the
//! members of quorums may act. Without it, `prove` refuses actions of quorums and logs, of sorts with names such as
//! `Term` or `Ballot`, and of any sort while the sort `Node` or the members of quorums take no action.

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
