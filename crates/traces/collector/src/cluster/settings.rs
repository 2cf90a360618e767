//! The sections `[cluster]` and `[tls.peers]` of the configuration.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use bytesize::ByteSize;
use quorate_cluster::Options;
use quorate_tls::{KeyPair, Tls, host};
use serde::Deserialize;

use crate::config::{Acknowledge, ConfigError, Settings};

/// When a node of a cluster acknowledges spans.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Mode {
    /// When all their copies are on disk. A node in a minority refuses spans.
    #[default]
    Cp,
    /// When they are in the outbox on its own disk, also in a minority. Until they are delivered they have one copy.
    Ap,
}

/// The settings of a node of a cluster. Without `peer` the collector runs alone.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct ClusterSettings {
    /// The address at which other nodes reach this one, `host:port`.
    pub peer: Option<String>,
    /// The address to listen on for other nodes, if it differs from `peer`.
    pub listen: Option<SocketAddr>,
    /// Peer addresses of nodes of the cluster, or names with several such addresses. They may include this node.
    pub join: Vec<String>,
    /// The name of the cluster. A node with a name joins no cluster with another one.
    pub name: Option<String>,
    /// How many new nodes found a cluster together. By default the number of entries in `join`, or 3 if that is one name.
    pub initial_nodes: Option<usize>,
    /// The group of nodes that may fail together with this one. The copies of a span are in different zones if possible.
    pub zone: Option<String>,
    /// The pause between comparisons of this node's store with the other copies.
    #[serde(deserialize_with = "crate::duration::deserialize")]
    pub compare_interval: Duration,
    /// The number of copies of each span in a new cluster, 1 to 3; 2 by default.
    pub copies: Option<u8>,
    /// When this node acknowledges spans.
    pub mode: Mode,
    /// The size of the outbox in AP mode. When it is full, clients are asked to retry.
    pub outbox: ByteSize,
    /// How long a node may be down before others copy its traces.
    #[serde(deserialize_with = "crate::duration::deserialize")]
    pub repair_delay: Duration,
    /// The most that this node copies from others in a second.
    pub repair_rate: ByteSize,
    /// Whether the node reports its part in hand-overs as traces.
    pub trace_hand_overs: bool,
    /// A directory in which to record the steps of the protocols, for `quorate conform`.
    pub event_log: Option<PathBuf>,
    /// Whether the Parquet archive is partitioned by service within each hour. All nodes need the same value.
    pub archive_by_service: bool,
}

/// The files for mutual TLS between nodes.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PeerCertificates {
    ca: PathBuf,
    cert: PathBuf,
    key: PathBuf,
}

impl Default for ClusterSettings {
    fn default() -> Self {
        let usual = Options::new(PathBuf::new(), String::new());
        ClusterSettings {
            peer: None,
            listen: None,
            join: Vec::new(),
            name: None,
            zone: None,
            initial_nodes: None,
            compare_interval: usual.compare_interval,
            copies: None,
            mode: Mode::Cp,
            outbox: ByteSize::gib(2),
            repair_delay: usual.repair_delay,
            repair_rate: ByteSize(usual.repair_bytes_per_second),
            trace_hand_overs: false,
            event_log: None,
            archive_by_service: true,
        }
    }
}

impl ClusterSettings {
    /// Checks the settings, and reads the certificates. `None` for a collector that runs alone.
    pub(crate) fn options(&self, config: &Settings) -> Result<Option<Options>, ConfigError> {
        self.check(config)?;
        let Some(peer) = &self.peer else {
            if *self == ClusterSettings::default() && config.tls.peers.is_none() {
                return Ok(None);
            }
            return Err(invalid(
                "--join, --cluster, --copies, --mode, [cluster] and [tls.peers] are for a node of a cluster, which needs --peer (cluster.peer): \
                 the address at which the other nodes reach it",
            ));
        };
        let mut options = Options::new(config.data.dir.clone(), peer.clone());
        options.listen = self.listen.map(|address| address.to_string());
        options.join.clone_from(&self.join);
        options.name.clone_from(&self.name);
        options.zone.clone_from(&self.zone);
        options.initial_nodes = self.initial_nodes;
        options.max_age = config.store.max_age;
        options.compare_interval = self.compare_interval;
        options.has_outbox = self.mode == Mode::Ap;
        options.shared_settings = self.shared_settings(config);
        options.copies = self.copies;
        options.repair_delay = self.repair_delay;
        options.repair_bytes_per_second = self.repair_rate.as_u64();
        options.trace_hand_overs = self.trace_hand_overs;
        options.event_log.clone_from(&self.event_log);
        options.tls = self.open_tls(config)?;
        options.plain_text = config.plain_text;
        Ok(Some(options))
    }

    /// The settings that decide which traces the cluster has, and must therefore be the same on all nodes.
    fn shared_settings(&self, config: &Settings) -> BTreeMap<String, String> {
        let settings: [(&str, &dyn Debug); 8] = [
            ("store.max_age", &config.store.max_age),
            ("assembly.quiet", &config.assembly.quiet),
            ("assembly.deadline", &config.assembly.deadline),
            ("sampling", &config.sampling),
            ("analysis", &config.analysis),
            ("mask", &config.mask.digest()),
            ("cluster.mode", &self.mode),
            ("cluster.archive_by_service", &self.archive_by_service),
        ];
        settings
            .map(|(key, value)| (key.to_owned(), format!("{value:?}")))
            .into()
    }

    /// Checks the values that are set. A file may leave `peer` to the command line.
    pub(crate) fn check(&self, config: &Settings) -> Result<(), ConfigError> {
        let peer = self.peer.iter().map(|peer| ("cluster.peer (--peer)", peer));
        let seeds = self.join.iter().map(|seed| ("cluster.join (--join)", seed));
        for (key, address) in peer.chain(seeds) {
            check_address(address)
                .map_err(|problem| invalid(format!("{key}: {address} {problem}")))?;
        }
        if let Some(copies) = self.copies.filter(|copies| !(1..=3).contains(copies)) {
            return Err(invalid(format!(
                "cluster.copies (--copies) must be 1 to 3, not {copies}"
            )));
        }
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        for (key, name) in [
            ("cluster.name (--cluster)", &self.name),
            ("cluster.zone (--zone)", &self.zone),
        ] {
            if let Some(name) = name
                && !((1..=64).contains(&name.len()) && name.chars().all(is_plain))
            {
                return Err(invalid(format!(
                    "{key} must have 1 to 64 letters, digits, dots, hyphens or underscores, not {name:?}"
                )));
            }
        }
        if self.initial_nodes == Some(0) {
            return Err(invalid(
                "cluster.initial_nodes (--initial-nodes) must be at least 1",
            ));
        }
        if self.compare_interval < Duration::from_secs(1) {
            return Err(invalid("cluster.compare_interval must be at least 1s"));
        }
        if self.repair_rate < ByteSize::kib(1) {
            return Err(invalid("cluster.repair_rate must be at least 1 KiB"));
        }
        if self.outbox < ByteSize::kib(1) {
            return Err(invalid("cluster.outbox must be at least 1 KiB"));
        }
        if self.peer.is_some() && config.intake.acknowledge == Acknowledge::Received {
            return Err(invalid(
                "intake.acknowledge = \"received\" is not possible in a cluster, which acknowledges a span only when it \
                 is on disk. For an answer that does not wait for other nodes, use cluster.mode = \"ap\"",
            ));
        }
        self.open_tls(config).map(drop)
    }

    pub(crate) fn open_tls(&self, config: &Settings) -> Result<Option<Tls>, ConfigError> {
        let Some(PeerCertificates { ca, cert, key }) = config.tls.peers.clone() else {
            return Ok(None);
        };
        let file = cert.display().to_string();
        let tls = Tls::of_member(ca, KeyPair { cert, key });
        let tls = tls.map_err(|error| invalid(format!("tls.peers: {error}")))?;
        if let Some(peer) = &self.peer
            && let Err(error) = tls.check_name(host(peer))
        {
            return Err(invalid(format!(
                "tls.peers: {file} is not a certificate for {peer}: {error}"
            )));
        }
        Ok(Some(tls))
    }
}

/// Checks an address that other nodes are to connect to.
fn check_address(address: &str) -> Result<(), &'static str> {
    let port = address
        .rsplit_once(':')
        .filter(|(host, _)| !host.is_empty() && !host.contains('/'));
    match port.map(|(_, port)| port.parse::<u16>()) {
        Some(Ok(0)) => Err("needs a fixed port"),
        Some(Ok(_))
            if address
                .parse()
                .is_ok_and(|it: SocketAddr| it.ip().is_unspecified()) =>
        {
            Err(
                "is not an address that other nodes can reach. Name this host; to listen on all interfaces, add --peer-listen \
             (cluster.listen)",
            )
        }
        Some(Ok(_)) => Ok(()),
        _ => Err("is not of the form host:port"),
    }
}

fn invalid(problem: impl Into<String>) -> ConfigError {
    ConfigError::Invalid(problem.into())
}
