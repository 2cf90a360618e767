//! Connections to the members: leader tracking, and retries until a member answers.

mod attempts;
mod discovery;

use crate::{Channel, ClientError, Credentials, Failed, Tried, named_leader, reason};
use attempts::Attempts;
use parking_lot::Mutex;
use quorate_process::child_span;
use quorate_process::deadline::Deadline;
use quorate_process::secrets::public_url;
use quorate_process::spans::{self, CANCELLED, Fallible};
use quorate_tls::{HandshakeError, SPEAKS_TLS, Tls};
use rand::Rng;
use std::collections::BTreeSet;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tonic::transport::{self, Endpoint};
use tonic::{Code, ConnectError, Response, Status};
use tracing::Instrument;

/// More members than a cluster has; leaders that are hinted at beyond it are not believed.
const MEMBERS_MAX: usize = 64;

/// How long a connection may take to be made.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before the first attempt at somebody else, doubled from then on ...
const PAUSE: Duration = Duration::from_millis(5);
/// ... up to this: an election takes a second or two.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Bytes that may be under way on a stream and on a connection; HTTP/2's default of 64 KiB would
/// stop a long value several times.
const STREAM_WINDOW: u32 = 4 << 20;
const CONNECTION_WINDOW: u32 = 16 << 20;

/// The members that are known, each with the generated client `S` of a service.
pub struct Members<S>(Arc<Mutex<Known<S>>>);

struct Known<S> {
    members: Vec<Member<S>>,
    credentials: Credentials,
    stub: Stub<S>,
    /// The member to ask next: the leader, as long as it leads.
    next: usize,
    /// Whether a call was made. An unused client makes no connection for discovery either.
    is_used: bool,
    /// The cluster of the first member that discovery has asked.
    cluster_id: Option<u64>,
    /// The owner of the task that discovers members.
    tasks: quorate_process::task::Tasks,
}

struct Member<S> {
    address: String,
    stub: S,
    /// The connection under `stub`.
    channel: Channel,
    /// Whether only discovery has found this member.
    is_discovered: bool,
}

/// The constructor of a generated client.
enum Stub<S> {
    /// For tonic's own channel, which carries no token.
    Transport(fn(transport::Channel) -> S),
    Channel(fn(Channel) -> S),
}

impl<S: Clone> Members<S> {
    /// The members at `endpoints`, each `host:port`, which are connected to when they are first asked;
    /// `stub` makes a client of the service. Must be called within a tokio runtime.
    ///
    /// # Errors
    ///
    /// If an endpoint is not a valid address, or `endpoints` is empty.
    pub fn new<E: Into<String>>(
        endpoints: impl IntoIterator<Item = E>,
        stub: fn(transport::Channel) -> S,
    ) -> Result<Self, ClientError> {
        Self::with_tls(endpoints, None, stub)
    }

    /// [`Members::new`] with `tls`, see [`Tls::of_client`], or in plain text if it is `None`. The setting applies to
    /// all members, including those learnt from redirects.
    ///
    /// # Errors
    ///
    /// If an endpoint is not a valid address, is `https://` without `tls` or `http://` with it, or `endpoints` is
    /// empty.
    pub fn with_tls<E: Into<String>>(
        endpoints: impl IntoIterator<Item = E>,
        tls: Option<Tls>,
        stub: fn(transport::Channel) -> S,
    ) -> Result<Self, ClientError> {
        Self::open(
            endpoints,
            Credentials::new(tls, None),
            Stub::Transport(stub),
        )
    }

    /// [`Members::with_tls`] for a client that may also have a token.
    ///
    /// # Errors
    ///
    /// As [`Members::with_tls`].
    pub fn with_credentials<E: Into<String>>(
        endpoints: impl IntoIterator<Item = E>,
        credentials: Credentials,
        stub: fn(Channel) -> S,
    ) -> Result<Self, ClientError> {
        Self::open(endpoints, credentials, Stub::Channel(stub))
    }

    fn open<E: Into<String>>(
        endpoints: impl IntoIterator<Item = E>,
        credentials: Credentials,
        stub: Stub<S>,
    ) -> Result<Self, ClientError> {
        let mut known = Known {
            members: Vec::new(),
            credentials,
            stub,
            next: 0,
            is_used: false,
            cluster_id: None,
            tasks: Default::default(),
        };
        for endpoint in endpoints {
            let endpoint = endpoint.into();
            let address = address(&endpoint, known.credentials.tls.is_some());
            let address = address.map_err(|reason| ClientError::Endpoint {
                endpoint: public_url(&endpoint),
                reason: reason.to_owned(),
            })?;
            known.index(address)?;
        }
        if known.members.is_empty() {
            return Err(ClientError::Endpoint {
                endpoint: String::new(),
                reason: "at least one is needed".to_owned(),
            });
        }
        Ok(Members(Arc::new(Mutex::new(known))))
    }

    /// Appends the member at `address` to the known members, if the address is new and valid.
    pub fn learn(&self, address: &str) {
        // One that cannot be added is none that could be asked.
        let _ = self.0.lock().index(address);
    }

    /// Every member that is known.
    pub fn all(&self) -> Vec<(String, S)> {
        self.select(|_| true)
    }

    fn select(&self, is_wanted: fn(&Member<S>) -> bool) -> Vec<(String, S)> {
        let known = self.0.lock();
        let members = known.members.iter().filter(|member| is_wanted(member));
        let members = members.map(|member| (member.address.clone(), member.stub.clone()));
        members.collect()
    }

    /// Sends a request to all known members at once, and waits for at most `attempt_timeout`. Returns their responses or
    /// errors. Members that only [discovery](Members::discovering) has found are not asked.
    pub async fn each<T, F>(
        &self,
        attempt_timeout: Duration,
        mut ask: impl FnMut(S) -> F,
    ) -> Vec<(String, Result<T, String>)>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let members = self.select(|member| !member.is_discovered);
        let asked = members.iter().map(|(_, stub)| ask(stub.clone())).collect();
        let answers = Deadline::after(attempt_timeout).gather(asked, |_| false);
        let describe =
            |((address, _), answer): (_, Option<Result<Response<T>, Status>>)| match answer {
                Some(Ok(response)) => (address, Ok(response.into_inner())),
                Some(Err(status)) => (address, Err(describe(&status))),
                None => (address, Err(silence(attempt_timeout))),
            };
        let answers = answers.await;
        members.into_iter().zip(answers).map(describe).collect()
    }

    /// Makes `attempt` at the member that answered last, and then at others, until one succeeds, an answer is final or
    /// the deadline has passed. After `attempt_timeout` the next member is asked, but a late answer is still accepted.
    ///
    /// # Errors
    ///
    /// If no member answered in time, or a member returned an error that retries cannot fix.
    pub async fn call<T, F>(
        &self,
        deadline: Instant,
        attempt_timeout: Duration,
        attempt: impl FnMut(S) -> F,
    ) -> Result<T, Failed>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.retry(deadline, attempt_timeout, true, attempt).await
    }

    /// [`Members::call`] for a request that must not take effect twice: another member is asked only while all attempts
    /// are known to have had no effect.
    ///
    /// # Errors
    ///
    /// As [`Members::call`], and after the first attempt whose outcome is unknown.
    pub async fn call_at_most_once<T, F>(
        &self,
        deadline: Instant,
        attempt: impl FnMut(S) -> F,
    ) -> Result<T, Failed>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let whole = deadline.saturating_duration_since(Instant::now());
        self.retry(deadline, whole, false, attempt).await
    }

    async fn retry<T, F>(
        &self,
        deadline: Instant,
        attempt_timeout: Duration,
        is_idempotent: bool,
        mut attempt: impl FnMut(S) -> F,
    ) -> Result<T, Failed>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let mut journey = Journey::default();
        let mut attempts = Attempts::new(attempt_timeout);
        loop {
            let (member, stub) = self.next();
            let began = Instant::now();
            let until = deadline.min(began + attempt_timeout);
            attempts.ask(&member, || attempt(stub));
            let status = match timeout_at(until, attempts.answer(&member)).await {
                Ok(Ok((answered, response))) => {
                    if answered != member {
                        self.failed(&member, Some(&answered));
                    }
                    return Ok(response.into_inner());
                }
                Ok(Err(status)) => Some(status),
                Err(_) => None,
            };
            let is_last = until >= deadline;
            // An attempt that the deadline cuts off would turn a known refusal into an unknown outcome.
            let is_risky =
                || deadline.duration_since(Instant::now()) < 2 * began.elapsed() + 2 * PAUSE_MAX;
            match self.judge(&mut journey, &member, status, attempt_timeout, is_last) {
                Ok(_) if !is_idempotent && (journey.unknown || is_risky()) => {
                    return Err(journey.end(None));
                }
                Ok(hinted) if journey.rest(hinted, deadline).await => {}
                verdict => return Err(journey.end(verdict.err())),
            }
        }
    }

    /// Notes a failed attempt, without a status if it timed out. Returns whether the member named another one, or the code of a
    /// final answer.
    fn judge(
        &self,
        journey: &mut Journey,
        member: &str,
        status: Option<Status>,
        attempt_timeout: Duration,
        is_last: bool,
    ) -> Result<bool, Code> {
        match &status {
            Some(status) => journey.note(member, describe(status)),
            // The last attempt may have had no time for an answer: what the member said before tells more.
            None if is_last && journey.has_heard(member) => {}
            None => journey.note(member, silence(attempt_timeout)),
        }
        let verdict = status.as_ref().map_or(Verdict::UNKNOWN, Verdict::of);
        journey.unknown |= verdict.unknown;
        if verdict.stranger {
            journey.strangers.insert(member.to_owned());
            if journey.strangers.len() >= self.all().len() {
                return Err(Code::Unimplemented);
            }
        }
        match verdict.last {
            Some(code) => Err(code),
            None => Ok(self.failed(member, verdict.leader.as_deref())),
        }
    }

    fn next(&self) -> (String, S) {
        let mut known = self.0.lock();
        known.is_used = true;
        let Member { address, stub, .. } = &known.members[known.next];
        (address.clone(), stub.clone())
    }

    /// `member` was no help: the next to ask is the one that it names, if it is another one, or else
    /// whoever comes after it. Whether it named another one.
    fn failed(&self, member: &str, leader: Option<&str>) -> bool {
        let mut known = self.0.lock();
        let hint = leader
            .filter(|leader| *leader != member)
            .and_then(|leader| known.index(leader).ok());
        match hint {
            Some(index) => known.next = index,
            // Unless somebody else has found out more meanwhile.
            None if known.members[known.next].address == member => {
                known.next = (known.next + 1) % known.members.len();
            }
            None => {}
        }
        hint.is_some()
    }
}

impl<S> Known<S> {
    fn position(&self, address: &str) -> Option<usize> {
        let mut members = self.members.iter();
        members.position(|member| member.address == address)
    }

    /// The index of the member at `address`, which is added if it is new.
    fn index(&mut self, address: &str) -> Result<usize, ClientError> {
        if let Some(index) = self.position(address) {
            return Ok(index);
        }
        let refused = |reason: String| ClientError::Endpoint {
            endpoint: public_url(address),
            reason,
        };
        if self.members.len() >= MEMBERS_MAX {
            return Err(refused(format!("more than {MEMBERS_MAX} members")));
        }
        let transport = self.connect(address).map_err(refused)?;
        let channel = self.channel(transport.clone());
        let stub = match self.stub {
            Stub::Transport(stub) => stub(transport),
            Stub::Channel(stub) => stub(channel.clone()),
        };
        self.members.push(Member {
            address: address.to_owned(),
            stub,
            channel,
            is_discovered: false,
        });
        Ok(self.members.len() - 1)
    }

    /// A connection to `address`, which is made when it is first used.
    fn connect(&self, address: &str) -> Result<transport::Channel, String> {
        let endpoint = endpoint(address)?;
        let Credentials { tls, token } = &self.credentials;
        if let (None, Some(token)) = (tls, token) {
            token.warn_of_plain_text(address);
        }
        Ok(match tls {
            None => endpoint.connect_timeout(CONNECT_TIMEOUT).connect_lazy(),
            Some(tls) => tls.connect_lazy(endpoint, None, CONNECT_TIMEOUT),
        })
    }

    fn channel(&self, transport: transport::Channel) -> Channel {
        Channel::new(transport, self.credentials.token.clone())
    }
}

/// The endpoint without its scheme.
///
/// # Errors
///
/// If the scheme does not fit: `https://` needs TLS, and `http://` must be without. Also if the endpoint has a user or a query,
/// which would never be sent, but would appear in every message about the member.
pub fn address(endpoint: &str, by_tls: bool) -> Result<&str, &'static str> {
    if endpoint.contains(['@', '?']) {
        return Err("an address has no user, password or query");
    }
    match endpoint.split_once("://") {
        Some(("https", _)) if !by_tls => {
            Err("https needs the CA of the members' certificates (--tls-ca)")
        }
        Some(("http", _)) if by_tls => Err("with a CA (--tls-ca) endpoints are https://"),
        Some(("http" | "https", address)) => Ok(address),
        _ => Ok(endpoint),
    }
}

fn endpoint(address: &str) -> Result<Endpoint, String> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|error| root_cause(&error).to_string())?;
    let authority = endpoint.uri().authority();
    if authority.is_none_or(|authority| authority.port_u16().is_none()) {
        return Err("the port is missing".to_owned());
    }
    if endpoint.uri().path() != "/" {
        return Err("an address has no path".to_owned());
    }
    Ok(endpoint
        // Without it a small request waits for the acknowledgement of the one before it: 40 ms.
        .tcp_nodelay(true)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .http2_keep_alive_interval(Duration::from_secs(5))
        .keep_alive_timeout(Duration::from_secs(5)))
}

/// The attempts of one operation.
#[derive(Default)]
struct Journey {
    tried: Vec<Tried>,
    /// Addresses at which something else than a member answers: it will not do otherwise later.
    strangers: BTreeSet<String>,
    unknown: bool,
    hints: u32,
    pauses: u32,
    /// One span from the first pause to the end of the last, because an election takes dozens of them.
    wait: Option<Fallible>,
}

impl Journey {
    /// Keeps the last answer of each member, the latest at the end.
    fn note(&mut self, member: &str, answer: String) {
        self.tried.retain(|tried| tried.endpoint != member);
        self.tried.push(Tried {
            endpoint: member.to_owned(),
            answer,
        });
    }

    fn has_heard(&self, member: &str) -> bool {
        self.tried.iter().any(|tried| tried.endpoint == member)
    }

    /// Waits a little before the next attempt; not if a leader was named, unless members go on naming
    /// one another. False if there is no time for another attempt.
    async fn rest(&mut self, hinted: bool, deadline: Instant) -> bool {
        if hinted && self.hints < 3 {
            self.hints += 1;
            return Instant::now() < deadline;
        }
        let pause = PAUSE
            .saturating_mul(1 << self.pauses.min(10))
            .min(PAUSE_MAX)
            .mul_f64(rand::rng().random_range(0.5..=1.0));
        self.pauses += 1;
        let create = || Fallible::new(child_span!(spans::caller(), "wait for member"));
        let (wait, deadline) = (
            self.wait.get_or_insert_with(create),
            Deadline::from(deadline),
        );
        wait.failure = Some(CANCELLED);
        // OpenTelemetry's layer ends a span at its last exit.
        let has_time = deadline.pause(pause).instrument(wait.clone()).await;
        wait.failure = (!has_time).then_some("timed out");
        has_time
    }

    fn end(self, code: Option<Code>) -> Failed {
        Failed {
            code,
            unknown: self.unknown,
            tried: self.tried,
        }
    }
}

/// The meaning of an answer for the operation.
#[derive(Debug, PartialEq, Eq)]
struct Verdict {
    /// No other member would say otherwise.
    last: Option<Code>,
    /// The attempt may have had an effect, or may have one later.
    unknown: bool,
    /// The answer came from no member that has the service, or from one that this client cannot speak to.
    stranger: bool,
    /// The leader's address.
    leader: Option<String>,
}

impl Verdict {
    const NOTHING_HAPPENED: Verdict = Verdict {
        last: None,
        unknown: false,
        stranger: false,
        leader: None,
    };
    const UNKNOWN: Verdict = Verdict {
        unknown: true,
        ..Verdict::NOTHING_HAPPENED
    };

    fn of(status: &Status) -> Self {
        if stranger(status).is_some() || insecure(status) {
            return Verdict {
                stranger: true,
                ..Verdict::NOTHING_HAPPENED
            };
        }
        match status.code() {
            Code::Unavailable if let Some(leader) = named_leader(status) => Verdict {
                leader: (!leader.is_empty()).then(|| leader.to_owned()),
                ..Verdict::NOTHING_HAPPENED
            },
            Code::Unavailable if never_connected(status) => Verdict::NOTHING_HAPPENED,
            // Said by the member, and not by a connection that broke (HTTP/2's ENHANCE_YOUR_CALM).
            Code::ResourceExhausted if status.source().is_none() => Verdict::NOTHING_HAPPENED,
            Code::InvalidArgument
            | Code::OutOfRange
            | Code::NotFound
            | Code::FailedPrecondition
            | Code::PermissionDenied
            | Code::Unauthenticated => Verdict {
                last: Some(status.code()),
                ..Verdict::NOTHING_HAPPENED
            },
            // The request may have arrived.
            _ => Verdict::UNKNOWN,
        }
    }
}

/// Whether the connection could not even be made.
pub(crate) fn never_connected(status: &Status) -> bool {
    causes(status).any(|cause| cause.is::<ConnectError>())
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

/// The innermost cause: tonic's own message for any failed connection is "transport error".
fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    causes(error).last().unwrap_or(error)
}

/// Describes the server at an address, if it is not a member with the service.
fn stranger(status: &Status) -> Option<&'static str> {
    // h2 reads the first bytes of another protocol, such as HTTP/1.1, as the length of a frame that no member would send.
    let no_frame = |cause: &(dyn Error + 'static)| {
        cause.downcast_ref().and_then(h2::Error::reason) == Some(h2::Reason::FRAME_SIZE_ERROR)
    };
    if status.code() == Code::Unimplemented {
        Some(
            "not a member's address for clients: it has no such service; is it the address for peers?",
        )
    } else if status
        .source()
        .is_some_and(|cause| no_frame(root_cause(cause)))
    {
        Some(
            "not a member's address for clients: another program answers, which does not speak gRPC",
        )
    } else {
        None
    }
}

/// Whether client and member do not agree on TLS, which another attempt does not change.
fn insecure(status: &Status) -> bool {
    let told = status.source().map(|cause| root_cause(cause).to_string());
    let told = told.as_deref().and_then(close_reason);
    told.is_some_and(|said| said.starts_with(SPEAKS_TLS))
        || HandshakeError::behind(status).is_some_and(HandshakeError::is_lasting)
}

/// A human-readable message for `status`.
pub fn describe(status: &Status) -> String {
    match (stranger(status), status.source()) {
        (Some(stranger), _) => stranger.to_owned(),
        (None, Some(cause)) => {
            let cause = root_cause(cause).to_string();
            close_reason(&cause).map_or_else(|| cause.clone(), str::to_owned)
        }
        (None, None) => reason::message(status),
    }
}

/// Why a member has ended the connection, if it said so: h2 puts that at the end, as a byte string.
fn close_reason(cause: &str) -> Option<&str> {
    let (_, said) = cause.split_once("(b\"")?;
    said.strip_suffix("\")")
}

/// A human-readable message for a request that timed out after `timeout`.
pub fn silence(timeout: Duration) -> String {
    format!("no answer within {timeout:?}")
}

#[cfg(test)]
mod tests;
