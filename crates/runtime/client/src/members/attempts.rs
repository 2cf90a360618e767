//! The attempts of one operation that have not been answered yet.
//!
//! An attempt that times out is not cancelled. On a slow link its request or answer is still on its way, and a new
//! attempt would send the same bytes behind it and time out as well. So it continues while other members are asked.
//!
//! The first answer counts. The request is repeated at the same member only after five attempt timeouts.
//!
//! The timeout of the whole operation must be long enough for the transfer. Uploads may occupy a connection for 5 to 10
//! seconds without any answer, which is one value of 1 MiB at 1 Mbit/s.

use crate::spans::CallSpan;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;

/// A member that has not answered for so many attempt timeouts gets the request again, in case it has dropped it.
const REPEAT_TIMEOUTS: u32 = 5;

/// At most two for each member: the first one and the latest.
pub(super) struct Attempts<F> {
    attempts: Vec<Attempt<F>>,
    repeat_after: Duration,
    /// The gRPC method, once a traced attempt has sent its request.
    method: Option<String>,
}

struct Attempt<F> {
    member: String,
    began: Instant,
    answer: Pin<Box<F>>,
}

impl<T, F: Future<Output = Result<T, Status>>> Attempts<F> {
    pub(super) fn new(attempt_timeout: Duration) -> Self {
        Attempts {
            attempts: Vec::new(),
            repeat_after: attempt_timeout.saturating_mul(REPEAT_TIMEOUTS),
            method: None,
        }
    }

    /// Makes an attempt at `member`, unless a recent one is still unanswered.
    pub(super) fn ask(&mut self, member: &str, attempt: impl FnOnce() -> F) {
        if let Some(latest) = latest(&self.attempts, member) {
            if self.attempts[latest].began.elapsed() < self.repeat_after {
                return;
            }
            if self.attempts[..latest].iter().any(|it| it.member == member) {
                self.attempts.remove(latest);
            }
        }
        self.attempts.push(Attempt {
            member: member.to_owned(),
            began: Instant::now(),
            answer: Box::pin(attempt()),
        });
    }

    /// Waits for the success of any attempt, which it returns with its member, or for the failure of the latest
    /// attempt at `member`. Other failures are dropped: those attempts already count as having timed out.
    pub(super) async fn answer(&mut self, member: &str) -> Result<(String, T), Status> {
        let mut span = CallSpan::new(member, &mut self.method);
        let attempts = &mut self.attempts;
        let answer = poll_fn(|cx| span.in_scope(|| poll_all(attempts, member, cx))).await;
        span.end(answer.as_ref().err());
        answer
    }
}

fn poll_all<T, F: Future<Output = Result<T, Status>>>(
    attempts: &mut Vec<Attempt<F>>,
    member: &str,
    cx: &mut Context<'_>,
) -> Poll<Result<(String, T), Status>> {
    let mut at = 0;
    while at < attempts.len() {
        let Poll::Ready(answer) = attempts[at].answer.as_mut().poll(cx) else {
            at += 1;
            continue;
        };
        let is_awaited = latest(attempts, member) == Some(at);
        let ended = attempts.remove(at);
        if answer.is_ok() || is_awaited {
            return Poll::Ready(answer.map(|answer| (ended.member, answer)));
        }
    }
    Poll::Pending
}

fn latest<F>(attempts: &[Attempt<F>], member: &str) -> Option<usize> {
    attempts.iter().rposition(|it| it.member == member)
}
