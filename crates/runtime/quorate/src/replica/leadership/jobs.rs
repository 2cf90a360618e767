//! The control of a node over the [jobs](crate::Replica::while_leader) of all its replicas, for the restore of a backup.

use super::SubmitError;
use crate::replica::Term;
use crate::{Node, Replica, StateMachine};
use parking_lot::Mutex;
use tokio::sync::watch;

/// Only a recovery raises a term this far, to the seconds since 1970. This is in September 2026, before any release did that.
const RECOVERED_TERM_MIN: u64 = 1_790_000_000;

/// The token of a job, which grows with `term` and with `base`. After a recovery it is in microseconds, like the base of a restored
/// backup, so that the later of the two events gives the higher tokens.
pub(super) fn token(base: u64, Term(term): Term) -> Term {
    Term(match term.checked_sub(RECOVERED_TERM_MIN) {
        // The whole term would put the sum half an hour ahead of the clock, and so above the tokens of the next recovery.
        Some(excess) => (base.saturating_add(excess)).max(term.saturating_mul(1_000_000)),
        None => base.saturating_add(term),
    })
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

pub(crate) struct JobBase {
    wanted: Mutex<Wanted>,
    /// The number from which a job's token is derived; `None` while the jobs are paused.
    in_effect: watch::Sender<Option<u64>>,
}

struct Wanted {
    base: Option<u64>,
    /// The base that a server derives from its store; `None` during a restore.
    restored_base: Option<u64>,
    is_second_cluster: bool,
}

impl Default for JobBase {
    fn default() -> Self {
        JobBase {
            wanted: Mutex::new(Wanted {
                base: Some(0),
                restored_base: Some(0),
                is_second_cluster: false,
            }),
            in_effect: watch::Sender::new(Some(0)),
        }
    }
}

impl Node {
    /// Cancels the [jobs](crate::Replica::while_leader) of this node's replicas, and starts none until [`Node::resume_jobs`].
    pub fn pause_jobs(&self) {
        self.control_jobs(|it| it.base = None);
    }

    /// Lets the [jobs](crate::Replica::while_leader) of this node's replicas run, with a token that is above `base` and grows
    /// with their term. A job that has another base is started again. The base is 0 after each start of a node.
    ///
    /// Terms begin again in a cluster that begins with the state of another one. Call this on all its members, at each start,
    /// with one base above all tokens of the old cluster.
    pub fn resume_jobs(&self, base: u64) {
        self.control_jobs(|it| it.base = Some(base));
    }

    /// Like [`Node::resume_jobs`], or [`Node::pause_jobs`] for `None`, but independent of the program's calls. The higher base applies.
    #[doc(hidden)]
    pub fn set_restored_job_base(&self, base: Option<u64>) {
        self.control_jobs(|it| it.restored_base = base);
    }

    /// A second cluster of one keeps its leader, whose jobs would run beside those of the real cluster.
    pub(crate) fn pause_jobs_if(&self, is_second_cluster: bool) {
        self.control_jobs(|it| it.is_second_cluster = is_second_cluster);
    }

    fn control_jobs(&self, change: impl FnOnce(&mut Wanted)) {
        let JobBase { wanted, in_effect } = &self.replicas().job_base;
        let mut wanted = wanted.lock();
        change(&mut wanted);
        let bases = wanted.base.zip(wanted.restored_base);
        let base = bases.map(|(own, restored)| own.max(restored));
        let base = base.filter(|_| !wanted.is_second_cluster);
        in_effect.send_if_modified(|current| std::mem::replace(current, base) != base);
    }

    pub(in crate::replica) fn job_base(&self) -> watch::Receiver<Option<u64>> {
        self.replicas().job_base.in_effect.subscribe()
    }
}
