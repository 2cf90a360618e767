//! The collectors' part in the procedure that starts [copies](crate::guards::copies).

use super::{Collectors, http};
use crate::faults::Kind;
use crate::guards::copies::{self, NodeCopy, Original};
use crate::world::Node;
use fastrand::Rng;
use rustix::process::Signal;
use std::net::SocketAddr;
use std::process::Command;

fn parse(address: &str) -> SocketAddr {
    address.parse().expect("a node has an IP address")
}

impl Collectors {
    /// Restarts a node at a new address. The others still have the former one among their seeds.
    pub(super) fn vacate_address(&self, rng: &mut Rng) {
        let node = self.world.any_node(rng);
        self.world.stop(node, Signal::TERM);
        self.switch_fault(Kind::NewAddresses, &[node], true);
        self.world.start(node);
        self.world.wait_until_green();
    }
}

impl Original for Collectors {
    fn accepting_folder(&self) -> &'static str {
        "member"
    }

    fn first_peer_port(&self) -> u16 {
        http::PEER_PORT
    }

    fn peer_of(&self, node: Node) -> SocketAddr {
        parse(&self.peer_address(node))
    }

    fn copy_command(&self, copy: &NodeCopy) -> Command {
        let listen = http::CLIENT_PORTS
            .map(|port| copies::elsewhere(parse(&http::address(copy.node, port))).to_string());
        let join = Vec::from_iter(copy.peers.values().map(SocketAddr::to_string));
        let peer = copy.peers[&copy.node].to_string();
        let config = self.common_settings(copy.node, &copy.data, listen, &peer, &join);
        self.command_with(&copy.name, &config)
    }
}
