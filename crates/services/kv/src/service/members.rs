//! Membership changes over gRPC.

use super::KvService;
use crate::proto;
use quorate::node::{Address, Applicant, Incarnation};
use quorate::transport::Origin;
use quorate::{ChangeError, MembersChange, NodeId};
use quorate_client::elsewhere;
use std::time::Duration;
use tokio::time::timeout;
use tonic::Status;

/// A change that takes longer is answered as under way: the client asks again, and can tell how far it is.
const PATIENCE: Duration = Duration::from_secs(1);

impl KvService {
    /// See `ChangeMembers` in `kv.proto`.
    pub(super) async fn change(
        &self,
        request: proto::ChangeMembersRequest,
    ) -> Result<proto::ChangeMembersResponse, Status> {
        let add = request.add.into_iter().map(applicant);
        let change = MembersChange {
            add: add.collect::<Result<_, _>>()?,
            remove: request.remove.into_iter().map(NodeId).collect(),
        };
        let changed = async {
            match request.under_way {
                true => self.replica.wait_for_members_change(&change).await,
                false => self.replica.change_members(&change).await,
            }
        };
        match timeout(PATIENCE, changed).await {
            Ok(Ok(members)) => Ok(proto::ChangeMembersResponse {
                done: true,
                voters: members.into_iter().map(|member| member.0).collect(),
            }),
            Ok(Err(ChangeError::Submit(error))) => Err(self.refusal(error)),
            // Another leader may know better, and a change that is under way ends.
            Ok(Err(error @ ChangeError::UnderWay(_))) => Err(elsewhere(error.to_string(), "")),
            Ok(Err(error)) => Err(Status::failed_precondition(error.to_string())),
            Err(_) => Ok(proto::ChangeMembersResponse {
                done: false,
                voters: self.replica.voters().into_iter().map(|id| id.0).collect(),
            }),
        }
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
            let seat = roster.as_ref().and_then(|roster| roster.seats.get(&id));
            seat.is_none_or(|seat| seat.origin == Origin::Founder)
        };
        let members = node.members().into_iter();
        let members = members.map(|(id, member)| proto::Member {
            id: id.0,
            address: member.client,
            founder: has_founded(id),
        });
        members.collect()
    }

    /// The nodes that ask to become members.
    pub(super) fn applicants(&self) -> Vec<proto::Applicant> {
        let applicants = self.replica.node().applicants().into_iter();
        let applicants = applicants.map(|applicant| proto::Applicant {
            id: applicant.member.0,
            incarnation: applicant.incarnation.get(),
            peer: applicant.address.peer,
            client: applicant.address.client,
            certificate_name: applicant.address.certificate_name,
        });
        applicants.collect()
    }
}

fn applicant(applicant: proto::Applicant) -> Result<Applicant, Status> {
    let incarnation = Incarnation::new(applicant.incarnation);
    Ok(Applicant {
        member: NodeId(applicant.id),
        incarnation: incarnation
            .ok_or_else(|| Status::invalid_argument("a new member without an incarnation"))?,
        address: Address {
            peer: applicant.peer,
            client: applicant.client,
            certificate_name: applicant.certificate_name,
        },
    })
}
