//! Helpers for the attributes of client and server spans, as OpenTelemetry's conventions define them.

/// An HTTP response extension which says that the called method exists, so that the span of a refused call can name it.
#[derive(Clone, Copy, Debug)]
pub struct KnownMethod;

/// The names of gRPC's statuses, in the order of their numbers.
pub const GRPC_STATUS_NAMES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];

/// The name that gRPC's specification gives to the status with this number, or `UNKNOWN` if it has none.
pub fn grpc_status_name(code: usize) -> &'static str {
    GRPC_STATUS_NAMES.get(code).unwrap_or(&"UNKNOWN")
}

/// The `server.address` for the host of a URL. It has no brackets around an IPv6 address.
pub fn server_address(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']')
}
