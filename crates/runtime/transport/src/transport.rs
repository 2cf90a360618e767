//! The transport's handle, and the dispatch of incoming messages.

use crate::config::{Limits, PeerConfig, PeerTls, Place};
use crate::frame::{Frame, Hello, Refusal};
use crate::identity::{Identity, Incarnation, Joiner, Roster, RosterEntry};
use crate::link::{
    DELAYED, Link, Links, PeerStats, SLOW_LINK, Traffic, busy_notice, payload_bytes,
};
use crate::members::{Members, Membership, MembershipStatus, ReadmitError};
use crate::observe::ObserverService;
use crate::pieces::Pieces;
use crate::places::Directions;
use crate::proto::peer_client::PeerClient;
use crate::restore::RestoreSource;
use crate::versions::{Announced, PROTOCOL_VERSIONS};
use crate::{Malformed, dial, discovery, proto, serve};
use bytes::Bytes;
use quorate_handoff::Connection;
use quorate_machine::{GroupId, NodeId};
use quorate_process::task::Tasks;
use quorate_tls::{CertificateDer, HandshakeError, check_name};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

/// The receiver of one group's messages.
pub trait Inbound: Send + Sync + 'static {
    /// A message arrived from `from`. Called on the connection's task: it must not block.
    ///
    /// A message that does not parse is counted and logged as the fault of `from`, and dropped.
    fn receive(&self, from: NodeId, payload: Bytes) -> Result<(), Malformed>;
}

/// This node's connections to its peers. Cheap to clone; the clones are one transport.
#[derive(Clone)]
pub struct Transport(pub(crate) Arc<Shared>);

type Groups = HashMap<GroupId, Arc<dyn Inbound>>;

pub(crate) struct Shared {
    pub(crate) config: PeerConfig,
    /// `None` for plain text.
    pub(crate) tls: Option<PeerTls>,
    links: Arc<Links>,
    pub(crate) members: Arc<Members>,
    /// The source of the state sent to a member being restored.
    pub(crate) memory: OnceLock<Box<dyn RestoreSource>>,
    /// Copied if a group comes or goes while a reader has it, so that a reader locks once a frame.
    groups: RwLock<Arc<Groups>>,
    /// The groups that allow observers.
    pub(crate) observers: parking_lot::Mutex<BTreeMap<GroupId, Arc<dyn ObserverService>>>,
    pub(crate) directions: parking_lot::Mutex<Directions>,
    dialers: Mutex<Dialers>,
    pub(crate) tasks: Tasks,
    announced: Announced,
    /// See [`Transport::drop_messages_from`].
    is_cut: OnceLock<Box<dyn Fn(NodeId) -> bool + Send + Sync>>,
    stopped: AtomicBool,
    /// See [`Transport::refuse_exchanges`].
    pub(crate) refuses_exchanges: AtomicBool,
}

/// The tasks that make connections.
#[derive(Default)]
struct Dialers {
    common: Vec<AbortHandle>,
    peers: BTreeMap<NodeId, Vec<AbortHandle>>,
}

impl Drop for Dialers {
    fn drop(&mut self) {
        let peers = self.peers.values().flatten();
        self.common.iter().chain(peers).for_each(AbortHandle::abort);
    }
}

impl Transport {
    /// A transport without connections: [`Transport::dial`] makes some, [`Transport::service`] accepts the others. It
    /// exchanges packets with the data directories that belong to its cluster, once that is founded. With `tls` it speaks
    /// to them by TLS only.
    ///
    /// Blocks on the disk if it founds a cluster of one.
    pub fn of_member(config: PeerConfig, membership: Membership, tls: Option<PeerTls>) -> Self {
        let links = Arc::<Links>::default();
        for peer in config.peers.keys().filter(|peer| **peer != config.me) {
            links.make(*peer, config.limits);
        }
        let listed = config.peers.keys().copied().collect();
        let members = Arc::new(Members::new(membership, listed, links.clone()));
        let shared = Shared {
            config,
            tls,
            links,
            members,
            memory: OnceLock::new(),
            groups: RwLock::default(),
            observers: Default::default(),
            directions: Default::default(),
            dialers: Mutex::default(),
            tasks: Tasks::default(),
            announced: Announced::default(),
            is_cut: OnceLock::new(),
            stopped: AtomicBool::new(false),
            refuses_exchanges: AtomicBool::new(false),
        };
        // A member that repairs its log dials nobody, but must answer the peers that only its roster names.
        for peer in shared.peers() {
            shared.links.make(peer, shared.config.limits);
        }
        Transport(Arc::new(shared))
    }

    pub fn me(&self) -> NodeId {
        self.0.config.me
    }

    /// The owner of this transport's lasting tasks. A node adds its own.
    #[doc(hidden)]
    pub fn tasks(&self) -> &Tasks {
        &self.0.tasks
    }

    /// Bounds on messages and queues.
    pub fn limits(&self) -> Limits {
        self.0.config.limits
    }

    /// Hands the messages of `group` to `inbound` from now on.
    pub fn register(&self, group: GroupId, inbound: Arc<dyn Inbound>) {
        self.0.change_groups(|groups| {
            groups.insert(group, inbound);
        });
    }

    /// Whether `group` has a receiver.
    #[doc(hidden)]
    pub fn is_registered(&self, group: GroupId) -> bool {
        let groups = self.0.groups.read().unwrap_or_else(PoisonError::into_inner);
        groups.contains_key(&group)
    }

    /// Hands the requests of the observers of `group` to `service` from now on.
    #[doc(hidden)]
    pub fn serve_observers(&self, group: GroupId, service: Arc<dyn ObserverService>) {
        let mut observers = self.0.observers.lock();
        // The service holds this transport, so one that is added after the shutdown would never be dropped.
        if !self.0.stopped.load(Ordering::SeqCst) {
            observers.insert(group, service);
        }
    }

    /// Drops the messages of `group` from now on, and refuses its observers.
    pub fn unregister(&self, group: GroupId) {
        self.0.observers.lock().remove(&group);
        self.0.change_groups(|groups| {
            groups.remove(&group);
        });
    }

    /// For tests: drops the incoming messages of every peer for which `is_cut` returns true at that moment, and reports
    /// that peer as disconnected. Only the first call has an effect.
    #[doc(hidden)]
    pub fn drop_messages_from(&self, is_cut: impl Fn(NodeId) -> bool + Send + Sync + 'static) {
        let _ = self.0.is_cut.set(Box::new(is_cut));
    }

    /// Queues a message for the group's part on node `to`. Never waits: a message that cannot be queued is dropped and
    /// counted. A message to a node that is not currently a peer is dropped.
    pub fn send(&self, to: NodeId, group: GroupId, payload: Bytes) {
        match self.0.links.get(to) {
            Some(link) => link.send(group, payload),
            None => tracing::debug!(%to, %group, "a message to a node that is not a peer, dropped"),
        }
    }

    /// Notifies `to` that messages for it wait for this node's slow disk.
    pub fn notify_delay(&self, to: NodeId) {
        self.send(to, DELAYED, Bytes::new());
    }

    /// Notifies `to` that messages for it wait for a long step of the machine of `group`. For the next second it counts
    /// this node among the [slow links](Transport::slow_links) of that group.
    #[doc(hidden)]
    pub fn notify_busy(&self, to: NodeId, group: GroupId) {
        self.send(to, DELAYED, busy_notice(group));
    }

    /// The peers that have sent a delay notice within the last `valid`.
    pub fn delayed(&self, valid: Duration) -> Vec<NodeId> {
        let links = self.0.links.all();
        let delayed = links.iter().filter(|link| link.is_delayed(valid));
        delayed.map(|link| link.peer).collect()
    }

    /// The peers to or from which a long message is on its way, and has made progress within the last second. Other
    /// messages wait behind it. The list includes the peers that have reported a long step of `group`, or of any for `None`.
    pub fn slow_links(&self, group: Option<GroupId>) -> Vec<NodeId> {
        let (links, now) = (self.0.links.all(), Instant::now());
        let slow = links.iter().filter(|link| link.is_slow(group, now));
        slow.map(|link| link.peer).collect()
    }

    /// The gRPC service at which peers with lower ids connect; add it to a [`server`](crate::server).
    pub fn service(
        &self,
    ) -> impl Service<
        http::Request<Body>,
        Response = http::Response<Body>,
        Error = Infallible,
        Future: Send + 'static,
    > + NamedService
    + Clone
    + Send
    + Sync
    + use<> {
        serve::service(self.0.clone())
    }

    /// Connects to the peers with higher ids, and connects again whenever a connection is lost, until
    /// [`Transport::shutdown`]. Must be called within a tokio runtime; a second call changes nothing.
    pub fn dial(&self) {
        self.0.follow();
        let members = self.0.members.clone();
        let mut dialers = self.0.dialers();
        if !dialers.common.is_empty() || self.0.stopped.load(Ordering::SeqCst) {
            return;
        }
        let running = self.0.tasks.spawn("membership", members.clone().run());
        dialers.common.push(running);
        if members.is_joining() {
            let asking = discovery::ask_to_join(self.0.clone(), members.clone());
            let asking = self.0.tasks.spawn("requests to join", asking);
            dialers.common.push(asking);
        }
        let shared = Arc::downgrade(&self.0);
        let following = self.0.tasks.spawn("roster following", async move {
            let mut changes = members.identity_changes();
            while changes.changed().await.is_ok()
                && let Some(shared) = shared.upgrade()
            {
                shared.follow();
            }
        });
        dialers.common.push(following);
    }

    /// The members of the cluster, those included that have left. `None` before it is founded.
    pub fn roster(&self) -> Option<Roster> {
        self.0.members.roster()
    }

    /// The cluster's unique id, without the cost of copying the roster. `None` before the cluster is founded.
    pub fn cluster_id(&self) -> Option<u64> {
        self.0.members.cluster_id()
    }

    /// The nodes that have recently asked this one to add them to the cluster.
    pub fn joiners(&self) -> Vec<Joiner> {
        self.0.members.joiners()
    }

    /// Applies the membership that a replicated log has decided. It is in effect when this returns, without waiting for
    /// the disk: call it for each change in the order of the log, and for the last one after a start.
    pub fn decide(&self, entries: BTreeMap<NodeId, RosterEntry>) {
        self.0.members.decide(entries);
    }

    /// A watch of whether this member takes part in its cluster.
    pub fn membership_status(&self) -> watch::Receiver<MembershipStatus> {
        self.0.members.membership_status()
    }

    /// The other members that are not known to speak protocol `version`: they run an older release, or have not
    /// connected since this node started. Anything that needs `version` must be held back until the list is empty.
    pub fn members_below(&self, version: u32) -> Vec<NodeId> {
        self.0.announced.below(version, self.0.peers())
    }

    /// Announces that this member runs `group` by the consensus protocol `name`. From now on, peers that announce
    /// another protocol for that group are refused.
    pub fn announce_protocol(&self, group: GroupId, name: &str) {
        self.0.members.protocols.lock().insert(group, name);
    }

    /// Takes back [`Transport::announce_protocol`], for a group that was removed.
    #[doc(hidden)]
    pub fn withdraw_protocol(&self, group: GroupId) {
        self.0.members.protocols.lock().remove(group);
    }

    /// Founds the cluster without `members`, which then count as members that have lost their data directories.
    /// Changes nothing once the cluster is founded.
    pub fn found_without(&self, members: impl IntoIterator<Item = NodeId>) {
        self.0.members.found_without(members.into_iter().collect());
    }

    /// Proposes a cluster of all listed members, as [`Transport::found_without`] does for `without`. The other members follow.
    /// Changes nothing if this member has accepted a roster already. Blocks on the disk.
    ///
    /// # Errors
    ///
    /// The reason why this member cannot propose it now. The call then has no effect, now or later.
    pub fn init(&self, without: &BTreeSet<NodeId>) -> Result<(), MembershipStatus> {
        self.0.members.init(without)
    }

    /// Whether this member would [await](Membership::awaits_init) [`Transport::init`] if its data directory were new.
    pub fn needs_init(&self) -> bool {
        self.0.members.init_reason.is_some()
    }

    /// Whether this member [awaits](Membership::awaits_init) the founding of its cluster. Its volume may then be missing, so its
    /// state must not be served. Cheap.
    pub fn awaits_init(&self) -> bool {
        self.0.members.awaits_init()
    }

    /// Whether the groups must not fire their timers. A member that lists only itself would elect itself before its cluster exists.
    #[inline]
    pub fn holds_timers(&self) -> bool {
        self.0.config.peers.len() <= 1 && self.awaits_init()
    }

    /// The identity stored in the member's data directory.
    pub fn identity(&self) -> Identity {
        self.0.members.identity()
    }

    /// Sets the handler that answers members that have lost their data directories. Only the first call has an effect.
    pub fn remember(&self, memory: impl RestoreSource) {
        // A second one is the caller's mistake and changes nothing.
        let _ = self.0.memory.set(Box::new(memory));
    }

    /// The address of `member`, including what other members have reported. The roster takes that over only after
    /// [`Transport::dial`].
    #[doc(hidden)]
    pub fn latest_address(&self, member: NodeId) -> Option<crate::Address> {
        self.0.members.latest_address(member)
    }

    /// Sets whether the [service](Transport::service) refuses the streams of messages, while it answers all other requests.
    pub fn refuse_exchanges(&self, refuses: bool) {
        self.0.refuses_exchanges.store(refuses, Ordering::SeqCst);
    }

    /// Lets the data directory `incarnation` act as the peer `member` from now on, or none. Connections of another one
    /// end, and it is refused. Durable when it returns; blocks on the disk.
    ///
    /// # Errors
    ///
    /// See [`ReadmitError`].
    pub fn set_incarnation(
        &self,
        member: NodeId,
        incarnation: Option<Incarnation>,
    ) -> Result<(), ReadmitError> {
        self.0.members.set_incarnation(member, incarnation)
    }

    /// Waits until the identity is no longer written: after [`Transport::shutdown`], before the data directory is
    /// opened again. Blocks on the disk.
    pub fn release_identity(&self) {
        self.0.members.close();
    }

    /// Ends all connections and makes no more. Queued messages are lost.
    pub fn shutdown(&self) {
        self.0.stopped.store(true, Ordering::SeqCst);
        *self.0.dialers() = Dialers::default();
        for link in self.0.links.all() {
            link.close();
        }
        self.0.change_groups(Groups::clear);
        self.0.observers.lock().clear();
    }

    /// The counters of every peer.
    pub fn stats(&self) -> BTreeMap<NodeId, PeerStats> {
        let links = self.0.links.all();
        let stats = links.iter().map(|link| {
            let mut stats = link.stats();
            stats.connected &= !self.0.is_cut(link.peer);
            (link.peer, stats)
        });
        stats.collect()
    }

    /// The bytes that were exchanged with each peer.
    pub fn traffic(&self) -> BTreeMap<NodeId, Traffic> {
        let links = self.0.links.all().into_iter();
        links.map(|link| (link.peer, link.traffic())).collect()
    }

    /// Reaches `peer` at `address` from the next connection on, whatever the configuration and the peer itself say. With TLS,
    /// the peer's certificate must name the host of `address`. A restart forgets this.
    pub fn redirect(&self, peer: NodeId, address: &str) {
        let mut directions = self.0.directions.lock();
        directions.redirected.insert(peer, Place::at(address));
    }

    /// Also dials `peer` at `address`, whose host its certificate may name. Without a `peer`, a node at that address may report
    /// that it has become a member, like one that the configuration lists. A restart forgets this.
    #[doc(hidden)]
    pub fn suggest_address(&self, peer: Option<NodeId>, address: &str) {
        let mut directions = self.0.directions.lock();
        directions.suggested.push((peer, Place::at(address)));
    }

    /// Why the latest attempt to reach `peer` has failed; `None` if it is connected.
    #[doc(hidden)]
    pub fn dial_error(&self, peer: NodeId) -> Option<String> {
        let link = self.0.link(peer).filter(|link| !link.is_connected())?;
        link.dial_error.lock().clone()
    }

    /// Stores that the operator wants this cluster, for example because it receives a backup. The cluster then ignores the
    /// calls of an earlier one.
    #[doc(hidden)]
    pub fn note_restore(&self) {
        self.0.members.note_restore();
    }

    /// Like [`Transport::note_restore`], and returns whether the calls are ignored from now on. Blocks on the disk.
    #[doc(hidden)]
    pub fn accept_cluster(&self) -> bool {
        self.note_restore();
        self.0.members.advance();
        self.rival().is_none()
    }

    /// The member of another cluster because of which this member must refuse its clients. Either this cluster was founded
    /// without that member of an earlier one, or the cluster was recovered and this member may have a directory from before that. Cheap.
    #[doc(hidden)]
    pub fn rival(&self) -> Option<NodeId> {
        self.0.members.rival()
    }

    /// Whether this member may answer from its own state: it belongs to a founded cluster, and has no [rival](Transport::rival).
    #[doc(hidden)]
    pub fn may_serve(&self) -> bool {
        self.rival().is_none() && *self.membership_status().borrow() == MembershipStatus::Founded
    }

    /// Like [`Transport::may_serve`], but first waits while the member has yet to found or join its cluster.
    #[doc(hidden)]
    pub async fn wait_to_serve(&self) -> bool {
        let mut status = self.membership_status();
        while self.rival().is_none() {
            match *status.borrow_and_update() {
                MembershipStatus::Founded => return true,
                MembershipStatus::Refused(_) => return false,
                MembershipStatus::Waiting(_) | MembershipStatus::Joining(_) => {}
            }
            // An error is impossible while `self` has the sender.
            let _ = status.changed().await;
        }
        false
    }

    /// Reports that `member` was the [rival](Transport::rival) when this member stopped. Blocks on the disk.
    #[doc(hidden)]
    pub fn note_rival(&self, member: NodeId) {
        self.0.members.note_rival(member);
        self.0.members.advance();
    }

    /// Reports a call of `member` from an earlier cluster that the transport cannot see. It becomes the
    /// [rival](Transport::rival) if this member has founded a cluster alone, which the operator has not accepted.
    #[doc(hidden)]
    pub fn note_earlier_cluster(&self, member: NodeId) {
        if self.identity().may_be_second_cluster() {
            self.0.members.note_rival(member);
        }
    }

    /// Sends this member's roster to `peer` at the other end of `channel`, which then connects to the addresses in it.
    ///
    /// # Errors
    ///
    /// If the peer cannot be reached, or refuses this member.
    #[doc(hidden)]
    pub async fn introduce(&self, peer: NodeId, channel: Channel) -> Result<(), Status> {
        discovery::introduce(&self.0.members, &mut PeerClient::new(channel), peer).await?;
        Ok(())
    }

    /// Reports that the member has written records. It then raises its [`Start`](crate::Start), so that its peers refuse a
    /// copy of its directory without these records. That costs every member a write of its identity.
    #[doc(hidden)]
    pub fn note_writes(&self) {
        self.0.members.note_writes();
    }
}

impl Shared {
    pub(crate) fn link(&self, peer: NodeId) -> Option<Arc<Link>> {
        self.links.get(peer)
    }

    fn is_cut(&self, peer: NodeId) -> bool {
        self.is_cut.get().is_some_and(|is_cut| is_cut(peer))
    }

    /// The others that this node is to be connected to.
    fn peers(&self) -> BTreeSet<NodeId> {
        let roster = self.members.roster();
        let mut peers: BTreeSet<NodeId> = match roster {
            Some(roster) => roster.present().map(|(member, _)| member).collect(),
            None => self.config.peers.keys().copied().collect(),
        };
        peers.remove(&self.config.me);
        peers
    }

    /// Connects to all peers that there are by now, and gives up those who have left.
    fn follow(self: &Arc<Self>) {
        let peers = self.peers();
        let mut dialers = self.dialers();
        if self.stopped.load(Ordering::SeqCst) {
            return;
        }
        let left: Vec<NodeId> = dialers.peers.keys().copied().collect();
        for peer in left.into_iter().filter(|peer| !peers.contains(peer)) {
            let tasks = dialers.peers.remove(&peer);
            tasks.iter().flatten().for_each(AbortHandle::abort);
            let notice = discovery::notify_removed(self.clone(), self.members.clone(), peer);
            dialers
                .common
                .push(self.tasks.spawn("notice of removal", notice));
        }
        self.links.keep(|peer| peers.contains(&peer));
        for peer in peers {
            let link = self.links.make(peer, self.config.limits);
            dialers
                .peers
                .entry(peer)
                .or_insert_with(|| self.keep_up(link));
        }
    }

    /// The tasks that keep the connection to a peer.
    fn keep_up(self: &Arc<Self>, link: Arc<Link>) -> Vec<AbortHandle> {
        let mut tasks = Vec::new();
        if link.peer > self.config.me {
            let connected = dial::keep_connected(self.clone(), link.clone());
            tasks.push(self.tasks.spawn("dialing", connected));
        }
        let discovering = discovery::keep_discovering(self.clone(), self.members.clone(), link);
        tasks.push(self.tasks.spawn("peer discovery", discovering));
        tasks
    }

    /// The places at which `peer` may be reached, the most likely one first. There is at least one.
    pub(crate) fn places(&self, peer: NodeId) -> Vec<Place> {
        let mut places = self.named_places(peer);
        places.retain(|place| !place.address.is_empty());
        if places.is_empty() {
            places.push(Place::default());
        }
        places
    }

    /// The places whose names the certificate of `peer` may have. An accepted copy has forgotten the addresses of some.
    pub(crate) fn named_places(&self, peer: NodeId) -> Vec<Place> {
        let roster = self.members.roster();
        self.places_by(roster.as_ref(), peer)
    }

    /// Like [`Shared::named_places`], with `roster` in place of this node's own.
    pub(crate) fn places_by(&self, roster: Option<&Roster>, peer: NodeId) -> Vec<Place> {
        let is_listed = self.config.peers.contains_key(&peer);
        let listed = is_listed.then(|| Place::listed(&self.config, self.tls.as_ref(), peer));
        self.directions.lock().places(peer, listed, roster)
    }

    /// This node's handshake for `peer`.
    pub(crate) fn hello(&self, peer: NodeId) -> Hello {
        let identity = self.members.identity();
        let roster = identity.stage.roster();
        Hello {
            cluster: self.config.cluster.clone(),
            from: self.config.me,
            to: peer,
            versions: PROTOCOL_VERSIONS,
            protocols: self.members.protocols.lock().clone(),
            incarnation: identity.incarnation,
            start: identity.start(),
            highest_start: roster.map_or(0, Roster::highest_start),
            cluster_id: roster.map(|it| it.cluster_id),
        }
    }

    /// Whether `theirs` comes from a node that this one calls by the same names.
    pub(crate) fn check_names(&self, theirs: &Hello) -> Result<(), Refusal> {
        theirs.check(&self.hello(theirs.from))
    }

    /// Whether `peer` is one.
    pub(crate) fn check_known(&self, peer: NodeId) -> Result<(), Refusal> {
        let me = self.config.me;
        match self.link(peer) {
            Some(_) => Ok(()),
            None => Err(Refusal::Stranger { peer, me }),
        }
    }

    /// Whether the certificate of `peer` has the name of one of its `places`.
    pub(crate) fn check_certificate(
        &self,
        peer: NodeId,
        places: &[Place],
        certificates: Option<&[CertificateDer<'_>]>,
    ) -> Result<(), Refusal> {
        if self.tls.is_none() {
            return Ok(());
        }
        // The peer's own comes first, then those of intermediate CAs.
        let own = certificates.and_then(<[_]>::first);
        let checks = own
            .into_iter()
            .flat_map(|own| places.iter().map(move |place| check_name(own, &place.name)));
        let checked = checks.reduce(|first, next| next.or(first));
        let checked = checked.unwrap_or(Err(HandshakeError::NoCertificate));
        checked.map_err(|reason| Refusal::Certificate { peer, reason })
    }

    /// Whether the peer's data directory belongs to the cluster, as far as this node knows. The versions of an
    /// admitted peer are remembered.
    pub(crate) fn admit(&self, theirs: &Hello) -> Result<(), Refusal> {
        self.members.admit(theirs)?;
        self.announced.record(theirs.from, &theirs.versions);
        Ok(())
    }

    /// Hands on what `link`'s peer sends on `connection`, until it ends or another replaces it; returns
    /// why, if it was an error.
    pub(crate) async fn read(
        &self,
        link: &Link,
        connection: Connection,
        mut frames: Streaming<proto::Frame>,
        pieces: Pieces,
    ) -> Result<(), Status> {
        loop {
            let mut in_pieces = false;
            let frame = pieces.next_frame(&mut frames, || {
                in_pieces = true;
                let is_due = link.pace.lock().piece(Instant::now());
                if is_due {
                    link.send(DELAYED, SLOW_LINK);
                }
            });
            match frame.await {
                Ok(Some(frame)) => {
                    if in_pieces {
                        link.pace.lock().complete(Instant::now());
                    }
                    if !link.receive(connection, || self.deliver(link, frame)) {
                        return Ok(());
                    }
                }
                Ok(None) => return Ok(()),
                Err(status) => {
                    // The codes with which tonic reports a frame that does not parse or is too
                    // long; where the next frame begins is then unknown.
                    if matches!(status.code(), Code::Internal | Code::OutOfRange) {
                        malformed(link, status.message());
                    }
                    return Err(status);
                }
            }
        }
    }

    fn deliver(&self, link: &Link, frame: proto::Frame) {
        if self.is_cut(link.peer) {
            return;
        }
        let packets = match Frame::try_from(frame) {
            Ok(Frame::Packets(packets)) => packets,
            Ok(Frame::Hello(_)) => return malformed(link, "a second hello"),
            Err(error) => return malformed(link, error),
        };
        let count = packets.len() as u64;
        link.counters.received.fetch_add(count, Ordering::Relaxed);
        (link.counters.received_bytes).fetch_add(payload_bytes(&packets), Ordering::Relaxed);
        let groups = self
            .groups
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        for packet in packets {
            if packet.payload.len() > self.config.limits.message_bytes {
                malformed(link, format_args!("{} bytes", packet.payload.len()));
                continue;
            }
            let group = GroupId(packet.group);
            let Some(inbound) = groups.get(&group) else {
                if group == DELAYED {
                    link.delay(&packet.payload);
                    continue;
                }
                let unknown = &link.counters.unknown_group;
                unknown.fetch_add(1, Ordering::Relaxed);
                link.complain(|| {
                    format!("a message for {group}, which does not run here, dropped")
                });
                continue;
            };
            if let Err(error) = inbound.receive(link.peer, packet.payload) {
                malformed(link, format_args!("{group}: {error}"));
            }
        }
    }

    fn dialers(&self) -> std::sync::MutexGuard<'_, Dialers> {
        self.dialers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change_groups(&self, change: impl FnOnce(&mut Groups)) {
        let mut groups = self.groups.write().unwrap_or_else(PoisonError::into_inner);
        change(Arc::make_mut(&mut groups));
    }
}

/// Counts and logs something of the peer that does not parse.
fn malformed(link: &Link, what: impl std::fmt::Display) {
    link.counters.malformed.fetch_add(1, Ordering::Relaxed);
    link.complain(|| format!("malformed, dropped: {what}"));
}
