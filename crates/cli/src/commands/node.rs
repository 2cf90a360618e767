//! `quorate node`: one member of a cluster, with all its services.

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate::Node;
use quorate_process::log;
use quorate_server::{Config, Event, Server, Start};
use quorate_tool_support::{Failure, Outcome, Runtime, write};

/// Options of `quorate node`.
#[derive(Debug, Args)]
#[command(after_help = HELP, args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct NodeArgs {
    #[command(subcommand)]
    action: Option<Action>,

    /// The member's configuration, in TOML.
    #[arg(long, value_name = "FILE", required_unless_present = "example_config")]
    config: Option<PathBuf>,

    /// Join an existing cluster, and wait for `quorate member add`. Has no effect if the member already has data.
    #[arg(long, requires = "config")]
    join: bool,

    /// Print an example configuration with comments.
    #[arg(long, conflicts_with = "config")]
    example_config: bool,

    /// The result of reading `config`. That may be a pipe, so it is read only once.
    #[arg(skip)]
    read: Option<Box<Result<Config, quorate_server::Error>>>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Print or check a configuration.
    #[command(subcommand)]
    Config(ConfigAction),
}

#[derive(Debug, Subcommand)]
enum ConfigAction {
    /// Print an example configuration with comments.
    Print,
    /// Check a file, and the certificates and access rules that it names, without starting the member.
    Check {
        /// The file.
        file: PathBuf,
    },
}

const HELP: &str = "\
The member prints one line to standard error when it accepts clients. With an empty data directory it serves nobody: it waits
until `quorate cluster init` founds a new cluster, which needs all members. If another member knows that the cluster exists, it
exits with status 4. Mount its volume, or use `quorate member restore` first.

Beyond loopback, the member starts only with [tls.peers] and [tls.clients], or with plain_text. Certificates may be replaced
while the member runs. Behind NAT or in a container, set the listen addresses with listen_peer and listen_client.

SIGTERM or SIGINT stops it gracefully; a second signal stops it at once. SIGHUP reloads its certificates and access
rules.
Exit status 74 means that the disk failed. Acknowledged writes are safe on the other members.
With OTEL_EXPORTER_OTLP_ENDPOINT, it exports the spans of its requests: docs/operations/tracing.md.

Examples:
  quorate node config print > node1.toml
  quorate node config check node1.toml
  quorate node --config node1.toml
  quorate cluster init";

impl NodeArgs {
    /// The member's configuration, if there is a valid one. [`NodeArgs::run`] reports the error.
    pub(crate) fn read_config(&mut self) -> Option<&Config> {
        let path = self.config.as_ref()?;
        let read = self.read.get_or_insert_with(|| Config::read(path).into());
        (**read).as_ref().ok()
    }

    /// Runs the member until it is stopped.
    pub(crate) fn run(mut self) -> Result<Outcome, Failure> {
        if let Some(Action::Config(ConfigAction::Check { file })) = self.action {
            let config = Config::read(&file)?;
            config.check_files()?;
            for finding in config.certificate_findings()? {
                log::line(format_args!("quorate: warning: {finding}"));
            }
            log::line(format_args!("quorate: {} is in order", file.display()));
            return Ok(Outcome::Holds);
        }
        self.read_config();
        let Some(read) = self.read else {
            write(Config::EXAMPLE.as_bytes())?;
            return Ok(Outcome::Holds);
        };
        log::start_queue();
        let config = (*read)?;
        let start = match self.join {
            true => Start::Join,
            false => Start::Normal,
        };
        quorate::process::raise_open_files_limit();
        Runtime::with_threads(config.threads())?.block_on(async {
            let mut server = Server::open_with(config, start).await?;
            server.on_event(|event| {
                log::line(format_args!("quorate: {event}"));
                if matches!(event, Event::Ready { .. }) {
                    quorate::process::notify_ready();
                }
            });
            let node = server.node().clone();
            tokio::select! {
                ended = server.run() => ended,
                never = release_memory_while_short(node) => match never {},
            }
        })?;
        Ok(Outcome::Holds)
    }
}

/// Freed memory counts towards the limit at which writes are refused, until the allocator returns it. The allocator does so
/// when it allocates, which a member that refuses writes hardly does.
async fn release_memory_while_short(node: Node) -> Infallible {
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        if node.check_memory().is_err() {
            quorate_allocator::release_all_freed_memory();
        }
    }
}
