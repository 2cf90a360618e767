//! Since commit 891f8768: the forms of `ReplicaScenario::client`, which encodes the commands that have an encoding.

use crate::anywhere::{Ledger, credit};
use crate::{Failure, ensure};
use quorate::StateMachine;
use quorate::checking::{Protocol, ReplicaScenario};

fn encodes(scenario: ReplicaScenario<Ledger>) -> bool {
    let without = ("commands passed through an encoding", 0);
    !Protocol::bounds(&scenario).own.contains(&without)
}

/// The commands of `S` need not implement `Wire`.
fn without_wire<S: StateMachine + Default>(command: S::Command) -> [ReplicaScenario<S>; 3] {
    [
        ReplicaScenario::new("named state", S::default()).client([command.clone()]),
        ReplicaScenario::<S>::new("named scenario", Default::default()).client([command.clone()]),
        ReplicaScenario::client(ReplicaScenario::new("path", Default::default()), [command]),
    ]
}

pub fn check() -> Result<(), Failure> {
    let command = || credit("anna", 1);
    let named = ReplicaScenario::new("named", Ledger::default()).client([command()]);
    let inferred = ReplicaScenario::new("inferred", Default::default()).client([command()]);
    ensure(
        encodes(named.queries(["anna".to_owned()])) && encodes(inferred),
        "commands pass through their encoding",
    )?;
    ensure(
        without_wire(command()).map(encodes) == [false; 3],
        "the bounds say if commands are not encoded",
    )
}
