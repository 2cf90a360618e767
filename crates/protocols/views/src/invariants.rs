//! Invariants of a node, which hold after every step.

use crate::{Config, Views};
use quorate_machine::Machine;

/// Checks the invariants of a single node.
///
/// # Errors
///
/// The invariant that does not hold.
pub fn node<M: Machine>(config: &Config<M>, node: &Views<M>) -> Result<(), &'static str> {
    if node.machine().is_some() != node.view().has(config.id) {
        return Err("a node runs the protocol if it is a member");
    }
    let Some(next) = node.next() else {
        return Ok(());
    };
    if next.number <= node.view().number {
        return Err("the next view is a later one");
    }
    match next.has(config.id) {
        true => Ok(()),
        false => Err("a node enters views of which it is a member"),
    }
}

/// Checks the invariants between a node's states before and after a step.
///
/// # Errors
///
/// The invariant that does not hold.
pub fn step<M: Machine>(before: &Views<M>, after: &Views<M>) -> Result<(), &'static str> {
    if after.view().number < before.view().number {
        return Err("views do not go back");
    }
    let stopped = before.next().is_some() && after.view() == before.view();
    if stopped && after.machine() != before.machine() {
        return Err("a node that has stopped for a view change keeps its protocol state unchanged");
    }
    match stopped && after.next().is_none() {
        true => Err("a node that has stopped for a view change does not resume in the old view"),
        false => Ok(()),
    }
}
