//! Users can store identities in their own commands and states, with serde.

use quorate::replica::{SessionId, Term};
use quorate::{Index, NodeId};
use quorate_coordination::ClaimId;
use quorate_transactions::TransactionId;

#[test]
fn identities_are_read_and_written_as_json() {
    let text = r#"[1,2,3,4,{"lease":5,"number":6},"3-1.57-9f86d081884c7d65"]"#;
    let read: (NodeId, Term, Index, SessionId, ClaimId, TransactionId) =
        serde_json::from_str(text).unwrap();
    assert_eq!(serde_json::to_string(&read).unwrap(), text);
    assert!(serde_json::from_str::<TransactionId>(r#""3-1""#).is_err());
}
