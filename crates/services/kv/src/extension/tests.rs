//! Extensions in the log and in snapshots.

use super::*;
use crate::state_snapshot;
use crate::wire::Invalid;
use bytes::BytesMut;
use quorate::{StateMachine, Wire};
use quorate_claims::Command::{Open, Reign};

/// A map that receives each command as a follower does.
#[derive(Default)]
struct Log {
    map: Map,
    index: u64,
}

impl Log {
    fn apply(&mut self, command: &Command) -> Response {
        let mut encoded = BytesMut::new();
        command.encode(&mut encoded);
        let decoded = Command::decode(encoded.freeze()).unwrap();
        assert_eq!(decoded, *command);
        self.index += 1;
        self.map.apply(Index(self.index), &decoded)
    }

    fn extend(&mut self, extension: Extension) -> Response {
        self.apply(&extension.into_command(WriteOptions::default()))
    }

    fn put(&mut self, key: String) -> Response {
        let (key, value) = (key.into(), Bytes::new());
        self.apply(&Command::Put { key, value })
    }
}

#[test]
fn clients_cannot_use_an_extension() {
    let command = Extension::DeletePrefix("a".into()).into_command(WriteOptions::default());
    assert_eq!(command.checked(), Err(Invalid::NoTerms));
}

#[test]
fn a_snapshot_has_the_state_of_all_extensions() {
    let mut log = Log::default();
    log.extend(Extension::Raise {
        revision: 500,
        token: 900,
    });
    let written = Response::Written {
        revision: 501,
        existed: false,
    };
    assert_eq!(log.put("key".into()), written);
    let (first, second, epoch) = (LeaseId(902), LeaseId(903), 904);
    for command in [Open { ttl_ms: 1000 }, Open { ttl_ms: 1000 }, Reign] {
        log.apply(&Command::Claim(command));
    }
    for command in [
        Claiming::Checkpoint {
            epoch,
            clock_ms: 7,
            deadlines: vec![(first, 1000), (second, 1000)],
        },
        Claiming::Renew {
            lease: second,
            epoch,
        },
        Claiming::Attend {
            lease: first,
            name: "b".into(),
            parties: 2,
            after: 0,
        },
    ] {
        log.extend(Extension::Claim(command));
    }
    assert_eq!(log.map.claims().extension_parts().count(), 4);
    let mut saved = BytesMut::new();
    state_snapshot::save(&log.map, &mut saved);
    assert_eq!(state_snapshot::load(&mut saved), Some(log.map));
}

#[test]
fn deleting_a_prefix_lists_only_as_many_keys_as_watchers_get() {
    let mut log = Log::default();
    for key in ["a", "a/1", "a/2", "a0"] {
        log.put(key.into());
    }
    let (revision, few) = deleted(&log.extend(Extension::DeletePrefix("a/".into()))).unwrap();
    assert_eq!((revision, few.count), (5, 2));
    assert_eq!(few.keys, ["a/1", "a/2"]);
    for number in 0..=CHANGES_MAX {
        log.put(format!("b/{number}"));
    }
    let (_, many) = deleted(&log.extend(Extension::DeletePrefix("b/".into()))).unwrap();
    assert_eq!((many.count, many.keys.len()), (CHANGES_MAX as u64 + 1, 0));
    assert!(log.map.items().map(|item| item.key).eq(["a", "a0"]));
}

#[test]
fn owners_are_in_snapshots_until_their_leases_end() {
    let mut log = Log::default();
    let open = |session, lease_ttl_ms| {
        Extension::OpenOwned(OpenOwned {
            client: "shop".to_owned(),
            session,
            lease_ttl_ms,
        })
    };
    log.extend(open(7, None));
    log.extend(open(0, Some(1000)));
    let mut saved = BytesMut::new();
    state_snapshot::save(&log.map, &mut saved);
    let loaded = state_snapshot::load(&mut saved.freeze()).unwrap();
    assert_eq!(loaded, log.map);
    assert!(loaded.is_session_of("shop", 7) && !loaded.is_session_of("other", 7));

    let lease = LeaseId(2);
    assert_eq!(loaded.owner_of_lease(lease), Some(&"shop".into()));
    log.apply(&Command::Claim(quorate_claims::Command::Close { lease }));
    assert_eq!(log.map.owner_of_lease(lease), None);
}

fn deleted(response: &Response) -> Option<(u64, proto::DeletedKeys)> {
    match response.view() {
        ResponseView::Deleted(revision, keys) => Some((revision, keys)),
        ResponseView::Refused(_) | ResponseView::Plain => None,
    }
}
