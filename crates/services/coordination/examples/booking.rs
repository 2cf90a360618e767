//! A booking service that embeds an election, a fenced counter and a saga with participants in Rust.
//!
//! With a running cluster (`quorate demo lock --keep`):
//!
//! ```text
//! cargo run -p quorate-coordination --example booking -- 127.0.0.1:7201
//! ```

#![allow(clippy::print_stdout, reason = "an example")]

use parking_lot::Mutex;
use quorate_coordination::saga::{self, Next, Part, Participants, StepResult};
use quorate_coordination::{Counter, Fence, Protected, Session};
use quorate_kv::Client;
use std::collections::BTreeMap;
use std::time::Duration;

/// The participants' data. A real service changes both maps in one database transaction.
struct Stock {
    free: BTreeMap<&'static str, u32>,
    steps: BTreeMap<String, Part>,
}

struct Suppliers(Mutex<Stock>);

impl Participants for Suppliers {
    async fn ask(&self, key: &str, item: &str, next: Next) -> StepResult {
        let Stock { free, steps } = &mut *self.0.lock();
        let Some(free) = free.get_mut(item) else {
            return StepResult::Later(format!("unknown item {item}"));
        };
        let part = steps.entry(key.to_owned()).or_default();
        match next {
            Next::Do(_) if *free > 0 && part.ask() => *free -= 1,
            Next::Do(_) if part.is_done() => {} // a retry
            Next::Do(_) => return StepResult::Refused(format!("no {item} is available")),
            Next::Undo(_) => *free += u32::from(part.undo()),
        }
        StepResult::Done
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let store = Client::connect(std::env::args().skip(1)).await?;
    let session = Session::open(&store, Duration::from_secs(10)).await?;

    // An election is a lock with a value for observers: `quorate elect booking --observe`.
    let leader = session.lock("booking").await?;
    leader
        .proclaim(format!("process {}", std::process::id()))
        .await?;
    println!("elected in epoch {}", leader.token());

    // A resource outside the cluster remembers the highest token, and refuses an earlier leader.
    let mut resource = Fence::default();
    resource.admit(leader.name(), leader.token())?;
    if let Err(refusal) = resource.admit(leader.name(), leader.token() - 1) {
        println!("{refusal}");
    }

    // The second trip finds no hotel room, so its flight is compensated.
    let suppliers = Suppliers(Mutex::new(Stock {
        free: [("flight", 2), ("hotel", 1)].into(),
        steps: BTreeMap::new(),
    }));
    let trips = Counter::new(&leader.store(), "trips");
    for _ in 0..2 {
        let name = format!("trip-{}", trips.add(1).await?);
        let steps = vec!["flight".to_owned(), "hotel".to_owned()];
        if let Some(end) = saga::run(&session, &name, steps, &suppliers).await? {
            println!("{name}: {end:?}, free: {:?}", suppliers.0.lock().free);
        }
    }
    Ok(session.close().await?)
}
