//! The counterexample to limited retries is the one that its caption describes.

use quorate_known_bad_designs::limited_retries::{NOT_LOST, design, scenario};
use quorate_model::{Options, SafetyCheck, Verdict, check};

#[test]
fn acknowledged_item_is_deleted_after_three_refusals() {
    let report = SafetyCheck::new(design())
        .check(Options::default())
        .unwrap()
        .report;
    let property = report.property(NOT_LOST).unwrap();
    assert_eq!(
        (property.verdict, property.length),
        (Verdict::Refuted, Some(10))
    );
    let text = property.trace.as_ref().unwrap().to_string();
    assert_eq!(text.matches("n2 → n1: Unavailable").count(), 3, "{text}");
    let acknowledged = text.find("Acknowledged").unwrap();
    assert!(acknowledged < text.find("Delete").unwrap(), "{text}");
    assert!(!text.contains("Stored"), "{text}");
}

#[test]
fn unlimited_retries_lose_nothing() {
    assert!(check(scenario(false), Options::default()).unwrap().passed());
}
