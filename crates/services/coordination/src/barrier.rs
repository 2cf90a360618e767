//! Barriers: no party passes before all have arrived.

use crate::session::passes;
use crate::waiting::{Outage, warn_if_long};
use crate::{Error, Session};
use bytes::Bytes;
use quorate::spans::back_off;
use quorate_claims::{Answer, Command, Outcome, Place};
use quorate_kv::proto::Party;
use quorate_kv::proto::await_request::Subject;
use quorate_kv::proto::await_response::Kind;
use quorate_process::task;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// A party with a time limit waits at least this long for the confirmations of a round that is full.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(2);

/// The answer at a barrier, the same for all parties of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Passed {
    /// All parties have entered, or all have left.
    Open,
    /// A party lost its session or gave up. The next arrival begins a new round.
    Broken,
}

/// A session's handle to a barrier, reusable for successive rounds.
pub struct Barrier {
    session: Session,
    name: Bytes,
    parties: u32,
}

/// A party that is counted as having come. If nobody waits for the answer any more, the others must not count on it.
struct Present<'a> {
    barrier: &'a Barrier,
    round: u64,
}

impl Drop for Present<'_> {
    fn drop(&mut self) {
        if self.round == 0 || self.barrier.session.remaining().is_zero() {
            return;
        }
        let (session, given_up) = (
            self.barrier.session.clone(),
            self.barrier.given_up(self.round),
        );
        task::spawn_for_request(async move {
            let _ = session.insist(given_up).await;
        });
    }
}

impl Barrier {
    /// A handle to the barrier `name`, which opens when `parties` sessions have arrived.
    pub fn new(session: &Session, name: impl Into<Bytes>, parties: u32) -> Self {
        Barrier {
            session: session.clone(),
            name: name.into(),
            parties: parties.max(1),
        }
    }

    /// The last round whose result this session has received; 0 if none. All parties of a round see the same number.
    pub fn round(&self) -> u64 {
        self.session.passed(&self.name)
    }

    fn given_up(&self, round: u64) -> Command {
        Command::GiveUp {
            lease: self.session.lease(),
            name: self.name.clone(),
            round,
        }
    }

    /// Enters the barrier and waits until all parties have. If `within` elapses first, the round breaks for all.
    ///
    /// After the last arrival the waiting parties confirm that they are alive, so a party that was killed while it
    /// waited does not count. The confirmations may take two seconds beyond `within`.
    ///
    /// # Errors
    ///
    /// If the session ends, or others expect another number of parties.
    pub async fn enter(&mut self, within: Option<Duration>) -> Result<Passed, Error> {
        let deadline = within.map(|time| Instant::now() + time);
        let (store, lease) = (self.session.plain_store(), self.session.lease());
        let after = self.round();
        let attend = || store.attend(lease, self.name.clone(), self.parties, after);
        let place = self.session.retry(attend).await?;
        self.pass(place, deadline, false).await
    }

    /// Leaves the last round entered, and waits until all parties have finished their work and left. The round is
    /// broken if a party lost its session before leaving.
    ///
    /// # Errors
    ///
    /// If the session ends.
    pub async fn leave(&mut self) -> Result<Passed, Error> {
        let left = Command::Leave {
            lease: self.session.lease(),
            name: self.name.clone(),
            round: self.round(),
        };
        let place = self.session.insist(left).await?;
        self.pass(place, None, true).await
    }

    async fn pass(
        &self,
        mut place: Answer,
        mut deadline: Option<Instant>,
        leaving: bool,
    ) -> Result<Passed, Error> {
        let mut must_confirm = !leaving;
        let mut present = Present {
            barrier: self,
            round: 0,
        };
        loop {
            let (round, missing) = match place {
                Answer::Place(Place::Ended { round, outcome }) => {
                    present.round = 0;
                    self.session.pass(&self.name, round);
                    return Ok(match outcome {
                        Outcome::Open => Passed::Open,
                        Outcome::Broken => Passed::Broken,
                    });
                }
                Answer::Place(Place::PartiesMismatch { parties }) => {
                    return Err(Error::PartiesMismatch { parties });
                }
                Answer::Place(Place::Waiting { round, missing }) => (round, missing),
                _ => return Ok(Passed::Broken),
            };
            // Once all have come, nobody can give up.
            present.round = if leaving { 0 } else { round };
            if must_confirm && missing == 0 {
                must_confirm = false;
                deadline = deadline.map(|at| at.max(Instant::now() + CONFIRMATION_WAIT));
                let (store, lease) = (self.session.plain_store(), self.session.lease());
                let confirm = || store.confirm(lease, self.name.clone(), round);
                place = self.session.retry(confirm).await?;
                continue;
            }
            let ended = self.wait(leaving, must_confirm);
            let ended = match deadline {
                None => Ok(ended.await),
                Some(deadline) => timeout_at(deadline, ended).await,
            };
            place = match ended {
                Ok(place) => Answer::Place(place?),
                // The barrier may have opened meanwhile, and then it has for all.
                Err(_) => {
                    let warning = "the time to wait is over, but the cluster does not answer; retrying until the lease expires";
                    warn_if_long(self.session.insist(self.given_up(round)), warning).await?
                }
            };
        }
    }

    /// Waits until the round has ended or, with `until_full`, until no party is missing.
    async fn wait(&self, leaving: bool, until_full: bool) -> Result<Place, Error> {
        let mut outage = Outage::default();
        loop {
            let party = Party {
                lease: self.session.lease().0,
                name: self.name.clone(),
                leaving,
            };
            let waited = self.session.plain_store().wait(Subject::Party(party));
            let answer = tokio::select! {
                answer = waited => answer,
                () = self.session.over() => return Err(self.session.why_over()),
            };
            match answer {
                Ok(Kind::Place(place)) => match Place::from(place) {
                    Place::Waiting { missing, .. } if missing > 0 || !until_full => {
                        outage.answered()
                    }
                    // The lease has expired. The round may have opened for the others, so "broken" would be a wrong answer.
                    Place::None => return Err(self.session.expired()),
                    place => return Ok(place),
                },
                Ok(_) => return Ok(Place::None),
                Err(error) if passes(&error) => {
                    outage.failed(&error);
                    back_off(Duration::from_millis(50)).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}
