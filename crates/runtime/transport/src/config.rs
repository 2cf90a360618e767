//! Configuration of peers and their resource limits.

use crate::identity::Address;
use quorate_machine::NodeId;
use quorate_process::backoff::Backoff;
use quorate_tls::Tls;
use std::collections::BTreeMap;
use std::time::Duration;

/// The configuration of a [`Transport`](crate::Transport).
#[derive(Clone, Debug)]
pub struct PeerConfig {
    /// The cluster's id; nodes of another cluster are refused.
    pub cluster: String,
    /// This node.
    pub me: NodeId,
    /// The nodes with their addresses, `host:port`. An entry for this node is ignored.
    pub peers: BTreeMap<NodeId, String>,
    /// Bounds on messages and queues.
    pub limits: Limits,
    /// The pause before a connection is tried again.
    pub backoff: Backoff,
}

impl PeerConfig {
    /// The configuration of `me` with default limits.
    pub fn new(cluster: impl Into<String>, me: NodeId, peers: BTreeMap<NodeId, String>) -> Self {
        PeerConfig {
            cluster: cluster.into(),
            me,
            peers,
            limits: Limits::default(),
            backoff: Backoff {
                first: Duration::from_millis(50),
                longest: Duration::from_secs(2),
            },
        }
    }
}

/// TLS between members. Each member is authenticated by the name in its certificate.
#[derive(Clone)]
pub struct PeerTls {
    /// This member's certificate and the CA of all, see [`Tls::of_member`].
    pub tls: Tls,
    /// The names in the members' certificates, where they are not the hosts of their addresses: a DNS name or an IP
    /// address.
    pub names: BTreeMap<NodeId, String>,
}

/// Where a peer is reached, and which name its certificate has to have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) address: String,
    pub(crate) name: String,
}

impl Place {
    /// An address whose host the certificate names.
    pub(crate) fn at(address: &str) -> Place {
        Place {
            address: address.to_owned(),
            name: quorate_tls::host(address).to_owned(),
        }
    }

    /// As the configuration has it; nowhere for a peer that it does not list.
    pub(crate) fn listed(config: &PeerConfig, tls: Option<&PeerTls>, peer: NodeId) -> Place {
        let address = config.peers.get(&peer).cloned().unwrap_or_default();
        let name = tls.and_then(|tls| tls.names.get(&peer));
        let name = name.map_or_else(|| quorate_tls::host(&address), String::as_str);
        Place {
            name: name.to_owned(),
            address,
        }
    }

    /// As the peer says itself.
    pub(crate) fn announced(address: &Address) -> Place {
        let name = match address.certificate_name.as_str() {
            "" => quorate_tls::host(&address.peer),
            name => name,
        };
        Place {
            name: name.to_owned(),
            address: address.peer.clone(),
        }
    }
}

/// Bounds on what one peer can occupy. They should be the same on all nodes of a cluster: a frame
/// beyond the receiver's limits ends the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The longest message, in bytes.
    pub message_bytes: usize,
    /// How many bytes of packets are sent as one frame; a longer packet has a frame for itself.
    pub frame_bytes: usize,
    /// How many bytes may wait for one peer.
    pub queue_bytes: usize,
    /// How many messages may wait for one peer.
    pub queue_messages: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            message_bytes: 8 << 20,
            frame_bytes: 1 << 20,
            queue_bytes: 64 << 20,
            queue_messages: 64 << 10,
        }
    }
}

impl Limits {
    /// No frame that a peer with these limits makes is longer.
    pub(crate) fn longest_frame(&self) -> usize {
        self.frame_bytes.max(self.message_bytes + PACKET_OVERHEAD)
    }
}

/// At most what protobuf adds to the payload of one packet: two tags and two lengths of up to five
/// bytes, a tag and a group of up to ten.
pub(crate) const PACKET_OVERHEAD: usize = 24;
