//! Requests of observers: nodes that read a group's committed log without being members.
//!
//! An observer calls a member's peer port on a connection of its own, and is in no roster. So it cannot delay a founding
//! or a restore.

use crate::config::{Limits, Place};
use crate::discovery::NO_PEER_SERVICE;
use crate::identity::Address;
use crate::members::MembershipStatus;
use crate::net::Way;
use crate::proto::peer_client::PeerClient;
use crate::restore::longest_part;
use crate::transport::Shared;
use crate::{PeerTls, proto};
use bytes::Bytes;
use parking_lot::Mutex;
use quorate_machine::{GroupId, NodeId};
use quorate_tls::check_name;
use quorate_wire::Malformed;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

/// The answer of an [`ObserverService`].
pub type ObserverFuture = Pin<Box<dyn Future<Output = Result<Bytes, Malformed>> + Send>>;

/// A member's service for the observers of one group.
pub trait ObserverService: Send + Sync + 'static {
    /// With TLS, an observer's certificate must be valid for one of these names.
    fn certificate_names(&self) -> &[String];

    /// Answers a request of an observer that has been admitted.
    fn answer(self: Arc<Self>, request: Bytes) -> ObserverFuture;
}

/// Admits an observer and answers it. A refused request fails with [`Code::FailedPrecondition`].
pub(crate) async fn serve(
    shared: &Shared,
    request: Request<proto::ObserverRequest>,
) -> Result<proto::ObserverResponse, Status> {
    let certificates = request.peer_certs();
    let request = request.into_inner();
    let refuse = |reason: String| Err(Status::failed_precondition(reason));
    let (cluster, group) = (&shared.config.cluster, GroupId(request.group));
    if request.cluster != *cluster {
        return refuse(format!("it belongs to the cluster {cluster:?}"));
    }
    let service = shared.observers.lock().get(&group).cloned();
    let Some(service) = service else {
        return refuse(format!(
            "it does not allow observers of {group}, or does not run that group"
        ));
    };
    let own = certificates.as_ref().and_then(|chain| chain.first());
    let is_named = |name: &String| own.is_some_and(|own| check_name(own, name).is_ok());
    if shared.tls.is_some() && !service.certificate_names().iter().any(is_named) {
        return refuse("the certificate has none of the names that it allows for observers".into());
    }
    let members = &shared.members;
    let status = members.membership_status().borrow().clone();
    let (MembershipStatus::Founded, Some(cluster_id)) = (&status, members.cluster_id()) else {
        return refuse(status.to_string());
    };
    if ![0, cluster_id].contains(&request.cluster_id) {
        return refuse(REBUILT.into());
    }
    let answer = service.answer(request.payload).await;
    let payload = answer.map_err(|error| Status::failed_precondition(error.to_string()))?;
    let roster = request.wants_members.then(|| members.roster()).flatten();
    let present = roster.iter().flat_map(|roster| roster.present());
    let addresses = present.map(|(id, entry)| (id.0, entry.address.clone().unwrap_or_default()));
    Ok(proto::ObserverResponse {
        cluster_id,
        payload,
        members: addresses.map(|(id, at)| (id, at.into())).collect(),
    })
}

const REBUILT: &str =
    "its cluster has the same name as the observer's, but was founded anew; restart the observer";

/// Why a member did not answer an observer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ObserveError {
    /// The request had no effect.
    #[error("refuses: {0}")]
    Refused(String),
    /// The request may have arrived.
    #[error("cannot be reached: {0}")]
    Unreachable(String),
}

impl From<Status> for ObserveError {
    fn from(status: Status) -> Self {
        match status.code() {
            _ if let Some(reason) = quorate_tls::reason(&status) => Self::Unreachable(reason),
            Code::FailedPrecondition => Self::Refused(status.message().to_owned()),
            Code::Unimplemented => Self::Refused(NO_PEER_SERVICE.to_owned()),
            _ => Self::Unreachable(status.message().to_owned()),
        }
    }
}

/// An observer's connections to the members. Each is opened when it is first used.
pub struct ObserverClient {
    cluster: String,
    group: GroupId,
    tls: Option<PeerTls>,
    /// The members in the observer's configuration. Their addresses override the announced ones.
    listed: BTreeMap<NodeId, Place>,
    clients: Mutex<BTreeMap<NodeId, (Place, PeerClient<Channel>)>>,
    /// The id of the cluster that has answered first. The logs of two clusters must not be mixed.
    cluster_id: OnceLock<u64>,
}

impl ObserverClient {
    /// A client for the `members` of `cluster`, each with its peer address. Must be called within a tokio runtime.
    ///
    /// # Errors
    ///
    /// The first member whose address is not of the form `host:port`.
    pub fn new(
        cluster: String,
        group: GroupId,
        members: &BTreeMap<NodeId, String>,
        tls: Option<PeerTls>,
    ) -> Result<Self, NodeId> {
        let mut client = ObserverClient {
            cluster,
            group,
            tls,
            listed: BTreeMap::new(),
            clients: Mutex::default(),
            cluster_id: OnceLock::new(),
        };
        for (id, address) in members {
            let name = client.tls.as_ref().and_then(|tls| tls.names.get(id));
            let place = Place::announced(&Address {
                peer: address.clone(),
                client: String::new(),
                certificate_name: name.cloned().unwrap_or_default(),
            });
            let connection = client.connect(&place).ok_or(*id)?;
            client.listed.insert(*id, place.clone());
            client.clients.get_mut().insert(*id, (place, connection));
        }
        Ok(client)
    }

    fn connect(&self, place: &Place) -> Option<PeerClient<Channel>> {
        let (_, port) = place.address.rsplit_once(':')?;
        port.parse::<u16>().ok()?;
        let channel = Way::new(place, self.tls.as_ref()).ok()?.connect_lazy();
        Some(PeerClient::new(channel).max_decoding_message_size(longest_part(Limits::default())))
    }

    /// The members that the observer can call.
    pub fn members(&self) -> Vec<NodeId> {
        self.clients.lock().keys().copied().collect()
    }

    /// Sends `payload` to `member` and returns the answer. With `wants_members`, the answer also updates
    /// [`ObserverClient::members`].
    ///
    /// # Errors
    ///
    /// See [`ObserveError`].
    pub async fn call(
        &self,
        member: NodeId,
        payload: Bytes,
        wants_members: bool,
    ) -> Result<Bytes, ObserveError> {
        let known = self.clients.lock().get(&member).cloned();
        let left = || ObserveError::Refused("it is no member of the cluster".to_owned());
        let (_, mut client) = known.ok_or_else(left)?;
        let request = proto::ObserverRequest {
            cluster: self.cluster.clone(),
            cluster_id: self.cluster_id.get().copied().unwrap_or_default(),
            group: self.group.0,
            payload,
            wants_members,
        };
        let response = client.observe(request).await?.into_inner();
        if *self.cluster_id.get_or_init(|| response.cluster_id) != response.cluster_id {
            return Err(ObserveError::Unreachable(REBUILT.to_owned()));
        }
        if !response.members.is_empty() {
            self.update_members(response.members);
        }
        Ok(response.payload)
    }

    fn update_members(&self, members: impl IntoIterator<Item = (u32, proto::Address)>) {
        let mut clients = self.clients.lock();
        let mut old = std::mem::take(&mut *clients);
        clients.extend(members.into_iter().filter_map(|(id, address)| {
            let (id, announced) = (NodeId(id), Place::announced(&address.into()));
            let place = self.listed.get(&id).cloned().unwrap_or(announced);
            let client = match old.remove(&id) {
                Some((known, client)) if known == place => client,
                _ => self.connect(&place)?,
            };
            Some((id, (place, client)))
        }));
    }
}
