//! Calls and probes the other members, and follows their addresses.

use super::Server;
use crate::errors::{Reply, etcd_error, no_leader, status_of};
use crate::ids::{member_id, node_id};
use crate::peers::{Peer, address_of, ask_for_members, connect};
use crate::services::maintenance_client::MaintenanceClient;
use futures_util::future::join_all;
use quorate::protocol::transport;
use quorate::replica::ObserverAccess;
use quorate_etcd_core::log::Refusal;
use quorate_etcd_core::pb;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request};

/// The pause between two probes of a member, and the time for which a probe waits.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The interval at which addresses and connections are checked.
const POLL: Duration = Duration::from_millis(100);

impl Server {
    /// The other members that have started.
    fn addresses(&self) -> BTreeMap<u64, String> {
        let voters = self.role.voter().map(|replica| replica.node().members());
        let voters = voters
            .into_iter()
            .flatten()
            .map(|(id, it)| (member_id(id), it.peer));
        let (mut addresses, records) = (BTreeMap::from_iter(voters), self.state().members);
        for member in records.iter().filter(|it| !it.name.is_empty()) {
            if self.role.voter().is_none() || member.is_learner {
                addresses.extend(address_of(member).map(|it| (member.id, it)));
            }
        }
        for (id, peer) in self.peers.known.lock().iter() {
            if let (Some(address), Some(moved_to)) = (addresses.get_mut(id), &peer.moved_to) {
                address.clone_from(moved_to);
            }
        }
        addresses.remove(&self.id());
        addresses
    }

    /// A channel to the peer port of another member.
    pub(crate) fn channel_to(&self, member: u64) -> Reply<Channel> {
        let address = self.addresses().remove(&member);
        let address = address.ok_or_else(|| status_of(Refusal::MemberNotFound))?;
        let mut known = self.peers.known.lock();
        match &mut known.entry(member).or_default().channel {
            Some((known, channel)) if *known == address => Ok(channel.clone()),
            outdated => {
                let channel = connect(&self.config, &address)?;
                Ok(outdated.insert((address, channel)).1.clone())
            }
        }
    }

    /// Prepares to pass a call on to the leader's peer port. Returns `None` if this member is the leader.
    pub(crate) fn forward<T: Clone>(
        &self,
        request: &Request<T>,
    ) -> Reply<Option<(Channel, Request<T>)>> {
        const FORWARDED: &str = "quorate-forwarded";
        let leader = self.leader().ok_or_else(no_leader)?;
        if leader == self.id() {
            return Ok(None);
        }
        if request.metadata().contains_key(FORWARDED) {
            return Err(etcd_error(Code::Unavailable, "leader changed"));
        }
        let mut forwarded = Request::new(request.get_ref().clone());
        (forwarded.metadata_mut()).insert(FORWARDED, MetadataValue::from_static("true"));
        Ok(Some((
            self.channel_to(leader).map_err(|_| no_leader())?,
            forwarded,
        )))
    }

    /// Has the transport dial the members that `MemberUpdate` has moved at their new addresses.
    pub(crate) fn follow_moves(&self, members: &[pb::Member]) {
        for member in members
            .iter()
            .filter(|it| it.is_moved && it.id != self.id())
        {
            let (Some(id), Some(address)) = (node_id(member.id), address_of(member)) else {
                continue;
            };
            if let Some(replica) = self.role.voter() {
                replica.node().transport().redirect(id, &address);
            }
            self.peers
                .known
                .lock()
                .entry(member.id)
                .or_default()
                .moved_to = Some(address);
        }
    }

    async fn probe(&self, member: u64) {
        let Ok(channel) = self.channel_to(member) else {
            return;
        };
        let (mut client, began) = (MaintenanceClient::new(channel), Instant::now());
        let status = match timeout(PROBE_INTERVAL, client.status(pb::Empty {})).await {
            Ok(Ok(status)) => Some(status.into_inner()),
            _ => None,
        };
        // Another member, or another cluster, may have taken over the address.
        let status = status.filter(|status| {
            status.header.is_some_and(|it| {
                let own = self.peers.cluster_id(self.role.voter());
                it.member_id == member && it.cluster_id != 0 && [0, it.cluster_id].contains(&own)
            })
        });
        if let (None, Some(header)) = (self.role.voter(), status.as_ref().and_then(|it| it.header))
        {
            self.peers.cluster_id.get_or_init(|| header.cluster_id);
        }
        let mut known = self.peers.known.lock();
        let peer = known.entry(member).or_default();
        if status.is_some() {
            peer.round_trips.record(began.elapsed());
        }
        peer.status = status;
    }

    pub(crate) async fn probe_peers(&self) {
        let addresses = self.addresses();
        (self.peers.known.lock())
            .retain(|id, it| addresses.contains_key(id) || it.moved_to.is_some());
        join_all(addresses.keys().map(|member| self.probe(*member))).await;
    }

    /// A member that was down while the leader moved cannot get that news from the log. So it asks a member that has a leader.
    async fn find_moved_leader(&self) {
        let informed = {
            let known = self.peers.known.lock();
            let has_leader = |peer: &Peer| {
                peer.status
                    .as_ref()
                    .is_some_and(|it| it.leader != 0 && !it.is_learner)
            };
            known
                .iter()
                .find_map(|(id, peer)| has_leader(peer).then_some(*id))
        };
        if let Some(address) = informed.and_then(|id| self.addresses().remove(&id))
            && let Ok((_, members)) = ask_for_members(&self.config, &address).await
        {
            self.follow_moves(&members);
        }
    }
}

pub(crate) async fn keep_probing(server: &Server) {
    loop {
        server.probe_peers().await;
        if server.leader().is_none() {
            server.find_moved_leader().await;
        }
        sleep(PROBE_INTERVAL).await;
    }
}

/// Follows the members' records and the connections, and begins repairs.
pub(crate) async fn keep_track(server: &Server) {
    let mut members: Arc<[pb::Member]> = Arc::default();
    loop {
        let latest = server.state().members;
        if latest != members {
            server.follow_moves(&latest);
            if members.iter().chain(&*latest).any(|it| it.is_learner) {
                admit_learners(server, &latest);
            }
            members = latest;
        }
        for (id, link) in
            (server.role.voter().into_iter()).flat_map(|it| it.node().transport().stats())
        {
            let mut known = server.peers.known.lock();
            let since = &mut known.entry(member_id(id)).or_default().connected_since;
            *since = since
                .or_else(|| Some(Instant::now()))
                .filter(|_| link.connected);
        }
        server.repair_damage();
        sleep(POLL).await;
    }
}

/// Lets the learners pull the log and publish their names. With TLS, their certificates must name their hosts.
fn admit_learners(server: &Server, members: &[pb::Member]) {
    let learners = members
        .iter()
        .filter(|it| it.is_learner)
        .filter_map(address_of);
    let mut access = ObserverAccess::read_write();
    access.certificate_names = learners
        .map(|it| transport::tls::host(&it).to_owned())
        .collect();
    access.may_write = !access.certificate_names.is_empty();
    if let Some(replica) = server.role.voter() {
        replica.allow_observers(access);
    }
}
