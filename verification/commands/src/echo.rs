//! A machine small enough for the tests of every command.

use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, Scenario};

/// Answers every command with it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Echo;

impl Machine for Echo {
    type Config = ();
    type Command = u8;
    type Message = ();
    type Timer = ();
    type Record = ();
    type Durable = ();
    type Output = u8;
    fn apply(_: &mut (), (): &()) {}
    fn start(_: &(), (): &(), _: &mut Effects<Self>) -> Self {
        Echo
    }
    fn step(&mut self, _: &(), event: Event<Self>, fx: &mut Effects<Self>) {
        if let Event::Command(word) = event {
            fx.output(word);
        }
    }
    fn backed(_: NodeId, (): &(), (): &()) -> bool {
        true
    }
}

/// One node that does not crash, and one client.
pub(crate) fn echo(name: &str) -> Scenario<Echo> {
    let bounds = Bounds {
        crashes: 0,
        duplications: 0,
        ..Bounds::default()
    };
    Scenario::new(name, 1, |_, _| ()).bounds(bounds).client([7])
}
