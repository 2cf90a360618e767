//! Membership changes over gRPC.

use super::KvService;
use crate::backup::{HALF_RESTORED, RESTORE_UNKNOWN, is_half_restored};
use crate::proto;
use crate::spaces::in_minority;
use crate::state::Map;
use quorate::NodeId;
use quorate::RequestError;
use quorate::node::{Address, Incarnation, Joiner};
use quorate::protocol::transport::Origin;
use quorate::replica::{ChangeError, MembersChange};
use quorate_client::{StatusDetails, elsewhere};
use std::time::Duration;
use tokio::time::timeout;
use tonic::{Response, Status};

/// A change that takes longer is answered as under way: the client asks again, and can tell how far it is.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(1);

/// The time for which the status waits for the map. A member must report its status even if its replica is stuck.
const MAP_TIMEOUT: Duration = Duration::from_millis(250);

impl KvService {
    /// See `ChangeMembers` in `kv.proto`.
    pub(super) async fn change(
        &self,
        request: proto::ChangeMembersRequest,
    ) -> Result<proto::ChangeMembersResponse, Status> {
        let add = request.add.into_iter().map(joiner);
        let change = MembersChange {
            add: add.collect::<Result<_, _>>()?,
            remove: request.remove.into_iter().map(NodeId).collect(),
        };
        self.check_spaces_allow(&change)?;
        let changed = async {
            match request.under_way {
                true => {
                    self.replica
                        .as_leader()
                        .wait_for_members_change(&change)
                        .await
                }
                false => self.replica.as_leader().change_members(&change).await,
            }
        };
        match timeout(CHANGE_TIMEOUT, changed).await {
            Ok(Ok(members)) => Ok(proto::ChangeMembersResponse {
                done: true,
                voters: members.into_iter().map(|member| member.0).collect(),
            }),
            Ok(Err(ChangeError::NotLeader { leader })) => {
                Err(self.refusal(RequestError::NotLeader { leader }))
            }
            Ok(Err(ChangeError::Stopped)) => Err(self.refusal(RequestError::Stopped)),
            // Another leader may know better, and a change that is under way ends.
            Ok(Err(error @ ChangeError::UnderWay(_))) => Err(elsewhere(error.to_string(), "")),
            Ok(Err(error)) => Err(Status::failed_precondition(error.to_string())),
            Err(_) if self.replica.is_testing_members() => {
                let why =
                    "too few of the members that would stay have acknowledged a new entry yet";
                Err(elsewhere(why.to_owned(), ""))
            }
            Err(_) => Ok(proto::ChangeMembersResponse {
                done: false,
                voters: self.replica.voters().into_iter().map(|id| id.0).collect(),
            }),
        }
    }

    /// The map, if this member leads: only the leader reports an unfinished restore.
    pub(super) async fn map_for_status(&self) -> Option<Map> {
        if self.replica.status().role != quorate::replica::RoleName::Leader {
            return None;
        }
        timeout(MAP_TIMEOUT, self.map()).await.ok()?.ok()
    }

    /// The client address of a member of the cluster, if this one has been removed from it; empty otherwise.
    pub(super) fn remaining_member(&self) -> String {
        let mut members = self.replica.node().members();
        match members.contains_key(&self.replica.id()) {
            true => String::new(),
            false => members
                .pop_first()
                .map_or_else(String::new, |(_, member)| member.client),
        }
    }

    /// All members, as clients reach them.
    pub(super) fn members(&self) -> Vec<proto::Member> {
        let node = self.replica.node();
        let roster = node.transport().roster();
        let has_founded = |id| {
            let entry = roster.as_ref().and_then(|roster| roster.seats.get(&id));
            entry.is_none_or(|entry| entry.origin == Origin::Founder)
        };
        let members = node.members().into_iter();
        let members = members.map(|(id, member)| proto::Member {
            id: id.0,
            address: member.client,
            founder: has_founded(id),
        });
        members.collect()
    }

    /// The response to `Status`, with the facts that travel as metadata.
    pub(super) fn with_details(
        &self,
        map: Option<&Map>,
        status: proto::StatusResponse,
    ) -> Response<proto::StatusResponse> {
        let mut details = StatusDetails::default();
        details.cluster_id = self.replica.node().cluster_id();
        details.consensus = self.replica.consensus().to_owned();
        details.voters = self.replica.voters().into_iter().map(|id| id.0).collect();
        for (group, status) in self.replica.following_replicas() {
            let leader = status.leader.map_or(0, |leader| leader.0);
            details.leaders.insert(group.0, leader);
        }
        for (peer, state) in self.replica.node().peer_states() {
            details.peer_states.insert(peer.0, state.to_string());
        }
        details.stalled = self.replica.node().stalled();
        if status.leader == status.id {
            let why = unfinished_restore(map);
            details.stalled.extend(why.map(str::to_owned));
        }
        details.clock_ms = Some(crate::spaces::now_ms());
        if let Some(describe) = &self.describe {
            describe(&mut details);
        }
        let mut response = Response::new(status);
        details.attach(response.metadata_mut());
        response
    }

    /// Refuses to answer from a map that differs from the one which a majority has.
    pub(super) fn check_agrees(&self) -> Result<(), Status> {
        match self.replica.is_in_minority() {
            true => Err(in_minority(self.replica.id().0, "key-value store")),
            false => Ok(()),
        }
    }

    /// The nodes that ask to become members.
    pub(super) fn joiners(&self) -> Vec<proto::Applicant> {
        let joiners = self.replica.node().joiners().into_iter();
        let joiners = joiners.map(|joiner| proto::Applicant {
            id: joiner.member.0,
            incarnation: joiner.incarnation.get(),
            peer: joiner.address.peer,
            client: joiner.address.client,
            certificate_name: joiner.address.certificate_name,
        });
        joiners.collect()
    }
}

/// The leader's report on a restore; `None` only if `map` shows that none is unfinished.
fn unfinished_restore(map: Option<&Map>) -> Option<&'static str> {
    match map {
        Some(map) => is_half_restored(map).then_some(HALF_RESTORED),
        None => Some(RESTORE_UNKNOWN),
    }
}

fn joiner(joiner: proto::Applicant) -> Result<Joiner, Status> {
    let incarnation = Incarnation::new(joiner.incarnation);
    Ok(Joiner {
        member: NodeId(joiner.id),
        incarnation: incarnation
            .ok_or_else(|| Status::invalid_argument("a new member without an incarnation"))?,
        address: Address {
            peer: joiner.peer,
            client: joiner.client,
            certificate_name: joiner.certificate_name,
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_has_not_read_its_map_does_not_rule_out_a_restore() {
        assert_eq!(unfinished_restore(Some(&Map::new())), None);
        assert_eq!(unfinished_restore(None), Some(RESTORE_UNKNOWN));
    }
}
