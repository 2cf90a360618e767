//! `quorate kv snapshot`: saves only the key-value store to a backup file, and restores it.

use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use quorate_admin::Cluster;
use quorate_admin::backup::{Restore, Scope, Source, is_standard_output};
use quorate_kv::Client;
use quorate_tool_support::{Failure, Outcome};

use super::Readers;
use super::print::Printer;
use crate::commands::backup::{Accepted, inspect, restore, save};

/// The subcommands of `quorate kv snapshot`.
#[derive(Debug, Subcommand)]
pub(super) enum Snapshot {
    /// Save all keys and values, as they are at one moment, in a file. Registers and the feed are left out: see
    /// `quorate backup`.
    Save {
        /// The backup file; an existing one is replaced once the new one is complete. `-` is standard output.
        file: PathBuf,
        #[command(flatten)]
        readers: Readers,
        /// Read the data directory of the stopped member that has this configuration, without any cluster.
        #[arg(long, value_name = "CONFIG", conflicts_with = "any_member")]
        config: Option<PathBuf>,
        #[command(flatten)]
        accepted: Accepted,
    },
    /// Write all keys and values of a file into a running cluster.
    Restore {
        /// The file.
        file: PathBuf,
        /// Delete or overwrite keys that differ from the file. Without this option, a store with such keys is refused.
        #[arg(long)]
        replace: bool,
    },
    /// Check the integrity of a file, and print a summary.
    Status {
        /// The file; `-` is standard input.
        file: PathBuf,
    },
}

impl Snapshot {
    pub(super) async fn run(
        self,
        cluster: &Cluster,
        client: &Client,
        timeout: Duration,
        printer: Printer,
    ) -> Result<Outcome, Failure> {
        match self {
            Snapshot::Save {
                file,
                readers,
                config,
                accepted,
            } => {
                let running = Source::Cluster {
                    cluster,
                    store: &readers.of(client),
                    timeout,
                };
                let (saved, omissions) = save(
                    running,
                    config.as_deref(),
                    Scope::KeyValueStore,
                    &file,
                    &accepted,
                )
                .await?;
                if is_standard_output(&file) {
                    note!("quorate: saved; keys: {}", saved.store.keys);
                } else {
                    printer.snapshot("saved", &file, saved.store)?;
                }
                Ok(accepted.judge(&omissions))
            }
            Snapshot::Restore { file, replace } => {
                match restore(
                    Restore::new(cluster, client, timeout).replace(replace),
                    &file,
                )
                .await?
                {
                    Some(restored) => printer.restored(&file, &restored),
                    None => Ok(Outcome::Refuted),
                }
            }
            Snapshot::Status { file } => printer.snapshot("whole", &file, inspect(&file)?.store),
        }
    }
}
