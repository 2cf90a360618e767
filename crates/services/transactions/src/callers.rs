//! Callers that wait for an outcome, and the remembered outcomes of past requests.
//!
//! A repeated request must never take effect twice, whatever was lost: a response, a connection, this member's memory.
//! Only a limited number of outcomes is remembered, so a request may be unknown although it was executed. Such requests
//! are recognised by their age ([`TransactionId`]): `horizon` marks the latest forgotten transaction, and an unknown id
//! that was created before it is refused. An unknown id that was created later was never executed: its transaction
//! would be after the horizon, and so be remembered.
//!
//! After a restart, committed transactions are recovered from the disk. The participants may still commit one without a
//! commit record if this member is removed. So an unknown id from before the restart counts as open, until the machine has
//! confirmed the aborts of that time. After that it is answered as aborted and never run: aborts have no record, so a caller may
//! have received that outcome already.

use crate::TransactionId;
use crate::id::Mark;
use parking_lot::Mutex;
use quorate_commit::{Durable, Mode, RequestId, TxnId};
use std::collections::{HashMap, VecDeque};
use tokio::sync::oneshot;

/// Transactions without an outcome, at most.
const OPEN_MAX: usize = 16 << 10;
/// Outcomes that are remembered, at most. More than the machine keeps on the disk.
const OUTCOMES_MAX: usize = 64 << 10;
/// Callers that wait for one transaction, at most.
const WAITERS_MAX: usize = 16;

/// The outcome of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// All operations have taken effect, or will at every participant that recovers.
    Committed,
    /// No operation has taken effect, or will.
    Aborted {
        /// A human-readable reason.
        reason: String,
    },
}

/// The status of a transaction, as far as a member knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionStatus {
    /// The transaction has ended with this outcome.
    Ended(Outcome),
    /// The transaction is undecided, as far as the member knows.
    Open,
    /// The member knows no such transaction: it has not committed, and has no effect unless it is run again.
    NotKnown,
    /// The id is so old that the member no longer knows whether the transaction ran.
    Forgotten,
}

/// Why a transaction was not run to its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RunError {
    /// Too many transactions are open: nothing happened.
    #[error("too many transactions are open")]
    Busy,
    /// The list of participants is empty or too long, or names a member twice or a non-member; or the opaque work is too large:
    /// nothing happened.
    #[error(
        "the list of participants is empty or too long, or names a member twice or a non-member, or the work is too large"
    )]
    Invalid,
    /// The id names another member as the coordinator.
    #[error("the transaction id names another member as the coordinator")]
    NotMine,
    /// Too old: see [`TransactionStatus::Forgotten`]. This attempt did not happen.
    #[error("the id is so old that it cannot be told whether the transaction was carried out")]
    Forgotten,
    /// The outcome is not known: ask again with the same id.
    #[error("the outcome is not known yet")]
    Unknown,
    /// This node has left the cluster, is about to leave, or has not joined yet: nothing happened.
    #[error(
        "this member does not coordinate transactions: its disk is stalled or lost, or it has left, is about to leave, or has not joined yet"
    )]
    Away,
}

type Verdict = Result<Outcome, RunError>;

/// The table of callers and their transactions.
#[derive(Default)]
pub(crate) struct Callers(Mutex<Table>);

#[derive(Default)]
struct Table {
    known: HashMap<RequestId, Known>,
    open: usize,
    /// The outcomes, the oldest first.
    ended: VecDeque<(RequestId, Mark)>,
    /// Of what is forgotten, the latest.
    horizon: Mark,
    /// Of what was begun, the latest.
    last: Mark,
    /// An unknown id that was created before this mark may belong to a transaction that can still commit.
    doubtful_below: Mark,
    /// The ids before this mark were created before the member's start.
    started: Mark,
    stopped: bool,
}

enum Known {
    Open(Vec<oneshot::Sender<Verdict>>),
    Ended(Outcome),
}

/// The decision on how to handle a request.
pub(crate) enum Admission {
    /// A new request, to be passed to the machine; the receiver gets the outcome.
    New(oneshot::Receiver<Verdict>),
    /// The transaction is in progress; the receiver gets the outcome.
    Waiting(oneshot::Receiver<Verdict>),
    /// The transaction has ended.
    Ended(Outcome),
}

impl Callers {
    /// Takes over what the disk knows; before anything else.
    pub(crate) fn recover(&self, durable: &Durable) {
        let table = &mut *self.0.lock();
        table.horizon = durable.forgotten.map_or(Mark::default(), Mark::from);
        // Before everything that this incarnation begins, and after everything that earlier ones have.
        table.last = Mark {
            epoch: durable.epoch.saturating_add(1),
            number: 0,
        };
        table.started = table.last;
        for (txn, request) in &durable.ended {
            table.remember(*request, *txn);
        }
        for (txn, committed) in &durable.committed {
            match committed.mode {
                Mode::Blocking => table.remember(committed.request, *txn),
                // Proposed, perhaps decided: the machine will tell.
                Mode::NonBlocking => {
                    let nobody = Known::Open(Vec::new());
                    table.known.insert(committed.request, nobody);
                    table.open += 1;
                }
            }
        }
    }

    /// Treats the unknown ids that were created so far as open, or ends that.
    pub(crate) fn doubt_earlier_ids(&self, is_in_doubt: bool) {
        let mut table = self.0.lock();
        table.doubtful_below = match is_in_doubt {
            true => table.last,
            false => Mark::default(),
        };
    }

    /// Whether `id` may belong to a transaction that a restart has lost, and that can still commit.
    pub(crate) fn is_doubtful(&self, id: TransactionId) -> bool {
        let table = self.0.lock();
        (table.horizon..table.doubtful_below).contains(&id.since)
            && !table.known.contains_key(&id.request())
            && !table.stopped
    }

    /// Forgets everything: this member is a new one, all of whose transactions are after `epoch`.
    pub(crate) fn begin(&self, epoch: u64) {
        let mark = Mark { epoch, number: 0 };
        *self.0.lock() = Table {
            horizon: mark,
            last: mark,
            ..Table::default()
        };
    }

    /// The requests that have no outcome yet.
    pub(crate) fn waiting(&self) -> Vec<RequestId> {
        let table = self.0.lock();
        let known = table.known.iter();
        let open = known.filter(|(_, known)| matches!(known, Known::Open(_)));
        open.map(|(request, _)| *request).collect()
    }

    /// How far this member is.
    pub(crate) fn mark(&self) -> Mark {
        self.0.lock().last
    }

    /// How many transactions have no outcome yet.
    pub(crate) fn open(&self) -> usize {
        self.0.lock().open
    }

    /// A caller wants the transaction `id`, for the first time or again.
    pub(crate) fn admit(&self, id: TransactionId) -> Result<Admission, RunError> {
        let table = &mut *self.0.lock();
        if table.stopped {
            return Err(RunError::Unknown);
        }
        let (sender, receiver) = oneshot::channel();
        match table.known.get_mut(&id.request()) {
            Some(Known::Ended(outcome)) => return Ok(Admission::Ended(outcome.clone())),
            Some(Known::Open(waiters)) => {
                waiters.retain(|waiter| !waiter.is_closed());
                if waiters.len() >= WAITERS_MAX {
                    return Err(RunError::Unknown);
                }
                waiters.push(sender);
                return Ok(Admission::Waiting(receiver));
            }
            None if id.since < table.horizon => return Err(RunError::Forgotten),
            None if id.since < table.started => {
                let reason = "the coordinator has restarted since it issued this id".to_owned();
                return Ok(Admission::Ended(Outcome::Aborted { reason }));
            }
            None if table.open >= OPEN_MAX => return Err(RunError::Busy),
            None => {}
        }
        table.known.insert(id.request(), Known::Open(vec![sender]));
        table.open += 1;
        Ok(Admission::New(receiver))
    }

    /// The status of the transaction `id`.
    pub(crate) fn transaction_status(&self, id: TransactionId) -> TransactionStatus {
        let table = self.0.lock();
        match table.known.get(&id.request()) {
            Some(Known::Ended(outcome)) => TransactionStatus::Ended(outcome.clone()),
            Some(Known::Open(_)) => TransactionStatus::Open,
            None if id.since < table.horizon => TransactionStatus::Forgotten,
            None if id.since < table.doubtful_below || table.stopped => TransactionStatus::Open,
            None => TransactionStatus::NotKnown,
        }
    }

    /// The machine has begun a transaction.
    pub(crate) fn begun(&self, txn: TxnId) {
        let mut table = self.0.lock();
        table.last = table.last.max(txn.into());
    }

    /// The machine has not begun it, and never will.
    pub(crate) fn refused(&self, request: RequestId, why: RunError) {
        let mut table = self.0.lock();
        if let Some(Known::Open(_)) = table.known.get(&request) {
            table.open -= 1;
            let waiters = table.known.remove(&request);
            drop(table);
            tell(waiters, &Err(why));
        }
    }

    /// A transaction has its outcome.
    pub(crate) fn ended(&self, request: RequestId, txn: impl Into<Mark>, outcome: Outcome) {
        let mut table = self.0.lock();
        let Some(Known::Open(_)) = table.known.get(&request) else {
            return;
        };
        table.open -= 1;
        let known = Known::Ended(outcome.clone());
        let waiters = table.known.insert(request, known);
        table.ended.push_back((request, txn.into()));
        table.forget();
        drop(table);
        tell(waiters, &Ok(outcome));
    }

    /// The machine does not know these requests any more, or never did: they have no effect, and will have none.
    pub(crate) fn lost(&self, requests: impl IntoIterator<Item = RequestId>) {
        let last = self.mark();
        for request in requests {
            // Until a transaction has begun, a restart keeps the epoch, and would run an id that was reported as aborted.
            if last.number == 0 {
                self.refused(request, RunError::Busy);
                continue;
            }
            let reason = "the members have changed meanwhile".to_owned();
            self.ended(request, last, Outcome::Aborted { reason });
        }
    }

    /// This member is none any more: nobody learns here what becomes of open transactions.
    pub(crate) fn leave(&self) {
        for request in self.waiting() {
            let mut table = self.0.lock();
            table.last.number = table.last.number.saturating_add(1);
            let last = table.last;
            drop(table);
            self.abandon(request, last);
        }
    }

    /// Gives up on the outcome of `request`, which began at `txn` or earlier. It may still commit, so its id must not look unused.
    pub(crate) fn abandon(&self, request: RequestId, txn: impl Into<Mark>) {
        let mut table = self.0.lock();
        table.horizon = table.horizon.max(txn.into());
        drop(table);
        self.refused(request, RunError::Unknown);
    }

    /// Stops for good; waiting callers get an unknown outcome.
    pub(crate) fn stop(&self) {
        let mut table = self.0.lock();
        table.stopped = true;
        let known = std::mem::take(&mut table.known);
        drop(table);
        for known in known.into_values() {
            tell(Some(known), &Err(RunError::Unknown));
        }
    }
}

impl Table {
    fn remember(&mut self, request: RequestId, txn: TxnId) {
        let committed = Known::Ended(Outcome::Committed);
        self.known.insert(request, committed);
        self.ended.push_back((request, txn.into()));
        self.forget();
    }

    /// Makes room.
    fn forget(&mut self) {
        while self.ended.len() > OUTCOMES_MAX
            && let Some((request, mark)) = self.ended.pop_front()
        {
            self.known.remove(&request);
            self.horizon = self.horizon.max(mark);
        }
    }
}

fn tell(known: Option<Known>, verdict: &Verdict) {
    if let Some(Known::Open(waiters)) = known {
        for waiter in waiters {
            // Whoever has gone can ask again.
            let _ = waiter.send(verdict.clone());
        }
    }
}

#[cfg(test)]
mod tests;
