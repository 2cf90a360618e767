//! Tests of groups of three members: random executions, golden scripts, and a sender that ignores its window.

mod flood;
mod golden;
mod group;
mod random;
