//! The service `Cluster`.
//!
//! The library's log decides who the members are. The store adds their names and URLs, and the members that are
//! *announced*: `MemberAdd` only stores a record without a name. The leader adds that member once it runs, so a mistyped
//! URL cannot cost the cluster its majority.

use super::Answer;
use super::services::cluster_client::ClusterClient;
use super::services::cluster_server::Cluster;
use crate::config::{Config, Url};
use crate::identity::{member_id, node_id};
use crate::server::{Reply, Server, etcd_error, peer_channel, timed_out};
use quorate::{ChangeError, MembersChange, NodeId};
use quorate_etcd_core::log::command::Kind;
use quorate_etcd_core::pb;
use std::collections::BTreeMap;
use tokio::time::timeout;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Response, Status};

/// The header of `MemberList`'s response that has the cluster's name.
const CLUSTER_NAME: &str = "quorate-cluster-bin";

/// Returns the name and the members of the cluster that has a member at the peer address.
pub(crate) async fn ask_for_members(
    config: &Config,
    address: &str,
) -> Reply<(String, Vec<pb::Member>)> {
    let mut peer = ClusterClient::new(peer_channel(config, address)?);
    let list = peer.member_list(pb::MemberListRequest { linearizable: true });
    let list = timeout(config.request_timeout(), list).await;
    let list = list.map_err(|_| timed_out())??;
    let name = (list.metadata().get_bin(CLUSTER_NAME)).and_then(|name| name.to_bytes().ok());
    let name = name.ok_or_else(|| Status::unknown("it is not a member of quorate-etcd"))?;
    let name = String::from_utf8_lossy(&name).into_owned();
    Ok((name, list.into_inner().members))
}

pub(crate) fn url(config: &Config, member: &quorate::Member) -> String {
    let (is_https, address) = (config.peer_tls.is_some(), member.peer.clone());
    Url { is_https, address }.to_string()
}

fn refused(text: &str) -> Status {
    etcd_error(Code::FailedPrecondition, text)
}

fn find(members: &[pb::Member], id: u64) -> Reply<&pb::Member> {
    let found = members.iter().find(|member| member.id == id);
    found.ok_or_else(|| etcd_error(Code::NotFound, "member not found"))
}

impl Server {
    async fn members(&self, is_linearizable: bool) -> Reply<Vec<pb::Member>> {
        let published = self.read(is_linearizable, |view| view.members()).await?;
        let present = self.replica.node().members();
        let unnamed = present.iter().map(|(id, member)| pb::Member {
            id: member_id(*id),
            peer_urls: vec![url(&self.config, member)],
            ..Default::default()
        });
        let mut members: BTreeMap<_, _> = unnamed.map(|member| (member.id, member)).collect();
        for mut member in published {
            member.is_learner &= !self.has_vote(member.id);
            if member.name.is_empty() || members.contains_key(&member.id) {
                members.insert(member.id, member);
            }
        }
        Ok(members.into_values().collect())
    }

    pub(super) fn has_vote(&self, id: u64) -> bool {
        node_id(id).is_some_and(|node| self.replica.log().voters().contains(&node))
    }

    fn list(&self, members: Vec<pb::Member>) -> Response<pb::MembersResponse> {
        let header = self.header(0);
        Response::new(pb::MembersResponse { header, members })
    }

    async fn remove_as_leader(&self, id: u64) -> Answer<pb::MembersResponse> {
        let mut members = self.members(true).await?;
        if find(&members, id)?.name.is_empty() {
            self.apply(Kind::Unpublish(id)).await?;
        }
        let mut change = MembersChange::default();
        change.remove.extend(node_id(id));
        match self.replica.as_leader().change_members(&change).await {
            Ok(_) | Err(ChangeError::NoMember(_)) => {}
            Err(ChangeError::TooFew { .. } | ChangeError::Nobody) => {
                let text = "re-configuration failed due to not enough started members";
                return Err(refused(text));
            }
            Err(error) => return Err(Status::unavailable(error.to_string())),
        }
        members.retain(|member| member.id != id);
        Ok(self.list(members))
    }
}

#[tonic::async_trait]
impl Cluster for Server {
    async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> Answer<pb::MembersResponse> {
        let list = self.admit("Cluster/MemberList", request)?;
        let mut response = self.list(self.members(list.linearizable).await?);
        let name = self.replica.node().options().cluster.as_bytes();
        (response.metadata_mut()).insert_bin(CLUSTER_NAME, MetadataValue::from_bytes(name));
        Ok(response)
    }

    async fn member_add(
        &self,
        request: Request<pb::MemberAddRequest>,
    ) -> Answer<pb::MemberAddResponse> {
        let add = self.admit("Cluster/MemberAdd", request)?;
        let url = match &add.peer_urls[..] {
            [url] => url.parse::<Url>().ok(),
            _ => None,
        };
        let url = url.filter(|url| url.is_https == self.config.peer_tls.is_some());
        let invalid = || etcd_error(Code::InvalidArgument, "given member URLs are invalid");
        let peer_urls = vec![url.ok_or_else(invalid)?.to_string()];
        let mut members = self.members(true).await?;
        if members.iter().any(|member| member.peer_urls == peer_urls) {
            return Err(refused("Peer URLs already exists"));
        }
        let member = pb::Member {
            // The founders have the low numbers, and no number may be used twice.
            id: member_id(NodeId(rand::random_range(100_000..1_000_000_000))),
            peer_urls,
            is_learner: add.is_learner,
            ..Default::default()
        };
        self.apply(Kind::Publish(member.clone())).await?;
        members.push(member.clone());
        Ok(Response::new(pb::MemberAddResponse {
            header: self.header(0),
            member: Some(member),
            members,
        }))
    }

    async fn member_remove(&self, request: Request<pb::MemberId>) -> Answer<pb::MembersResponse> {
        let forwarding = self.forward(&request);
        let member = self.admit("Cluster/MemberRemove", request)?;
        let Some((leader, request)) = forwarding? else {
            return self.remove_as_leader(member.id).await;
        };
        let response = ClusterClient::new(leader).member_remove(request).await?;
        Ok(self.list(response.into_inner().members))
    }

    /// Succeeds only if it changes nothing.
    async fn member_update(
        &self,
        request: Request<pb::MemberUpdateRequest>,
    ) -> Answer<pb::MembersResponse> {
        let update = self.admit("Cluster/MemberUpdate", request)?;
        let members = self.members(true).await?;
        let why = "a member's peer URL cannot be changed: remove the member, and add it again";
        match find(&members, update.id)?.peer_urls == update.peer_urls {
            true => Ok(self.list(members)),
            false => Err(Status::unimplemented(why)),
        }
    }

    /// A new member gets its vote as soon as it has the data, so this only reports whether that has happened.
    async fn member_promote(&self, request: Request<pb::MemberId>) -> Answer<pb::MembersResponse> {
        let member = self.admit("Cluster/MemberPromote", request)?;
        let members = self.members(true).await?;
        let text = "can only promote a learner member which is in sync with leader";
        match self.has_vote(find(&members, member.id)?.id) {
            true => Ok(self.list(members)),
            false => Err(refused(text)),
        }
    }
}
