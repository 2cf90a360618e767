//! Any protocol as one type, so that the engines are compiled once.
//!
//! The engines are generic, and compiling them for one more protocol takes longer than most searches do. [`AnyProtocol`]
//! keeps the values of a machine behind pointers, and converts a state back to the protocol's own types whenever one
//! of the protocol's functions reads it. Only a liveness search can be compiled for its protocol, which
//! happens in an optimised build and for [`LivenessSearch::typed`](crate::LivenessSearch::typed).

mod damage;
mod machine;
mod protocol;
mod state;
mod value;

pub(crate) use machine::{AnyMachine, AnyTimer, clone_difference, is_erased_empty};
pub(crate) use protocol::AnyProtocol;
pub(crate) use state::typed;
pub(crate) use value::AnyValue;
