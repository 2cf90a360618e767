//! Exclusive locks, shared locks and semaphores.

use crate::session::passes;
use crate::waiting::Outage;
use crate::{Error, Session};
use bytes::Bytes;
use quorate::spans::back_off;
use quorate_claims::{ALONE, Answer, ClaimId, ClaimStatus, Command, TOGETHER};
use quorate_kv::client::Client;
use quorate_kv::proto::await_request::Subject;
use quorate_kv::proto::await_response::Kind;
use quorate_kv::{Guard, WriteOptions};
use quorate_process::task::{self, Boxed};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// The time for withdrawing a claim whose wait has timed out. After that the withdrawal continues in the background.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(2);

/// A request for a lock or a semaphore permit.
#[derive(Clone, Debug)]
pub struct LockRequest {
    name: Bytes,
    holders: u32,
    value: Bytes,
    /// `None`: as long as it takes.
    within: Option<Duration>,
}

impl LockRequest {
    fn new(name: impl Into<Bytes>, holders: u32) -> Self {
        LockRequest {
            name: name.into(),
            holders,
            value: Bytes::new(),
            within: None,
        }
    }

    /// A request to hold `name` exclusively: a lock, or the leadership of an election.
    pub fn exclusive(name: impl Into<Bytes>) -> Self {
        LockRequest::new(name, ALONE)
    }

    /// A request for a shared lock: any number of shared holders, but no exclusive one.
    pub fn shared(name: impl Into<Bytes>) -> Self {
        LockRequest::new(name, TOGETHER)
    }

    /// A request for one permit of a semaphore with `of` permits. All its users must give the same number.
    pub fn permit(name: impl Into<Bytes>, of: u32) -> Self {
        LockRequest::new(name, of.max(1))
    }

    /// Sets the holder's value, which observers see, such as its name or address.
    #[must_use]
    pub fn with_value(self, value: impl Into<Bytes>) -> Self {
        let value = value.into();
        LockRequest { value, ..self }
    }

    /// Limits the wait to `time`; zero does not wait at all.
    #[must_use]
    pub fn within(self, time: Duration) -> Self {
        let within = Some(time);
        LockRequest { within, ..self }
    }
}

/// A lock or permit that a session holds, until it is released, dropped or lost with the session.
pub struct Hold {
    session: Session,
    claim: Arc<Claim>,
    name: Bytes,
    token: u64,
}

/// A claim that is given back unless it was.
struct Claim {
    session: Session,
    id: ClaimId,
    is_open: AtomicBool,
}

impl Drop for Claim {
    fn drop(&mut self) {
        if !*self.is_open.get_mut() || self.session.remaining().is_zero() {
            return;
        }
        let (session, id) = (self.session.clone(), self.id);
        // A claim that cannot be released ends with the session.
        task::spawn_for_request(async move {
            let _ = session.insist(Command::Release { id }).await;
        });
    }
}

impl Claim {
    async fn release(&self) -> Result<(), Error> {
        let id = self.id;
        self.session.insist(Command::Release { id }).await?;
        self.is_open.store(false, Ordering::Relaxed);
        Ok(())
    }
}

/// Delays the release that dropping a [`Hold`] causes, for work that continues in another task.
#[cfg_attr(not(feature = "worker"), expect(dead_code))]
pub(crate) struct Retained(Arc<Claim>);

#[cfg(feature = "worker")]
impl Retained {
    pub(crate) fn session(&self) -> &Session {
        &self.0.session
    }
}

impl Hold {
    /// See [`Session::why_over`].
    pub(crate) fn why_lost(&self) -> Error {
        self.session.why_over()
    }

    pub(crate) fn retain(&self) -> Retained {
        Retained(Arc::clone(&self.claim))
    }

    pub(crate) fn ask(
        session: &Session,
        ask: LockRequest,
    ) -> Boxed<'_, Result<Option<Self>, Error>> {
        Box::pin(async move {
            let deadline = ask.within.map(|time| Instant::now() + time);
            let claim = Claim {
                session: session.clone(),
                id: session.claim_id(),
                is_open: AtomicBool::new(true),
            };
            let asked = session.insist(Command::Claim {
                id: claim.id,
                name: ask.name.clone(),
                holders: ask.holders,
                value: ask.value,
                waits: ask.within != Some(Duration::ZERO),
            });
            let mut status = match asked.await? {
                Answer::Claim(status) => status,
                _ => ClaimStatus::None,
            };
            loop {
                match status {
                    ClaimStatus::Held { token } => {
                        return Ok(Some(Hold {
                            session: session.clone(),
                            claim: Arc::new(claim),
                            name: ask.name,
                            token,
                        }));
                    }
                    ClaimStatus::None if session.remaining().is_zero() => {
                        return Err(session.why_over());
                    }
                    ClaimStatus::None => {
                        claim.is_open.store(false, Ordering::Relaxed);
                        return Ok(None);
                    }
                    ClaimStatus::Waiting { .. } => {}
                }
                let granted = wait(session, claim.id);
                status = match deadline {
                    None => granted.await?,
                    Some(deadline) => match timeout_at(deadline, granted).await {
                        Ok(status) => status?,
                        Err(_) => {
                            match timeout(WITHDRAW_TIMEOUT, claim.release()).await {
                                Ok(released) => released?,
                                Err(_) => tracing::warn!(
                                    "the time to wait is over, and the cluster does not answer"
                                ),
                            }
                            return Ok(None);
                        }
                    },
                };
            }
        })
    }

    /// The fencing token, greater than that of every earlier holder. Pass it to each resource that the lock protects,
    /// see [`Protected`](crate::Protected).
    pub fn token(&self) -> u64 {
        self.token
    }

    /// The name of the lock or semaphore.
    pub fn name(&self) -> &Bytes {
        &self.name
    }

    /// Whether the session's lease is still valid, by this machine's clock.
    pub fn is_held(&self) -> bool {
        !self.session.remaining().is_zero()
    }

    /// Returns once the session has ended and the hold is lost.
    pub async fn lost(&self) {
        self.session.over().await;
    }

    /// A fenced client of the store: its writes are refused once this hold is released or lost.
    pub fn store(&self) -> Client {
        self.session.plain_store().on(WriteOptions {
            guard: Some(Guard {
                lock: self.name.clone(),
                token: self.token,
            }),
            lease: None,
        })
    }

    /// Replaces the holder's value.
    ///
    /// # Errors
    ///
    /// If the session has ended.
    pub async fn proclaim(&self, value: impl Into<Bytes>) -> Result<(), Error> {
        let (id, value) = (self.claim.id, value.into());
        self.session.insist(Command::Proclaim { id, value }).await?;
        Ok(())
    }

    /// Releases the hold. When this returns, it has passed to the next waiter that can take it.
    ///
    /// # Errors
    ///
    /// If the session has already ended, so the hold was lost.
    pub async fn release(self) -> Result<(), Error> {
        self.claim.release().await
    }
}

/// Waits until a claim is granted, or is no more.
async fn wait(session: &Session, id: ClaimId) -> Result<ClaimStatus, Error> {
    let mut outage = Outage::default();
    loop {
        let waited = session.plain_store().wait(Subject::Claim(id.into()));
        let answer = tokio::select! {
            answer = waited => answer,
            () = session.over() => return Err(session.why_over()),
        };
        match answer {
            Ok(Kind::Claim(status)) => match ClaimStatus::from(status) {
                ClaimStatus::Waiting { .. } => outage.answered(),
                // Only the end of its lease removes a waiting claim.
                ClaimStatus::None => return Err(session.expired()),
                status => return Ok(status),
            },
            Ok(_) => return Ok(ClaimStatus::None),
            Err(error) if passes(&error) => {
                outage.failed(&error);
                back_off(Duration::from_millis(50)).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}
