//! Starts one member of one of three programs: `three-protocols set|decide|raft MEMBER DIRECTORY ADDRESS...`.
//!
//! The addresses are those of members 1, 2 and so on, and `set` and `decide` accept only loopback. A member takes commands from
//! standard input, and exits when that ends.

mod decide;
mod files;
mod raft;
mod set;

use quorate::{NodeId, NodeOptions};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use tokio::sync::mpsc;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;
type Members = BTreeMap<NodeId, SocketAddr>;
type Lines = mpsc::Receiver<String>;

const USAGE: &str = "usage: three-protocols set|decide|raft MEMBER DIRECTORY ADDRESS...";

fn main() -> Result<()> {
    let args = Vec::from_iter(std::env::args().skip(1));
    let [program, me, dir, addresses @ ..] = &args[..] else {
        return Err(USAGE.into());
    };
    let (me, dir) = (NodeId(me.parse()?), PathBuf::from(dir));
    std::fs::create_dir_all(&dir)?;
    let mut members = Members::new();
    for (id, address) in (1..).zip(addresses) {
        members.insert(NodeId(id), address.parse()?);
    }
    if !members.contains_key(&me) {
        return Err(format!("member {} has no address", me.0).into());
    }
    let peers = (1..).map(NodeId).zip(addresses);
    let options = NodeOptions::new(program, me, peers, dir.join("node"));

    let (sender, lines) = mpsc::channel(16);
    std::thread::spawn(move || {
        let mut input = std::io::stdin().lines().map_while(|line| line.ok());
        input.try_for_each(|line| sender.blocking_send(line))
    });
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all();
    match program.as_str() {
        "set" => runtime.build()?.block_on(set::run(options, &dir, lines)),
        "decide" => runtime.build()?.block_on(decide::run(options, lines)),
        "raft" => raft::run(me, members, dir, lines),
        _ => Err(USAGE.into()),
    }
}
