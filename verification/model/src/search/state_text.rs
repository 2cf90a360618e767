//! The summary of a state that both explorers show, ours and stateright's: a line for each node, and the properties.

use crate::text::fields;
use crate::{Action, Expectation, Node, Protocol, State, System};
use serde::Serialize;

/// A property in one state.
#[derive(Serialize)]
pub(crate) struct Judged {
    pub(crate) name: String,
    pub(crate) expectation: Expectation,
    /// Whether its condition is true here.
    pub(crate) holds: bool,
    /// Why it is false, if the property says so.
    pub(crate) reason: Option<String>,
}

/// The name of the first invariant among `properties` that is violated, with the reason.
pub(crate) fn violation(properties: &[Judged]) -> Option<String> {
    let mut always = properties
        .iter()
        .filter(|property| property.expectation == Expectation::Always);
    let violated = always.find(|property| !property.holds)?;
    Some(match &violated.reason {
        Some(reason) => format!("Violated: “{}”. {reason}", violated.name),
        None => format!("Violated: “{}”", violated.name),
    })
}

impl<P: Protocol> System<P> {
    /// Evaluates all properties in `state`.
    pub(crate) fn judged(&self, state: &State<P>) -> Vec<Judged> {
        let properties = self.slots.iter().map(|slot| &slot.property);
        let judged = properties.map(|property| Judged {
            name: property.name.to_owned(),
            expectation: property.expectation,
            holds: property.holds(state, self.protocol()),
            reason: self.reason(property.name(), state),
        });
        judged.collect()
    }

    /// The node at `index` in one line.
    pub(crate) fn line(&self, index: usize, state: &State<P>) -> String {
        let display_machine = |machine| {
            let machine_line = self.protocol().display_machine(machine);
            match self.protocol().application(machine) {
                Some(state) => format!("{state} · {machine_line}"),
                None => machine_line,
            }
        };
        let recovered;
        match &*state.nodes[index] {
            Node::Up(up) => {
                let machine = display_machine(&up.machine);
                match up.unsynced.iter().map(Vec::len).sum() {
                    0 => machine,
                    1 => format!("{machine} · 1 record not durable"),
                    records => format!("{machine} · {records} records not durable"),
                }
            }
            Node::Down { durable } => {
                recovered = self.recovered(index, state);
                match &recovered {
                    Some(machine) => format!("down, recovers as: {}", display_machine(machine)),
                    None => format!("down, its disk: {}", fields(&format!("{durable:?}"))),
                }
            }
            Node::Lost { durable, .. } => {
                format!(
                    "has lost its disk, and has learned: {}",
                    fields(&format!("{durable:?}"))
                )
            }
            Node::Failed { reason, .. } => format!("broke a rule: {reason}"),
        }
    }

    /// The machine with which a node that is down would recover.
    pub(crate) fn recovered(&self, index: usize, state: &State<P>) -> Option<P::Machine> {
        let next = self.successor(state, &Action::Recover(index))?;
        next.nodes[index].machine().cloned()
    }
}
