//! A process that ends a program when its supervisor is killed or stopped.
//!
//! The supervisor writes lines with the program's process group and a deadline to the watchdog's standard input. The
//! watchdog sends SIGTERM when that pipe is closed, and SIGKILL at the last deadline.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{env, process, thread};

use nix::sys::signal::SigSet;
use quorate_process::clock::continuous as now;
use quorate_process::processes::executable;
use rustix::process::{Pid, Signal};

use super::groups::Groups;
use super::{POLL_MAX, POLL_MIN, STOP_TIMEOUT, is_initialized};

/// The `argv[0]` that makes a process a watchdog.
const NAME: &str = "quorate-watchdog";

/// The environment variable that disables watchdogs if it is `off`.
const SWITCH: &str = "QUORATE_WATCHDOG";

/// The supervisor's handle. Dropping it makes the watchdog end the program.
pub(super) struct Watchdog(Child);

impl Watchdog {
    /// Starts a watchdog; `None` if watchdogs are not enabled.
    pub(super) fn start() -> io::Result<Option<Self>> {
        if !is_initialized() || env::var_os(SWITCH).is_some_and(|value| value == "off") {
            return Ok(None);
        }
        let started = executable().and_then(|executable| {
            Command::new(executable)
                .arg0(NAME)
                .stdin(Stdio::piped())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                // Signals for the supervisor's group or the program's must not reach the watchdog.
                .process_group(0)
                .spawn()
        });
        let child = started.map_err(|error| {
            let why = format!("its watchdog cannot be started ({SWITCH}=off disables it): {error}");
            io::Error::new(error.kind(), why)
        })?;
        if let Some(pipe) = &child.stdin {
            rustix::io::ioctl_fionbio(pipe, true)?;
        }
        Ok(Some(Watchdog(child)))
    }

    /// Sets the group to watch, and the time on [`now`]'s clock at which it is killed.
    pub(super) fn renew(&mut self, group: Pid, deadline: Option<Duration>) {
        let millis = deadline.map_or(u64::MAX.into(), |time| time.as_millis());
        let line = format!("{} {millis}\n", group.as_raw_pid());
        if let Some(pipe) = &mut self.0.stdin {
            // A write of this size is atomic. It fails only if the watchdog itself was killed or stopped.
            let _ = pipe.write(line.as_bytes());
        }
    }

    /// Ends the watchdog without any effect on the program.
    pub(super) fn cancel(mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// If this process was started as a watchdog, does that work and exits.
pub(super) fn run_if_requested() {
    if env::args_os().next().is_some_and(|name| name == NAME) {
        // A service manager sends SIGTERM to all processes, and the watchdog must be the last to end.
        let _ = SigSet::all().thread_block();
        watch();
        process::exit(0);
    }
}

fn watch() {
    let (sender, renewals) = mpsc::sync_channel(16);
    thread::spawn(move || {
        let lines = io::stdin().lines().map_while(Result::ok);
        lines
            .filter_map(|line| parse(&line))
            .try_for_each(|renewal| sender.send(renewal))
    });
    let Ok((group, mut deadline)) = renewals.recv() else {
        return;
    };
    let mut groups = Groups::new(group);
    // The waits are short because their timer does not advance while the machine is suspended.
    let pause = |deadline: Duration| deadline.saturating_sub(now()).clamp(POLL_MIN, POLL_MAX);
    loop {
        match renewals.recv_timeout(pause(deadline)) {
            Ok((_, renewed)) => deadline = renewed,
            Err(RecvTimeoutError::Timeout) if now() < deadline => {}
            Err(RecvTimeoutError::Timeout) => break,
            Err(RecvTimeoutError::Disconnected) => {
                deadline = deadline.min(now() + STOP_TIMEOUT);
                groups.terminate();
                while now() < deadline && groups.any_alive() {
                    thread::sleep(pause(deadline));
                }
                break;
            }
        }
    }
    groups.signal(Signal::KILL);
}

fn parse(line: &str) -> Option<(Pid, Duration)> {
    let (group, millis) = line.split_once(' ')?;
    // For `kill`, group 1 means all processes.
    let group = Pid::from_raw(group.parse().ok().filter(|id| *id > 1)?)?;
    Some((group, Duration::from_millis(millis.parse().ok()?)))
}
