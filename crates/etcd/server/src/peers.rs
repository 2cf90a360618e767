//! The known state of the other members, and the connections to their peer ports.

use crate::config::Config;
use crate::disk::Disk;
use crate::errors::{Reply, timed_out};
use crate::services::cluster_client::ClusterClient;
use crate::url::Url;
use parking_lot::Mutex;
use quorate::protocol::storage::Durations;
use quorate::protocol::transport;
use quorate::stored::StoredReplica;
use quorate_etcd_core::pb::{self, AlarmMember, AlarmType};
use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::Channel;

/// The header of `MemberList`'s response that has the cluster's name.
pub(crate) const CLUSTER_NAME: &str = "quorate-cluster-bin";

pub(crate) fn alarm(member_id: u64, kind: AlarmType) -> AlarmMember {
    let alarm = kind.into();
    AlarmMember { member_id, alarm }
}

/// The form that an alarm has in the errors of a status.
pub(crate) fn describe_alarm(alarm: &AlarmMember) -> String {
    format!(
        "memberID:{} alarm:{}",
        alarm.member_id,
        alarm.alarm().as_str_name()
    )
}

/// The inverse of [`describe_alarm`].
fn parse_alarm(error: &str) -> Option<AlarmMember> {
    let (member, kind) = error.strip_prefix("memberID:")?.split_once(" alarm:")?;
    Some(alarm(member.parse().ok()?, AlarmType::from_str_name(kind)?))
}

#[derive(Default)]
pub(crate) struct Peer {
    pub(crate) channel: Option<(String, Channel)>,
    /// The answer to the latest probe.
    pub(crate) status: Option<pb::StatusResponse>,
    pub(crate) round_trips: Durations,
    pub(crate) connected_since: Option<Instant>,
    /// The address that the transport was last given.
    pub(crate) moved_to: Option<String>,
}

impl Peer {
    fn alarms(&self) -> impl Iterator<Item = AlarmMember> {
        let errors = self.status.iter().flat_map(|status| &status.errors);
        errors.filter_map(|error| parse_alarm(error))
    }
}

#[derive(Default)]
pub(crate) struct Peers {
    pub(crate) known: Mutex<BTreeMap<u64, Peer>>,
    pub(crate) cluster_id: OnceLock<u64>,
}

impl Peers {
    pub(crate) fn cluster_id(&self, replica: Option<&StoredReplica<Disk>>) -> u64 {
        let known = self.cluster_id.get().copied();
        let asked = || {
            Some(*self.cluster_id.get_or_init({
                let id = replica?.node().cluster_id()?;
                move || id
            }))
        };
        known.or_else(asked).unwrap_or_default()
    }

    /// The leader and the term that the most recent member has reported.
    pub(crate) fn leadership(&self) -> (Option<u64>, u64) {
        let known = self.known.lock();
        let answers = known.values().filter_map(|peer| peer.status.as_ref());
        let latest = answers
            .filter(|it| !it.is_learner)
            .map(|it| (it.raft_term, it.leader))
            .max();
        let (term, leader) = latest.unwrap_or_default();
        (Some(leader).filter(|id| *id != 0), term)
    }

    pub(crate) fn alarms(&self) -> Vec<AlarmMember> {
        self.known.lock().values().flat_map(Peer::alarms).collect()
    }

    pub(crate) fn has_intact_voter(&self) -> bool {
        self.known.lock().values().any(|peer| {
            peer.status
                .as_ref()
                .is_some_and(|status| !status.is_learner)
                && peer.alarms().all(|it| it.alarm() != AlarmType::Corrupt)
        })
    }

    pub(crate) fn round_trips(&self) -> Vec<(u64, Durations)> {
        let known = self.known.lock();
        known
            .iter()
            .map(|(id, it)| (*id, it.round_trips.clone()))
            .collect()
    }

    /// The age of the connection to a voter, if there is one.
    pub(crate) fn connected_for(&self, member: u64) -> Option<Duration> {
        Some(self.known.lock().get(&member)?.connected_since?.elapsed())
    }
}

pub(crate) fn connect(config: &Config, address: &str) -> Reply<Channel> {
    let channel = transport::channel_to_peer(address, config.peer_tls.as_ref());
    channel.map_err(|error| Status::invalid_argument(error.to_string()))
}

/// The address at which other members dial `member`.
pub(crate) fn address_of(member: &pb::Member) -> Option<String> {
    Some(member.peer_urls.first()?.parse::<Url>().ok()?.address)
}

/// Returns the name and the members of the cluster that has a member at the peer address, and a leader.
pub(crate) async fn ask_for_members(
    config: &Config,
    address: &str,
) -> Reply<(String, Vec<pb::Member>)> {
    let mut peer = ClusterClient::new(connect(config, address)?);
    let list = peer.member_list(pb::MemberListRequest { linearizable: true });
    let list = timeout(config.request_timeout(), list).await;
    let list = list.map_err(|_| timed_out())??;
    let name = (list.metadata().get_bin(CLUSTER_NAME)).and_then(|name| name.to_bytes().ok());
    let name = name.ok_or_else(|| Status::unknown("it is not a member of quorate-etcd"))?;
    let name = String::from_utf8_lossy(&name).into_owned();
    Ok((name, list.into_inner().members))
}
