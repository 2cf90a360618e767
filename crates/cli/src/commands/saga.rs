//! `quorate saga`: steps that are undone if one of them cannot be done.

use std::future::pending;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use quorate_coordination::saga::{
    self, Allowed, Caller, Mark, NO_ATTEMPT_LIMIT, Origin, RunResult, StoredSaga, Worker, retry,
};
use quorate_kv::{Client, KeyPair, Tls};
use quorate_saga::{End, Next};
use quorate_tool_support::{Failure, Outcome, parse_seconds, print};
use serde_json::json;

use super::client::ClientArgs;
use super::held::{Ended, in_session, unless_interrupted, with_store};

/// Options of `quorate saga`.
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct SagaArgs {
    #[command(subcommand)]
    request: Request,

    /// Seconds after which another worker continues the sagas of this one if it is killed, paused or partitioned.
    #[arg(long, global = true, default_value = "10", value_name = "SECONDS", value_parser = parse_seconds)]
    ttl: Duration,

    #[command(flatten)]
    calls: CallArgs,

    #[command(flatten)]
    client: ClientArgs,
}

const HELP: &str = r#"A file lists the steps in order, each with its compensation. Both are a program or a URL:

  [[step]]
  do = ["./reserve.sh", "room-7"]
  undo = ["./release.sh", "room-7"]

  [[step]]
  do = "http://payments:8080/charge"
  undo = "http://payments:8080/refund"
  input = { cents = 9900 }

A URL gets a POST of {"key": "order-7/1", "action": "do" or "undo", "input": ...}. A program finds key and input in QUORATE_SAGA_STEP and
QUORATE_SAGA_INPUT, and runs in the directory of this command or of the worker.

             exit status              HTTP status
  done       0                        2xx
  refused    any other                409, 422            this step and all before it are undone, in reverse order
  retry      75, 126, 127, a signal   any other, or none

409 after a request without an answer is retried. Retry-After is obeyed for up to an hour, and uses no attempts. A step can also have:

  accepted = "ask-again"   202 means that the step is still running
  stdin = true             programs get the input on standard input, which an input of about 128 KiB or more needs

A worker continues the saga of a client that crashes: `quorate saga work`, or any member with [sagas] in its configuration.
A saga with programs waits for a worker with --run-programs.

A step is retried for an hour, and then the saga waits for an operator: see `list`, then `retry` or `undo`. A compensation is retried until it is done. --attempts replaces both rules.

A request can arrive twice, and `undo` can arrive before `do`, during it or without it: a participant records under the key what it
has done, atomically with the effect. Keys
contain the saga's name, so never use a name again. A finished saga stays in the list until `quorate kv delete saga/NAME`.

With --json, the field `status` is one of doing, undoing, stuck, done and undone; `run` and `retry` can also give unknown and taken.
A saga that waits to retry also has the field `waiting` in `list`, with `why`, `since` and `until`.

Exit status of `run`: 0 if all steps are done, 1 if they were undone, 3 if the saga waits for an operator. Of `undo`: 0 if
they are undone, 1 if the saga was done already.

Examples:
  quorate saga run order-7 order.toml
  quorate saga submit order-8 order.toml
  quorate saga work
  quorate saga retry order-7"#;

#[derive(Debug, Subcommand)]
enum Request {
    /// Store a saga and run it.
    Run {
        /// The name of the saga.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        /// The file with its steps.
        file: PathBuf,
    },
    /// Store a saga for a worker, and return at once. Attempts, timeouts and TLS are then those of the worker.
    Submit {
        /// The name of the saga.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        /// The file with its steps.
        file: PathBuf,
    },
    /// Run submitted sagas and those whose client was lost, until interrupted.
    Work(WorkArgs),
    /// Print all sagas and their progress, and why, since when and until when they wait to retry.
    #[command(alias = "status")]
    List,
    /// Continue a saga that waits for an operator, or end its pause before a retry.
    Retry(RetryArgs),
    /// Undo a saga that is not done yet.
    Undo(RetryArgs),
}

#[derive(Debug, Args)]
struct RetryArgs {
    /// The name of the saga.
    name: String,

    /// Leave the saga to the workers and return. Otherwise this command calls the participants.
    #[arg(long)]
    detach: bool,

    /// Run the saga's programs on this machine. Any client that can write to the store may have chosen these programs.
    #[arg(long, conflicts_with = "detach")]
    run_programs: bool,
}

#[derive(Debug, Args)]
struct WorkArgs {
    /// The number of sagas that this worker runs concurrently, not counting those that wait to retry. One of several participants gets three quarters of them.
    #[arg(long, default_value_t = Worker::CONCURRENCY, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..=i64::from(Worker::CONCURRENCY_MAX)))]
    concurrency: u16,

    /// Also run sagas with programs, which otherwise wait for another worker. Any client that can write to the store can then run any program on this machine.
    #[arg(long, conflicts_with = "participants")]
    run_programs: bool,

    /// Run only sagas whose steps all call these services, such as `http://payments:8080`.
    #[arg(long, value_name = "ORIGINS", value_delimiter = ',')]
    participants: Option<Vec<Origin>>,
}

/// Options for calls to participants.
#[derive(Debug, Args)]
struct CallArgs {
    /// Failed attempts at one step or compensation after which the saga waits for an operator. By default, a step is retried for an hour, and a compensation until it is done.
    #[arg(long, global = true, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    attempts: Option<u32>,

    /// Seconds after which an HTTP request to a participant counts as failed.
    #[arg(long, global = true, default_value = "30", value_name = "SECONDS", value_parser = parse_seconds)]
    participant_timeout: Duration,

    /// The CA certificates of https:// participants, in PEM.
    #[arg(long, global = true, value_name = "FILE")]
    participant_ca: Option<PathBuf>,

    /// The client certificate for https:// participants, in PEM.
    #[arg(long, global = true, value_name = "FILE", requires_all = ["participant_ca", "participant_key"])]
    participant_cert: Option<PathBuf>,

    /// The private key of --participant-cert.
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        requires = "participant_cert"
    )]
    participant_key: Option<PathBuf>,
}

impl CallArgs {
    fn caller(self) -> Result<Caller, Failure> {
        let own = self.participant_cert.zip(self.participant_key);
        let own = own.map(|(cert, key)| KeyPair { cert, key });
        let tls = self.participant_ca.map(|ca| Tls::of_client(ca, own));
        let tls = tls
            .transpose()
            .map_err(|error| Failure::usage(error.to_string()))?;
        let attempts = self.attempts.unwrap_or(NO_ATTEMPT_LIMIT);
        Ok(Caller::new(attempts, self.participant_timeout, tls))
    }
}

impl SagaArgs {
    /// Makes the request.
    pub(crate) fn run(self) -> Result<Outcome, Failure> {
        let json = self.client.json;
        let steps = match &self.request {
            Request::Run { file, .. } | Request::Submit { file, .. } => read_steps(file)?,
            _ => Vec::new(),
        };
        with_store(&self.client, async |store| {
            let caller = self.calls.caller()?;
            let runner = Runner {
                store,
                caller,
                ttl: self.ttl,
                json,
            };
            match self.request {
                Request::Run { name, .. } => runner.run(&name, steps).await,
                Request::Submit { name, .. } => {
                    match saga::begin(&runner.store, &name, steps).await? {
                        true => Ok(Outcome::Holds),
                        false => Err(exists(&name)),
                    }
                }
                Request::Work(args) => runner.work(args).await,
                Request::List => {
                    for (name, kept, mark) in saga::list_with_marks(&runner.store).await? {
                        print(&line(&name, &kept, &mark, json))?;
                    }
                    Ok(Outcome::Holds)
                }
                Request::Retry(args) => runner.retry(args, false).await,
                Request::Undo(args) => runner.retry(args, true).await,
            }
        })
    }
}

fn read_steps(file: &Path) -> Result<Vec<String>, Failure> {
    let name = file.display();
    let text =
        quorate_process::text::read(file).map_err(Failure::local(format!("reading {name}")))?;
    saga::parse_steps(&text).map_err(|why| Failure::usage(format!("{name}: {why}")))
}

fn exists(name: &str) -> Failure {
    Failure::usage(format!(
        "saga {name} already exists: see `quorate saga list`"
    ))
}

struct Runner {
    store: Client,
    caller: Caller,
    ttl: Duration,
    json: bool,
}

impl Runner {
    async fn retry(&self, args: RetryArgs, undo: bool) -> Result<Outcome, Failure> {
        let name = &args.name;
        let report = |result: RunResult| {
            let outcome = print_result(name, &result, self.json)?;
            Ok(match result {
                RunResult::Ended(End::Undone) if undo => Outcome::Holds,
                RunResult::Ended(End::Done) if undo => Outcome::Refuted,
                _ => outcome,
            })
        };
        let Some(kept) = saga::get(&self.store, name).await? else {
            return report(RunResult::Unknown);
        };
        if let Err(end) = kept.progress.next() {
            return report(RunResult::Ended(end));
        }
        let caller = self.caller.limited_to(&if args.run_programs {
            Allowed::All
        } else {
            Allowed::Http
        });
        if !args.detach
            && let Some(why) = kept.steps.iter().find_map(|step| caller.obstacle(step))
        {
            return Err(Failure::usage(format!(
                "saga {name}: {why}. To leave it to the workers: --detach"
            )));
        }
        in_session(&self.store, self.ttl, async |session| {
            let retried = unless_interrupted(async {
                if !args.detach {
                    return report(retry(session, name, undo, &caller).await?);
                }
                saga::resubmit(session, name, undo).await?;
                Ok(Outcome::Holds)
            });
            let retried = retried.await;
            caller.programs_ended().await;
            retried?.map_or(Ok(Ended::Interrupted), |outcome| outcome.map(Ended::Said))
        })
        .await
    }

    async fn run(&self, name: &str, steps: Vec<String>) -> Result<Outcome, Failure> {
        // Another client may overwrite the stored saga while it runs.
        let own = Allowed::Steps(steps.clone().into());
        let caller = self.caller.limited_to(&own);
        in_session(&self.store, self.ttl, async |session| {
            let result = unless_interrupted(saga::run(session, name, steps, &caller)).await;
            caller.programs_ended().await;
            let Some(result) = result? else {
                note!("quorate: a worker continues {name}: `quorate saga work`, with --run-programs if it has programs, or a member with [sagas]");
                return Ok(Ended::Interrupted);
            };
            let result = result?.ok_or_else(|| exists(name))?;
            Ok(Ended::Said(print_result(name, &result, self.json)?))
        })
        .await
    }

    async fn work(self, args: WorkArgs) -> Result<Outcome, Failure> {
        let allowed = match args.participants {
            Some(origins) => Allowed::Origins(origins.into()),
            None if args.run_programs => Allowed::All,
            None => Allowed::Http,
        };
        let caller = self.caller.limited_to(&allowed);
        let worker = Worker::new(self.store, caller, self.ttl, args.concurrency);
        let report =
            |name: &str, result: &RunResult| print_result(name, result, self.json).map(drop);
        worker
            .run(report, unless_interrupted(pending::<()>()))
            .await??;
        Ok(Outcome::Interrupted)
    }
}

fn print_result(name: &str, result: &RunResult, json: bool) -> Result<Outcome, Failure> {
    let (word, why, outcome) = match result {
        RunResult::Ended(End::Done) => ("done", None, Outcome::Holds),
        RunResult::Ended(End::Undone) => ("undone", None, Outcome::Refuted),
        RunResult::Stuck(why) => ("stuck", Some(why), Outcome::Cluster),
        RunResult::Unknown => ("unknown", None, Outcome::Refuted),
        RunResult::Taken => ("carried out by another client", None, Outcome::Refuted),
    };
    let status = match result {
        RunResult::Taken => "taken",
        _ => word,
    };
    print(&match (json, why) {
        (true, _) => {
            json!({ "saga": name, "status": status, "state": word, "why": why }).to_string()
        }
        (false, Some(why)) => format!("{name}  {word}: {why}"),
        (false, None) => format!("{name}  {word}"),
    })?;
    Ok(outcome)
}

/// A line of the list.
fn line(name: &str, kept: &StoredSaga, mark: &Mark, json: bool) -> String {
    let count = kept.steps.len();
    let far = match kept.progress.next() {
        Ok(Next::Do(step)) => format!("{step} of {count} steps are done"),
        Ok(Next::Undo(step)) => format!("{} of {count} steps are still to be undone", step + 1),
        Err(End::Done) => "done".to_owned(),
        Err(End::Undone) => "undone".to_owned(),
    };
    let status = match kept.progress.next() {
        Ok(_) if kept.stuck.is_some() => "stuck",
        Ok(Next::Do(_)) => "doing",
        Ok(Next::Undo(_)) => "undoing",
        Err(End::Done) => "done",
        Err(End::Undone) => "undone",
    };
    let why = kept.stuck.as_ref().or(mark.overdue.as_ref());
    let wait = mark.waiting.as_ref();
    let wait = wait.map(|it| (&it.why, utc(it.since_ms), utc(it.until_ms)));
    if json {
        let mut line =
            json!({ "saga": name, "status": status, "steps": count, "state": far, "why": why });
        if let Some((why, since, until)) = wait {
            line["waiting"] = json!({ "why": why, "since": since, "until": until });
        }
        return line.to_string();
    }
    let line = match why {
        Some(why) if kept.stuck.is_some() => format!("{name}  {far}, stuck: {why}"),
        Some(why) => format!("{name}  {far}, overdue and still retried: {why}"),
        None => format!("{name}  {far}"),
    };
    match wait {
        Some((why, since, until)) => format!("{line}, waiting since {since} until {until}: {why}"),
        None => line,
    }
}

/// A time in the format of RFC 3339, which ends with the year 9999.
fn utc(unix_ms: u64) -> String {
    let time = UNIX_EPOCH + Duration::from_millis(unix_ms.min(253_402_300_799_000));
    humantime::format_rfc3339_seconds(time).to_string()
}
