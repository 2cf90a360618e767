//! Linearizable reads by read index (dissertation, section 6.4), and by [lease](crate::Lease).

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
            // Until an entry of its own term is committed, a leader does not know what earlier
            // leaders committed.
            index: commit.max(leader.first),
        };
        match leader.reads.queue(config, read) {
            Some(refusal) => fx.output(refusal),
            None => fx.arm(Timer::Replicate, 0..=0),
        }
    }

    /// Answers the reads whose round is confirmed and whose index is applied, oldest first.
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
    /// Begins a new round if a read waits for one; whether it did.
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
