//! Tests in virtual time, and the faults that only a simulation can inject.

use super::process::Process;
use super::{Cluster, ClusterError};
use crate::NodeId;
use quorate_lockstep::{Host, is_simulated};
use std::io::Write;
use std::process::Termination;
use std::time::Duration;

/// Runs a test in a deterministic simulation, once for each seed from 1 to `seeds`.
///
/// The test's threads run one at a time in virtual time, in an order that the seed chooses. Its sockets, its files below
/// [`std::env::temp_dir`] and its random numbers are simulated too, whichever library uses them. A failure prints a command
/// with `QUORATE_SEED` that replays the run exactly.
///
/// ```no_run
/// #[test]
/// fn orders_survive_power_failures() {
///     quorate::testing::simulate(100, async || {
///         // A test with `Cluster`, which can now call `lose_power`.
///     });
/// }
/// ```
///
/// `test` may return `()` or a `Result`. It runs on a single-threaded tokio runtime, in a new process for each seed. So create
/// everything that it needs inside it. The simulation needs Linux on x86-64 with glibc; elsewhere `test` runs once in real
/// time, and a notice says so.
///
/// A seed is valid for one build: a further system call, even for a line in a log, can give another run. The terminal, the
/// locale and Cargo's search path for libraries have no influence. A run's output is shown at its end. After a minute of real
/// time, a notice names the file in which you can follow it.
///
/// Draw the test's own choices with `rand::random`, so that each seed tries others. The scheduler is faster with `opt-level = 2`
/// in `[profile.dev.package.quorate-lockstep]`.
///
/// | variable | effect |
/// |---|---|
/// | `QUORATE_SEED=17` | Runs only this seed. |
/// | `QUORATE_SEEDS=1000` | Runs this many seeds, from 1 or from `QUORATE_SEED`. |
/// | `QUORATE_REPEAT=1` | Runs each seed twice, and fails at the first step that differs. |
/// | `QUORATE_TRACE=FILE` | Writes the time, thread and system call of each step of the last seed. |
///
/// # What a power failure loses
///
/// The simulation promises what POSIX promises, which is less than most file systems give:
///
/// - A write that was not synced is lost, kept or torn at a sector of 512 bytes, in any order. A file can also keep its new length
///   and have zeros in place of the data.
/// - A file that was created, renamed or removed may return to its old state, unless its directory was synced. Syncing a file does
///   not make its name durable.
///
/// After `lose_power`, `restart` fails with `SyncLost` if a store returns below its last sync, even if another member could repair
/// it. A store is synced before its log is cut, so make the log short, write until it is cut, and run many seeds.
/// `examples/sqlite/tests/sqlite/power.rs` does so: empty the function `sync` in that example, and
/// `cargo test -p replicated-sqlite rows_survive_power_failures` fails.
///
/// # Limits
///
/// - The simulation uses `ptrace`, so no debugger can attach. It needs no root. Call `simulate` on the test's own thread.
/// - Computing takes no virtual time, so bound a workload by its operations.
/// - Threads switch only at system calls, so races between atomic operations are not explored.
/// - The network has only IPv4 and `localhost`, and reaches no server outside the test. Faults do not affect UDP.
/// - A system call that is not simulated, such as `select` or `timerfd_create`, fails the test and is named.
/// - A connection belongs to a member if the start function has opened it, or a task or thread that it has started. The test's
///   own connections are never cut.
/// - The temporary directory is new for each seed, and is in memory if `/dev/shm` has 1 GiB. `ClusterOptions::parent_dir` must
///   stay below it. Writes to standard output and error are not tracked, and modification times are real.
/// - A change of a file becomes durable by itself after about a minute. A `crash` or a `stop` makes the names of files durable,
///   but not their contents.
/// - In fjall's directories `keyspaces/*/blobs`, syncing a new file also makes its name durable. fjall never syncs them, and
///   relies on ext4, XFS and btrfs for that.
/// - A loop that waits for another thread without sleeping or yielding fails after two minutes, with a backtrace if `gdb` is
///   installed.
/// - `lose_power` does not stop threads that the service has started. They keep running on the old copy of the directory.
///
/// # Panics
///
/// At the first seed with which the test fails, waits for ever, or takes more than an hour of virtual time. Also if
/// Linux refuses the simulation, as in a default Docker container: a pass without power failures would mislead.
#[allow(clippy::test_attr_in_doctest, reason = "the example shows a test")]
#[track_caller]
pub fn simulate<R: Termination>(seeds: u64, test: impl AsyncFnOnce() -> R) {
    assert!(
        tokio::runtime::Handle::try_current().is_err(),
        "`simulate` starts its own runtime, so call it from a `#[test]` and not from a `#[tokio::test]`"
    );
    quorate_lockstep::simulate(seeds, || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build();
        runtime.expect("a runtime can be built").block_on(test())
    });
}

/// These faults need [`simulate`]. In real time, they print a notice and have no effect, unless stated otherwise.
impl<T: Send + 'static> Cluster<T> {
    /// Like [`Cluster::crash`], but writes that the member has not synced are lost, kept or torn at a sector. Files that were
    /// created, renamed or removed may return to their old state, unless their directory was synced. The other members'
    /// connections to it stay silent. A member that is down loses what it had left unsynced. In real time, this is a crash.
    ///
    /// The next [`Cluster::restart`] fails if a store that the start function starts has lost something that it had synced.
    ///
    /// # Errors
    ///
    /// See [`Cluster::crash`].
    pub async fn lose_power(&mut self, id: NodeId) -> Result<(), ClusterError> {
        let Some(host) = self.simulated_host(id, "lose_power") else {
            return self.crash(id).await;
        };
        let copy = self.root.create_dir(id)?;
        if !self.is_running(id) {
            host.copy_files(&self.member(id).dir, &copy, true);
        }
        self.member_mut(id).has_lost_power = true;
        self.end(id, copy, Process::lose_power).await
    }

    /// Makes each sync of a member take `delay` longer, until the member next goes down. [`Duration::ZERO`] ends that,
    /// and with [`Duration::MAX`] the disk is stuck.
    pub fn slow_disk(&self, id: NodeId, delay: Duration) {
        if let Some(host) = self.simulated_host(id, "slow_disk") {
            host.slow_disk(delay);
        }
    }

    /// Adds `time` to the latency of all connections between `a` and `b`, in each direction. [`Duration::ZERO`] ends that.
    /// Restarts and `heal_all` do not.
    pub fn delay(&self, a: NodeId, b: NodeId, time: Duration) {
        if let Some(host) = self.simulated_host(a, "delay") {
            host.delay(self.member(b).host, time);
            self.member(b).host.delay(host, time);
        }
    }

    /// Moves a member's wall clock by `seconds`, backwards if the number is negative. Its monotonic clock is not affected.
    /// The wall clock stays wrong after a restart.
    pub fn jump_clock(&self, id: NodeId, seconds: i64) {
        if let Some(host) = self.simulated_host(id, "jump_clock") {
            host.jump_wall_clock(seconds.saturating_mul(1000));
        }
    }

    #[track_caller]
    fn simulated_host(&self, id: NodeId, method: &str) -> Option<Host> {
        let host = self.member(id).host;
        if is_simulated() {
            return Some(host);
        }
        // The test harness would discard what `eprintln!` prints.
        let notice = "cannot inject its fault, because the test runs in real time";
        let _ = writeln!(std::io::stderr(), "Cluster::{method} {notice}");
        None
    }
}
