//! The gRPC service over a [`Feed`].

use crate::feed::{Feed, PublishError, Request as Publication};
use crate::follow::{From, MessageBatch, News};
use crate::post::{Origin, by_author};
use crate::proto::feed_server::{Feed as Service, FeedServer};
use crate::wire::{clock_of, proto_of, said_of};
use crate::{MESSAGE_BYTES_MAX, proto};
use quorate::checksums::Checksums;
use quorate::node::Finding;
use quorate::{NodeId, task};
use quorate_broadcast::Clock;
use quorate_client::reason::NO_ROOM;
use quorate_client::{cluster_id, elsewhere};
use std::pin::pin;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status};

/// Responses on their way to a reader, beside what the connection holds.
const RESPONSES_AHEAD: usize = 2;

/// One member's service. Cheap to clone.
#[derive(Clone)]
pub struct FeedService {
    feed: Feed,
}

impl FeedService {
    /// A service over `feed`.
    pub fn new(feed: Feed) -> Self {
        FeedService { feed }
    }

    fn check_serves(&self) -> Result<(), Status> {
        quorate_client::check_founded(self.feed.node().check_founded())?;
        let agrees = (self.feed.checksums()).map_or(Ok(()), Checksums::check_agrees);
        agrees.map_err(|why| elsewhere(why.to_string(), ""))
    }

    /// The service with its limits, to be added to a server of one's own.
    pub fn into_server(self) -> FeedServer<Self> {
        FeedServer::new(self)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }
}

fn clock(clock: Option<proto::Clock>) -> Result<Clock, Status> {
    clock_of(clock.unwrap_or_default()).map_err(Status::invalid_argument)
}

fn refusal(error: PublishError) -> Status {
    let words = error.to_string();
    match error {
        PublishError::Invalid(_) | PublishError::Stranger(_) => Status::invalid_argument(words),
        PublishError::Busy | PublishError::Full { .. } => Status::resource_exhausted(words),
        PublishError::Away
        | PublishError::Behind
        | PublishError::Stopped
        | PublishError::Impaired => elsewhere(words, ""),
        PublishError::Forgotten => Status::failed_precondition(words),
        PublishError::Unknown => Status::aborted(words),
    }
}

#[tonic::async_trait]
impl Service for FeedService {
    type FollowStream = ReceiverStream<Result<proto::FollowResponse, Status>>;

    async fn publish(
        &self,
        request: Request<proto::PublishRequest>,
    ) -> Result<Response<proto::PublishResponse>, Status> {
        self.check_serves()?;
        let cluster = self.feed.node().cluster_id();
        cluster_id::check(&request, cluster)?;
        let proto::PublishRequest {
            client,
            number,
            since,
            after,
            author,
            bodies,
            messages,
        } = request.into_inner();
        let messages = match (&messages[..], author.is_empty() && bodies.is_empty()) {
            ([], _) => by_author(&author, &bodies),
            (all, true) => Vec::from_iter(all.iter().map(|it| (&*it.author, &it.body))),
            (_, false) => {
                let why = "`messages` cannot be combined with `author` or `bodies`";
                return Err(Status::invalid_argument(why));
            }
        };
        let request = Publication {
            origin: Origin { client, number },
            since,
            after: clock(after)?,
        };
        if let Some(stall) = self.feed.node().disk_stall() {
            return Err(elsewhere(stall.message, ""));
        }
        let room = self.feed.node().check_minority_room();
        let room = room.map_err(|full| self.feed.node().explain_no_room(full));
        room.map_err(|why| NO_ROOM.status(Code::ResourceExhausted, why))?;
        let published = self.feed.publish_messages(request, &messages).await;
        let published = published.map_err(refusal)?;
        let response = proto::PublishResponse {
            member: published.member.0,
            first: published.first,
            published: self.feed.published(),
        };
        Ok(cluster_id::response(response, cluster))
    }

    async fn follow(
        &self,
        request: Request<proto::FollowRequest>,
    ) -> Result<Response<Self::FollowStream>, Status> {
        use proto::follow_request::From as Asked;
        self.check_serves()?;
        let cluster = self.feed.node().cluster_id();
        cluster_id::check(&request, cluster)?;
        let from = match request.into_inner().from {
            Some(Asked::Now(_)) => From::Now,
            Some(Asked::Kept(_)) => From::Kept,
            Some(Asked::After(seen)) => From::After(clock(Some(seen))?),
            None => {
                return Err(Status::invalid_argument(
                    "the start position (`from`) is missing",
                ));
            }
        };
        let node = self.feed.node();
        if let Some(stall) = node.disk_stall() {
            return Err(elsewhere(stall.message, ""));
        }
        let (sender, responses) = mpsc::channel(RESPONSES_AHEAD);
        let (news, stall) = (self.feed.follow(from.clone()), node.until_disk_stalls());
        // A remote reader keeps its own clock, so a count of lost messages must be refused and not lowered.
        let seen = match from {
            From::After(saved) => saved,
            From::Now | From::Kept => news.seen().clone(),
        };
        let skipped = self.feed.skipped(seen).await;
        let skipped = skipped.map_err(|ahead| Status::failed_precondition(ahead.to_string()))?;
        let checksums = self.feed.checksums().cloned();
        task::spawn_for_request(tell(news, skipped, stall, checksums, sender));
        Ok(cluster_id::response(
            ReceiverStream::new(responses),
            cluster,
        ))
    }

    async fn hand_over(
        &self,
        _request: Request<proto::HandOverRequest>,
    ) -> Result<Response<proto::HandOverResponse>, Status> {
        let alone = self.feed.hand_over().await;
        let alone = alone.ok_or_else(|| refusal(PublishError::Stopped))?;
        Ok(Response::new(proto::HandOverResponse { alone }))
    }

    async fn status(
        &self,
        _request: Request<proto::StatusRequest>,
    ) -> Result<Response<proto::StatusResponse>, Status> {
        let status = self.feed.status().await;
        let status = status.ok_or_else(|| refusal(PublishError::Stopped))?;
        let peers = status.lacks.iter();
        Ok(Response::new(proto::StatusResponse {
            id: status.id.0,
            published: self.feed.published(),
            delivered: Some(proto_of(&status.delivered)),
            received: Some(proto_of(&status.received)),
            position: status.position,
            kept_from: status.kept_from,
            window: status.window,
            window_used: status.window_used,
            peers: peers
                .map(|(NodeId(id), lacks)| proto::Peer {
                    id: *id,
                    lacks: *lacks,
                })
                .collect(),
        }))
    }
}

/// Sends messages as fast as the connection takes them, until the reader has gone, the group has stopped, `stall` ends, or
/// `checksums` show that this member's copy differs.
async fn tell(
    mut news: News,
    skipped: Option<proto::Skipped>,
    stall: impl Future<Output = Finding>,
    checksums: Option<Checksums>,
    responses: mpsc::Sender<Result<proto::FollowResponse, Status>>,
) {
    let mut stall = pin!(stall);
    let mut response = proto::FollowResponse {
        from: Some(proto_of(news.seen())),
        skipped,
        ..proto::FollowResponse::default()
    };
    while responses.send(Ok(response)).await.is_ok() {
        let next = tokio::select! {
            next = news.next() => next,
            () = responses.closed() => return,
            // A message is delivered only once it is durable here.
            stall = &mut stall => {
                let _ = responses.send(Err(elsewhere(stall.message, ""))).await;
                return;
            }
        };
        if let Some(Err(why)) = checksums.as_ref().map(Checksums::check_agrees) {
            let _ = responses.send(Err(elsewhere(why.to_string(), ""))).await;
            return;
        }
        response = match next {
            Some(Ok(told)) => proto::FollowResponse {
                told: told.iter().map(proto_of_told).collect(),
                ..proto::FollowResponse::default()
            },
            Some(Err(missed)) => proto::FollowResponse {
                missed: Some(proto::Missed {
                    messages: missed.missed,
                    seen: Some(proto_of(news.seen())),
                }),
                ..proto::FollowResponse::default()
            },
            None => {
                // Whoever reads goes on elsewhere.
                let _ = responses.send(Err(refusal(PublishError::Stopped))).await;
                return;
            }
        };
    }
}

fn proto_of_told(told: &MessageBatch) -> proto::Told {
    let said = told.posts().iter().map(said_of);
    proto::Told {
        sender: told.sender().0,
        first: told.first(),
        position: told.position(),
        clock: Some(proto_of(&told.clock())),
        said: said.collect(),
    }
}
