//! The map in a snapshot of a member, and the answers that sessions keep: the bytes that Raft writes to the node's log.
//!
//! A map is encoded as its [items](crate::item) in key order. Leases and their claims, if any, come first: a marker
//! that is not a valid key length, their length (4 bytes), and a `Parts` message. The state of [extensions](crate::extension),
//! if any, follows in the same way. A response is one byte for its kind,
//! then its fields, with a presence flag (1 or 0) for each optional one.

use crate::item::{Item, load_item, save_item};
use crate::pages::Pages;
use crate::state::{Map, Response};
use crate::transaction::{Decided, Done};
use crate::{extension, wire};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::hash::Hasher;

const WRITTEN: u8 = 0;
const SWAPPED: u8 = 1;
/// An answer to a query, which no session keeps.
const NONE: u8 = 2;
const DECIDED: u8 = 3;
const TOO_LONG: u8 = 4;
const CLAIMED: u8 = 5;
const NOT_HELD: u8 = 6;
const NO_LEASE: u8 = 7;

/// Stands where the length of a key would, before leases.
const CLAIMS: u32 = u32::MAX;
/// The same before the state of extensions.
const EXTENSIONS: u32 = u32::MAX - 1;

fn save_section(marker: u32, section: &[u8], out: &mut BytesMut) {
    out.put_u32_le(marker);
    out.put_u32_le(section.len() as u32);
    out.put_slice(section);
}

fn load_section(bytes: &mut dyn Buf) -> Option<Bytes> {
    let length = bytes.try_get_u32_le().ok()? as usize;
    (length <= bytes.remaining()).then(|| bytes.copy_to_bytes(length))
}

pub(crate) fn save(map: &Map, out: &mut BytesMut) {
    save_sections(map, out);
    map.items.save(out);
}

/// Feeds the bytes of [`save`] to `hasher`, without a copy of all items in memory.
pub(crate) fn write_checksum(map: &Map, hasher: &mut dyn Hasher) {
    let mut sections = BytesMut::new();
    save_sections(map, &mut sections);
    hasher.write(&sections);
    map.items.write_saved(|bytes| hasher.write(bytes));
}

fn save_sections(map: &Map, out: &mut BytesMut) {
    if !map.claims().is_empty() {
        save_section(CLAIMS, &wire::save_claims(map.claims()), out);
    }
    if map.extended.in_use {
        save_section(EXTENSIONS, &extension::save(map), out);
    }
}

pub(crate) fn load(bytes: &mut dyn Buf) -> Option<Map> {
    let mut map = Map::new();
    let mut first = bytes.copy_to_bytes(bytes.remaining().min(4));
    if first == CLAIMS.to_le_bytes()[..] {
        *map.claims_mut() = wire::load_claims(load_section(bytes)?)?;
        first = bytes.copy_to_bytes(bytes.remaining().min(4));
    }
    if first == EXTENSIONS.to_le_bytes()[..] {
        extension::load(&mut map, load_section(bytes)?)?;
        first.clear();
    }
    map.items = Pages::load(first.chain(bytes))?;
    Some(map)
}

pub(crate) fn save_response(response: &Response, out: &mut BytesMut) {
    match response {
        Response::Written { revision, existed } => {
            out.put_u8(WRITTEN);
            out.put_u64_le(*revision);
            out.put_u8((*existed).into());
        }
        Response::Swapped { revision, current } => {
            out.put_u8(SWAPPED);
            out.put_u8(revision.is_some().into());
            out.put_u64_le(revision.unwrap_or(0));
            save_current(current.as_ref(), out);
        }
        Response::Decided(decided) => {
            out.put_u8(DECIDED);
            out.put_u8(decided.matched.into());
            out.put_u64_le(decided.revision);
            for step in &decided.steps {
                match step {
                    Done::Changed { existed } => {
                        out.put_u8(0);
                        out.put_u8((*existed).into());
                    }
                    Done::Got(item) => {
                        out.put_u8(1);
                        save_current(item.as_ref(), out);
                    }
                }
            }
        }
        Response::TooLong => out.put_u8(TOO_LONG),
        Response::Claimed(applied) => {
            out.put_u8(CLAIMED);
            out.put_slice(&wire::save_applied(applied));
        }
        Response::NotHeld => out.put_u8(NOT_HELD),
        Response::NoLease => out.put_u8(NO_LEASE),
        Response::Got(_) | Response::Items { .. } => out.put_u8(NONE),
    }
}

/// Encodes a key's item, if it exists.
fn save_current(current: Option<&Item>, out: &mut BytesMut) {
    out.put_u8(current.is_some().into());
    if let Some(item) = current {
        save_item(item, out);
    }
}

fn load_current(bytes: &mut Bytes) -> Option<Option<Item>> {
    Some(match bytes.try_get_u8().ok()? {
        0 => None,
        _ => Some(load_item(bytes)?),
    })
}

fn load_step(bytes: &mut Bytes) -> Option<Done> {
    Some(match bytes.try_get_u8().ok()? {
        0 => Done::Changed {
            existed: bytes.try_get_u8().ok()? != 0,
        },
        _ => Done::Got(load_current(bytes)?),
    })
}

pub(crate) fn load_response(mut bytes: Bytes) -> Option<Response> {
    let bytes = &mut bytes;
    let response = match bytes.try_get_u8().ok()? {
        WRITTEN => Response::Written {
            revision: bytes.try_get_u64_le().ok()?,
            existed: bytes.try_get_u8().ok()? != 0,
        },
        SWAPPED => {
            let matched = bytes.try_get_u8().ok()? != 0;
            let revision = bytes.try_get_u64_le().ok()?;
            Response::Swapped {
                revision: matched.then_some(revision),
                current: load_current(bytes)?,
            }
        }
        DECIDED => {
            let matched = bytes.try_get_u8().ok()? != 0;
            let revision = bytes.try_get_u64_le().ok()?;
            let mut steps = Vec::new();
            while !bytes.is_empty() {
                steps.push(load_step(bytes)?);
            }
            Response::Decided(Decided {
                matched,
                revision,
                steps,
            })
        }
        TOO_LONG => Response::TooLong,
        CLAIMED => Response::Claimed(wire::load_applied(std::mem::take(bytes))?),
        NOT_HELD => Response::NotHeld,
        NO_LEASE => Response::NoLease,
        _ => return None,
    };
    bytes.is_empty().then_some(response)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn items() -> impl Strategy<Value = Item> {
        let bytes = || proptest::collection::vec(any::<u8>(), 0..9).prop_map(Bytes::from);
        (bytes(), bytes(), any::<u64>()).prop_map(|(key, value, revision)| Item {
            key,
            value,
            revision,
        })
    }

    fn responses() -> impl Strategy<Value = Response> {
        let swapped = (any::<Option<u64>>(), proptest::option::of(items()));
        let step = prop_oneof![
            any::<bool>().prop_map(|existed| Done::Changed { existed }),
            proptest::option::of(items()).prop_map(Done::Got),
        ];
        let steps = proptest::collection::vec(step, 0..4);
        let decided = (any::<bool>(), any::<u64>(), steps);
        prop_oneof![
            (any::<u64>(), any::<bool>())
                .prop_map(|(revision, existed)| Response::Written { revision, existed }),
            swapped.prop_map(|(revision, current)| Response::Swapped { revision, current }),
            decided.prop_map(|(matched, revision, steps)| {
                Response::Decided(Decided {
                    matched,
                    revision,
                    steps,
                })
            }),
            Just(Response::TooLong),
        ]
    }

    proptest! {
        #[test]
        fn maps_come_back(items in proptest::collection::vec(items(), 0..20), cut in 1..16_usize) {
            let mut map = Map::new();
            for item in items {
                map.items.insert(&item.key, &item.value, item.revision);
            }
            let mut out = BytesMut::new();
            save(&map, &mut out);
            let bytes = out.freeze();
            let mut hasher = crc32fast::Hasher::new();
            write_checksum(&map, &mut hasher);
            prop_assert_eq!(hasher.finalize(), crc32fast::hash(&bytes));
            prop_assert_eq!(load(&mut bytes.clone()), Some(map));
            if bytes.len() > cut {
                prop_assert_eq!(load(&mut bytes.slice(..cut)), None);
            }
        }

        #[test]
        fn responses_come_back(response in responses()) {
            let mut out = BytesMut::new();
            save_response(&response, &mut out);
            prop_assert_eq!(load_response(out.freeze()), Some(response));
        }

        #[test]
        fn no_bytes_panic(bytes: Vec<u8>) {
            let bytes = Bytes::from(bytes);
            let _ = load(&mut bytes.clone());
            let _ = load_response(bytes);
        }
    }
}
