//! The signals that operators send to a process.

use std::io;

use tokio::signal::unix::{self, SignalKind};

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
}

/// A receiver of SIGINT, SIGTERM and SIGHUP. Once one is created, these signals no longer end the process.
#[derive(Debug)]
pub struct Signals {
    interrupt: unix::Signal,
    terminate: unix::Signal,
    hangup: unix::Signal,
}

impl Signals {
    /// Installs the handlers. Must be called within a tokio runtime.
    ///
    /// # Errors
    ///
    /// If a handler cannot be installed.
    pub fn new() -> io::Result<Self> {
        Ok(Signals {
            interrupt: unix::signal(SignalKind::interrupt())?,
            terminate: unix::signal(SignalKind::terminate())?,
            hangup: unix::signal(SignalKind::hangup())?,
        })
    }

    /// Waits for the next signal. Cancel safe.
    pub async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.interrupt.recv() => Signal::Interrupt,
            _ = self.terminate.recv() => Signal::Terminate,
            _ = self.hangup.recv() => Signal::Hangup,
        }
    }

    /// Waits for SIGINT or SIGTERM, as a server does, and calls `reload` for each SIGHUP meanwhile. Cancel safe.
    pub async fn stop_requested(&mut self, reload: impl Fn()) {
        while self.next().await == Signal::Hangup {
            tracing::info!("received SIGHUP: reloading certificates");
            reload();
        }
    }
}
