//! A client that publishes once, reads each message once, and fails over to another member.
//!
//! **Published messages causally follow everything the client has seen.** A client keeps a vector clock of the messages
//! that it has read and published, at any member, and sends it with every publish request; a member that is behind
//! delays the request. So every reader gets a question before its answer, even when the question was read at one member
//! and the answer is published at another.
//!
//! **A request is applied once.** If its outcome is unknown, because the member was killed or the connection broke, the
//! client retries at the same member, which detects duplicates; another member would publish the messages a second
//! time. If the member does not recover in time, the result is [`ClientError::Unknown`].
//!
//! **A reader resumes at any member**, from the vector clock of the messages that it has seen. It reads those that are still
//! retained again, and so also gets the new messages to which a restored member has given the same numbers.
//!
//! **A client stays with its cluster.** That clock means nothing in a rebuilt cluster, which refuses the client.

use crate::feed::ahead;
use crate::follow::{From, Message, Missed};
use crate::proto::feed_client::FeedClient;
use crate::reread::{Marks, Verdict};
use crate::wire::{clock_of, proto_of};
use crate::{MESSAGE_BYTES_MAX, post, proto};
use bytes::Bytes;
use parking_lot::Mutex;
use quorate::NodeId;
use quorate::spans::{during, wait_span};
use quorate::task::Boxed;
use quorate_broadcast::Clock;
use quorate_client::{Channel, Deadline, Failed, Members, cluster_id};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tonic::{Code, Streaming};

pub use crate::feed::Published;
pub use quorate_client::{
    ClientError, ClientOptions, Credentials, ErrorKind, KeyPair, Tls, Token, Tried,
};

/// Refuses an invalid request before it is sent. One that is too long for gRPC would fail with an unknown outcome.
fn check(messages: &[post::Authored<'_>]) -> Result<(), ClientError> {
    post::check(messages).map_err(|why| ClientError::Invalid(why.to_string()))
}

/// The pause before another member is asked: one that refuses does so at once.
const PAUSE: Duration = Duration::from_millis(20);

type Stub = FeedClient<Channel>;

fn stub(channel: Channel) -> Stub {
    FeedClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// A client of a group. Cheap to clone; the clones share connections and the clock of seen messages.
#[derive(Clone)]
pub struct Client(Arc<Inner>);

struct Inner {
    options: ClientOptions,
    /// Where to read: whoever answers.
    readers: Members<Stub>,
    /// Where to publish: one after the other, since a request stays with its member.
    homes: Mutex<Vec<Arc<Home>>>,
    credentials: Credentials,
    /// Which of them is asked first.
    home: AtomicUsize,
    /// The vector clock of the messages read and published.
    seen: Mutex<Clock>,
    /// The id of the cluster that `seen` belongs to.
    cluster: cluster_id::Pinned,
    client: u64,
    next: AtomicU64,
}

/// One member.
struct Home {
    address: String,
    member: Members<Stub>,
    /// How many messages it had published when it was last heard of.
    published: Mutex<Option<u64>>,
}

impl Home {
    fn new(address: String, credentials: &Credentials) -> Result<Arc<Self>, ClientError> {
        Ok(Arc::new(Home {
            member: Members::with_credentials([&address], credentials.clone(), stub)?,
            address,
            published: Mutex::default(),
        }))
    }
}

impl Client {
    /// A client of the group to which `endpoints`, each `host:port`, belong; the first is asked first. Makes no
    /// connection yet; must be called within a tokio runtime.
    ///
    /// # Errors
    ///
    /// If an endpoint is not a valid address, or none is given.
    pub fn new<E: Into<String>>(
        endpoints: impl IntoIterator<Item = E>,
        options: ClientOptions,
    ) -> Result<Self, ClientError> {
        Self::with_tls(endpoints, options, None)
    }

    /// [`Client::new`] with `tls`, see [`Tls::of_client`], or in plain text if it is `None`.
    ///
    /// # Errors
    ///
    /// As [`Client::new`].
    pub fn with_tls<E: Into<String>>(
        endpoints: impl IntoIterator<Item = E>,
        options: ClientOptions,
        tls: Option<Tls>,
    ) -> Result<Self, ClientError> {
        Self::with_credentials(endpoints, options, Credentials::new(tls, None))
    }

    /// [`Client::with_tls`] for a client that may also have a token, for members with access rules.
    ///
    /// # Errors
    ///
    /// As [`Client::new`].
    pub fn with_credentials<E: Into<String>>(
        endpoints: impl IntoIterator<Item = E>,
        options: ClientOptions,
        credentials: Credentials,
    ) -> Result<Self, ClientError> {
        let readers = Members::with_credentials(endpoints, credentials.clone(), stub)?;
        Ok(Client(Arc::new(Inner {
            options,
            homes: Mutex::default(),
            readers: readers.discovering(),
            credentials,
            home: AtomicUsize::new(0),
            seen: Mutex::default(),
            cluster: cluster_id::Pinned::default(),
            client: rand::random(),
            next: AtomicU64::new(0),
        })))
    }

    /// Publishes messages in order, all or none. They causally follow everything that this client has seen.
    ///
    /// # Errors
    ///
    /// If the messages are invalid, no member accepts them in time, or the outcome is unknown.
    pub async fn publish(
        &self,
        author: &str,
        bodies: impl IntoIterator<Item = impl Into<Bytes>>,
    ) -> Result<Published, ClientError> {
        let bodies: Vec<Bytes> = bodies.into_iter().map(Into::into).collect();
        check(&post::by_author(author, &bodies))?;
        let request = proto::PublishRequest {
            author: author.to_owned(),
            bodies,
            ..proto::PublishRequest::default()
        };
        self.send(request).await
    }

    /// Like [`Client::publish`], for pairs of an author and a body.
    ///
    /// # Errors
    ///
    /// As [`Client::publish`]. A member of release 0.9 or earlier answers [`ClientError::Invalid`], and publishes nothing.
    pub async fn publish_authored(
        &self,
        messages: &[(String, Bytes)],
    ) -> Result<Published, ClientError> {
        let borrowed = messages
            .iter()
            .map(|(author, body)| (author.as_str(), body));
        check(&Vec::from_iter(borrowed))?;
        let messages = messages.iter().cloned();
        let messages = messages.map(|(author, body)| proto::Authored { author, body });
        let request = proto::PublishRequest {
            messages: messages.collect(),
            ..proto::PublishRequest::default()
        };
        self.send(request).await
    }

    /// Publishes the messages of `content`, under a new request number.
    async fn send(&self, content: proto::PublishRequest) -> Result<Published, ClientError> {
        let deadline = Instant::now() + self.0.options.timeout;
        let mut request = proto::PublishRequest {
            client: self.0.client,
            number: self.0.next.fetch_add(1, Ordering::Relaxed),
            after: Some(proto_of(&self.seen())),
            ..content
        };
        let mut tried: Vec<Tried> = Vec::new();
        // Addresses in a row at which something else than a member answers.
        let mut strangers = 0;
        loop {
            let homes = self.homes(!tried.is_empty())?;
            let at = self.0.home.load(Ordering::Relaxed) % homes.len();
            let home = &homes[at];
            let failed = match self.publish_at(home, &mut request, deadline).await {
                Ok(published) => return self.published(&request, &published),
                Err(failed) => failed,
            };
            let too_old = failed.code == Some(Code::FailedPrecondition)
                && cluster_id::refusal(&failed).is_none();
            let stranger = failed.code == Some(Code::Unimplemented);
            if failed.unknown || (failed.code.is_some() && !too_old && !stranger) {
                return Err(failed.of_write());
            }
            strangers = if stranger { strangers + 1 } else { 0 };
            for new in failed.tried {
                let is_first = tried.iter().all(|old| old.endpoint != new.endpoint);
                // The deadline may have left the last attempt no time for an answer, so the earlier one is more useful.
                if is_first || failed.code.is_some() || Instant::now() < deadline {
                    tried.retain(|old| old.endpoint != new.endpoint);
                    tried.push(new);
                }
            }
            // An attempt that the deadline cuts off would turn a known refusal into an unknown outcome.
            let margin = (3 * PAUSE).min(self.0.options.timeout / 4);
            let is_late = deadline.saturating_duration_since(Instant::now()) < margin;
            let deadline = Deadline::from(deadline);
            if strangers >= homes.len()
                || is_late
                || !during(wait_span!("back off"), deadline.pause(PAUSE)).await
            {
                return Err(ClientError::Unavailable { tried });
            }
            // Nothing has happened. It was too long ago that this member was heard of, or it is somebody else's
            // turn.
            *home.published.lock() = None;
            if !too_old {
                self.0.home.store(at + 1, Ordering::Relaxed);
            }
        }
    }

    /// The members at which to publish. With `refresh`, they follow what discovery has learned.
    fn homes(&self, refresh: bool) -> Result<Vec<Arc<Home>>, ClientError> {
        let mut homes = self.0.homes.lock();
        if refresh || homes.is_empty() {
            self.0.readers.mark_used();
            let known = self.0.readers.all().into_iter().map(|(address, _)| {
                let old = homes.iter().find(|home| home.address == address).cloned();
                old.map_or_else(|| Home::new(address, &self.0.credentials), Ok)
            });
            *homes = known.collect::<Result<_, _>>()?;
        }
        Ok(homes.clone())
    }

    /// Publishes at one member. It is given up soon if nothing can have happened, and not before the deadline if
    /// something may have.
    async fn publish_at(
        &self,
        home: &Home,
        request: &mut proto::PublishRequest,
        deadline: Instant,
    ) -> Result<proto::PublishResponse, Failed> {
        let attempt_timeout = self.0.options.attempt_timeout;
        let soon = deadline.min(Instant::now() + attempt_timeout);
        let known = *home.published.lock();
        request.since = match known {
            Some(published) => published,
            None => {
                let asked = home
                    .member
                    .call(soon, attempt_timeout, |mut stub| async move {
                        stub.status(proto::StatusRequest {}).await
                    });
                // What was asked changes nothing.
                let nothing = |failed| Failed {
                    unknown: false,
                    ..failed
                };
                asked.await.map_err(nothing)?.published
            }
        };
        let request = &*request;
        let attempt = |mut stub: Stub| {
            let request = self.0.cluster.request(request.clone());
            async move { self.0.cluster.learn(stub.publish(request).await) }
        };
        let published = match home.member.call(soon, attempt_timeout, attempt).await {
            Err(failed) if failed.unknown && failed.code.is_none() => {
                let again = home.member.call(deadline, attempt_timeout, attempt).await;
                again.map_err(|failed| Failed {
                    unknown: true,
                    ..failed
                })
            }
            first => first,
        }?;
        *home.published.lock() = Some(published.published);
        Ok(published)
    }

    fn published(
        &self,
        request: &proto::PublishRequest,
        published: &proto::PublishResponse,
    ) -> Result<Published, ClientError> {
        let (member, first) = (NodeId(published.member), published.first);
        let last = ((request.bodies.len() + request.messages.len()) as u64).checked_sub(1);
        let last = last.and_then(|more| first.checked_add(more));
        // As a clock that came from outside: a count that nobody gets to by counting would stay for ever.
        let own = last.and_then(|last| Clock::from_entries([(member, last)]).ok());
        let own = own.ok_or_else(|| unexpected("message number out of range"))?;
        self.0.seen.lock().merge(&own);
        Ok(Published { member, first })
    }

    /// The vector clock of the messages that this client has read or published.
    pub fn seen(&self) -> Clock {
        self.0.seen.lock().clone()
    }

    /// Reads the feed, at whichever member answers. A reader that loses its member goes on at another one.
    ///
    /// # Errors
    ///
    /// If no member can be reached.
    pub async fn follow(&self, from: From) -> Result<Follow, ClientError> {
        let mut follow = Follow {
            client: self.clone(),
            responses: None,
            from,
            ahead: VecDeque::new(),
            marks: Marks::default(),
        };
        follow.connect().await?;
        Ok(follow)
    }

    /// The messages that the feed retains, in causal order. They include the latest ones of every endpoint that answers.
    ///
    /// # Errors
    ///
    /// If no member can be reached, or the member that is read does not catch up with the others in time.
    pub async fn retained(&self) -> Result<Vec<Message>, ClientError> {
        let mut follow = self.follow(From::Kept).await?;
        let mut delivered = Clock::new();
        for status in self
            .status()
            .await
            .into_iter()
            .filter_map(|(_, it)| it.ok())
        {
            delivered.merge(&clock(status.delivered.unwrap_or_default())?);
        }
        let max_wait = self.0.options.timeout;
        let behind = |_| {
            unexpected(format!(
                "the feed's messages were not read within {max_wait:?}"
            ))
        };
        let read = async {
            while !matches!(&follow.from, From::After(seen) if ahead(&delivered, seen) == 0) {
                follow.receive().await?;
            }
            Ok::<(), ClientError>(())
        };
        timeout(max_wait, read).await.map_err(behind)??;
        // Messages before a gap are no longer retained.
        let after_gap = follow.ahead.into_iter().rev().map_while(Result::ok);
        let mut messages: Vec<Message> = after_gap.collect();
        messages.reverse();
        Ok(messages)
    }

    /// The status of every known member.
    pub async fn status(&self) -> Vec<(String, Result<proto::StatusResponse, String>)> {
        let attempt_timeout = self.0.options.attempt_timeout;
        let asked = self.0.readers.each(attempt_timeout, |mut stub| async move {
            stub.status(proto::StatusRequest {}).await
        });
        asked.await
    }

    /// Prepares the removal of the members at this client's addresses, see [`Feed::hand_over`](crate::Feed::hand_over).
    /// Returns, for each, the number of messages that no other member has.
    pub async fn hand_over(&self) -> Vec<(String, Result<u64, String>)> {
        let attempt_timeout = self.0.options.attempt_timeout;
        let asked = self.0.readers.each(attempt_timeout, |mut stub| async move {
            stub.hand_over(proto::HandOverRequest {}).await
        });
        let answers = asked.await.into_iter();
        let answers = answers.map(|(address, answer)| (address, answer.map(|answer| answer.alone)));
        answers.collect()
    }
}

/// An error while reading the feed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FollowError {
    /// Messages were discarded before they were read. Reading continues after them.
    #[error(transparent)]
    Missed(#[from] Missed),
    /// No member can be reached. Reading may be tried again.
    #[error(transparent)]
    Client(#[from] ClientError),
}

/// A reader that returns each message once, in causal order. If a member has lost messages that this reader has read, new ones
/// follow with the same [numbers](Message::sequence).
pub struct Follow {
    client: Client,
    responses: Option<Streaming<proto::FollowResponse>>,
    /// Where to go on: by a clock, as soon as a member has said where it began.
    from: From,
    ahead: VecDeque<Result<Message, Missed>>,
    marks: Marks,
}

impl Follow {
    /// The next message.
    ///
    /// # Errors
    ///
    /// See [`FollowError`]; reading may go on after any of them.
    pub async fn next(&mut self) -> Result<Message, FollowError> {
        loop {
            if let Some(next) = self.ahead.pop_front() {
                if let Ok(message) = &next {
                    // What counts is what was handed out: the reader does not know the rest.
                    let mut seen = self.client.0.seen.lock();
                    let count = seen.get(message.sender).max(message.sequence);
                    seen.set(message.sender, count);
                }
                return Ok(next?);
            }
            self.receive().await?;
        }
    }

    /// Takes one response, or connects if there is no stream.
    async fn receive(&mut self) -> Result<(), ClientError> {
        let Some(responses) = &mut self.responses else {
            return self.connect().await;
        };
        match responses.message().await {
            Ok(Some(response)) => self.take(response)?,
            // The member or the connection has stopped, so the reader continues at another member.
            Ok(None) | Err(_) => self.responses = None,
        }
        Ok(())
    }

    fn connect(&mut self) -> Boxed<'_, Result<(), ClientError>> {
        Box::pin(async move {
            use proto::follow_request::From as Asked;
            let from = match &self.from {
                From::Now => Asked::Now(proto::Now {}),
                From::Kept => Asked::Kept(proto::Kept {}),
                From::After(clock) => Asked::After(proto_of(&self.marks.rewind(clock))),
            };
            let request = proto::FollowRequest { from: Some(from) };
            let ClientOptions {
                timeout,
                attempt_timeout,
            } = self.client.0.options;
            let (readers, cluster) = (&self.client.0.readers, &self.client.0.cluster);
            let responses = readers.call(Instant::now() + timeout, attempt_timeout, |mut stub| {
                let request = cluster.request(request.clone());
                async move { cluster.learn(stub.follow(request).await) }
            });
            self.responses = Some(responses.await?);
            Ok(())
        })
    }

    fn take(&mut self, response: proto::FollowResponse) -> Result<(), ClientError> {
        let proto::FollowResponse {
            from,
            told,
            missed,
            skipped,
        } = response;
        // After a reconnect, the stream begins before the reader's clock.
        if let (Some(from), From::Now | From::Kept) = (from, &self.from) {
            self.from = From::After(clock(from)?);
        }
        let From::After(seen) = &mut self.from else {
            return Err(unexpected("the stream has no start position"));
        };
        if let Some(skipped) = skipped {
            self.marks.begin(skipped, seen);
        }
        if let Some(missed) = missed {
            let gone = clock(missed.seen.unwrap_or_default())?;
            report_missed(&mut self.ahead, ahead(&gone, seen));
            seen.merge(&gone);
        }
        for told in told {
            let (sender, vector_time) =
                (NodeId(told.sender), clock(told.clock.unwrap_or_default())?);
            for (at, said) in (0_u64..).zip(told.said) {
                let sequence = told.first.saturating_add(at);
                match self.marks.compare(sender, sequence, &said) {
                    Verdict::Read => continue,
                    Verdict::New { missed } => report_missed(&mut self.ahead, missed),
                }
                let mut clock = vector_time.clone();
                clock.set(sender, sequence);
                seen.set(sender, sequence);
                self.ahead.push_back(Ok(Message {
                    sender,
                    sequence,
                    position: told.position.saturating_add(at),
                    clock,
                    author: said.author,
                    body: said.body,
                }));
            }
        }
        Ok(())
    }
}

fn report_missed(queue: &mut VecDeque<Result<Message, Missed>>, missed: u64) {
    queue.extend((missed > 0).then_some(Err(Missed { missed })));
}

fn clock(clock: proto::Clock) -> Result<Clock, ClientError> {
    clock_of(clock).map_err(unexpected)
}

fn unexpected(why: impl Into<String>) -> ClientError {
    ClientError::Unexpected(why.into())
}
