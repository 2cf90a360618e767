//! The properties of a model that a run can leave unevaluated: deadlocks, examples, and those with a premise.

use super::SimulatedModel;
use quorate_model::{Expectation, NO_DEADLOCK, Property, Protocol, State};
use quorate_simulator::{Counts, Goal, GoalKind, Violation};

/// The properties about deadlocks. They need the whole network, which a run knows only while that is empty.
pub(super) struct Deadlocks<P: Protocol> {
    /// Each with whether it was evaluated.
    properties: Vec<(Property<P>, bool)>,
    /// Whether a disk was lost or damaged.
    pub(super) has_disk_fault: bool,
}

impl<P: Protocol> Deadlocks<P> {
    pub(super) fn new(properties: Vec<Property<P>>) -> Self {
        Deadlocks {
            properties: properties.into_iter().map(|one| (one, false)).collect(),
            has_disk_fault: false,
        }
    }

    /// Evaluates the properties in a state with nothing in flight. A protocol may stop after more faults than its model
    /// has, so a run with more is not judged.
    pub(super) fn evaluate(
        &mut self,
        state: &State<P>,
        protocol: &P,
        counts: &Counts,
    ) -> Result<(), Violation> {
        if self.properties.is_empty() || self.has_disk_fault {
            return Ok(());
        }
        let bounds = protocol.resolved_bounds();
        if counts.crashes > bounds.crashes.into()
            || counts.duplicated + counts.replayed > bounds.duplications.into()
        {
            return Ok(());
        }
        // A crash loses the messages in the node's inbox.
        let has_losses = counts.lost + counts.cut + counts.undelivered + counts.crashes > 0;
        let is_lossy = !protocol.is_ordered() || protocol.loses_messages();
        let mut state = state.clone();
        state.network_mut().clear();
        for (property, is_evaluated) in &mut self.properties {
            if !has_losses || (is_lossy && property.name() == NO_DEADLOCK) {
                *is_evaluated = true;
                if let Some(reason) = property.reason(&state, protocol) {
                    return Err(Violation::new(property.name(), reason));
                }
            }
        }
        Ok(())
    }
}

pub(super) fn goals<P: Protocol>(run: &SimulatedModel<P>) -> Vec<Goal> {
    let mut goals = Vec::new();
    let mut add = |property: &str, kind, is_reached| {
        goals.push(Goal {
            property: property.to_owned(),
            kind,
            is_reached,
        });
    };
    for (property, is_reached) in run.properties.iter().zip(&run.reached) {
        match property.expectation() {
            Expectation::Always => add(property.name(), GoalKind::Premise, *is_reached),
            Expectation::Sometimes => add(property.name(), GoalKind::Example, *is_reached),
        }
    }
    for (property, is_evaluated) in &run.deadlocks.properties {
        add(property.name(), GoalKind::Rest, *is_evaluated);
    }
    for (name, has_occurred) in run.promises.causes() {
        add(name, GoalKind::Cause, has_occurred);
    }
    goals
}
