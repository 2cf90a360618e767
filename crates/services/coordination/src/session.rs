//! Sessions: leases that a client renews with keep-alives.

use crate::waiting::Outage;
use crate::{Error, Hold, LockRequest};
use bytes::Bytes;
use parking_lot::Mutex;
use quorate::spans::{self, child_span};
use quorate_claims::{Answer, ClaimId, Command, LeaseId};
use quorate_kv::client::{Client, ClientError, is_denied};
use quorate_process::clock::continuous as now;
use quorate_process::task::{self, Boxed};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::Instrument;
use tracing::field::Empty;

/// The maximum time to live of a session.
pub const TTL_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// A session gives so many signs in its time to live.
const SIGNS: u32 = 4;

/// A sign that was not answered is repeated after this time.
const AGAIN: Duration = Duration::from_millis(100);

/// A keep-alive that was denied is repeated after this time, since a new token or new rules may allow it.
const AGAIN_IF_DENIED: Duration = Duration::from_millis(500);

/// The refusal of a session's latest answered keep-alive by the access rules.
type Denial = Arc<Mutex<Option<ClientError>>>;

/// A session with the cluster. Cheap to clone; it ends when it is closed, or when all its clones and holds are dropped.
///
/// A task sends its keep-alives, on the runtime in which the session was opened.
#[derive(Clone)]
pub struct Session {
    inner: Arc<Inner>,
}

struct Inner {
    store: Client,
    lease: LeaseId,
    numbers: AtomicU64,
    /// The last round that it has passed of each barrier.
    rounds: Mutex<BTreeMap<Bytes, u64>>,
    /// Until when the cluster keeps it, at least; zero once it has ended.
    until: watch::Sender<Duration>,
    denial: Denial,
    tasks: task::Tasks,
}

impl Session {
    /// Opens a session that expires after `ttl` without a keep-alive. `ttl` is clamped to between a second and a day.
    ///
    /// # Errors
    ///
    /// If no leader can be reached, or there are too many sessions.
    pub async fn open(store: &Client, ttl: Duration) -> Result<Self, Error> {
        Self::open_lease(store, ttl).await
    }

    fn open_lease(store: &Client, ttl: Duration) -> Boxed<'_, Result<Self, Error>> {
        Box::pin(async move {
            let ttl = ttl.clamp(Duration::from_secs(1), TTL_MAX);
            let mut sent = now();
            let (lease, store) = store.open_lease(ttl).await?.ok_or(Error::TooMany)?;
            // Finding a leader may have taken long.
            if now() > sent + ttl / SIGNS {
                sent = now();
                if !store.keep_alive(lease).await? {
                    return Err(Error::SessionOver);
                }
            }
            let (until, _) = watch::channel(sent + trusted(ttl));
            let inner = Arc::new(Inner {
                store: store.clone(),
                lease,
                numbers: AtomicU64::new(1),
                rounds: Mutex::default(),
                until,
                denial: Denial::default(),
                tasks: task::Tasks::default(),
            });
            let (until, denial) = (inner.until.clone(), inner.denial.clone());
            inner.tasks.spawn(
                "session keep-alive",
                give_signs(store, lease, ttl, until, denial),
            );
            Ok(Session { inner })
        })
    }

    /// The id of the session's lease.
    pub fn lease(&self) -> LeaseId {
        self.inner.lease
    }

    /// A client of the store whose written keys are removed when this session ends.
    pub fn store(&self) -> Client {
        self.inner.store.on(quorate_kv::WriteOptions {
            lease: Some(self.inner.lease),
            guard: None,
        })
    }

    /// The time left without another keep-alive; zero once the session has ended.
    pub fn remaining(&self) -> Duration {
        self.inner.until.borrow().saturating_sub(now())
    }

    /// Returns once the session has ended. Work that relies on its locks must stop then.
    pub async fn over(&self) {
        let mut until = self.inner.until.subscribe();
        loop {
            let left = until.borrow_and_update().saturating_sub(now());
            if left.is_zero() {
                return;
            }
            // Short, since a timer stands still while the machine is suspended.
            let _ = timeout(left.min(AGAIN), until.changed()).await;
        }
    }

    /// The error for a session that is [over](Session::over): [`Error::Client`] with the refusal if access rules did not
    /// allow its lease to be renewed, and [`Error::SessionOver`] otherwise.
    pub fn why_over(&self) -> Error {
        let denial = self.inner.denial.lock().clone();
        denial.map_or(Error::SessionOver, Error::Client)
    }

    /// Ends the session at once, so that others need not wait for its lease to expire.
    ///
    /// # Errors
    ///
    /// If no leader can be reached: the lease then expires by itself.
    pub async fn close(self) -> Result<(), Error> {
        self.inner.until.send_replace(Duration::ZERO);
        let lease = self.inner.lease;
        self.inner.store.claim(Command::Close { lease }).await?;
        Ok(())
    }

    /// Waits until this session holds the lock `name` exclusively.
    ///
    /// # Errors
    ///
    /// If the session ends first.
    pub async fn lock(&self, name: impl Into<Bytes>) -> Result<Hold, Error> {
        match self.hold(LockRequest::exclusive(name)).await? {
            Some(hold) => Ok(hold),
            // Only a question with a limit of time ends so.
            None => Err(Error::SessionOver),
        }
    }

    /// Waits until `ask` is granted; `None` if its time limit elapses first.
    ///
    /// # Errors
    ///
    /// If the session ends first.
    pub async fn hold(&self, ask: LockRequest) -> Result<Option<Hold>, Error> {
        let span = child_span!(spans::caller(), "wait for lock", quorate.granted = Empty);
        let span = spans::Fallible::new(span);
        let hold = Hold::ask(self, ask).instrument(span.clone()).await;
        span.record("quorate.granted", matches!(hold, Ok(Some(_))));
        span.end(hold)
    }

    /// Another number for each claim.
    pub(crate) fn claim_id(&self) -> ClaimId {
        ClaimId {
            lease: self.inner.lease,
            number: self.inner.numbers.fetch_add(1, Ordering::Relaxed),
        }
    }

    pub(crate) fn passed(&self, barrier: &Bytes) -> u64 {
        let rounds = self.inner.rounds.lock();
        rounds.get(barrier).copied().unwrap_or(0)
    }

    pub(crate) fn pass(&self, barrier: &Bytes, round: u64) {
        self.inner.rounds.lock().insert(barrier.clone(), round);
    }

    /// Ends the session because the cluster reports that its lease has expired.
    pub(crate) fn expired(&self) -> Error {
        self.inner.until.send_replace(Duration::ZERO);
        self.why_over()
    }

    pub(crate) fn plain_store(&self) -> &Client {
        &self.inner.store
    }

    /// Makes a change until it is answered or the session has ended: each may be made again.
    pub(crate) async fn insist(&self, command: Command) -> Result<Answer, Error> {
        self.retry(|| self.inner.store.claim(command.clone())).await
    }

    /// Repeats an idempotent request until it is answered or the session has ended.
    pub(crate) async fn retry<F>(&self, request: impl Fn() -> F) -> Result<Answer, Error>
    where
        F: Future<Output = Result<Answer, ClientError>>,
    {
        let mut outage = Outage::default();
        loop {
            let changed = request();
            let answer = tokio::select! {
                answer = changed => answer,
                () = self.over() => return Err(self.why_over()),
            };
            match answer {
                Ok(Answer::NoLease) => return Err(self.expired()),
                Ok(Answer::TooMany) => return Err(Error::TooMany),
                Ok(answer) => return Ok(answer),
                Err(error) if passes(&error) => {
                    outage.failed(&error);
                    spans::back_off(AGAIN).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        if self.until.send_replace(Duration::ZERO).is_zero() {
            return;
        }
        let (store, lease) = (self.store.clone(), self.lease);
        task::spawn_for_request(async move {
            // A lease that cannot be closed ends by itself.
            let _ = store.claim(Command::Close { lease }).await;
        });
    }
}

/// Whether a later attempt may succeed.
pub(crate) fn passes(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Unavailable { .. } | ClientError::Unknown { .. } | ClientError::Ended(_)
    )
}

/// The part of a time to live that a client counts on.
fn trusted(ttl: Duration) -> Duration {
    ttl * 4 / 5
}

/// The end of a session after a confirmed keep-alive. A session that has run out stays over: its holds were reported as lost and
/// are never released, so a renewed lease would block them for ever.
pub fn extended(until: Duration, now: Duration, renewed: Duration) -> Duration {
    if now < until { renewed } else { Duration::ZERO }
}

async fn give_signs(
    store: Client,
    lease: LeaseId,
    ttl: Duration,
    until: watch::Sender<Duration>,
    denial: Denial,
) {
    let mut pause = ttl / SIGNS;
    loop {
        let mut ended = until.subscribe();
        let closed = ended.wait_for(Duration::is_zero);
        tokio::select! {
            _ = closed => return,
            () = sleep(pause) => {}
        }
        let sent = now();
        let left = until.borrow().saturating_sub(sent);
        if left.is_zero() {
            until.send_replace(Duration::ZERO);
            return;
        }
        pause = ttl / SIGNS;
        match timeout(left, store.keep_alive(lease)).await {
            Ok(Ok(true)) => {
                *denial.lock() = None;
                until.send_modify(|until| *until = extended(*until, now(), sent + trusted(ttl)));
            }
            Ok(Ok(false)) => {
                tracing::warn!(
                    "the session has ended: its lease was not renewed in time, or the cluster was rebuilt"
                );
                until.send_replace(Duration::ZERO);
                return;
            }
            Ok(Err(error)) if is_denied(&error) => {
                if denial.lock().replace(error.clone()).is_none() {
                    tracing::warn!("the session ends unless its lease can be renewed: {error}");
                }
                pause = pause.min(AGAIN_IF_DENIED);
            }
            Ok(Err(error)) => {
                tracing::debug!("cannot renew the session's lease: {error}");
                pause = AGAIN;
            }
            Err(_) => {}
        }
    }
}
