//! Runs a program under a lease, for `quorate lock`, `elect` and `barrier`.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use clap::Args;
use quorate_coordination::Session;
use quorate_kv::{Client, ClientOptions};
use quorate_process::signals::{self, Signals};
use quorate_tool_support::{Failure, Outcome, runtime};
use rustix::process::{Pid, Signal, kill_process};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::client::{ClientArgs, Needs, explained};

/// The name of what is held, in the environment of the program.
pub(super) const LOCK: &str = "QUORATE_LOCK";
/// The holder's token there.
pub(super) const TOKEN: &str = "QUORATE_TOKEN";
/// The name of the lock again if it has several holders at a time. Their tokens differ, and must not fence each other.
pub(super) const SHARED: &str = "QUORATE_SHARED_LOCK";

/// How long the cluster may take to hear that a session has ended.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A session, and what runs in it.
#[derive(Debug, Args)]
pub(super) struct Running {
    /// Seconds without a keep-alive after which this client's lease expires: it was killed, paused or partitioned.
    #[arg(long, default_value = "10", value_name = "SECONDS", value_parser = quorate_tool_support::parse_seconds)]
    pub(super) ttl: Duration,

    /// A program with its arguments, after --.
    #[arg(last = true, value_name = "PROGRAM")]
    program: Vec<OsString>,
}

impl Running {
    pub(super) fn has_program(&self) -> bool {
        !self.program.is_empty()
    }

    /// Runs the program to its end, or until a signal comes if there is none. Ends it when the session is over: first politely, then
    /// by force before others can go on.
    pub(super) async fn run(
        &self,
        session: &Session,
        variables: &[(&str, String)],
    ) -> Result<Ended, Failure> {
        let fault = Failure::local("waiting for signals");
        let mut signals = Signals::new().map_err(fault)?;
        let Some((program, arguments)) = self.program.split_first() else {
            return Ok(tokio::select! {
                _ = signals.next() => Ended::Interrupted,
                () = session.over() => Ended::Lost,
            });
        };
        let variables = variables.iter().map(|(name, value)| (*name, value));
        let child = Command::new(program)
            .args(arguments)
            .envs(variables)
            .spawn();
        let name = program.to_string_lossy();
        let mut child = child.map_err(Failure::local(format!("starting {name}")))?;
        let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
        let tell = |signal| {
            if let Some(pid) = pid {
                // An error means that the program has ended by itself.
                let _ = kill_process(pid, signal);
            }
        };
        let mut ended = spawn_blocking(move || child.wait());
        let mut lost = false;
        let status = loop {
            tokio::select! {
                status = &mut ended => break status,
                signal = signals.next() => match signal {
                    signals::Signal::Terminate => tell(Signal::TERM),
                    signals::Signal::Hangup => tell(Signal::HUP),
                    // The terminal sends Ctrl-C to the program too.
                    _ => {}
                },
                () = session.over(), if !lost => {
                    lost = true;
                    eprintln!("quorate: the session has ended, and its lock, leadership or place at a barrier is lost: {name} is stopped");
                    tell(Signal::TERM);
                    let grace = self.ttl / 10;
                    if let Some(pid) = pid {
                        tokio::spawn(async move {
                            sleep(grace).await;
                            let _ = kill_process(pid, Signal::KILL);
                        });
                    }
                }
            }
        };
        let status = status
            .map_err(std::io::Error::other)
            .and_then(|status| status);
        let status = status.map_err(Failure::local(format!("waiting for {name}")))?;
        Ok(if lost {
            Ended::Lost
        } else {
            Ended::Program(status)
        })
    }
}

/// Why nothing is held any more.
pub(super) enum Ended {
    /// Nothing has run, or more is to be said than how it has ended.
    Said(Outcome),
    Program(ExitStatus),
    Interrupted,
    /// With the session.
    Lost,
}

impl Ended {
    pub(super) fn is_success(&self) -> bool {
        matches!(self, Ended::Program(status) if status.success())
    }

    /// Ends this process as the program has ended.
    fn outcome(self) -> Result<Outcome, Failure> {
        match self {
            Ended::Said(outcome) => Ok(outcome),
            Ended::Interrupted => Ok(Outcome::Interrupted),
            Ended::Program(status) if status.success() => Ok(Outcome::Holds),
            Ended::Program(status) => {
                let by_signal = status.signal().map(|signal| 128 + signal);
                std::process::exit(status.code().or(by_signal).unwrap_or(1))
            }
            Ended::Lost => Err(Failure::Cluster(
                "the session has ended: the cluster could not be reached in time".to_owned(),
            )),
        }
    }
}

/// Runs with a client of the store, as the arguments say.
pub(super) fn with_store(
    args: &ClientArgs,
    request: impl AsyncFnOnce(Client) -> Result<Outcome, Failure>,
) -> Result<Outcome, Failure> {
    let members = args.cluster()?;
    runtime()?.block_on(async {
        let options = ClientOptions {
            timeout: args.timeout,
            ..ClientOptions::default()
        };
        let store = Client::with_tls(members.endpoints.clone(), options, members.tls.clone())?;
        explained(request(store).await, &members, Needs::Leader).await
    })
}

/// Runs in a session, and ends it whatever comes of that: others must not have to wait until its time is up.
pub(super) async fn in_session(
    store: &Client,
    ttl: Duration,
    body: impl AsyncFnOnce(&Session) -> Result<Ended, Failure>,
) -> Result<Outcome, Failure> {
    let session = Session::open(store, ttl).await?;
    let ended = body(&session).await;
    close(session, ttl).await;
    ended?.outcome()
}

/// Closes a session, without waiting long for a cluster that is unavailable.
async fn close(session: Session, ttl: Duration) {
    if timeout(CLOSE_TIMEOUT, session.close()).await.is_err() {
        eprintln!(
            "quorate: the cluster does not answer: the session is left to expire after {ttl:?}"
        );
    }
}

/// Awaits `waited`; `None` if a signal comes first.
pub(super) async fn unless_interrupted<T>(
    waited: impl Future<Output = T>,
) -> Result<Option<T>, Failure> {
    let mut signals = Signals::new().map_err(Failure::local("waiting for signals"))?;
    tokio::select! {
        done = waited => Ok(Some(done)),
        _ = signals.next() => Ok(None),
    }
}
