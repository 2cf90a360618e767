//! The conditions of a member's transactions that need an operator.

use parking_lot::Mutex;
use quorate::{Finding, NodeId, Severity};
use quorate_commit::TxnId;
use std::collections::BTreeSet;

/// The number of unresolved transactions that a finding names.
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
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    unresolved: BTreeSet<TxnId>,
    /// The latest error of `Participant::try_in_doubt`, until a call succeeds.
    listing_error: Option<String>,
    /// Whether the records of the commit group are lost.
    is_lost: bool,
}

impl Findings {
    pub(crate) fn new(member: NodeId) -> Self {
        let state = Mutex::default();
        Findings { member, state }
    }

    pub(crate) fn add_unresolved(&self, txn: TxnId) {
        if self.state.lock().unresolved.insert(txn) {
            tracing::warn!(%txn, "a transaction stays prepared, because its decision is not known");
        }
    }

    pub(crate) fn remove_unresolved(&self, txn: TxnId) {
        self.state.lock().unresolved.remove(&txn);
    }

    pub(crate) fn clear_unresolved(&self) {
        self.state.lock().unresolved.clear();
    }

    pub(crate) fn is_unresolved(&self, txn: TxnId) -> bool {
        self.state.lock().unresolved.contains(&txn)
    }

    pub(crate) fn unresolved(&self) -> Vec<TxnId> {
        self.state.lock().unresolved.iter().copied().collect()
    }

    pub(crate) fn set_listing_error(&self, error: Option<String>) {
        self.state.lock().listing_error = error;
    }

    pub(crate) fn set_lost(&self) {
        self.state.lock().is_lost = true;
    }

    pub(crate) fn list(&self) -> Vec<Finding> {
        let (state, member) = (self.state.lock(), self.member.0);
        let mut findings = Vec::new();
        let mut add =
            |kind, message| findings.push(Finding::new(kind, Severity::Degraded, message));
        if !state.unresolved.is_empty() {
            let named = state.unresolved.iter().take(NAMED_MAX);
            let mut names = Vec::from_iter(named.map(TxnId::to_string)).join(", ");
            if state.unresolved.len() > NAMED_MAX {
                names += &format!(" and {} more", state.unresolved.len() - NAMED_MAX);
            }
            let message = format!(
                "the store of member {member} has prepared transactions whose decision it cannot learn: {names}; start the \
                 members that are down, or look at the other stores and resolve them"
            );
            add("transaction_unresolved", message);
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
