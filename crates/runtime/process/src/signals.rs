//! The signals that operators send to a process.
//!
//! In a command, a signal that was ignored when the process started gets no handler. It stays ignored, also in child
//! processes, which `nohup` and a shell's background jobs rely on. A server handles its three signals in any case, so
//! that a script can stop it with SIGINT, and SIGHUP reloads its certificates even under `nohup`.

use std::future::poll_fn;
use std::sync::LazyLock;
use std::task::Poll;
use std::{fs, io};

use rustix::process::Signal as Raw;
use tokio::signal::unix::{self, SignalKind};

const USUAL: [Signal; 3] = [Signal::Interrupt, Signal::Terminate, Signal::Hangup];

/// The other standard signals that end a process by default, except for SIGKILL, SIGPIPE and those that report a fault.
const OTHERS: [Raw; 8] = [
    Raw::QUIT,
    Raw::USR1,
    Raw::USR2,
    Raw::ALARM,
    Raw::VTALARM,
    Raw::PROF,
    Raw::XCPU,
    Raw::IO,
];

/// A signal that was received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Signal {
    /// SIGINT, which Ctrl-C sends to all processes in the terminal's foreground.
    Interrupt,
    /// SIGTERM.
    Terminate,
    /// SIGHUP. A server reloads its certificates. For a command it means that the terminal is gone.
    Hangup,
    /// The number of another signal that [`Signals::terminating`] receives, such as SIGQUIT.
    Other(i32),
}

impl Signal {
    /// The number of the signal on this system.
    pub fn number(self) -> i32 {
        match self {
            Signal::Interrupt => Raw::INT.as_raw(),
            Signal::Terminate => Raw::TERM.as_raw(),
            Signal::Hangup => Raw::HUP.as_raw(),
            Signal::Other(number) => number,
        }
    }
}

/// A receiver of signals. Once one is created, its signals no longer end the process.
#[derive(Debug)]
pub struct Signals {
    receivers: Vec<(Signal, unix::Signal)>,
}

impl Signals {
    /// Installs a server's handlers for SIGINT, SIGTERM and SIGHUP. Must be called within a tokio runtime.
    ///
    /// # Errors
    ///
    /// If a handler cannot be installed.
    pub fn new() -> io::Result<Self> {
        Signals::with(USUAL)
    }

    /// [`Signals::new`] for a process that must stop its children before it exits. It also receives SIGQUIT, SIGUSR1,
    /// SIGUSR2, SIGIO and the signals of timers and of the CPU limit, but no signal that was ignored at the start.
    ///
    /// # Errors
    ///
    /// If a handler cannot be installed.
    pub fn terminating() -> io::Result<Self> {
        let others = OTHERS.map(|other| Signal::Other(other.as_raw()));
        let all = USUAL.into_iter().chain(others);
        Signals::with(all.filter(|signal| !was_ignored(signal.number())))
    }

    fn with(signals: impl IntoIterator<Item = Signal>) -> io::Result<Self> {
        let receivers = signals
            .into_iter()
            .map(|signal| Ok((signal, unix::signal(SignalKind::from_raw(signal.number()))?)))
            .collect::<io::Result<_>>()?;
        Ok(Signals { receivers })
    }

    /// Waits for the next signal. Cancel safe.
    pub async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            for (signal, receiver) in &mut self.receivers {
                if receiver.poll_recv(context).is_ready() {
                    return Poll::Ready(*signal);
                }
            }
            Poll::Pending
        })
        .await
    }

    /// Waits for SIGINT or SIGTERM, as a server does, and calls `reload` for each SIGHUP meanwhile. Cancel safe.
    pub async fn stop_requested(&mut self, reload: impl Fn()) {
        while self.next().await == Signal::Hangup {
            tracing::info!("received SIGHUP: reloading certificates");
            reload();
        }
    }
}

/// Whether the signal with this number was ignored before the first handler was installed.
///
/// The answer comes from `/proc`, because `sigaction` needs unsafe code. Without `/proc` it is `false`.
pub fn was_ignored(number: i32) -> bool {
    static IGNORED: LazyLock<u128> = LazyLock::new(|| {
        let status = fs::read("/proc/self/status").unwrap_or_default();
        let status = String::from_utf8_lossy(&status);
        let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok())
            .unwrap_or(0)
    });
    (1..=128).contains(&number) && (*IGNORED >> (number - 1)) & 1 == 1
}
