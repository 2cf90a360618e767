//! Runs the calling test again, under the supervisor.

use crate::cores::on_a_free_core;
use crate::request::Request;
use crate::{IS_SUPPORTED, Simulation, is_simulated, unavailable};
use std::cell::Cell;
use std::io::Write;
use std::pin::Pin;
use std::process::{ExitCode, Termination};
use std::{env, io, process, thread};
use tokio::runtime::Builder;

/// The first seed, and by default the only one.
const SEED: &str = "QUORATE_SEED";

/// The number of seeds, in place of the test's own number.
const SEEDS: &str = "QUORATE_SEEDS";

/// Selects one of the calls of [`simulate`] that a test makes.
const CALL: &str = "QUORATE_SIMULATED_CALL";

thread_local! {
    static CALLS: Cell<u64> = const { Cell::new(0) };
    /// Whether [`simulate`] only calls its test: inside another call, or after [`use_real_time`].
    static IS_DIRECT: Cell<bool> = const { Cell::new(false) };
}

/// Runs `test` in the simulation, with the seeds from 1 to `seeds`. Call it on the thread of a `#[test]`, or on the main thread.
///
/// Each seed starts the test's program again, so code before this call runs once more for each seed, and `test` cannot change
/// the caller's variables. `QUORATE_SEED` selects one seed, and `QUORATE_SEEDS` sets how many run from there on. If the system
/// is not [supported](IS_SUPPORTED), `test` runs once in real time, with a notice.
///
/// # Panics
///
/// At the first seed with which `test` fails. The message has the command that replays it. Also if the system is
/// supported but refuses the simulation, as a default container does.
#[track_caller]
pub fn simulate<R: Termination>(seeds: u64, test: impl FnOnce() -> R) {
    let current = thread::current();
    let name = current.name().unwrap_or_default();
    if !IS_SUPPORTED && !IS_DIRECT.get() {
        // The test harness would discard what `eprintln!` prints.
        let notice = "runs in real time, because the simulation needs Linux on x86-64 with glibc";
        let _ = writeln!(io::stderr(), "{name} {notice}");
    }
    if !IS_SUPPORTED || IS_DIRECT.get() {
        return assert!(test().report() == ExitCode::SUCCESS, "the test has failed");
    }
    let call = CALLS.replace(CALLS.get() + 1);
    if !is_simulated() {
        return run_seeds(name, call, seeds);
    }
    if number(CALL).is_none_or(|selected| selected == call) {
        IS_DIRECT.set(true);
        // `#[should_panic]` must judge the caller outside, so a panic may not reach the harness here.
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(test));
        let has_passed = result.is_ok_and(|result| result.report() == ExitCode::SUCCESS);
        Request::Finish.send();
        process::exit(if has_passed { 0 } else { 101 });
    }
}

/// Makes the calling thread's later calls of [`simulate`] run their test once, in real time.
#[doc(hidden)]
pub fn use_real_time() {
    IS_DIRECT.set(true);
}

/// [`simulate`] with one seed, for an async test on a runtime with two workers, or with none. It is not generic, so that
/// tokio's schedulers are compiled once for each test program. `#[inline]` keeps them out of this optimised crate.
#[doc(hidden)]
#[inline]
#[track_caller]
pub fn simulate_async(has_workers: bool, test: fn() -> Pin<Box<dyn Future<Output = ()>>>) {
    simulate(1, || {
        let mut builder = match has_workers {
            true => Builder::new_multi_thread(),
            false => Builder::new_current_thread(),
        };
        let runtime = builder.worker_threads(2).enable_all().build();
        runtime.expect("a runtime can be started").block_on(test());
    });
}

#[track_caller]
fn run_seeds(name: &str, call: u64, seeds: u64) {
    if let Some(why) = unavailable() {
        panic!("{why}");
    }
    let first = number(SEED);
    let count = number(SEEDS).unwrap_or(if first.is_some() { 1 } else { seeds });
    assert!(count > 0, "a simulation needs at least one seed");
    let program = env::current_exe().expect("a running program has a path");
    for seed in (0..count).map(|step| first.unwrap_or(1).wrapping_add(step)) {
        let mut simulation = Simulation::new(&program, seed);
        simulation.variables.push((CALL.into(), call.to_string()));
        let options = ["--exact", "--nocapture", "--include-ignored", "--quiet"];
        simulation.arguments = match name {
            "main" => env::args_os().skip(1).collect(),
            _ => [name].iter().chain(&options).map(Into::into).collect(),
        };
        let report = on_a_free_core(|| simulation.run());
        let not_reached =
            "the program did not reach `simulate`, which must be called on the test's own thread";
        let failure = report.failure.as_deref();
        let failure = failure.or((!report.is_finished).then_some(not_reached));
        if failure.is_none() && count == 1 {
            eprint!("{}", report.output);
        }
        eprintln!("seed {seed}: {report}");
        if let Some(failure) = failure {
            let (output, replay) = (report.output.trim(), replay_command(name));
            let repeat = if simulation.repeats {
                " QUORATE_REPEAT=1"
            } else {
                ""
            };
            panic!(
                "\n{output}\n\nseed {seed} has failed: {failure}\nreplay it with: {SEED}={seed}{repeat} {replay}"
            );
        }
    }
}

fn replay_command(name: &str) -> String {
    let package = env::var("CARGO_PKG_NAME").map(|package| format!("-p {package} "));
    match name {
        "main" => Vec::from_iter(env::args()).join(" "),
        _ => format!(
            "cargo test {}-- --exact --include-ignored {name}",
            package.unwrap_or_default()
        ),
    }
}

#[track_caller]
fn number(variable: &str) -> Option<u64> {
    let text = env::var(variable).ok().filter(|text| !text.is_empty())?;
    match text.parse() {
        Ok(number) => Some(number),
        Err(error) => panic!("{variable}={text}: {error}"),
    }
}
