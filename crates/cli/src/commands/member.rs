//! `quorate member`: adds, removes, replaces and restores members of a cluster.

mod change;
mod leaving;

use std::io::{self, Write};
use std::path::PathBuf;

use clap::{Args, Subcommand};
use quorate::node::NodeError;
use quorate::{Node, RestoreError};

use self::change::{AddArgs, RemoveArgs, ReplaceArgs};
use super::node::{GROUPS, NodeConfig, Services};
use crate::outcome::Failure;
use crate::runtime::Runtime;
use quorate_checker::Outcome;

/// The subcommands of `quorate member`.
#[derive(Debug, Subcommand)]
pub(crate) enum Member {
    /// Add nodes that were started with --join as members.
    Add(AddArgs),
    /// Remove members from the cluster.
    Remove(RemoveArgs),
    /// Replace a member with a node that was started with --join.
    Replace(ReplaceArgs),
    /// Restore a member that has lost its data directory, from the state of all other members.
    Restore(RestoreArgs),
}

/// Options of `quorate member restore`.
#[derive(Debug, Args)]
#[command(after_help = RESTORE_HELP)]
pub(crate) struct RestoreArgs {
    /// The configuration of the member that has lost its data.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
}

const RESTORE_HELP: &str = "\
Run it on the member's machine, while the member is stopped and all others run. It fills the member's empty data
directory; then start the member as ever. Interrupted, it can be run again: until it has ended, the member takes no
part.

The key-value store, the registers and the feed are restored whole. Transactions are not: what this member had
stored for them was nowhere else, and it takes no part in them until it is removed and added again, unless the
cluster has never used them.

Example:
  quorate member restore --config node2.toml && quorate node --config node2.toml";

impl Member {
    pub(crate) fn run(self) -> Result<Outcome, Failure> {
        let RestoreArgs { config } = match self {
            Member::Add(add) => return add.run(),
            Member::Remove(remove) => return remove.run(),
            Member::Replace(replace) => return replace.run(),
            Member::Restore(restore) => restore,
        };
        let member = NodeConfig::read(&config)?;
        let runtime = Runtime::on_all_cores()?;
        runtime.block_on(restore(&member))?;
        let restored = writeln!(
            io::stdout(),
            "member {} of cluster {} is restored: start it with quorate node --config {}",
            member.node.id.0,
            member.node.cluster,
            config.display()
        );
        restored.map_err(Failure::local("writing to standard output"))?;
        Ok(Outcome::Holds)
    }
}

async fn restore(config: &NodeConfig) -> Result<(), Failure> {
    let network = config.network()?;
    let node = Node::restore_in(config.node.clone(), network).await;
    let node = node.map_err(refusal)?;
    // Each group takes what is its own.
    let services = Services::start(&node, config)?;
    node.connect();
    let lost = GROUPS.iter().filter(|group| node.has_lost(group.id));
    for group in lost {
        eprintln!(
            "quorate: the {} are lost on this member, which takes no part in them until it is removed and added again",
            group.name
        );
    }
    drop(services);
    let stopped = node.shutdown().await;
    stopped.map_err(|error| Failure::fault(error.to_string()))
}

fn refusal(error: RestoreError) -> Failure {
    match error {
        RestoreError::NoAnswer { .. } => Failure::Cluster(error.to_string()),
        RestoreError::Node(NodeError::Listen { .. }) => {
            Failure::usage(format!("{error}. Stop the member first, if it runs"))
        }
        _ => Failure::usage(error.to_string()),
    }
}
