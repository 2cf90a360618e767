//! The work for the owners of sessions and leases. An iterator over a large map allocates, so allocations count walks.

use allocation_counter::measure;
use bytes::{BufMut, BytesMut};
use prost::Message;
use quorate::StateMachine;
use quorate_kv::Map;
use quorate_kv::proto::{ExtensionState, Owned};

const CLIENTS: u64 = 500;

/// A snapshot in which each client has one session, and two of them share `leases`.
fn snapshot(leases: u64) -> BytesMut {
    let owned = |client| Owned {
        client: format!("{client:03}"),
        sessions: vec![client],
        leases: (0..leases).filter(|lease| lease % 2 == client).collect(),
    };
    let state = ExtensionState {
        owners: (0..CLIENTS).map(owned).collect(),
        ..ExtensionState::default()
    };
    let mut bytes = BytesMut::new();
    // The marker of the section with the state of extensions.
    bytes.put_u32_le(u32::MAX - 1);
    bytes.put_u32_le(state.encoded_len() as u32);
    state.encode(&mut bytes).unwrap();
    bytes
}

fn load(leases: u64) -> Map {
    (Map::snapshots().unwrap().load)(&mut snapshot(leases)).unwrap()
}

#[test]
fn a_snapshot_walks_the_leases_once_for_all_clients() {
    let [without, with] = [0, 200].map(|leases| {
        let (map, mut saved) = (load(leases), BytesMut::new());
        let work = measure(|| (Map::snapshots().unwrap().save)(&map, &mut saved));
        assert_eq!(saved, snapshot(leases));
        work.count_total
    });
    assert!(with < without + CLIENTS / 10, "{without}, {with}");
}

#[test]
fn a_session_is_found_without_a_walk_over_the_clients() {
    let map = load(0);
    let work = measure(|| {
        assert!(map.session_has_owner(CLIENTS - 1) && !map.session_has_owner(CLIENTS));
    });
    assert_eq!(work.count_total, 0);
}
