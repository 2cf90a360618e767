//! Writes through Quorate or openraft, for `benches/figures.py`. See benches/README.md.
//!
//! ```text
//! quorate-bench-openraft SYSTEM THREADS CLIENTS SECONDS                   three members in this process
//! quorate-bench-openraft SYSTEM THREADS CLIENTS SECONDS ID DATA PORTS     one member, with a disk and a network
//! ```

mod load;
mod ours;
mod theirs;

use load::Load;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use tokio::runtime::Builder;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// One of three processes.
struct Member {
    /// From 1 to 3.
    id: u32,
    data: PathBuf,
    addresses: Vec<SocketAddr>,
}

fn main() -> Result {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [system, threads, clients, seconds, rest @ ..] = &arguments[..] else {
        return Err("expected SYSTEM THREADS CLIENTS SECONDS [ID DATA PORT,PORT,PORT]".into());
    };
    let member = match rest {
        [] => None,
        [id, data, ports] => {
            let address = |port| format!("127.0.0.1:{port}").parse();
            let addresses = ports.split(',').map(address);
            Some(Member {
                id: id.parse()?,
                data: data.into(),
                addresses: addresses.collect::<std::result::Result<_, _>>()?,
            })
        }
        _ => return Err("expected ID DATA PORT,PORT,PORT after the duration".into()),
    };
    let load = Load {
        clients: clients.parse()?,
        duration: Duration::from_secs_f64(seconds.parse()?),
        command_bytes: if member.is_some() { 256 } else { 0 },
    };
    let runtime = match threads.parse()? {
        1 => Builder::new_current_thread().enable_all().build()?,
        count => Builder::new_multi_thread()
            .worker_threads(count)
            .enable_all()
            .build()?,
    };
    runtime.block_on(async {
        match (system.as_str(), member) {
            ("quorate", None) => ours::in_memory(load).await,
            ("quorate", Some(member)) => ours::on_disk(load, member).await,
            ("openraft", None) => theirs::in_memory(load).await,
            ("openraft", Some(member)) => theirs::on_disk(load, member).await,
            _ => Err("the system must be quorate or openraft".into()),
        }
    })
}
