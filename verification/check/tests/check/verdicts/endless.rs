//! The watchdog of `check` and `simulate` names the seed and the node of a run that does not return.

use super::toy::{Config, Input, Toy, checks, highest_count, model};
use quorate_check::{SimulatedModel, run_time_max};
use quorate_machine::{Effects, NodeId};
use quorate_model::{Abandoned, Watchdog};
use quorate_simulator::fault::Kind;
use quorate_simulator::{Plan, aimed_seed};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

/// The code that does not return.
#[derive(Clone, Copy, PartialEq)]
enum Place {
    Start,
    Step,
    Property,
}

/// The watchdog's reason for a run of `seed` that stops at `place`. Only the second node stops in its own code.
fn reason(seed: u64, place: Place) -> String {
    let watchdog = Watchdog {
        timeout: None,
        rss_max_bytes: None,
        interrupt: None,
        activity_max: Duration::from_secs(1),
        activities: Arc::default(),
    };
    let (stopping, stopped) = mpsc::channel();
    let pass = move |here: Place| {
        if here == place {
            let _ = stopping.send(());
            loop {
                thread::park();
            }
        }
    };
    let make = move |_: &mut _| {
        let (in_step, in_property) = (pass.clone(), pass.clone());
        let step = move |toy: &mut Toy, config: &Config, input: Input, _: &mut Effects<Toy>| {
            toy.count += u8::from(input.is_some());
            if config.me == NodeId(2) {
                in_step(input.map_or(Place::Start, |_| Place::Step));
            }
        };
        let model = model(3, step).client([0; 50]).always("true", move |state| {
            if highest_count(state) > 0 {
                in_property(Place::Property);
            }
            true
        });
        SimulatedModel::new(model).without_faults(Kind::ALL)
    };
    let activities = Arc::clone(&watchdog.activities);
    thread::spawn(move || {
        let runner = checks().simulation("toy", make).tasks()[0].watched_runner(&activities);
        runner.expect("a simulation")(&Plan::new(seed, 20))
    });
    stopped.recv().expect("the run stops");
    let (_release, released) = mpsc::channel::<()>();
    match watchdog.run(Box::new(move || released.recv())) {
        Err(Abandoned::Stuck(_, Some(reason))) => reason,
        _ => panic!("the watchdog has not noticed the run"),
    }
}

#[test]
fn a_run_that_does_not_return_is_named_with_its_seed_and_node() {
    let in_step = ", now in a step of n2,";
    thread::scope(|scope| {
        for (seed, place, node) in [
            (7, Place::Start, in_step),
            (7, Place::Step, in_step),
            // An aimed run first tries the request on a clone.
            (aimed_seed(7), Place::Step, in_step),
            (7, Place::Property, ""),
        ] {
            scope.spawn(move || {
                let reason = reason(seed, place);
                let expected = format!("the run of seed {seed}{node} has not returned");
                assert!(reason.starts_with(&expected), "{reason}");
            });
        }
    });
}

#[test]
fn a_longer_run_may_take_longer() {
    let limits = [1, 20, 2_000].map(|seconds| run_time_max(seconds).as_secs());
    assert_eq!(limits, [600, 600, 60_000]);
}
