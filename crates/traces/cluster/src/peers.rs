//! Calling other nodes.
//!
//! Each peer gets two connections beside that of Raft: one for probes, and one for everything else. A probe therefore
//! never waits behind spans.

use crate::Options;
use crate::call::{ENVELOPE_BYTES_MAX, PAGE_BYTES, Request};
use crate::exchange::Exchange;
use crate::hand_over_trace::Clock;
use crate::proto::Envelope;
use crate::proto::node_client::NodeClient;
use bytes::Bytes;
use parking_lot::Mutex;
use quorate::node::PeerTls;
use quorate::{Node, NodeId};
use quorate_tls::{HandshakeError, Tls};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc::Receiver;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;
use tonic::transport::Channel;

/// The longest that any call may take. A peer that has vanished is noticed sooner, by the pings of its connection.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);

/// The number of gRPC calls that this process has opened to other nodes. Tests assert that spans cause none.
#[doc(hidden)]
pub static CALLS_OPENED: AtomicU64 = AtomicU64::new(0);

pub(crate) fn note_opened_call() {
    CALLS_OPENED.fetch_add(1, Ordering::Relaxed);
}

/// Why a call to another node failed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{reason}")]
pub struct CallError {
    reason: String,
    /// Whether the same call will fail again until somebody changes a setting.
    pub(crate) is_lasting: bool,
    is_unknown_method: bool,
}

impl CallError {
    pub(crate) fn new(reason: impl ToString) -> Self {
        CallError {
            reason: reason.to_string(),
            is_lasting: false,
            is_unknown_method: false,
        }
    }
}

impl From<tonic::Status> for CallError {
    fn from(status: tonic::Status) -> Self {
        let handshake = HandshakeError::behind(&status);
        let tls = quorate_tls::reason(&status);
        let root = std::iter::successors(status.source(), |error| (*error).source()).last();
        let is_refused = matches!(
            status.code(),
            Code::FailedPrecondition | Code::PermissionDenied | Code::Unimplemented
        );
        CallError {
            is_lasting: is_refused || handshake.map_or(tls.is_some(), HandshakeError::is_lasting),
            is_unknown_method: status.code() == Code::Unimplemented,
            reason: match (tls, root, status.code()) {
                (Some(reason), ..) => reason,
                (_, _, Code::Unimplemented) => {
                    "that is not the peer port of a collector".to_owned()
                }
                (_, Some(root), _) => root.to_string(),
                (_, None, _) => status.message().to_owned(),
            },
        }
    }
}

/// A connection to a peer port.
#[derive(Clone)]
pub(crate) struct Connection(NodeClient<Channel>, Arc<Exchange>);

impl Connection {
    pub(crate) fn new(address: &str, tls: Option<&Tls>) -> Result<Self, CallError> {
        let channel =
            quorate::protocol::transport::channel_to_peer(address, peer_tls(tls).as_ref());
        let channel =
            channel.map_err(|_| CallError::new(format!("{address:?} is not host:port")))?;
        let client = NodeClient::new(channel).max_decoding_message_size(ENVELOPE_BYTES_MAX);
        Ok(Connection(client, Arc::default()))
    }

    pub(crate) async fn call(&mut self, envelope: Envelope) -> Result<Envelope, CallError> {
        reply_to(self.0.call(envelope)).await
    }

    /// Like [`Connection::call`], on the connection's lasting stream.
    async fn exchange(&self, envelope: Envelope) -> Result<Envelope, CallError> {
        let reply = tokio::time::timeout(CALL_TIMEOUT, self.1.call(&self.0, envelope));
        reply
            .await
            .unwrap_or_else(|_| Err(CallError::new("the node does not answer")))
    }
}

async fn reply_to(
    call: impl Future<Output = Result<tonic::Response<Envelope>, tonic::Status>>,
) -> Result<Envelope, CallError> {
    note_opened_call();
    match tokio::time::timeout(CALL_TIMEOUT, call).await {
        Ok(reply) => Ok(reply?.into_inner()),
        Err(_) => Err(CallError::new("the node does not answer")),
    }
}

pub(crate) fn peer_tls(tls: Option<&Tls>) -> Option<PeerTls> {
    tls.map(|tls| PeerTls {
        tls: tls.clone(),
        names: BTreeMap::new(),
    })
}

pub(crate) fn encode(body: &impl Serialize) -> Bytes {
    // Encoding into a vector fails only for types that postcard cannot represent, which these are not.
    postcard::to_stdvec(body).unwrap_or_default().into()
}

pub(crate) fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, CallError> {
    postcard::from_bytes(body).map_err(|_| {
        CallError::new("a message of another node cannot be read; is its release newer?")
    })
}

#[derive(Clone)]
struct Peer {
    address: String,
    probes: Connection,
    data: Connection,
}

/// The connections to the other nodes.
pub(crate) struct Peers {
    node: Node,
    tls: Option<Tls>,
    peers: Mutex<BTreeMap<NodeId, Peer>>,
    pub(crate) clock: Clock,
}

impl Peers {
    pub(crate) fn new(node: Node, options: &Options) -> Self {
        Peers {
            clock: Clock::new(node.id(), options.trace_hand_overs),
            node,
            tls: options.tls.clone(),
            peers: Mutex::default(),
        }
    }

    /// Returns when the lasting stream of the probes to a node has ended, as it does when that node's process ends.
    pub(crate) async fn probe_stream_ended(&self, node: NodeId) {
        if let Some(peer) = self.peer(node) {
            peer.probes.1.ended().await;
        }
    }

    /// The peer address of every member, as it has last announced it.
    ///
    /// [`Node::members`] alone would not do: until its next start, a node that has joined keeps the founder's address of
    /// that time.
    pub(crate) fn addresses(&self) -> BTreeMap<NodeId, String> {
        let roster = self.node.transport().roster();
        let announced = |id| Some(roster.as_ref()?.seats.get(&id)?.address.clone()?.peer);
        let members = self.node.members().into_iter();
        members
            .map(|(id, listed)| (id, announced(id).unwrap_or(listed.peer)))
            .collect()
    }

    /// Follows the addresses in the Raft group's roster, and returns the other nodes.
    pub(crate) fn refresh(&self) -> Vec<NodeId> {
        let mut members = self.addresses();
        members.remove(&self.node.id());
        let mut peers = self.peers.lock();
        peers.retain(|id, peer| members.get(id) == Some(&peer.address));
        for (id, address) in members {
            let connect = || Connection::new(&address, self.tls.as_ref());
            if !peers.contains_key(&id)
                && let (Ok(probes), Ok(data)) = (connect(), connect())
            {
                let peer = Peer {
                    address,
                    probes,
                    data,
                };
                peers.insert(id, peer);
            }
        }
        peers.keys().copied().collect()
    }

    /// The peer address of another node.
    pub(crate) fn address(&self, node: NodeId) -> Option<String> {
        Some(self.peer(node)?.address)
    }

    fn peer(&self, node: NodeId) -> Option<Peer> {
        let known = || self.peers.lock().get(&node).cloned();
        known().or_else(|| {
            self.refresh();
            known()
        })
    }

    fn known_peer(&self, node: NodeId) -> Result<Peer, CallError> {
        let peer = self.peer(node);
        peer.ok_or_else(|| CallError::new(format!("node {} is not known", node.0)))
    }

    /// Streams envelopes of ledger messages until their sender is dropped, and returns when the node has received all.
    pub(crate) async fn deliver(
        &self,
        node: NodeId,
        envelopes: Receiver<Envelope>,
    ) -> Result<(), CallError> {
        let Connection(mut client, _) = self.known_peer(node)?.data;
        reply_to(client.deliver(ReceiverStream::new(envelopes))).await?;
        Ok(())
    }

    /// An envelope from this node.
    pub(crate) fn envelope(&self, to: NodeId, body: Bytes, attachments: Vec<Bytes>) -> Envelope {
        Envelope {
            cluster: self.node.options().cluster.clone(),
            from: self.node.id().0,
            to: to.0,
            body,
            attachments,
            clock: self.clock.read(),
            call: 0,
        }
    }

    /// Sends a request, and returns the reply with its attachments.
    pub(crate) async fn call<R: DeserializeOwned>(
        &self,
        node: NodeId,
        request: &Request,
        attachments: Vec<Bytes>,
    ) -> Result<(R, Vec<Bytes>), CallError> {
        let peer = self.known_peer(node)?;
        let mut connection = match request {
            Request::Probe { .. } => peer.probes,
            _ => peer.data,
        };
        // A long request would hold up those behind it, and the stream's buffers would keep its size.
        let is_short = attachments.iter().map(Bytes::len).sum::<usize>() <= PAGE_BYTES;
        let envelope = self.envelope(node, encode(request), attachments);
        let is_frequent = matches!(request, Request::Probe { .. } | Request::Spans(_));
        let reply = if is_frequent && is_short {
            match connection.exchange(envelope.clone()).await {
                // A node that has not joined yet serves no streams, but must see the probe.
                Err(error) if error.is_unknown_method => connection.call(envelope).await?,
                reply => reply?,
            }
        } else {
            connection.call(envelope).await?
        };
        self.clock.merge(&reply.clock);
        Ok((decode(&reply.body)?, reply.attachments))
    }
}
