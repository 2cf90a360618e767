//! The membership state of a running member, which decides the peers that it exchanges packets with.

use crate::call_back::separate;
use crate::founding::{FoundingError, Introduced, Met, Missing, Next, View, list};
use crate::frame::{Hello, Refusal};
use crate::identity::{Address, Identity, Incarnation, Joiner, Roster, RosterEntry, Stage};
use crate::link::Links;
use crate::proto;
use crate::protocols::Protocols;
use crate::starts::Start;
use crate::versions::check_not_too_old;
use parking_lot::Mutex;
use quorate_machine::NodeId;
use quorate_process::task;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tonic::Status;

/// How often a member that waits for others introduces itself: a first start takes no noticeable time.
const DISCOVER_EVERY: Duration = Duration::from_millis(75);
/// How often a member does that in a cluster that is already at work.
const DISCOVER_WHILE_RUNNING_EVERY: Duration = Duration::from_secs(1);

/// How often a member tries again to write its identity while its disk is full.
const FULL_DISK_RETRY: Duration = Duration::from_secs(1);

/// How long a node that asks to become a member is remembered: it asks again every [`DISCOVER_EVERY`].
const JOINER_AGE_MAX: Duration = Duration::from_secs(10);
/// How many such nodes are remembered.
const JOINERS_MAX: usize = 16;

const EARLIER_CLUSTER: &str =
    "it belongs to an earlier cluster that expects this member with another data directory";

const LATER_CLUSTER: &str = "it belongs to a recovered copy of the cluster, so this member's data directory may be outdated";

/// A copy calls every second, and is logged only at this interval.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// Writes an identity to the disk, and returns once it is durable. It may block.
pub type Keep = Box<dyn Fn(&Identity) -> io::Result<()> + Send + Sync>;

/// The settings that a transport needs to act as a member of a cluster.
pub struct Membership {
    /// The identity stored in the member's data directory.
    pub identity: Identity,
    /// Makes a changed identity durable, before any other member learns of it.
    pub keep: Keep,
    /// The member's addresses.
    pub address: Address,
    /// Whether a member with a new data directory waits to be added to a cluster that exists. If not, it founds one with the
    /// others in its configuration.
    pub joins: bool,
    /// If this is set, a new data directory founds a cluster only at [`Transport::init`](crate::Transport::init) of any
    /// member. Until then, the status has this text as a reason.
    pub awaits_init: Option<String>,
}

/// Whether a member takes part in its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipStatus {
    /// The cluster is not founded, because of these members. Until then the member takes no part. A member returns
    /// to this status while it has the finding `second_cluster`.
    Waiting(Vec<Missing>),
    /// The member is to join a cluster that exists, which has not added it yet. If no member of that cluster can be
    /// reached, the list has the reasons.
    Joining(Vec<Missing>),
    /// The cluster is founded and the member belongs to it.
    Founded,
    /// The member cannot take part with its data directory. This is final until it is started again.
    Refused(FoundingError),
}

impl fmt::Display for MembershipStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (state, missing) = match self {
            MembershipStatus::Waiting(missing) => ("the cluster is not founded yet", missing),
            MembershipStatus::Joining(missing) if missing.is_empty() => {
                return f.write_str("the cluster has not added this member yet");
            }
            MembershipStatus::Joining(missing) => {
                ("no member of the cluster is known yet", missing)
            }
            MembershipStatus::Founded => return f.write_str("the cluster is founded"),
            MembershipStatus::Refused(error) => return error.fmt(f),
        };
        let missing: Vec<_> = missing.iter().map(ToString::to_string).collect();
        write!(f, "{state}: waiting for {}", missing.join(", "))
    }
}

/// Why a member was not excluded or readmitted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReadmitError {
    /// The cluster has not been founded.
    #[error("the cluster is not founded yet")]
    NotFounded,
    /// There is no such member, or it is this one.
    #[error("member {} is not a peer of this member", .0.0)]
    NoPeer(NodeId),
    /// The change could not be written.
    #[error("cannot write the identity: {0}")]
    NotDurable(String),
}

pub(crate) struct Members {
    listed: BTreeSet<NodeId>,
    without: Mutex<BTreeSet<NodeId>>,
    /// See [`Membership::awaits_init`].
    pub(crate) init_reason: Option<String>,
    /// Whether there is such a reason, and the cluster is not founded yet.
    awaits_init: AtomicBool,
    keep: Keep,
    address: Address,
    /// Until it has.
    joins: AtomicBool,
    /// The member of another cluster because of which this member refuses its clients.
    rival: Mutex<Option<NodeId>>,
    /// Whether the operator wants this cluster in place of any earlier one. The start number stores that.
    is_wanted: AtomicBool,
    /// The time of the latest warning about a caller.
    warned: Mutex<Option<Instant>>,
    /// Whether the member has written records since it last raised its start.
    has_written: AtomicBool,
    links: Arc<Links>,
    pub(crate) protocols: Mutex<Protocols>,
    met: Mutex<BTreeMap<NodeId, Met>>,
    /// The roster entries according to the replicated log. They take effect at once, and are written with the identity later.
    decided: Mutex<BTreeMap<NodeId, RosterEntry>>,
    /// Each with the time of its latest request.
    joiners: Mutex<BTreeMap<NodeId, (Joiner, Instant)>>,
    /// Something was learned since the last [`Members::advance`].
    news: Notify,
    /// Whether the last [`Members::advance`] has ended at a full disk.
    waits_for_space: AtomicBool,
    /// Held while the identity changes. True once it must not change any more.
    closed: Mutex<bool>,
    identity: watch::Sender<Identity>,
    status: watch::Sender<MembershipStatus>,
}

impl Members {
    /// `listed` are the members in the configuration.
    pub(crate) fn new(
        membership: Membership,
        mut listed: BTreeSet<NodeId>,
        links: Arc<Links>,
    ) -> Self {
        listed.insert(membership.identity.member);
        let is_founded = matches!(membership.identity.stage, Stage::Founded(_));
        let members = Members {
            listed,
            without: Mutex::default(),
            awaits_init: (membership.awaits_init.is_some() && !is_founded).into(),
            init_reason: membership.awaits_init,
            keep: membership.keep,
            address: membership.address,
            joins: membership.joins.into(),
            rival: Mutex::default(),
            is_wanted: AtomicBool::new(false),
            warned: Mutex::default(),
            has_written: AtomicBool::new(false),
            links,
            protocols: Mutex::default(),
            met: Mutex::default(),
            decided: Mutex::default(),
            joiners: Mutex::default(),
            news: Notify::new(),
            waits_for_space: AtomicBool::new(false),
            closed: Mutex::default(),
            identity: watch::Sender::new(membership.identity),
            status: watch::Sender::new(MembershipStatus::Waiting(Vec::new())),
        };
        // A cluster of one needs no peer to be founded.
        members.advance();
        members
    }

    /// This member's identity, with all that it knows of the others.
    pub(crate) fn identity(&self) -> Identity {
        let mut identity = self.identity.borrow().clone();
        if let Stage::Founded(roster) = &identity.stage {
            let roster = roster.clone().with_decided(&self.decided.lock());
            identity.stage = Stage::Founded(roster.keeping_start_of(&identity));
        }
        identity
    }

    /// The cluster's roster; `None` before the cluster is founded.
    pub(crate) fn roster(&self) -> Option<Roster> {
        match self.identity().stage {
            Stage::Founded(roster) => Some(roster),
            _ => None,
        }
    }

    /// See [`Transport::latest_address`](crate::Transport::latest_address).
    pub(crate) fn latest_address(&self, member: NodeId) -> Option<Address> {
        let mut roster = self.roster()?;
        let met = self.met.lock();
        for met in met.values() {
            if let Met::Member(peer) = met
                && let Stage::Founded(theirs) = &peer.identity.stage
                && theirs.cluster_id == roster.cluster_id
            {
                roster = roster.merged(theirs);
            }
        }
        // A member that restarts during a repair can move without raising its start.
        if let Some(Met::Member(peer)) = met.get(&member)
            && let Stage::Founded(theirs) = &peer.identity.stage
            && theirs.cluster_id == roster.cluster_id
        {
            roster = theirs.merged(&roster);
        }
        roster.seats.remove(&member)?.address
    }

    /// The rosters of the peers that have answered the latest introduction as members of a founded cluster.
    pub(crate) fn peer_rosters(&self) -> BTreeMap<NodeId, Roster> {
        let mut rosters = BTreeMap::new();
        for (peer, met) in self.met.lock().iter() {
            if let Met::Member(theirs) = met
                && let Stage::Founded(roster) = &theirs.identity.stage
            {
                rosters.insert(*peer, roster.clone());
            }
        }
        rosters
    }

    pub(crate) fn cluster_id(&self) -> Option<u64> {
        match &self.identity.borrow().stage {
            Stage::Founded(roster) => Some(roster.cluster_id),
            _ => None,
        }
    }

    /// Takes over what the replicated log says of the members. From now on a member is heard only with the data directory
    /// that it has there. Does not wait for the disk.
    pub(crate) fn decide(&self, entries: BTreeMap<NodeId, RosterEntry>) {
        let before = self.roster();
        let has_entry = |joiner: &Joiner| {
            let entry = entries.get(&joiner.member);
            entry.is_some_and(|entry| entry.incarnation == Some(joiner.incarnation))
        };
        let mut joiners = self.joiners.lock();
        joiners.retain(|_, (joiner, _)| !has_entry(joiner));
        drop(joiners);
        let mut decided = self.decided.lock();
        // The logs of several replicas report the same entries, and one of them may lag.
        for (member, entry) in entries {
            if decided
                .get(&member)
                .is_none_or(|known| known.changes <= entry.changes)
            {
                decided.insert(member, entry);
            }
        }
        drop(decided);
        if let (Some(before), Some(after)) = (before, self.roster()) {
            self.part(&before, &after);
        }
        self.news.notify_one();
    }

    /// Ends the connections of members whose data directories do not speak for them any more.
    fn part(&self, before: &Roster, after: &Roster) {
        for link in self.links.all() {
            if before.incarnation(link.peer) != after.incarnation(link.peer) {
                link.disconnect();
            }
        }
    }

    /// Whether `theirs` belongs to this cluster according to a later roster, and is not on this member's.
    pub(crate) fn is_unknown_member(&self, theirs: &Identity) -> bool {
        let (Some(own), Stage::Founded(roster)) = (self.roster(), &theirs.stage) else {
            return false;
        };
        own.cluster_id == roster.cluster_id
            && !own.has(theirs.member)
            && own.merged(roster).incarnation(theirs.member) == Some(theirs.incarnation)
    }

    /// Remembers a node that is no member, if it asks to become one.
    pub(crate) fn hear(&self, theirs: Introduced) {
        let Introduced {
            identity,
            address,
            joins,
            ..
        } = theirs;
        if !joins {
            return;
        }
        let joiner = Joiner {
            member: identity.member,
            incarnation: identity.incarnation,
            address,
        };
        let now = Instant::now();
        let mut joiners = self.joiners.lock();
        joiners.retain(|_, (_, heard)| now < *heard + JOINER_AGE_MAX);
        if joiners.len() < JOINERS_MAX || joiners.contains_key(&joiner.member) {
            joiners.insert(joiner.member, (joiner, now));
        }
    }

    /// The nodes that have asked lately to become members.
    pub(crate) fn joiners(&self) -> Vec<Joiner> {
        let now = Instant::now();
        let roster = self.roster();
        let joiners = self.joiners.lock();
        let recent = joiners.values().filter(|(joiner, heard)| {
            let is_member = roster
                .as_ref()
                .is_some_and(|roster| roster.has(joiner.member));
            now < *heard + JOINER_AGE_MAX && !is_member
        });
        recent.map(|(joiner, _)| joiner.clone()).collect()
    }

    pub(crate) fn identity_changes(&self) -> watch::Receiver<Identity> {
        self.identity.subscribe()
    }

    pub(crate) fn membership_status(&self) -> watch::Receiver<MembershipStatus> {
        self.status.subscribe()
    }

    /// Whether the status is final, unless this member is replaced.
    pub(crate) fn is_settled(&self) -> bool {
        matches!(
            *self.status.borrow(),
            MembershipStatus::Founded | MembershipStatus::Refused(_)
        )
    }

    /// Whether this member waits to be added.
    pub(crate) fn is_joining(&self) -> bool {
        matches!(*self.status.borrow(), MembershipStatus::Joining(_))
    }

    /// Whether the cluster is founded and this member belongs to it.
    pub(crate) fn is_founded(&self) -> bool {
        matches!(*self.status.borrow(), MembershipStatus::Founded)
    }

    /// Whether this member has stopped taking part until it is started again.
    pub(crate) fn is_refused(&self) -> bool {
        matches!(*self.status.borrow(), MembershipStatus::Refused(_))
    }

    /// How this member introduces itself to `peer`.
    pub(crate) fn introduction(&self, peer: NodeId) -> proto::Introduction {
        proto::Introduction {
            sender: Some(self.identity().into()),
            to: peer.0,
            listed: self.listed.iter().map(|id| id.0).collect(),
            address: Some(self.address.clone().into()),
            joins: self.is_joining(),
            protocols: self.protocols.lock().clone().into(),
            version: *crate::PROTOCOL_VERSIONS.end(),
            wanted: None,
            only_asks: false,
        }
    }

    /// Logs why the caller `theirs` is not believed.
    pub(crate) fn warn_of(&self, theirs: &Introduced, reason: impl fmt::Display) {
        let (mut warned, now) = (self.warned.lock(), Instant::now());
        if warned.is_none_or(|at| now >= at + WARN_EVERY) {
            *warned = Some(now);
            tracing::warn!(address = theirs.address.peer, "{reason}");
        }
    }

    /// The pause before members that have met are asked again.
    pub(crate) fn pause(&self) -> Duration {
        match self.exchanges() {
            true => DISCOVER_WHILE_RUNNING_EVERY,
            false => DISCOVER_EVERY,
        }
    }

    pub(crate) fn learn(&self, peer: NodeId, met: Met) {
        self.met.lock().insert(peer, met);
        self.news.notify_one();
    }

    /// Whether `peer` had recorded this member's latest start when they last met.
    pub(crate) fn is_confirmed_by(&self, peer: NodeId) -> bool {
        let (own, met) = (self.identity(), self.met.lock());
        met.get(&peer).is_some_and(|met| own.is_confirmed_by(met))
    }

    /// See [`Transport::note_writes`](crate::Transport::note_writes).
    pub(crate) fn note_writes(&self) {
        self.has_written.store(true, Ordering::SeqCst);
        self.news.notify_one();
    }

    /// See [`Transport::rival`](crate::Transport::rival).
    pub(crate) fn rival(&self) -> Option<NodeId> {
        *self.rival.lock()
    }

    pub(crate) fn note_rival(&self, member: NodeId) {
        *self.rival.lock() = Some(member);
        self.news.notify_one();
    }

    /// Notes that `peer` is separate from this member, and that the later of the two has `highest_start`.
    pub(crate) fn note_separate(&self, peer: NodeId, highest_start: u32) {
        let own = self.identity();
        if own.lacks_recovery(highest_start) && own.may_be_reverted(peer, &self.met.lock()) {
            self.note_rival(peer);
        }
    }

    /// See [`Transport::note_restore`](crate::Transport::note_restore).
    pub(crate) fn note_restore(&self) {
        self.is_wanted.store(true, Ordering::SeqCst);
        self.news.notify_one();
    }

    pub(crate) fn found_without(&self, members: BTreeSet<NodeId>) {
        *self.without.lock() = members;
        self.news.notify_one();
    }

    /// See [`Transport::awaits_init`](crate::Transport::awaits_init).
    pub(crate) fn awaits_init(&self) -> bool {
        self.awaits_init.load(Ordering::Acquire)
    }

    /// See [`Transport::init`](crate::Transport::init).
    pub(crate) fn init(&self, without: &BTreeSet<NodeId>) -> Result<(), MembershipStatus> {
        let (closed, own) = (self.closed.lock(), self.identity());
        if *closed || self.is_refused() || own.stage.roster().is_some() {
            return Ok(());
        }
        let next = View {
            own: &own,
            address: &self.address,
            joins: self.joins.load(Ordering::Relaxed),
            listed: &self.listed,
            without,
            awaits_init: None,
            met: &self.met.lock(),
        }
        .next();
        self.news.notify_one();
        let member = own.member;
        match next {
            Next::Become(stage) => self.change(Identity { stage, ..own }).map_err(|error| {
                let reason = error.to_string();
                MembershipStatus::Refused(FoundingError::NotDurable { member, reason })
            }),
            Next::Wait(missing) => Err(MembershipStatus::Waiting(missing)),
            Next::Apply(missing) => Err(MembershipStatus::Joining(missing)),
            Next::Refuse(error) => Err(MembershipStatus::Refused(error)),
            Next::Done => Ok(()),
        }
    }

    /// Acts on what is learned, for as long as the transport runs.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            self.news.notified().await;
            if self.waits_for_space.swap(false, Ordering::Relaxed) {
                tokio::time::sleep(FULL_DISK_RETRY).await;
            }
            let members = self.clone();
            // On a thread for blocking work, since a new stage is written to the disk.
            let advanced = task::spawn_blocking(move || members.advance());
            if advanced.finish().await.is_none() {
                return;
            }
        }
    }

    /// Takes all steps that what is known allows. Each is durable before it is visible.
    pub(crate) fn advance(&self) {
        let closed = self.closed.lock();
        while !*closed && !matches!(*self.status.borrow(), MembershipStatus::Refused(_)) {
            let own = self.identity();
            if own != *self.identity.borrow() {
                // Members that lack these entries of the log learn the roster from this member's identity.
                if let Err(error) = self.change(own) {
                    return tracing::warn!(%error, "cannot write the membership to the identity file");
                }
                continue;
            }
            let (next, raised) = {
                let view = View {
                    own: &own,
                    address: &self.address,
                    joins: self.joins.load(Ordering::Relaxed),
                    listed: &self.listed,
                    without: &self.without.lock(),
                    awaits_init: self.init_reason.as_deref(),
                    met: &self.met.lock(),
                };
                let has_written = self.has_written.load(Ordering::SeqCst);
                (view.next(), view.raise(has_written, rand::random()))
            };
            let next = match next {
                Next::Done => self.next_beside_rival(&own),
                next => next,
            };
            match next {
                Next::Become(stage) => {
                    if let Err(error) = self.change(Identity { stage, ..own }) {
                        // The member keeps its stage until there is space, as it does during a slow write.
                        if let io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded =
                            error.kind()
                        {
                            tracing::warn!(%error, "the identity file waits for disk space");
                            return self.retry_later();
                        }
                        self.refuse(FoundingError::NotDurable {
                            member: self.identity().member,
                            reason: error.to_string(),
                        });
                    }
                }
                Next::Wait(missing) => return self.set_status(MembershipStatus::Waiting(missing)),
                Next::Apply(missing) => return self.set_status(MembershipStatus::Joining(missing)),
                Next::Done => {
                    // Once it has taken part, it is asked to leave for good.
                    self.joins.store(false, Ordering::Relaxed);
                    self.set_status(MembershipStatus::Founded);
                    if let Some(raised) = raised {
                        self.raise_start(raised);
                    }
                    return;
                }
                Next::Refuse(error) => {
                    if let FoundingError::Outdated { peer, .. } = error {
                        let retired = own.retired(self.met.lock().get(&peer));
                        // If the mark cannot be written, the peers refuse an older copy again.
                        let _ = (self.keep)(&retired);
                    }
                    self.refuse(error);
                }
            }
        }
    }

    /// The next step of a founded member. It may have founded a second cluster because it lacked its volume, or have a reverted one.
    fn next_beside_rival(&self, own: &Identity) -> Next {
        let is_alone = own.may_be_second_cluster();
        if self.is_wanted.load(Ordering::SeqCst) {
            let accepted = match is_alone {
                true => (own.clone().accepted(&self.address.peer, false)).map(|it| it.stage),
                false => own.with_omitted_excluded(),
            };
            if let Some(stage) = accepted {
                return Next::Become(stage);
            }
        }
        let is_earlier = |member| is_alone || own.is_founded_without(member);
        let mut rival = self.rival.lock();
        // Silence does not show that an earlier cluster is gone, so only the operator clears a second one.
        rival.take_if(|it| !is_earlier(*it) && !own.may_be_reverted(*it, &self.met.lock()));
        let Some(member) = *rival else {
            return Next::Done;
        };
        drop(rival);
        self.links.all().iter().for_each(|link| link.disconnect());
        let reason = match is_earlier(member) {
            true => EARLIER_CLUSTER.to_owned(),
            false => LATER_CLUSTER.to_owned(),
        };
        Next::Wait(vec![Missing { member, reason }])
    }

    fn retry_later(&self) {
        self.waits_for_space.store(true, Ordering::Relaxed);
        self.news.notify_one();
    }

    /// The member continues with its present start for as long as the `raised` one cannot be written.
    fn raise_start(&self, raised: Identity) {
        self.has_written.store(false, Ordering::SeqCst);
        if let Err(error) = self.change(raised) {
            tracing::debug!(%error, "cannot raise the start number");
            self.has_written.store(true, Ordering::SeqCst);
            self.retry_later();
        }
    }

    /// Makes `new` durable, then acts by it. The caller holds the lock on changes.
    fn change(&self, new: Identity) -> io::Result<()> {
        if let Err(error) = (self.keep)(&new) {
            let old = self.identity();
            let has_same_members = match (&old.stage, &new.stage) {
                (Stage::Founded(old), Stage::Founded(new)) => old.agrees_with(new),
                _ => false,
            };
            // A peer's start may be forgotten in a crash, so a full disk does not hold it back. If this member forgot its
            // own, it would be refused.
            if !has_same_members || old.start() != new.start() {
                return Err(error);
            }
        }
        if matches!(new.stage, Stage::Founded(_)) {
            self.awaits_init.store(false, Ordering::Release);
        }
        let old = self.identity.send_replace(new.clone());
        if let (Some(old), Some(new)) = (old.stage.roster(), new.stage.roster()) {
            self.part(old, new);
        }
        Ok(())
    }

    fn set_status(&self, status: MembershipStatus) {
        self.status.send_if_modified(|current| {
            let changed = *current != status;
            if changed {
                match &status {
                    MembershipStatus::Refused(error) => tracing::error!("{error}"),
                    status => tracing::info!("{status}"),
                }
                *current = status;
            }
            changed
        });
    }

    fn refuse(&self, error: FoundingError) {
        self.set_status(MembershipStatus::Refused(error));
        for link in self.links.all() {
            link.disconnect();
        }
    }

    /// Lets `incarnation` speak for `member` from now on, and no other one. Blocks on the disk.
    pub(crate) fn set_incarnation(
        &self,
        member: NodeId,
        incarnation: Option<Incarnation>,
    ) -> Result<(), ReadmitError> {
        let closed = self.closed.lock();
        let own = self.identity();
        let Stage::Founded(mut roster) = own.stage else {
            return Err(ReadmitError::NotFounded);
        };
        if *closed {
            return Err(ReadmitError::NotDurable("the node has stopped".to_owned()));
        }
        let entry = roster.seats.get_mut(&member);
        let Some(entry) = entry.filter(|_| member != own.member) else {
            return Err(ReadmitError::NoPeer(member));
        };
        if entry.incarnation == incarnation {
            return Ok(());
        }
        entry.incarnation = incarnation;
        entry.changes += 1;
        entry.start = Start::default();
        let stage = Stage::Founded(roster);
        let changed = self.change(Identity { stage, ..own });
        changed.map_err(|error| ReadmitError::NotDurable(error.to_string()))
    }

    /// Waits for a change that is being written; there is none after it.
    pub(crate) fn close(&self) {
        *self.closed.lock() = true;
    }

    /// Whether this member takes part in protocols. Before the cluster is founded it must not, because it may have lost its records.
    pub(crate) fn exchanges(&self) -> bool {
        takes_part(&self.status.borrow()) && self.cluster_id().is_some()
    }

    /// Waits until this member takes part in protocols.
    pub(crate) async fn exchanging(&self) {
        let mut identity = self.identity.subscribe();
        // An error is impossible while `self` has the sender.
        let _ = identity
            .wait_for(|identity| matches!(identity.stage, Stage::Founded(_)))
            .await;
        let mut status = self.status.subscribe();
        let _ = status.wait_for(takes_part).await;
    }

    /// Whether the peer that says `theirs` may exchange packets with this member.
    pub(crate) fn admit(&self, theirs: &Hello) -> Result<(), Refusal> {
        let (peer, own) = (theirs.from, self.identity());
        let me = own.member;
        let is_open = self.exchanges() && self.rival().is_none();
        let Some(roster) = own.stage.roster().filter(|_| is_open) else {
            let waits_for = match &*self.status.borrow() {
                MembershipStatus::Waiting(missing) => {
                    list(missing.iter().map(|missing| &missing.member))
                }
                MembershipStatus::Joining(_) => list([&me]),
                MembershipStatus::Founded => list([]),
                MembershipStatus::Refused(error) => return Err(Refusal::Excluded(error.clone())),
            };
            return Err(Refusal::NotFounded { me, waits_for });
        };
        // A rehearsal of release 0.8 dials and answers without asking who is there.
        if roster.lacks_rehearsal(theirs.highest_start.max(theirs.start.number)) {
            return Err(separate(&own, peer, theirs.highest_start));
        }
        let recorded = roster.incarnation(peer);
        if recorded != Some(theirs.incarnation) {
            return Err(Refusal::Incarnation {
                peer,
                theirs: theirs.incarnation,
                recorded: recorded.map_or("none".to_owned(), |recorded| recorded.to_string()),
            });
        }
        let known = roster.seats.get(&peer).map(|entry| entry.start);
        if theirs.start.is_outdated(known.unwrap_or_default()) {
            return Err(Refusal::Outdated { peer });
        }
        match theirs.cluster_id {
            Some(theirs) if theirs != roster.cluster_id => Err(Refusal::ClusterId {
                peer,
                theirs,
                me,
                ours: roster.cluster_id,
            }),
            _ => Ok(()),
        }
    }
}

fn takes_part(status: &MembershipStatus) -> bool {
    !matches!(
        status,
        MembershipStatus::Refused(_) | MembershipStatus::Joining(_)
    )
}

impl TryFrom<proto::Introduction> for Introduced {
    type Error = Status;

    fn try_from(introduction: proto::Introduction) -> Result<Self, Status> {
        let sender = introduction
            .sender
            .ok_or_else(|| Status::invalid_argument("an introduction without a sender"))?;
        check_not_too_old(NodeId(sender.member), introduction.version)?;
        let identity = Identity::try_from(sender);
        Ok(Introduced {
            joins: introduction.joins,
            identity: identity.map_err(|error| Status::invalid_argument(error.to_string()))?,
            listed: introduction.listed.into_iter().map(NodeId).collect(),
            address: introduction.address.map(Address::from).unwrap_or_default(),
        })
    }
}
