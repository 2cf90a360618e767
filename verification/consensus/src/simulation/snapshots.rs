//! Checks the answers to `Snapshot` and `Save`, and the reasons for which a node refuses them.

use super::Ledger;
use super::outputs::Step;
use crate::inspect::snapshot_index;
use crate::properties::{REFUSAL_REASON, SNAPSHOT_OUTPUTS};
use quorate_replicated::{Command, Consensus, Contents, Output, Position, Request, RoleName};
use quorate_simulator::Violation;

/// The snapshots of one node since its start.
#[derive(Default)]
pub(super) struct Snapshots {
    /// The node's own snapshot and its next part, unless a leader's snapshot may have replaced it.
    saving: Option<(Position, u64)>,
    /// Whether the node has received a part of a snapshot that it has not installed.
    may_be_receiving: bool,
}

impl Snapshots {
    /// Checks that `Snapshot` and `Save` each end in their output or a refusal, and that these outputs have no other cause.
    pub(super) fn check<M: Consensus<Ledger>>(
        &mut self,
        step: &Step<'_, M>,
    ) -> Result<(), Violation> {
        if let Some(Contents::Snapshot(_)) = step.contents {
            (self.saving, self.may_be_receiving) = (None, true);
        }
        let machine = step.machine;
        let mut answers = 0;
        for output in step.outputs {
            let is_right = match (output, step.command) {
                (Output::Copied { at, state }, Some(Command::Snapshot)) => {
                    self.saving = Some((*at, 0));
                    at.index == machine.commit() && *state.0 == *machine.replicated()
                }
                (Output::Saved { at, number }, Some(Command::Save(part))) => {
                    self.saving = (!part.last).then_some((*at, number + 1));
                    let is_stored = machine.snapshot().is_some_and(|stored| stored.at == *at);
                    (*at, *number, is_stored) == (part.at, part.number, part.last)
                }
                (
                    Output::Refused {
                        request: Request::Snapshot,
                        ..
                    },
                    _,
                ) => {
                    self.check_refusal(step)?;
                    *output == Output::busy(Request::Snapshot)
                }
                (Output::Installed { .. }, _) => {
                    self.may_be_receiving = false;
                    continue;
                }
                (Output::Copied { .. } | Output::Saved { .. } | Output::Unreadable { .. }, _) => {
                    false
                }
                _ => continue,
            };
            step.ensure(is_right, SNAPSHOT_OUTPUTS, || {
                format!(
                    "has applied up to {}, and receives {:?}",
                    machine.commit(),
                    step.command
                )
            })?;
            answers += 1;
        }
        let is_asked = step.command.map(Command::request) == Some(Request::Snapshot);
        step.ensure(answers == u32::from(is_asked), SNAPSHOT_OUTPUTS, || {
            format!("receives {:?}", step.command)
        })
    }

    fn check_refusal<M: Consensus<Ledger>>(&self, step: &Step<'_, M>) -> Result<(), Violation> {
        let machine = step.machine;
        let has_reason = match step.command {
            Some(Command::Save(part)) => self.saving != Some((part.at, part.number)),
            _ => {
                let may_be_sending =
                    machine.role_name() != RoleName::Follower && machine.snapshot().is_some();
                machine.commit() == snapshot_index(machine)
                    || self.may_be_receiving
                    || may_be_sending
            }
        };
        // Without `contents`, the parts of a leader's snapshot go unnoticed.
        step.ensure(has_reason || !M::HAS_CONTENTS, REFUSAL_REASON, || {
            format!(
                "refuses {:?}, although no transfer interferes",
                step.command
            )
        })
    }
}
