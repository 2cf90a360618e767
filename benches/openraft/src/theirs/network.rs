//! openraft's network: function calls or gRPC. Appends are pipelined on both.

use super::{CountSnapshot, Raft, Types, grpc};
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
use std::sync::{Arc, OnceLock};
use tonic::transport::Channel;

type Answer<T> = Result<T, RPCError<Types>>;

/// The members in the order of their ids.
pub(super) enum Peers {
    Calls(Arc<OnceLock<Vec<Raft>>>),
    Grpc(Vec<SocketAddr>),
}

pub(super) enum Peer {
    Calls(Raft),
    Grpc(Channel),
}

impl RaftNetworkFactory<Types> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, id: u64, _: &EmptyNode) -> Peer {
        match self {
            Peers::Calls(all) => Peer::Calls(all.wait()[id as usize - 1].clone()),
            Peers::Grpc(all) => Peer::Grpc(grpc::channel(all[id as usize - 1])),
        }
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
        match self {
            Peer::Calls(raft) => raft.append_entries(request).await.map_err(lost),
            Peer::Grpc(channel) => grpc::call(channel.clone(), grpc::APPEND_ONCE, request)
                .await
                .map_err(lost),
        }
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
            Ok(match self {
                Peer::Calls(raft) => raft
                    .stream_append(requests)
                    .map(|answer| answer.map_err(lost))
                    .boxed(),
                Peer::Grpc(channel) => {
                    let answers = grpc::append(channel.clone(), requests).await;
                    let answers = answers.map_err(lost::<RPCError<Types>>)?;
                    answers.map(|answer| answer.map_err(lost)).boxed()
                }
            })
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Answer<VoteResponse<Types>> {
        match self {
            Peer::Calls(raft) => raft.vote(request).await.map_err(lost),
            Peer::Grpc(channel) => grpc::call(channel.clone(), grpc::VOTE, request)
                .await
                .map_err(lost),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: CountSnapshot,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        match self {
            Peer::Calls(raft) => raft
                .install_full_snapshot(vote, snapshot)
                .await
                .map_err(lost),
            Peer::Grpc(channel) => {
                let request = (vote, snapshot.meta, snapshot.snapshot);
                grpc::call(channel.clone(), grpc::SNAPSHOT, request)
                    .await
                    .map_err(lost)
            }
        }
    }
}
