//! The abstract log. Each entry has the table that the production code makes of the commands so far, and a reference: a
//! naive store that keeps a full copy of every revision. All reads of the table are compared with the reference.

use bytes::Bytes;
use quorate_etcd_core::log::command::Kind;
use quorate_etcd_core::log::{Expire, Outcome, Refusal, Renew, Sweep};
use quorate_etcd_core::pb::request_op::Request;
use quorate_etcd_core::pb::response_op::Response;
use quorate_etcd_core::pb::{self, KeyValue};
use quorate_etcd_core::{Error, Listing, MemoryTable, Revision, View, Writer, snapshot, txn};
use std::collections::BTreeMap;
use std::io::Cursor;
use std::sync::Arc;

pub(crate) const LEASE: i64 = 7;
pub(crate) const TTL: u64 = 2;

/// The name of a violated property.
pub(crate) type Verdict = Result<(), &'static str>;

pub(crate) fn require(holds: bool, property: &'static str) -> Verdict {
    if holds { Ok(()) } else { Err(property) }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Op {
    Put(&'static str),
    PutLeased(&'static str),
    PutBoth,
    Delete(&'static str),
    /// Puts `a`, deletes all keys, and puts `b`, in one revision.
    Replace,
    /// Compacts this many revisions before the present one.
    Compact(i64),
    Grant,
    Renew,
    Revoke,
    Sweep,
    Expire(u64),
}

fn all_keys(revision: Revision, limit: i64) -> pb::RangeRequest {
    pb::RangeRequest {
        key: "a".into(),
        range_end: "\0".into(),
        revision,
        limit,
        ..Default::default()
    }
}

fn command(op: Op, revision: Revision) -> Kind {
    let put = |key: &'static str, lease| {
        Request::Put(pb::PutRequest {
            key: key.into(),
            value: revision.to_string().into(),
            lease,
            prev_kv: true,
            ..Default::default()
        })
    };
    let delete = |key: &'static str, end: &'static str| {
        Request::Delete(pb::DeleteRangeRequest {
            key: key.into(),
            range_end: end.into(),
            prev_kv: true,
        })
    };
    let writes = match op {
        Op::Put(key) => vec![put(key, 0)],
        Op::PutLeased(key) => vec![put(key, LEASE)],
        Op::PutBoth => vec![put("a", 0), put("b", 0)],
        Op::Delete(key) => vec![delete(key, "")],
        Op::Replace => vec![put("a", 0), delete("a", "\0"), put("b", 0)],
        Op::Compact(back) => return Kind::Compact(revision - back),
        Op::Grant => {
            let (id, ttl) = (LEASE, TTL as i64);
            return Kind::Grant(pb::LeaseGrantRequest { id, ttl });
        }
        Op::Renew => {
            return Kind::Renew(Renew {
                ids: vec![LEASE],
                callers: Vec::new(),
            });
        }
        Op::Revoke => return Kind::Revoke(LEASE),
        Op::Expire(renewal) => return Kind::Expire(Expire { id: LEASE, renewal }),
        Op::Sweep => {
            return Kind::Sweep(Sweep {
                revision,
                changes_max: 2,
                bytes_max: u32::MAX,
            });
        }
    };
    // Each write is followed by a read of all keys.
    let requests = (writes.into_iter()).flat_map(|it| [it, Request::Range(all_keys(0, 0))]);
    let success = requests.map(Some).map(|request| pb::RequestOp { request });
    Kind::Txn(pb::TxnRequest {
        success: success.collect(),
        ..Default::default()
    })
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Reference {
    keys: BTreeMap<Bytes, KeyValue>,
    /// The keys at each revision, from 0.
    past: Vec<Vec<KeyValue>>,
    /// Each change, with the `prev_kv` of its event. A deletion has version 0.
    pub(crate) events: Vec<(KeyValue, Option<KeyValue>)>,
    pub(crate) compacted: Revision,
    pub(crate) has_lease: bool,
}

impl Reference {
    pub(crate) fn revision(&self) -> Revision {
        self.past.len() as i64 - 1
    }

    fn delete(&mut self, is_deleted: impl Fn(&KeyValue) -> bool) -> Vec<KeyValue> {
        let deleted = self.keys.values().filter(|kv| is_deleted(kv));
        let deleted: Vec<_> = deleted.cloned().collect();
        for old in &deleted {
            let deletion = KeyValue {
                key: old.key.clone(),
                mod_revision: self.revision() + 1,
                ..Default::default()
            };
            let before = self
                .past
                .last()
                .into_iter()
                .flatten()
                .find(|kv| kv.key == old.key);
            self.events.push((deletion, before.cloned()));
            self.keys.remove(&old.key);
        }
        deleted
    }

    /// Returns the keys in the operation's response.
    fn operate(&mut self, request: &Request) -> Vec<KeyValue> {
        match request {
            Request::Put(put) => {
                let (old, now) = (self.keys.get(&put.key).cloned(), self.revision() + 1);
                let new = KeyValue {
                    key: put.key.clone(),
                    create_revision: old.as_ref().map_or(now, |old| old.create_revision),
                    mod_revision: now,
                    version: old.as_ref().map_or(1, |old| old.version + 1),
                    value: put.value.clone(),
                    lease: put.lease,
                };
                self.keys.insert(put.key.clone(), new.clone());
                self.events.push((new, old.clone()));
                Vec::from_iter(old)
            }
            Request::Delete(it) => self.delete(|kv| kv.key == it.key || !it.range_end.is_empty()),
            _ => self.keys.values().cloned().collect(),
        }
    }

    /// The reference has no clock, so the table decides whether an expiry takes effect.
    fn apply(&mut self, op: Op, command: &Kind, keeps_lease: bool) -> Vec<Vec<KeyValue>> {
        let (events, mut results) = (self.events.len(), Vec::new());
        match command {
            Kind::Txn(_) if matches!(op, Op::PutLeased(_)) && !self.has_lease => {}
            Kind::Txn(txn) => results.extend(txn::both_branches(txn).map(|it| self.operate(it))),
            Kind::Compact(revision) => self.compacted = self.compacted.max(*revision),
            Kind::Grant(_) => self.has_lease = true,
            Kind::Expire(_) if keeps_lease => {}
            Kind::Expire(_) | Kind::Revoke(_) => {
                self.delete(|kv| kv.lease == LEASE);
                self.has_lease = false;
            }
            _ => {}
        }
        if self.events.len() > events {
            self.past.push(self.keys.values().cloned().collect());
        }
        results
    }
}

/// The log up to some command.
pub(crate) struct Entry {
    /// The entries before this one. The first is the empty log.
    pub(crate) earlier: Vec<Arc<Entry>>,
    pub(crate) op: Op,
    pub(crate) command: Kind,
    pub(crate) table: MemoryTable,
    pub(crate) reference: Reference,
    pub(crate) outcome: Outcome,
    pub(crate) changes: Vec<quorate_etcd_core::Change>,
    results: Vec<Vec<KeyValue>>,
}

impl Entry {
    pub(crate) fn empty() -> Self {
        Entry {
            earlier: Vec::new(),
            op: Op::Sweep,
            command: command(Op::Sweep, 0),
            table: MemoryTable::default(),
            reference: Reference {
                past: vec![Vec::new(); 2],
                ..Reference::default()
            },
            outcome: Outcome::default(),
            changes: Vec::new(),
            results: Vec::new(),
        }
    }

    pub(crate) fn view(&self) -> View<'_> {
        View::open(&self.table).expect("the table is intact")
    }

    pub(crate) fn append(self: &Arc<Self>, op: Op) -> Entry {
        let (mut table, mut reference) = (self.table.clone(), self.reference.clone());
        let command = command(op, reference.revision());
        let mut writer = Writer::open(&mut table).expect("the table is intact");
        let outcome = writer.apply(&command).expect("the table is intact");
        let keeps_lease = matches!(writer.view().lease(LEASE), Ok(Some(_)));
        let changes = writer.take_changes();
        writer.finish();
        Entry {
            earlier: self.earlier.iter().chain([self]).cloned().collect(),
            results: reference.apply(op, &command, keeps_lease),
            op,
            command,
            table,
            reference,
            outcome,
            changes,
        }
    }

    pub(crate) fn check(&self) -> Verdict {
        let view = self.view();
        self.check_reads(&view)?;
        for entry in self.earlier.iter().map(Arc::as_ref).chain([self]) {
            entry.check_response(&view)?;
        }
        self.check_space(&view)
    }

    /// The same reads must succeed on a store that is restored from a snapshot.
    pub(crate) fn check_snapshot(&self) -> Verdict {
        let mut table = MemoryTable::default();
        let file = snapshot::write(&self.view(), Cursor::new(Vec::new()));
        let read = file.and_then(|file| snapshot::read(file, &mut table, 0));
        let view = read.and_then(|_| View::open(&table));
        let checked = view.map(|view| self.check_reads(&view));
        require(
            matches!(checked, Ok(Ok(()))),
            "a snapshot keeps the history",
        )
    }

    fn check_reads(&self, view: &View<'_>) -> Verdict {
        let (reference, latest) = (&self.reference, self.reference.revision());
        let has_lease = matches!(view.lease(LEASE), Ok(Some(_)));
        require(
            has_lease == reference.has_lease,
            "a lease lasts until it ends",
        )?;
        for (revision, limit) in (1..=latest + 1).flat_map(|it| [(it, 0), (it, 1)]) {
            let request = all_keys(revision, limit);
            let response = match view.range(&request) {
                Err(Error::Refused(Refusal::FutureRevision)) if revision > latest => continue,
                Err(Error::Refused(Refusal::Compacted)) if revision < reference.compacted => {
                    continue;
                }
                Ok(response) if (reference.compacted..=latest).contains(&revision) => response,
                _ => return Err("a read is refused exactly if it is compacted or in the future"),
            };
            let all = &reference.past[revision as usize];
            let shown = all.len().min(if limit == 0 { usize::MAX } else { 1 });
            require(
                response.kvs == all[..shown],
                "a read in the past never changes",
            )?;
            let counts = (all.len() as i64, shown < all.len());
            require(
                (response.count, response.more) == counts,
                "a count ignores the limit",
            )?;
            let header = response.header.map(|header| header.revision);
            require(header == Some(latest), "a header has the latest revision")?;
            require(
                stream(view, request) == Some(response),
                "a stream equals its range",
            )?;
        }
        Ok(())
    }

    fn check_response(&self, later: &View<'_>) -> Verdict {
        let (Kind::Txn(txn), Refusal::None) = (&self.command, self.outcome.refusal()) else {
            return Ok(());
        };
        let Ok(Some(response)) = txn::response(Some(later), txn, &self.outcome) else {
            let before = self.outcome.revision - i64::from(self.outcome.has_changed);
            return require(
                later.summary.swept > before,
                "a response is available until the sweep",
            );
        };
        let results = response.responses.into_iter().map(|it| match it.response {
            Some(Response::Range(range)) => range.kvs,
            Some(Response::Put(put)) => Vec::from_iter(put.prev_kv),
            Some(Response::Delete(delete)) => delete.prev_kvs,
            _ => Vec::new(),
        });
        require(
            results.eq(self.results.clone()),
            "a response shows the moment of its operation",
        )
    }

    fn check_space(&self, view: &View<'_>) -> Verdict {
        let of_kind = |kind| self.table.0.iter().filter(move |(key, _)| key[0] == kind);
        let size: usize = of_kind(b'c').map(|(_, change)| change.len()).sum();
        let counted = (view.summary.size_bytes as usize, view.summary.keys as usize);
        require(
            counted == (size, self.reference.keys.len()),
            "the summary counts the table",
        )?;
        let (swept, events) = (view.summary.swept, &self.reference.events);
        let recent = events
            .iter()
            .filter(|(kv, _)| kv.mod_revision >= swept)
            .count();
        let kept = &self.reference.past[swept as usize];
        let needed = recent + kept.iter().filter(|kv| kv.mod_revision < swept).count();
        let is_tidy = of_kind(b'c').count() == needed
            && of_kind(b'k').count() <= needed
            && of_kind(b'u').count() <= recent;
        require(
            is_tidy,
            "a sweep deletes exactly what can no longer be read",
        )
    }
}

/// Joins the chunks of a `RangeStream`, each of which has one key.
fn stream(view: &View<'_>, request: pb::RangeRequest) -> Option<pb::RangeResponse> {
    let (mut listing, mut kvs) = (Listing::new(view, request).ok()?, Vec::new());
    loop {
        let mut chunk = listing.next_chunk(view, 1).ok()?;
        kvs.append(&mut chunk.kvs);
        if chunk.header.is_some() {
            return Some(pb::RangeResponse { kvs, ..chunk });
        }
    }
}
