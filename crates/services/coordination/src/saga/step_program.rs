//! A step as a program, and the meaning of its exit status.

use quorate_process::spans::{self, TraceContext};
use quorate_process::task;
use std::fmt::Display;
use std::io;
use std::os::fd::OwnedFd;
use std::process::{Command, Stdio};

use tokio::io::AsyncWriteExt;
use tokio::net::unix::pipe;
use tokio::sync::{OwnedRwLockReadGuard, oneshot};

use super::StepResult;
use super::execution::Attempt;
use super::steps::{INPUT, Step};
use crate::hold::Retained;
use crate::program::{Exit, Notice, Program};

/// The environment variable with a step's idempotency key.
const STEP: &str = "QUORATE_SAGA_STEP";

/// The exit statuses that are temporary failures: `EX_TEMPFAIL` of sysexits.h, and those with which a shell or `env`
/// reports that a command cannot be executed or found on this machine.
const LATER: [i32; 3] = [75, 126, 127];

/// Runs the program of a step. If this future is dropped, a task stops the program. That task keeps the saga's lock and
/// `running` until all the program's processes have ended.
pub(super) async fn run(
    words: &[String],
    step: &Step,
    attempt: Attempt<'_>,
    running: OwnedRwLockReadGuard<()>,
) -> StepResult {
    let Some((name, arguments)) = words.split_first() else {
        return StepResult::Done;
    };
    let input = step.input().to_string();
    let mut command = Command::new(name);
    command.args(arguments).env(STEP, attempt.key);
    if let Some(context) = TraceContext::of(&spans::caller()) {
        // These are the names in OpenTelemetry's specification of environment variables as carriers.
        command.env("TRACEPARENT", context.traceparent);
        command.env("TRACESTATE", context.tracestate);
    }
    match step.stdin {
        true => command.env_remove(INPUT).stdin(Stdio::piped()),
        false => command.env(INPUT, &input).stdin(Stdio::null()),
    };
    let lock = attempt.lock;
    let failure = |reason: &dyn Display| {
        // The span omits the command, which can contain secrets.
        spans::caller().record("otel.status_description", tracing::field::display(reason));
        format!("{name}: {reason}")
    };
    let mut program = match Program::spawn(command, lock.as_ref().map(Retained::session)) {
        Ok(program) => program,
        // A problem of this machine, such as a wrong directory, is no reason to undo the saga.
        Err(error) => return StepResult::Later(failure(&error)),
    };
    let stdin = program.take_stdin();
    let (_waiting, cancelled) = oneshot::channel::<()>();
    let subject = format!("{name} (saga step {})", attempt.key);
    let supervised = task::spawn(async move {
        let _kept = (lock, running);
        let notify = |notice: Notice| tracing::warn!("{}", notice.describe(&subject));
        let cancelled = async { drop(cancelled.await) };
        // The pipe stays open while a cancelled program is stopped, so that it cannot take a part for the whole input.
        tokio::select! {
            exit = program.supervise(None, cancelled, notify) => exit,
            Err(error) = write_input(stdin, input) => Err(error),
        }
    });
    match supervised.await.map_err(io::Error::other).flatten() {
        Ok(Exit::Status(status)) if status.success() => StepResult::Done,
        Ok(Exit::Status(status)) if status.code().is_some_and(|code| !LATER.contains(&code)) => {
            StepResult::Refused(failure(&status))
        }
        Ok(Exit::Status(status)) => StepResult::Later(failure(&status)),
        Ok(Exit::Lost) => StepResult::Later(failure(&"the saga's lock was lost")),
        Err(error) => StepResult::Later(failure(&error)),
    }
}

async fn write_input(stdin: Option<OwnedFd>, input: String) -> io::Result<()> {
    if let Some(stdin) = stdin {
        let mut pipe = pipe::Sender::from_owned_fd(stdin)?;
        // A program need not read its input.
        let _ = pipe.write_all(input.as_bytes()).await;
    }
    Ok(())
}
