//! The steps of a saga file, and their participants: programs and HTTP services.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use http::{Request, StatusCode, Uri, header};
use quorate_coordination::saga::{Next, Participants, StepResult};
use quorate_kv::{KeyPair, Tls};
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

use crate::commands::client::parse_seconds;
use crate::commands::trace::http::HttpClient;
use crate::outcome::Failure;

/// The environment variable with a step's idempotency key.
const STEP: &str = "QUORATE_SAGA_STEP";
/// The environment variable with a step's input, as JSON.
const INPUT: &str = "QUORATE_SAGA_INPUT";

/// The default for the attempts at one step or compensation.
pub(in crate::commands) const ATTEMPTS: u32 = 8;

/// The exit status for a temporary failure: `EX_TEMPFAIL` of sysexits.h.
const LATER: i32 = 75;

/// The time after which replaced certificates are in use.
const TLS_RELOAD: Duration = Duration::from_secs(10);

/// The part of an error response that is kept for the operator.
const REASON_BYTES_MAX: usize = 200;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    step: Vec<Step>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Step {
    #[serde(rename = "do")]
    act: Call,
    undo: Call,
    #[serde(default, skip_serializing_if = "Value::is_null")]
    input: Value,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "expected a URL, or a program with its arguments as an array"
)]
enum Call {
    /// An empty array does nothing.
    Program(Vec<String>),
    Url(String),
}

/// The steps of a file, as they are stored.
pub(super) fn read(file: &Path) -> Result<Vec<String>, Failure> {
    let name = file.display();
    let text = std::fs::read_to_string(file).map_err(Failure::local(format!("reading {name}")))?;
    parse(&text).map_err(|why| Failure::usage(format!("{name}: {why}")))
}

fn parse(text: &str) -> Result<Vec<String>, String> {
    let file: File = toml::from_str(text).map_err(|error| error.to_string())?;
    for call in file.step.iter().flat_map(|step| [&step.act, &step.undo]) {
        if let Call::Url(url) = call
            && Origin::of(url).is_none()
        {
            return Err(format!(
                "{url:?} is not an http:// or https:// URL; a program is written as [{url:?}]"
            ));
        }
    }
    Ok(file
        .step
        .iter()
        .map(|step| json!(step).to_string())
        .collect())
}

/// The scheme, host and port of a participant.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(in crate::commands) struct Origin {
    https: bool,
    host: String,
    port: u16,
}

impl Origin {
    fn of(url: &str) -> Option<Self> {
        let uri: Uri = url.parse().ok()?;
        let (https, default_port) = match uri.scheme_str()? {
            "http" => (false, 80),
            "https" => (true, 443),
            _ => return None,
        };
        let host = uri.host().filter(|host| !host.is_empty())?;
        // `Uri` takes a malformed port for a missing one.
        let has_no_port = uri.authority()?.as_str().ends_with(host);
        Some(Origin {
            https,
            host: host.to_ascii_lowercase(),
            port: uri.port_u16().or(has_no_port.then_some(default_port))?,
        })
    }

    pub(in crate::commands) fn is_https(&self) -> bool {
        self.https
    }
}

impl FromStr for Origin {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_bare = text
            .parse()
            .is_ok_and(|uri: Uri| uri.path() == "/" && uri.query().is_none());
        Origin::of(text)
            .filter(|_| is_bare)
            .ok_or_else(|| format!("{text:?} is not like http://host:port, without a path"))
    }
}

impl TryFrom<String> for Origin {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// The participants that a worker may call. Every client of the store can write sagas.
#[derive(Clone)]
pub(in crate::commands) enum Allowed {
    All,
    Http,
    Origins(Arc<[Origin]>),
}

impl Allowed {
    /// Whether a stored step comes from a saga file and is allowed. Other steps belong to other workers.
    pub(super) fn includes(&self, step: &str) -> bool {
        serde_json::from_str(step)
            .is_ok_and(|step: Step| self.allows(&step.act) && self.allows(&step.undo))
    }

    fn allows(&self, call: &Call) -> bool {
        match (self, call) {
            (Allowed::All, _) | (Allowed::Http, Call::Url(_)) => true,
            (_, Call::Program(words)) => words.is_empty(),
            (Allowed::Origins(origins), Call::Url(url)) => {
                Origin::of(url).is_some_and(|origin| origins.contains(&origin))
            }
        }
    }
}

/// Options for calls to participants.
#[derive(Debug, Args)]
pub(super) struct CallArgs {
    /// Failed attempts at one step or compensation after which the saga waits for an operator.
    #[arg(long, global = true, default_value_t = ATTEMPTS, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    attempts: u32,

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
    pub(super) fn caller(self) -> Result<Caller, Failure> {
        let own = self.participant_cert.zip(self.participant_key);
        let own = own.map(|(cert, key)| KeyPair { cert, key });
        let tls = self.participant_ca.map(|ca| Tls::of_client(ca, own));
        let tls = tls
            .transpose()
            .map_err(|error| Failure::usage(error.to_string()))?;
        Ok(Caller::new(self.attempts, self.participant_timeout, tls))
    }
}

/// The caller of programs and HTTP services. Clones share their connections.
#[derive(Clone)]
pub(in crate::commands) struct Caller {
    allowed: Allowed,
    attempts: u32,
    http: HttpClient,
    timeout: Duration,
    tls: Option<Tls>,
    /// With the time at which it was made.
    https: Arc<Mutex<Option<(Instant, HttpClient)>>>,
}

impl Caller {
    pub(in crate::commands) fn new(attempts: u32, timeout: Duration, tls: Option<Tls>) -> Self {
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
    pub(super) fn limited_to(&self, allowed: &Allowed) -> Self {
        Caller {
            allowed: allowed.clone(),
            ..self.clone()
        }
    }

    /// The reason why this caller cannot run a stored step, for an operator.
    pub(super) fn obstacle(&self, step: &str) -> Option<String> {
        let Ok(step) = serde_json::from_str::<Step>(step) else {
            return Some("a step names neither a program nor a URL".to_owned());
        };
        [step.act, step.undo].iter().find_map(|call| match call {
            Call::Program(words) if !self.allowed.allows(call) => Some(format!(
                "its programs, such as {words:?}, need --run-programs"
            )),
            Call::Url(url) if self.tls.is_none() && Origin::of(url)?.https => {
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

    #[test]
    fn a_program_written_as_a_url_is_refused() {
        let error = parse("[[step]]\ndo = './book.sh'\nundo = []").unwrap_err();
        assert!(error.contains("[\"./book.sh\"]"), "{error}");
    }

    #[test]
    fn a_worker_takes_only_steps_that_it_may_run() {
        let step = |undo| {
            parse(&format!(
                "[[step]]\ndo = 'http://localhost/'\nundo = {undo}"
            ))
            .unwrap()
            .remove(0)
        };
        assert!(Allowed::Http.includes(&step("[]")));
        assert!(Allowed::All.includes(&step("['true']")));
        assert!(!Allowed::Http.includes(&step("['true']")));
        assert!(!Allowed::All.includes("a step for a participant in Rust"));
        let listed = Allowed::Origins(["http://LOCALHOST:80".parse().unwrap()].into());
        assert!(listed.includes(&step("'http://localhost/refund?all'")));
        for other in [
            "['true']",
            "'http://localhost:81/'",
            "'https://localhost:80/'",
            "'http://localhost.test/'",
            "'http://localhost@a.test/'",
        ] {
            assert!(!listed.includes(&step(other)), "{other}");
        }
    }

    #[test]
    fn an_origin_has_a_scheme_a_valid_port_and_no_path() {
        for text in [
            "a:80",
            "http://a/pay",
            "http://a:99999",
            "http://:80",
            "ftp://a",
        ] {
            assert!(text.parse::<Origin>().is_err(), "{text}");
        }
    }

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
        let step = parse("[[step]]\ndo = ['true']\nundo = []")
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
