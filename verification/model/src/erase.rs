//! Type erasure: every protocol becomes one type, so that the engines are compiled once.

pub(crate) mod any;
pub(crate) mod erased;
pub(crate) mod typed;
