//! The supervisor: it sets a run up, watches it in real time, and repeats it.
//!
//! `world` is the scheduler. `calls` passes each system call to `waiting`, `processes`, `sockets`, `files`, `system` or `control`.
//! The faults are in `network`, `disk`, `device` and `clock`, which know nothing of `ptrace`.

mod calls;
mod clock;
mod control;
mod descriptors;
mod device;
mod disk;
mod exec;
mod files;
mod filter;
mod network;
mod poller;
mod processes;
mod sockets;
mod system;
mod trace;
mod tracee;
mod waiting;
mod world;

use crate::{Report, Simulation};
use nix::sched::{CloneFlags, CpuSet, sched_getaffinity, sched_setaffinity, unshare};
use nix::sys::personality::{self, Persona};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, close};
use rustix::process::{Resource, getrlimit, getuid, setrlimit};
use std::fs::{self, DirBuilder, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, ErrorKind, Write};
use std::mem::replace;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;
use trace::Trace;
use world::World;

/// Why a run cannot continue.
type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Virtual time in nanoseconds.
type Time = u64;

const NEVER: Time = Time::MAX;
const MICROSECOND: Time = 1_000;
const MILLISECOND: Time = 1_000_000;
const SECOND: Time = 1_000_000_000;

/// The real time after which a run says that it still runs.
const NOTICE_SECONDS: u64 = 60;

/// The state that the watchdog shares with the supervisor.
#[derive(Default)]
struct Progress {
    /// The virtual time of the latest step.
    now: AtomicU64,
    running_thread: AtomicI32,
    is_stuck: AtomicBool,
}

pub(crate) fn run(simulation: &Simulation) -> Report {
    let progress = Arc::new(Progress::default());
    let (is_running, has_ended) = mpsc::channel::<()>();
    thread::scope(|scope| {
        // Tracing, the choice of a core, the layout of addresses and the descriptors are properties of this thread.
        let supervisor = scope.spawn(|| {
            let _is_running = is_running;
            supervise(simulation, &progress).unwrap_or_else(|error| Report {
                failure: Some(format!("the simulation cannot start: {error}")),
                ..Report::default()
            })
        });
        watch(simulation, &progress, &has_ended);
        let report = supervisor.join();
        report.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Until the run has ended, stops a thread that keeps its turn, and says where the output of a long run is.
fn watch(simulation: &Simulation, progress: &Progress, has_ended: &mpsc::Receiver<()>) {
    let (mut seen, mut still_seconds, mut queued_before) = (0, 0, 0);
    for seconds in 1.. {
        if has_ended.recv_timeout(Duration::from_secs(1)) != Err(RecvTimeoutError::Timeout) {
            return;
        }
        let (now, thread) = (
            progress.now.load(Relaxed),
            progress.running_thread.load(Relaxed),
        );
        let queued = queued_seconds(thread);
        if replace(&mut seen, now) == now {
            still_seconds += 1;
        } else {
            (still_seconds, queued_before) = (0, queued);
        }
        // A busy machine must not fail the run.
        let limit = simulation.watchdog.as_secs().max(1);
        let limit = limit.saturating_add(queued.saturating_sub(queued_before));
        if still_seconds >= limit && thread > 0 {
            progress.is_stuck.store(true, Relaxed);
            // This fails only if the thread has ended, which wakes the supervisor too.
            let _ = kill(Pid::from_raw(thread), Signal::SIGSTOP);
        }
        if seconds == NOTICE_SECONDS {
            let (seed, output) = (simulation.seed, Scratch::path(simulation).join("output"));
            let (time, output) = (now / SECOND, output.display());
            let notice = format!(
                "seed {seed} still runs, at {time} s of virtual time; its output is in {output}\n"
            );
            // The test harness would hold back what `eprintln!` prints.
            let _ = io::stderr().write_all(notice.as_bytes());
        }
    }
}

/// The time for which a thread has waited for a core since its start; 0 if the kernel does not say.
fn queued_seconds(thread: i32) -> u64 {
    let figures = fs::read_to_string(format!("/proc/{thread}/schedstat")).unwrap_or_default();
    let nanoseconds = figures.split(' ').nth(1).and_then(|it| it.parse().ok());
    nanoseconds.unwrap_or(0) / SECOND
}

fn supervise(simulation: &Simulation, progress: &Arc<Progress>) -> Result<Report> {
    // Addresses seed some hash tables.
    let fixed = personality::get().map(|persona| persona | Persona::ADDR_NO_RANDOMIZE);
    fixed.and_then(personality::set).map_err(|error| {
        format!("address randomisation cannot be switched off ({error}). {IN_CONTAINERS}")
    })?;
    separate_descriptors().map_err(|error| {
        format!("the supervisor cannot have descriptors of its own ({error}). {IN_CONTAINERS}")
    })?;
    // The supervisor has two descriptors for each connection, and one for each unsynced file.
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    let _ = setrlimit(Resource::Nofile, limit);
    let _core = claim_core();

    let scratch = Scratch::lock(simulation)?;
    let run = |trace| World::run(simulation, scratch.emptied()?, trace, progress.clone());
    let (mut report, trace) = run(Trace::new(simulation)?)?;
    if simulation.repeats && report.failure.is_none() {
        let (second, _) = run(trace.for_repetition(simulation)?)?;
        let is_same = second.trace == report.trace;
        let difference = (!is_same).then(|| "the second run has ended differently".to_owned());
        report.failure = second.failure.or(difference);
    }
    Ok(report)
}

const IN_CONTAINERS: &str = "Docker needs the option `--security-opt seccomp=unconfined`.";

/// Gives the calling thread a table of descriptors of its own, with only the standard streams.
///
/// A child that another thread starts has copies of that thread's descriptors until its `exec`. With a shared table, these would
/// keep the simulated programs' sockets and pipes open, and delay the end of a stream by some real time.
fn separate_descriptors() -> Result<()> {
    unshare(CloneFlags::CLONE_FILES)?;
    let mut copies = Vec::new();
    for entry in fs::read_dir("/proc/thread-self/fd")? {
        copies.push(entry?.file_name().to_string_lossy().parse()?);
    }
    for copy in copies.into_iter().filter(|number| *number > 2) {
        // One of them was that of the listing, which is closed already.
        let _ = close(copy);
    }
    Ok(())
}

/// Binds the calling thread and its future children to the core with the fewest simulations. Waking a thread on another core
/// takes a third longer. The returned socket is the claim, which other processes see too.
fn claim_core() -> Option<UnixDatagram> {
    let this_thread = Pid::from_raw(0);
    let allowed = sched_getaffinity(this_thread).ok()?;
    let cores = (0..CpuSet::count()).filter(|core| allowed.is_set(*core) == Ok(true));
    let mut places = (0..64).flat_map(|rank| cores.clone().map(move |core| (rank, core)));
    places.find_map(|(rank, core)| {
        let name = format!("quorate-lockstep/core/{core}/{rank}");
        let claim = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(name).ok()?).ok()?;
        let mut only = CpuSet::new();
        only.set(core).ok()?;
        sched_setaffinity(this_thread, &only).ok()?;
        Some(claim)
    })
}

const SCRATCH_PREFIX: &str = "quorate-lockstep-";

/// Deletes the directories that runs have left when they were interrupted, which would otherwise fill the memory.
fn remove_abandoned(parent: &Path) {
    for entry in parent.read_dir().into_iter().flatten().flatten() {
        if entry
            .file_name()
            .to_string_lossy()
            .starts_with(SCRATCH_PREFIX)
            && entry
                .metadata()
                .is_ok_and(|it| it.is_dir() && it.uid() == getuid().as_raw())
            && let Ok(lock) = File::open(entry.path())
            && lock.try_lock().is_ok()
            && lock.metadata().is_ok_and(|it| it.nlink() > 0)
        {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

/// The directory of a run. Programs see its path, so a replay must get the same one, and waits while that is in use.
struct Scratch {
    path: PathBuf,
    _lock: File,
}

impl Scratch {
    fn path(simulation: &Simulation) -> PathBuf {
        let (user, mut name) = (getuid().as_raw(), DefaultHasher::new());
        let (program, arguments) = (&simulation.program, &simulation.arguments);
        (user, program, arguments, simulation.seed).hash(&mut name);
        let memory = rustix::fs::statvfs("/dev/shm");
        let parent = match memory.is_ok_and(|it| it.f_blocks * it.f_frsize >= 1 << 30) {
            true => PathBuf::from("/dev/shm"),
            false => std::env::temp_dir(),
        };
        parent.join(format!("{SCRATCH_PREFIX}{:016x}", name.finish()))
    }

    fn lock(simulation: &Simulation) -> Result<Self> {
        let path = Scratch::path(simulation);
        path.parent().into_iter().for_each(remove_abandoned);
        loop {
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(&path)?;
            let lock = match File::open(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                opened => opened?,
            };
            lock.lock()?;
            // Another run has deleted the directory.
            if lock.metadata()?.nlink() == 0 {
                continue;
            }
            let entry = fs::symlink_metadata(&path)?;
            if !entry.is_dir() || entry.uid() != getuid().as_raw() {
                return Err(format!("{} belongs to another user", path.display()).into());
            }
            return Ok(Scratch { path, _lock: lock });
        }
    }

    fn emptied(&self) -> Result<&Path> {
        for part in ["tmp", "trash", "system"].map(|name| self.path.join(name)) {
            if part.exists() {
                fs::remove_dir_all(&part)?;
            }
            fs::create_dir(part)?;
        }
        Ok(&self.path)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // A leftover temporary file is no reason to fail a test.
        let _ = fs::remove_dir_all(&self.path);
    }
}
