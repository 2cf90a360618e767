//! The service on both kinds of port, and the statuses of its errors.

use crate::grpc::{Delivery, routes, shop_client::ShopClient, status};
use crate::serve;
use inventory::Inventory;
use quorate::replica::NotReady;
use quorate::{GroupId, Malformed, Node, NodeId, NodeOptions, Replica};
use quorate::{RequestError, Tuning, Unreadable};
use std::time::Duration;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tonic::Code;

fn apples(pieces: u32) -> Delivery {
    let item = "apples".to_owned();
    Delivery { item, pieces }
}

async fn start_alone(data: &TempDir) -> Replica<Inventory> {
    let alone = [(NodeId(1), "127.0.0.1:0")];
    let options = NodeOptions::new("shop", NodeId(1), alone, data.path());
    let node = Node::open(options).await.unwrap();
    Replica::start(&node, GroupId(1), Tuning::default(), Inventory::default()).unwrap()
}

/// Runs a cluster of one member, and delivers apples twice.
async fn deliver(listener: Option<TcpListener>) {
    let data = tempfile::tempdir().unwrap();
    let shop = start_alone(&data).await;
    let address = match &listener {
        Some(listener) => listener.local_addr().unwrap(),
        None => shop.node().listens_on().unwrap(),
    };

    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let server = serve(shop.clone(), listener, async { _ = stopped.await });
    let client = async {
        shop.ready(Duration::from_secs(120)).await.unwrap();
        let url = format!("http://{address}");
        let mut client = ShopClient::connect(url).await.unwrap();
        for (pieces, total) in [(5, 5), (2, 7)] {
            let stock = client.receive(apples(pieces)).await.unwrap();
            assert_eq!(stock.into_inner().pieces, total);
        }
        drop(stop);
    };
    let (served, ()) = tokio::join!(server, client);
    served.unwrap();

    // The port is closed now, so this client calls the service directly.
    let refused = ShopClient::new(routes(shop)).receive(apples(1)).await;
    assert_eq!(refused.unwrap_err().code(), Code::Unavailable);
}

#[tokio::test]
async fn serves_on_its_own_port() {
    deliver(Some(TcpListener::bind("127.0.0.1:0").await.unwrap())).await;
}

#[tokio::test]
async fn serves_on_the_port_for_peers() {
    deliver(None).await;
}

#[tokio::test]
async fn fails_if_the_replica_stops_without_a_signal() {
    let data = tempfile::tempdir().unwrap();
    let shop = start_alone(&data).await;
    let server = serve(shop.clone(), None, std::future::pending());
    let fault = async {
        shop.ready(Duration::from_secs(120)).await.unwrap();
        shop.node().clone().shutdown().await.unwrap();
    };
    let (served, ()) = tokio::join!(server, fault);
    assert_eq!(served.unwrap_err().to_string(), "the replica has stopped");
}

#[test]
fn only_errors_that_may_take_effect_are_unknown() {
    let leader = NodeId(1);
    let too_new = quorate::protocol::replicated::versions::check_command(1, 2).unwrap_err();
    let unreadable = Unreadable::new("Command", Malformed::new("a test"));
    let message = "a test".to_owned();
    let no_leader = NotReady::NoLeader {
        silent: vec![NodeId(2), NodeId(3)],
        members: 3,
    };
    for (error, code) in [
        (RequestError::Unknown(None), Code::Unknown),
        (
            RequestError::Unknown(Some(no_leader.clone())),
            Code::Unknown,
        ),
        (RequestError::ResponseLost, Code::Unknown),
        (RequestError::NotReady(no_leader), Code::Unavailable),
        (RequestError::Stopped, Code::Unavailable),
        (RequestError::NotLeader { leader: None }, Code::Unavailable),
        (RequestError::Upgrading { leader }, Code::Unavailable),
        (RequestError::Busy, Code::ResourceExhausted),
        (
            RequestError::TooLong { bytes: 2, most: 1 },
            Code::InvalidArgument,
        ),
        (RequestError::NotInEffect(too_new), Code::FailedPrecondition),
        (RequestError::ReadOnly(leader), Code::FailedPrecondition),
        (RequestError::Rejected, Code::FailedPrecondition),
        (RequestError::Unreadable(unreadable), Code::Internal),
        (RequestError::QueryPanicked { message }, Code::Internal),
    ] {
        assert_eq!(status(error.clone()).code(), code, "{error:?}");
    }
}
