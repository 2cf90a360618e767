//! Since commit b7c4ae11: linearizability of an object that can be hashed, and a replay that violates another property.

use crate::{Failure, ensure};
use quorate::NodeId;
use quorate::checking::model::replay;
use quorate::checking::{Counterexample, Options, Scenario, Verdict};
use quorate::protocol::{Effects, Event, Machine};
use std::mem::replace;

const LINEARIZABLE: &str = "the cell is linearizable";

/// Answers each value with the previous one. The nodes do not share their values.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Cell(u8);

impl Machine for Cell {
    type Config = ();
    type Command = u8;
    type Message = ();
    type Timer = ();
    type Record = u8;
    type Durable = u8;
    type Output = u8;

    fn apply(disk: &mut u8, value: &u8) {
        *disk = *value;
    }

    fn start((): &(), disk: &u8, _: &mut Effects<Self>) -> Self {
        Cell(*disk)
    }

    fn step(&mut self, (): &(), event: Event<Self>, fx: &mut Effects<Self>) {
        if let Event::Command(value) = event {
            fx.persist(value);
            fx.output(replace(&mut self.0, value));
        }
    }

    fn backed(_: NodeId, (): &(), _: &u8) -> bool {
        true
    }
}

fn cells(nodes: u32) -> Scenario<Cell> {
    let scenario = Scenario::<Cell>::new("cells", nodes, |_, _| ()).client([1, 2]);
    scenario.always_because(LINEARIZABLE, |state| {
        let swap = |cell: &mut u8, value: &u8| replace(cell, *value);
        let history = state.clients();
        let result = history.check_linearizable_hashed(0, swap, |_, _| true);
        result.map_err(|error| error.to_string())
    })
}

pub fn check() -> Result<(), Failure> {
    for (nodes, expected) in [(1, Verdict::Holds), (2, Verdict::Violated)] {
        let report = quorate::checking::check(cells(nodes), Options::default())?;
        ensure(
            report.property(LINEARIZABLE).map(|it| it.verdict) == Some(expected),
            "one cell is linearizable, and two are not",
        )?;
    }
    let kept: Counterexample =
        format!("configuration: cells\nviolates: {LINEARIZABLE}\nclient 0 asks n1: 1").parse()?;
    let fixed = replay(cells(1), &kept)?;
    ensure(
        fixed.passed() && fixed.violated_instead().is_none(),
        "a replay passes",
    )?;
    let empty = cells(1).always("the cell is empty", |state| {
        state.machines().all(|cell| cell.0 == 0)
    });
    let other = replay(empty, &kept)?;
    ensure(
        !other.passed() && other.violated_instead() == Some("the cell is empty"),
        "a replay names another violated property",
    )
}
