//! The conditions of a member's transactions that need an operator.

use crate::contradictions::Contradictions;
use crate::names::Names;
use parking_lot::Mutex;
use quorate::NodeId;
use quorate::node::{Finding, Severity};
use quorate_commit::TxnId;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The number of transactions that a finding names.
const NAMED_MAX: usize = 10;

/// Why [`Transactions::resolve`](crate::Transactions::resolve) had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ResolveError {
    /// The transaction is not among the [unresolved](crate::Transactions::unresolved) ones of this member.
    #[error("the transaction is not unresolved at this member")]
    NotUnresolved,
    /// The member has stopped.
    #[error("the member has stopped")]
    Stopped,
}

/// The source of a member's findings about transactions.
pub(crate) struct Findings {
    member: NodeId,
    names: Arc<Names>,
    pub(crate) contradictions: Contradictions,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The transactions whose decision the machine has not learned, by its ids.
    unresolved: BTreeSet<TxnId>,
    /// The prepared transactions that no machine handles, by the store's names: those that may be another cluster's, or all if
    /// the records are lost.
    unmanaged: BTreeSet<TxnId>,
    /// The latest error of `Participant::try_in_doubt`, until a call succeeds.
    listing_error: Option<String>,
    /// Whether the records of the commit group are lost.
    is_lost: bool,
}

impl Findings {
    pub(crate) fn new(member: NodeId, names: Names, contradictions: Contradictions) -> Self {
        Findings {
            member,
            names: Arc::new(names),
            contradictions,
            state: Mutex::default(),
        }
    }

    pub(crate) fn names(&self) -> &Arc<Names> {
        &self.names
    }

    pub(crate) fn add_unresolved(&self, txn: TxnId) {
        if self.state.lock().unresolved.insert(txn) {
            warn_unresolved(self.names.name(txn));
        }
    }

    pub(crate) fn remove_unresolved(&self, txn: TxnId) {
        self.state.lock().unresolved.remove(&txn);
    }

    pub(crate) fn clear_unresolved(&self) {
        self.state.lock().unresolved.clear();
    }

    /// The machine's id of the unresolved transaction that the store calls `name`.
    pub(crate) fn find_unresolved(&self, name: TxnId) -> Option<TxnId> {
        let state = self.state.lock();
        let mut unresolved = state.unresolved.iter().copied();
        unresolved.find(|txn| self.names.name(*txn) == name)
    }

    pub(crate) fn set_unmanaged(&self, names: BTreeSet<TxnId>) {
        let unmanaged = &mut self.state.lock().unmanaged;
        names
            .difference(unmanaged)
            .copied()
            .for_each(warn_unresolved);
        *unmanaged = names;
    }

    pub(crate) fn remove_unmanaged(&self, name: TxnId) {
        self.state.lock().unmanaged.remove(&name);
    }

    pub(crate) fn is_unmanaged(&self, name: TxnId) -> bool {
        self.state.lock().unmanaged.contains(&name)
    }

    /// The store's names of all transactions that wait for an operator.
    pub(crate) fn unresolved(&self) -> Vec<TxnId> {
        let state = self.state.lock();
        let unresolved = state.unresolved.iter().map(|txn| self.names.name(*txn));
        state.unmanaged.iter().copied().chain(unresolved).collect()
    }

    pub(crate) fn set_listing_error(&self, error: Option<String>) {
        self.state.lock().listing_error = error;
    }

    pub(crate) fn set_lost(&self) {
        self.state.lock().is_lost = true;
    }

    pub(crate) fn list(&self) -> Vec<Finding> {
        let unresolved = self.unresolved();
        let (state, member) = (self.state.lock(), self.member.0);
        let mut findings = Vec::new();
        let mut add =
            |kind, message| findings.push(Finding::new(kind, Severity::Degraded, message));
        if !unresolved.is_empty() {
            let named = unresolved.iter().take(NAMED_MAX);
            let mut names = Vec::from_iter(named.map(TxnId::to_string)).join(", ");
            if unresolved.len() > NAMED_MAX {
                names += &format!(" and {} more", unresolved.len() - NAMED_MAX);
            }
            let message = format!(
                "the store of member {member} has prepared transactions whose decision it cannot learn: {names}; start the \
                 members that are down, or look at the other stores and resolve them"
            );
            add("transaction_unresolved", message);
        }
        if let Some(listed) = self.contradictions.describe(NAMED_MAX) {
            let message = format!(
                "the store of member {member} contradicts the decision on {listed}; repair its data, and then run `quorate txn \
                 clear {member} TXN`"
            );
            add("transaction_contradicted", message);
        }
        if let Some(error) = &state.listing_error {
            let message = format!(
                "the store of member {member} cannot list its prepared transactions: {error}"
            );
            add("participant_unready", message);
        }
        if state.is_lost {
            let message = format!(
                "member {member} has lost its records of transactions, and takes no part in them; replace it with a new member \
                 in front of the same store"
            );
            add("transactions_lost", message);
        }
        findings
    }
}

fn warn_unresolved(txn: TxnId) {
    tracing::warn!(%txn, "a transaction stays prepared, because its decision is not known");
}
