//! The service `KV`.

use super::services::kv_server::Kv;
use super::{Answer, Responses};
use crate::server::{Reply, Server, etcd_error, status_of, timed_out};
use futures_util::{StreamExt, stream};
use prost::Message;
use quorate_etcd_core::log::command::Kind;
use quorate_etcd_core::pb::request_op::Request as Operation;
use quorate_etcd_core::pb::response_op::Response as OperationResponse;
use quorate_etcd_core::{Listing, pb, txn};
use tonic::{Code, Request, Response, Status};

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

impl Server {
    async fn transact(&self, txn: pb::TxnRequest) -> Reply<pb::TxnResponse> {
        txn::validate(&txn, self.config.operations_max).map_err(status_of)?;
        let is_read = |operation: &Operation| matches!(operation, Operation::Range(_));
        if !txn::both_branches(&txn).all(is_read) {
            return self.write(txn).await;
        }
        let is_local = |it: &Operation| matches!(it, Operation::Range(it) if it.serializable);
        let is_linearizable = !txn::both_branches(&txn).all(is_local);
        (self.read(is_linearizable, move |view| view.read_only_txn(&txn))).await
    }

    async fn write(&self, txn: pb::TxnRequest) -> Reply<pb::TxnResponse> {
        if txn.encoded_len() > self.config.request_bytes_max {
            return Err(etcd_error(Code::InvalidArgument, "request is too large"));
        }
        if needs_room(&txn) {
            self.check_room()?;
        }
        let outcome = self.apply(Kind::Txn(txn.clone())).await?;
        if let Ok(Some(response)) = txn::response(None, &txn, &outcome) {
            return Ok(response);
        }
        let read = self.read(false, move |view| txn::response(Some(view), &txn, &outcome));
        // The transaction has taken effect, so no error may say that it was refused.
        read.await.ok().flatten().ok_or_else(timed_out)
    }

    /// Runs a transaction that has only this operation.
    async fn run_one(&self, operation: Operation) -> Reply<Option<OperationResponse>> {
        let request = Some(operation);
        let txn = pb::TxnRequest {
            success: vec![pb::RequestOp { request }],
            ..Default::default()
        };
        let mut responses = self.transact(txn).await?.responses;
        Ok(responses.pop().and_then(|it| it.response))
    }
}

#[tonic::async_trait]
impl Kv for Server {
    async fn range(&self, request: Request<pb::RangeRequest>) -> Answer<pb::RangeResponse> {
        let range = self.admit("KV/Range", request)?;
        let read = self.read(!range.serializable, move |view| view.range(&range));
        let mut response = read.await?;
        self.complete(&mut response.header);
        Ok(Response::new(response))
    }

    type RangeStreamStream = Responses<pb::RangeStreamResponse>;

    async fn range_stream(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Answer<Self::RangeStreamStream> {
        let range = self.admit("KV/RangeStream", request)?;
        let listing = self.read(!range.serializable, |view| Listing::new(view, range));
        let state = Some((self.clone(), listing.await?));
        // Each chunk is a read of its own, so a slow client holds up nothing.
        let chunks = stream::try_unfold(state, |state| async move {
            let Some((server, mut listing)) = state else {
                return Ok::<_, Status>(None);
            };
            let read = server.read(false, move |view| {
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
        let put = Operation::Put(self.admit("KV/Put", request)?);
        let Some(OperationResponse::Put(mut response)) = self.run_one(put).await? else {
            return Err(Status::internal("a put has no response"));
        };
        self.complete(&mut response.header);
        Ok(Response::new(response))
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Answer<pb::DeleteRangeResponse> {
        let delete = Operation::Delete(self.admit("KV/DeleteRange", request)?);
        let Some(OperationResponse::Delete(mut response)) = self.run_one(delete).await? else {
            return Err(Status::internal("a deletion has no response"));
        };
        self.complete(&mut response.header);
        Ok(Response::new(response))
    }

    async fn txn(&self, request: Request<pb::TxnRequest>) -> Answer<pb::TxnResponse> {
        let mut response = self.transact(self.admit("KV/Txn", request)?).await?;
        self.complete(&mut response.header);
        Ok(Response::new(response))
    }

    async fn compact(&self, request: Request<pb::CompactionRequest>) -> Answer<pb::Done> {
        let compaction = self.admit("KV/Compact", request)?;
        let outcome = self.apply(Kind::Compact(compaction.revision)).await?;
        if compaction.physical {
            (self.sweep(compaction.revision).await).map_err(|_| timed_out())?;
        }
        let header = self.header(outcome.revision);
        Ok(Response::new(pb::Done { header }))
    }
}
