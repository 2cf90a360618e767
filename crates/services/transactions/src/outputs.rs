//! The machine's outputs: outcomes for callers, instructions for the participant, and membership changes.

use crate::callers::{Callers, Outcome, RunError};
use crate::findings::Findings;
use crate::members::Members;
use crate::participant::{Instruction, Instructions};
use crate::reasons::Reasons;
use bytes::Bytes;
use quorate::protocol::views;
use quorate_commit::external::{self, External};
use quorate_commit::{self as commit, Output, Reason, Rejection, TxnId};
use std::sync::Arc;
use tokio::sync::watch;

/// The reason of an abort after the vote timeout. Responses have only this text, so clients compare it.
#[doc(hidden)]
pub const VOTES_TIMED_OUT: &str = "not every participant has voted in time";

/// The machine's end. It is dropped when the machine stops.
pub(crate) struct Outputs {
    pub(crate) members: Arc<Members>,
    pub(crate) callers: Arc<Callers>,
    pub(crate) instructions: Arc<Instructions>,
    pub(crate) reasons: Arc<Reasons>,
    pub(crate) findings: Arc<Findings>,
    /// The number of the latest view that this member has entered.
    pub(crate) entered: watch::Sender<u64>,
    /// The number of the latest view that a majority has entered.
    pub(crate) settled: watch::Sender<u64>,
}

impl Outputs {
    pub(crate) fn take(&self, output: views::Output<External<Bytes>>) {
        match output {
            views::Output::Part(external::Output::Commit(output)) => self.take_part(output),
            views::Output::Part(output) => {
                if let external::Output::Unresolved { txn } = output {
                    self.findings.add_unresolved(txn);
                }
            }
            views::Output::Entered { view, is_new, .. } => {
                tracing::info!(?view, "transactions have entered a new membership view");
                let number = view.number;
                if is_new {
                    self.callers.begin(commit::epochs_above(number));
                }
                self.members.follow(view);
                self.entered.send_replace(number);
            }
            views::Output::Settled(view) => {
                self.settled.send_replace(view);
            }
            views::Output::Left(view) => {
                self.members.follow(view);
                self.callers.leave();
                self.findings.clear_unresolved();
            }
        }
    }

    fn take_part(&self, output: Output<Bytes>) {
        match output {
            Output::Prepare { txn, work } => {
                self.instructions.give(Instruction::Prepare { txn, work });
            }
            Output::Commit { txn } => {
                self.findings.remove_unresolved(txn);
                self.instructions.give(Instruction::Commit(txn));
            }
            Output::Abort { txn } => {
                self.findings.remove_unresolved(txn);
                self.instructions.give(Instruction::Abort(txn));
            }
            Output::Begun { txn, .. } => self.callers.begun(txn),
            Output::Rejected { request, rejection } => {
                let why = match rejection {
                    Rejection::Busy => RunError::Busy,
                    Rejection::Invalid => RunError::Invalid,
                };
                self.callers.refused(request, why);
            }
            Output::Finished {
                request,
                txn,
                outcome,
            } => match outcome {
                commit::Outcome::Committed => {
                    self.callers.ended(request, txn, Outcome::Committed);
                }
                commit::Outcome::Aborted(why) => {
                    let reason = self.describe(txn, why);
                    self.callers
                        .ended(request, txn, Outcome::Aborted { reason });
                }
                commit::Outcome::Unknown => self.callers.abandon(request, txn),
            },
        }
    }

    fn describe(&self, txn: TxnId, reason: Reason) -> String {
        match reason {
            Reason::Refused(name) => {
                let member = self.members.member(name).unwrap_or(name);
                match self.reasons.take(txn, member) {
                    Some(reason) => format!("member {}: {reason}", member.0),
                    None => format!("member {} cannot take part", member.0),
                }
            }
            Reason::TimedOut => VOTES_TIMED_OUT.to_owned(),
            Reason::Overtaken => {
                "a participant had waited too long for the coordinator, and the members agreed to abort"
                    .to_owned()
            }
            Reason::Presumed => "the coordinator has no record of a commit".to_owned(),
        }
    }
}

impl Drop for Outputs {
    fn drop(&mut self) {
        self.callers.stop();
    }
}
