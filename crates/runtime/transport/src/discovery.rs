//! Discovery: members exchange their identities before they exchange packets.

use crate::call_back::{check_answer, check_callee, note_refusal};
use crate::config::Place;
use crate::founding::{Introduced, Met};
use crate::frame::Hello;
use crate::identity::{Identity, Roster, Stage};
use crate::link::Link;
use crate::members::Members;
use crate::net::Way;
use crate::proto;
use crate::proto::peer_client::PeerClient;
use crate::starts::Start;
use crate::transport::Shared;
use crate::versions::PROTOCOL_VERSIONS;
use quorate_machine::NodeId;
use quorate_process::task::SpawnBoxed;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};

/// The reason for the status `Unimplemented`.
pub(crate) const NO_PEER_SERVICE: &str =
    "its address is not that for peers, or its release is too old";

/// How long a peer may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// The most times that a removed member is notified, a second apart, until one attempt succeeds.
const REMOVAL_NOTICES_MAX: u32 = 30;
/// The pause between requests to join that go to members which the configuration does not lead to.
const JOIN_PAUSE: Duration = Duration::from_secs(1);

/// Exchanges identities with the peer of `link` until the cluster is founded and the peer knows it, again whenever
/// something has changed, and for as long as the peer is not connected.
///
/// A member that was away learns in this way which members were readmitted, added or removed. A process that runs in the peer's
/// place learns that it has an older copy of the peer's directory, or has founded a second cluster.
pub(crate) async fn keep_discovering(shared: Arc<Shared>, members: Arc<Members>, link: Arc<Link>) {
    let peer = link.peer;
    let mut changes = members.identity_changes();
    let (mut caller, mut warned) = (Caller::default(), None);
    loop {
        let done = members.is_settled();
        let sent = changes.borrow_and_update().clone();
        let met = caller
            .meet(&shared.places(peer), &shared, &members, peer)
            .await;
        let error = match &met {
            Met::Unreachable(reason) => Some(reason.clone()),
            _ => None,
        };
        let answered = error.is_none();
        members.learn(peer, met);
        // Before the cluster is founded, the reason is in the list of members that it waits for.
        if done && !link.is_connected() {
            if let Some(reason) = error.as_ref().filter(|_| warned != error) {
                tracing::warn!(%peer, "cannot connect: {reason}");
                warned.clone_from(&error);
            }
            // The member with the higher id does not dial, so this is its only attempt to reach the peer.
            if peer < shared.config.me {
                *link.dial_error.lock() = error;
            }
        }
        if done && answered {
            // The connection is not kept until something changes.
            caller = Caller::default();
            until_due(&members, &link, &mut changes, &sent).await;
        } else {
            let _ = timeout(members.pause(), changes.changed()).await;
        }
    }
}

/// Waits until the peer of `link`, which was `sent` this member's identity, needs another introduction.
async fn until_due(
    members: &Members,
    link: &Link,
    changes: &mut watch::Receiver<Identity>,
    sent: &Identity,
) {
    let known = concerning(link.peer, sent);
    loop {
        // The starts of other members change often, and are passed on only after the pause.
        let urgent = changes.wait_for(|now| concerning(link.peer, now) != known);
        if timeout(members.pause(), urgent).await.is_ok() {
            return;
        }
        let has_changed = *changes.borrow_and_update() != *sent;
        let is_missing = !link.is_connected() || !members.is_confirmed_by(link.peer);
        if has_changed || (is_missing && members.is_founded()) {
            return;
        }
        tokio::select! {
            _ = changes.changed() => {}
            () = link.interrupted.notified() => {}
        }
    }
}

/// `own` without the starts of the members other than itself and `peer`.
fn concerning(peer: NodeId, own: &Identity) -> Identity {
    let mut own = own.clone();
    if let Stage::Founded(roster) = &mut own.stage {
        for (id, entry) in &mut roster.seats {
            if ![own.member, peer].contains(id) {
                entry.start = Start::default();
            }
        }
    }
    own
}

/// Until this node is added, introduces it to the members that it finds only through the rosters of its peers.
///
/// The leader of collectors or of `quorate-etcd` adds only the nodes that have asked it, and may have moved or joined since this node was configured.
pub(crate) async fn ask_to_join(shared: Arc<Shared>, members: Arc<Members>) {
    let mut known: Option<Roster> = None;
    loop {
        sleep(JOIN_PAUSE).await;
        if !members.is_joining() {
            return;
        }
        let answered = members.peer_rosters();
        for theirs in answered.values() {
            let same_cluster = known.filter(|it| it.cluster_id == theirs.cluster_id);
            known = Some(same_cluster.map_or_else(|| theirs.clone(), |it| theirs.merged(&it)));
        }
        let mut calls = JoinSet::new();
        for (peer, _) in known.iter().flat_map(Roster::present) {
            if peer != shared.config.me && !answered.contains_key(&peer) {
                let places = shared.places_by(known.as_ref(), peer);
                calls.spawn_boxed(ask_member(shared.clone(), members.clone(), peer, places));
            }
        }
        while calls.join_next().await.is_some() {}
    }
}

/// Only an answer that admits this node counts, so a member that the operator has not listed cannot end it.
async fn ask_member(shared: Arc<Shared>, members: Arc<Members>, peer: NodeId, places: Vec<Place>) {
    let mut caller = Caller::default();
    let met = caller.meet(&places, &shared, &members, peer).await;
    let own = members.identity();
    if let Met::Member(theirs) = &met
        && let Stage::Founded(roster) = &theirs.identity.stage
        && roster.incarnation(own.member) == Some(own.incarnation)
    {
        members.learn(peer, met);
    }
}

/// Notifies a member of its removal, if it can be reached soon. Otherwise the member finds out when it starts again.
pub(crate) async fn notify_removed(shared: Arc<Shared>, members: Arc<Members>, peer: NodeId) {
    let (places, mut caller) = (shared.places(peer), Caller::default());
    for _ in 0..REMOVAL_NOTICES_MAX {
        if let Met::Member(_) = caller.meet(&places, &shared, &members, peer).await {
            return;
        }
        sleep(members.pause()).await;
    }
}

/// Introduces this member to one peer, and keeps the connection on which that has answered.
#[derive(Default)]
struct Caller(Option<(Place, PeerClient<Channel>)>);

impl Caller {
    /// Tries the `places` in turn. If the peer answers at none, the result has the reason for each.
    async fn meet(
        &mut self,
        places: &[Place],
        shared: &Shared,
        members: &Members,
        peer: NodeId,
    ) -> Met {
        let mut failures = Vec::new();
        for place in places.iter().filter(|it| !it.address.is_empty()) {
            let mut client = match self.0.take_if(|(kept, _)| kept == place) {
                Some((_, client)) => client,
                None => match Way::new(place, shared.tls.as_ref()) {
                    Ok(way) => PeerClient::new(way.connect_lazy()),
                    Err(error) => {
                        failures.push((&place.address, error.to_string()));
                        continue;
                    }
                },
            };
            let met = exchange_identities(shared, members, &mut client, peer).await;
            let Met::Unreachable(reason) = met else {
                self.0 = Some((place.clone(), client));
                return met;
            };
            failures.push((&place.address, reason));
        }
        match &failures[..] {
            [] => Met::Unreachable("the configuration has no address for it".to_owned()),
            [(_, reason)] => Met::Unreachable(reason.clone()),
            all => {
                let reasons = all.iter().map(|(address, it)| format!("{address}: {it}"));
                Met::Unreachable(Vec::from_iter(reasons).join("; "))
            }
        }
    }
}

/// Sends this member's identity to `peer`, and returns the answer.
pub(crate) async fn introduce(
    members: &Members,
    client: &mut PeerClient<Channel>,
    peer: NodeId,
) -> Result<proto::Introduction, Status> {
    let note = |status: &Status| note_refusal(members, peer, status);
    let checked = check_callee(client, &members.identity(), &members.introduction(peer)).await;
    checked.inspect_err(note)?;
    let answer = client.meet(members.introduction(peer)).await;
    Ok(answer.inspect_err(note)?.into_inner())
}

async fn exchange_identities(
    shared: &Shared,
    members: &Members,
    client: &mut PeerClient<Channel>,
    peer: NodeId,
) -> Met {
    let answer = match timeout(ANSWER_TIMEOUT, introduce(members, client, peer)).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(status)) => {
            return match status.code() {
                _ if let Some(reason) = quorate_tls::reason(&status) => Met::Unreachable(reason),
                Code::Unimplemented => Met::Unreachable(NO_PEER_SERVICE.to_owned()),
                Code::AlreadyExists => Met::KnowsOriginal,
                Code::Unavailable => Met::Unreachable("it cannot be reached".to_owned()),
                _ => Met::Unreachable(format!("it refuses: {}", status.message())),
            };
        }
        Err(_) => return Met::Unreachable("it does not answer".to_owned()),
    };
    match introduced(shared, answer) {
        Ok(theirs) if theirs.identity.member == peer => check_answer(shared, members, theirs).await,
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
    let theirs = Introduced::try_from(introduction)?;
    let hello = Hello {
        cluster: theirs.identity.cluster.clone(),
        from: theirs.identity.member,
        to,
        versions: PROTOCOL_VERSIONS,
        incarnation: theirs.identity.incarnation,
        cluster_id: None,
        start: Start::default(),
        highest_start: 0,
        protocols,
    };
    let fits = shared.check_names(&hello);
    fits.map_err(|refusal| Status::failed_precondition(refusal.to_string()))?;
    Ok(theirs)
}
