//! One server of stateright's ABD register: `abd-node ID DIRECTORY ADDRESS...`. It takes `put LETTER` and `get` from
//! standard input, and prints the answers.

#![allow(clippy::print_stdout, reason = "a test talks to this program")]

use quorate::protocol::{ActorConfig, ClientMessage, FromActor};
use quorate::{GroupId, Node, NodeId, NodeOptions};
use quorate_actors_upstream::abd;
use stateright::actor::register::RegisterMsg;
use std::error::Error;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [id, data, addresses @ ..] = &arguments[..] else {
        return Err("usage: abd-node ID DIRECTORY ADDRESS...".into());
    };
    let (me, servers) = (NodeId(id.parse()?), addresses.len());
    let nodes: Vec<NodeId> = (1..).map(NodeId).take(servers).collect();
    let members = nodes.iter().copied().zip(addresses.iter().cloned());
    let node = Node::open(NodeOptions::new("abd", me, members, data)).await?;
    let config = ActorConfig::new(abd::server(me.0 as usize - 1, servers), me, &nodes);
    let mut server = node.run::<FromActor<abd::AbdActor>>(GroupId(1), config, 1)?;
    node.connect();
    node.founded().await?;
    // The example never sends a message again, and the transport drops messages to a peer that is not connected.
    while !node.transport().stats().values().all(|peer| peer.connected) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    println!("connected");
    let mut lines = BufReader::new(stdin()).lines();
    for request in 1.. {
        let Some(line) = lines.next_line().await? else {
            break;
        };
        let message = match line.strip_prefix("put ") {
            Some(letter) => RegisterMsg::Put(request, letter.parse()?),
            None => RegisterMsg::Get(request),
        };
        server.submit(ClientMessage::new(servers, message)).await?;
        let answer = server.next().await.ok_or("the server has stopped")?;
        println!("{:?}", answer.message);
    }
    Ok(node.shutdown().await?)
}
