//! The control of a node over the [jobs](crate::Replica::while_leader) of all its replicas, for the restore of a backup.

use super::SubmitError;
use crate::replica::Term;
use crate::{Node, Replica, StateMachine};
use tokio::sync::watch;

/// Only a recovery from a copy raises a term this far, to the seconds since 1970.
const RECOVERED_TERM_MIN: u64 = 1_000_000_000;

/// The token of a job, which grows with `term` and with `base`. After a recovery it is in microseconds, like the base of a restored
/// backup, so that the later of the two events gives the higher tokens.
pub(super) fn token(base: u64, Term(term): Term) -> Term {
    let clock_us = match term {
        RECOVERED_TERM_MIN.. => term.saturating_mul(1_000_000),
        _ => 0,
    };
    Term(base.saturating_add(term).max(clock_us))
}

impl<S: StateMachine> Replica<S> {
    /// Fails if a job would repeat a token, because the protocol has not raised its term after a recovery.
    pub(in crate::replica) fn check_term(&self) -> Result<(), SubmitError> {
        if self.0.shared.leadership().borrow().term >= self.0.node.first_term() {
            return Ok(());
        }
        tracing::error!(
            "the leader's jobs and timers do not run after a recovery, because the protocol lacks `Consensus::raise_term`"
        );
        Err(SubmitError::Busy)
    }
}

/// The number that is added to a term to get a job's token; `None` while the jobs are paused.
pub(crate) struct JobBase(watch::Sender<Option<u64>>);

impl Default for JobBase {
    fn default() -> Self {
        JobBase(watch::Sender::new(Some(0)))
    }
}

impl Node {
    /// Cancels the [jobs](crate::Replica::while_leader) of this node's replicas, and starts none until [`Node::resume_jobs`].
    /// `quorate-server` calls both functions itself.
    pub fn pause_jobs(&self) {
        self.set_job_base(None);
    }

    /// Lets the [jobs](crate::Replica::while_leader) of this node's replicas run, with a token of at least `base` plus their
    /// term. A job that has another base is started again. The base is 0 after each start of a node.
    ///
    /// Terms begin again in a cluster that begins with the state of another one. Call this on all its members, at each start,
    /// with one base above all tokens of the old cluster.
    pub fn resume_jobs(&self, base: u64) {
        self.set_job_base(Some(base));
    }

    fn set_job_base(&self, base: Option<u64>) {
        let JobBase(sender) = &self.replicas().job_base;
        sender.send_if_modified(|current| std::mem::replace(current, base) != base);
    }

    pub(in crate::replica) fn job_base(&self) -> watch::Receiver<Option<u64>> {
        self.replicas().job_base.0.subscribe()
    }
}
