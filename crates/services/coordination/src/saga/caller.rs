//! Calls to the participants of a saga file: programs and HTTP services.

use std::future::ready;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate::spans::Fallible;
use quorate_http_client::HttpClient;
use quorate_kv::Tls;
use quorate_process::secrets::public_url;
use tokio::sync::{Mutex, RwLock};
use tracing::Instrument;

use super::execution::Attempt;
use super::retries::Reply;
use super::spans;
use super::steps::{Allowed, Call, Origin, Step};
use super::{Next, Participants, StepResult, request, step_program};

/// The time after which replaced certificates are in use.
const TLS_RELOAD: Duration = Duration::from_secs(10);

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
    /// Each running program holds a read lock.
    programs: Arc<RwLock<()>>,
}

impl Caller {
    /// A caller that may call every URL, but runs no program unless [`Caller::limited_to`] allows that: every client of the store
    /// can write sagas. `attempts` is its [`Participants::attempts`], usually
    /// [`NO_ATTEMPT_LIMIT`](super::NO_ATTEMPT_LIMIT). `timeout` limits each HTTP request, and `tls` is for `https://` URLs.
    pub fn new(attempts: u32, timeout: Duration, tls: Option<Tls>) -> Self {
        Caller {
            allowed: Allowed::Http,
            attempts,
            http: HttpClient::new(timeout),
            timeout,
            tls,
            https: Arc::default(),
            programs: Arc::default(),
        }
    }

    /// Waits until the programs of this caller and its clones have ended. A program is stopped when its saga is
    /// cancelled, which takes some time: call this before closing the session.
    pub async fn programs_ended(&self) {
        drop(self.programs.write().await);
    }

    /// A caller whose [`Caller::programs_ended`] does not wait for the programs of earlier clones.
    pub(super) fn with_own_programs(self) -> Self {
        let programs = Arc::default();
        Caller { programs, ..self }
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

    /// A caller for exactly the participants in `allowed`. Each call is checked, because a saga can be overwritten after a worker
    /// has chosen it.
    #[must_use]
    pub fn limited_to(&self, allowed: &Allowed) -> Self {
        Caller {
            allowed: allowed.clone(),
            ..self.clone()
        }
    }

    /// The reason why this caller cannot run a stored step, for an operator.
    pub fn obstacle(&self, stored: &str) -> Option<String> {
        let Ok(step) = serde_json::from_str::<Step>(stored) else {
            return Some("a step names neither a program nor a URL".to_owned());
        };
        [step.act, step.undo].iter().find_map(|call| match call {
            Call::Program(words) if !self.allowed.allows(stored, call) => Some(format!(
                "its programs, such as {:?}, need --run-programs",
                words.first()?
            )),
            Call::Url(url) if self.tls.is_none() && Origin::of(url)?.is_https() => {
                Some(format!("{} needs --participant-ca", public_url(url)))
            }
            _ => None,
        })
    }

    async fn post(&self, url: &str, step: &Step, key: &str, next: Next) -> Reply {
        let mut span = spans::attempt_span();
        let failed = |span: &mut Fallible, why: &str| {
            span.failure = Some("invalid");
            Reply::Plain(later(&format!("{}: {why}", public_url(url))))
        };
        let request = match span.in_scope(|| request::build(url, key, next, step.input())) {
            Ok(request) => request,
            Err(error) => return failed(&mut span, &error.to_string()),
        };
        request::record_target(&span, url, request.uri());
        let client = match request.uri().scheme_str() {
            Some("https") => self.https().await,
            _ => Some(self.http.clone()),
        };
        let Some(client) = client else {
            return failed(&mut span, "--participant-ca is missing");
        };
        let response = client.send_truncating(request, request::BODY_BYTES_MAX);
        let response = response.instrument(span.clone()).await;
        request::record_response(span, &response);
        request::interpret(url, response, step.accepted)
    }
}

fn later(why: &str) -> StepResult {
    StepResult::Later(why.to_owned())
}

impl Participants for Caller {
    async fn ask(&self, key: &str, step: &str, next: Next) -> StepResult {
        let attempt = Attempt {
            key,
            step,
            next,
            lock: None,
        };
        match self.attempt(attempt).await {
            Reply::Plain(result) => result,
            Reply::Conflict(why) => StepResult::Refused(why),
            Reply::Unanswered(why) | Reply::Postponed { why, .. } => StepResult::Later(why),
        }
    }

    fn attempts(&self) -> u32 {
        self.attempts
    }

    async fn attempt(&self, attempt: Attempt<'_>) -> Reply {
        let refuse = |why| spans::attempt(ready(later(why)));
        let Ok(step) = serde_json::from_str::<Step>(attempt.step) else {
            return refuse("the step names neither a program nor a URL").await;
        };
        let call = match attempt.next {
            Next::Do(_) => &step.act,
            Next::Undo(_) => &step.undo,
        };
        match call {
            _ if !self.allowed.allows(attempt.step, call) => {
                refuse("this worker may not call that participant").await
            }
            Call::Program(words) => {
                let running = Arc::clone(&self.programs).read_owned().await;
                spans::attempt(step_program::run(words, &step, attempt, running)).await
            }
            Call::Url(url) => self.post(url, &step, attempt.key, attempt.next).await,
        }
    }
}
