//! One process, and the addresses that it needs.

use crate::wait::eventually;
use quorate_lockstep::{Host, is_simulated};
use quorate_process::ports;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// The number of lines of a log that are shown when a wait fails.
const LINES_SHOWN: usize = 20;

/// The virtual time within which a server has installed its signal handlers.
const START_TIME: Duration = Duration::from_millis(300);

/// The real time that a server gets to install its signal handlers, on a system without `/proc`.
const REAL_START_TIME: Duration = Duration::from_secs(10);

/// The hosts that [`host_of`] has returned. A simulated test has a process of its own, so these are all its hosts.
static HOSTS: Mutex<BTreeSet<Host>> = Mutex::new(BTreeSet::new());

/// How a process has ended by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ended {
    /// Its exit status; nothing if a signal ended it.
    pub code: Option<i32>,
}

/// A process that is killed when it is dropped.
pub struct Process {
    child: RefCell<Child>,
    log: PathBuf,
    started: Instant,
}

impl Process {
    /// Starts a command whose log is appended to the file at `log`. In a simulation, it runs on [`host_of`] that file.
    pub fn start(command: &mut Command, log: &Path) -> Self {
        let file = File::options().create(true).append(true).open(log);
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command.stderr(file.expect("a log can be opened"));
        let child = host_of(log).run(|| command.spawn());
        Process {
            child: RefCell::new(child.expect("the binary can be run")),
            log: log.to_owned(),
            started: Instant::now(),
        }
    }

    /// Kills the process. In a simulation, its host may lose power.
    pub fn crash(self) {
        if self.runs() && maybe_lose_power(host_of(&self.log)) {
            eprintln!("power failure: {}", self.log.display());
        }
    }

    /// Sends a signal. After SIGSTOP in real time, waits a while until the process has stopped: its other threads keep
    /// answering until the one that gets the signal runs.
    pub fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.child.borrow().id()).ok();
        let pid = pid.and_then(Pid::from_raw).expect("a process has an id");
        kill_process(pid, signal).expect("a child that was not waited for can be signalled");
        let events = WaitIdOptions::STOPPED | WaitIdOptions::EXITED;
        let peek = events | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let is_active = || matches!(waitid(WaitId::Pid(pid), peek), Ok(None));
        let must_wait = signal == Signal::STOP && !is_simulated();
        let polls = if must_wait { 5000 } else { 0 };
        for _ in (0..polls).take_while(|_| is_active()) {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Whether the process has installed its handler of SIGTERM, or has exited. Before that, the signal would kill it.
    pub(crate) fn is_ready_for_sigterm(&self) -> bool {
        if is_simulated() {
            return self.started.elapsed() > START_TIME;
        }
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.id()));
        let Ok(status) = status else {
            return !self.runs() || self.started.elapsed() > REAL_START_TIME;
        };
        let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
        let caught = caught.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
        !self.runs() || caught.is_none_or(|mask| mask & (1 << (Signal::TERM.as_raw() - 1)) != 0)
    }

    /// Whether the process has not exited.
    pub fn runs(&self) -> bool {
        self.exit().is_none()
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.borrow().id()
    }

    fn exit(&self) -> Option<Ended> {
        let status = self.child.borrow_mut().try_wait();
        let status = status.expect("a child can be waited for")?;
        let code = status.code();
        Some(Ended { code })
    }

    /// Whether the process has exited with a status other than 0.
    pub(crate) fn has_failed(&self) -> bool {
        self.exit()
            .and_then(|ended| ended.code)
            .is_some_and(|code| code != 0)
    }

    fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Like [`eventually`], for a result that needs this process.
    ///
    /// # Panics
    ///
    /// With the end of the log, as soon as the process has ended without the result.
    pub async fn eventually<T, F>(&self, what: &str, mut attempt: impl FnMut() -> F) -> T
    where
        F: Future<Output = Option<T>>,
    {
        eventually(what, || {
            // The status is read first, so that the last attempt sees everything that the process has done.
            let status = self.child.borrow_mut().try_wait();
            let status = status.expect("a child can be waited for");
            let attempt = attempt();
            async move {
                let found = attempt.await;
                if let (None, Some(status)) = (&found, status) {
                    let log = self.log();
                    let lines: Vec<&str> = log.lines().collect();
                    let end = lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n");
                    panic!("the process has ended ({status}) before: {what}\n{end}");
                }
                found
            }
        })
        .await
    }

    /// Like [`Process::eventually`], for a condition.
    pub async fn until(&self, what: &str, condition: impl Fn() -> bool) {
        self.eventually(what, || async { condition().then_some(()) })
            .await;
    }

    /// Waits until the process exits.
    pub async fn ended(self) -> Ended {
        eventually("the process ends", || async { self.exit() }).await
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let child = self.child.get_mut();
        // Fails only if it has ended already. SIGKILL ends a stopped process, too.
        let _ = child.kill();
        let _ = child.wait();
    }
}

/// The host of the processes that write this log. So a server keeps its host when it restarts.
pub fn host_of(log: &Path) -> Host {
    let host = Host::named(&log.to_string_lossy());
    HOSTS.lock().expect("no holder has panicked").insert(host);
    host
}

/// The resident memory of a process, in MiB; nothing if it does not run.
pub fn memory_mib(pid: u32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let resident = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: u64 = resident.split_whitespace().next()?.parse().ok()?;
    Some(kib >> 10)
}

/// In half of the calls in a simulation, cuts the power of `host` and restores it at once. Returns whether it has.
fn maybe_lose_power(host: Host) -> bool {
    let loses_power = is_simulated() && rand::random();
    if loses_power {
        host.lose_power();
        host.run(|| ());
    }
    loses_power
}

/// Renames a data directory, or a part of one. In a simulation, no later power failure undoes the writes that it has.
pub fn move_data(from: &Path, to: &Path) {
    flush_disks();
    std::fs::rename(from, to).expect("a data directory can be moved");
}

/// Makes the writes of all hosts of a simulation durable, as the time would that an operator needs to move files.
pub fn flush_disks() {
    if !is_simulated() {
        return;
    }
    // `sync` covers only the caller's host. A host without power has nothing to write, and a visit would switch it on.
    rustix::fs::sync();
    let hosts = HOSTS.lock().expect("no holder has panicked").clone();
    for host in hosts.into_iter().filter(|host| host.has_power()) {
        host.run(rustix::fs::sync);
    }
}

/// Pairs of free addresses that no other test gets, in this process or another.
pub fn free_addresses<const N: usize>() -> [[String; 2]; N] {
    let address = || ports::reserve().expect("a free port").to_string();
    std::array::from_fn(|_| [address(), address()])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wait::until;

    fn shell(script: &str, dir: &Path) -> Process {
        let mut command = crate::programs::command("sh");
        Process::start(command.args(["-c", script]), &dir.join("log"))
    }

    #[tokio::test]
    #[should_panic(expected = "exit status: 4) before: it is ready\nport in use")]
    async fn a_wait_fails_with_the_log_when_its_process_has_ended() {
        let dir = tempfile::tempdir().unwrap();
        let process = shell("echo port in use >&2; exit 4", dir.path());
        process.until("it is ready", || false).await;
    }

    #[crate::simulated]
    fn a_flush_covers_all_hosts_and_leaves_their_power_as_it_is() {
        let dir = tempfile::tempdir().unwrap();
        let files = Vec::from_iter((0..16).map(|number| dir.path().join(number.to_string())));
        for file in &files {
            host_of(file).run(|| std::fs::write(file, "kept").unwrap());
        }
        let off = host_of(&dir.path().join("off"));
        off.lose_power();
        flush_disks();
        assert!(!off.has_power());
        for file in &files {
            host_of(file).lose_power();
            assert_eq!(std::fs::read_to_string(file).unwrap(), "kept");
        }
    }

    #[tokio::test]
    async fn a_wait_sees_the_last_output_of_a_process() {
        let dir = tempfile::tempdir().unwrap();
        let process = shell("echo done >&2", dir.path());
        until("it ends", || !process.runs()).await;
        process
            .until("it is done", || process.log() == "done\n")
            .await;
    }
}
