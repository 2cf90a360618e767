//! `quorate collector status`, `remove`, `copies` and `regions`: the commands for several collectors.

use std::time::Duration;

use clap::{Args, Subcommand};
use http::Uri;
use quorate_tool_support::{Failure, Outcome, TlsArgs, print, runtime};
use quorate_trace_client::{Collector, activity, describe_cluster};

use crate::commands::trace::{credentials_for, failure};

#[derive(Debug, Subcommand)]
pub(super) enum ClusterAction {
    /// Show the nodes of a cluster, their slots, and the traces that are moving.
    #[command(after_help = "\
Exit status 0 if the node that was asked can accept spans and every trace can be read, and 3 otherwise.")]
    Status {
        #[command(flatten)]
        at: AnyNode,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Remove a node from a cluster, and wait until it is gone.
    #[command(after_help = "\
A running node first passes its traces to the others, and then exits. A node that is down is removed at once, and the
others restore the number of copies. If this command is interrupted, the removal continues.")]
    Remove {
        /// The node's id, as `status` shows it.
        node: u32,
        /// Remove the node at once, even if it has the only copy of some traces.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        at: AnyNode,
    },
    /// Change the number of copies in a cluster. Stored traces get them in the background.
    Copies {
        /// The new number.
        #[arg(value_parser = clap::value_parser!(u8).range(1..=3))]
        copies: u8,
        #[command(flatten)]
        at: AnyNode,
    },
    /// Show how far a region has come in replicating its traces to the others.
    #[command(after_help = "\
Exit status 0 if all nodes of the region answer and reach all other regions, and 3 otherwise.")]
    Regions {
        /// Compare all stored traces with the other regions again, and send what they lack. This continues in the background.
        #[arg(long)]
        compare: bool,
        #[command(flatten)]
        at: AnyNode,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, Args)]
pub(super) struct AnyNode {
    /// The query address of any node of the cluster.
    #[arg(
        long,
        value_name = "URL",
        env = "QUORATE_COLLECTOR",
        default_value = "http://127.0.0.1:16686"
    )]
    from: Uri,
    #[command(flatten)]
    tls: TlsArgs,
}

impl AnyNode {
    async fn connect(&self) -> Result<Collector, Failure> {
        let credentials = credentials_for(&self.from, &self.tls)?;
        Collector::new(&self.from, &credentials)
            .await
            .map_err(failure)
    }
}

impl ClusterAction {
    pub(super) fn run(self) -> Result<Outcome, Failure> {
        runtime()?.block_on(async {
            match self {
                ClusterAction::Status { at, json } => status(&at.connect().await?, json).await,
                ClusterAction::Remove { node, force, at } => {
                    remove(&at.connect().await?, node, force).await
                }
                ClusterAction::Regions { compare, at, json } => {
                    regions(&at.connect().await?, compare, json).await
                }
                ClusterAction::Copies { copies, at } => {
                    at.connect()
                        .await?
                        .set_copies(copies)
                        .await
                        .map_err(failure)?;
                    eprintln!("quorate: the number of copies is now {copies}");
                    Ok(Outcome::Holds)
                }
            }
        })
    }
}

async fn status(collector: &Collector, json: bool) -> Result<Outcome, Failure> {
    let status = collector.cluster().await.map_err(failure)?;
    print(&match json {
        true => serde_json::json!(status).to_string(),
        false => describe_cluster(&status),
    })?;
    Ok(
        match status.not_ready.is_none() && status.slots_unavailable == 0 {
            true => Outcome::Holds,
            false => Outcome::Cluster,
        },
    )
}

async fn regions(collector: &Collector, compare: bool, json: bool) -> Result<Outcome, Failure> {
    let regions = match compare {
        true => collector.compare_regions().await,
        false => collector.regions().await,
    };
    let regions = regions.map_err(failure)?;
    if compare {
        eprintln!("quorate: the comparison has begun, and continues in the background");
    }
    print(&match json {
        true => serde_json::json!(regions).to_string(),
        false => regions.describe(),
    })?;
    Ok(match regions.is_connected() {
        true => Outcome::Holds,
        false => Outcome::Cluster,
    })
}

async fn remove(collector: &Collector, node: u32, force: bool) -> Result<Outcome, Failure> {
    let mut status = collector.remove_node(node, force).await.map_err(failure)?;
    let mut shown = Vec::new();
    for round in 1u64.. {
        if status.nodes.iter().all(|other| other.id != node) {
            break;
        }
        let lines = activity(&status);
        if round.is_multiple_of(20) && lines != shown {
            lines.iter().for_each(|line| eprintln!("quorate: {line}"));
            shown = lines;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
        match collector.cluster().await {
            Ok(next) => status = next,
            // The node that is asked exits when it has been removed.
            Err(_) if status.node == node && status.moves.is_empty() => break,
            Err(error) => return Err(failure(error)),
        }
    }
    eprintln!("quorate: node {node} is removed");
    Ok(Outcome::Holds)
}
