//! The cache of short values.

use bytes::Bytes;
use quorate_etcd::internals::{BYTES_MAX, ENTRY_BYTES, Lookups, VALUE_BYTES_MAX};

/// The value of `key`, which is "read" if the table was asked.
fn look_up(lookups: &mut Lookups, key: &[u8]) -> Option<Bytes> {
    lookups.get(key, || Ok(Some("read".into()))).unwrap()
}

#[test]
fn a_known_key_follows_its_changes_without_a_read() {
    let mut lookups = Lookups::default();
    look_up(&mut lookups, b"key");
    lookups.change(b"key", Some(b"changed"));
    assert_eq!(look_up(&mut lookups, b"key").unwrap(), "changed");
    lookups.change(b"key", None);
    assert_eq!(look_up(&mut lookups, b"key"), None);
    lookups.change(b"key", Some(&[0; VALUE_BYTES_MAX + 1]));
    assert_eq!(look_up(&mut lookups, b"key").unwrap(), "read");
}

#[test]
fn the_number_of_entries_is_limited() {
    let (mut lookups, most) = (Lookups::default(), BYTES_MAX / ENTRY_BYTES);
    for key in 0..2 * most {
        look_up(&mut lookups, &key.to_be_bytes());
        assert!(lookups.values.len() <= most);
    }
}
