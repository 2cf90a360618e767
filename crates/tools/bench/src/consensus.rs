//! `quorate bench consensus`: the same store, disk, network and load on each consensus protocol in turn.
//!
//! Each protocol gets a new cluster of three processes in each round. The rounds interleave the protocols, so that a
//! machine whose speed drifts favours none of them, and the report has the median of each figure.

mod figures;
mod page;

use std::fs;
use std::path::PathBuf;

use clap::Args;
use quorate_demo::{Members, Setup};
use quorate_kv::Protocol;
use quorate_process::signals::Signals;
use quorate_tool_support::{Failure, Outcome, Runtime, TlsArgs};

use self::figures::{Comparison, Figures, Samples};
use crate::endpoint::{self, parse_endpoint};
use crate::load::KvTarget;
use crate::{Requests, Shape, etcd, kv, print, report};

/// Options of `quorate bench consensus`.
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub struct ConsensusArgs {
    /// The protocols to compare.
    #[arg(long, value_delimiter = ',', default_value = "raft,multi-paxos,zab")]
    protocols: Vec<Protocol>,

    /// How often everything is measured. The report has the medians.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: u16,

    /// How often the leader of each protocol is killed in a round.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(0..=100))]
    kills: u16,

    #[command(flatten)]
    shape: Shape,

    #[command(flatten)]
    requests: Requests,

    /// Put the members' temporary data under this directory, to measure its disk [default: the system's temporary directory].
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,

    /// Also measure the rate, latency and CPU of a running etcd cluster with these client addresses. It gets keys under bench/.
    #[arg(long, value_delimiter = ',', value_name = "ENDPOINTS", value_parser = parse_endpoint)]
    etcd_endpoints: Vec<String>,

    /// Process ids of etcd's members on this machine, to count their CPU time. Needs Linux.
    #[arg(long, value_delimiter = ',', value_name = "PIDS", requires = "etcd_endpoints",
          value_parser = clap::value_parser!(u32).range(1..=4_194_304))]
    etcd_pids: Vec<u32>,

    /// Also write a self-contained HTML page with plots to this file.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

const HELP: &str = "\
Starts three members on free loopback ports for each protocol in turn, and removes them at the \
end. With the default options that takes about three minutes.

cpu_us, messages and syncs are per command, for all members together. The time without service is \
the longest gap between two acknowledged writes after the leader is killed with SIGKILL; most of \
it is the election timeout, which is random.

The exit status is 1 when a request failed, since figures with failures in them do not compare.

Examples:
  quorate bench consensus --html consensus.html
  quorate bench consensus --protocols raft,zab --clients 1,64 --rounds 3 --json consensus.json";

impl ConsensusArgs {
    pub(crate) fn run(self) -> Result<Outcome, Failure> {
        // A path that cannot be written should fail before minutes of measuring.
        for path in self.html.iter().chain(&self.shape.json) {
            // Opening and closing a pipe would end its reader.
            if path.as_os_str() == "-" || path.exists() && !path.is_file() && !path.is_dir() {
                continue;
            }
            let opened = fs::File::options().create(true).append(true).open(path);
            opened.map_err(Failure::local(format!("writing {}", path.display())))?;
        }
        let measured = Runtime::with_threads(self.shape.threads)?.block_on(async {
            let mut signals =
                Signals::terminating().map_err(Failure::local("listening to signals"))?;
            tokio::select! {
                // Dropping this future stops the members.
                samples = self.measure() => samples.map(Some),
                _ = signals.next() => Ok(None),
            }
        })?;
        let Some(samples) = measured else {
            eprintln!("quorate: interrupted; the members are stopped, their directory is removed");
            return Ok(Outcome::Interrupted);
        };
        let comparison = Comparison::new(&self, samples);
        print(&comparison.table())?;
        if let Some(path) = &self.shape.json {
            report::write_json(&comparison, path)?;
        }
        if let Some(path) = &self.html {
            quorate_tool_support::write_file(path, page::render(&comparison))?;
        }
        Ok(match comparison.has_errors() {
            true => Outcome::Refuted,
            false => Outcome::Holds,
        })
    }

    async fn measure(&self) -> Result<Vec<Samples>, Failure> {
        let names = self.protocols.iter().map(|protocol| protocol.name());
        let mut all: Vec<Samples> = names.map(Samples::new).collect();
        let etcd = endpoint::open(&self.etcd_endpoints, &TlsArgs::default())?;
        let mut of_etcd = Samples::new("etcd");
        for round in 1..=self.rounds {
            if !etcd.is_empty() {
                eprintln!("round {round} of {}: etcd", self.rounds);
                let target = etcd::Etcd::new(&etcd);
                let levels = self.measure_levels(&target, &self.etcd_pids, None).await?;
                of_etcd.rounds.push(levels);
            }
            for (protocol, samples) in self.protocols.iter().zip(&mut all) {
                eprintln!("round {round} of {}: {protocol}", self.rounds);
                let mut members = Members::create_with(Setup {
                    consensus: *protocol,
                    is_measured: true,
                    parent: self.data.clone(),
                })?;
                let measured = self.measure_cluster(&mut members, samples).await;
                measured.map_err(|failure| members.explain(failure))?;
            }
        }
        all.extend((!etcd.is_empty()).then_some(of_etcd));
        Ok(all)
    }

    async fn measure_cluster(
        &self,
        members: &mut Members,
        samples: &mut Samples,
    ) -> Result<(), Failure> {
        members.start_all().await?;
        // The kills come first, while the log is short and a member restarts quickly.
        for _ in 0..self.kills {
            samples.outages.push(members.fail_over().await?);
        }
        let endpoints = endpoint::open(&members.endpoints(), &TlsArgs::default())?;
        let target = kv::Quorate::new(&endpoints, self.requests.unary, self.requests.level);
        let levels = self
            .measure_levels(&target, &members.pids(), Some(members))
            .await?;
        samples.rounds.push(levels);
        Ok(())
    }

    /// The figures for each number of clients. Messages and syncs are counted only for `members`.
    async fn measure_levels<T: KvTarget>(
        &self,
        target: &T,
        pids: &[u32],
        members: Option<&Members>,
    ) -> Result<Vec<Figures>, Failure> {
        let counters = async || match members {
            Some(members) => members.counters().await.map(Some),
            None => Ok(None),
        };
        if self.requests.gets {
            self.shape.fill(target).await?;
        }
        let mut levels = Vec::new();
        for &clients in &self.shape.clients {
            let connected = self.shape.warm_up(target, clients, self.requests).await?;
            let before = counters().await?;
            let level = self.shape.measure(connected, pids, self.requests).await?;
            if let Some(error) = &level.first_error {
                tracing::warn!(
                    error,
                    clients,
                    "some requests failed; this is the first failure"
                );
            }
            levels.push(Figures::new(&level, before.zip(counters().await?)));
        }
        Ok(levels)
    }
}
