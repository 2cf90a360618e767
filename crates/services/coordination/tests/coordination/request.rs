//! The HTTP request for a step.

use http::header;
use quorate_coordination::internals::{IDEMPOTENCY_KEY, build, reason};
use quorate_coordination::saga::Next;
use serde_json::Value;

#[test]
fn credentials_move_to_a_header_and_any_key_fits_into_one() {
    let url = "http://shop:p%40ss@host:81/pay?a=b";
    let request = build(url, "é \"/1", Next::Undo(1), &Value::Null).unwrap();
    assert_eq!(request.uri(), "http://host:81/pay?a=b");
    let headers = request.headers();
    assert_eq!(headers[header::AUTHORIZATION], "Basic c2hvcDpwQHNz");
    assert_eq!(headers[IDEMPOTENCY_KEY], "\"%C3%A9%20%22/1/undo\"");
    assert_eq!(
        reason(url, b"p@ss, c2hvcDpwQHNz, /pay?a=b"),
        "***, ***, /pay?***"
    );
}
