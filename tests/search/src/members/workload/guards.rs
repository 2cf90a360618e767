//! The clients that fill the volumes and overload the members. Their keys and leases are not in the ledger.

use super::{OPERATOR_TOKEN, Workload, credentials};
use crate::guards::overload::{self, Lessor};
use crate::guards::space::WriteError;
use crate::world::Node;
use fastrand::Rng;
use quorate_coordination::LeaseId;
use quorate_kv::{Client, ClientOptions, ErrorKind};
use std::collections::BTreeMap;
use std::time::Duration;

const PREFIX: &str = "filling/";

/// A holder keeps its place for this time, instead of asking again.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

impl Workload {
    pub(in crate::members) fn write_filling(
        &self,
        node: Node,
        key: usize,
        bytes: usize,
    ) -> Result<(), WriteError> {
        let store = self.store_at(node);
        let put = store.put(format!("{PREFIX}{key}"), vec![b'x'; bytes]);
        match self.request("put that fills", put) {
            Ok(_) => Ok(()),
            Err(error) if error.kind() == ErrorKind::NoRoom => {
                Err(WriteError::NoSpace(error.to_string()))
            }
            Err(error) => Err(WriteError::Other(error.to_string())),
        }
    }

    pub(in crate::members) fn read_filling(&self, node: Node) -> Result<(), String> {
        let store = self.store_at(node);
        let read = self.request("get", store.get(format!("{PREFIX}0")));
        read.map(drop).map_err(|error| error.to_string())
    }

    pub(in crate::members) fn delete_filling(&self, node: Node) -> Result<(), String> {
        let store = self.store_at(node);
        let deleted = self.request("deletion of a prefix", store.delete_prefix(PREFIX));
        deleted.map(drop).map_err(|error| error.to_string())
    }

    pub(in crate::members) fn overload(&self, rng: &mut Rng) {
        let options = ClientOptions {
            timeout: CALL_TIMEOUT,
            attempt_timeout: CALL_TIMEOUT,
            ..Default::default()
        };
        let connect = |node| {
            let (_entered, token) = (self.runtime.enter(), credentials(OPERATOR_TOKEN));
            let store = Client::without_discovery([self.address(node)], options, token);
            (node, store.expect("the address is valid"))
        };
        let clients = PatientClients {
            workload: self,
            stores: self.world.nodes().into_iter().map(connect).collect(),
        };
        overload::perform(self.world, &clients, rng);
    }
}

struct PatientClients<'a> {
    workload: &'a Workload,
    stores: BTreeMap<Node, Client>,
}

impl Lessor for PatientClients<'_> {
    fn grant(&self, node: Node, ttl: Duration) -> Result<u64, String> {
        let opened = (self.workload).request("new lease", self.stores[&node].open_lease(ttl));
        let opened = opened.map_err(|error| error.to_string())?;
        let (LeaseId(lease), _) = opened.ok_or("there are too many leases")?;
        Ok(lease)
    }

    fn renew(&self, node: Node, lease: u64) -> Result<bool, String> {
        let renewal = self.stores[&node].keep_alive(LeaseId(lease));
        let renewed = self.workload.request("keep-alive", renewal);
        renewed.map_err(|error| error.to_string())
    }

    fn load(&self, nodes: &[Node], time: Duration, rng: &mut Rng) {
        overload::write_to_slow_disks(self.workload.world, nodes, time, rng, |node| {
            let put = self.stores[&node].put("ballast", "x");
            self.workload.request("put that overloads", put).is_ok()
        });
    }
}
