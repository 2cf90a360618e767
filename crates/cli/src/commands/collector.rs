//! `quorate collector`: receives spans, assembles traces, and answers queries about them.

mod cluster;

use quorate_process::{log, task};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use quorate_client::Tls;
use quorate_collector::{
    AccessSettings, Collector, ConfigError, DOCUMENTED, Mode, RegionPeer, Settings, StartError,
};
use quorate_process::signals::Signals;
use quorate_tool_support::{Failure, Outcome, Runtime};

/// Under overload, the freed memory that the allocator keeps can reach 200 MiB. A smaller container has no room for that.
const SMALL_CONTAINER_BYTES: u64 = 1 << 30;

/// Options of `quorate collector`.
#[derive(Debug, Args)]
#[command(after_help = HELP, args_conflicts_with_subcommands = true)]
pub(crate) struct CollectorArgs {
    #[command(subcommand)]
    action: Option<Action>,

    /// The configuration, in TOML. Without it, all settings have their defaults.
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

    /// Let the query port and the peer port serve other hosts without authentication; sets `plain_text`.
    #[arg(long)]
    plain_text: bool,

    /// Run as a node of a cluster, which the other nodes reach at this address; overrides `cluster.peer`.
    #[arg(long, value_name = "HOST:PORT", help_heading = "Cluster")]
    peer: Option<String>,

    /// The listen address for other nodes, if it differs from --peer; overrides `cluster.listen`.
    #[arg(long, value_name = "ADDRESS", help_heading = "Cluster")]
    peer_listen: Option<SocketAddr>,

    /// Peer addresses of nodes of the cluster, or one name for all; overrides `cluster.join`. May repeat, and may include
    /// this node.
    #[arg(
        long,
        value_name = "HOST:PORT",
        value_delimiter = ',',
        help_heading = "Cluster"
    )]
    join: Vec<String>,

    /// The name of the cluster; overrides `cluster.name`. The node joins no cluster with another name.
    #[arg(long, value_name = "NAME", help_heading = "Cluster")]
    cluster: Option<String>,

    /// How many new nodes found a cluster together; overrides `cluster.initial_nodes`. By default the number of
    /// addresses in --join, or 3 if that is one name.
    #[arg(long, value_name = "NUMBER", help_heading = "Cluster")]
    initial_nodes: Option<usize>,

    /// The zone of this node; overrides `cluster.zone`. The copies of a span are in different zones if possible.
    #[arg(long, value_name = "NAME", help_heading = "Cluster")]
    zone: Option<String>,

    /// The number of copies of each span in a new cluster, 1 to 3; overrides `cluster.copies`. 2 by default.
    #[arg(long, value_name = "NUMBER", help_heading = "Cluster")]
    copies: Option<u8>,

    /// How long a node may be down before others copy its traces; overrides `cluster.repair_delay`. 10m by default.
    #[arg(long, value_name = "DURATION", value_parser = quorate_process::duration::parse, help_heading = "Cluster")]
    repair_delay: Option<Duration>,

    /// When this node acknowledges spans; overrides `cluster.mode`. cp by default.
    #[arg(long, value_enum, help_heading = "Cluster")]
    mode: Option<ModeName>,

    /// Exchange sealed traces with other regions, under this name; overrides `region.name`.
    #[arg(long, value_name = "NAME", help_heading = "Regions")]
    region: Option<String>,

    /// A region that gets this one's traces, with the URLs of its query ports; overrides `region.peer`. May repeat.
    #[arg(long, value_name = "NAME=URL[,URL...]", value_parser = parse_region_peer, help_heading = "Regions")]
    region_peer: Vec<RegionPeer>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum ModeName {
    /// When all their copies are on disk; a node in a minority refuses spans
    Cp,
    /// When they are on this node's disk, also in a minority
    Ap,
}

fn parse_region_peer(text: &str) -> Result<RegionPeer, &'static str> {
    let parts = text.split_once('=');
    let (name, urls) =
        parts.ok_or("expected a name and a URL, such as us=http://us.example.com:16686")?;
    Ok(RegionPeer::new(
        name.to_owned(),
        urls.split(',').map(str::to_owned).collect(),
    ))
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Print or check a configuration.
    #[command(subcommand)]
    Config(ConfigAction),
    #[command(flatten)]
    Cluster(cluster::ClusterAction),
}

#[derive(Debug, Subcommand)]
enum ConfigAction {
    /// Print a configuration with every key, its default and an explanation.
    Print,
    /// Check a file, and report the place of an error.
    Check {
        /// The file.
        file: PathBuf,
    },
}

const HELP: &str = "\
Point any OpenTelemetry SDK at it: OTLP over gRPC on port 4317, over HTTP on port 4318. Look at traces at
http://127.0.0.1:16686, with Grafana's Jaeger data source at the same address, or its Tempo data source at
http://127.0.0.1:16686/tempo.

Spans are acknowledged once they are on disk. SIGTERM or SIGINT stops the collector gracefully. Open traces
stay in its log, and their assembly continues after the next start. SIGHUP reloads its certificates
and access rules. Exit status 74 means that the disk failed.

With --peer it is a node of a cluster. Any node then accepts any span and answers any query, and a client is
answered when all copies of its spans are on disk, or with --mode ap when this node has them. A node that is
stopped first hands its traces over. With --region, collectors or clusters replicate their traces to each other.

Examples:
  quorate collector
  quorate collector --data /var/lib/quorate --grpc 0.0.0.0:4317 --http 0.0.0.0:4318
  quorate collector config print > collector.toml
  quorate collector config check collector.toml
  quorate collector --config collector.toml
  quorate collector --data d1 --peer 10.0.0.1:7401 --copies 2 --plain-text
  quorate collector --data d2 --peer 10.0.0.2:7401 --join 10.0.0.1:7401 --plain-text
  quorate collector status
  quorate collector --region eu --region-peer us=http://10.1.0.1:16686
  quorate collector regions";

impl CollectorArgs {
    /// Runs the collector until it is stopped.
    pub(crate) fn run(self) -> Result<Outcome, Failure> {
        match self.action {
            Some(Action::Config(action)) => return action.run(),
            Some(Action::Cluster(action)) => return action.run(),
            None => {}
        }
        log::start_queue();
        let settings = self.settings().map_err(usage)?;
        match quorate_process::memory::limit_bytes() {
            Some(..SMALL_CONTAINER_BYTES) => quorate_allocator::keep_no_freed_memory(),
            _ => quorate_allocator::keep_freed_memory(),
        }
        let (runtime, mut is_running) = (Runtime::on_all_cores()?, false);
        let outcome = runtime.block_on(async {
            let tasks = task::Tasks::default();
            tasks.spawn("memory release", quorate_allocator::release_unused_memory());
            tokio::select! {
            outcome = serve(settings, &mut is_running) => outcome,
            failure = tasks.failed() => Err(Failure::fault(failure.to_string())),
            }
        });
        if is_running {
            // The collector's threads still use the runtime's timers, and would panic if it shut down before the process ends.
            std::mem::forget(runtime);
        }
        outcome
    }

    fn settings(self) -> Result<Settings, ConfigError> {
        let mut settings = match &self.config {
            Some(path) => Settings::read(path)?,
            None => Settings::default(),
        };
        let access = self.access_rules.map(|rules| AccessSettings { rules });
        settings.access = access.or(settings.access);
        settings.plain_text |= self.plain_text;
        let cluster = &mut settings.cluster;
        cluster.peer = self.peer.or(cluster.peer.take());
        cluster.listen = self.peer_listen.or(cluster.listen);
        cluster.name = self.cluster.or(cluster.name.take());
        cluster.initial_nodes = self.initial_nodes.or(cluster.initial_nodes);
        cluster.zone = self.zone.or(cluster.zone.take());
        cluster.copies = self.copies.or(cluster.copies);
        cluster.repair_delay = self.repair_delay.unwrap_or(cluster.repair_delay);
        if !self.join.is_empty() {
            cluster.join = self.join;
        }
        match self.mode {
            Some(ModeName::Cp) => cluster.mode = Mode::Cp,
            Some(ModeName::Ap) => cluster.mode = Mode::Ap,
            None => {}
        }
        settings.region.name = self.region.or(settings.region.name);
        if !self.region_peer.is_empty() {
            settings.region.peers = self.region_peer;
        }
        let listen = &mut settings.listen;
        listen.grpc = self.grpc.unwrap_or(listen.grpc);
        listen.http = self.http.unwrap_or(listen.http);
        listen.query = self.query.unwrap_or(listen.query);
        if let Some(dir) = self.data {
            settings.data.dir = dir;
        }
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
                let settings = Settings::read(&file).map_err(usage)?;
                for warning in settings.check_security().map_err(usage)? {
                    log::line(format_args!("quorate: warning: {warning}"));
                }
                log::line(format_args!("quorate: {} is in order", file.display()));
            }
        }
        Ok(Outcome::Holds)
    }
}

/// `is_running` says afterwards whether the collector has started and was not stopped cleanly.
async fn serve(settings: Settings, is_running: &mut bool) -> Result<Outcome, Failure> {
    quorate::process::raise_open_files_limit();
    let mut signals = Signals::new().map_err(Failure::local("listening to signals"))?;
    let data = settings.data.dir.clone();
    let scheme = |is_secured: bool| if is_secured { "https" } else { "http" };
    let spans = scheme(settings.tls.clients.is_some());
    let queries = scheme(settings.tls.query.is_some());
    // A node may wait for the cluster that it joins.
    let is_interruptible = settings.cluster.peer.is_some();
    let mut collector = tokio::select! {
        started = Collector::start_with(settings) => started.map_err(refusal)?,
        () = signals.stop_requested(|| {}), if is_interruptible => return Ok(Outcome::Holds),
    };
    let addresses = collector.addresses();
    *is_running = true;
    let cluster = collector.cluster().cloned();
    let state = match &cluster {
        Some(cluster) => format!(
            "node {} of the cluster {} has started",
            cluster.id().0,
            cluster.name()
        ),
        None => "the collector is ready".to_owned(),
    };
    log::line(format_args!(
        "quorate: {state}: OTLP/gRPC on {}, OTLP/HTTP on {spans}://{}/v1/traces,\n\
         quorate: traces at {queries}://{}, data in {}",
        addresses.grpc,
        addresses.http,
        addresses.query,
        data.display()
    ));
    if addresses.grpc.ip().is_loopback() && addresses.http.ip().is_loopback() {
        log::line(format_args!(
            "quorate: only programs on this host can send spans; to take them from other hosts and containers, add \
             --grpc 0.0.0.0:{} --http 0.0.0.0:{}, or change [listen] in the configuration",
            addresses.grpc.port(),
            addresses.http.port()
        ));
    }
    let certificates = collector.certificates();
    let access = collector.access();
    let reload = || {
        certificates.iter().for_each(Tls::reload);
        access.iter().for_each(|access| access.reload());
    };
    // A node of a cluster cannot be ready before the others run, and their start may wait for this one.
    quorate::process::notify_ready();
    let report_readiness = async {
        if let Some(cluster) = &cluster {
            cluster
                .wait_until_ready(|why| log::line(format_args!("quorate: not ready yet: {why}")))
                .await;
            log::line("quorate: the collector is ready");
        }
        std::future::pending().await
    };
    tokio::select! {
        () = signals.stop_requested(reload) => {}
        () = report_readiness => {}
        why = collector.ended() => match collector.is_removed() || collector.must_restart() {
            true => log::line(format_args!("quorate: {why}")),
            false => return Err(Failure::fault(why)),
        },
    }
    let must_restart = collector.must_restart();
    tokio::select! {
        saved = collector.stop() => match saved.inspect(|_| *is_running = false) {
            Ok(_) if must_restart => return Err(restart()),
            Ok(open) if open > 0 => log::line(format_args!(
                "quorate: the collector has stopped; {open} open traces go on after the next start"
            )),
            Ok(_) => log::line("quorate: the collector has stopped"),
            Err(error) => return Err(Failure::fault(error)),
        },
        () = signals.stop_requested(reload) => log::line("quorate: the collector stops at once"),
    }
    Ok(Outcome::Holds)
}

/// Replaces this process by a new one with the same arguments. Returns only if that fails.
fn restart() -> Failure {
    log::flush();
    let arguments = std::env::args_os().skip(1);
    let error = match std::env::current_exe() {
        Ok(program) => std::process::Command::new(program).args(arguments).exec(),
        Err(error) => error,
    };
    Failure::local("starting again")(error)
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
