//! The timers of a resting machine stand still for as long as its policy says.

use super::toy::{Command, Output, Toy};
use super::{Disk, Node, config, settle};
use crate::Rest;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, advance};

const HOUR: Duration = Duration::from_secs(3600);

/// Holds the time at which the rest has ended.
#[derive(Clone, Default)]
struct Until(Arc<Mutex<Option<Instant>>>);

impl Rest<Toy> for Until {
    fn rests(&mut self, _: &Toy, _: Instant) -> bool {
        self.0.lock().unwrap().is_none()
    }
    fn rested_until(&mut self, now: Instant) -> Option<Instant> {
        self.0.lock().unwrap().or(Some(now))
    }
}

async fn pass(time: Duration) {
    advance(time).await;
    settle().await;
}

#[tokio::test(start_paused = true)]
async fn a_resting_driver_takes_no_turn_and_resumes_as_of_the_end_of_its_rest() {
    let (mut node, until) = (Node::start(Disk::automatic(), config()), Until::default());
    node.handle.allow_rest(until.clone());
    node.submit([Command::Arm(100)]).await;
    let turns = node.handle.stats().turns;
    pass(HOUR).await;
    assert_eq!(node.handle.stats().turns, turns);
    node.submit([Command::TellNow]).await;
    assert_eq!(node.told(), [Output::Started(0), Output::Sum(0)]);

    // The end is noticed late, as is the silence of a leader. The alarm is still due one second after it.
    pass(HOUR).await;
    *until.0.lock().unwrap() = Some(Instant::now());
    pass(Duration::from_millis(500)).await;
    node.handle.wake();
    settle().await;
    pass(Duration::from_millis(490)).await;
    assert_eq!(node.told(), []);
    pass(Duration::from_millis(20)).await;
    assert_eq!(node.told(), [Output::Alarm]);
}

/// The policy's node tells the followers to rest for as long as it exists.
#[tokio::test(start_paused = true)]
async fn a_stopping_driver_drops_its_policy_before_it_waits_for_the_disk() {
    let (disk, until) = (Disk::default(), Until::default());
    let node = Node::start(disk.clone(), config());
    node.handle.allow_rest(until.clone());
    node.submit([Command::Add(1)]).await;
    assert_eq!(Arc::strong_count(&until.0), 2);
    node.handle.stop();
    pass(HOUR).await;
    assert_eq!(disk.in_flight(), [1]);
    assert_eq!(Arc::strong_count(&until.0), 1);
}
