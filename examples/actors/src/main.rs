//! The command line: `check`, `explore` and `simulate`, and `node`, which runs one of the three servers.

use clap::{Parser, Subcommand};
use high_water::{CLIENT, Msg, SERVERS, Server, model, servers_with};
use quorate::checking::{ActorScenario, Bounds, Checks};
use quorate::protocol::{ActorConfig, ClientMessage, FromActor};
use quorate::{GroupId, Node, NodeId, NodeOptions};
use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

/// Answers that may wait to be printed.
const OUTPUTS: usize = 1024;

#[derive(Parser)]
struct Cli {
    #[command(subcommand)]
    task: Task,
    /// Never send a number again, which is a bug.
    #[arg(long, global = true)]
    no_resend: bool,
}

#[derive(Subcommand)]
enum Task {
    #[command(flatten)]
    Checker(quorate::checking::commands::Command),
    /// Run server 1, 2 or 3. It takes `read`, or a number to raise to, from standard input.
    Node {
        #[arg(value_parser = clap::value_parser!(u32).range(1..=3))]
        id: u32,
        /// The addresses of the three servers, on loopback.
        #[arg(long, num_args = SERVERS, default_values = ["127.0.0.1:7201", "127.0.0.1:7202", "127.0.0.1:7203"])]
        peers: Vec<String>,
        /// The directory in which each server has a directory of its own.
        #[arg(long, default_value = "high-water-data")]
        data: PathBuf,
    },
}

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let Cli { task, no_resend } = Cli::parse();
    match task {
        Task::Checker(command) => Ok(command.run(|_scope| checks(!no_resend))),
        Task::Node { id, peers, data } => {
            let server = Server::new(id as usize - 1, !no_resend);
            node(NodeId(id), server, peers, data).map(|()| ExitCode::SUCCESS)
        }
    }
}

fn checks(resends: bool) -> Checks {
    Checks::new("high-water").actor_model(move || {
        ActorScenario::new("three servers", model(resends))
            .expect("the model has an unordered network")
            .bounds(Bounds {
                crashes: 1,
                duplications: 1,
                in_flight: 8,
                ..Bounds::default()
            })
            .leads_to(
                "a saved number reaches every server",
                |_, state| servers_with(state, 7) > 0,
                |_, state| servers_with(state, 7) == SERVERS,
            )
    })
}

#[tokio::main]
async fn node(
    me: NodeId,
    server: Server,
    peers: Vec<String>,
    data: PathBuf,
) -> Result<(), Box<dyn Error>> {
    let nodes = [1, 2, 3].map(NodeId);
    let members = nodes.into_iter().zip(peers);
    let options = NodeOptions::new("high-water", me, members, data.join(me.to_string()));
    let node = Node::open(options).await?;
    let config = ActorConfig::new(server, me, &nodes);
    let mut actor = node.run::<FromActor<Server>>(GroupId(1), config, OUTPUTS)?;
    node.connect();
    node.founded().await?;
    println!("{me} runs");
    let mut lines = BufReader::new(stdin()).lines();
    loop {
        tokio::select! {
            line = lines.next_line() => match line?.as_deref().map(request) {
                Some(Some(request)) => actor.submit(ClientMessage::new(CLIENT, request)).await?,
                Some(None) => println!("type a number, or read"),
                None => break,
            },
            output = actor.next() => match output {
                Some(answer) => println!("{:?}", answer.message),
                None => break,
            },
        }
    }
    Ok(node.shutdown().await?)
}

fn request(line: &str) -> Option<Msg> {
    match line.trim() {
        "read" => Some(Msg::Read),
        number => number.parse().ok().map(Msg::Raise),
    }
}
