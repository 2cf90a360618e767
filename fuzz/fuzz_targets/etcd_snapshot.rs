//! etcd's snapshot files: a damaged file is refused, or gives a store that can be read, compacted and saved again.
//!
//! Random bytes would never pass the checksum of the first pages. So the input is a list of changes to a valid file.
#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate_etcd_core::log::Sweep;
use quorate_etcd_core::log::command::Kind;
use quorate_etcd_core::pb::request_op::Request;
use quorate_etcd_core::{MemoryTable, View, Writer, pb, snapshot};
use std::io::Cursor;
use std::sync::LazyLock;

const PAGE_BYTES: usize = 4096;

fn save(table: &MemoryTable) -> Vec<u8> {
    let file = snapshot::write(&View::open(table).unwrap(), Cursor::new(Vec::new()));
    file.unwrap().into_inner()
}

/// Has a lease, a compaction, a deletion, a branch page, and a leaf of several pages.
static VALID: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let put = |key: &'static str, length, lease| {
        Request::Put(pb::PutRequest {
            key: key.into(),
            value: vec![1; length].into(),
            lease,
            ..Default::default()
        })
    };
    let delete = Request::Delete(pb::DeleteRangeRequest {
        key: "a".into(),
        ..Default::default()
    });
    let requests = [
        put("a", 1, 0),
        put("b", 17_000, 0),
        put("b", 1, 7),
        delete,
        put("a", 1, 7),
    ];
    let mut table = MemoryTable::default();
    let mut writer = Writer::open(&mut table).unwrap();
    writer
        .apply(&Kind::Grant(pb::LeaseGrantRequest { id: 7, ttl: 9 }))
        .unwrap();
    for request in requests.map(Some) {
        let txn = pb::TxnRequest {
            success: vec![pb::RequestOp { request }],
            ..Default::default()
        };
        writer.apply(&Kind::Txn(txn)).unwrap();
    }
    writer.apply(&Kind::Compact(3)).unwrap();
    writer.finish();
    save(&table)
});

fn all_keys(table: &MemoryTable) -> pb::RangeResponse {
    let all = pb::RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        ..Default::default()
    };
    View::open(table).unwrap().range(&all).unwrap()
}

fuzz_target!(|data: &[u8]| {
    let mut file = VALID.clone();
    let (changes, rest) = data.as_chunks();
    for &[page, offset, byte] in changes {
        // The structure of each page is in its first bytes.
        file[usize::from(page) * PAGE_BYTES % VALID.len() + usize::from(offset)] = byte;
    }
    if let [cut, _] = rest {
        file.truncate(VALID.len() * usize::from(*cut) / 256);
    }
    let mut table = MemoryTable::default();
    let Ok(imported) = snapshot::read(Cursor::new(file), &mut table, 0) else {
        return;
    };
    let (before, revision) = (all_keys(&table), imported.summary.revision);
    let sweep = Sweep {
        revision,
        changes_max: u32::MAX,
        bytes_max: u32::MAX,
    };
    let mut writer = Writer::open(&mut table).unwrap();
    writer.apply(&Kind::Compact(revision)).unwrap();
    writer.apply(&Kind::Sweep(sweep)).unwrap();
    writer.finish();
    let mut again = MemoryTable::default();
    snapshot::read(Cursor::new(save(&table)), &mut again, 0).unwrap();
    assert_eq!(all_keys(&again), before);
});
