//! `quorate bench lock`: clients acquire and release locks in a closed loop, each with its own lease, over one connection to the leader.

mod etcd;

use quorate_process::task::SpawnBoxed;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::{Args, ValueEnum};
use quorate_coordination::{Hold, Session};
use quorate_kv::{Client, ClientOptions};
use quorate_tool_support::{Failure, Outcome, TlsArgs, print, runtime};
use serde::Serialize;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::cpu::CpuMeter;
use super::endpoint::{self, Endpoint, parse_endpoint};
use super::report::write_json;

/// The time after the end of a run within which all clients must have finished.
const DRAIN: Duration = Duration::from_secs(60);

/// Options of `quorate bench lock`.
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub struct LockArgs {
    /// The service under load.
    #[arg(long, value_enum, default_value = "quorate")]
    target: Target,

    /// Client addresses of the members, as host:port or https://host:port.
    #[arg(long, value_delimiter = ',', required = true, value_parser = parse_endpoint)]
    endpoints: Vec<String>,

    #[command(flatten)]
    tls: TlsArgs,

    /// Number of clients.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=512))]
    clients: u16,

    /// Numbers of locks over which the clients are spread; measured one after another.
    #[arg(long, value_delimiter = ',', default_value = "1,64", value_parser = clap::value_parser!(u16).range(1..))]
    locks: Vec<u16>,

    /// Measured time for each number of locks.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,

    /// Unmeasured time before each measurement.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(0..=600))]
    warmup_seconds: u64,

    /// Process ids of all members on this machine, to count the CPU time that they use. Needs Linux.
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..=4_194_304))]
    pids: Vec<u32>,

    /// Also write the report to this file as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

const HELP: &str = "\
A cycle is one acquisition and one release; its latency includes the wait in the queue. With one lock every cycle is a hand-over; with as
many locks as clients there is no contention. CPU columns are seconds per 10 000 cycles. The first failed request ends the command.

Examples:
  quorate bench lock --endpoints 127.0.0.1:7201
  quorate bench lock --target etcd --endpoints 127.0.0.1:2379,127.0.0.1:22379,127.0.0.1:32379";

#[derive(Clone, Copy, Debug, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
enum Target {
    /// Members run by `quorate node`.
    Quorate,
    /// etcd 3.4 or later, through its lock service.
    Etcd,
}

/// A client with a lease.
trait Locker: Clone + Send + Sync + 'static {
    type Held: Send;

    fn acquire(&self, name: Bytes) -> impl Future<Output = Result<Self::Held, Failure>> + Send;
    fn release(&self, held: Self::Held) -> impl Future<Output = Result<(), Failure>> + Send;
    async fn end(self) -> Result<(), Failure>;
}

impl Locker for Session {
    type Held = Hold;

    async fn acquire(&self, name: Bytes) -> Result<Hold, Failure> {
        Ok(self.lock(name).await?)
    }

    async fn release(&self, held: Hold) -> Result<(), Failure> {
        Ok(held.release().await?)
    }

    async fn end(self) -> Result<(), Failure> {
        Ok(self.close().await?)
    }
}

#[derive(Serialize)]
struct Level {
    locks: u16,
    cycles_per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
    members_cpu_seconds_per_10000_cycles: Option<f64>,
    client_cpu_seconds_per_10000_cycles: Option<f64>,
}

impl LockArgs {
    pub(super) fn run(self) -> Result<Outcome, Failure> {
        let endpoints = endpoint::open(&self.endpoints, &self.tls)?;
        let levels = runtime()?.block_on(self.measure_target(&endpoints))?;
        if let Some(path) = &self.json {
            write_json(
                &json!({ "target": self.target, "clients": self.clients, "levels": levels }),
                path,
            )?;
        }
        Ok(Outcome::Holds)
    }

    async fn measure_target(&self, endpoints: &[Endpoint]) -> Result<Vec<Level>, Failure> {
        // Leases outlast a measurement, so etcd needs no keep-alives.
        let ttl = Duration::from_secs(self.warmup_seconds + self.seconds) + 2 * DRAIN;
        match self.target {
            Target::Quorate => {
                let addresses = endpoints.iter().map(|endpoint| &endpoint.address);
                let store = Client::with_credentials(
                    addresses,
                    ClientOptions::default(),
                    self.tls.credentials()?,
                )?;
                self.measure(async || Ok(Session::open(&store, ttl).await?))
                    .await
            }
            Target::Etcd => {
                let leader = etcd::connect(endpoints).await?;
                self.measure(async || etcd::Lease::grant(&leader, ttl).await)
                    .await
            }
        }
    }

    async fn measure<L: Locker>(
        &self,
        open: impl AsyncFn() -> Result<L, Failure>,
    ) -> Result<Vec<Level>, Failure> {
        prove_exclusion(open().await?, open().await?).await?;
        print("       locks    cycles/s      p50_ms      p99_ms members_cpu  client_cpu")?;
        let mut levels = Vec::new();
        for &locks in &self.locks {
            let mut clients = Vec::new();
            for _ in 0..self.clients {
                clients.push(open().await?);
            }
            cycle(&clients, locks, self.warmup_seconds).await?;
            let (meter, begun) = (CpuMeter::start(&self.pids)?, Instant::now());
            let mut latencies = cycle(&clients, locks, self.seconds).await?;
            let (elapsed, used) = (begun.elapsed(), meter.stop()?);
            for client in clients {
                client.end().await?;
            }
            latencies.sort_unstable();
            let cycles = latencies.len();
            let ms = |percent: usize| latencies[cycles * percent / 100].as_secs_f64() * 1e3;
            let per_unit = |cpu: Duration| cpu.as_secs_f64() * 1e4 / cycles as f64;
            let level = Level {
                locks,
                cycles_per_second: cycles as f64 / elapsed.as_secs_f64(),
                p50_ms: ms(50),
                p99_ms: ms(99),
                members_cpu_seconds_per_10000_cycles: used.members.map(per_unit),
                client_cpu_seconds_per_10000_cycles: used.client.map(per_unit),
            };
            print(&level.row())?;
            levels.push(level);
        }
        Ok(levels)
    }
}

impl Level {
    fn row(&self) -> String {
        let cpu = |cpu: Option<f64>| cpu.map_or("-".to_owned(), |cpu| format!("{cpu:.2}"));
        format!(
            "{:>12}{:>12.0}{:>12.2}{:>12.2}{:>12}{:>12}",
            self.locks,
            self.cycles_per_second,
            self.p50_ms,
            self.p99_ms,
            cpu(self.members_cpu_seconds_per_10000_cycles),
            cpu(self.client_cpu_seconds_per_10000_cycles),
        )
    }
}

/// A prefix for lock names that an interrupted earlier run does not hold.
fn fresh_name() -> String {
    format!("bench/{:08x}", rand::random::<u32>())
}

/// Checks that a held lock blocks a second client, so that no figure is given for a lock that excludes nobody.
async fn prove_exclusion<L: Locker>(first: L, second: L) -> Result<(), Failure> {
    let name = Bytes::from(fresh_name());
    let held = first.acquire(name.clone()).await?;
    if let Ok(acquired) = timeout(Duration::from_millis(100), second.acquire(name)).await {
        acquired?;
        return Err(Failure::Cluster(
            "two clients hold the same lock".to_owned(),
        ));
    }
    first.release(held).await?;
    first.end().await?;
    second.end().await
}

/// Runs the closed loop, and returns the latency of every cycle: at least one of each client.
async fn cycle<L: Locker>(
    clients: &[L],
    locks: u16,
    seconds: u64,
) -> Result<Vec<Duration>, Failure> {
    let length = Duration::from_secs(seconds);
    let (prefix, end) = (fresh_name(), Instant::now() + length);
    let mut tasks = JoinSet::new();
    for (client, lock) in clients.iter().cloned().zip((0..locks).cycle()) {
        let name = Bytes::from(format!("{prefix}/{lock}"));
        tasks.spawn_boxed(timeout(length + DRAIN, async move {
            let mut latencies = Vec::new();
            while latencies.is_empty() || Instant::now() < end {
                let begun = Instant::now();
                let held = client.acquire(name.clone()).await?;
                client.release(held).await?;
                latencies.push(begun.elapsed());
            }
            Ok::<_, Failure>(latencies)
        }));
    }
    let mut all = Vec::new();
    while let Some(ended) = tasks.join_next().await {
        let Ok(Ok(latencies)) = ended else {
            return Err(Failure::Cluster(format!(
                "a client did not finish within {DRAIN:?}"
            )));
        };
        all.extend(latencies?);
    }
    Ok(all)
}
