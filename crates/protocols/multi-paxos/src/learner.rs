//! The learner: which slots are chosen, and their execution in order.
//!
//! A member executes a slot of the leader's chosen prefix only if its vote there is of the leader's ballot. A vote of an
//! earlier ballot may be for a value that has lost.

use crate::{MultiPaxos, Timer};
use quorate_machine::{Effects, Work};
use quorate_replicated::{Index, StateMachine, batch};

impl<S: StateMachine> MultiPaxos<S> {
    /// Learns from the leader that all slots up to `chosen` are chosen.
    ///
    /// The leader does not repeat the values, so this holds only up to `through`, the end of this member's votes in the
    /// leader's ballot. The next slot is a hole, or has a vote of an earlier ballot whose value may have lost.
    pub(crate) fn learn(&mut self, chosen: Index, through: Index) {
        self.chosen = self.chosen.max(chosen.min(through));
    }

    /// Executes the chosen slots in order, a bounded number in each step.
    ///
    /// An output relies on this member's vote for its slot, but not on the `chosen` of a later record. A member that has
    /// lost that number learns it again from a leader.
    pub(crate) fn execute(&mut self, fx: &mut Effects<Self>) {
        let last = self.chosen.min(self.executed.plus(batch::APPLIED_MAX));
        let due = self.slots.after(self.executed);
        for (slot, vote) in due.take_while(|(slot, _)| *slot <= last) {
            if !fx.has_time_for(Work::Command) {
                return fx.arm(Timer::Execute, 0..=0);
            }
            if let Some(output) = self.replicated.execute(slot, &vote.value) {
                fx.output_up_to(slot.0, output);
            }
            self.executed = slot;
        }
        if last < self.chosen && self.executed == last {
            fx.arm(Timer::Execute, 0..=0);
        }
    }
}
