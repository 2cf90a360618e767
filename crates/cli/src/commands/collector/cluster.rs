//! `quorate collector status`, `remove`, `copies`, `recover` and `regions`: the commands for several collectors.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use http::Uri;
use quorate_tool_support::{Failure, Outcome, TlsArgs, print, runtime};
use quorate_trace_client::{Collector, activity, describe_cluster};

use crate::commands::trace::{credentials_for, failure};

/// A node computes its status from memory, so one that takes longer is paused or cut off.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

/// A node that is being removed may restart. After so long it counts as one that was down from the start.
const RESTART_TIMEOUT: Duration = Duration::from_secs(10);

/// How long `remove` waits while neither slots nor traces move. The status does not show the progress of export queues.
const STALL_TIMEOUT: Duration = Duration::from_secs(30 * 60);

#[derive(Debug, Subcommand)]
pub(super) enum ClusterAction {
    /// Show the nodes of a cluster, their slots, and the traces that are moving.
    #[command(after_help = "\
Exit status 0 if the node that was asked can accept spans, all nodes are up, every trace has all its copies, no hand-over is
under way, and there is no warning; otherwise 3.")]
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
others restore the number of copies. The command fails after 30 minutes without progress. If it fails or is
interrupted, a removal that has begun continues.")]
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
    /// Make the first node of a new cluster from the survivors of one that has lost its majority for good.
    #[command(after_help = "\
Stop all surviving nodes first. The command keeps their sealed and open traces and their outboxes, and names the slots that
may lack some. Then start the node in --data, and the other nodes with new directories. If it is interrupted, or to add
another survivor, run it again.")]
    Recover {
        /// The data directory of a survivor.
        #[arg(long, value_name = "DIR")]
        data: PathBuf,
        /// The data directory of another survivor, or a copy of it, whose traces are added. May repeat.
        #[arg(long, value_name = "DIR")]
        add: Vec<PathBuf>,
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
                ClusterAction::Status { at, json } => status(&at, json).await,
                ClusterAction::Remove { node, force, at } => {
                    remove(&at.connect().await?, node, force).await
                }
                ClusterAction::Recover { data, add } => recover(&data, &add).await,
                ClusterAction::Regions { compare, at, json } => {
                    regions(&at.connect().await?, compare, json).await
                }
                ClusterAction::Copies { copies, at } => {
                    let collector = at.connect().await?;
                    let status = collector.set_copies(copies).await.map_err(failure)?;
                    note!("quorate: the number of copies is now {copies}");
                    if status.nodes.len() <= copies.into() {
                        note!(
                            "quorate: a span is acknowledged only with all its copies, so in CP mode the cluster now refuses \
                             spans while any node is stopped. Add a node to avoid that"
                        );
                    }
                    Ok(Outcome::Holds)
                }
            }
        })
    }
}

async fn status(at: &AnyNode, json: bool) -> Result<Outcome, Failure> {
    let asked = async { at.connect().await?.cluster().await.map_err(failure) };
    let status = tokio::time::timeout(STATUS_TIMEOUT, asked).await;
    let status = status.map_err(|_| {
        let (from, secs) = (&at.from, STATUS_TIMEOUT.as_secs());
        Failure::Cluster(format!(
            "{from} has not answered within {secs} s; ask another node with --from"
        ))
    })??;
    let mut lines = vec![describe_cluster(&status)];
    for zone in BTreeSet::from_iter(status.nodes.iter().flat_map(|node| &node.zone)) {
        let nodes = status
            .nodes
            .iter()
            .filter(|node| node.zone.as_ref() == Some(zone));
        let ids = Vec::from_iter(nodes.map(|node| node.id.to_string()));
        let zone = zone.escape_debug();
        lines.push(format!("zone {zone} has the node ids {}", ids.join(", ")));
        if ids.len() * 2 >= status.nodes.len() {
            lines.push(format!(
                "note: the loss of zone {zone} would leave no majority, and stop the cluster"
            ));
        }
    }
    if status.nodes.len() == 2 {
        lines.push(
            "note: the loss of either node would leave no majority, and stop the cluster"
                .to_owned(),
        );
    }
    lines.extend(describe_comparison(&status.slot_compared_secs));
    let findings = status.findings.iter();
    let others = findings.filter(|it| !status.warnings.contains(&it.text));
    lines.extend(others.map(|it| {
        let text = it.text.replace(char::is_control, " ");
        format!("{}: {text}", it.level.name())
    }));
    lines.extend(warnings(&status.warnings));
    print(&match json {
        true => serde_json::json!(status).to_string(),
        false => lines.join("\n"),
    })?;
    Ok(match status.is_well() {
        true => Outcome::Holds,
        false => Outcome::Cluster,
    })
}

/// When the copies were last compared. A table without slots has nothing to compare.
fn describe_comparison(ages: &[Option<u64>]) -> Option<String> {
    let (all, compared) = (ages.len(), ages.iter().flatten().count());
    Some(match ages.iter().flatten().max() {
        None if all == 0 => return None,
        None => "the copies have not been compared yet".to_owned(),
        Some(secs) => {
            format!(
                "the copies of {compared} of {all} slots were compared within the last {secs} s"
            )
        }
    })
}

fn warnings(warnings: &[String]) -> impl Iterator<Item = String> {
    let printable = warnings.iter().map(|it| it.replace(char::is_control, " "));
    printable.map(|warning| format!("warning: {warning}"))
}

async fn recover(data: &Path, others: &[PathBuf]) -> Result<Outcome, Failure> {
    let recovered = quorate_collector::recover_cluster(data, others).await;
    let recovered = recovered.map_err(|error| Failure::fault(error.to_string()))?;
    let slots = match recovered.incomplete {
        None => {
            "the survivors have not recorded which slots they had: traces may be missing".to_owned()
        }
        Some(slots) if slots.is_empty() => {
            "the survivors had all 256 slots when they were last in contact with a majority"
                .to_owned()
        }
        Some(slots) => {
            let numbers = Vec::from_iter(slots.iter().map(|slot| slot.to_string()));
            let (count, numbers) = (numbers.len(), numbers.join(" "));
            format!("traces may be missing in {count} of 256 slots: {numbers}")
        }
    };
    let copies = recovered
        .copies
        .map(|copies| format!(", with --copies {copies}"));
    print(&format!(
        "{} has {} stored traces, and {} requests with open ones\n{slots}\n\
         start this node first{}, and then the other nodes with new directories and a --join that includes this node",
        data.display(),
        recovered.traces,
        recovered.requests,
        copies.unwrap_or_default()
    ))?;
    for queue in &recovered.left_queues {
        let queue = queue.display();
        note!(
            "quorate: traces that still wait in the queue {queue} are stored, but will not be exported"
        );
    }
    Ok(Outcome::Holds)
}

async fn regions(collector: &Collector, compare: bool, json: bool) -> Result<Outcome, Failure> {
    let regions = match compare {
        true => collector.compare_regions().await,
        false => collector.regions().await,
    };
    let regions = regions.map_err(failure)?;
    if compare {
        note!("quorate: the comparison has begun, and continues in the background");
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
    let (mut progress, mut progressed_at, mut up_at) = (None, Instant::now(), Instant::now());
    for round in 1u64.. {
        let Some(leaving) = status.nodes.iter().find(|other| other.id == node) else {
            break;
        };
        let copied: u64 = status.moves.iter().map(|moving| moving.bytes).sum();
        let current = Some((leaving.held_slots, leaving.delayed_bytes, copied));
        if std::mem::replace(&mut progress, current) != current {
            progressed_at = Instant::now();
        } else if progressed_at.elapsed() > STALL_TIMEOUT {
            return Err(Failure::Cluster(format!(
                "the removal of node {node} has made no progress for {} minutes, and continues in the background. See \
                 `quorate collector status`, and the node's export queues",
                STALL_TIMEOUT.as_secs() / 60
            )));
        }
        if leaving.problem.is_none() {
            up_at = Instant::now();
        } else if up_at.elapsed() > RESTART_TIMEOUT {
            // The cluster would wait for the node for ever. A new request removes it, or is refused with the reason.
            status = collector.remove_node(node, force).await.map_err(failure)?;
            up_at = Instant::now();
            continue;
        }
        let mut lines = activity(&status);
        lines.extend(warnings(&status.warnings));
        if round.is_multiple_of(20) && lines != shown {
            lines.iter().for_each(|line| note!("quorate: {line}"));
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
    note!("quorate: node {node} is removed");
    Ok(Outcome::Holds)
}
