//! The accepting side of a connection.

use crate::call_back::{HIGHEST_START, check_caller, check_hello, open_question};
use crate::config::Place;
use crate::discovery::introduced;
use crate::founding::{Introduced, Met};
use crate::frame::{Frame, Hello, Refusal};
use crate::identity::Identity;
use crate::link::Outgoing;
use crate::pieces::{ObservedServer, Pieces};
use crate::proto;
use crate::proto::peer_server::{Peer, PeerServer};
use crate::restore::{Answer, RestoreSource, longest_part};
use crate::transport::Shared;
use crate::versions::check_not_too_old;
use quorate_machine::NodeId;
use quorate_process::task;
use quorate_tls::CertificateDer;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tokio_stream::adapters::Map;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

/// How long either side waits for the other's hello.
pub(crate) const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a peer waits for this member to learn that the cluster is founded.
const FOUNDING_TIMEOUT: Duration = Duration::from_secs(1);

/// Parts of an answer that may wait for a returning member.
const PARTS_MAX: usize = 4;

pub(crate) fn service(shared: Arc<Shared>) -> ObservedServer<PeerServer<Acceptor>> {
    let limits = shared.config.limits;
    let server = PeerServer::new(Acceptor(shared))
        .max_decoding_message_size(limits.longest_frame())
        .max_encoding_message_size(longest_part(limits));
    ObservedServer(server)
}

/// Accepts the streams of peers with lower ids.
pub(crate) struct Acceptor(Arc<Shared>);

impl Acceptor {
    /// The node that introduces itself, if it is who it says.
    fn caller(&self, request: Request<proto::Introduction>) -> Result<Introduced, Status> {
        let certificates = request.peer_certs();
        let theirs = introduced(&self.0, request.into_inner())?;
        let certificates = certificates.as_ref().map(|all| &all[..]);
        let peer = theirs.identity.member;
        let places = match self.0.check_known(peer) {
            Ok(()) => self.0.named_places(peer),
            Err(_) => vec![Place::announced(&theirs.address)],
        };
        let named = self.0.check_certificate(peer, &places, certificates);
        named.map_err(refused)?;
        Ok(theirs)
    }

    /// Decides whether to believe a node that says that it has become a member. Clients and removed members may have
    /// certificates of the same CA, so with TLS the configuration must name the node, and the roster must never have had it.
    fn check_newcomer(
        &self,
        theirs: &Introduced,
        certificates: Option<&[CertificateDer<'_>]>,
    ) -> Result<(), Status> {
        let Shared { config, tls, .. } = &*self.0;
        let roster = self.0.members.roster();
        let peer = theirs.identity.member;
        let has_left = roster
            .as_ref()
            .is_some_and(|it| it.seats.contains_key(&peer));
        let mut places = Vec::new();
        if config.peers.contains_key(&peer) {
            places.push(Place::listed(config, tls.as_ref(), peer));
        }
        let directions = self.0.directions.lock();
        let suggested = directions.suggested_for(None, roster.as_ref());
        places.extend(
            suggested
                .filter(|it| it.address == theirs.address.peer)
                .cloned(),
        );
        drop(directions);
        if tls.is_some() && (has_left || places.is_empty()) {
            let (me, peer) = (config.me.0, peer.0);
            let mut why = format!(
                "member {me} has not learned yet that member {peer} was added, and needs a member that it knows"
            );
            if !has_left {
                why += &format!(", or a restart with member {peer} in its configuration");
            }
            return Err(Status::failed_precondition(why));
        }
        (self.0.check_certificate(peer, &places, certificates)).map_err(refused)
    }

    fn restore_source(&self) -> Result<&dyn RestoreSource, Status> {
        let source = self.0.memory.get().map(Box::as_ref);
        source.ok_or_else(|| Status::failed_precondition("this node has no records"))
    }

    /// The caller's identity, if the caller is a member.
    fn member(&self, request: Request<proto::Introduction>) -> Result<Identity, Status> {
        let theirs = self.caller(request)?.identity;
        self.0.check_known(theirs.member).map_err(refused)?;
        Ok(theirs)
    }
}

#[tonic::async_trait]
impl Peer for Acceptor {
    type ExchangeStream = Map<Outgoing, fn(proto::Frame) -> Result<proto::Frame, Status>>;

    async fn exchange(
        &self,
        request: Request<Streaming<proto::Frame>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        let shared = self.0.clone();
        if shared.refuses_exchanges.load(Ordering::SeqCst) {
            return Err(Status::unavailable("the member is repairing its records"));
        }
        let address = request.remote_addr();
        let certificates = request.peer_certs();
        let pieces = Pieces::of(request.extensions());
        let mut frames = request.into_inner();
        let hello = hello(&mut frames).await?;
        let peer = hello.from;
        let refused = |refusal: Refusal| {
            tracing::warn!(%peer, ?address, "connection refused: {refusal}");
            Status::failed_precondition(refusal.to_string())
        };
        shared.check_names(&hello).map_err(refused)?;
        soon_founded(&shared, &hello).await;
        shared.check_known(peer).map_err(refused)?;
        let certificates = certificates.as_ref().map(|all| &all[..]);
        let named = shared.check_certificate(peer, &shared.named_places(peer), certificates);
        named.map_err(refused)?;
        if peer > shared.config.me {
            let me = shared.config.me;
            return Err(refused(Refusal::Direction { peer, me }));
        }
        shared.admit(&hello).map_err(refused)?;
        check_hello(&shared, &hello).await.map_err(refused)?;
        let Some(link) = shared.link(peer) else {
            return Err(Status::internal("an admitted peer has a link"));
        };
        let Some(outgoing) = link.open(shared.hello(peer)) else {
            return Err(Status::unavailable("shutting down"));
        };
        let connection = outgoing.connection();
        // Again, because another data directory of the peer may have been readmitted before there was a
        // connection to end.
        shared.admit(&hello).map_err(refused)?;
        let reader = shared.tasks.clone().spawn("peer reader", {
            let link = link.clone();
            async move {
                let ended = shared.read(&link, connection, frames, pieces).await;
                link.lost(connection);
                tracing::info!(peer = %link.peer, ?ended, "disconnected");
            }
        });
        if !link.establish(connection, Some(reader)) {
            return Err(Status::aborted("the connection has ended already"));
        }
        tracing::info!(%peer, ?address, "connected");
        Ok(Response::new(outgoing.map(Ok)))
    }

    async fn meet(
        &self,
        mut request: Request<proto::Introduction>,
    ) -> Result<Response<proto::Introduction>, Status> {
        let (shared, members) = (&self.0, &self.0.members);
        let certificates = request.peer_certs();
        let only_asks = open_question(request.get_mut());
        let theirs = self.caller(request)?;
        let peer = theirs.identity.member;
        let is_believed = match only_asks {
            // The start of a refused directory would pass for that of a running original, and keep another older copy from ending.
            true if members.is_refused() => {
                return Err(Status::unavailable("the member has been refused"));
            }
            // A separate caller is refused, because an original of release 0.8 would believe the answer.
            true if !members.identity().is_separate_from(&theirs.identity) => Ok(false),
            _ => check_caller(shared, members, &theirs).await,
        };
        let is_believed = is_believed.inspect_err(|refusal| members.warn_of(&theirs, refusal));
        if !is_believed.map_err(refused)? {
            return Ok(Response::new(members.introduction(peer)));
        }
        match shared.check_known(peer) {
            _ if members.identity().is_second_to(&theirs.identity) => {
                members.note_rival(peer);
            }
            Ok(()) => members.learn(peer, Met::Member(theirs)),
            // This member has missed the caller's addition, and may be unable to reach any other member that knows of it.
            Err(_) if members.is_unknown_member(&theirs.identity) => {
                self.check_newcomer(&theirs, certificates.as_ref().map(|all| &all[..]))?;
                members.learn(peer, Met::Member(theirs));
                // The caller repeats its introduction until the new roster is durable.
                return Err(Status::unavailable("the member is updating its roster"));
            }
            // A node outside of the cluster learns from the answer that it is none of its members.
            Err(_) if members.is_founded() => members.hear(theirs),
            Err(refusal) => return Err(refused(refusal)),
        }
        Ok(Response::new(members.introduction(peer)))
    }

    async fn readmit(
        &self,
        request: Request<proto::Introduction>,
    ) -> Result<Response<proto::Introduction>, Status> {
        let shared = &self.0;
        let is_repair = request
            .get_ref()
            .wanted
            .as_ref()
            .is_some_and(|it| it.is_repair);
        let theirs = self.member(request)?;
        let (members, memory) = (&shared.members, self.restore_source()?);
        if is_repair {
            // The member keeps its incarnation, so only the connection of its earlier process is ended.
            let own = members.identity();
            if own
                .stage
                .roster()
                .is_none_or(|roster| theirs.is_replaced_in(roster))
            {
                return Err(Status::failed_precondition(
                    "it knows another data directory of this member",
                ));
            }
            shared.link(theirs.member).inspect(|link| link.disconnect());
        }
        let told = memory.readmit(theirs.member, theirs.incarnation).await;
        told.map_err(Status::failed_precondition)?;
        Ok(Response::new(members.introduction(theirs.member)))
    }

    async fn observe(
        &self,
        request: Request<proto::ObserverRequest>,
    ) -> Result<Response<proto::ObserverResponse>, Status> {
        let response = crate::observe::serve(&self.0, request).await;
        response.map(Response::new)
    }

    type RecallStream = ReceiverStream<Result<proto::Recollection, Status>>;

    async fn recall(
        &self,
        request: Request<proto::Introduction>,
    ) -> Result<Response<Self::RecallStream>, Status> {
        let wanted = request.get_ref().wanted.clone();
        let theirs = self.member(request)?;
        let memory = self.restore_source()?;
        let (parts, answer) = mpsc::channel(PARTS_MAX);
        let told = memory.recall(
            theirs.member,
            theirs.incarnation,
            Answer::new(parts.clone(), wanted),
        );
        task::spawn_for_request(async move {
            if let Err(reason) = told.await {
                tracing::warn!(peer = %theirs.member, "incomplete transfer to a member that is being restored: {reason}");
                // An error means that the returning member has gone.
                let _ = parts.send(Err(Status::failed_precondition(reason))).await;
            }
        });
        Ok(Response::new(ReceiverStream::new(answer)))
    }
}

pub(crate) fn refused(refusal: Refusal) -> Status {
    match refusal {
        // The caller stops at this code.
        Refusal::Duplicate { .. } => Status::already_exists(refusal.to_string()),
        Refusal::Separate { highest_start, .. } => {
            let mut status = Status::failed_precondition(refusal.to_string());
            (status.metadata_mut()).insert(HIGHEST_START, highest_start.into());
            status
        }
        _ => Status::failed_precondition(refusal.to_string()),
    }
}

/// The peer's first frame.
pub(crate) async fn hello(frames: &mut Streaming<proto::Frame>) -> Result<Hello, Status> {
    let frame = timeout(HELLO_TIMEOUT, frames.message())
        .await
        .map_err(|_| Status::deadline_exceeded("no hello"))??
        .ok_or_else(|| Status::invalid_argument("the stream ended before a hello"))?;
    if let Some(hello) = &frame.hello {
        check_not_too_old(NodeId(hello.from), hello.newest_version)?;
    }
    match Frame::try_from(frame) {
        Ok(Frame::Hello(hello)) => Ok(hello),
        Ok(Frame::Packets(_)) => Err(Status::invalid_argument("packets before a hello")),
        Err(error) => Err(Status::invalid_argument(error.to_string())),
    }
}

/// A peer that has founded the cluster may connect a moment before this member has learned of it.
async fn soon_founded(shared: &Shared, theirs: &Hello) {
    let members = &shared.members;
    let expects = match members.identity().stage.roster() {
        Some(roster) => theirs.cluster_id == Some(roster.cluster_id),
        None => members.is_joining(),
    };
    if expects {
        // If it takes longer, the peer is refused and tries again.
        let _ = timeout(FOUNDING_TIMEOUT, members.exchanging()).await;
    }
}
