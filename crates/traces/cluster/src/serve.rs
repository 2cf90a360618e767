//! Answering other nodes.

use crate::call::{ENVELOPE_BYTES_MAX, Joined, Request};
use crate::monitor::Stage;
use crate::peers::{decode, encode};
use crate::proto::Envelope;
use crate::proto::node_server::{Node, NodeServer};
use crate::{Shared, blocking};
use bytes::Bytes;
use quorate::NodeId;
use quorate_ledger::Message;
use quorate_ownership::{Command, Response};
use quorate_tls::{CertificateDer, check_name, host};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tonic::service::Routes;
use tonic::{Status, Streaming};

type Reply = Result<(Bytes, Vec<Bytes>), Status>;

/// The service for the peer port.
pub(crate) fn routes(shared: &Arc<Shared>) -> Routes {
    let server = NodeServer::new(Service(Arc::downgrade(shared)));
    Routes::new(server.max_decoding_message_size(ENVELOPE_BYTES_MAX))
}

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
        let from = NodeId(envelope.from);
        let request: Request = decode(&envelope.body).map_err(invalid)?;
        let address = match &request {
            Request::Join { address, .. } => address.clone(),
            Request::Probe { .. } => shared.check_caller(&envelope, true)?,
            _ => shared.check_caller(&envelope, false)?,
        };
        if shared.options.tls.is_some() {
            check_certificate(certificates.as_deref().map(Vec::as_slice), &address)?;
        }
        shared.peers.clock.merge(&envelope.clock);
        let (body, attachments) = match request {
            Request::Join { token, copies, .. } => {
                shared
                    .join(&envelope.cluster, token, &address, copies)
                    .await?
            }
            request => answer(&shared, request, envelope.attachments).await?,
        };
        let reply = shared.peers.envelope(from, body, attachments);
        Ok(tonic::Response::new(reply))
    }

    async fn deliver(
        &self,
        request: tonic::Request<Streaming<Envelope>>,
    ) -> Result<tonic::Response<Envelope>, Status> {
        let certificates = request.peer_certs();
        let mut envelopes = request.into_inner();
        // The peer address that the certificate was found to name.
        let mut certified = None;
        while let Some(envelope) = envelopes.message().await? {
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
        let shared = self.0.upgrade();
        shared.ok_or_else(|| Status::unavailable("the node has stopped"))
    }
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
    /// Checks that the caller is a member and means this node. Returns the caller's peer address.
    fn check_caller(&self, envelope: &Envelope, is_probe: bool) -> Result<String, Status> {
        let cluster = &self.replica.node().options().cluster;
        if envelope.cluster != *cluster {
            return Err(Status::failed_precondition(format!(
                "the node at this address belongs to the cluster {cluster}, not to {}",
                envelope.cluster
            )));
        }
        // A probe is answered with this node's id, from which the caller learns that its peer was replaced.
        if !is_probe {
            if envelope.to != self.id.0 {
                return Err(Status::unavailable(format!(
                    "node {} answers at the address of node {}",
                    self.id.0, envelope.to
                )));
            }
            self.check_started()?;
        }
        let address = self.peers.address(NodeId(envelope.from));
        address.ok_or_else(|| Status::unavailable(format!("node {} is not known", envelope.from)))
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

    /// Registers a new node. A node that is a member already names its cluster, and only has that name checked.
    async fn join(&self, theirs: &str, token: u64, address: &str, copies: Option<u8>) -> Reply {
        let node = self.replica.node();
        let cluster = node.options().cluster.clone();
        if theirs == cluster {
            return Ok(Default::default());
        }
        if !theirs.is_empty() {
            return Err(Status::failed_precondition(format!(
                "the data directory belongs to the cluster {theirs}, and this is the cluster {cluster}; only a new \
                 directory can join"
            )));
        }
        self.check_started()?;
        let configured = self.table().copies();
        if let Some(copies) = copies.filter(|copies| *copies != configured) {
            return Err(Status::failed_precondition(format!(
                "the cluster keeps {configured} copies, not {copies}; leave --copies out, or change the cluster's number \
                 with `quorate collector copies {copies}`"
            )));
        }
        let members = node.members().into_iter();
        let mut members: BTreeMap<u32, String> = members.map(|(id, it)| (id.0, it.peer)).collect();
        if address == self.options.peer {
            return Err(Status::failed_precondition(format!(
                "node {} has the peer address {address} already",
                self.id.0
            )));
        }
        // A member with the same address has lost its disk, and is being replaced.
        members.retain(|_, peer| peer != address);
        match self.submit(Command::Register { token }).await {
            Ok(Response::Registered(node)) => {
                tracing::info!(node = node.0, address, "a node asks to join");
                let joined = Joined {
                    cluster,
                    node,
                    members,
                };
                Ok((encode(&joined), Vec::new()))
            }
            Ok(other) => Err(Status::internal(format!("unexpected answer {other:?}"))),
            Err(error) => Err(unavailable(error)),
        }
    }
}

async fn answer(shared: &Arc<Shared>, request: Request, mut attachments: Vec<Bytes>) -> Reply {
    let own = Arc::clone(shared);
    match request {
        Request::Join { .. } => Err(Status::invalid_argument("a member cannot join")),
        Request::Probe { .. } => Ok((encode(&shared.report()), Vec::new())),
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

fn invalid(error: impl ToString) -> Status {
    Status::invalid_argument(error.to_string())
}

fn unavailable(error: impl ToString) -> Status {
    Status::unavailable(error.to_string())
}
