//! The protocol's check as a test among others.
//!
//! A counterexample is kept in `tests/counterexamples`, and its steps are tried first from then on: commit it with the mended
//! protocol.

#[test]
fn what_is_acknowledged_is_kept() {
    quorate::checking::check_in_test(|| my_protocol::two_nodes(1));
}
