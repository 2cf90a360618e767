//! A client's span for a call, by OpenTelemetry's stable conventions for RPC (version 1.45).

use crate::members::never_connected;
use crate::named_leader;
use quorate_process::child_span;
use quorate_process::spans::{self, Fallible, grpc_status_name, server_address};
use std::cell::Cell;
use tonic::{Code, Status};
use tracing::field::Empty;

thread_local! {
    /// The method of the latest traced request. An attempt is an opaque future, so it cannot return its method.
    static METHOD: Cell<Option<String>> = const { Cell::new(None) };
}

/// Notes that the caller, which has a span, sends a request to `path`. [`Channel`](crate::Channel) does this for each call, but
/// does not see the requests of a shared stream.
pub fn note_method(path: &str) {
    METHOD.set(Some(path.trim_start_matches('/').to_owned()));
}

/// The span of the wait for one member. It ends as cancelled unless [`CallSpan::end`] is called.
pub(crate) struct CallSpan<'a> {
    span: Fallible,
    /// The method of the whole operation, because a wait for an earlier attempt sends no request.
    method: &'a mut Option<String>,
    code: Code,
}

impl<'a> CallSpan<'a> {
    pub(crate) fn new(member: &str, method: &'a mut Option<String>) -> Self {
        let span = Fallible::new(child_span!(
            spans::caller(),
            "call",
            otel.kind = "client",
            rpc.system.name = "grpc",
            rpc.method = Empty,
            rpc.status_code = Empty,
            rpc.system = "grpc",
            server.address = address(member).0,
            server.port = address(member).1
        ));
        let code = Code::Cancelled;
        CallSpan { span, method, code }
    }

    /// Runs `poll` in the span, so that its requests carry the span's context.
    pub(crate) fn in_scope<T>(&mut self, poll: impl FnOnce() -> T) -> T {
        if self.span.is_disabled() {
            return poll();
        }
        // An attempt of another operation may be polling this one.
        let outer = METHOD.replace(self.method.take());
        let polled = self.span.in_scope(poll);
        *self.method = METHOD.replace(outer);
        polled
    }

    pub(crate) fn end(mut self, failure: Option<&Status>) {
        self.code = failure.map_or(Code::Ok, Status::code);
        self.span.failure = failure.map(error_type);
    }
}

impl Drop for CallSpan<'_> {
    fn drop(&mut self) {
        if !self.span.is_disabled() {
            spans::name_call(&self.span, self.method.as_deref());
            self.span
                .record("rpc.status_code", grpc_status_name(self.code as usize));
        }
    }
}

fn error_type(status: &Status) -> &'static str {
    match status.code() {
        Code::Unavailable if named_leader(status).is_some() => "redirected",
        Code::Unavailable if never_connected(status) => "unreachable",
        code => grpc_status_name(code as usize),
    }
}

/// The host and the port.
fn address(member: &str) -> (&str, Option<i64>) {
    let (host, port) = member.rsplit_once(':').unwrap_or((member, ""));
    (server_address(host), port.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv6_address_has_no_brackets() {
        assert_eq!(address("[::1]:7001"), ("::1", Some(7001)));
        assert_eq!(address("a.example:7001"), ("a.example", Some(7001)));
    }

    #[test]
    fn each_status_has_the_name_of_its_code() {
        for number in 0..=17 {
            let name = grpc_status_name(number as usize).replace('_', "");
            assert_eq!(name, format!("{:?}", Code::from(number)).to_uppercase());
        }
    }
}
