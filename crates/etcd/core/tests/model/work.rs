//! The work of watchers, pages and leases, counted in entries of the table and in calls of the outbox.

use crate::rights::{add_user, grant};
use bytes::Bytes;
use quorate_etcd_core::log::accounts_change::Kind as Change;
use quorate_etcd_core::log::caller::Proof;
use quorate_etcd_core::log::command::Kind;
use quorate_etcd_core::log::{Accounts, Caller, Refusal};
use quorate_etcd_core::watch::{Outbox, StreamId, Watches};
use quorate_etcd_core::{
    Error, Listing, MemoryTable, Result, Slice, Table, View, Visitor, Writer, pb,
};
use std::cell::Cell;
use std::collections::BTreeMap;

const REVISIONS: i64 = 4000;

/// Counts the entries that scans read, of those whose key begins with this byte.
struct Counting(MemoryTable, Cell<i64>, u8);

impl Table for Counting {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.0.get(key)
    }

    fn scan(&self, first: &[u8], end: &[u8], visit: Visitor<'_>) -> Result<()> {
        self.0.scan(first, end, &mut |key, value| {
            self.1.set(self.1.get() + i64::from(key[0] == self.2));
            visit(key, value)
        })
    }

    fn scan_present(&self, first: &[u8], end: &[u8], visit: Visitor<'_>) -> Result<()> {
        self.0.scan_present(first, end, &mut |key, value| {
            self.1.set(self.1.get() + i64::from(key[0] == self.2));
            visit(key, value)
        })
    }
}

struct Events(i64);

impl Outbox for Events {
    fn is_full(&self, _: StreamId) -> bool {
        false
    }

    fn send(&mut self, _: StreamId, response: pb::WatchResponse) {
        self.0 += response.events.len() as i64;
    }
}

/// Resumes 100 watchers of `key` at different revisions. Returns their events, and the values that were read.
fn resume(key: &'static str) -> Result<(i64, i64)> {
    let mut table = MemoryTable::default();
    let mut writer = Writer::open(&mut table)?;
    for revision in 2..=REVISIONS {
        let key = if revision < REVISIONS {
            "busy"
        } else {
            "quiet"
        }
        .into();
        let request = Some(pb::request_op::Request::Put(pb::PutRequest {
            key,
            ..Default::default()
        }));
        let success = vec![pb::RequestOp { request }];
        writer.apply(&Kind::Txn(pb::TxnRequest {
            success,
            ..Default::default()
        }))?;
    }
    writer.finish();
    let (table, accounts, caller) = (
        Counting(table, Cell::new(0), b'c'),
        Accounts::default(),
        Caller::default(),
    );
    let slice = Slice {
        changes_max: 32,
        bytes_max: u32::MAX,
    };
    let (view, mut watches, mut events) = (
        View::open(&table)?,
        Watches::new(slice, usize::MAX),
        Events(0),
    );
    for stream in 0..100 {
        let start_revision = 2 + 40 * stream as i64;
        let create = pb::WatchCreateRequest {
            key: key.into(),
            start_revision,
            ..Default::default()
        };
        let create = pb::watch_request::Request::Create(create);
        watches.request(&view, accounts.access(&caller), stream, create, &mut events);
    }
    while watches.advance(&view, &accounts, &mut events)? {}
    Ok((events.0, table.1.get()))
}

#[test]
fn watchers_that_resume_share_their_reads_and_skip_other_keys() -> Result<()> {
    assert_eq!(resume("quiet")?, (100, 1));
    let (events, values) = resume("busy")?;
    assert_eq!(
        events,
        (0..100).map(|it| REVISIONS - 2 - 40 * it).sum::<i64>()
    );
    assert!(values < 3 * REVISIONS, "{values}");
    Ok(())
}

/// Changes `keys` in one revision. They get `value`, or are deleted.
fn change(table: &mut MemoryTable, keys: &[u32], value: Option<&'static str>) -> Result<()> {
    use pb::request_op::Request;
    let operation = |key: &u32| {
        let key = Bytes::from(format!("{key:04}"));
        let request = Some(match value {
            Some(value) => Request::Put(pb::PutRequest {
                key,
                value: value.into(),
                ..Default::default()
            }),
            None => Request::Delete(pb::DeleteRangeRequest {
                key,
                ..Default::default()
            }),
        });
        pb::RequestOp { request }
    };
    let mut writer = Writer::open(table)?;
    writer.apply(&Kind::Txn(pb::TxnRequest {
        success: keys.iter().map(operation).collect(),
        ..Default::default()
    }))?;
    writer.finish();
    Ok(())
}

/// The first keys at `revision`. `Range` and `RangeStream` must agree on them.
fn page(table: &dyn Table, revision: i64, limit: i64) -> Result<pb::RangeResponse> {
    let request = pb::RangeRequest {
        key: "0".into(),
        range_end: "a".into(),
        revision,
        limit,
        ..Default::default()
    };
    let view = View::open(table)?;
    let page = view.range(&request)?;
    let chunk = Listing::new(&view, request)?.next_chunk(&view, usize::MAX)?;
    assert_eq!(page, chunk);
    Ok(page)
}

#[test]
fn a_page_in_the_past_reads_only_the_history_of_its_own_keys() -> Result<()> {
    let (mut table, keys) = (MemoryTable::default(), Vec::from_iter(0..1000));
    change(&mut table, &keys, Some("old"))?;
    change(&mut table, &keys, Some("new"))?;
    let table = Counting(table, Cell::new(0), b'u');
    let page = page(&table, 2, 10)?;
    assert_eq!((page.count, page.kvs.len(), page.more), (1000, 10, true));
    assert!(page.kvs.iter().all(|kv| kv.value == "old"));
    // Each of the two calls may look one key ahead.
    assert!(table.1.get() <= 2 * 11, "{}", table.1.get());
    Ok(())
}

/// The response to a transaction that reads and writes is such a page too.
#[test]
fn a_page_in_the_recent_past_skips_the_keys_that_were_deleted_before() -> Result<()> {
    let (mut table, keys) = (MemoryTable::default(), Vec::from_iter(0..1000));
    change(&mut table, &keys, Some("value"))?;
    change(&mut table, &keys[4..], None)?;
    change(&mut table, &[0, 2, 3], None)?;
    change(&mut table, &[2, 5], Some("new"))?;
    let table = Counting(table, Cell::new(0), b'k');
    let recent = page(&table, 3, 0)?;
    let keys = Vec::from_iter(recent.kvs.iter().map(|kv| &kv.key));
    assert_eq!(keys, ["0000", "0001", "0002", "0003"]);
    assert_eq!(table.1.get(), 2 * 3);
    assert_eq!(page(&table, 2, 1)?.count, 1000);
    Ok(())
}

#[test]
fn a_page_in_the_past_counts_keys_that_were_deleted_and_created_again() -> Result<()> {
    // In each round, one bit of a key's number says whether it is put or deleted. So every such sequence occurs.
    let (mut table, mut then) = (MemoryTable::default(), Vec::new());
    for round in 0..5 {
        let (put, deleted): (Vec<u32>, _) = (0..32).partition(|key| (key >> round) & 1 == 1);
        for (keys, value) in [(put, Some("value")), (deleted, None)] {
            change(&mut table, &keys, value)?;
            then.push((View::open(&table)?.summary.revision, page(&table, 0, 0)?));
        }
    }
    for (revision, all) in then {
        for limit in [1, 5] {
            let page = page(&table, revision, limit)?;
            assert_eq!(page.count, all.count, "at {revision}");
            assert_eq!(page.kvs, all.kvs[..limit as usize], "at {revision}");
        }
    }
    Ok(())
}

/// Counts each stream's events and progress notifications, and the calls of `is_full`.
#[derive(Default)]
struct Streams {
    full: Option<StreamId>,
    checks: Cell<usize>,
    received: BTreeMap<StreamId, (usize, usize)>,
}

impl Outbox for Streams {
    fn is_full(&self, stream: StreamId) -> bool {
        self.checks.set(self.checks.get() + 1);
        self.full == Some(stream)
    }

    fn send(&mut self, stream: StreamId, response: pb::WatchResponse) {
        let (events, notifications) = self.received.entry(stream).or_default();
        *events += response.events.len();
        *notifications += usize::from(response.watch_id < 0);
    }
}

#[test]
fn a_commit_does_not_visit_the_watchers_of_a_full_stream() -> Result<()> {
    use pb::watch_request::Request;
    const WATCHERS: u32 = 1000;
    let (mut table, accounts, caller) = <(MemoryTable, Accounts, Caller)>::default();
    let slice = Slice {
        changes_max: 32,
        bytes_max: u32::MAX,
    };
    let (mut watches, mut out) = (Watches::new(slice, usize::MAX), Streams::default());
    let create = |key: u32| {
        Request::Create(pb::WatchCreateRequest {
            key: format!("{key:04}").into(),
            start_revision: 1,
            ..Default::default()
        })
    };
    let cancel = Request::Cancel(pb::WatchCancelRequest { watch_id: 7 });
    for key in 0..=WATCHERS {
        change(&mut table, &[key], Some("old"))?;
    }
    // Each watcher of the stream 0 is behind, at a revision of its own. The stream 1 has room.
    out.full = Some(0);
    let requests = (0..WATCHERS).map(create);
    let requests = requests.chain([cancel, Request::Progress(pb::Empty {})]);
    for (stream, request) in requests.map(|it| (0, it)).chain([(1, create(WATCHERS))]) {
        let view = View::open(&table)?;
        watches.request(&view, accounts.access(&caller), stream, request, &mut out);
    }
    while watches.advance(&View::open(&table)?, &accounts, &mut out)? {}

    out.checks.set(0);
    change(&mut table, &[WATCHERS], Some("new"))?;
    assert!(!watches.advance(&View::open(&table)?, &accounts, &mut out)?);
    assert!(out.checks.get() < 10, "{}", out.checks.get());
    assert_eq!((out.received[&0], out.received[&1]), ((0, 0), (2, 0)));

    out.full = None;
    while watches.advance(&View::open(&table)?, &accounts, &mut out)? {}
    assert_eq!(out.received[&0], (WATCHERS as usize - 1, 1));
    Ok(())
}

/// Lists a lease that has `keys`, as a user who may read `a/` to `a0`, `b`, and from `x` on. Returns whether that is allowed,
/// and the number of the lease's keys that were read.
fn see_lease(keys: impl IntoIterator<Item = String>) -> Result<(bool, i64)> {
    use crate::rights::{change, put, txn};
    use pb::permission::Kind::{Read, Write};
    let mut commands = vec![change(Change::AddRole("role".into()))];
    commands.extend([add_user("root", "root"), add_user("user", "role")].concat());
    commands.extend([
        grant(Read, "a/", "a0"),
        grant(Read, "a/0", "a/1"),
        grant(Read, "b", ""),
        grant(Write, "c", "d"),
        grant(Read, "x", "\0"),
        change(Change::Enable(true)),
        Kind::Grant(pb::LeaseGrantRequest { id: 7, ttl: 60 }),
    ]);
    let attach = |key| Kind::Txn(txn(put(key, 7), None));
    commands.extend(keys.into_iter().map(attach));
    let mut table = MemoryTable::default();
    let mut writer = Writer::open(&mut table)?;
    for command in commands {
        assert_eq!(writer.apply(&command)?.refusal(), Refusal::None);
    }
    writer.finish();
    let table = Counting(table, Cell::new(0), b'a');
    let caller = Caller {
        proof: Proof::Certificate.into(),
        name: "user".into(),
        revision: 0,
    };
    let view = View::open(&table)?;
    let is_allowed = match view.accounts()?.access(&caller).see_lease(&view, 7) {
        Err(Error::Refused(Refusal::PermissionDenied)) => false,
        other => other.map(|()| true)?,
    };
    Ok((is_allowed, table.1.get()))
}

#[test]
fn the_rights_to_a_lease_are_checked_with_one_key_for_each_permission() -> Result<()> {
    let many = |prefix| (0..500).map(move |it| format!("{prefix}{it}"));
    let keys = many("a/").chain(["b".into()]).chain(many("y"));
    assert_eq!(see_lease(keys)?, (true, 3));
    Ok(())
}

#[test]
fn a_key_next_to_a_permission_denies_its_lease() -> Result<()> {
    for denied in ["a", "a0", "b\0", "c", "w\u{7f}"] {
        let keys = ["a/", "a/0", "a/z", "b", "x", denied].map(String::from);
        assert!(!see_lease(keys)?.0, "{denied:?}");
    }
    Ok(())
}
