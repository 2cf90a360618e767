//! Leases on a member: the leader tracks their expiry, and every member notifies its waiting clients.

use super::extensions::clock_us;
use super::{KvService, invalid};
use crate::extension::Extension;
use crate::proto;
use crate::proto::await_request::Subject;
use crate::proto::await_response::Kind;
use crate::state::{Command, Map, Query, WriteOptions};
use crate::waiters::Waiter;
use crate::wire::claim_id;
use bytes::Bytes;
use parking_lot::Mutex;
use quorate::Replica;
use quorate::RequestError;
use quorate::replica::{RoleName, Term, Terms};
use quorate::spans::{back_off, during, wait_span};
use quorate_claims::{
    Answer, ClaimStatus, Claims, Command as Change, Holder, LeaseId, LeaseTracker, Notice, Place,
    first_token,
};
use quorate_process::task;
use std::collections::btree_map::{BTreeMap, Entry};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval, timeout_at};
use tonic::Status;

/// How often the leader looks whose time is up.
const LOOK: Duration = Duration::from_millis(100);

/// A client that waits is answered after this time at the latest, and asks again: it may be waiting at a member that is cut off.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The times of all leases, as long as this member leads. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Leases {
    tracker: Arc<Mutex<LeaseTracker>>,
    /// The renewals that are on their way to the log. Each channel is closed when its renewal has ended.
    renewing: Arc<Mutex<BTreeMap<LeaseId, watch::Receiver<()>>>>,
    /// The last term in which this member has raised the tokens.
    raised_in: Arc<tokio::sync::Mutex<Option<Term>>>,
    begun: Instant,
}

impl Leases {
    /// Keeps them until the replica stops.
    pub(crate) fn keep(replica: Replica<Map>) -> Self {
        let leases = Leases {
            tracker: Arc::default(),
            renewing: Arc::default(),
            raised_in: Arc::default(),
            begun: Instant::now(),
        };
        replica
            .node()
            .tasks()
            .clone()
            .spawn("lease expiry", leases.clone().track_deadlines(replica));
        leases
    }

    fn now_ms(&self) -> u64 {
        self.begun.elapsed().as_millis() as u64
    }

    /// Raises leases and tokens to the leader's clock, once in each term. This must precede every command that can grant a
    /// claim: the log may be an older copy, whose lost entries have issued higher tokens.
    pub(super) async fn raise_tokens(&self, replica: &Replica<Map>) -> Result<(), RequestError> {
        let mut raised_in = self.raised_in.lock().await;
        let status = replica.status();
        if status.role != RoleName::Leader {
            let leader = status.leader;
            return Err(RequestError::NotLeader { leader });
        }
        if *raised_in != Some(status.term) {
            let (map, index) = replica.state().await?;
            // Jobs take their tokens from the revisions once those are this high, so later terms do not restart them.
            let revision = match map.has_early_restore(index) {
                true => first_token(clock_us(), Some(map.token_at(index))),
                false => 0,
            };
            let token = first_token(clock_us(), None);
            let raise = Extension::Raise { revision, token };
            let raise = raise.into_command(WriteOptions::default());
            replica.apply_on(Terms::Essential, raise).await?;
            *raised_in = Some(status.term);
        }
        Ok(())
    }

    /// Begins to append a checkpoint, if one is due and there is room for it.
    fn checkpoint(&self, replica: &Replica<Map>, map: &Map, now_ms: u64) -> Option<JoinHandle<()>> {
        // On a full disk, a recorded deadline would make keep-alives wait for space.
        if replica.check_room().is_err() {
            return None;
        }
        let checkpoint = self.tracker.lock().checkpoint(now_ms, map.claims())?;
        let command = Extension::Claim(checkpoint).into_command(WriteOptions::default());
        let replica = replica.clone();
        Some(task::spawn(async move {
            if let Err(error) = replica.apply_on(Terms::Essential, command).await {
                tracing::debug!(%error, "a checkpoint of leases failed; the next one replaces it");
            }
        }))
    }

    async fn track_deadlines(self, replica: Replica<Map>) {
        let mut look = interval(LOOK);
        look.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The term, and the leader epoch: the index of the entry with which tracking began in that term.
        let mut epoch: Option<(Term, u64)> = None;
        let mut checkpointing: Option<JoinHandle<()>> = None;
        loop {
            tokio::select! {
                () = replica.stopped() => return,
                _ = look.tick() => {}
            }
            let status = replica.status();
            if status.role != RoleName::Leader {
                epoch = None;
                *self.tracker.lock() = LeaseTracker::default();
                continue;
            }
            let Ok((map, _)) = replica.state().await else {
                return;
            };
            let claims = map.claims();
            let begun = (status.term, claims.leader_epoch());
            if epoch != Some(begun) {
                *self.tracker.lock() = LeaseTracker::default();
                epoch = None;
                // An expiry grants the lease's locks to the clients that wait.
                if claims.leases().next().is_some() && self.raise_tokens(&replica).await.is_ok() {
                    epoch = begin(&replica).await.map(|entry| (status.term, entry));
                }
                if let Some((_, entry)) = epoch {
                    *self.tracker.lock() = LeaseTracker::of_epoch(entry);
                    // Keep-alives wait until the tracker follows their leases.
                    look.reset_immediately();
                }
                continue;
            }
            let now = self.now_ms();
            let due = {
                let mut tracker = self.tracker.lock();
                tracker.follow(now, claims);
                tracker.take_due(now)
            };
            if checkpointing.as_ref().is_none_or(JoinHandle::is_finished) {
                checkpointing = self.checkpoint(&replica, &map, now);
            }
            for lease in due {
                tracing::info!(
                    "lease {} ends: its client has not renewed it in time",
                    lease.0
                );
                let (replica, tracker) = (replica.clone(), self.tracker.clone());
                let expire = Change::Expire {
                    lease,
                    reign: begun.1,
                };
                task::spawn_for_request(async move {
                    // Clients would take the room in an overloaded leader's queue before each retry.
                    let expired = replica.apply_on(Terms::Essential, Command::Claim(expire));
                    if expired.await.is_err() {
                        tracker.lock().put_back(lease);
                    }
                });
            }
        }
    }
}

/// Says in the log that this leader keeps the time. The log may have the entry of another leader by the time that this one is
/// there; it is then begun anew.
async fn begin(replica: &Replica<Map>) -> Option<u64> {
    let reign = Command::Claim(Change::Reign);
    replica.apply_on(Terms::Essential, reign).await.ok()?;
    let (map, _) = replica.state().await.ok()?;
    Some(map.claims().leader_epoch())
}

/// The condition that a client waits for.
enum Awaited {
    Claim(quorate_claims::ClaimId),
    Place {
        lease: LeaseId,
        name: Bytes,
        leaving: bool,
    },
    Holders {
        name: Bytes,
        seen: Option<Vec<Holder>>,
    },
}

impl Awaited {
    fn notice(&self) -> Notice {
        match self {
            Awaited::Claim(id) => Notice::Granted(*id),
            Awaited::Place { name, .. } | Awaited::Holders { name, .. } => {
                Notice::Changed(name.clone())
            }
        }
    }

    /// How it stands, and whether that is worth an answer before its time.
    fn look(&self, claims: &Claims) -> (Kind, bool) {
        match self {
            Awaited::Claim(id) => {
                let status = claims.claim_status(*id);
                let waits = matches!(status, ClaimStatus::Waiting { .. });
                (Kind::Claim(status.into()), !waits)
            }
            Awaited::Place {
                lease,
                name,
                leaving,
            } => {
                let place = claims.place(*lease, name, *leaving);
                let waits = matches!(place, Place::Waiting { .. });
                let must_confirm = claims.awaits_confirmation(*lease, name);
                (Kind::Place(place.into()), !waits || must_confirm)
            }
            Awaited::Holders { name, seen } => {
                let is_new = match seen {
                    Some(seen) => !claims.holders(name).eq(seen),
                    None => true,
                };
                let holding = proto::Holding {
                    holders: claims.holders(name).map(Into::into).collect(),
                    waiting: claims.waiting(name) as u32,
                };
                (Kind::Holding(holding), is_new)
            }
        }
    }
}

/// A grant is committed and lasts as long as the client's lease, so it is reported without a round to the other members.
fn is_grant(kind: &Kind) -> bool {
    matches!(kind, Kind::Claim(status) if matches!(ClaimStatus::from(*status), ClaimStatus::Held { .. }))
}

fn awaited(subject: Option<Subject>) -> Result<Awaited, Status> {
    Ok(match subject {
        Some(Subject::Claim(id)) => Awaited::Claim(claim_id(Some(id)).map_err(invalid)?),
        Some(Subject::Party(party)) => Awaited::Place {
            lease: LeaseId(party.lease),
            name: party.name,
            leaving: party.leaving,
        },
        Some(Subject::Holding(seen)) => {
            let holders = seen.holders.into_iter().map(Holder::try_from);
            let holders = holders.collect::<Result<_, _>>().map_err(invalid)?;
            Awaited::Holders {
                name: seen.name,
                seen: (!seen.now).then_some(holders),
            }
        }
        None => {
            return Err(Status::invalid_argument(
                "the condition to wait for is missing",
            ));
        }
    })
}

impl KvService {
    /// See `KeepAlive` in `kv.proto`. The sign counts from now on, and the read shows that this member leads after it came: a
    /// later leader gives the lease its whole time anew.
    pub(super) async fn renew(&self, lease: LeaseId) -> Result<(), Status> {
        let deadline = Instant::now() + self.replica.election_timeout();
        loop {
            let renewed = self.try_renew(lease).await?;
            let key = Bytes::new();
            let read = self.replica.as_leader().read(Query::Get { key }).await;
            read.map_err(|error| self.refusal(error))?;
            if !self.map().await?.claims().has(lease) {
                let why = format!("lease {} has ended", lease.0);
                return Err(Status::not_found(why));
            }
            if renewed {
                return Ok(());
            }
            // The expiry of the lease is in flight, or the tracker does not follow it yet.
            if Instant::now() > deadline {
                return Err(self.refusal(RequestError::NotLeader { leader: None }));
            }
            back_off(LOOK / 10).await;
        }
    }

    /// Renews the lease in the tracker, and removes its recorded deadline from the log. False if either has failed.
    async fn try_renew(&self, lease: LeaseId) -> Result<bool, Status> {
        let map = self.map().await?;
        let (renewed, renewal) = {
            let mut tracker = self.leases.tracker.lock();
            let renewed = tracker.renew(self.leases.now_ms(), lease);
            (renewed, tracker.renewal(lease, map.claims()))
        };
        let (true, Some(renewal)) = (renewed, renewal) else {
            return Ok(renewed);
        };
        let command = Extension::Claim(renewal).into_command(WriteOptions::default());
        // The command keeps its place in an overloaded leader's queue if the client gives up. Otherwise each keep-alive would
        // begin at the end of that queue, and none would be confirmed. Later keep-alives share it, so that none pile up.
        let mut ended = match self.leases.renewing.lock().entry(lease) {
            Entry::Occupied(earlier) => earlier.get().clone(),
            Entry::Vacant(place) => {
                let (replica, renewing) = (self.replica.clone(), self.leases.renewing.clone());
                let (end, ended) = watch::channel(());
                task::spawn_for_request(async move {
                    let _ = replica.apply_on(Terms::Essential, command).await;
                    renewing.lock().remove(&lease);
                    drop(end);
                });
                place.insert(ended).clone()
            }
        };
        let _ = ended.changed().await;
        // The command may have failed, or belong to an earlier leader epoch.
        let map = self.map().await?;
        let mut tracker = self.leases.tracker.lock();
        Ok(tracker.renew(self.leases.now_ms(), lease)
            && tracker.renewal(lease, map.claims()).is_none())
    }

    /// See `Await` in `kv.proto`.
    pub(super) async fn wait(
        &self,
        request: proto::AwaitRequest,
    ) -> Result<proto::AwaitResponse, Status> {
        let awaited = awaited(request.subject)?;
        let max_wait = Duration::from_millis(request.patience_ms.into()).min(WAIT_MAX);
        let deadline = tokio::time::Instant::now() + max_wait;
        let waiter: Waiter = self.recent.waiters().wait_for(awaited.notice());
        let mut confirmed = false;
        loop {
            // Before the look: a notice that comes after it is not missed.
            let told = waiter.told();
            self.check_not_stalled()?;
            let (kind, is_due) = awaited.look(self.map().await?.claims());
            // The client repeats a request whose time is over, so that is no failure.
            if !is_due
                && during(wait_span!("wait for turn"), timeout_at(deadline, told))
                    .await
                    .is_ok()
            {
                continue;
            }
            if confirmed || is_grant(&kind) {
                let kind = Some(kind);
                return Ok(proto::AwaitResponse { kind });
            }
            // A member that is behind or partitioned would report a claim as lost, or as waiting for ever.
            let key = Bytes::new();
            let read = self.replica.read_here(Query::Get { key }).await;
            read.map_err(|error| self.refusal(error))?;
            confirmed = true;
        }
    }

    pub(super) async fn map(&self) -> Result<Map, Status> {
        let state = self.replica.state().await;
        Ok(state.map_err(|error| self.refusal(error))?.0)
    }
}

/// The answer to a change of leases.
pub(super) fn claimed(answer: Answer) -> proto::WriteResponse {
    proto::WriteResponse {
        claimed: Some(answer.into()),
        ..proto::WriteResponse::default()
    }
}
