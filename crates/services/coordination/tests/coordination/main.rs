//! Tests of single modules of the library. The recipes are tested with running members.

// A failed `unwrap` in a helper fails the test, as it should.
#![allow(clippy::unwrap_used)]

#[cfg(feature = "worker")]
mod caller;
#[cfg(feature = "program")]
mod groups;
mod pending;
#[cfg(feature = "worker")]
mod request;
mod retries;
mod session;
mod slots;
#[cfg(feature = "worker")]
mod steps;
