//! The beginning and the end of threads and processes, and signals.

use super::calls::{Action, Call, fail};
use super::descriptors::Descriptor;
use super::tracee::{self, Entry, Memory};
use super::world::{Thread, Wait, World, cpu_time};
use super::{IN_CONTAINERS, NEVER, Result, exec};
use fastrand::Rng;
use nix::libc;
use nix::sys::ptrace::{self, Options};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::WaitStatus;
use nix::unistd::{Pid, getpgid};
use rustix::process::{PidfdFlags, pidfd_open};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::Ordering::Relaxed;

/// The first id that `getpid` and `gettid` return. Real ids differ between runs, and are at most 2^22.
pub(super) const FIRST_ID: u64 = 5_000_000;

/// The shell waits until the supervisor has attached, and then becomes the program.
const LAUNCHER: &str = r#"echo >&0 && read -r _ && exec "$0" "$@" </dev/null"#;

/// Hides RDRAND and RDSEED from AWS-LC and OpenSSL, which would mix the processor's entropy into keys.
const CPU_FEATURES: (&str, &str) = ("OPENSSL_ia32cap", "~0x4000000000000000:~0x40000");

/// Keeps mimalloc from asking for huge pages. Clearing them takes a third of the kernel's time in a run of short-lived processes.
const SMALL_PAGES: (&str, &str) = ("MIMALLOC_ALLOW_THP", "0");

pub(super) struct Process {
    real_id: Pid,
    parent: u64,
    /// The host whose power failure kills the process.
    pub(super) host: usize,
    pub(super) pidfd: OwnedFd,
    pub(super) memory: Memory,
    pub(super) descriptors: BTreeMap<i32, Descriptor>,
    pub(super) random: Rng,
}

/// A set of signals in the status of a thread, such as `SigBlk`.
fn signal_set(thread: Pid, name: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{thread}/status")).unwrap_or_default();
    let mut lines = status.lines();
    let digits = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(":\t"));
    u64::from_str_radix(digits.unwrap_or_default(), 16).unwrap_or(0)
}

impl World<'_> {
    /// Starts the first program, and leaves it stopped before its first instruction.
    pub(super) fn start(&mut self) -> Result<()> {
        let (mut ours, theirs) = UnixStream::pair()?;
        let output = File::create(self.dir.join("output"))?;
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", LAUNCHER]).arg(&self.simulation.program);
        shell.args(&self.simulation.arguments);
        // The test harness reads the description of the terminal, and the C library reads that of the locale.
        shell.env_remove("TERM").env_remove("LANGUAGE");
        shell.env("LC_ALL", "C.UTF-8").env("RUST_TEST_THREADS", "2");
        shell.envs(self.simulation.variables.iter().cloned());
        shell
            .envs([CPU_FEATURES, SMALL_PAGES])
            .env("TMPDIR", self.dir.join("tmp"));
        shell.stdin(OwnedFd::from(theirs));
        let child = shell.stdout(output.try_clone()?).stderr(output).spawn()?;
        drop(shell);
        let id = Pid::from_raw(child.id() as i32);
        ours.read_exact(&mut [0])?;
        self.add_thread(id, 0, true)?;
        let options = Options::PTRACE_O_TRACESYSGOOD
            | Options::PTRACE_O_TRACESECCOMP
            | Options::PTRACE_O_TRACECLONE
            | Options::PTRACE_O_TRACEFORK
            | Options::PTRACE_O_TRACEVFORK
            | Options::PTRACE_O_TRACEEXEC
            | Options::PTRACE_O_EXITKILL;
        ptrace::seize(id, options).map_err(|error| {
            format!("the program cannot be traced ({error}), as under a debugger. {IN_CONTAINERS}")
        })?;
        ours.write_all(b"\n")?;
        match tracee::wait(Some(id))? {
            WaitStatus::PtraceEvent(_, _, libc::PTRACE_EVENT_EXEC) => self.prepare_program(true),
            _ => Err(format!("{} cannot be run", self.simulation.program.display()).into()),
        }
    }

    /// Adds a child of process `parent`, or another thread of it.
    fn add_thread(&mut self, real_id: Pid, parent: u64, is_process: bool) -> Result<()> {
        self.last_id += 1;
        let id = self.last_id;
        let host = self.threads.get(self.current).map_or(0, |it| it.host);
        if is_process {
            let pid = rustix::process::Pid::from_raw(real_id.as_raw()).ok_or("no process id")?;
            let process = Process {
                real_id,
                parent,
                host,
                pidfd: pidfd_open(pid, PidfdFlags::empty())?,
                memory: Memory::open(real_id)?,
                descriptors: BTreeMap::new(),
                random: self.dice.fork(),
            };
            self.processes.insert(id, process);
        }
        self.threads.push(Thread {
            id,
            real_id,
            process: if is_process { id } else { parent },
            host,
            wake_at: self.now,
            held_until: 0,
            is_paused: false,
            has_signal: false,
            has_ended: false,
            wait: Wait::Time,
            call: None,
        });
        Ok(())
    }

    fn prepare_program(&mut self, is_first: bool) -> Result<()> {
        let (id, process) = (self.thread().process, self.process());
        let random = [process.random.u64(..), process.random.u64(..)];
        process.descriptors.clear();
        process.memory = exec::prepare(process.real_id, random, is_first)?;
        self.release_vfork(id);
        self.publish_time()
    }

    fn release_vfork(&mut self, child: u64) {
        for thread in &mut self.threads {
            if matches!(thread.wait, Wait::Vfork(id) if id == child) {
                (thread.wait, thread.wake_at) = (Wait::Time, self.now);
            }
        }
    }

    /// Lets the current thread run until its next simulated call. Returns `None` if it has ended, or waits for a child.
    pub(super) fn resume(&mut self) -> Result<Option<Entry>> {
        let (mut thread, process) = (self.thread().real_id, self.thread().process);
        self.progress.running_thread.store(thread.as_raw(), Relaxed);
        let (mut signal, mut is_exec) = (None, false);
        loop {
            ptrace::cont(thread, signal)?;
            // A signal or `exec` can end all threads, and the main one is reported only after the others are collected.
            let (status, has_child_stopped) =
                match signal.take().is_some() | std::mem::take(&mut is_exec) {
                    true => self.wait_for_any_thread()?,
                    false => (tracee::wait(Some(thread))?, false),
                };
            if self.progress.is_stuck.load(Relaxed) {
                let (thread, stack) = (self.thread().describe(), self.backtrace());
                let time = self.simulation.watchdog;
                return Err(format!(
                    "{thread} has kept its turn for {time:?} of real time. A loop that waits for another thread must \
                     sleep or yield.\n{stack}"
                )
                .into());
            }
            match status {
                WaitStatus::PtraceEvent(_, _, libc::PTRACE_EVENT_SECCOMP) => {
                    let entry = Entry::read(thread)?;
                    if entry.number != libc::SYS_execve {
                        return Ok(Some(entry));
                    }
                    is_exec = true;
                }
                WaitStatus::PtraceEvent(main, _, libc::PTRACE_EVENT_EXEC) => {
                    thread = main;
                    self.become_main_thread(main);
                    self.prepare_program(false)?;
                }
                WaitStatus::PtraceEvent(_, _, libc::PTRACE_EVENT_STOP) => {
                    return Err("job control is not supported".into());
                }
                WaitStatus::PtraceEvent(_, _, event) => {
                    let child = Pid::from_raw(ptrace::getevent(thread)? as i32);
                    if !has_child_stopped {
                        tracee::wait(Some(child))?;
                    }
                    let is_thread = Path::new(&format!("/proc/{thread}/task/{child}")).exists();
                    self.add_thread(child, process, !is_thread)?;
                    if event == libc::PTRACE_EVENT_VFORK {
                        let wait = Wait::Vfork(self.last_id);
                        (self.thread().wait, self.thread().wake_at) = (wait, NEVER);
                        return Ok(None);
                    }
                }
                WaitStatus::Stopped(_, received) => signal = Some(received),
                ended => {
                    self.reap(process, Some(ended));
                    return Ok(None);
                }
            }
        }
    }

    /// The next status of the current process, and whether the first stop of a new child was reported before it.
    fn wait_for_any_thread(&mut self) -> Result<(WaitStatus, bool)> {
        let (current, main) = (self.thread().real_id, self.process().real_id);
        let mut has_child_stopped = false;
        loop {
            match tracee::wait(None)? {
                WaitStatus::PtraceEvent(id, _, libc::PTRACE_EVENT_STOP) if id != current => {
                    has_child_stopped = true;
                }
                // `exec` has ended this thread.
                WaitStatus::Exited(id, _) if id != current && id != main => {}
                status => return Ok((status, has_child_stopped)),
            }
        }
    }

    /// After `exec`, the current thread is the only one of its process, and has the ids of the main thread.
    fn become_main_thread(&mut self, real_id: Pid) {
        let process = self.thread().process;
        for thread in self.threads.iter_mut().filter(|it| it.process == process) {
            (thread.has_ended, thread.wait) = (true, Wait::Time);
        }
        let thread = self.thread();
        (thread.id, thread.real_id, thread.has_ended) = (process, real_id, false);
        self.progress
            .running_thread
            .store(real_id.as_raw(), Relaxed);
    }

    fn has_other_threads(&self) -> bool {
        let Thread { id, process, .. } = self.threads[self.current];
        let is_other = |it: &Thread| it.process == process && it.id != id && !it.has_ended;
        self.threads.iter().any(is_other)
    }

    /// The stack of the current thread, which cannot continue afterwards.
    pub(super) fn backtrace(&mut self) -> String {
        let thread = self.thread().real_id;
        let _ = ptrace::detach(thread, Signal::SIGSTOP);
        let mut gdb = Command::new("gdb");
        gdb.args(["--batch", "--nx", "-ex", "backtrace 40", "--pid"]);
        let Ok(output) = gdb.arg(thread.to_string()).stdin(Stdio::null()).output() else {
            return "Install gdb to get a backtrace.".to_owned();
        };
        let output = String::from_utf8_lossy(&output.stdout);
        Vec::from_iter(output.lines().filter(|line| line.starts_with('#'))).join("\n")
    }

    pub(super) fn exit_thread(&mut self) -> Result<Action> {
        let Thread {
            id,
            real_id,
            process,
            ..
        } = *self.thread();
        if !self.has_other_threads() {
            return self.exit_process();
        }
        if id == process {
            return Err("the main thread ends without its process, which is not supported".into());
        }
        ptrace::cont(real_id, None)?;
        tracee::wait(Some(real_id))?;
        self.thread().has_ended = true;
        self.wake_joining_threads(process);
        Ok(Action::Pass)
    }

    pub(super) fn exit_process(&mut self) -> Result<Action> {
        let (real_id, process) = (self.process().real_id, self.thread().process);
        self.report.cpu_time += cpu_time(real_id);
        ptrace::cont(self.thread().real_id, None)?;
        self.reap(process, None);
        Ok(Action::Pass)
    }

    pub(super) fn kill(&mut self, process: u64) {
        let real_id = self.processes[&process].real_id;
        self.report.cpu_time += cpu_time(real_id);
        // The process is gone already if its start has failed.
        let _ = kill(real_id, Signal::SIGKILL);
        self.reap(process, None);
    }

    /// Waits until a dying process is gone and the kernel has closed its descriptors. `seen` is a status that was collected.
    fn reap(&mut self, id: u64, mut seen: Option<WaitStatus>) {
        let Some(process) = self.processes.remove(&id) else {
            return;
        };
        // The main thread is the first in the list, and is reported last.
        let threads = self.threads.iter_mut().rev();
        for thread in threads.filter(|it| it.process == id && !it.has_ended) {
            (thread.has_ended, thread.wait) = (true, Wait::Time);
            while let Ok(status) = tracee::wait(Some(thread.real_id)) {
                seen = Some(status);
                if matches!(status, WaitStatus::Exited(..) | WaitStatus::Signaled(..)) {
                    break;
                }
            }
        }
        self.release_vfork(id);
        for thread in &mut self.threads {
            if thread.process == process.parent && matches!(thread.wait, Wait::Child) {
                thread.wake(self.now);
            }
        }
        self.interrupt(process.parent, Signal::SIGCHLD);
        if id == FIRST_ID && self.report.failure.is_none() {
            self.has_ended = true;
            self.report.failure = match seen {
                Some(WaitStatus::Exited(_, 0)) => None,
                Some(WaitStatus::Exited(_, code)) => Some(format!("the exit status is {code}")),
                Some(WaitStatus::Signaled(_, signal, _)) => Some(format!("it ended with {signal}")),
                other => Some(format!("it ended with {other:?}")),
            };
        }
    }

    pub(super) fn wait_for_child(&mut self, call: &Call) -> Result<Action> {
        let is_waitid = call.entry.number == libc::SYS_waitid;
        let index = if is_waitid { 3 } else { 2 };
        let options = call.entry.arguments[index];
        if options & libc::WNOHANG as u64 != 0 {
            return Ok(Action::Pass);
        }
        let result = call.execute_with(index, options | libc::WNOHANG as u64)?;
        // `waitid` returns the child's id in the field `si_pid`.
        let child = call.entry.arguments[2] + 16;
        match result == 0 && !(is_waitid && self.memory().half_word(child)? != 0) {
            true => Ok(Action::Retry(Wait::Child, NEVER)),
            false => Ok(Action::Return(result)),
        }
    }

    /// `sigsuspend`, which the kernel may execute once a signal is pending that the new mask admits.
    pub(super) fn wait_for_signal(&mut self, call: &Call) -> Result<Action> {
        let (thread, mask) = (call.entry.thread, call.entry.arguments[0]);
        let pending = signal_set(thread, "ShdPnd") | signal_set(thread, "SigPnd");
        match pending & !self.memory().word(mask)? {
            0 => Ok(Action::Wait(Wait::Child, NEVER)),
            _ => Ok(Action::Pass),
        }
    }

    /// `kill`. A process outside the simulation never gets a signal.
    pub(super) fn signal_processes(&mut self, target: i32, number: i32) -> Result<Action> {
        let own_group = getpgid(Some(self.process().real_id))?.as_raw();
        let is_target = |id: u64, process: &Process| match target {
            1.. => target as u64 == id || target == process.real_id.as_raw(),
            _ => {
                let group = if target == 0 { own_group } else { -target };
                getpgid(Some(process.real_id)) == Ok(Pid::from_raw(group))
            }
        };
        let targets = self.processes.iter().filter(|(id, it)| is_target(**id, it));
        let targets = Vec::from_iter(targets.map(|(id, it)| (*id, it.real_id)));
        if targets.is_empty() {
            let stat = fs::read_to_string(format!("/proc/{target}/stat")).unwrap_or_default();
            // A child that has ended can be signalled until its parent has waited for it.
            return fail(if stat.contains(") Z ") {
                0
            } else {
                libc::ESRCH
            });
        }
        for (id, real_id) in targets {
            match Signal::try_from(number) {
                Err(_) if number == 0 => {}
                Err(_) => return Err(format!("the signal {number} is not supported").into()),
                Ok(Signal::SIGKILL) => self.kill(id),
                Ok(signal @ (Signal::SIGSTOP | Signal::SIGCONT)) => {
                    for thread in self.threads.iter_mut().filter(|it| it.process == id) {
                        thread.is_paused = signal == Signal::SIGSTOP;
                    }
                }
                Ok(signal) => {
                    kill(real_id, signal)?;
                    self.interrupt(id, signal);
                }
            }
        }
        Ok(Action::Yield(0))
    }

    /// `tgkill`, for a thread of the calling process.
    pub(super) fn signal_thread(&mut self, call: &Call) -> Result<Action> {
        let mut arguments = call.entry.arguments;
        arguments[0] = self.process().real_id.as_raw() as u64;
        let (process, wanted) = (self.thread().process, arguments[1]);
        let mut threads = self.threads.iter_mut().filter(|it| it.process == process);
        let Some(thread) = threads.find(|it| [it.id, it.real_id.as_raw() as u64].contains(&wanted))
        else {
            return fail(libc::ESRCH);
        };
        arguments[1] = thread.real_id.as_raw() as u64;
        thread.has_signal = true;
        thread.wake(self.now);
        call.entry.execute(arguments).map(Action::Return)
    }

    /// Wakes a thread that can take a signal which is pending for its process.
    fn interrupt(&mut self, process: u64, signal: Signal) {
        let Some(Process { real_id, .. }) = self.processes.get(&process) else {
            return;
        };
        let has = |thread: Pid, set: &str| signal_set(thread, set) >> (signal as i32 - 1) & 1 == 1;
        let is_ignored = match signal {
            Signal::SIGCHLD | Signal::SIGWINCH | Signal::SIGURG => !has(*real_id, "SigCgt"),
            _ => has(*real_id, "SigIgn"),
        };
        let threads = self.threads.iter_mut().filter(|_| !is_ignored);
        for thread in threads.filter(|it| it.process == process && !it.has_ended) {
            // A thread in `sigsuspend` has another mask than its status shows.
            thread.wake(self.now);
            let is_syncing = thread.call.as_ref().is_some_and(|call| call.sync.is_some());
            if !is_syncing && !has(thread.real_id, "SigBlk") {
                thread.has_signal = true;
                return;
            }
        }
    }
}
