//! Since commit e82b0145: checks for deadlock, in a plain model and in a protocol.

use super::{Counting, Peterson};
use crate::{Failure, ensure};
use quorate_lite::checking::{Checks, ModelScenario, Options, Scenario, Settings, passed};

pub fn check() -> Result<(), Failure> {
    let lock = ModelScenario::new("two threads", Peterson { yields: true });
    let checks = Checks::new("peterson").model(lock.no_deadlock(|_, _| false));
    ensure(
        passed(&checks.run_all(&Settings::default())),
        "one thread can always continue",
    )?;

    let counting = || Scenario::<Counting>::new("counting", 2, |_, _| ()).client([()]);
    let options = || Options {
        threads: 1,
        ..Options::default()
    };
    let stops_anywhere = counting().no_deadlock(|_| true);
    let needs_both = counting().no_deadlock(|state| state.machines().any(|it| it.highest == 2));
    ensure(
        quorate_lite::checking::check(stops_anywhere, options())?.passed()
            && !quorate_lite::checking::check(needs_both, options())?.passed(),
        "a message that is never sent again causes a deadlock",
    )
}
