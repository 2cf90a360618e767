//! The part of `quorate-etcd` in the procedures that test the [guards](crate::guards).

use super::client::{CLIENT_PORT, Client, METRICS_PORT, PEER_PORT, address};
use super::{Etcd, bulk};
use crate::guards::copies::{self, NodeCopy, Original};
use crate::guards::overload::{self, Lessor};
use crate::guards::space::{self, Filler, WriteError};
use crate::world::Node;
use fastrand::Rng;
use quorate_etcd_core::pb::{self, compare, request_op};
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

/// The keys that fill the volumes are written only while this key exists, so that a delayed write cannot take a revision afterwards.
const FILLING: &str = "filling";

/// The first key that fills the volumes, and the end of their range.
const FILLED: [&str; 2] = ["filling/", "filling0"];

fn put(key: &str, bytes: usize) -> pb::PutRequest {
    pb::PutRequest {
        key: key.as_bytes().to_vec().into(),
        value: vec![b'x'; bytes].into(),
        ..Default::default()
    }
}

impl Client {
    /// Deletes the keys from `first` to the last that fills the volumes, and returns the present revision.
    fn delete_filling(&self, node: Node, first: &str) -> Result<i64, String> {
        let request = pb::DeleteRangeRequest {
            key: first.as_bytes().to_vec().into(),
            range_end: FILLED[1].as_bytes().to_vec().into(),
            prev_kv: false,
        };
        let response: pb::DeleteRangeResponse = self.call(node, "KV/DeleteRange", request)?;
        Ok(response.header.ok_or("an answer has no header")?.revision)
    }
}

impl Etcd {
    pub(super) fn prepare_volumes(&self, rng: &mut Rng) {
        let _: pb::PutResponse = self.world.wait_for("a key is written", || {
            let node = self.any_node(rng);
            Ok(self.client.call(node, "KV/Put", put(FILLING, 0))?)
        });
        space::prepare(self.world, rng);
    }

    pub(super) fn fill_volumes(&self, rng: &mut Rng) {
        space::perform(self.world, self, rng);
        let delete = || self.client.delete_filling(self.any_node(rng), FILLING);
        let revision = self.world.wait_for("a key is deleted", delete);
        self.record.lock().skip_to(revision);
    }
}

impl Filler for Etcd {
    fn write(&self, node: Node, key: usize, bytes: usize) -> Result<(), WriteError> {
        let put = request_op::Request::Put(put(&format!("{}{key}", FILLED[0]), bytes));
        let request = pb::TxnRequest {
            compare: vec![pb::Compare {
                key: FILLING.as_bytes().to_vec().into(),
                target: compare::Target::Version.into(),
                operand: Some(compare::Operand::Version(0)),
                ..Default::default()
            }],
            success: Vec::new(),
            failure: vec![pb::RequestOp { request: Some(put) }],
        };
        let result = (self.client).call::<_, pb::TxnResponse>(node, "KV/Txn", request);
        match result.map_err(String::from) {
            Ok(_) => Ok(()),
            Err(error) if error.contains("database space exceeded") => {
                Err(WriteError::NoSpace(error))
            }
            Err(error) => Err(WriteError::Other(error)),
        }
    }

    fn read(&self, node: Node) -> Result<(), String> {
        let request = pb::RangeRequest {
            key: FILLING.as_bytes().to_vec().into(),
            ..Default::default()
        };
        let _: pb::RangeResponse = self.client.call(node, "KV/Range", request)?;
        Ok(())
    }

    /// Deleted keys take space until they are compacted.
    fn delete(&self, node: Node) -> Result<(), String> {
        let revision = self.client.delete_filling(node, FILLED[0])?;
        self.compact_at(node, revision, false)
    }
}

impl Lessor for Etcd {
    fn grant(&self, node: Node, ttl: Duration) -> Result<u64, String> {
        let ttl = ttl.as_secs() as i64;
        let request = pb::LeaseGrantRequest { ttl, id: 0 };
        let granted: pb::LeaseResponse = self.client.call(node, "Lease/LeaseGrant", request)?;
        Ok(granted.id as u64)
    }

    fn renew(&self, node: Node, lease: u64) -> Result<bool, String> {
        Ok(self.client.keep_alive(node, lease as i64)?.ttl > 0)
    }

    fn load(&self, nodes: &[Node], time: Duration, rng: &mut Rng) {
        overload::write_to_slow_disks(self.world, nodes, time, rng, |node| {
            let request = bulk::failing_swap(1);
            let result = (self.client).call::<_, pb::TxnResponse>(node, "KV/Txn", request);
            result.is_ok()
        });
    }
}

impl Original for Etcd {
    fn accepting_folder(&self) -> &'static str {
        "log"
    }

    fn first_peer_port(&self) -> u16 {
        PEER_PORT
    }

    fn peer_of(&self, node: Node) -> SocketAddr {
        address(node, PEER_PORT)
    }

    fn copy_command(&self, copy: &NodeCopy) -> Command {
        let own = [CLIENT_PORT, METRICS_PORT].map(|it| copies::elsewhere(address(copy.node, it)));
        self.member_command(copy.node, &copy.data, own, &copy.peers, "existing")
    }
}
