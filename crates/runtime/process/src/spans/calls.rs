//! What the spans of clients and of servers have in common, by OpenTelemetry's conventions.

/// The extension of a response whose method the server is known to have, even if the call was refused.
#[derive(Clone, Copy, Debug)]
pub struct KnownMethod;

/// The name that gRPC's specification gives to the status with this number.
pub fn grpc_status_name(code: usize) -> &'static str {
    const NAMES: [&str; 17] = [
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
    NAMES.get(code).unwrap_or(&"UNKNOWN")
}

/// The `server.address` for the host of a URL. It has no brackets around an IPv6 address.
pub fn server_address(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']')
}
