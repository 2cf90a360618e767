//! The spans of two-phase commit at its coordinator: the wait for each vote, and then for the decision to become durable.

use crate::callers::{Outcome, RunError};
use crate::members::Members;
use crate::participant::Running;
use quorate::NodeId;
use quorate::protocol::{Event, views};
use quorate::spans::{Fallible, Followed, Following, TIMED_OUT, caller, child_span};
use quorate_commit::{Message, Mode, RequestId, Stage, Timer, TxnId, Vote};
use std::sync::Arc;
use tracing::Span;
use tracing::field::Empty;

pub(crate) struct Transaction {
    votes: Vec<MissingVote>,
    decision: Fallible,
    parent: Fallible,
    request: RequestId,
    txn: Option<TxnId>,
    /// The `error.type` if the transaction is aborted. An abort that a participant has asked for is no failure.
    abort_failure: Option<&'static str>,
    /// The caller can get the outcome before the step is observed, and no stage may begin after that.
    has_ended: bool,
}

struct MissingVote {
    /// The participant's name in the protocol.
    name: NodeId,
    member: NodeId,
    span: Fallible,
}

/// Follows a transaction until the result is dropped, if the caller has a span.
pub(crate) fn follow(
    all: &Arc<Followed<Transaction>>,
    request: RequestId,
    mode: Mode,
    coordinator: NodeId,
) -> Option<Following<Transaction>> {
    let mode = match mode {
        Mode::Blocking => "blocking",
        Mode::NonBlocking => "non-blocking",
    };
    let parent = Fallible::new(child_span!(
        caller(),
        "transaction",
        quorate.member = i64::from(coordinator.0),
        quorate.mode = mode
    ));
    let (votes, decision, txn) = (Vec::new(), Fallible::new(Span::none()), None);
    (!parent.is_disabled()).then(|| {
        all.add(Transaction {
            votes,
            decision,
            parent,
            request,
            txn,
            abort_failure: None,
            has_ended: false,
        })
    })
}

/// The observer of the driver's steps.
pub(crate) fn observer(
    all: Arc<Followed<Transaction>>,
    members: Arc<Members>,
) -> impl FnMut(&Running, Option<&Event<Running>>) + Send {
    move |member, event| match event {
        _ if !all.is_used() => {}
        Some(Event::Receive {
            from,
            message:
                views::Message::Part {
                    message: Message::Voted { txn, vote },
                    ..
                },
        }) => {
            let name = members.name(*from);
            all.for_each(|it| {
                if it.txn == Some(*txn) {
                    it.voted(name, *vote);
                }
            });
        }
        Some(Event::Timeout(views::Timer::Part(Timer::Votes(txn)))) => all.for_each(|it| {
            if it.txn == Some(*txn) && !it.votes.is_empty() {
                it.abort_failure = Some(TIMED_OUT);
                it.end_missing_votes();
            }
        }),
        Some(_) => {}
        None => all.for_each(|it| it.after_step(member, &members)),
    }
}

impl Transaction {
    fn after_step(&mut self, member: &Running, members: &Members) {
        let machine = member.machine().filter(|_| !self.has_ended);
        let Some(coordinator) = machine.map(|it| it.commit().coordinator()) else {
            return;
        };
        if self.txn.is_none() {
            let Some((txn, open)) = coordinator
                .open()
                .find(|(_, it)| it.request == self.request)
            else {
                return;
            };
            // A change of the members, or another member's proposal, can abort the transaction too.
            (self.txn, self.abort_failure) = (Some(txn), Some("aborted"));
            for &name in &open.participants {
                let member = members.member(name).unwrap_or(name);
                let span = Fallible::new(child_span!(
                    &self.parent,
                    "vote",
                    otel.status_description = Empty,
                    quorate.member = i64::from(member.0),
                    quorate.vote = Empty
                ));
                self.votes.push(MissingVote { name, member, span });
            }
        }
        match self.txn.and_then(|txn| coordinator.stage(txn)) {
            Some(Stage::Voting(missing)) => {
                return self.end_votes(|name| !missing.contains(&name), "yes", None);
            }
            Some(_) => self.end_votes(|_| true, "yes", None),
            None => self.end_missing_votes(),
        }
        if self.decision.is_disabled() {
            self.decision = Fallible::new(child_span!(
                &self.parent,
                "decision",
                quorate.decision = Empty
            ));
        }
    }

    fn voted(&mut self, voter: NodeId, vote: Vote) {
        let is_awaited = self.votes.iter().any(|it| it.name == voter);
        if is_awaited && vote == Vote::No {
            self.abort_failure = None;
        }
        let vote = if vote == Vote::Yes { "yes" } else { "no" };
        self.end_votes(|name| name == voter, vote, None);
    }

    fn end_missing_votes(&mut self) {
        self.end_votes(|_| true, "none", self.abort_failure);
    }

    fn end_votes(
        &mut self,
        has_ended: impl Fn(NodeId) -> bool,
        vote: &str,
        failure: Option<&'static str>,
    ) {
        for MissingVote {
            member, mut span, ..
        } in self.votes.extract_if(.., |it| has_ended(it.name))
        {
            span.record("quorate.vote", vote);
            if let Some(failure) = failure {
                let description = format!("no vote from member {} ({failure})", member.0);
                span.record("otel.status_description", description);
            }
            span.failure = failure;
        }
    }

    /// Records the outcome. Without this call, the transaction and its open stages end as cancelled.
    pub(crate) fn end(&mut self, outcome: &Result<Outcome, RunError>) {
        let (decision, failure) = match outcome {
            Ok(Outcome::Committed) => (Some("commit"), None),
            Ok(Outcome::Aborted { .. }) => (Some("abort"), self.abort_failure),
            Err(error) => (None, Some(error_type(error))),
        };
        self.end_votes(|_| true, "none", failure);
        self.decision.record("quorate.decision", decision);
        self.decision.failure = outcome.as_ref().err().map(error_type);
        self.parent.failure = failure;
        self.has_ended = true;
    }
}

fn error_type(error: &RunError) -> &'static str {
    match error {
        RunError::Busy => "busy",
        RunError::Invalid | RunError::NotMine => "invalid",
        RunError::Forgotten => "forgotten",
        RunError::Unknown => "outcome unknown",
        RunError::Away => "away",
    }
}
