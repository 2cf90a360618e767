//! openraft's network: gRPC, with pipelined appends.

use super::{CountSnapshot, Types, grpc};
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult, VoteRequest,
    VoteResponse,
};
use openraft::type_config::alias::VoteOf;
use openraft::{EmptyNode, RaftNetworkFactory, RaftNetworkV2};
use std::net::SocketAddr;
use tonic::transport::Channel;

type Answer<T> = Result<T, RPCError<Types>>;

/// The members in the order of their ids.
pub(super) struct Peers(pub(super) Vec<SocketAddr>);

pub(super) struct Peer(Channel);

impl RaftNetworkFactory<Types> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, id: u64, _: &EmptyNode) -> Peer {
        Peer(grpc::channel(self.0[id as usize - 1]))
    }
}

fn lost<E: From<Unreachable<Types>>>(error: impl std::error::Error + 'static) -> E {
    Unreachable::new(&error).into()
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = u64;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Answer<AppendEntriesResponse<Types>> {
        grpc::call(self.0.clone(), grpc::APPEND_ONCE, request)
            .await
            .map_err(lost)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Answer<BoxStream<'s, Answer<StreamAppendResult<Types>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        let requests = requests.boxed();
        Box::pin(async move {
            let answers = grpc::append(self.0.clone(), requests).await;
            let answers = answers.map_err(lost::<RPCError<Types>>)?;
            Ok(answers.map(|answer| answer.map_err(lost)).boxed())
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Answer<VoteResponse<Types>> {
        grpc::call(self.0.clone(), grpc::VOTE, request)
            .await
            .map_err(lost)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: CountSnapshot,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let request = (vote, snapshot.meta, snapshot.snapshot);
        grpc::call(self.0.clone(), grpc::SNAPSHOT, request)
            .await
            .map_err(lost)
    }
}
