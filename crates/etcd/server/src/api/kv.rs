//! The service `KV`.

use super::{Answer, Responses};
use crate::errors::{Reply, not_for_learners, status_of, timed_out};
use crate::server::Server;
use crate::services::kv_server::Kv;
use futures_util::{StreamExt, stream};
use prost::Message;
use quorate_etcd_core::log::Caller;
use quorate_etcd_core::log::command::Kind;
use quorate_etcd_core::pb::request_op::Request as Operation;
use quorate_etcd_core::pb::response_op::Response as OperationResponse;
use quorate_etcd_core::{KeyRange, Listing, pb, txn, validate_range};
use tonic::{Request, Response, Status};

/// The length of one message of a `RangeStream`.
pub(super) const CHUNK_BYTES: usize = 1 << 20;

/// Kubernetes writes this key before each compaction, so a full store must accept it, or could never shrink.
const COMPACTION_KEY: &[u8] = b"compact_rev_key";

fn needs_room(txn: &pb::TxnRequest) -> bool {
    txn::both_branches(txn).any(|operation| match operation {
        Operation::Put(put) => put.key != COMPACTION_KEY || put.value.len() > 32,
        Operation::Txn(nested) => needs_room(nested),
        Operation::Range(_) | Operation::Delete(_) => false,
    })
}

/// Whether answering `txn` may read more than single keys.
fn scans(txn: &pb::TxnRequest) -> bool {
    txn::both_branches(txn).any(|operation| match operation {
        Operation::Range(range) => !range.range_end.is_empty(),
        Operation::Delete(delete) => delete.prev_kv && !delete.range_end.is_empty(),
        Operation::Txn(nested) => scans(nested),
        Operation::Put(_) => false,
    })
}

impl Server {
    pub(super) async fn range_for(
        &self,
        caller: Caller,
        range: pb::RangeRequest,
    ) -> Reply<pb::RangeResponse> {
        self.check_not_quarantined()?;
        let read = self.read_many(
            !range.range_end.is_empty(),
            !range.serializable,
            move |view, accounts| {
                validate_range(&range)?;
                (accounts.access(&caller)).read(&KeyRange::new(&range.key, &range.range_end))?;
                view.range(&range)
            },
        );
        read.await
    }

    /// The header of the response has only the revision.
    pub(super) async fn transact(
        &self,
        caller: &Caller,
        txn: pb::TxnRequest,
    ) -> Reply<pb::TxnResponse> {
        txn::validate(&txn, self.config.operations_max).map_err(status_of)?;
        self.check_not_quarantined()?;
        let is_read = |operation: &Operation| matches!(operation, Operation::Range(_));
        if !txn::both_branches(&txn).all(is_read) {
            return self.write(caller, txn).await;
        }
        let is_local = |it: &Operation| matches!(it, Operation::Range(it) if it.serializable);
        let (caller, is_linearizable) = (caller.clone(), !txn::both_branches(&txn).all(is_local));
        // Boxed, like the read below, so that the future of a write stays small.
        let read = Box::pin(
            self.read_many(scans(&txn), is_linearizable, move |view, accounts| {
                accounts.access(&caller).txn(view, &txn)?;
                view.read_only_txn(&txn)
            }),
        );
        read.await
    }

    async fn write(&self, caller: &Caller, txn: pb::TxnRequest) -> Reply<pb::TxnResponse> {
        self.check_length(txn.encoded_len())?;
        let outcome = self
            .store_for(caller, needs_room(&txn), Kind::Txn(txn.clone()))
            .await?;
        if let Ok(Some(response)) = txn::response(None, &txn, &outcome) {
            return Ok(response);
        }
        let read = Box::pin(self.read_many(scans(&txn), false, move |view, _| {
            txn::response(Some(view), &txn, &outcome)
        }));
        // The transaction has taken effect, so no error may say that it was refused.
        read.await.ok().flatten().ok_or_else(timed_out)
    }

    /// Runs a transaction that has only this operation. Also returns the complete header.
    pub(super) async fn run_one(
        &self,
        caller: &Caller,
        operation: Operation,
    ) -> Reply<(Option<OperationResponse>, Option<pb::ResponseHeader>)> {
        let request = Some(operation);
        let txn = pb::TxnRequest {
            success: vec![pb::RequestOp { request }],
            ..Default::default()
        };
        let mut response = self.transact(caller, txn).await?;
        self.complete(&mut response.header);
        Ok((
            response.responses.pop().and_then(|it| it.response),
            response.header,
        ))
    }
}

#[tonic::async_trait]
impl Kv for Server {
    async fn range(&self, request: Request<pb::RangeRequest>) -> Answer<pb::RangeResponse> {
        let (caller, range) = self.admit(request).await?;
        if !range.serializable && self.role.voter().is_none() {
            return Err(not_for_learners());
        }
        let mut response = self.range_for(caller, range).await?;
        self.complete(&mut response.header);
        Ok(Response::new(response))
    }

    type RangeStreamStream = Responses<pb::RangeStreamResponse>;

    async fn range_stream(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Answer<Self::RangeStreamStream> {
        let (caller, range) = self.admit(request).await?;
        self.check_not_quarantined()?;
        let listing = self.read(!range.serializable, move |view, accounts| {
            Listing::validate(&range)?;
            (accounts.access(&caller)).read(&KeyRange::new(&range.key, &range.range_end))?;
            Listing::new(view, range)
        });
        let state = Some((self.clone(), listing.await?));
        // Each chunk is a read of its own, so a slow client holds up nothing.
        let chunks = stream::try_unfold(state, |state| async move {
            let Some((server, mut listing)) = state else {
                return Ok::<_, Status>(None);
            };
            let read = server.read_many(true, false, move |view, _| {
                Ok((listing.next_chunk(view, CHUNK_BYTES)?, listing))
            });
            let (mut chunk, listing) = read.await?;
            server.complete(&mut chunk.header);
            let next = chunk.header.is_none().then_some((server, listing));
            let range_response = Some(chunk);
            Ok(Some((pb::RangeStreamResponse { range_response }, next)))
        });
        Ok(Response::new(chunks.boxed()))
    }

    async fn put(&self, request: Request<pb::PutRequest>) -> Answer<pb::PutResponse> {
        let (caller, put) = self.admit(request).await?;
        match self.run_one(&caller, Operation::Put(put)).await? {
            (Some(OperationResponse::Put(put)), header) => {
                Ok(Response::new(pb::PutResponse { header, ..put }))
            }
            _ => Err(Status::internal("a put has no response")),
        }
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Answer<pb::DeleteRangeResponse> {
        let (caller, delete) = self.admit(request).await?;
        match self.run_one(&caller, Operation::Delete(delete)).await? {
            (Some(OperationResponse::Delete(delete)), header) => {
                Ok(Response::new(pb::DeleteRangeResponse { header, ..delete }))
            }
            _ => Err(Status::internal("a deletion has no response")),
        }
    }

    async fn txn(&self, request: Request<pb::TxnRequest>) -> Answer<pb::TxnResponse> {
        let (caller, txn) = self.admit(request).await?;
        let mut response = self.transact(&caller, txn).await?;
        self.complete(&mut response.header);
        Ok(Response::new(response))
    }

    async fn compact(&self, request: Request<pb::CompactionRequest>) -> Answer<pb::Done> {
        let (caller, compaction) = self.admit(request).await?;
        self.check_not_quarantined()?;
        let outcome = self
            .apply_for(&caller, Kind::Compact(compaction.revision))
            .await?;
        if compaction.physical {
            (self.sweep(compaction.revision).await).map_err(|_| timed_out())?;
        }
        let header = self.header(outcome.revision);
        Ok(Response::new(pb::Done { header }))
    }
}
