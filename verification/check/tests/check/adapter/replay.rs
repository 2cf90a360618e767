//! Copies, identity and effects of an adapter, without an engine.

use quorate_check::SimulatedModel;
use quorate_check::adapter::{Adapter, ByDebug, Core, Input, Io};
use quorate_machine::{Effects, Event, Machine, NodeId, Promise};
use quorate_model::Scenario;
use quorate_simulator::{Plan, aimed_seed, run};
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};

thread_local! {
    /// The steps of all cores of a test.
    static STEPS: Cell<u64> = const { Cell::new(0) };
}

/// A command that adds the value of [`STEPS`], which differs in a replay.
const ADD_STEPS: u64 = u64::MAX;

/// A sum at which the core's destructor panics, and a command that panics.
const UNDROPPABLE: u64 = 1 << 40;
const PANIC: u64 = u64::MAX - 1;

/// Causes two writes in one step: as a command, and as the sum on the disk at a start.
const WRITE_MORE: u64 = 1 << 30;

/// Adds up its commands. It sends the sum before it persists it, and outputs it afterwards.
struct Sum {
    sum: u64,
    has_fingerprint: bool,
}

impl Drop for Sum {
    fn drop(&mut self) {
        assert_ne!(self.sum, UNDROPPABLE, "the core was not shut down");
    }
}

impl Core for Sum {
    type Config = bool;
    type Command = u64;
    type Message = u64;
    type Timer = ();
    type Disk = u64;
    type Output = u64;
    type View = u64;

    fn start(&has_fingerprint: &bool, &sum: &u64, io: &mut Io<Self>) -> Self {
        if sum == WRITE_MORE {
            io.persist(&0);
            io.persist(&sum);
        }
        Sum {
            sum,
            has_fingerprint,
        }
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        STEPS.set(STEPS.get() + 1);
        match input {
            Event::Command(ADD_STEPS) => self.sum += STEPS.get(),
            Event::Command(PANIC) => panic!("the step has failed"),
            Event::Command(WRITE_MORE) => io.persist(&1),
            Event::Command(number) => self.sum += number,
            Event::Receive { .. } | Event::Timeout(()) => {}
        }
        io.send(NodeId(2), self.sum);
        io.persist(&self.sum);
        io.output_if_changed(self.sum);
    }

    fn view(&self) -> u64 {
        self.sum
    }

    fn fingerprint(&self) -> Option<u64> {
        self.has_fingerprint.then_some(self.sum)
    }
}

fn after(has_fingerprint: bool, commands: &[u64]) -> Adapter<Sum> {
    let mut node = Adapter::start(&has_fingerprint, &0, &mut Effects::new());
    for command in commands {
        let event = Event::Command(*command);
        node.step(&has_fingerprint, event, &mut Effects::new());
    }
    node
}

fn add(node: &mut Adapter<Sum>, number: u64) -> Effects<Adapter<Sum>> {
    let mut fx = Effects::new();
    node.step(&false, Event::Command(number), &mut fx);
    fx
}

#[test]
fn copies_continue_independently_on_any_thread() {
    let mut original = after(false, &[1, 2]);
    let (mut copy, mut sent) = (original.clone(), original.clone());
    add(&mut original, 10);
    add(&mut copy, 20);
    std::thread::scope(|scope| _ = scope.spawn(|| add(&mut sent, 30)));
    assert_eq!([original, copy, sent].map(|one| *one.view()), [13, 23, 33]);
}

#[test]
fn an_aimed_run_neither_tries_nor_replays_a_step_of_a_core() {
    let report = run(&Plan::new(aimed_seed(0), 2), |_| {
        let scenario = Scenario::<Adapter<Sum>>::new("sum", 1, |_, _| false);
        SimulatedModel::new(scenario.never_crashing([NodeId(1)]).client([1; 5]))
    });
    assert_eq!(report.failure, None);
    assert_eq!((STEPS.get(), report.steps), (5, 5));
}

#[test]
fn only_a_fingerprint_merges_nodes_with_different_inputs() {
    assert_eq!(after(false, &[1, 2]), after(false, &[1, 2]));
    assert_ne!(after(false, &[1, 2]), after(false, &[2, 1]));
    assert_eq!(after(true, &[1, 2]), after(true, &[2, 1]));
    assert_ne!(after(true, &[1, 2]), after(true, &[2, 2]));
}

#[test]
fn effects_wait_only_for_earlier_writes_and_repeat_no_disk_or_output() {
    let mut node = after(false, &[]);
    let (to, message) = (NodeId(2), ByDebug(5));
    let send = Promise::Send { to, message };
    let fx = add(&mut node, 5);
    assert_eq!(fx.records(), [5]);
    let expected = [(0, &send), (1, &Promise::Output(5))];
    assert!(fx.promises_after_records().eq(expected), "{fx:?}");

    let fx = add(&mut node, 0);
    assert!(
        fx.records().is_empty() && fx.promises().eq([&send]),
        "{fx:?}"
    );
}

#[test]
fn each_write_of_a_step_or_a_start_is_a_batch() {
    let fx = add(&mut after(false, &[]), WRITE_MORE);
    assert!(fx.batch_ends().eq([1, 2]), "{fx:?}");
    let mut fx = Effects::new();
    Adapter::<Sum>::start(&false, &WRITE_MORE, &mut fx);
    assert!(fx.batch_ends().eq([1, 2]), "{fx:?}");
}

#[test]
fn a_long_run_replays_nothing_and_is_dropped_without_recursion() {
    let node = after(false, &[1; 30_000]);
    assert_eq!((*node.view(), STEPS.get()), (30_000, 30_000));
}

#[test]
fn a_replay_that_differs_names_the_first_step_and_the_usual_causes() {
    let node = after(false, &[1, ADD_STEPS, ADD_STEPS]);
    add(&mut node.clone(), 1);
    let error = || {
        let outcome = catch_unwind(AssertUnwindSafe(|| add(&mut node.clone(), 1)));
        *outcome.unwrap_err().downcast::<String>().unwrap()
    };
    let first = error();
    for part in [
        "the core is not deterministic",
        &format!("first differs in step 2 since its start, Command({ADD_STEPS})"),
        "a random timeout, a clock, and iteration over a HashMap",
    ] {
        assert!(first.contains(part), "{first}");
    }
    assert_eq!(error(), first, "a failure must recur");
}

#[test]
fn a_panic_in_the_destructor_of_a_core_is_no_failure() {
    let panic = catch_unwind(|| after(false, &[UNDROPPABLE, PANIC])).unwrap_err();
    assert_eq!(panic.downcast_ref(), Some(&"the step has failed"));

    // The next step of any node drops the core of a node that is gone.
    drop(after(false, &[UNDROPPABLE]));
    assert_eq!(*after(false, &[1]).view(), 1);

    // The end of a thread drops its cached cores.
    let thread = std::thread::spawn(|| after(false, &[UNDROPPABLE]));
    assert_eq!(*thread.join().unwrap().view(), UNDROPPABLE);
}
