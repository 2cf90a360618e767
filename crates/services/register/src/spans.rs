//! The spans of Paxos: each phase of each ballot that a traced request waits for.

use crate::{Key, Member};
use quorate::NodeId;
use quorate::spans::{Fallible, Followed, Following, caller, child_span};
use quorate_paxos::{Ballot, Phase};
use std::mem::{Discriminant, discriminant};
use std::sync::Arc;
use tracing::Span;

pub(crate) struct Request {
    /// The span of the present phase.
    span: Span,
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
    let (span, phase, parent, key) = (Span::none(), None, parent.clone(), key.clone());
    (!parent.is_disabled()).then(|| {
        requests.add(Request {
            span,
            phase,
            parent,
            key,
        })
    })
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
        request.span = Span::none();
        request.span = match attempt.map(|it| it.phase()) {
            Some(Phase::Preparing { ballot, .. }) => {
                child_span!(&request.parent, "prepare", quorate.ballot = %ballot)
            }
            Some(Phase::Accepting { proposal, .. }) => {
                child_span!(&request.parent, "accept", quorate.ballot = %proposal.ballot)
            }
            Some(Phase::SetBack { .. }) => child_span!(&request.parent, "back off"),
            None => Span::none(),
        };
    });
}
