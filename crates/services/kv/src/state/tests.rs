//! The map on its own, and compared with a plain map.

use super::*;
use proptest::prelude::*;
use std::collections::BTreeMap;

fn bytes(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

fn map(keys: &[&'static str]) -> Map {
    let mut map = Map::new();
    for (index, key) in keys.iter().enumerate() {
        let (key, value) = (bytes(key), bytes("v"));
        map.apply(Index(index as u64 + 1), &Command::Put { key, value });
    }
    map
}

fn keys(response: Response) -> (Vec<Bytes>, bool) {
    match response {
        Response::Items { items, more } => (items.into_iter().map(|i| i.key).collect(), more),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_swap_happens_only_on_what_was_expected() {
    let mut map = map(&["a"]);
    let mut swap = |index, expected| {
        let (key, new) = (bytes("a"), bytes("w"));
        map.apply(
            Index(index),
            &Command::CompareAndSwap { key, expected, new },
        )
    };
    let refused = swap(2, Expected::Absent);
    assert!(matches!(
        refused,
        Response::Swapped { revision: None, current: Some(item) } if item.revision == 1
    ));
    assert!(matches!(
        swap(3, Expected::Value(bytes("v"))),
        Response::Swapped {
            revision: Some(3),
            ..
        }
    ));
    assert!(matches!(
        swap(4, Expected::Revision(1)),
        Response::Swapped { revision: None, .. }
    ));
    assert!(matches!(
        swap(5, Expected::Revision(3)),
        Response::Swapped {
            revision: Some(5),
            ..
        }
    ));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    /// Keys are few enough to meet again, and enough for a tree of several levels.
    #[test]
    fn a_map_holds_what_a_plain_one_does_whatever_becomes_of_its_copies(
        changes in proptest::collection::vec((0..1500_u16, 0..4_u8), 0..6000),
        from in 0..1500_u16,
    ) {
        let bytes = |number: u16| Bytes::copy_from_slice(&number.to_be_bytes());
        let (mut map, mut plain) = (Map::new(), BTreeMap::new());
        let mut copies = Vec::new();
        for (at, (key, kind)) in changes.into_iter().enumerate() {
            let (key, revision) = (bytes(key), at as u64 + 1);
            if kind == 0 {
                prop_assert_eq!(map.remove(&key), plain.remove(&key).is_some());
            } else {
                let existed = map.set(Index(revision), &key, &key);
                prop_assert_eq!(existed, plain.insert(key, revision).is_some());
            }
            if at % 1000 == 0 {
                copies.push((map.clone(), plain.clone()));
            }
        }
        copies.push((map, plain));
        for (map, plain) in copies {
            prop_assert_eq!(map.items.len(), plain.len());
            let revisions = map.items().map(|item| (item.key, item.revision));
            prop_assert!(revisions.eq(plain.clone()));
            let (items, _) = map.range(&bytes(from), &Bytes::new(), 2000);
            let keys = items.into_iter().map(|item| item.key);
            prop_assert!(keys.eq(plain.range(bytes(from)..).map(|(key, _)| key.clone())));
        }
    }
}

#[test]
fn a_range_excludes_its_end_and_says_when_there_is_more() {
    let map = map(&["a", "b", "c"]);
    let range = |start, end, limit| {
        let (start, end) = (bytes(start), bytes(end));
        keys(map.query(&Query::Range { start, end, limit }))
    };
    assert_eq!(range("a", "c", 10), (vec![bytes("a"), bytes("b")], false));
    assert_eq!(range("b", "", 10), (vec![bytes("b"), bytes("c")], false));
    assert_eq!(range("", "", 2), (vec![bytes("a"), bytes("b")], true));
    assert_eq!(range("c", "a", 2), (vec![], false));
}

#[test]
fn deleting_what_is_not_there_changes_nothing() {
    let mut map = map(&["a"]);
    let key = bytes("b");
    let response = map.apply(Index(2), &Command::Delete { key });
    assert_eq!(
        response,
        Response::Written {
            revision: 0,
            existed: false
        }
    );
    let key = bytes("a");
    let response = map.apply(Index(3), &Command::Delete { key });
    assert_eq!(
        response,
        Response::Written {
            revision: 3,
            existed: true
        }
    );
}

#[test]
fn keys_end_with_their_lease_unless_they_were_set_again() {
    let mut map = map(&["a"]);
    let opened = quorate_claims::Command::Open { ttl_ms: 1000 };
    map.apply(Index(2), &Command::Claim(opened));
    let lease = Some(LeaseId(2));
    let put = |key| Command::Put {
        key: bytes(key),
        value: bytes("w"),
    };
    let on = |lease, command| {
        let guard = None;
        Command::On(WriteOptions { guard, lease }, Box::new(command))
    };
    map.apply(Index(3), &on(lease, put("a")));
    map.apply(Index(4), &on(lease, put("b")));
    map.apply(Index(5), &put("b"));
    let left_ms = ["a", "b"].map(|key| map.claims().left_ms(&bytes(key)));
    assert_eq!(left_ms, [Some(1000), None]);
    let close = quorate_claims::Command::Close { lease: LeaseId(2) };
    map.apply(Index(6), &Command::Claim(close));
    assert!(map.items().map(|item| item.key).eq([bytes("b")]));
    let late = map.apply(Index(7), &on(lease, put("a")));
    assert_eq!((late, map.get(&bytes("a"))), (Response::NoLease, None));
}

#[test]
fn who_has_lost_a_lock_changes_nothing() {
    use quorate_claims::{ALONE, ClaimId};
    let mut map = Map::new();
    let claims = |command| Command::Claim(command);
    map.apply(
        Index(1),
        &claims(quorate_claims::Command::Open { ttl_ms: 1000 }),
    );
    let id = ClaimId {
        lease: LeaseId(1),
        number: 1,
    };
    let claim = quorate_claims::Command::Claim {
        id,
        name: bytes("lock"),
        holders: ALONE,
        value: Bytes::new(),
        waits: true,
    };
    map.apply(Index(2), &claims(claim));
    let write = |token| {
        let (key, value) = (bytes("a"), bytes("v"));
        let guard = Some(Guard {
            lock: bytes("lock"),
            token,
        });
        let lease = None;
        Command::On(
            WriteOptions { guard, lease },
            Box::new(Command::Put { key, value }),
        )
    };
    assert_eq!(map.apply(Index(3), &write(1)), Response::NotHeld);
    assert!(matches!(
        map.apply(Index(4), &write(2)),
        Response::Written { revision: 4, .. }
    ));
    map.apply(Index(5), &claims(quorate_claims::Command::Release { id }));
    assert_eq!(map.apply(Index(6), &write(2)), Response::NotHeld);
    assert_eq!(map.get(&bytes("a")).map(|item| item.revision), Some(4));
}

#[test]
fn debug_text_of_write_options_is_that_of_stored_counterexamples() {
    let text = format!("{:?}", WriteOptions::default());
    assert_eq!(text, "Terms { guard: None, lease: None }");
}
