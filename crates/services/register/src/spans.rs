//! The spans of Paxos: each phase of each ballot that a traced request waits for.

use crate::{Key, Member, RegisterError};
use quorate::NodeId;
use quorate::spans::{Fallible, Followed, Following, caller, child_span};
use quorate_paxos::{Ballot, Phase};
use std::mem::{Discriminant, discriminant};
use std::sync::Arc;
use tracing::Span;

pub(crate) struct Request {
    /// The span of the present phase.
    span: Fallible,
    phase: Option<(Discriminant<Phase<crate::Value>>, Option<Ballot>)>,
    parent: Span,
    key: Key,
}

/// The span of a proposal or a read at `member`.
pub(crate) fn paxos(member: NodeId) -> Fallible {
    Fallible::new(child_span!(
        caller(),
        "paxos",
        quorate.member = i64::from(member.0)
    ))
}

/// Follows a request for `key` until the result is dropped, unless `parent` is disabled.
pub(crate) fn follow(
    requests: &Arc<Followed<Request>>,
    key: &Key,
    parent: &Span,
) -> Option<Following<Request>> {
    (!parent.is_disabled()).then(|| {
        requests.add(Request {
            span: Fallible::new(Span::none()),
            phase: None,
            parent: parent.clone(),
            key: key.clone(),
        })
    })
}

impl Request {
    /// The open stage shares the request's failure. Without this call, it ends as cancelled.
    pub(crate) fn end(&mut self, error: Option<&RegisterError>) {
        self.span.failure = error.map(error_type);
        // A later step must not begin another stage.
        (self.span, self.parent) = (Fallible::new(Span::none()), Span::none());
    }
}

/// The `error.type` of a request's spans.
pub(crate) fn error_type(error: &RegisterError) -> &'static str {
    match error {
        RegisterError::Invalid(_) => "invalid",
        RegisterError::Busy => "busy",
        RegisterError::Full => "full",
        RegisterError::Unknown => "outcome unknown",
        RegisterError::Stopped => "stopped",
        RegisterError::Impaired => "impaired",
    }
}

/// Looks at the machine's attempts after a step.
pub(crate) fn after_step(requests: &Followed<Request>, member: &Member) {
    requests.for_each(|request| {
        let attempt = member
            .machine()
            .and_then(|it| it.attempts().get(&request.key));
        let phase = attempt.map(|it| (discriminant(it.phase()), it.ballot()));
        if std::mem::replace(&mut request.phase, phase) == phase {
            return;
        }
        // The stages must not overlap, so one ends before the next is created.
        request.span.failure = None;
        request.span = Fallible::new(Span::none());
        request.span = Fallible::new(match attempt.map(|it| it.phase()) {
            Some(Phase::Preparing { ballot, .. }) => {
                child_span!(&request.parent, "prepare", quorate.ballot = %ballot)
            }
            Some(Phase::Accepting { proposal, .. }) => {
                child_span!(&request.parent, "accept", quorate.ballot = %proposal.ballot)
            }
            Some(Phase::SetBack { .. }) => child_span!(&request.parent, "back off"),
            None => Span::none(),
        });
    });
}
