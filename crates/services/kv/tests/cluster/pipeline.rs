//! Requests that share a stream.

use crate::support::Cluster;
use crate::{bytes, put};
use futures_util::TryStreamExt;
use quorate::node::serve_clients;
use quorate_kv::proto::pipeline_request::Kind as Asked;
use quorate_kv::proto::pipeline_response::Kind as Answered;
use quorate_kv::proto::{GetRequest, PipelineRequest, WriteRequest};
use quorate_kv::{Client, KvService};
use quorate_process::task;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tonic::Code;
use tonic::service::Routes;

#[tokio::test]
async fn a_request_that_fails_does_not_end_the_stream() {
    let cluster = Cluster::start_alone().await;
    cluster.client().await.put("a", "1").await.unwrap();
    let without_session = Asked::Write(WriteRequest {
        session: 999,
        sequence: 1,
        command: put("a", "2"),
    });
    let get = Asked::Get(GetRequest { key: bytes("a") });
    let requests = [(0, None), (1, Some(without_session)), (2, Some(get))];
    let requests = requests.map(|(id, kind)| PipelineRequest {
        id,
        kind,
        any_member: false,
    });
    let mut stub = cluster.leader().await.stub().await;
    let opened = stub.pipeline(tokio_stream::iter(requests)).await.unwrap();
    let mut responses: Vec<_> = opened.into_inner().try_collect().await.unwrap();
    responses.sort_by_key(|response| response.id);
    let outcomes = responses.into_iter().map(|response| match response.kind {
        Some(Answered::Failure(failure)) => Err(Code::from(failure.code)),
        Some(Answered::Get(got)) => Ok(got.item.unwrap().value),
        other => panic!("{other:?}"),
    });
    let expected = [
        Err(Code::InvalidArgument),
        Err(Code::NotFound),
        Ok(bytes("1")),
    ];
    assert_eq!(Vec::from_iter(outcomes), expected);
    cluster.stop().await;
}

#[tokio::test]
async fn an_idle_client_does_not_keep_a_server_from_shutting_down() {
    let cluster = Cluster::start_alone().await;
    let service = KvService::new(cluster.leader().await.replica.clone());
    let routes = Routes::new(service.into_server());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (stop, stopped) = oneshot::channel::<()>();
    let stopped = async { stopped.await.unwrap() };
    let server = task::spawn(serve_clients(routes, listener, stopped));

    let client = Client::connect([address]).await.unwrap();
    assert!(!client.put("a", "1").await.unwrap().existed);
    assert_eq!(client.get("a").await.unwrap().unwrap().value, "1");
    stop.send(()).unwrap();
    server.await.unwrap().unwrap();
    cluster.stop().await;
}

#[tokio::test]
async fn a_caller_whose_runtime_stands_still_holds_nobody_up() {
    let cluster = Cluster::start_alone().await;
    let client = cluster.client().await;
    let clone = client.clone();
    let idle = task::spawn_blocking(move || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().unwrap();
        runtime.block_on(clone.put("a", "1")).unwrap();
        runtime
    });
    let idle = idle.await.unwrap();
    assert!(client.get("a").await.unwrap().is_some());
    idle.shutdown_background();
    cluster.stop().await;
}
