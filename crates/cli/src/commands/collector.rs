//! `quorate collector`: receives spans, assembles traces, and answers queries about them.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use quorate_client::Tls;
use quorate_collector::{Collector, ConfigError, DOCUMENTED, Settings, StartError};
use quorate_process::signals::Signals;
use quorate_tool_support::{Failure, Outcome, Runtime};

/// Options of `quorate collector`.
#[derive(Debug, Args)]
#[command(after_help = HELP, args_conflicts_with_subcommands = true)]
pub(crate) struct CollectorArgs {
    #[command(subcommand)]
    action: Option<Action>,

    /// The configuration, in TOML. Without it everything has its default.
    #[arg(long, value_name = "FILE", env = "QUORATE_COLLECTOR_CONFIG")]
    config: Option<PathBuf>,

    /// The data directory; overrides the configuration's `data.dir`.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,

    /// The listen address for OTLP over gRPC; overrides `listen.grpc`.
    #[arg(long, value_name = "ADDRESS")]
    grpc: Option<SocketAddr>,

    /// The listen address for OTLP over HTTP; overrides `listen.http`.
    #[arg(long, value_name = "ADDRESS")]
    http: Option<SocketAddr>,

    /// The listen address for queries and the web page; overrides `listen.query`.
    #[arg(long, value_name = "ADDRESS")]
    query: Option<SocketAddr>,

    /// The file with the access rules; overrides `access.rules`. Without rules every client may do everything.
    #[arg(long, value_name = "FILE")]
    access_rules: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Print or check a configuration.
    #[command(subcommand)]
    Config(ConfigAction),
}

#[derive(Debug, Subcommand)]
enum ConfigAction {
    /// Print a configuration with every key, its default and what it means.
    Print,
    /// Check a file; says what is wrong and where.
    Check {
        /// The file.
        file: PathBuf,
    },
}

const HELP: &str = "\
Point any OpenTelemetry SDK at it: OTLP over gRPC on port 4317, over HTTP on port 4318. Look at traces at
http://127.0.0.1:16686, with Grafana's Jaeger data source at the same address, or its Tempo data source at
http://127.0.0.1:16686/tempo.

A client is answered when its spans are on disk. SIGTERM or SIGINT stop the collector in good order; traces
that are open stay in its log and their assembly continues after the next start. SIGHUP reloads its certificates
and access rules. Exit status 74 means that the disk failed.

Examples:
  quorate collector
  quorate collector --data /var/lib/quorate --grpc 0.0.0.0:4317 --http 0.0.0.0:4318
  quorate collector config print > collector.toml
  quorate collector config check collector.toml
  quorate collector --config collector.toml";

impl CollectorArgs {
    /// Runs the collector until it is stopped.
    pub(crate) fn run(self) -> Result<Outcome, Failure> {
        if let Some(Action::Config(action)) = self.action {
            return action.run();
        }
        let settings = self.settings().map_err(usage)?;
        let runtime = Runtime::on_all_cores()?;
        runtime.block_on(serve(settings))
    }

    fn settings(self) -> Result<Settings, ConfigError> {
        let mut settings = match &self.config {
            Some(path) => Settings::read(path)?,
            None => Settings::default(),
        };
        settings.access_rules = self.access_rules.or(settings.access_rules);
        let config = &mut settings.config;
        let listen = &mut config.listen;
        listen.grpc = self.grpc.unwrap_or(listen.grpc);
        listen.http = self.http.unwrap_or(listen.http);
        listen.query = self.query.unwrap_or(listen.query);
        if let Some(dir) = self.data {
            config.data.dir = dir;
        }
        config.check()?;
        Ok(settings)
    }
}

impl ConfigAction {
    fn run(self) -> Result<Outcome, Failure> {
        match self {
            ConfigAction::Print => {
                let written = io::stdout().write_all(DOCUMENTED.as_bytes());
                written.map_err(Failure::local("writing to standard output"))?;
            }
            ConfigAction::Check { file } => {
                Settings::read(&file).map_err(usage)?;
                eprintln!("quorate: {} is in order", file.display());
            }
        }
        Ok(Outcome::Holds)
    }
}

async fn serve(settings: Settings) -> Result<Outcome, Failure> {
    let mut signals = Signals::new().map_err(Failure::local("listening to signals"))?;
    let config = &settings.config;
    let data = config.data.dir.clone();
    let scheme = |is_secured: bool| if is_secured { "https" } else { "http" };
    let spans = scheme(config.tls.clients.is_some());
    let queries = scheme(config.tls.query.is_some());
    let mut collector = Collector::start_with(settings).await.map_err(refusal)?;
    let addresses = collector.addresses();
    eprintln!(
        "quorate: the collector is ready: OTLP/gRPC on {}, OTLP/HTTP on {spans}://{}/v1/traces,\n\
         quorate: traces at {queries}://{}, data in {}",
        addresses.grpc,
        addresses.http,
        addresses.query,
        data.display()
    );
    if addresses.grpc.ip().is_loopback() && addresses.http.ip().is_loopback() {
        eprintln!(
            "quorate: only programs on this host can send spans; to take them from other hosts and containers, add \
             --grpc 0.0.0.0:{} --http 0.0.0.0:{}, or change [listen] in the configuration",
            addresses.grpc.port(),
            addresses.http.port()
        );
    }
    let certificates = collector.certificates();
    let access = collector.access();
    let reload = || {
        certificates.iter().for_each(Tls::reload);
        access.iter().for_each(|access| access.reload());
    };
    tokio::select! {
        () = signals.stop_requested(reload) => {}
        why = collector.ended() => return Err(Failure::fault(why)),
    }
    tokio::select! {
        saved = collector.stop() => match saved {
            Ok(open) if open > 0 => eprintln!(
                "quorate: the collector has stopped; {open} open traces go on after the next start"
            ),
            Ok(_) => eprintln!("quorate: the collector has stopped"),
            Err(error) => return Err(Failure::fault(error)),
        },
        () = signals.stop_requested(reload) => eprintln!("quorate: the collector stops at once"),
    }
    Ok(Outcome::Holds)
}

fn usage(error: ConfigError) -> Failure {
    match error {
        ConfigError::Read { path, source } => {
            Failure::local(format!("reading {}", path.display()))(source)
        }
        ConfigError::Parse { .. } | ConfigError::Invalid(_) => Failure::usage(error.to_string()),
    }
}

fn refusal(error: StartError) -> Failure {
    match error {
        StartError::Config(error) => usage(error),
        StartError::Listen { address, source } => {
            Failure::local(format!("listening on {address}"))(source)
        }
        StartError::Io { attempt, source } => Failure::local(attempt)(source),
        StartError::Data(problem) => Failure::fault(problem),
    }
}
