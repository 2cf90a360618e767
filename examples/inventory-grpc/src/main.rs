//! One of the shop's three members, with a gRPC API on port 8001, 8002 or 8003.
//!
//! ```text
//! cargo run -p inventory-grpc -- 1        # and in other terminals 2 and 3
//! grpcurl -plaintext -proto examples/inventory-grpc/proto/shop.proto \
//!     -d '{"item": "apples", "pieces": 5}' localhost:8001 shop.Shop/Receive
//! ```
//!
//! With `--peer-port` after its number, a member serves the API on its port for other members instead: 7001, 7002 or 7003.

mod grpc;
#[cfg(test)]
mod tests;

use inventory::{Command, Goods, Inventory, Response};
use quorate::{GroupId, Node, NodeId, NodeOptions, Replica, Tuning};
use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::signal::ctrl_c;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

#[tokio::main]
async fn main() -> ExitCode {
    match run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

async fn run() -> Result<(), Box<dyn Error>> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let (number, has_own_port) = match arguments.as_slice() {
        [number] => (number, true),
        [number, option] if option == "--peer-port" => (number, false),
        _ => return Err("usage: inventory-grpc 1|2|3 [--peer-port]".into()),
    };
    tracing_subscriber::fmt().init();
    let me = NodeId(number.parse()?);
    let members = [1, 2, 3].map(|id| (NodeId(id), format!("127.0.0.1:{}", 7000 + id)));
    let data = format!("shop-data/{me}");
    let node = Node::open(NodeOptions::new("shop", me, members, data)).await?;
    let shop = Replica::start(&node, GroupId(1), Tuning::default(), Inventory::default())?;
    let listener = match has_own_port {
        true => Some(TcpListener::bind(format!("127.0.0.1:{}", 8000 + me.0)).await?),
        false => None,
    };
    let mut terminate = signal(SignalKind::terminate())?;
    let stop = async move {
        tokio::select! {
            _ = ctrl_c() => {}
            _ = terminate.recv() => {}
        }
    };
    serve(shop, listener, stop).await
}

/// Serves the shop until `stop` is ready: on `listener`, or without one on the node's port for peers.
async fn serve(
    shop: Replica<Inventory>,
    listener: Option<TcpListener>,
    stop: impl Future<Output = ()>,
) -> Result<(), Box<dyn Error>> {
    let node = shop.node().clone();
    let routes = grpc::routes(shop.clone());
    let replica = shop.clone();
    let stop = async move {
        tokio::select! {
            () = stop => {}
            () = replica.stopped() => {}
        }
    };
    if let Some(listener) = listener {
        node.connect();
        quorate::node::serve_clients(routes, listener, stop).await?;
    } else {
        node.connect_with(routes);
        stop.await;
    }
    // Only a fault stops the replica before its node, such as a panic in `apply`.
    let has_failed = timeout(Duration::ZERO, shop.stopped()).await.is_ok();
    node.shutdown().await?;
    if has_failed {
        return Err("the replica has stopped".into());
    }
    Ok(())
}
