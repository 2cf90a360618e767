//! The check that outputs leave a node in the order in which its turns have made them.

use crate::Protocol;
use quorate_machine::{Gate, Machine, Promise};

/// The reason for which a turn fails if an [ordered output](Protocol::orders_output) overtakes another one.
pub const OUTPUT_ORDER: &str = "outputs leave in the order of their steps";

type Output<P> = <<P as Protocol>::Machine as Machine>::Output;

/// Checks a turn that has changed a node's gate from `before` to `after`, and has released the ordered outputs `released`.
///
/// The order and the repetitions within `released` are ignored, because the network of an actor model forgets them.
pub(crate) fn check_order<P: Protocol>(
    protocol: &P,
    before: &Gate<P::Machine>,
    released: &[Output<P>],
    after: &Gate<P::Machine>,
) -> Result<(), &'static str> {
    let waited = waiting(protocol, before);
    if waited.is_empty() {
        return Ok(());
    }
    let waits = waiting(protocol, after);
    // The oldest outputs have left and the others are still first in the gate. A new one may leave only after all of them.
    let is_in_order = (0..=waited.len()).any(|count| {
        let (left, stayed) = waited.split_at(count);
        waits.starts_with(stayed)
            && left.iter().all(|output| released.contains(output))
            && (stayed.is_empty() || released.iter().all(|output| left.contains(&output)))
    });
    if is_in_order {
        Ok(())
    } else {
        Err(OUTPUT_ORDER)
    }
}

fn waiting<'a, P: Protocol>(protocol: &P, gate: &'a Gate<P::Machine>) -> Vec<&'a Output<P>> {
    let outputs = gate.waiting().filter_map(|promise| match promise {
        Promise::Output(output) if protocol.orders_output(output) => Some(output),
        _ => None,
    });
    outputs.collect()
}
