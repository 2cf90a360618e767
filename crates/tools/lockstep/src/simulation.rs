//! One run of a program under the supervisor, and its result.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// A program and the settings of its run. The program inherits the environment and the current directory.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Simulation {
    /// The executable.
    pub program: PathBuf,
    /// Its arguments.
    pub arguments: Vec<OsString>,
    /// Further environment variables.
    pub variables: Vec<(String, String)>,
    /// The source of all choices.
    pub seed: u64,
    /// The run fails when so much virtual time has passed; one hour by default.
    pub time_limit: Duration,
    /// The run fails if a thread makes no simulated call for so much real time, not counting its waits for a core; two minutes
    /// by default.
    pub watchdog: Duration,
    /// Whether the program runs a second time, and fails at the first step that differs. The default is whether the variable
    /// `QUORATE_REPEAT` is set, and not 0.
    pub repeats: bool,
    /// Syncs with this name, a key of [`Report::syncs`], have no effect. That shows whether a test would notice their removal.
    /// The default is the variable `QUORATE_IGNORE_SYNC`.
    pub ignored_sync: Option<String>,
    /// A file that gets a line for each step. The default is the variable `QUORATE_TRACE`.
    pub trace_file: Option<PathBuf>,
}

/// The result of a [`Simulation`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    /// Why the run has failed. `None` if the program has exited with 0.
    pub failure: Option<String>,
    /// The program's standard output and standard error.
    pub output: String,
    /// The virtual time of the run.
    pub virtual_time: Duration,
    /// The CPU time of the supervisor and of all processes, in the first run.
    pub cpu_time: Duration,
    /// The number of simulated system calls.
    pub steps: u64,
    /// A hash of the time, thread and call of each step, and of all bytes that were sent.
    pub trace: u64,
    /// The number of power failures.
    pub power_failures: u64,
    /// The number of writes and changes of directories that power failures have undone, wholly or in part.
    pub lost_changes: u64,
    /// The number of syncs that had something to do, by a name that is made of the file's name or of the directory's latest
    /// changed entry. Numbers in a name are replaced by `#`.
    pub syncs: BTreeMap<String, u64>,
    pub(crate) is_finished: bool,
}

impl Simulation {
    /// The defaults for `program` without arguments.
    pub fn new(program: impl Into<PathBuf>, seed: u64) -> Self {
        Simulation {
            program: program.into(),
            arguments: Vec::new(),
            variables: Vec::new(),
            seed,
            time_limit: Duration::from_secs(3600),
            watchdog: Duration::from_secs(120),
            repeats: std::env::var("QUORATE_REPEAT").is_ok_and(|it| !matches!(&*it, "" | "0")),
            ignored_sync: std::env::var("QUORATE_IGNORE_SYNC").ok(),
            trace_file: std::env::var_os("QUORATE_TRACE").map(PathBuf::from),
        }
    }

    /// Runs the program until it exits, and then kills the processes that it has left. Several threads may call this at once.
    pub fn run(&self) -> Report {
        #[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
        return crate::supervisor::run(self);
        #[cfg(not(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu")))]
        Report {
            failure: Some("the simulation needs Linux on x86-64 with glibc. Use such a machine, or a virtual one.".to_owned()),
            ..Report::default()
        }
    }
}

/// One line of figures.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:.1} s of virtual time, {:.1} s of CPU time, {} steps, {} power failures, {} lost changes, trace {:016x}",
            self.virtual_time.as_secs_f64(),
            self.cpu_time.as_secs_f64(),
            self.steps,
            self.power_failures,
            self.lost_changes,
            self.trace
        )
    }
}
