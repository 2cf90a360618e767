//! Prepare requests that wait until an earlier abort has reached the resource.
//!
//! An abort waits for the disk, and may release locks that a later request needs. The machine is not told of syncs, so it
//! sends itself a *barrier*: an `Answered` that leaves the gate after the abort. Requests wait here until it arrives, and
//! not in the gate, where a later request could overtake them and an abort could not drop their work.

use crate::{Commit, Config, Decision, Message, Output, TxnId, Work};
use quorate_machine::Effects;
use std::collections::BTreeMap;
use std::panic::{RefUnwindSafe, UnwindSafe};

/// The held prepare requests. They belong to joined transactions, so [`Config::max_joined`] limits their number.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Held<W> {
    /// The latest abort, unless a barrier follows it or the resource has confirmed it.
    aborting: Option<TxnId>,
    /// The latest barrier that has not arrived. A barrier is named by the abort that it follows.
    barrier: Option<TxnId>,
    /// Each request with the barrier that it waits for.
    requests: BTreeMap<TxnId, (TxnId, W)>,
}

// `Commit<W>` has these traits for every `W`, and programs may rely on that. The work is only stored and handed on.
impl<W> UnwindSafe for Held<W> {}
impl<W> RefUnwindSafe for Held<W> {}

impl<W> Held<W> {
    pub(crate) fn new() -> Self {
        Held {
            aborting: None,
            barrier: None,
            requests: BTreeMap::new(),
        }
    }

    /// Drops the request of a transaction that is no longer preparing.
    pub(crate) fn cancel(&mut self, txn: TxnId) {
        self.requests.remove(&txn);
    }

    /// Notes that the resource has applied the decision on `txn`, and so has received all earlier aborts.
    pub(crate) fn confirm(&mut self, txn: TxnId) {
        self.aborting.take_if(|latest| *latest == txn);
    }
}

impl<W: Work> Commit<W> {
    /// For the comparison with the specification: the abort that still needs a barrier, the latest barrier, and each
    /// held request with its barrier.
    #[doc(hidden)]
    pub fn held(&self) -> (Option<TxnId>, Option<TxnId>, BTreeMap<TxnId, TxnId>) {
        let requests = self.held.requests.iter();
        let requests = requests.map(|(txn, (barrier, _))| (*txn, *barrier));
        (self.held.aborting, self.held.barrier, requests.collect())
    }

    /// Makes later prepare requests wait for the abort of `txn`.
    pub(crate) fn hold_behind(&mut self, txn: TxnId) {
        if !self.aborts_at_once {
            self.held.aborting = Some(txn);
        }
    }

    /// Passes a prepare request to the resource, at once unless it has to follow an abort.
    pub(crate) fn pass_or_hold(
        &mut self,
        config: &Config,
        txn: TxnId,
        work: W,
        fx: &mut Effects<Self>,
    ) {
        if let Some(txn) = self.held.aborting.take() {
            let decision = Decision::Abort;
            fx.send(config.id, Message::Answered { txn, decision });
            self.held.barrier = Some(txn);
        }
        match self.held.barrier {
            Some(barrier) => drop(self.held.requests.insert(txn, (barrier, work))),
            None => fx.output_before_sync(Output::Prepare { txn, work }),
        }
    }

    /// Passes the requests that have waited for `barrier` to the resource, those of each coordinator in order.
    pub(crate) fn on_barrier(&mut self, barrier: TxnId, fx: &mut Effects<Self>) {
        let held = &mut self.held;
        held.barrier.take_if(|latest| *latest == barrier);
        for (txn, (_, work)) in held.requests.extract_if(.., |_, (own, _)| *own == barrier) {
            fx.output_before_sync(Output::Prepare { txn, work });
        }
    }
}
