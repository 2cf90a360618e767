//! The spans of two-phase commit at its coordinator: the wait for each vote, and then for the decision to become durable.

use crate::callers::{Outcome, RunError};
use crate::members::Members;
use crate::participant::Running;
use quorate::spans::{Fallible, Followed, Following, caller, child_span};
use quorate::{Event, NodeId, views};
use quorate_commit::{Message, Mode, RequestId, Stage, TxnId, Vote};
use std::sync::Arc;
use tracing::Span;
use tracing::field::Empty;

pub(crate) struct Transaction {
    /// The spans of the votes that are missing, by the names of their participants.
    votes: Vec<(NodeId, Span)>,
    decision: Span,
    parent: Fallible,
    request: RequestId,
    txn: Option<TxnId>,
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
    let (votes, decision, txn) = (Vec::new(), Span::none(), None);
    (!parent.is_disabled()).then(|| {
        all.add(Transaction {
            votes,
            decision,
            parent,
            request,
            txn,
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
                    it.end_votes(
                        |voter| voter == name,
                        if *vote == Vote::Yes { "yes" } else { "no" },
                    );
                }
            });
        }
        Some(_) => {}
        None => all.for_each(|it| it.after_step(member, &members)),
    }
}

impl Transaction {
    fn after_step(&mut self, member: &Running, members: &Members) {
        let Some(coordinator) = member.machine().map(|it| it.commit().coordinator()) else {
            return;
        };
        if self.txn.is_none() {
            let Some((txn, open)) = coordinator
                .open()
                .find(|(_, it)| it.request == self.request)
            else {
                return;
            };
            self.txn = Some(txn);
            for name in &open.participants {
                let id = members.member(*name).unwrap_or(*name);
                let span = child_span!(
                    &self.parent,
                    "vote",
                    quorate.member = i64::from(id.0),
                    quorate.vote = Empty
                );
                self.votes.push((*name, span));
            }
        }
        match self.txn.and_then(|txn| coordinator.stage(txn)) {
            Some(Stage::Voting(missing)) => {
                return self.end_votes(|name| !missing.contains(&name), "yes");
            }
            Some(_) => self.end_votes(|_| true, "yes"),
            None => self.end_votes(|_| true, "none"),
        }
        if self.decision.is_disabled() {
            self.decision = child_span!(&self.parent, "decision", quorate.decision = Empty);
        }
    }

    fn end_votes(&mut self, has_ended: impl Fn(NodeId) -> bool, vote: &str) {
        for (_, span) in self.votes.extract_if(.., |(name, _)| has_ended(*name)) {
            span.record("quorate.vote", vote);
        }
    }

    pub(crate) fn end(&mut self, outcome: &Result<Outcome, RunError>) {
        self.parent.failure = outcome.is_err().then_some("failed");
        match outcome {
            Ok(Outcome::Committed) => _ = self.decision.record("quorate.decision", "commit"),
            Ok(_) => _ = self.decision.record("quorate.decision", "abort"),
            Err(_) => {}
        }
    }
}
