//! `quorate member`: adds, removes, replaces and restores members of a cluster.

mod change;

use std::io::{self, Write};
use std::path::PathBuf;

use clap::{Args, Subcommand};
use quorate::NodeOptions;
use quorate::node::RestoreError;
use quorate::protocol::transport::FetchError;
use quorate::replica::Unsupported;
use quorate_kv::Protocol;
use quorate_process::log;
use quorate_server::{Config, Error, Server, Start};
use quorate_tool_support::{Failure, Outcome, Runtime};

use self::change::{AddArgs, RemoveArgs, ReplaceArgs};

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
Run this on the member's machine, while the member is stopped and all others are running. It fills the member's
empty data directory. Then start the member as usual. If the command is interrupted, run it again; the member
cannot take part in the cluster until it has finished. It is refused while the membership changes.

If you use the feed or transactions, remove the member and add it again instead. A restored member gives the
numbers of its lost feed messages to new ones, so a reader with a saved clock can skip those. Its transaction
store is not replicated, so it is lost, and the member cannot take part in transactions.
If no other member has taken part in a transaction, the member continues with an empty store instead.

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
        let member = Config::read(&config)?;
        let options = member.node_options().clone();
        let runtime = Runtime::on_all_cores()?;
        let consensus = member.consensus();
        let restored = runtime.block_on(restore(member));
        restored.map_err(|error| failure(error, consensus, &options))?;
        let restored = writeln!(
            io::stdout(),
            "member {} of cluster {} is restored: start it with quorate node --config {}",
            options.id.0,
            options.cluster,
            config.display()
        );
        restored.map_err(Failure::local("writing to standard output"))?;
        Ok(Outcome::Holds)
    }
}

async fn restore(config: Config) -> Result<(), Error> {
    let mut server = Server::open_with(config, Start::Restore).await?;
    server.on_event(|event| log::line(format_args!("quorate: {event}")));
    server.close().await
}

fn failure(error: Error, consensus: Protocol, options: &NodeOptions) -> Failure {
    match error {
        Error::Restore(RestoreError::NoAnswer { member, ref reason }) => {
            let can_replace = Unsupported::check(consensus.name(), Unsupported::MEMBERSHIP_CHANGES);
            let way_out = match can_replace {
                Ok(()) => "replace both members instead (quorate member replace)",
                Err(_) => {
                    "neither can be restored, and this consensus protocol cannot replace members: save a backup while \
                     a majority runs (quorate backup save), and restore it into a new cluster"
                }
            };
            let listed = options.members.get(&member);
            let moved = match (reason, listed) {
                (FetchError::Unreachable | FetchError::NoPeerService, Some(listed)) => format!(
                    " Start it, or if it has moved, correct its address {} in this configuration.",
                    listed.peer
                ),
                (FetchError::Unreachable | FetchError::NoPeerService, None) => {
                    " Start it, or if it has moved, add it to this configuration.".to_owned()
                }
                _ => String::new(),
            };
            let member = member.0;
            Failure::Cluster(format!(
                "{error}.{moved} If member {member} has lost its data too, {way_out}"
            ))
        }
        Error::Listen { .. } => {
            Failure::usage(format!("{error}. Stop the member first, if it runs"))
        }
        Error::Data(_) => Failure::usage(error.to_string()),
        error => error.into(),
    }
}
