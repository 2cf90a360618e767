//! Version vectors and the conflict policies.

use super::*;
use crate::{Causality, Law, LawViolation, check_merge};
use proptest::prelude::*;
use std::collections::BTreeSet;

const FIELDS: Policy = Policy::MergeFields;
const SIBLINGS: Policy = Policy::KeepSiblings;

fn put_object(net: &mut Network, id: u32, json: &str, now_ms: u64) {
    let write = Write::new(bytes("k"), FIELDS.put(bytes(json)).unwrap(), now_ms);
    net.write(id, write).unwrap();
}

fn union(one: &[u8], other: &[u8]) -> Vec<u8> {
    Vec::from_iter(BTreeSet::from_iter(one.iter().chain(other).copied()))
}

#[test]
fn tokens_are_before_after_equal_or_concurrent() {
    let mut net = Network::new(2);
    let (first, concurrent) = (net.put(1, "k", "a", 0), net.put(2, "k", "b", 0));
    net.settle();
    let later = net.put(2, "k", "c", 0);
    assert_eq!(first.compare(&later), Causality::Before);
    assert_eq!(later.compare(&first), Causality::After);
    assert_eq!(first.compare(&first), Causality::Equal);
    assert_eq!(first.compare(&concurrent), Causality::Concurrent);
}

#[test]
fn equal_timestamps_are_decided_by_the_value() {
    for values in [["a", "b"], ["b", "a"]] {
        let mut net = Network::new(2);
        net.put(1, "k", values[0], 5);
        net.put(2, "k", values[1], 5);
        net.settle();
        assert_eq!(net.agreed(&LWW, "k"), ["b"]);
    }
}

#[test]
fn a_write_wins_although_the_clock_went_back() {
    let mut net = Network::new(2);
    net.put(1, "k", "first", 3_600_000);
    net.settle();
    let mut blind = put("k", "a second", 0);
    blind.context = Some(Token::default());
    net.write(2, blind).unwrap();
    net.settle();
    assert_eq!(net.agreed(&LWW, "k"), ["a second"]);
}

#[test]
fn a_concurrent_put_survives_a_delete_unless_the_last_writer_wins() {
    for (policy, deleted_ms, survives) in [
        (LWW, 4, true),
        (LWW, 5, false),
        (LWW, 6, false),
        (SIBLINGS, 6, true),
    ] {
        let mut net = Network::new(2);
        net.put(1, "k", "v", 5);
        net.delete(2, &policy, "k", deleted_ms);
        net.settle();
        assert_eq!(net.machine(1).status().tombstones, 0);
        let values = net.agreed(&policy, "k");
        assert_eq!(!values.is_empty(), survives, "{policy:?} at {deleted_ms}");
    }
}

#[test]
fn two_clients_of_one_replica_keep_at_most_two_siblings() {
    let mut net = Network::new(1);
    let mut contexts = [Token::default(), Token::default()];
    for n in 0..20 {
        let mut write = put("k", &format!("v{n}"), n as u64);
        write.context = Some(contexts[n % 2].clone());
        contexts[n % 2] = net.write(1, write).unwrap();
    }
    assert_eq!(net.read(1, &SIBLINGS, "k"), ["v18", "v19"]);
}

#[test]
fn concurrent_changes_of_different_fields_all_take_effect() {
    let mut net = Network::new(2);
    put_object(&mut net, 1, r#"{"a": 1, "b": [1, 2], "c": 1, "d": 1}"#, 1);
    net.settle();
    put_object(&mut net, 1, r#"{"a": 2, "b": [1, 2], "d": "early"}"#, 2);
    put_object(&mut net, 2, r#"{"a":1,"b":[1,3],"c":1,"d":"a \" b"}"#, 3);
    net.settle();
    let merged = r#"{"a":2,"b":[1,3],"d":"a \" b"}"#;
    assert_eq!(net.agreed(&FIELDS, "k"), [merged]);
}

#[test]
fn merging_by_field_refuses_other_values_than_objects() {
    for value in ["", "[]", "1", "{", r#"{"a":}"#, "{} {}"] {
        let error = FIELDS.put(bytes(value)).unwrap_err().to_string();
        assert!(error.contains("needs a JSON object"), "{value}: {error}");
    }
}

#[test]
fn a_users_function_combines_all_siblings() {
    let mut net = Network::new(3);
    for (id, value) in [(1, "ac"), (2, "b"), (3, "cd")] {
        net.put(id, "k", value, 0);
    }
    net.settle();
    assert_eq!(net.agreed(&Policy::custom(union), "k"), ["abcd"]);
}

#[test]
fn check_merge_names_the_broken_law() {
    let broken = |function: fn(&[u8], &[u8]) -> Vec<u8>| match check_merge(
        &function,
        (0..100).map(|n: u8| [n]),
    ) {
        Err(LawViolation::Broken { law, .. }) => Some(law),
        Err(other) => panic!("{other}"),
        Ok(()) => None,
    };
    assert_eq!(broken(union), None);
    assert_eq!(broken(|a, b| vec![a[0] + b[0]]), Some(Law::Idempotent));
    assert_eq!(broken(|_, b| b.to_vec()), Some(Law::Commutative));
    let mean = |a: &[u8], b: &[u8]| vec![a[0].midpoint(b[0])];
    assert_eq!(broken(mean), Some(Law::Associative));
    let only_the_last = |a: &[u8], b: &[u8]| if a == [99] { a } else { a.min(b) }.to_vec();
    assert_eq!(broken(only_the_last), Some(Law::Commutative));
    let too_few = check_merge(&union, ["a", "a", "b"]);
    assert_eq!(too_few, Err(LawViolation::TooFewSamples));
}

#[test]
fn check_merge_finds_a_function_with_state() {
    let calls = std::sync::atomic::AtomicU8::new(0);
    let counting =
        move |_: &[u8], _: &[u8]| vec![calls.fetch_add(1, std::sync::atomic::Ordering::Relaxed)];
    let violation = check_merge(&counting, ["a", "b", "c"]).unwrap_err();
    assert!(violation.to_string().contains("not deterministic"));
}

fn object() -> impl Strategy<Value = String> {
    prop::collection::btree_map("[a-c]", 0..3, 0..3).prop_map(|fields| {
        let fields = fields.iter().map(|(name, n)| format!("\"{name}\":{n}"));
        format!("{{{}}}", Vec::from_iter(fields).join(","))
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// The result of a policy depends on the set of concurrent writes, and not on the replicas that accepted them.
    #[test]
    fn policies_do_not_depend_on_the_order_of_siblings(
        writes in prop::collection::vec((object(), 0..2u64), 3),
        order in Just(vec![1, 2, 3]).prop_shuffle(),
    ) {
        let resolved = |order: &[u32]| {
            let mut net = Network::new(3);
            for (id, (json, now_ms)) in order.iter().zip(&writes) {
                put_object(&mut net, *id, json, *now_ms);
            }
            net.round();
            [LWW, FIELDS, SIBLINGS, Policy::custom(union)].map(|policy| net.agreed(&policy, "k"))
        };
        prop_assert_eq!(resolved(&[1, 2, 3]), resolved(&order));
    }

    #[test]
    fn merging_fields_is_commutative_associative_and_idempotent(
        histories in prop::collection::vec(prop::collection::vec((object(), 0..3u64), 1..3), 4),
    ) {
        let fields = |history: &Vec<(String, u64)>| {
            history.iter().fold(crate::Fields::default(), |fields, (json, time)| {
                let object = crate::Object::parse(json.as_bytes()).unwrap();
                fields.updated(&object, crate::HybridTime::from_bits(*time))
            })
        };
        let merge = |one: &[u8], other: &[u8]| {
            let one: crate::Fields = from_slice(one).unwrap();
            to_vec(&one.merged(&from_slice(other).unwrap()))
        };
        let result = check_merge(&merge, histories.iter().map(|history| to_vec(&fields(history))));
        prop_assert!(!matches!(result, Err(LawViolation::Broken { .. })), "{result:?}");
    }
}
