//! `quorate bench`: what a service does under load, and what that costs it. `broadcast` and `otlp` are in modules of their own.
//!
//! `quorate bench kv`: puts a second, their latency, and the CPU that they cost the members. `quorate bench paxos`:
//! the same of proposals for write-once registers.
//!
//! The loop is closed: each of N clients has at most one put outstanding, so the rate at N clients is what
//! N callers who wait for their answers get. One level of concurrency after another runs against the
//! leader; each level connects afresh, warms up unmeasured, then measures. The same loop drives every
//! target, so the figures of two targets differ by the targets alone. With `--max-pause-ms`, the clients pause between
//! their requests; `pauses.rs` explains why.
//!
//! CPU is counted beside time because on one machine the members and the clients share its cores: a rate
//! depends on how many cores there are, CPU seconds per put much less.

mod consensus;
mod cpu;
mod endpoint;
mod etcd;
mod feed;
mod kv;
mod load;
mod lock;
mod otlp;
mod pauses;
mod registers;
mod report;
mod txn;

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use quorate_tool_support::{Failure, Outcome, Runtime, TlsArgs};
use serde::Serialize;

use self::cpu::CpuMeter;
use self::endpoint::parse_endpoint;
use self::load::{Connected, KvClient, KvTarget, Limit, Workload};
use self::report::{Level, Report};

/// Keys are written with twelve digits.
const MOST_KEYS: u64 = 1_000_000_000_000;

/// Clients that write all keys before gets are measured.
const FILLING_CLIENTS: u16 = 256;

/// The benchmarks.
#[derive(Debug, Subcommand)]
pub enum Bench {
    /// Put random keys in a closed loop and report rate, latency and CPU.
    Kv(KvArgs),
    /// Compare Raft, Multi-Paxos and ZAB on this machine: rate, latency, CPU, messages, syncs and failover.
    Consensus(consensus::ConsensusArgs),
    /// Propose values for write-once registers in a closed loop and report rate, latency and CPU.
    Paxos(PaxosArgs),
    /// Run transactions between two members in a closed loop and report rate, latency, syncs and messages.
    Txn(txn::TxnArgs),
    /// Acquire and release locks in a closed loop and report rate, latency and CPU.
    Lock(lock::LockArgs),
    /// Publish to a feed at every member, read it at every member, and report deliveries a second.
    Broadcast(feed::FeedArgs),
    /// Send traces to an OTLP endpoint and report rate, latency, CPU and memory.
    Otlp(otlp::OtlpArgs),
}

impl Bench {
    /// Runs the measurement.
    pub fn run(self) -> Result<Outcome, Failure> {
        match self {
            Bench::Kv(args) => args.load.run(args.target, args.requests),
            Bench::Paxos(args) => args.load.run(Target::Registers, Requests::default()),
            Bench::Consensus(args) => args.run(),
            Bench::Txn(args) => args.run(),
            Bench::Lock(args) => args.run(),
            Bench::Broadcast(args) => args.run(),
            Bench::Otlp(args) => args.run(),
        }
    }
}

/// The service under load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Target {
    /// Members run by `quorate node`.
    Quorate,
    /// etcd 3.4 or later, over its v3 gRPC API.
    Etcd,
    /// Write-once registers of members run by `quorate node`: `quorate bench paxos`.
    #[value(skip)]
    Registers,
}

/// Options of `quorate bench kv`.
#[derive(Debug, Args)]
#[command(after_help = KV_HELP)]
pub struct KvArgs {
    /// The service under load.
    #[arg(long, value_enum)]
    target: Target,

    #[command(flatten)]
    load: LoadArgs,

    #[command(flatten)]
    requests: Requests,
}

/// The kind of requests that are measured.
#[derive(Clone, Copy, Debug, Default, Args, Serialize)]
struct Requests {
    /// Measure linearizable gets in place of puts. All keys are written first.
    #[arg(long)]
    gets: bool,

    /// Make a gRPC call for each request, as with etcd. By default Quorate's clients are those of its library, whose
    /// requests share a stream and follow a new leader.
    #[arg(long)]
    unary: bool,

    /// The consistency level of Quorate's requests, as in `quorate kv`. The keys begin with bench/, so define that prefix
    /// as an AP space to measure writes without a quorum.
    #[arg(long, conflicts_with = "unary")]
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "level_name")]
    level: Option<quorate_kv::Level>,

    /// Let each client pause before each request, for a random time of up to MS milliseconds. The clients then act
    /// independently instead of writing in step. Latencies exclude the pauses.
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(1..=60_000))]
    #[serde(skip_serializing_if = "Option::is_none")]
    max_pause_ms: Option<u64>,
}

fn level_name<S: serde::Serializer>(
    level: &Option<quorate_kv::Level>,
    out: S,
) -> Result<S::Ok, S::Error> {
    level.map(|level| level.to_string()).serialize(out)
}

/// Options of `quorate bench paxos`.
#[derive(Debug, Args)]
#[command(after_help = PAXOS_HELP)]
pub struct PaxosArgs {
    #[command(flatten)]
    load: LoadArgs,
}

/// The load, and the members that receive it.
#[derive(Debug, Args)]
struct LoadArgs {
    /// Client addresses of the members, as host:port or https://host:port. The leader among them gets the load; where
    /// there is none, all of them do.
    #[arg(long, value_delimiter = ',', required = true, value_parser = parse_endpoint)]
    endpoints: Vec<String>,

    #[command(flatten)]
    tls: TlsArgs,

    /// Process ids of all members on this machine, to count the CPU time that they use. Needs Linux.
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..=4_194_304))]
    pids: Vec<u32>,

    #[command(flatten)]
    shape: Shape,
}

/// The shape and the length of a load.
#[derive(Debug, Args)]
struct Shape {
    /// Numbers of clients, each with one put outstanding; measured one after another.
    #[arg(long, value_delimiter = ',', default_value = "1,16,64,256",
          value_parser = clap::value_parser!(u16).range(1..=4096))]
    clients: Vec<u16>,

    /// HTTP/2 connections that the clients of a level share; never more than it has clients. etcd is at
    /// its best with one.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=4096))]
    connections: u16,

    /// Size of a value, of random bytes; at most 1 MiB, below etcd's limit for a request.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(0..=1_048_576))]
    value_bytes: u32,

    /// Keys to choose from, uniformly at random.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=MOST_KEYS))]
    keys: u64,

    /// Measured time of a level.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: u64,

    /// Measured puts of a level, all clients together, in place of a time.
    #[arg(long, conflicts_with = "seconds", value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    operations: Option<u64>,

    /// Unmeasured time before each level.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(0..=86_400))]
    warmup_seconds: u64,

    /// A put that takes longer counts as an error.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=60))]
    timeout_seconds: u64,

    /// Threads of the load generator.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    threads: u16,

    /// Seed of keys and values; a run with the same seed writes the same sequence per client.
    #[arg(long, default_value_t = 1)]
    seed: u64,

    /// Also write the report to this file as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

const PAXOS_HELP: &str = "\
Each put is the proposal of a value for a register of its own, which nobody has named before: two rounds of
messages and three syncs. The clients are spread over all members that are named, for none of them leads.
CPU columns and the exit status are those of `quorate bench kv`.

Examples:
  quorate bench paxos --endpoints 127.0.0.1:7201,127.0.0.1:7202,127.0.0.1:7203
  quorate bench paxos --endpoints 127.0.0.1:7201 --clients 1,64 --value-bytes 16 --seconds 5";

const KV_HELP: &str = "\
CPU columns are seconds of user and system time per 10 000 puts: of the processes given by --pids together,
and of this command itself. The exit status is 1 when a put failed, since figures with failures in them do
not compare.

Examples:
  quorate bench kv --target etcd --endpoints 127.0.0.1:2379,127.0.0.1:22379,127.0.0.1:32379
  quorate bench kv --target etcd --endpoints 127.0.0.1:2379 --clients 64 --seconds 30 --pids 4711,4712,4713
  quorate bench kv --target etcd --endpoints 127.0.0.1:2379 --operations 50000 --json etcd.json";

impl LoadArgs {
    fn run(self, target: Target, requests: Requests) -> Result<Outcome, Failure> {
        if requests.level.is_some() && target != Target::Quorate {
            return Err(Failure::usage("--level needs --target quorate".to_owned()));
        }
        let endpoints = endpoint::open(&self.endpoints, &self.tls)?;
        let (runtime, mut report) = (
            Runtime::with_threads(self.shape.threads)?,
            Report::new(target, &endpoints, &self),
        );
        report.requests = requests;
        let report = match target {
            Target::Quorate => {
                let quorate = kv::Quorate::new(&endpoints, requests.unary, requests.level);
                runtime.block_on(self.measure(&quorate, report))?
            }
            Target::Etcd => {
                let etcd = etcd::Etcd::new(&endpoints);
                runtime.block_on(self.measure(&etcd, report))?
            }
            Target::Registers => {
                let registers = registers::Registers::new(&endpoints);
                runtime.block_on(self.measure(&registers, report))?
            }
        };
        if let Some(path) = &self.shape.json {
            report.write_json(path)?;
        }
        match report.first_error() {
            Some(error) => {
                tracing::warn!(error, "some puts failed; this is the first failure");
                Ok(Outcome::Refuted)
            }
            None => Ok(Outcome::Holds),
        }
    }

    /// One thread by default: on a machine shared with the members, a work-stealing pool spends CPU on
    /// waking threads that the members then lack.
    /// Measures every level and prints its row as soon as it is known.
    async fn measure<T: KvTarget>(
        &self,
        target: &T,
        mut report: Report,
    ) -> Result<Report, Failure> {
        let requests = report.requests;
        print(&Report::table_header(if requests.gets {
            "gets/s"
        } else {
            "puts/s"
        }))?;
        if requests.gets {
            self.shape.fill(target).await?;
        }
        for &clients in &self.shape.clients {
            let connected = self.shape.warm_up(target, clients, requests).await?;
            let level = self.shape.measure(connected, &self.pids, requests).await?;
            print(&level.table_row())?;
            report.levels.push(level);
        }
        Ok(report)
    }
}

impl Shape {
    /// Writes every key once.
    async fn fill<T: KvTarget>(&self, target: &T) -> Result<(), Failure> {
        let writers = target.connect(FILLING_CLIENTS, 1).await?;
        load::fill(writers.clients, &self.workload(Requests::default())).await
    }

    /// Connects the clients of one level, and runs them unmeasured.
    async fn warm_up<T: KvTarget>(
        &self,
        target: &T,
        clients: u16,
        requests: Requests,
    ) -> Result<Connected<T::Client>, Failure> {
        self.check_pauses(requests)?;
        let connections = self.connections.min(clients);
        let mut connected = target.connect(clients, connections).await?;
        tracing::info!(leader = %connected.leader, clients, connections, "connected");
        if let Some(client) = connected.clients.first_mut() {
            prove_round_trip(client, self.seed).await?;
        }
        let limit = Limit::Time(Duration::from_secs(self.warmup_seconds));
        connected.clients = load::run(connected.clients, &self.workload(requests), limit)
            .await?
            .clients;
        Ok(connected)
    }

    /// Measures one level, with the CPU time of the processes `pids`.
    async fn measure<C: KvClient>(
        &self,
        connected: Connected<C>,
        pids: &[u32],
        requests: Requests,
    ) -> Result<Level, Failure> {
        let meter = CpuMeter::start(pids)?;
        let run = load::run(connected.clients, &self.workload(requests), self.limit()).await?;
        let used = meter.stop()?;
        let clients = run.clients.len() as u16;
        Ok(Level::new(
            clients,
            connected.leader,
            &run.tally,
            run.elapsed,
            used,
        ))
    }

    fn workload(&self, requests: Requests) -> Workload {
        Workload {
            gets: requests.gets,
            keys: self.keys,
            value_bytes: self.value_bytes,
            timeout: Duration::from_secs(self.timeout_seconds),
            longest_pause: requests.max_pause_ms.map(Duration::from_millis),
            seed: self.seed,
        }
    }

    /// Refuses pauses with which a run could end without any request.
    fn check_pauses(&self, requests: Requests) -> Result<(), Failure> {
        match (self.limit(), requests.max_pause_ms) {
            (Limit::Time(length), Some(ms)) if Duration::from_millis(ms) >= length => {
                Err(Failure::usage(format!(
                    "--max-pause-ms {ms} must be shorter than the run of {} s: raise --seconds",
                    length.as_secs()
                )))
            }
            _ => Ok(()),
        }
    }

    fn limit(&self) -> Limit {
        match self.operations {
            Some(operations) => Limit::Operations(operations),
            None => Limit::Time(Duration::from_secs(self.seconds)),
        }
    }
}

/// Writes one value and reads it back, so that no figure is ever given for a service that drops its puts.
async fn prove_round_trip<C: KvClient>(client: &mut C, seed: u64) -> Result<(), Failure> {
    let (key, value) = load::probe(seed);
    let refused = |error| Failure::Cluster(format!("the first put failed: {error}"));
    client
        .put(key.clone(), value.clone())
        .await
        .map_err(refused)?;
    let read = client.get(key).await;
    let found =
        read.map_err(|error| Failure::Cluster(format!("the first read failed: {error}")))?;
    if found.as_ref() == Some(&value) {
        Ok(())
    } else {
        Err(Failure::Cluster(
            "a read did not return the value that was just put".into(),
        ))
    }
}

fn print(text: &str) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    stdout
        .write_all(text.as_bytes())
        .and_then(|()| stdout.flush())
        .map_err(Failure::local("writing to standard output"))
}

#[cfg(test)]
mod tests;
