//! The commands, one file each.

pub(crate) mod backup;
pub(crate) mod barrier;
pub(crate) mod broadcast;
pub(crate) mod certificates;
mod client;
pub(crate) mod clock;
pub(crate) mod cluster;
#[cfg(feature = "collector")]
pub(crate) mod collector;
#[cfg(feature = "checker")]
pub(crate) mod conform;
pub(crate) mod counter;
pub(crate) mod elect;
mod held;
#[cfg(feature = "checker")]
pub(crate) mod history;
pub(crate) mod kv;
pub(crate) mod lock;
pub(crate) mod member;
pub(crate) mod node;
pub(crate) mod paxos;
mod reference;
pub(crate) mod replay;
pub(crate) mod saga;
#[cfg(feature = "collector")]
pub(crate) mod trace;
pub(crate) mod txn;

use clap::Subcommand;
use quorate_tool_support::{Failure, Outcome};

/// The subcommands of `quorate`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    #[cfg(feature = "checker")]
    Checker(quorate_checker::Command),
    /// Run one member of a cluster, with all its services.
    Node(node::NodeArgs),
    /// Add, remove, replace or restore a member of a cluster.
    #[command(subcommand)]
    Member(member::Member),
    /// Receive spans from OpenTelemetry SDKs, assemble traces, and report their faults.
    #[cfg(feature = "collector")]
    Collector(collector::CollectorArgs),
    /// Run a local cluster, show the status of a cluster, or transfer leadership.
    Cluster(cluster::ClusterArgs),
    /// Create or renew the TLS certificates of a cluster, from its configuration.
    Certificates(certificates::CertificatesArgs),
    /// Save the data of all replicated services in one file, and restore it.
    Backup(backup::BackupArgs),
    /// Read and write the replicated key-value store.
    Kv(kv::KvArgs),
    /// Hold a lock while a program runs.
    Lock(lock::LockArgs),
    /// Take part in a leader election, or observe its leader.
    #[command(visible_alias = "election")]
    Elect(elect::ElectArgs),
    /// Wait at a barrier until all parties have arrived.
    Barrier(barrier::BarrierArgs),
    /// Read a counter, or add to it atomically.
    Counter(counter::CounterArgs),
    /// Run a sequence of steps, and compensate the completed ones if a step fails.
    Saga(saga::SagaArgs),
    /// Propose and read values of write-once registers, each decided by Paxos.
    #[command(visible_alias = "register")]
    Paxos(paxos::PaxosArgs),
    /// Run transactions over the stores of several members.
    Txn(txn::TxnArgs),
    /// Publish and read messages in a causally ordered feed.
    #[command(visible_alias = "feed")]
    Broadcast(broadcast::BroadcastArgs),
    /// Start three members, kill one under load, and verify that nothing is lost.
    #[cfg(feature = "tools")]
    Demo(quorate_demo::DemoArgs),
    /// Replay a member's event logs through its state machines.
    Replay(replay::ReplayArgs),
    /// Check the event logs of all members against the state machine and its specification.
    #[cfg(feature = "checker")]
    Conform(conform::ConformArgs),
    /// Check a recorded history of any store against consistency levels.
    #[command(subcommand)]
    #[cfg(feature = "checker")]
    History(history::HistoryCommand),
    /// Inspect traces in files or in a collector.
    #[command(subcommand)]
    #[cfg(feature = "collector")]
    Trace(trace::Trace),
    /// Compare this machine's clock with time servers.
    #[command(subcommand)]
    Clock(clock::Clock),
    /// Measure a running cluster.
    #[command(subcommand)]
    #[cfg(feature = "tools")]
    Bench(quorate_bench::Bench),
    /// Print the completion script for a shell.
    Completions(reference::CompletionsArgs),
    /// Write the man pages of all commands into a directory.
    Manpages(reference::ManpagesArgs),
}

impl Command {
    /// Runs the command to its end; a command that needs an async runtime builds its own.
    #[cfg_attr(not(feature = "checker"), expect(unused_variables))]
    pub(crate) fn run(self, verbose: bool) -> Result<Outcome, Failure> {
        match self {
            #[cfg(feature = "checker")]
            Command::Checker(command) => Ok(command.verbose(verbose).run()?),
            Command::Node(node) => node.run(),
            Command::Member(member) => member.run(),
            #[cfg(feature = "collector")]
            Command::Collector(collector) => collector.run(),
            Command::Cluster(cluster) => cluster.run(),
            Command::Certificates(certificates) => certificates.run(),
            Command::Backup(backup) => backup.run(),
            Command::Kv(kv) => kv.run(),
            Command::Lock(lock) => lock.run(),
            Command::Elect(elect) => elect.run(),
            Command::Barrier(barrier) => barrier.run(),
            Command::Counter(counter) => counter.run(),
            Command::Saga(saga) => saga.run(),
            Command::Paxos(paxos) => paxos.run(),
            Command::Txn(txn) => txn.run(),
            Command::Broadcast(broadcast) => broadcast.run(),
            #[cfg(feature = "tools")]
            Command::Demo(demo) => demo.run(),
            Command::Replay(replay) => replay.run(),
            #[cfg(feature = "checker")]
            Command::Conform(conform) => conform.run(),
            #[cfg(feature = "checker")]
            Command::History(history) => history.run(),
            #[cfg(feature = "collector")]
            Command::Trace(trace) => trace.run(),
            Command::Clock(clock) => clock.run(),
            #[cfg(feature = "tools")]
            Command::Bench(bench) => bench.run(),
            Command::Completions(completions) => completions.run(),
            Command::Manpages(manpages) => manpages.run(),
        }
    }
}
