//! Runs a program under a session, so that none of its processes outlives the session's locks.
//!
//! The program is the leader of a new process group, and has ended when that group is empty. The groups that its
//! descendants create, as `timeout` does, count as well. A process detaches itself by starting a new session (`setsid`).
//!
//! The program is stopped when the session is lost. A process that is killed or stopped cannot do that, so each program
//! has a watchdog process: see [`init`].
//!
//! On Linux, a descendant's group is found only if its parent process still runs when the program is stopped.
//!
//! # Signals
//!
//! | event | effect on the program |
//! |---|---|
//! | SIGINT, SIGTERM or SIGQUIT | All its processes get the signal. |
//! | SIGHUP | With a terminal, all its processes get the signal. Otherwise only the first one does, so a server can reload. |
//! | SIGUSR1, SIGUSR2, SIGALRM, SIGVTALRM, SIGPROF, SIGXCPU or SIGIO | Its first process gets the signal. |
//! | Its first process dies of a signal, or exits after a request to end | The others get SIGTERM, and SIGKILL 10 seconds later. |
//! | The lease is lost | All get SIGTERM, and SIGKILL at most a tenth of the time to live later. That is before the cluster releases the lock. |
//! | The supervisor dies | The watchdog sends SIGTERM, and SIGKILL 10 seconds later or before the lease expires, whichever is first. |
//! | The supervisor is stopped until its lease runs out | The watchdog sends SIGKILL before the lease expires. |
//!
//! `quorate saga` passes no signals on. Each signal in the first three rows ends it: its programs get SIGTERM, and SIGKILL 10
//! seconds later.
//!
//! On Linux, a signal that is ignored at the start stays ignored, also in the program. `nohup` and the background jobs of a
//! shell script rely on this. The same holds for `quorate node`, `collector`, `demo` and `cluster local`, except that SIGHUP
//! always makes a server reload.

mod groups;
mod terminal;
mod watchdog;

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::pin::pin;
use std::process::{Child, Command, ExitStatus};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_process::clock::continuous as now;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::sleep;

use self::groups::Groups;
use self::terminal::Terminal;
use self::watchdog::Watchdog;
use crate::Session;
pub use quorate_process::signals::Signals;

/// The time between SIGTERM and SIGKILL while the session is still valid.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The time after which [`Notice::Remaining`] is reported.
const NOTICE_AFTER: Duration = Duration::from_secs(1);

/// The range of the interval between checks. Only a process's parent is notified of its end, so the others are polled.
const POLL_MIN: Duration = Duration::from_millis(5);
const POLL_MAX: Duration = Duration::from_millis(250);

/// Whether [`init`] was called.
static INITIALIZED: AtomicBool = AtomicBool::new(false);

/// Enables watchdogs, and passing Ctrl-Z on to programs. Call it first in `main`.
///
/// A watchdog is a second process of this executable, in which this function does not return. It ends the program when
/// this process dies, and kills the program before the lease expires when this process is stopped.
/// `QUORATE_WATCHDOG=off` in the environment disables watchdogs.
pub fn init() {
    watchdog::run_if_requested();
    INITIALIZED.store(true, Ordering::Relaxed);
}

fn is_initialized() -> bool {
    INITIALIZED.load(Ordering::Relaxed)
}

/// How a program has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Exit {
    /// The session was valid to the end. This is the status of the program's first process.
    Status(ExitStatus),
    /// The session was lost.
    Lost,
}

/// An event that the user should be informed of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Notice {
    /// The session is lost, and the program is being stopped.
    Lost,
    /// The first process has exited, and the others are awaited.
    Remaining,
    /// The program is stopped until it can use the terminal.
    NeedsTerminal,
}

impl Notice {
    /// A sentence about the program `name`.
    pub fn describe(self, name: &str) -> String {
        match self {
            Notice::Lost => format!(
                "the session has ended, and its lock, leadership or place at a barrier is lost: {name} is stopped"
            ),
            Notice::Remaining => format!(
                "{name} has exited; waiting for the processes that it has left running (start a daemon with setsid)"
            ),
            Notice::NeedsTerminal => {
                format!("{name} is stopped until the terminal is available to it")
            }
        }
    }
}

/// A running program. If it is dropped before its end, its processes get SIGTERM but are not awaited.
pub struct Program {
    child: Child,
    /// The status of `child`, once it has been reaped.
    status: Option<ExitStatus>,
    child_changed: unix::Signal,
    groups: Groups,
    terminal: Option<Terminal>,
    watchdog: Option<Watchdog>,
    lease: Option<Lease>,
    /// The last signal that was passed on and asks the program to end.
    asked_to_end: Option<Signal>,
    /// The time of SIGKILL, once SIGTERM has been sent.
    kill_at: Option<Duration>,
}

/// The session under which a program runs.
struct Lease {
    session: Session,
    /// The time between the end of the session and SIGKILL.
    grace: Duration,
}

impl Lease {
    /// The time by which the program must be killed, unless the session is renewed.
    fn deadline(&mut self) -> Duration {
        // In this order, a pause between the two readings makes the deadline earlier.
        let (now, remaining) = (now(), self.session.remaining());
        // A session has at most 4/5 of its time to live left, so this is at most half of the fifth by which it ends early.
        self.grace = self.grace.max(remaining / 8);
        now + remaining + self.grace
    }
}

impl Program {
    /// Starts `command` under `session`. Must be called within a tokio runtime.
    ///
    /// # Errors
    ///
    /// If the program or its watchdog cannot be started.
    pub fn start(command: Command, session: &Session) -> io::Result<Self> {
        let mut program = Program::spawn(command, Some(session))?;
        if let Some(terminal) = &mut program.terminal {
            terminal.run_as_job();
        }
        Ok(program)
    }

    /// Starts a program that may be one of several, so it gets the terminal only when it uses it.
    pub(crate) fn spawn(mut command: Command, session: Option<&Session>) -> io::Result<Self> {
        let child_changed = unix::signal(SignalKind::child())?;
        let terminal = terminal::open()?;
        let watchdog = Watchdog::start()?;
        let child = match command.process_group(0).spawn() {
            Ok(child) => child,
            Err(error) => {
                watchdog.into_iter().for_each(Watchdog::cancel);
                return Err(error);
            }
        };
        let group = Pid::from_child(&child);
        let mut program = Program {
            child,
            status: None,
            child_changed,
            groups: Groups::new(group),
            terminal: terminal.map(|device| Terminal::new(device, group)),
            watchdog,
            lease: session.map(|session| Lease {
                session: session.clone(),
                grace: Duration::ZERO,
            }),
            asked_to_end: None,
            kill_at: None,
        };
        program.renew_watchdog();
        Ok(program)
    }

    /// The pipe to the program's standard input, if its command has one.
    pub fn take_stdin(&mut self) -> Option<OwnedFd> {
        self.child.stdin.take().map(OwnedFd::from)
    }

    /// Waits until all processes of the program have ended, and passes `signals` on to it.
    ///
    /// # Errors
    ///
    /// If another part of this process has reaped the program.
    pub async fn wait(self, signals: &mut Signals, notify: impl Fn(Notice)) -> io::Result<Exit> {
        self.supervise(Some(signals), std::future::pending(), notify)
            .await
    }

    /// [`Program::wait`] that also stops the program once `cancelled` is ready.
    pub(crate) async fn supervise(
        mut self,
        mut signals: Option<&mut Signals>,
        cancelled: impl Future<Output = ()>,
        notify: impl Fn(Notice),
    ) -> io::Result<Exit> {
        let mut cancelled = pin!(cancelled);
        let mut notified = Vec::new();
        let mut notify_once = |notice| {
            if !notified.contains(&notice) {
                notified.push(notice);
                terminal::as_foreground(|| notify(notice));
            }
        };
        let mut exited_at = None;
        loop {
            self.reap()?;
            let lost = self.renew_watchdog();
            if lost {
                notify_once(Notice::Lost);
            }
            if self.kill_at.is_some_and(|time| time <= now()) {
                self.groups.signal(Signal::KILL);
            }
            let mut pause = self.pause();
            if let Some(status) = self.status {
                if !self.groups.any_alive() {
                    self.watchdog.take().into_iter().for_each(Watchdog::cancel);
                    return Ok(if lost {
                        Exit::Lost
                    } else {
                        Exit::Status(status)
                    });
                }
                if self.asked_to_end.is_some() || status.signal().is_some() {
                    self.terminate(STOP_TIMEOUT);
                }
                let waited = now().saturating_sub(*exited_at.get_or_insert_with(now));
                if waited >= NOTICE_AFTER {
                    notify_once(Notice::Remaining);
                }
                pause = pause.min(waited.max(POLL_MIN));
            } else if let Some(terminal) = &mut self.terminal
                && !terminal.serve_request()
            {
                notify_once(Notice::NeedsTerminal);
            }
            tokio::select! {
                _ = self.child_changed.recv() => {}
                () = sleep(pause) => {}
                Some(signal) = async { Some(signals.as_mut()?.next().await) } => self.forward(signal.number()),
                Some(()) = async { self.terminal.as_mut()?.follow_continue().await } => {}
                () = &mut cancelled, if self.kill_at.is_none() => self.terminate(STOP_TIMEOUT),
            }
        }
    }

    /// The time until the next check: well before the session ends or SIGKILL is due.
    fn pause(&self) -> Duration {
        let lease = self.lease.iter().map(|lease| lease.session.remaining() / 2);
        let kill = self.kill_at.map(|time| time.saturating_sub(now()));
        lease.chain(kill).fold(POLL_MAX, Ord::min).max(POLL_MIN)
    }

    /// Sends the current deadline to the watchdog. If the session is lost, stops the program and returns `true`.
    fn renew_watchdog(&mut self) -> bool {
        if let Some(lease) = &self.lease
            && lease.session.remaining().is_zero()
        {
            self.terminate(lease.grace);
            return true;
        }
        let deadline = self.lease.as_mut().map(Lease::deadline);
        if let Some(watchdog) = &mut self.watchdog {
            watchdog.renew(Pid::from_child(&self.child), deadline);
        }
        false
    }

    /// Handles the exit of the first process, or its stop by a signal.
    fn reap(&mut self) -> io::Result<()> {
        if self.status.is_some() {
            return Ok(());
        }
        let options = WaitOptions::NOHANG | WaitOptions::UNTRACED;
        let Some((_, status)) = waitpid(Some(Pid::from_child(&self.child)), options)? else {
            return Ok(());
        };
        if !status.stopped() {
            self.status = Some(ExitStatus::from_raw(status.as_raw()));
        }
        if let Some(terminal) = &mut self.terminal {
            let named = |number: Option<i32>| number.and_then(Signal::from_named_raw);
            match named(status.stopping_signal()) {
                Some(signal) if self.kill_at.is_none() => terminal.program_stopped(signal),
                Some(_) => {}
                None => terminal.program_exited(
                    named(status.terminating_signal())
                        .filter(|signal| Some(*signal) != self.asked_to_end),
                ),
            }
        }
        Ok(())
    }

    /// Passes a signal on: a request to end goes to all processes, any other signal only to the first.
    fn forward(&mut self, number: i32) {
        let Some(signal) = Signal::from_named_raw(number) else {
            return;
        };
        // Without a terminal, SIGHUP usually asks a server to reload, and would kill its children.
        let asks_to_end = [Signal::INT, Signal::TERM, Signal::QUIT].contains(&signal)
            || (signal == Signal::HUP && self.terminal.is_some());
        if asks_to_end || self.status.is_some() {
            self.asked_to_end = Some(signal);
            self.groups.signal(signal);
            self.groups.signal(Signal::CONT);
        } else {
            // The signal may end the first process, and its children's groups can be found only before that.
            self.groups.any_alive();
            let _ = kill_process(Pid::from_child(&self.child), signal);
        }
    }

    /// Sends SIGTERM unless it was sent before, and schedules SIGKILL.
    fn terminate(&mut self, grace: Duration) {
        if self.kill_at.is_none() && self.asked_to_end != Some(Signal::TERM) {
            self.groups.terminate();
        }
        let time = now() + grace;
        self.kill_at = Some(self.kill_at.map_or(time, |earlier| earlier.min(time)));
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // A watchdog does the same when its pipe is closed.
        if self.watchdog.is_none() {
            self.groups.terminate();
        }
    }
}
