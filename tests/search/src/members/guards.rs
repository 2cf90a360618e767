//! The members' part in the procedures that test the [guards](crate::guards) for space and copies.

use super::{CLIENT_PORT, Members, PEER_PORT, id};
use crate::features::Feature;
use crate::guards::copies::{self, NodeCopy, Original};
use crate::guards::space::{Filler, WriteError};
use crate::world::Node;
use fastrand::Rng;
use serde_json::Value;
use std::net::SocketAddr;
use std::process::Command;

impl Filler for Members {
    fn write(&self, node: Node, key: usize, bytes: usize) -> Result<(), WriteError> {
        self.workload.write_filling(node, key, bytes)
    }

    fn read(&self, node: Node) -> Result<(), String> {
        self.workload.read_filling(node)
    }

    fn delete(&self, node: Node) -> Result<(), String> {
        self.workload.delete_filling(node)
    }

    fn fixed_leader(&self) -> Option<Node> {
        if self.operator().consensus == "raft" {
            return None;
        }
        let mut command = self.command("cluster status --all --json --timeout 1");
        let (Ok(output) | Err(output)) = self.world.run(None, &mut command);
        let lines = output.lines().flat_map(serde_json::from_str::<Value>);
        (lines.last()?["leader"].as_u64()? as Node).checked_sub(1)
    }
}

impl Members {
    fn socket(&self, node: Node, port: u16) -> SocketAddr {
        let address = self.world.address(node, port);
        address.parse().expect("a node has an IP address")
    }

    /// Moves a member, whose former address the others still have from their start.
    pub(super) fn vacate_address(&self, rng: &mut Rng) {
        if !self.world.has(Feature::Copies) || !self.world.lost().is_empty() {
            return;
        }
        self.move_member(rng);
        self.world.wait_until_green();
        // The manual asks for that, for their next restart.
        if rng.bool() {
            let nodes = self.world.nodes().into_iter();
            nodes.for_each(|node| self.configure(node, &[]));
        }
    }
}

impl Original for Members {
    fn first_peer_port(&self) -> u16 {
        PEER_PORT
    }

    fn peer_of(&self, node: Node) -> SocketAddr {
        self.socket(node, PEER_PORT)
    }

    fn copy_command(&self, copy: &NodeCopy) -> Command {
        let mut text = self.common_settings(copy.node, &copy.data);
        for (&member, peer) in &copy.peers {
            let client = copies::elsewhere(self.socket(member, CLIENT_PORT));
            text += &self.member_section(id(member), &peer.to_string(), &client.to_string());
        }
        self.replace_file(&format!("{}.toml", copy.name), &text);
        self.command(&format!("node --config {}.toml", copy.name))
    }
}
