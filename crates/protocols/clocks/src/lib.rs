//! Logical clocks: what happened before what, without asking what time it is.
//!
//! Of two events of a distributed system the first *happens before* the second if one process saw both in that order,
//! if the second is the receipt of a message whose sending is the first, or by any chain of these. Events of which
//! neither happens before the other are *concurrent*: nothing in the system could have carried information from one to
//! the other (Lamport 1978).
//!
//! | clock | what it says of two events | what it costs |
//! |---|---|---|
//! | [`LamportClock`] | the one that happens before has the smaller number | one number |
//! | [`HybridClock`] | the same, and when it was, within a limit | one number, and physical time within the limit |
//! | [`VectorClock`] | exactly whether one happens before the other | a count for each process |
//! | [`DottedVersion`] | the same of two writes of a store, however many clients it has | a count for each replica |
//!
//! [`offset`] is about physical clocks: how far this machine's is off, from what time servers say.
//!
//! # Numbers from outside
//!
//! A clock that learns from messages is as good as the messages. An implausibly large count ([`COUNT_MAX`]) and a time
//! too far in the future ([`HybridClock`]) are refused, and the clock stays as it was. So a peer that is mistaken can
//! neither stop a clock at the end of its numbers nor drag it along.
//!
//! The crate depends on the standard library alone, reads no clock and does no I/O: physical time is an
//! argument.
//!
//! # What is checked
//!
//! Clocks have no state space to explore, so property tests compare them with their definitions:
//!
//! - Vector clocks report exactly the happens-before relation of random executions, in which messages arrive late, twice
//!   or never. Lamport and hybrid clocks respect that relation, and (Lamport time, process) is a total order.
//! - A hybrid clock never goes back, is never behind physical time, and is never ahead of it by more than its limit,
//!   whatever physical clocks and peers report. Its timestamp is the greatest physical time among the events that
//!   happened before (theorem 3 of Kulkarni et al.).
//! - The siblings in a store are exactly the values that no write has overwritten.
//! - If the error bounds of most time servers contain the true time, so do those of the estimate, whatever the others
//!   report.
//!
//! These tests must detect the patches in `mutants`. `quorate check known-bad-designs` also refutes a hybrid clock that
//! resets its counter, and a comparison that treats concurrent clocks as equal.

mod causality;
mod dotted;
mod hybrid;
mod lamport;
pub mod offset;
mod vector;

pub use causality::Causality;
pub use dotted::{Dot, DottedVersion, InvalidSiblings, Siblings};
pub use hybrid::{HybridClock, HybridClockError, HybridTime};
pub use lamport::{ImplausibleTime, LamportClock};
pub use vector::{COUNT_MAX, InvalidClock, VectorClock, compare_entries};
