//! Calls to the participants of a saga file: programs and HTTP services.

use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Request, StatusCode, header};
use quorate_http_client::HttpClient;
use quorate_kv::Tls;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

use super::steps::{Allowed, Call, Origin, Step};
use super::{Next, Participants, StepResult};

/// The environment variable with a step's idempotency key.
const STEP: &str = "QUORATE_SAGA_STEP";
/// The environment variable with a step's input, as JSON.
const INPUT: &str = "QUORATE_SAGA_INPUT";

/// The exit status for a temporary failure: `EX_TEMPFAIL` of sysexits.h.
const LATER: i32 = 75;

/// The time after which replaced certificates are in use.
const TLS_RELOAD: Duration = Duration::from_secs(10);

/// The part of an error response that is kept for the operator.
const REASON_BYTES_MAX: usize = 200;

/// The caller of programs and HTTP services. Clones share their connections.
#[derive(Clone)]
pub struct Caller {
    pub(super) allowed: Allowed,
    attempts: u32,
    http: HttpClient,
    timeout: Duration,
    tls: Option<Tls>,
    /// With the time at which it was made.
    https: Arc<Mutex<Option<(Instant, HttpClient)>>>,
}

impl Caller {
    /// The default for the attempts at one step or compensation.
    pub const ATTEMPTS: u32 = super::ATTEMPTS;

    /// A caller that may call every participant. `timeout` limits each HTTP request, and `tls` is for `https://` URLs.
    pub fn new(attempts: u32, timeout: Duration, tls: Option<Tls>) -> Self {
        Caller {
            allowed: Allowed::All,
            attempts,
            http: HttpClient::new(timeout),
            timeout,
            tls,
            https: Arc::default(),
        }
    }

    /// A client with the current certificates; `None` without a CA.
    async fn https(&self) -> Option<HttpClient> {
        let mut cached = self.https.lock().await;
        if cached
            .as_ref()
            .is_none_or(|(made, _)| made.elapsed() > TLS_RELOAD)
        {
            let config = self.tls.as_ref()?.of_http_client().await?;
            *cached = Some((Instant::now(), HttpClient::secured(self.timeout, config)));
        }
        cached.clone().map(|(_, client)| client)
    }

    /// A caller that checks each call: a saga can be overwritten after a worker has chosen it.
    #[must_use]
    pub fn limited_to(&self, allowed: &Allowed) -> Self {
        Caller {
            allowed: allowed.clone(),
            ..self.clone()
        }
    }

    /// The reason why this caller cannot run a stored step, for an operator.
    pub fn obstacle(&self, step: &str) -> Option<String> {
        let Ok(step) = serde_json::from_str::<Step>(step) else {
            return Some("a step names neither a program nor a URL".to_owned());
        };
        [step.act, step.undo].iter().find_map(|call| match call {
            Call::Program(words) if !self.allowed.allows(call) => Some(format!(
                "its programs, such as {words:?}, need --run-programs"
            )),
            Call::Url(url) if self.tls.is_none() && Origin::of(url)?.is_https() => {
                Some(format!("{url} needs --participant-ca"))
            }
            _ => None,
        })
    }

    /// An error is a failure that may be temporary.
    async fn post(&self, url: &str, body: Value) -> Result<StepResult, String> {
        let request = Request::post(url)
            .header(header::CONTENT_TYPE, "application/json")
            .body(Bytes::from(body.to_string()))
            .map_err(|error| error.to_string())?;
        let client = match request.uri().scheme_str() {
            Some("https") => &self.https().await.ok_or("--participant-ca is missing")?,
            _ => &self.http,
        };
        let answer = client
            .send_truncating(request, REASON_BYTES_MAX)
            .await
            .map_err(|error| error.to_string())?;
        let text = String::from_utf8_lossy(&answer.body);
        let why = format!("{} {}", answer.status, text.replace(char::is_control, " "));
        match answer.status {
            status if status.is_success() => Ok(StepResult::Done),
            StatusCode::CONFLICT | StatusCode::UNPROCESSABLE_ENTITY => {
                Ok(StepResult::Refused(format!("{url}: {}", why.trim())))
            }
            _ => Err(why.trim().to_owned()),
        }
    }
}

impl Participants for Caller {
    async fn ask(&self, key: &str, step: &str, next: Next) -> StepResult {
        let Ok(step) = serde_json::from_str::<Step>(step) else {
            return StepResult::Later("the step names neither a program nor a URL".to_owned());
        };
        let (action, call) = match next {
            Next::Do(_) => ("do", step.act),
            Next::Undo(_) => ("undo", step.undo),
        };
        match call {
            _ if !self.allowed.allows(&call) => {
                StepResult::Later("this worker may not call that participant".to_owned())
            }
            Call::Program(words) => execute(&words, key, &step.input).await,
            Call::Url(url) => {
                let body = json!({ "key": key, "action": action, "input": step.input });
                let made = self.post(&url, body).await;
                made.unwrap_or_else(|why| StepResult::Later(format!("{url}: {why}")))
            }
        }
    }

    fn attempts(&self) -> u32 {
        self.attempts
    }
}

/// A program that is stopped when nobody waits for it any more: its client has ended, or has lost the saga to another one.
struct Stopped(Option<Pid>);

impl Drop for Stopped {
    fn drop(&mut self) {
        if let Some(pid) = self.0.take() {
            // An error means that the program has ended by itself.
            let _ = kill_process(pid, Signal::TERM);
        }
    }
}

async fn execute(words: &[String], key: &str, input: &Value) -> StepResult {
    let Some((program, arguments)) = words.split_first() else {
        return StepResult::Done;
    };
    let mut command = Command::new(program);
    command
        .args(arguments)
        .env(STEP, key)
        .env(INPUT, input.to_string())
        .stdin(Stdio::null());
    let mut child = match command.spawn() {
        Ok(child) => child,
        // A problem of this machine, such as a wrong directory, is no reason to undo the saga.
        Err(error) => return StepResult::Later(format!("{program}: {error}")),
    };
    let mut stopped = Stopped(Some(Pid::from_child(&child)));
    let ended = spawn_blocking(move || child.wait()).await;
    stopped.0 = None;
    match ended
        .map_err(std::io::Error::other)
        .and_then(|status| status)
    {
        Ok(status) if status.success() => StepResult::Done,
        Ok(status) => match status.code() {
            Some(LATER) | None => StepResult::Later(format!("{program}: {status}")),
            Some(_) => StepResult::Refused(format!("{program}: {status}")),
        },
        Err(error) => StepResult::Later(format!("{program}: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::saga::parse_steps;

    #[tokio::test]
    async fn the_status_counts_although_the_body_never_ends() {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let participant = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.read_u8().await.unwrap();
            stream
                .write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nok")
                .await
                .unwrap();
            stream
        };
        let caller = Caller::new(1, Duration::from_secs(60), None);
        let (made, _open) = tokio::join!(caller.post(&url, Value::Null), participant);
        assert_eq!(made, Ok(StepResult::Done));
    }

    #[tokio::test]
    async fn a_step_that_was_replaced_by_a_program_is_not_run() {
        let step = parse_steps("[[step]]\ndo = ['true']\nundo = []")
            .unwrap()
            .remove(0);
        let caller = Caller::new(1, Duration::from_secs(1), None);
        assert_eq!(caller.ask("k", &step, Next::Do(0)).await, StepResult::Done);
        let made = caller
            .limited_to(&Allowed::Http)
            .ask("k", &step, Next::Do(0))
            .await;
        assert!(matches!(made, StepResult::Later(_)), "{made:?}");
    }
}
