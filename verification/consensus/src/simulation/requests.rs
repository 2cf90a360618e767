//! Follows each write, read and opening of a session from its submission to its answer or refusal.
//!
//! Clients submit a request repeatedly, so the checks count submissions. A refusal cancels one of them.

use super::Ledger;
use super::outputs::Step;
use crate::inspect::is_leader;
use crate::properties::{LEADER_HINT, NO_EFFECT, NO_RETRY, REFUSAL_REASON, REQUESTED};
use quorate_machine::NodeId;
use quorate_replicated::{Command, Consensus, Index, Output, Refusal, Request};
use quorate_simulator::Violation;
use std::collections::BTreeMap;

fn is_from_client(request: Request) -> bool {
    matches!(
        request,
        Request::Open { .. } | Request::Write { .. } | Request::Read { .. }
    )
}

/// The request that `output` answers, with the index of its entry unless it is a read.
fn answered(output: &Output<Ledger>) -> Option<(Request, Option<Index>)> {
    match *output {
        Output::Answered { id, .. } | Output::Confirmed { id } => {
            Some((Request::Read { id }, None))
        }
        Output::Opened { nonce, session } => {
            Some((Request::Open { nonce }, Some(Index(session.0))))
        }
        Output::Applied {
            index,
            session,
            sequence,
            ..
        } => Some((Request::Write { session, sequence }, Some(index))),
        _ => None,
    }
}

#[derive(Default)]
struct Counts {
    submitted: usize,
    refused: usize,
    /// The index of each entry of the request, and `None` for each answer to a read.
    effects: Vec<Option<Index>>,
}

/// The submissions of each request to any node, and their results as the applications see them.
pub(super) struct Submissions {
    is_strict: bool,
    counts: BTreeMap<Request, Counts>,
}

impl Submissions {
    pub(super) fn new(is_strict: bool) -> Self {
        let counts = BTreeMap::new();
        Submissions { is_strict, counts }
    }

    pub(super) fn submitted(&mut self, request: Request) {
        self.counts.entry(request).or_default().submitted += 1;
    }

    /// Checks that a request has no more effects than its refusals allow, whichever of the two is output first.
    pub(super) fn released(&mut self, output: &Output<Ledger>) -> Result<(), Violation> {
        let (request, effect) = match (output, answered(output)) {
            (&Output::Refused { request, .. }, _) if is_from_client(request) => (request, None),
            (_, Some((request, index))) => (request, Some(index)),
            _ => return Ok(()),
        };
        let counts = self.counts.entry(request).or_default();
        match effect {
            None => counts.refused += 1,
            Some(index) if index.is_some() && counts.effects.contains(&index) => {}
            Some(index) => counts.effects.push(index),
        }
        let Counts {
            submitted,
            refused,
            effects,
        } = &*counts;
        let needed = match self.is_strict {
            true => effects.len(),
            false => effects.len().min(1),
        };
        let holds = *refused == 0 || needed <= submitted.saturating_sub(*refused);
        Violation::unless(holds, NO_EFFECT, || {
            let effects = effects.len();
            format!(
                "{request:?}: {submitted} submissions, {refused} refusals and {effects} effects"
            )
        })
    }
}

/// The requests that a leader has accepted, and neither answered nor refused, oldest first.
#[derive(Default)]
pub(super) struct Accepted {
    reads: Vec<Request>,
    /// The writes and openings, each with the end of the log at its arrival. An entry up to there is of an earlier submission.
    writes: Vec<(Request, Index)>,
    /// The end of the log after the previous step.
    last_index: Index,
}

impl Accepted {
    /// Checks the answers and refusals of a step.
    pub(super) fn check(
        &mut self,
        step: &Step<'_, impl Consensus<Ledger>>,
        is_calm: bool,
    ) -> Result<(), Violation> {
        let received = step.command.map(Command::request);
        let received = received.filter(|request| is_from_client(*request));
        match received {
            Some(request @ Request::Read { .. }) => self.reads.push(request),
            Some(request) => self.writes.push((request, self.last_index)),
            None => {}
        }
        for output in step.outputs {
            match (output, answered(output)) {
                (&Output::Refused { request, refusal }, _) if is_from_client(request) => {
                    self.remove_refused(step, request)?;
                    let is_immediate = received == Some(request);
                    match refusal {
                        Refusal::NotLeader { leader } => check_hint(step, leader, is_immediate)?,
                        Refusal::Busy => self.check_busy(step, request, is_immediate)?,
                        // The simulator lets queries panic only while there are faults.
                        Refusal::QueryPanicked => {
                            let may_panic = matches!(request, Request::Read { .. }) && !is_calm;
                            step.ensure(may_panic, REFUSAL_REASON, || {
                                format!("reports a panic for {request:?}")
                            })?;
                        }
                    }
                }
                (_, Some((request, None))) => self.remove_read(step, request)?,
                (_, Some((request, Some(index)))) => {
                    let mut writes = self.writes.iter();
                    if let Some(place) =
                        writes.position(|(one, end)| *one == request && *end < index)
                    {
                        self.writes.remove(place);
                    }
                }
                _ => {}
            }
        }
        if is_leader(step.machine) {
            self.last_index = step.machine.last_index();
            return self.check_limits(step);
        }
        // `Became` ends the requests of a former leader. Any other node must refuse a request at once.
        let is_accepted = !self.reads.is_empty() || !self.writes.is_empty();
        step.ensure(received.is_none() || !is_accepted, REFUSAL_REASON, || {
            format!("does not lead, and does not refuse {received:?}")
        })?;
        self.reads.clear();
        self.writes.clear();
        self.last_index = step.machine.last_index();
        Ok(())
    }

    pub(super) fn check_all_answered(&self, leader: usize) -> Result<(), Violation> {
        let writes = self.writes.iter().map(|(request, _)| request);
        let unanswered = Vec::from_iter(self.reads.iter().chain(writes));
        Violation::unless(unanswered.is_empty(), NO_RETRY, || {
            format!(
                "n{} still leads, and has never answered {unanswered:?}",
                leader + 1
            )
        })
    }

    fn remove_read<M>(&mut self, step: &Step<'_, M>, request: Request) -> Result<(), Violation> {
        let place = self.reads.iter().position(|one| *one == request);
        let removed = place.map(|place| self.reads.remove(place));
        step.ensure(removed.is_some(), REQUESTED, || {
            format!("has no waiting {request:?}")
        })
    }

    fn remove_refused<M>(&mut self, step: &Step<'_, M>, request: Request) -> Result<(), Violation> {
        if let Request::Read { .. } = request {
            return self.remove_read(step, request);
        }
        // An earlier submission may already be in the log, so the refusal is for the latest one.
        let place = self.writes.iter().rposition(|(one, _)| *one == request);
        let removed = place.map(|place| self.writes.remove(place));
        step.ensure(removed.is_some(), REQUESTED, || {
            format!("has no waiting {request:?}")
        })
    }

    fn check_busy(
        &self,
        step: &Step<'_, impl Consensus<Ledger>>,
        request: Request,
        is_immediate: bool,
    ) -> Result<(), Violation> {
        let (config, reads, writes) = (step.config, self.reads.len(), self.writes.len());
        let has_reason = match (request, is_immediate) {
            (Request::Read { .. }, true) => reads >= config.max_waiting,
            (_, true) => {
                let bytes = (writes + 1) * size_of::<u64>();
                writes >= config.max_waiting || (writes > 0 && bytes > config.max_waiting_bytes)
            }
            (_, false) => false,
        };
        step.ensure(has_reason, REFUSAL_REASON, || {
            format!("is busy with {reads} reads and {writes} writes")
        })
    }

    fn check_limits(&self, step: &Step<'_, impl Consensus<Ledger>>) -> Result<(), Violation> {
        let logged = self.last_index.0.saturating_sub(step.machine.commit().0);
        let queued = self.writes.len().saturating_sub(logged as usize);
        let (config, reads) = (step.config, self.reads.len());
        // The opening of a session has no command, and so no size.
        let openings = self
            .writes
            .iter()
            .filter(|(request, _)| matches!(request, Request::Open { .. }));
        let commands = queued.saturating_sub(openings.count());
        let is_small = commands <= 1 || commands * size_of::<u64>() <= config.max_waiting_bytes;
        step.ensure(
            reads.max(queued) <= config.max_waiting && is_small,
            REFUSAL_REASON,
            || format!("has accepted {reads} reads, and {queued} writes that are not in its log"),
        )
    }
}

/// Checks a refusal as `NotLeader`. Unless it `is_immediate`, it comes from a leader that steps down.
fn check_hint(
    step: &Step<'_, impl Consensus<Ledger>>,
    hint: Option<NodeId>,
    is_immediate: bool,
) -> Result<(), Violation> {
    step.ensure(!is_leader(step.machine), REFUSAL_REASON, || {
        "leads".to_owned()
    })?;
    let known = step.machine.leader();
    let is_right = match (hint, known) {
        _ if is_immediate => hint == known,
        (Some(hint), Some(known)) => hint == known,
        // The successor in a leadership transfer is not elected yet.
        (Some(successor), None) => successor != step.config.id,
        // The step may accept the new leader only after the refusal.
        (None, _) => true,
    };
    step.ensure(is_right, LEADER_HINT, || {
        format!("knows the leader {known:?}")
    })
}
