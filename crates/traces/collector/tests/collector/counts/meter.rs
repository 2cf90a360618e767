//! Runs a test in a process of its own, in which `meter.c` counts calls of the C library and controls the clock.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::process::Command;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Names the file that is shared with `meter.c`. It is set only in the measured process.
const VARIABLE: &str = "QUORATE_METER";

/// The numbers in that file: the control of the clock, and the counters.
const FIELDS: usize = 6;

/// The measured process cannot time out by itself while its clock is paused.
const DEADLINE: Duration = Duration::from_secs(300);

/// Work done by all threads of the process.
#[derive(Clone, Copy, Debug)]
pub(super) struct Counts {
    pub(super) parsed_spans: f64,
    pub(super) span_indexes: f64,
    /// gRPC calls between nodes.
    pub(super) opened_calls: f64,
    /// Without reallocations.
    pub(super) allocations: f64,
    /// From one buffer on the heap to another, without those that `realloc` and the kernel copy.
    pub(super) copied_bytes: f64,
    pub(super) empty_comparisons: f64,
    pub(super) logged_bytes: f64,
    pub(super) sent_bytes: f64,
}

pub(super) struct Meter(File);

impl Meter {
    /// Runs the calling test again in a measured process, and returns `None` once it has passed there. In that process,
    /// returns the meter.
    pub(super) fn in_own_process() -> Option<Meter> {
        if let Some(path) = std::env::var_os(VARIABLE) {
            let file = File::options().read(true).write(true).open(path);
            return Some(Meter(file.unwrap()));
        }
        // The system's temporary directory may forbid programs.
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let [source, library, shared] =
            ["meter.c", "meter.so", "meter"].map(|it| dir.path().join(it));
        std::fs::write(&source, include_str!("meter.c")).unwrap();
        std::fs::write(&shared, [0; FIELDS * 8]).unwrap();
        let mut cc = Command::new("cc");
        cc.args(["-O2", "-shared", "-fPIC", "-fno-builtin", "-o"]);
        let compiled = cc.args([&library, &source]).arg("-ldl").status();
        assert!(compiled.unwrap().success());

        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args([
            "--exact",
            "--nocapture",
            std::thread::current().name().unwrap(),
        ]);
        // `LD_PRELOAD` cannot have a path with a space.
        command.env("LD_LIBRARY_PATH", dir.path());
        command.env("LD_PRELOAD", "meter.so").env(VARIABLE, &shared);
        let mut child = command.env("TMPDIR", dir.path()).spawn().unwrap();
        let begun = Instant::now();
        while child.try_wait().unwrap().is_none() && begun.elapsed() < DEADLINE {
            std::thread::sleep(Duration::from_millis(50));
        }
        child.kill().unwrap();
        assert!(
            child.wait().unwrap().success(),
            "the measured process has failed or timed out"
        );
        let meter = Meter(File::open(shared).unwrap());
        assert!(meter.fields()[0] > 0, "the measured process ran no test");
        None
    }

    fn fields(&self) -> [u64; FIELDS] {
        let mut bytes = [[0; 8]; FIELDS];
        self.0.read_exact_at(bytes.as_flattened_mut(), 0).unwrap();
        bytes.map(u64::from_ne_bytes)
    }

    /// Pauses the monotonic clock if it still runs, and moves it forward.
    pub(super) fn advance_clock(&self, time: Duration) {
        let ahead_ns = self.fields()[0] + time.as_nanos() as u64;
        self.0.write_all_at(&ahead_ns.to_ne_bytes(), 0).unwrap();
    }

    /// Counts what the process does during `work`.
    pub(super) fn count(&self, work: impl FnOnce()) -> Counts {
        let read = || {
            let parsed = quorate_trace::wire::SPANS_PARSED.load(Ordering::Relaxed);
            let indexes = quorate_analysis::INDEXES_BUILT.load(Ordering::Relaxed);
            let calls = quorate_cluster::CALLS_OPENED.load(Ordering::Relaxed);
            let [_, allocations, copied, empty, logged, sent] = self.fields();
            [
                parsed,
                indexes,
                calls,
                allocations,
                copied,
                empty,
                logged,
                sent,
            ]
        };
        let before = read();
        work();
        let after = read();
        let [
            parsed_spans,
            span_indexes,
            opened_calls,
            allocations,
            copied_bytes,
            empty_comparisons,
            logged_bytes,
            sent_bytes,
        ] = std::array::from_fn(|at| (after[at] - before[at]) as f64);
        Counts {
            parsed_spans,
            span_indexes,
            opened_calls,
            allocations,
            copied_bytes,
            empty_comparisons,
            logged_bytes,
            sent_bytes,
        }
    }
}
