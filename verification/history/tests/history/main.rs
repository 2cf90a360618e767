//! Tests of the public interface.

#![allow(clippy::unwrap_used, reason = "the helpers of tests may panic")]

mod damage;
mod formats;
mod large;
mod levels;
mod published;
mod readings;
