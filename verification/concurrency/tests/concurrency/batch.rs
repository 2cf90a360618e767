//! The [`Batch`] of commands between callers and the driver's task.
#![cfg(loom)]

use loom::sync::Arc;
use loom::sync::atomic::{AtomicUsize, Ordering};
use loom::thread::{self, JoinHandle};
use quorate_concurrency::{explore, explore_up_to};
use quorate_handoff::{Batch, NotQueued};

/// A batch, and the announcements that wait in the driver's inbox.
struct Driver {
    batch: Batch<u8>,
    announcements: AtomicUsize,
}

impl Driver {
    fn new(limit: usize) -> Arc<Self> {
        Arc::new(Driver {
            batch: Batch::new(limit),
            announcements: AtomicUsize::new(0),
        })
    }

    fn submit(&self, command: u8) -> Result<(), NotQueued> {
        self.batch.push(command, || {
            self.announcements.fetch_add(1, Ordering::Release);
            Ok(())
        })
    }

    /// Takes the batch once for each announcement, and never without one.
    fn turn(&self) -> Vec<u8> {
        let mut stepped = Vec::new();
        for _ in 0..self.announcements.swap(0, Ordering::Acquire) {
            let mut commands = Vec::new();
            self.batch.take(&mut commands);
            stepped.extend(commands);
        }
        stepped
    }
}

fn caller(driver: &Arc<Driver>, commands: &'static [u8]) -> JoinHandle<Vec<u8>> {
    let driver = driver.clone();
    let accepted = move |command: &u8| driver.submit(*command).is_ok();
    thread::spawn(move || commands.iter().copied().filter(accepted).collect())
}

#[test]
fn each_accepted_command_is_stepped_once_and_in_the_order_of_its_caller() {
    explore_up_to(3, || {
        let driver = Driver::new(2);
        let callers = [caller(&driver, &[1, 2]), caller(&driver, &[11])];
        let mut stepped = driver.turn();
        assert!(stepped.len() <= 2, "more than the limit");
        let [first, second] = callers.map(|it| it.join().expect("no panic"));
        stepped.extend(driver.turn());
        assert!(first.len() + second.len() >= 2, "refused below the limit");
        let of_callers: (Vec<u8>, Vec<u8>) = stepped.into_iter().partition(|it| *it < 10);
        assert_eq!(of_callers, (first, second));
    });
}

#[test]
fn a_failed_announcement_strands_no_other_command() {
    explore(|| {
        let driver = Driver::new(2);
        let other = caller(&driver, &[1]);
        let own = driver.batch.push(2, || Err(NotQueued::Full));
        let mut accepted = other.join().expect("no panic");
        accepted.extend(own.ok().map(|()| 2));
        assert_eq!(driver.turn(), accepted);
    });
}

#[test]
fn no_command_is_accepted_after_the_stop() {
    explore(|| {
        let driver = Driver::new(3);
        let other = caller(&driver, &[1, 2]);
        driver.batch.close();
        assert_eq!(driver.submit(3), Err(NotQueued::Closed));
        other.join().expect("no panic");
        assert_eq!(driver.turn(), []);
    });
}
