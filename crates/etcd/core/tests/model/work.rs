//! The history that watchers read when they resume, counted in entries.

use bytes::Bytes;
use quorate_etcd_core::log::command::Kind;
use quorate_etcd_core::log::{Accounts, Caller};
use quorate_etcd_core::watch::{Outbox, StreamId, Watches};
use quorate_etcd_core::{MemoryTable, Result, Slice, Table, View, Visitor, Writer, pb};
use std::cell::Cell;

const REVISIONS: i64 = 4000;

/// Counts the values that scans read.
struct Counting(MemoryTable, Cell<i64>);

impl Table for Counting {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.0.get(key)
    }

    fn scan(&self, first: &[u8], end: &[u8], visit: Visitor<'_>) -> Result<()> {
        self.0.scan(first, end, &mut |key, value| {
            self.1.set(self.1.get() + i64::from(key[0] == b'c'));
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
        Counting(table, Cell::new(0)),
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
