//! The service `Cluster`.
//!
//! The library's log decides who the voters are. The store adds their names and URLs, the learners, and the members that are
//! *announced*: `MemberAdd` only stores a record without a name. The leader adds that member once it runs, so a mistyped
//! URL cannot cost the cluster its majority.

use super::Answer;
use super::grpc::is_from_peer;
use crate::errors::{Reply, etcd_error, status_of, timed_out};
use crate::ids::{member_id, node_id};
use crate::peers::CLUSTER_NAME;
use crate::role::Role;
use crate::server::Server;
use crate::services::cluster_client::ClusterClient;
use crate::services::cluster_server::Cluster;
use crate::url::Url;
use quorate::NodeId;
use quorate::protocol::majority;
use quorate::replica::{ChangeError, MembersChange};
use quorate_etcd_core::log::Refusal;
use quorate_etcd_core::log::command::Kind;
use quorate_etcd_core::pb;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Response, Status};

/// With `--strict-reconfig-check`, a voter counts once it has been connected for this time.
const STEADY: Duration = Duration::from_millis(4800);

/// A learner is in sync if it catches up within this time.
const SYNC_TIMEOUT: Duration = Duration::from_secs(2);

const POLL: Duration = Duration::from_millis(20);

fn refused(text: &str) -> Status {
    etcd_error(Code::FailedPrecondition, text)
}

fn not_in_sync() -> Status {
    refused("can only promote a learner member which is in sync with leader")
}

fn unhealthy() -> Status {
    etcd_error(Code::Unavailable, "unhealthy cluster")
}

fn find(members: &[pb::Member], id: u64) -> Reply<&pb::Member> {
    let found = members.iter().find(|member| member.id == id);
    found.ok_or_else(|| status_of(Refusal::MemberNotFound))
}

/// Checks new peer URLs for the member `id`, which is 0 for a new one.
fn check_urls(urls: &[String], id: u64, members: &[pb::Member]) -> Reply<()> {
    let address = |url: &String| Some(url.parse::<Url>().ok().filter(|it| !it.is_unix)?.address);
    let addresses: Option<Vec<_>> = urls.iter().map(address).collect();
    let invalid = || etcd_error(Code::InvalidArgument, "given member URLs are invalid");
    let addresses = addresses.filter(|it| !it.is_empty()).ok_or_else(invalid)?;
    let others = members
        .iter()
        .filter(|it| it.id != id)
        .flat_map(|it| &it.peer_urls);
    match others.filter_map(address).any(|it| addresses.contains(&it)) {
        true => Err(refused("Peer URLs already exists")),
        false => Ok(()),
    }
}

impl Server {
    /// The members as this one knows them. They have their stored fields.
    fn members(&self) -> Reply<Vec<pb::Member>> {
        let scheme = if self.config.peer_tls.is_some() {
            "https"
        } else {
            "http"
        };
        let unnamed =
            (self.replica()?.node().members().into_iter()).map(|(id, member)| pb::Member {
                id: member_id(id),
                peer_urls: vec![format!("{scheme}://{}", member.peer)],
                ..Default::default()
            });
        let mut members: BTreeMap<_, _> = unnamed.map(|member| (member.id, member)).collect();
        for mut member in self.state().members.iter().cloned() {
            if member.name.is_empty() || member.is_learner || members.contains_key(&member.id) {
                member.is_learner &= !self.has_vote(member.id);
                members.insert(member.id, member);
            }
        }
        Ok(members.into_values().collect())
    }

    async fn latest_members(&self) -> Reply<Vec<pb::Member>> {
        self.catch_up().await?;
        self.members()
    }

    fn voters(&self) -> Vec<u64> {
        let voters = self.role.voter().map(|replica| replica.log().voters());
        voters.into_iter().flatten().map(member_id).collect()
    }

    pub(super) fn has_vote(&self, id: u64) -> bool {
        self.voters().contains(&id)
    }

    /// The number of voters that this member has been connected to for some time, including itself.
    fn steady_voters(&self) -> usize {
        let is_steady =
            |id: &u64| *id == self.id() || self.peers.connected_for(*id) >= Some(STEADY);
        self.voters().into_iter().filter(is_steady).count()
    }

    fn list(&self, mut members: Vec<pb::Member>) -> pb::MembersResponse {
        members.iter_mut().for_each(|it| it.is_moved = false);
        let header = self.header(0);
        pb::MembersResponse { header, members }
    }

    async fn remove_as_leader(&self, id: u64) -> Reply<Vec<pb::Member>> {
        let mut members = self.latest_members().await?;
        // These records alone make a member, and would make it a voter again.
        let is_pending = |it: &pb::Member| it.id == id && (it.name.is_empty() || it.is_learner);
        find(&members, id)?;
        if self.state().members.iter().any(is_pending) {
            self.apply(Kind::Unpublish(id)).await?;
        }
        if id == self.id() && self.voters().len() > 1 {
            // A leader that removes itself cannot report the end of the change.
            (self.replica()?.as_leader().hand_over(None).await).map_err(|_| timed_out())?;
            return Err(etcd_error(Code::Unavailable, "leader changed"));
        }
        let mut change = MembersChange::default();
        change.remove.extend(node_id(id));
        match self.replica()?.as_leader().change_members(&change).await {
            Ok(_) | Err(ChangeError::NoMember(_)) => {}
            Err(ChangeError::TooFew { .. } | ChangeError::Nobody) => {
                return Err(refused(
                    "re-configuration failed due to not enough started members",
                ));
            }
            Err(error) => return Err(Status::unavailable(error.to_string())),
        }
        members.retain(|member| member.id != id);
        Ok(members)
    }

    /// Makes one attempt at whichever member leads.
    async fn remove(&self, request: &Request<pb::MemberId>) -> Reply<Vec<pb::Member>> {
        match self.forward(request)? {
            Some((leader, request)) => Ok(ClusterClient::new(leader)
                .member_remove(request)
                .await?
                .into_inner()
                .members),
            None => self.remove_as_leader(request.get_ref().id).await,
        }
    }

    /// Answers a voter that promotes this member.
    async fn accept_promotion(&self, id: u64) -> Answer<pb::MembersResponse> {
        if id != self.id() {
            return Err(not_in_sync());
        }
        if let Role::Learner(observer) = &self.role {
            observer
                .ready(SYNC_TIMEOUT)
                .await
                .map_err(|_| not_in_sync())?;
            self.promotion.notify_one();
        }
        Ok(Response::new(pb::MembersResponse::default()))
    }
}

#[tonic::async_trait]
impl Cluster for Server {
    async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> Answer<pb::MembersResponse> {
        let is_from_peer = is_from_peer(&request);
        let (caller, list) = self.admit(request).await?;
        if list.linearizable {
            self.catch_up().await?;
        }
        if !is_from_peer {
            self.require(&caller, |access| access.identified()).await?;
            return Ok(Response::new(self.list(self.members()?)));
        }
        let (header, members) = (self.header(0), self.members()?);
        let mut response = Response::new(pb::MembersResponse { header, members });
        let name = self.replica()?.node().options().cluster.as_bytes();
        (response.metadata_mut()).insert_bin(CLUSTER_NAME, MetadataValue::from_bytes(name));
        Ok(response)
    }

    async fn member_add(
        &self,
        request: Request<pb::MemberAddRequest>,
    ) -> Answer<pb::MemberAddResponse> {
        let (caller, add) = self.admit_administrator(request).await?;
        let voters = self.voters().len();
        if self.config.is_strict && voters > 1 && self.steady_voters() < majority(voters + 1) {
            return Err(unhealthy());
        }
        let mut members = self.latest_members().await?;
        check_urls(&add.peer_urls, 0, &members)?;
        let learners = members.iter().filter(|it| it.is_learner).count();
        if add.is_learner && learners >= self.config.learners_max {
            return Err(refused("too many learner members in cluster"));
        }
        let member = pb::Member {
            // The founders have the low numbers, and no number may be used twice.
            id: member_id(NodeId(rand::random_range(100_000..1_000_000_000))),
            peer_urls: add.peer_urls,
            is_learner: add.is_learner,
            ..Default::default()
        };
        self.apply_for(&caller, Kind::Publish(member.clone()))
            .await?;
        members.push(member.clone());
        let pb::MembersResponse { header, members } = self.list(members);
        let member = Some(member);
        Ok(Response::new(pb::MemberAddResponse {
            header,
            member,
            members,
        }))
    }

    async fn member_remove(&self, request: Request<pb::MemberId>) -> Answer<pb::MembersResponse> {
        if is_from_peer(&request) {
            return Ok(Response::new(self.list(self.remove(&request).await?)));
        }
        let (_, member) = self.admit_administrator(request).await?;
        let (id, voters) = (member.id, self.voters());
        // A voter that is down can always be removed.
        let is_up = id == self.id() || self.peers.connected_for(id).is_some();
        let is_risky = voters.len() > 1 && voters.contains(&id) && is_up;
        if self.config.is_strict && is_risky && self.steady_voters() <= majority(voters.len() - 1) {
            return Err(unhealthy());
        }
        let (began, mut is_repeated) = (Instant::now(), false);
        let members = loop {
            match self.remove(&Request::new(member)).await {
                Err(status)
                    if status.code() == Code::Unavailable
                        && began.elapsed() < self.config.request_timeout() =>
                {
                    is_repeated = true;
                    sleep(POLL).await;
                }
                // An earlier attempt has succeeded.
                Err(status)
                    if status.code() == Code::NotFound && is_repeated && voters.contains(&id) =>
                {
                    break self
                        .members()?
                        .into_iter()
                        .filter(|it| it.id != id)
                        .collect();
                }
                result => break result?,
            }
        };
        Ok(Response::new(self.list(members)))
    }

    async fn member_update(
        &self,
        request: Request<pb::MemberUpdateRequest>,
    ) -> Answer<pb::MembersResponse> {
        let (caller, pb::MemberUpdateRequest { id, peer_urls }) =
            self.admit_administrator(request).await?;
        let members = self.latest_members().await?;
        if find(&members, id)?.peer_urls != peer_urls {
            check_urls(&peer_urls, id, &members)?;
            let update = pb::Member {
                id,
                peer_urls,
                ..Default::default()
            };
            self.apply_for(&caller, Kind::Update(update)).await?;
        }
        Ok(Response::new(self.list(self.members()?)))
    }

    /// Succeeds for a member that has its vote already, so it can be repeated after a timeout.
    async fn member_promote(&self, request: Request<pb::MemberId>) -> Answer<pb::MembersResponse> {
        if is_from_peer(&request) {
            return self.accept_promotion(request.get_ref().id).await;
        }
        let (_, learner) = self.admit_administrator(request).await?;
        let members = self.latest_members().await?;
        let (member, replica) = (find(&members, learner.id)?, self.replica()?);
        let is_joining = replica
            .node()
            .joiners()
            .iter()
            .any(|it| member_id(it.member) == member.id);
        if !(self.has_vote(member.id) || member.is_learner && is_joining) {
            let channel = self
                .channel_to(member.id)
                .ok()
                .filter(|_| member.is_learner);
            let mut peer = ClusterClient::new(channel.ok_or_else(not_in_sync)?);
            let accepted = timeout(2 * SYNC_TIMEOUT, peer.member_promote(learner)).await;
            accepted.ok().and_then(Result::ok).ok_or_else(not_in_sync)?;
        }
        // The learner now asks to join, and the leader adds it.
        let voting = async {
            while !self.has_vote(member.id) {
                sleep(POLL).await;
            }
        };
        (timeout(self.config.request_timeout(), voting).await).map_err(|_| timed_out())?;
        Ok(Response::new(self.list(self.latest_members().await?)))
    }
}
