//! The model checker, the simulator, the prover, and their command line.
//!
//! A [`Scenario`] checks a [protocol](crate::protocol), a [`ReplicaScenario`] a [state machine](crate::StateMachine), and an
//! [`ActorScenario`] a stateright actor. [`check_in_test`] runs one in a test, and [`command_line`] makes a program of it.

pub use crate::scenario::{Answer, Answers, Callers, ReplicaScenario};
pub use quorate_lite::checking::*;
