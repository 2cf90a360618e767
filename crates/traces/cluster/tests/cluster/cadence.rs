//! The beat of periodic work.

use quorate_cluster::internals::{BEAT, Cadence, IDLE_AFTER, IDLE_BEAT};
use tokio::time::{Instant, sleep};

#[tokio::test(start_paused = true)]
async fn the_beat_is_slow_from_a_long_rest_until_the_next_activity() {
    let (cadence, origin) = (Cadence::new(), Instant::now());
    let beat = async || {
        let begun = Instant::now();
        cadence.note(false);
        cadence.next(BEAT).await;
        begun.elapsed()
    };
    while origin.elapsed() < IDLE_AFTER {
        assert_eq!(beat().await, BEAT);
    }
    assert_eq!(beat().await, IDLE_BEAT);
    let interrupt = async {
        sleep(2 * BEAT).await;
        cadence.note_activity();
    };
    assert_eq!(tokio::join!(beat(), interrupt).0, 2 * BEAT);
    assert_eq!(beat().await, BEAT);
}
