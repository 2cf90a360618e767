//! Linearizable reads without a log entry (dissertation, section 6.4).
//!
//! When a read arrives, the leader notes its commitIndex as the *read index*. The leader answers the read once two
//! conditions hold: the read index is applied, and a majority has replied to a heartbeat that was sent after the read
//! arrived. Heartbeats are numbered by [read round](Leader::round) for this purpose. A leader that holds a
//! [lease](crate::Lease) need not wait for the replies.

use crate::{Config, Leader, Raft, Role, StateMachine, Timer};
use quorate_machine::Effects;
use quorate_replicated::reads::PendingRead;

impl<S: StateMachine> Raft<S> {
    pub(crate) fn on_read(
        &mut self,
        config: &Config<S>,
        id: u64,
        query: Option<S::Query>,
        fx: &mut Effects<Self>,
    ) {
        let commit = self.commit;
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let read = PendingRead {
            id,
            query,
            round: leader.round.saturating_add(1),
            // The read must wait at least until the first entry of this leader's term is committed. Before that, the
            // leader does not know what earlier leaders have committed.
            index: commit.max(leader.first),
        };
        match leader.reads.queue(config, read) {
            Some(refusal) => fx.output_up_to(0, refusal),
            None => fx.arm(Timer::Replicate, 0..=0),
        }
    }

    /// Answers the pending reads that are ready, oldest first. A read is ready once a majority has confirmed this
    /// leader after the read arrived. The leader must also have applied the log up to the read's `index`.
    pub(crate) fn answer_reads(&mut self, fx: &mut Effects<Self>) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if leader.reads.is_empty() {
            return;
        }
        let confirmed = leader.confirmed_round(&self.members.latest().1);
        let (reads, state) = (&mut leader.reads, &self.replicated.state);
        reads.answer(confirmed, self.commit, state, Timer::Replicate, fx);
    }
}

impl<S: StateMachine> Leader<S> {
    /// Increments the round number that AppendEntries requests carry, if a read has arrived since the last increment.
    /// Replies with the new number confirm the leadership for that read. Returns whether the number was incremented.
    pub(crate) fn begin_round(&mut self, config: &Config<S>) -> bool {
        let wanted = self.reads.needs_round_after(self.round);
        if wanted {
            self.round = self.round.saturating_add(1);
            let round = self.round;
            if let Some(own) = self.of_mut(config.id) {
                own.round = round;
            }
        }
        wanted
    }
}
