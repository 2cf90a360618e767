//! A cluster of one member that serves the key-value store, and a client that uses it.

#![allow(clippy::print_stdout, reason = "an example")]
#![allow(clippy::disallowed_methods)]

use quorate::node::{Member, serve_clients};
use quorate::replica::Reads;
use quorate::{GroupId, Node, NodeId, NodeOptions, Tuning};
use quorate_kv::Client;
use std::error::Error;
use std::time::Duration;
use tokio::net::TcpListener;

const CLIENT_ADDRESS: &str = "127.0.0.1:7201";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let me = NodeId(1);
    // Followers redirect clients to the leader's `client` address, so every member needs one.
    let member = Member {
        peer: "127.0.0.1:7101".to_owned(),
        client: CLIENT_ADDRESS.to_owned(),
    };
    let options = NodeOptions::new("example", me, [(me, member)], "data/embedded");
    let node = Node::open(options).await?;
    let store = quorate_kv::start(&node, GroupId(1), Tuning::default(), Reads::Confirmed)?;
    node.connect();

    let listener = TcpListener::bind(CLIENT_ADDRESS).await?;
    let routes = quorate_kv::routes(store.clone());
    tokio::spawn(serve_clients(routes, listener, std::future::pending()));
    store.ready(Duration::from_secs(60)).await?;

    let client = Client::connect([CLIENT_ADDRESS]).await?;
    client.put("colour", "blue").await?;
    if let Some(item) = client.get("colour").await? {
        println!("{}", String::from_utf8_lossy(&item.value));
    }
    Ok(node.shutdown().await?)
}
