//! Answering other nodes.

use crate::call::{ENVELOPE_BYTES_MAX, Introduction, Joined, Request};
use crate::contact::Contact;
use crate::monitor::Stage;
use crate::peers::{decode, encode};
use crate::proto::Envelope;
use crate::proto::node_server::{Node, NodeServer};
use crate::seeds::{self, Prober};
use crate::{Shared, blocking, exchange};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use quorate::NodeId;
use quorate_ledger::Message;
use quorate_ownership::copies::Claim;
use quorate_ownership::{Command, Response};
use quorate_tls::{CertificateDer, check_name, host};
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Instant;
use tonic::service::Routes;
use tonic::{Status, Streaming};

/// The error for a caller that has left both the table and the Raft group. The caller recognises this text.
pub(crate) const CALLER_IS_REMOVED: &str = "the calling node was removed from the cluster";

/// The name of another cluster is cut to this length in the status.
const NAME_CHARS_MAX: usize = 128;

type Reply = Result<(Bytes, Vec<Bytes>), Status>;

/// The service for the peer port.
pub(crate) fn routes(shared: &Arc<Shared>) -> Routes {
    let server = NodeServer::new(Service(Arc::downgrade(shared)));
    Routes::new(server.max_decoding_message_size(ENVELOPE_BYTES_MAX))
}

#[derive(Clone)]
struct Service(Weak<Shared>);

#[tonic::async_trait]
impl Node for Service {
    async fn call(
        &self,
        request: tonic::Request<Envelope>,
    ) -> Result<tonic::Response<Envelope>, Status> {
        let shared = self.shared()?;
        let certificates = request.peer_certs();
        let envelope = request.into_inner();
        let reply = reply_to(
            &shared,
            envelope,
            certificates.as_deref().map(Vec::as_slice),
        );
        Ok(tonic::Response::new(reply.await?))
    }

    type ExchangeStream = BoxStream<'static, Result<Envelope, Status>>;

    async fn exchange(
        &self,
        request: tonic::Request<Streaming<Envelope>>,
    ) -> Result<tonic::Response<Self::ExchangeStream>, Status> {
        let stopped = self.stopped()?;
        let (service, certificates) = (self.clone(), request.peer_certs());
        let replies = exchange::replies(request.into_inner(), move |envelope| {
            let (shared, certificates) = (service.shared(), certificates.clone());
            async move {
                reply_to(
                    &shared?,
                    envelope,
                    certificates.as_deref().map(Vec::as_slice),
                )
                .await
            }
        });
        Ok(tonic::Response::new(replies.take_until(stopped).boxed()))
    }

    async fn deliver(
        &self,
        request: tonic::Request<Streaming<Envelope>>,
    ) -> Result<tonic::Response<Envelope>, Status> {
        let certificates = request.peer_certs();
        let mut envelopes = request.into_inner();
        // The peer address that the certificate was found to name.
        let mut certified = None;
        let mut stopped = pin!(self.stopped()?);
        while let Some(envelope) = tokio::select! {
            biased;
            () = &mut stopped => return Err(has_stopped()),
            envelope = envelopes.message() => envelope?,
        } {
            let shared = self.shared()?;
            let address = shared.check_caller(&envelope, false)?;
            if shared.options.tls.is_some() && certified.as_ref() != Some(&address) {
                check_certificate(certificates.as_deref().map(Vec::as_slice), &address)?;
                certified = Some(address);
            }
            shared.receive(envelope)?;
        }
        Ok(tonic::Response::new(Envelope::default()))
    }
}

impl Service {
    fn shared(&self) -> Result<Arc<Shared>, Status> {
        self.0.upgrade().ok_or_else(has_stopped)
    }

    /// Ends when the node stops. Lasting streams must end then, because the server waits for them.
    fn stopped(&self) -> Result<impl Future<Output = ()> + use<>, Status> {
        let mut has_stopped = self.shared()?.has_stopped.subscribe();
        Ok(async move { drop(has_stopped.wait_for(|it| *it).await) })
    }
}

/// Checks the caller of a request, and answers it.
async fn reply_to(
    shared: &Arc<Shared>,
    envelope: Envelope,
    certificates: Option<&[CertificateDer<'_>]>,
) -> Result<Envelope, Status> {
    let from = NodeId(envelope.from);
    let request: Request = decode(&envelope.body).map_err(invalid)?;
    let cluster = &shared.replica.node().options().cluster;
    let is_foreign = envelope.cluster != *cluster;
    let address = match &request {
        Request::Introduce => {
            let (cluster, node) = (cluster.clone(), shared.id);
            let body = encode(&Introduction::Member { cluster, node });
            let reply = shared.peers.envelope(from, body, Vec::new());
            return Ok(reply);
        }
        Request::Join { address, .. } => address.clone(),
        Request::Probe { address } if is_foreign && shared.should_yield_to(&envelope) => {
            address.clone()
        }
        Request::Probe { address } => {
            if is_foreign {
                if shared.options.tls.is_none() || check_certificate(certificates, address).is_ok()
                {
                    shared.note_earlier_cluster(&envelope).await;
                }
                let name = envelope
                    .cluster
                    .escape_debug()
                    .take(NAME_CHARS_MAX)
                    .collect();
                *shared.stranger.lock() = Some((name, Instant::now()));
            }
            shared.check_caller(&envelope, true)?
        }
        _ => shared.check_caller(&envelope, false)?,
    };
    if shared.options.tls.is_some() {
        check_certificate(certificates, &address)?;
    }
    shared.peers.clock.merge(&envelope.clock);
    let (body, attachments) = match request {
        Request::Join { token, .. } => shared.join(token, &address).await?,
        Request::Probe { .. } if is_foreign => {
            shared.set_stage(Stage::Stopping);
            shared.superseded_by.send_replace(Some(address));
            return Err(still_starting());
        }
        request => answer(shared, request, envelope.attachments).await?,
    };
    let reply = shared.peers.envelope(from, body, attachments);
    Ok(reply)
}

/// Checks that the caller's certificate names the host of its peer address.
pub(crate) fn check_certificate(
    certificates: Option<&[CertificateDer<'_>]>,
    address: &str,
) -> Result<(), Status> {
    let own = certificates.and_then(<[_]>::first);
    let own = own.ok_or_else(|| Status::permission_denied("the caller has no certificate"))?;
    check_name(own, host(address)).map_err(|error| Status::permission_denied(error.to_string()))
}

impl Shared {
    /// Whether a probe of another cluster shows that this node should have joined it instead of founding one.
    fn should_yield_to(&self, probe: &Envelope) -> bool {
        self.is_expected_by(probe) && self.is_unused()
    }

    fn is_expected_by(&self, probe: &Envelope) -> bool {
        let is_running = *self.stage.borrow() == Stage::Running;
        is_running && seeds::classify(&self.options, probe) == Prober::Own
    }

    /// A lone founder that may have taken spans cannot give up its cluster, so it refuses clients until the operator decides.
    /// A recovery is such a decision.
    async fn note_earlier_cluster(&self, probe: &Envelope) {
        let dir = self.options.dir.clone();
        let is_recovered =
            move || Contact::read(&dir).is_some_and(|it| it.former_cluster.is_some());
        if self.is_expected_by(probe) && !blocking(is_recovered).await {
            let transport = self.replica.node().transport();
            transport.note_earlier_cluster(NodeId(probe.from));
        }
    }

    /// Checks that the caller is a member and means this node. Returns the caller's peer address.
    fn check_caller(&self, envelope: &Envelope, is_probe: bool) -> Result<String, Status> {
        let cluster = &self.replica.node().options().cluster;
        if envelope.cluster != *cluster {
            return Err(Status::failed_precondition(format!(
                "the node at this address belongs to the cluster {cluster}, not to {}",
                envelope.cluster
            )));
        }
        // A probe is answered with this node's id, from which the caller learns who has its peer's address.
        if !is_probe {
            if envelope.to != self.id.0 {
                return Err(Status::unavailable(format!(
                    "node {} answers at the address of node {}",
                    self.id.0, envelope.to
                )));
            }
            self.check_started()?;
        }
        // A node that has taken over the address of another one probes itself.
        let own = (envelope.from == self.id.0).then(|| self.options.peer.clone());
        let address = own.or_else(|| self.peers.address(NodeId(envelope.from)));
        address.ok_or_else(|| match self.table().has_removed(NodeId(envelope.from)) {
            true => Status::unavailable(CALLER_IS_REMOVED),
            false => Status::unavailable(format!("node {} is not known", envelope.from)),
        })
    }

    /// Steps the ledger messages in an envelope.
    fn receive(self: &Arc<Self>, envelope: Envelope) -> Result<(), Status> {
        let messages: Vec<Message> = decode(&envelope.body).map_err(invalid)?;
        let is_entry = |message: &&Message| matches!(message, Message::Append { .. });
        if messages.iter().filter(is_entry).count() != envelope.attachments.len() {
            return Err(Status::invalid_argument("an entry has no attachment"));
        }
        self.peers.clock.merge(&envelope.clock);
        let fences = messages.iter().filter_map(|message| match *message {
            Message::Fence { ledger, source } => self.begin_span(ledger, "fence", Some(source)),
            _ => None,
        });
        let fences: Vec<_> = fences.collect();
        let from = NodeId(envelope.from);
        self.engine.receive(from, messages, envelope.attachments);
        for span in fences {
            self.end_span(Some(span));
        }
        Ok(())
    }

    /// Until the table has recorded this start, the data directory may be an outdated copy.
    fn check_started(&self) -> Result<(), Status> {
        match *self.stage.borrow() {
            Stage::Starting => Err(still_starting()),
            Stage::Running | Stage::Stopping => Ok(()),
        }
    }

    /// Registers a new node.
    async fn join(&self, token: u64, address: &str) -> Reply {
        self.check_started()?;
        if self.superseded_by.borrow().is_some() {
            return Err(still_starting());
        }
        let members = self.peers.addresses().into_iter();
        let mut members: BTreeMap<u32, String> = members.map(|(id, it)| (id.0, it)).collect();
        if address == self.options.peer {
            return Err(Status::failed_precondition(format!(
                "node {} has the peer address {address} already",
                self.id.0
            )));
        }
        self.call_back(address, token).await?;
        // A member with the same address has lost its disk, unless it starts again elsewhere.
        let replaced = members.iter().filter(|(_, peer)| *peer == address);
        let claim = |id: NodeId| Some(Claim::new(id, self.starts(id)?));
        let mut claims = Vec::from_iter(replaced.filter_map(|(id, _)| claim(NodeId(*id))));
        // If several members had the address, all but one are only stopped. The operator knows which.
        if claims.len() > 1 {
            claims.clear();
        }
        // The new node cannot be configured with an address twice. A member that does not answer may have lost its address to
        // another one, and the roster will name it anyway.
        let all = members.clone();
        let is_shared = |peer: &String| all.values().filter(|it| *it == peer).count() > 1;
        members.retain(|id, peer| {
            peer != address && (!is_shared(peer) || self.monitor.answers(NodeId(*id)))
        });
        match self.submit(Command::Register { token }).await {
            Ok(Response::Registered(node)) => {
                tracing::info!(node = node.0, address, "a node asks to join");
                let joined = Joined {
                    cluster: self.replica.node().options().cluster.clone(),
                    node,
                    members,
                };
                Ok((encode(&joined), vec![encode(&claims)]))
            }
            Ok(other) => Err(Status::internal(format!("unexpected answer {other:?}"))),
            Err(error) => Err(unavailable(error)),
        }
    }

    /// Checks that the node that asks to join can be reached at the address that it gives.
    async fn call_back(&self, address: &str, token: u64) -> Result<(), Status> {
        let problem = match seeds::ask(address, self.options.tls.as_ref()).await {
            Ok(Introduction::New { token: theirs, .. }) if theirs == token => return Ok(()),
            Ok(_) => "another node answers there".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(Status::unavailable(format!(
            "node {} cannot reach this node at its --peer address {address}: {problem}",
            self.id.0
        )))
    }
}

async fn answer(shared: &Arc<Shared>, request: Request, mut attachments: Vec<Bytes>) -> Reply {
    let own = Arc::clone(shared);
    match request {
        Request::Join { .. } | Request::Introduce => Err(Status::internal("answered before")),
        Request::Probe { .. } => {
            let details = serde_json::to_vec(&shared.details()).map_err(unavailable)?;
            Ok((encode(&shared.report()), vec![details.into()]))
        }
        Request::ListRecent {
            slots,
            within_secs,
            rest,
        } => {
            let listing = blocking(move || own.traces.list_recent(slots, within_secs, rest)).await;
            Ok((encode(&listing.map_err(unavailable)?), Vec::new()))
        }
        Request::Spans(ledger) => {
            let spans = attachments.pop().unwrap_or_default();
            let accepted = shared.accept_part(ledger, spans).await;
            Ok((encode(&accepted), Vec::new()))
        }
        Request::Read { excerpt, after } => {
            let read = blocking(move || own.read_page(&excerpt, after)).await;
            let (last, entries) = read.map_err(unavailable)?;
            Ok((encode(&last), entries))
        }
        Request::List { slots, since, rest } => {
            let listing = blocking(move || own.traces.list(slots, since, rest)).await;
            Ok((encode(&listing.map_err(unavailable)?), Vec::new()))
        }
        Request::Fetch(wanted) => {
            let copies = blocking(move || own.traces.copies(&wanted)).await;
            let (fetched, traces) = copies.map_err(unavailable)?;
            Ok((encode(&fetched), traces))
        }
        Request::Ask => {
            let question = attachments.pop().unwrap_or_default();
            let answer = blocking(move || own.collector.answer(question)).await;
            Ok((Bytes::new(), vec![answer.map_err(unavailable)?]))
        }
    }
}

pub(crate) fn still_starting() -> Status {
    Status::unavailable("the node is still starting")
}

fn has_stopped() -> Status {
    Status::unavailable("the node has stopped")
}

fn invalid(error: impl ToString) -> Status {
    Status::invalid_argument(error.to_string())
}

fn unavailable(error: impl ToString) -> Status {
    Status::unavailable(error.to_string())
}
