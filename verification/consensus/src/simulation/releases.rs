//! Checks when an output leaves its node: after all earlier ones, and after the entries that it reflects are on that disk.

use super::Ledger;
use crate::inspect::{applied_index, is_ordered, waiting_outputs};
use crate::properties::{OUTPUT_ORDER, RECOVERABLE};
use crate::{Committed, Inspect};
use quorate_replicated::{Consensus, Index, Output};
use quorate_simulator::{View, Violation};
use std::collections::VecDeque;

/// The outputs of one node since its start.
#[derive(Default)]
pub(super) struct Releases {
    /// The outputs that were made and have not left, oldest first, each with the last entry that it reflects.
    waiting: VecDeque<(Output<Ledger>, Index)>,
    /// The commit index after the previous event.
    commit: Index,
    /// The last entry that a released output reflects.
    answered: Index,
    /// The value of `answered` when it was last compared with the disk.
    checked: Index,
}

impl Releases {
    /// The last entry that an output of the present step reflects. A read sees at least the entries that were applied before
    /// the step. `reads.rs` checks that it follows the outputs of those that the step itself has applied.
    fn reflected(&self, output: &Output<Ledger>) -> Index {
        match output {
            Output::Installed { at, .. } => at.index,
            Output::Answered { .. } | Output::Confirmed { .. } => self.commit,
            _ => applied_index(output).unwrap_or_default(),
        }
    }

    /// Checks that no output of an earlier step still waits.
    pub(super) fn released(
        &mut self,
        node: usize,
        output: &Output<Ledger>,
    ) -> Result<(), Violation> {
        if !is_ordered(output) {
            return Ok(());
        }
        let reflected = match self.waiting.pop_front() {
            None => self.reflected(output),
            Some((oldest, reflected)) if oldest == *output => reflected,
            Some((oldest, _)) => {
                let reason = format!("n{} outputs {output:?} before {oldest:?}", node + 1);
                return Err(Violation::new(OUTPUT_ORDER, reason));
            }
        };
        self.answered = self.answered.max(reflected);
        Ok(())
    }

    /// Notes the outputs that the event has left in the gate, and compares those that it has released with the disk.
    pub(super) fn event_ended<I: Inspect<Ledger>>(
        &mut self,
        view: View<'_, I::Machine>,
        node: usize,
        committed: &Committed<I::Entry>,
    ) -> Result<(), Violation> {
        let (Some(host), Some(disk)) = (view.host(node), view.durable(node)) else {
            return Ok(());
        };
        let ordered = waiting_outputs(host).filter(|output| is_ordered(output));
        for output in ordered.skip(self.waiting.len()) {
            self.waiting
                .push_back((output.clone(), self.reflected(output)));
        }
        self.commit = host.machine.commit();
        // The last entry is compared again, because a record that was written before its output could still replace it.
        let first = std::mem::replace(&mut self.checked, self.answered).0.max(1);
        let entries = committed.entries().iter().skip(first as usize - 1);
        for (index, entry) in (first..=self.answered.0).map(Index).zip(entries) {
            Violation::unless(I::stores(disk, index, entry), RECOVERABLE, || {
                let (id, answered) = (host.id(), self.answered);
                format!(
                    "{id} has answered up to {answered}, and its disk lacks {entry:?} at {index}"
                )
            })?;
        }
        Ok(())
    }
}
