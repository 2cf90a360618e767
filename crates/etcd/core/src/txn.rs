//! Transactions. A put or a deletion is a transaction with one operation.
//!
//! A transaction that writes passes four steps: the member that was asked [validates](validate) it, every member plans
//! and applies it, and the first member builds the [response] from the [`Outcome`] and the history.

use crate::layout::{Position, Version};
use crate::log::{Outcome, Refusal};
use crate::pb::compare::{Operand, Relation, Target};
use crate::pb::request_op::Request;
use crate::pb::response_op::Response;
use crate::pb::{self, Compare, KeyValue, PutRequest, RequestOp, TxnRequest, TxnResponse};
use crate::{Error, KEY_BYTES_MAX, KeyRange, Result, View, header, range};
use bytes::Bytes;
use std::collections::BTreeSet;

const NO_KEY: Error = Error::Invalid("key is not provided");

fn requests(operations: &[RequestOp]) -> impl Iterator<Item = &Request> {
    operations.iter().filter_map(|it| it.request.as_ref())
}

fn branch(txn: &TxnRequest, has_succeeded: bool) -> impl Iterator<Item = &Request> {
    requests(match has_succeeded {
        true => &txn.success,
        false => &txn.failure,
    })
}

/// The operations of both branches, without those of nested transactions.
pub fn both_branches(txn: &TxnRequest) -> impl Iterator<Item = &Request> {
    branch(txn, true).chain(branch(txn, false))
}

/// Checks the rules that do not depend on the state. Nested transactions share the limit on operations.
pub fn validate(txn: &TxnRequest, operations_max: usize) -> Result<()> {
    validate_operations(txn, operations_max)?;
    for operations in [&txn.success, &txn.failure] {
        // The usual transaction has one put, and should not pay for the sets.
        if operations.len() > 1 || requests(operations).any(|it| matches!(it, Request::Txn(_))) {
            Writes::of(operations)?;
        }
    }
    Ok(())
}

fn validate_operations(txn: &TxnRequest, operations_max: usize) -> Result<()> {
    let longest = (txn.compare.len().max(txn.success.len())).max(txn.failure.len());
    let left = operations_max.checked_sub(longest);
    let left = left.ok_or(Error::Invalid("too many operations in txn request"))?;
    if txn.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(NO_KEY);
    }
    for operation in txn.success.iter().chain(&txn.failure) {
        match &operation.request {
            Some(Request::Range(request)) => range::validate(request)?,
            Some(Request::Put(put)) => validate_put(put)?,
            Some(Request::Delete(delete)) if delete.key.is_empty() => return Err(NO_KEY),
            Some(Request::Delete(_)) => {}
            Some(Request::Txn(nested)) => validate_operations(nested, left)?,
            None => return Err(Refusal::KeyNotFound.into()),
        }
    }
    Ok(())
}

fn validate_put(put: &PutRequest) -> Result<()> {
    if put.key.is_empty() {
        Err(NO_KEY)
    } else if put.ignore_value && !put.value.is_empty() {
        Err(Error::Invalid("value is provided"))
    } else if put.ignore_lease && put.lease != 0 {
        Err(Error::Invalid("lease is provided"))
    } else if put.key.len() > KEY_BYTES_MAX {
        Err(Error::KeyTooLong(put.key.len()))
    } else {
        Ok(())
    }
}

/// The keys that a branch may write.
#[derive(Default)]
struct Writes<'a> {
    puts: BTreeSet<&'a Bytes>,
    deletes: Vec<KeyRange>,
}

impl<'a> Writes<'a> {
    /// Fails if a key may be written twice. As in etcd, deletions without an end are not considered, nor are those of a
    /// later nested transaction. So the history must allow several changes of a key in one revision.
    fn of(operations: &'a [RequestOp]) -> Result<Self> {
        let mut writes = Writes::default();
        for request in requests(operations) {
            if let Request::Delete(delete) = request {
                let range = KeyRange::new(&delete.key, &delete.range_end);
                if !matches!(range, KeyRange::From(_)) {
                    writes.deletes.push(range);
                }
            }
        }
        for request in requests(operations) {
            if let Request::Txn(nested) = request {
                let (success, failure) =
                    (Writes::of(&nested.success)?, Writes::of(&nested.failure)?);
                for key in success.puts.union(&failure.puts) {
                    writes.add_put(key)?;
                }
                writes.deletes.extend(success.deletes);
                writes.deletes.extend(failure.deletes);
            }
        }
        for request in requests(operations) {
            if let Request::Put(put) = request {
                writes.add_put(&put.key)?;
            }
        }
        Ok(writes)
    }

    fn add_put(&mut self, key: &'a Bytes) -> Result<()> {
        match self.puts.insert(key) && !self.deletes.iter().any(|range| range.contains(key)) {
            true => Ok(()),
            false => Err(Error::Invalid("duplicate key given in txn request")),
        }
    }
}

/// The path through a transaction and its nested ones.
#[derive(Default)]
pub(crate) struct Plan<'a> {
    pub(crate) branches: Vec<bool>,
    pub(crate) operations: Vec<&'a Request>,
}

impl View<'_> {
    /// Evaluates all comparisons on the state before the transaction, and checks that its operations will succeed.
    pub(crate) fn plan<'a>(&self, txn: &'a TxnRequest, plan: &mut Plan<'a>) -> Result<()> {
        let mut has_succeeded = true;
        for compare in &txn.compare {
            has_succeeded = has_succeeded && self.holds(compare)?;
        }
        plan.branches.push(has_succeeded);
        for request in branch(txn, has_succeeded) {
            match request {
                Request::Range(range) if range.revision != 0 => {
                    self.check_revision(range.revision)?;
                }
                Request::Put(put) => self.check_put(put)?,
                Request::Txn(nested) => self.plan(nested, plan)?,
                Request::Range(_) | Request::Delete(_) => {}
            }
            plan.operations.push(request);
        }
        Ok(())
    }

    fn check_put(&self, put: &PutRequest) -> Result<()> {
        if put.lease != 0 && self.lease(put.lease)?.is_none() {
            return Err(Refusal::LeaseNotFound.into());
        }
        let needs_key = put.ignore_value || put.ignore_lease;
        if needs_key && !self.latest(&put.key)?.is_some_and(|it| it.is_live()) {
            return Err(Refusal::KeyNotFound.into());
        }
        Ok(())
    }

    /// Whether all keys of the range pass. Without keys, all numbers are 0, and no comparison of values holds.
    fn holds(&self, compare: &Compare) -> Result<bool> {
        let mut verdict = None;
        let range = KeyRange::new(&compare.key, &compare.range_end);
        self.each(&range, self.now(), |_, version| {
            Ok(*verdict.insert(self.holds_for(compare, version)?))
        })?;
        match verdict {
            Some(verdict) => Ok(verdict),
            None if compare.target() == Target::Value => Ok(false),
            None => self.holds_for(compare, Version::default()),
        }
    }

    fn holds_for(&self, compare: &Compare, version: Version) -> Result<bool> {
        let modified = version.position.revision;
        // An operand of the wrong kind counts as zero.
        let order = match (Target::try_from(compare.target), &compare.operand) {
            (Ok(Target::Version), Some(Operand::Version(it))) => version.puts.cmp(it),
            (Ok(Target::Version), _) => version.puts.cmp(&0),
            (Ok(Target::Create), Some(Operand::CreateRevision(it))) => version.created.cmp(it),
            (Ok(Target::Create), _) => version.created.cmp(&0),
            (Ok(Target::Mod), Some(Operand::ModRevision(it))) => modified.cmp(it),
            (Ok(Target::Mod), _) => modified.cmp(&0),
            (Ok(Target::Lease), Some(Operand::Lease(it))) => version.lease.cmp(it),
            (Ok(Target::Lease), _) => version.lease.cmp(&0),
            (Ok(Target::Value), Some(Operand::Value(it))) => self.load(version)?.value.cmp(it),
            (Ok(Target::Value), _) => self.load(version)?.value.len().cmp(&0),
            (Err(_), _) => std::cmp::Ordering::Equal,
        };
        Ok(match Relation::try_from(compare.relation) {
            Ok(Relation::Equal) => order.is_eq(),
            Ok(Relation::Greater) => order.is_gt(),
            Ok(Relation::Less) => order.is_lt(),
            Ok(Relation::NotEqual) => order.is_ne(),
            Err(_) => true,
        })
    }

    /// Answers a transaction that has only ranges.
    pub fn read_only_txn(&self, txn: &TxnRequest) -> Result<TxnResponse> {
        let mut plan = Plan::default();
        self.plan(txn, &mut plan)?;
        let outcome = Outcome {
            revision: self.summary.revision,
            branches: plan.branches,
            ..Outcome::default()
        };
        let response = response(Some(self), txn, &outcome)?;
        response.ok_or(Error::Damaged("a transaction has left its plan"))
    }
}

/// Builds the response of an applied transaction. Returns `None` if that needs a view and none is given.
///
/// The view may be any later one. Once the sweep has passed the transaction, the error is [`Refusal::Compacted`].
pub fn response(
    view: Option<&View<'_>>,
    txn: &TxnRequest,
    outcome: &Outcome,
) -> Result<Option<TxnResponse>> {
    let mut replay = Replay {
        view,
        now: Position::after(outcome.revision - i64::from(outcome.has_changed)),
        branches: outcome.branches.iter(),
        deleted: outcome.deleted.iter(),
        lacks_view: false,
    };
    let mut response = replay.txn(txn)?;
    response.header = header(outcome.revision);
    Ok((!replay.lacks_view).then_some(response))
}

/// Follows an applied transaction through the history.
struct Replay<'a> {
    view: Option<&'a View<'a>>,
    /// The position of the transaction's next change.
    now: Position,
    branches: std::slice::Iter<'a, bool>,
    deleted: std::slice::Iter<'a, u32>,
    lacks_view: bool,
}

impl Replay<'_> {
    fn txn(&mut self, txn: &TxnRequest) -> Result<TxnResponse> {
        let succeeded = self.branches.next() == Some(&true);
        let responses = branch(txn, succeeded).map(|request| {
            let response = Some(self.operation(request)?);
            Ok(pb::ResponseOp { response })
        });
        Ok(TxnResponse {
            header: header(0),
            succeeded,
            responses: responses.collect::<Result<_>>()?,
        })
    }

    fn operation(&mut self, request: &Request) -> Result<Response> {
        Ok(match request {
            Request::Range(range) => {
                let response = self.range(range)?;
                let header = self.pass(0);
                Response::Range(pb::RangeResponse { header, ..response })
            }
            Request::Put(put) => {
                let prev_kv = self.previous(put.prev_kv, &put.key, &Bytes::new())?.pop();
                let header = self.pass(1);
                Response::Put(pb::PutResponse { header, prev_kv })
            }
            Request::Delete(delete) => {
                let prev_kvs = self.previous(delete.prev_kv, &delete.key, &delete.range_end)?;
                let deleted = self.deleted.next().copied().unwrap_or_default();
                Response::Delete(pb::DeleteRangeResponse {
                    header: self.pass(deleted),
                    deleted: deleted.into(),
                    prev_kvs,
                })
            }
            Request::Txn(nested) => Response::Txn(self.txn(nested)?),
        })
    }

    /// Moves past the changes of an operation, and returns its header.
    fn pass(&mut self, changes: u32) -> Option<pb::ResponseHeader> {
        self.now.step += changes;
        header(self.now.revision - i64::from(self.now.step == 0))
    }

    fn range(&mut self, request: &pb::RangeRequest) -> Result<pb::RangeResponse> {
        self.lacks_view = self.view.is_none();
        let response = self.view.map(|view| view.range_before(request, self.now));
        Ok(response.transpose()?.unwrap_or_default())
    }

    fn previous(&mut self, is_wanted: bool, key: &Bytes, end: &Bytes) -> Result<Vec<KeyValue>> {
        if !is_wanted {
            return Ok(Vec::new());
        }
        let request = pb::RangeRequest {
            key: key.clone(),
            range_end: end.clone(),
            ..Default::default()
        };
        Ok(self.range(&request)?.kvs)
    }
}
