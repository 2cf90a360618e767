//! Virtual time and the clocks of hosts.

use crate::{SECOND, timed};
use quorate_lockstep::{Host, simulate};
use quorate_test_macros::uses_simulation;
use std::sync::mpsc;
use std::thread;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

fn wall_seconds() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_secs()
}

/// The seconds after which a sleep of 100 s on a host ends, if `fault` hits the host after 10 s.
fn sleep_with(fault: impl FnOnce(Host)) -> u64 {
    let host = Host::named(&wall_seconds().to_string());
    let sleeper = host.run(|| thread::spawn(|| thread::sleep(100 * SECOND)));
    thread::sleep(10 * SECOND);
    fault(host);
    10 + timed(|| sleeper.join().unwrap()).1
}

#[uses_simulation]
#[test]
fn timeouts_and_loops_that_watch_the_clock_end() {
    simulate(1, || {
        let (_sender, receiver) = mpsc::channel::<()>();
        assert_eq!(timed(|| receiver.recv_timeout(1000 * SECOND)).1, 1000);
        let begun = Instant::now();
        while begun.elapsed() < SECOND / 10 {}
    });
}

#[uses_simulation]
#[test]
fn a_sleep_follows_the_monotonic_clock_of_its_host() {
    simulate(3, || {
        let near =
            |seconds: u64, expected: u64| assert!(seconds.abs_diff(expected) <= 1, "{seconds}");
        near(sleep_with(|host| host.jump_wall_clock(-50_000)), 100);
        near(sleep_with(|host| host.advance_clocks(30 * SECOND)), 70);
        near(sleep_with(|host| host.drift_clocks(500_000)), 70);
        near(sleep_with(|host| host.suspend(40 * SECOND)), 140);
    });
}

#[uses_simulation]
#[test]
fn a_jump_moves_the_wall_clock_of_one_host() {
    simulate(1, || {
        let host = Host::named("a");
        host.jump_wall_clock(-3_600_000);
        assert_eq!(host.run(wall_seconds), wall_seconds() - 3600);
    });
}

#[uses_simulation]
#[test]
fn one_thread_is_held_back() {
    simulate(3, || {
        let work = || timed(|| (0..100).for_each(|_| thread::sleep(SECOND / 100))).1;
        let host = Host::named("a");
        let threads = host.run(|| [(); 3].map(|()| thread::spawn(work)));
        thread::sleep(SECOND / 10);
        host.hold_back_thread(5 * SECOND);
        let mut seconds = threads.map(|thread| thread.join().unwrap());
        seconds.sort_unstable();
        assert_eq!(seconds, [1, 1, 6]);
    });
}
