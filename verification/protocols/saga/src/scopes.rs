//! The bounds within which sagas are checked, and their properties.

use crate::Role;
use crate::system::{MakeRoom, Node, coordinator};
use quorate_machine::NodeId;
use quorate_model::{Bounds, Scenario, Scope, State};
use quorate_saga::{End, Part, Saga};

/// The configurations of a scope.
pub fn scope(scope: Scope) -> Vec<Scenario<Node>> {
    let quick = [
        saga("steps that are all done", 2, None, bounds()),
        saga("a step that is refused", 2, Some(1), bounds()),
    ];
    let ci = [
        saga("a step that is refused, and a crash", 2, Some(1), a_crash()),
        saga("three steps", 3, Some(2), bounds()),
        saga(
            "a refusal and a duplicate",
            2,
            Some(1),
            Bounds {
                duplications: 1,
                ..bounds()
            },
        ),
    ];
    match scope {
        Scope::Quick => quick.into(),
        Scope::Ci => quick.into_iter().chain(ci).collect(),
        Scope::Deep => vec![saga("three steps, and a crash", 3, Some(2), a_crash())],
    }
}

fn bounds() -> Bounds {
    Bounds {
        in_flight: 4,
        unsynced: 1,
        crashes: 0,
        duplications: 0,
        ..Bounds::default()
    }
}

fn a_crash() -> Bounds {
    Bounds {
        crashes: 1,
        ..bounds()
    }
}

/// A saga of so many steps. The participant of one of them refuses it, until a client makes room at any moment.
pub(crate) fn saga(
    name: &'static str,
    steps: u32,
    refused: Option<u32>,
    bounds: Bounds,
) -> Scenario<Node> {
    let role = move |id: NodeId, _: &[NodeId]| match id == coordinator() {
        true => Role::Coordinator { steps },
        false => Role::Participant {
            refuses: refused == Some(id.0 - 2),
        },
    };
    let scenario = Scenario::<Node>::new(name, steps + 1, role)
        .losses(0)
        .bounds(bounds)
        .always_because(
            "all steps have an effect in the end, or none has",
            move |state| match progress(state) {
                Some((saga, parts)) if parts.len() == steps as usize => saga.check(&parts),
                _ => Ok(()),
            },
        )
        .always("no step takes effect twice", |state| {
            state.machines().all(|node: &Node| node.kept.effects <= 1)
        })
        .always(
            "a compensation takes effect at most once, and only after its step",
            |state| {
                state
                    .machines()
                    .all(|node: &Node| node.kept.compensations <= node.kept.effects)
            },
        )
        .always("steps are compensated in reverse order", |state| {
            let parts = state.machines().map(|node: &Node| node.kept.part);
            !parts
                .skip_while(|part| *part != Part::Undone)
                .any(Part::is_done)
        })
        .leads_to(
            "every saga ends",
            |_| true,
            |state| state.clients().outputs().next().is_some(),
        );
    let Some(step) = refused else {
        return scenario.sometimes("all steps are done", |state| has_ended(state, End::Done));
    };
    scenario
        .client_fn(move |me, node| {
            (node.0 == step + 2 && me.request().is_none()).then_some(MakeRoom)
        })
        .sometimes("all steps are undone", |state| {
            has_ended(state, End::Undone)
        })
        .sometimes("a failed compensation is retried", |state| {
            state
                .machines()
                .any(|node: &Node| node.compensation_failed && node.kept.compensations > 0)
        })
        .sometimes("a step is undone that has never been done", move |state| {
            let mut parts = state.machines().skip(1);
            parts.any(|node: &Node| node.kept.part == Part::Undone && node.kept.effects == 0)
        })
}

fn has_ended(state: &State<Scenario<Node>>, end: End) -> bool {
    state.clients().outputs().any(|told| *told == end)
}

/// The saga, and the steps of participants that run.
fn progress(state: &State<Scenario<Node>>) -> Option<(Saga, Vec<Part>)> {
    let mut nodes = state.nodes().map(|node| node.machine());
    let saga = nodes.next()??.kept.saga?;
    Some((saga, nodes.flatten().map(|node| node.kept.part).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::{Options, check_liveness};

    #[test]
    fn every_saga_ends() {
        let model = saga("one step", 1, Some(0), bounds()).copies(1);
        let report = check_liveness(model, Options::default()).unwrap();
        assert!(report.passed(), "{report:?}");
    }
}
