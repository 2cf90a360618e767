//! Discovery: members exchange their identities before they exchange packets.

use crate::founding::{Introduced, Met};
use crate::frame::Hello;
use crate::identity::Start;
use crate::members::Members;
use crate::net::Way;
use crate::proto;
use crate::proto::peer_client::PeerClient;
use crate::transport::Shared;
use crate::versions::PROTOCOL_VERSIONS;
use quorate_machine::NodeId;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};

/// How long a peer may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// The most times that a removed member is notified, a second apart, until one attempt succeeds.
const REMOVAL_NOTICES_MAX: u32 = 30;

/// Exchanges identities with `peer` until the cluster is founded and the peer knows it, and again whenever
/// something has changed. A member that was away learns in this way which members were readmitted, added or removed.
pub(crate) async fn keep_discovering(shared: Arc<Shared>, members: Arc<Members>, peer: NodeId) {
    let mut changes = members.identity_changes();
    let mut warned = None;
    loop {
        let place = shared.place(peer);
        let mut client = match Way::new(&place, shared.tls.as_ref()) {
            Ok(way) => PeerClient::new(way.connect_lazy()),
            Err(error) => return members.learn(peer, Met::Unreachable(error.to_string())),
        };
        while place == shared.place(peer) {
            let done = members.is_settled();
            changes.mark_unchanged();
            let met = exchange_identities(&shared, &members, &mut client, peer).await;
            let answered = !matches!(met, Met::Unreachable(_));
            // Before the cluster is founded, the reason is in the list of members that it waits for.
            if let (true, Met::Unreachable(reason)) = (done, &met)
                && warned.as_ref() != Some(reason)
            {
                tracing::warn!(%peer, "cannot connect: {reason}");
                warned = Some(reason.clone());
            }
            members.learn(peer, met);
            if done && answered {
                break;
            }
            tokio::select! {
                () = sleep(members.pause()) => {}
                _ = changes.changed() => {}
            }
        }
        // The connection is not kept until something changes. If the peer has moved, that change has already been seen.
        drop(client);
        if place == shared.place(peer) && changes.changed().await.is_err() {
            return;
        }
    }
}

/// Notifies a member of its removal, if it can be reached soon. Otherwise the member finds out when it starts again.
pub(crate) async fn notify_removed(shared: Arc<Shared>, members: Arc<Members>, peer: NodeId) {
    let Ok(way) = Way::new(&shared.place(peer), shared.tls.as_ref()) else {
        return;
    };
    let mut client = PeerClient::new(way.connect_lazy());
    for _ in 0..REMOVAL_NOTICES_MAX {
        if let Met::Member(_) = exchange_identities(&shared, &members, &mut client, peer).await {
            return;
        }
        sleep(members.pause()).await;
    }
}

async fn exchange_identities(
    shared: &Shared,
    members: &Members,
    client: &mut PeerClient<Channel>,
    peer: NodeId,
) -> Met {
    let answer = match timeout(ANSWER_TIMEOUT, client.meet(members.introduction(peer))).await {
        Ok(Ok(answer)) => answer.into_inner(),
        Ok(Err(status)) => {
            return match status.code() {
                _ if let Some(reason) = quorate_tls::reason(&status) => Met::Unreachable(reason),
                Code::Unimplemented => Met::Earlier,
                Code::Unavailable => Met::Unreachable("it cannot be reached".to_owned()),
                _ => Met::Unreachable(format!("it refuses: {}", status.message())),
            };
        }
        Err(_) => return Met::Unreachable("it does not answer".to_owned()),
    };
    match introduced(shared, answer) {
        Ok(theirs) if theirs.identity.member == peer => Met::Member(theirs),
        Ok(theirs) => Met::Unreachable(format!(
            "member {} answers at its address",
            theirs.identity.member.0
        )),
        Err(status) => Met::Unreachable(status.message().to_owned()),
    }
}

/// The member that introduces itself, if it takes this node for what it is.
pub(crate) fn introduced(
    shared: &Shared,
    introduction: proto::Introduction,
) -> Result<Introduced, Status> {
    let to = NodeId(introduction.to);
    let protocols = introduction.protocols.clone().into();
    let theirs = Introduced::try_from(introduction)
        .map_err(|error| Status::invalid_argument(error.to_string()))?;
    let hello = Hello {
        cluster: theirs.identity.cluster.clone(),
        from: theirs.identity.member,
        to,
        versions: PROTOCOL_VERSIONS,
        incarnation: None,
        cluster_id: None,
        start: Start::default(),
        protocols,
    };
    let fits = shared.check_names(&hello);
    fits.map_err(|refusal| Status::failed_precondition(refusal.to_string()))?;
    Ok(theirs)
}
