//! When a sealer's round may begin.

use quorate_assembly::Millis;
use quorate_collector::internals::Pace;
use std::time::Duration;

#[test]
fn one_round_begins_in_each_interval_unless_there_is_a_backlog() {
    for (quiet_ms, interval_ms) in [(120, 10), (3_000, 250), (60_000, 250)] {
        let pace = Pace::new(Duration::from_millis(quiet_ms));
        assert_eq!(pace.claim(Millis(7)), Ok(()));
        let rest = Duration::from_millis(interval_ms - 1);
        assert_eq!(pace.claim(Millis(8)), Err(rest));
        assert_eq!(pace.claim(Millis(7 + interval_ms)), Ok(()));
        pace.hurry();
        assert_eq!(pace.claim(Millis(7 + interval_ms)), Ok(()));
    }
}
