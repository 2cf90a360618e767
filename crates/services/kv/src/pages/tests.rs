//! Pages compared with a plain map.

use super::*;
use crate::item::save_item;
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::BTreeMap;

fn saved(pages: &Pages) -> BytesMut {
    let mut out = BytesMut::new();
    pages.save(&mut out);
    out
}

fn one_by_one<'a>(items: impl IntoIterator<Item = &'a Item>) -> BytesMut {
    let mut out = BytesMut::new();
    items.into_iter().for_each(|item| save_item(item, &mut out));
    out
}

/// Few enough to meet again; some are longer than a page.
fn keys() -> impl Strategy<Value = Bytes> {
    let long = (0..3_u8).prop_map(|byte| vec![byte; PAGE_BYTES + 1]);
    prop_oneof![9 => vec(0..3_u8, 0..4), 1 => long].prop_map(Bytes::from)
}

/// A key, the length of its value or a removal, and whether a restart follows.
fn changes() -> impl Strategy<Value = Vec<(Bytes, Option<usize>, bool)>> {
    let length = proptest::option::weighted(0.6, 0..2 * INLINE_BYTES_MAX);
    vec((keys(), length, proptest::bool::weighted(0.05)), 0..80)
}

proptest! {
    #[test]
    fn pages_agree_with_a_plain_map(changes in changes(), start in keys()) {
        let (mut pages, mut plain) = (Pages::default(), BTreeMap::new());
        for (revision, (key, length, restarts)) in (1..).zip(changes) {
            let (clone, before) = (pages.clone(), one_by_one(plain.values()));
            match length.map(|length| Bytes::from(vec![revision as u8; length])) {
                Some(value) => {
                    let existed = pages.insert(&key, &value, revision);
                    let item = Item { key: key.clone(), value, revision };
                    prop_assert_eq!(existed, plain.insert(key.clone(), item).is_some());
                }
                None => prop_assert_eq!(pages.remove(&key), plain.remove(&key).is_some()),
            }
            prop_assert_eq!(saved(&clone), before);
            if restarts {
                let loaded = Pages::load(saved(&pages)).unwrap();
                prop_assert_eq!(&loaded, &pages);
                pages = loaded;
            }
            prop_assert_eq!(pages.get(&key), plain.get(&key).cloned());
            prop_assert_eq!(pages.len(), plain.len());
        }
        let expected = plain.range(start.clone()..).map(|(_, item)| item.clone());
        prop_assert!(pages.from(&start).eq(expected));
    }
}

#[test]
fn pages_stay_short_and_go_with_their_last_item() {
    let mut pages = Pages::default();
    let keys = || (0..5000_u32).map(|number| (number * 7919 % 5000).to_be_bytes());
    assert!(keys().all(|key| !pages.insert(&key, &Bytes::new(), 1)));
    let is_short = |page: &Page| page.packed.capacity() <= PAGE_BYTES;
    assert!(pages.all().all(is_short));
    assert!(
        keys().all(|key| pages.from(&key).next().unwrap().key == key[..] && pages.remove(&key))
    );
    assert_eq!(pages.all().count(), 0);
}

#[test]
fn keys_that_do_not_ascend_are_refused() {
    let [a, b] = ["a", "b"].map(|key| Item {
        key: key.into(),
        value: Bytes::new(),
        revision: 1,
    });
    assert!(Pages::load(one_by_one([&a, &b])).is_some());
    assert!(Pages::load(one_by_one([&b, &a])).is_none());
    assert!(Pages::load(one_by_one([&a, &a])).is_none());
}
