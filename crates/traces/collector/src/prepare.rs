//! Validation of the configuration at startup, before the data directory or a port is opened.
//!
//! `config check` runs the same code, so it rejects the same files as startup does.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use quorate_access::Access;
use quorate_export::forward;
use quorate_intake::Cors;
use quorate_sampling::Policies;
use quorate_tls::exposure::{self, Callers, Port};
use quorate_tls::{Expiry, KeyPair, Tls};

use crate::config::{ConfigError, Forward, ForwardProtocol, Intake, ServerTls, Settings};
use crate::relay::Relays;
use crate::tenants::Tenants;

/// The parts of a configuration that need more than their form to be right.
pub(crate) struct Prepared {
    pub(crate) policies: Policies,
    pub(crate) cors: Option<Cors>,
    pub(crate) tls: PortTls,
    pub(crate) forward: Option<forward::Config>,
}

/// TLS of the ports that have it.
#[derive(Clone, Debug, Default)]
pub(crate) struct PortTls {
    pub(crate) clients: Option<Tls>,
    pub(crate) query: Option<Tls>,
    pub(crate) peers: Option<Tls>,
}

impl PortTls {
    /// The TLS of each port that has it, with the port's key below `[tls]`.
    pub(crate) fn by_port(&self) -> impl Iterator<Item = (&'static str, &Tls)> {
        let ports = [
            ("clients", &self.clients),
            ("query", &self.query),
            ("peers", &self.peers),
        ]
        .into_iter();
        ports.filter_map(|(port, tls)| Some((port, tls.as_ref()?)))
    }
}

impl Settings {
    /// Reads and checks a file, and the files that it names.
    ///
    /// # Errors
    ///
    /// See [`ConfigError`].
    pub fn read(path: &Path) -> Result<Settings, ConfigError> {
        let bytes = std::fs::read(path).map_err(|source| ConfigError::Read {
            path: path.to_owned(),
            source,
        })?;
        let text = quorate_process::text::decode(&bytes)
            .map_err(|problem| ConfigError::Invalid(format!("{}: {problem}", path.display())))?;
        let config: Settings =
            quorate_access::parse_secret_toml(&text).map_err(|problem| ConfigError::Parse {
                path: path.to_owned(),
                source: Box::new(serde::de::Error::custom(problem)),
            })?;
        config.check()?;
        Ok(config)
    }

    /// Validates the values as startup does, except for the protection of ports and for conditions of the host, such as ports in use.
    ///
    /// # Errors
    ///
    /// If a value is invalid. The message names it and says what is allowed.
    pub fn check(&self) -> Result<(), ConfigError> {
        self.prepare()?;
        self.cluster.check(self)?;
        self.mask.compile()?;
        self.region.check()?;
        self.open_access()?;
        Relays::new(&self.relay)?;
        Tenants::new(self.tenant.id.as_deref())?;
        Ok(())
    }

    /// Refuses a query port or a peer port that would serve other hosts without authentication. [`Settings::check`] does not,
    /// because options may still change the settings of a file.
    ///
    /// The OTLP ports are exempt, because they return no stored data.
    pub(crate) fn check_ports(&self, tls: &PortTls) -> Result<(), ConfigError> {
        let clients = Vec::from_iter(tls.by_port().filter(|(port, _)| *port != "peers"));
        let listen = self.cluster.listen.map(|address| address.to_string());
        let peers = (listen.as_ref().or(self.cluster.peer.as_ref())).map(|address| Port {
            address,
            tls: tls.peers.as_ref(),
            callers: Callers::Collectors { clients: &clients },
        });
        let query = Port {
            address: &self.listen.query.to_string(),
            tls: tls.query.as_ref(),
            callers: Callers::Clients {
                section: "query",
                has_rules: self.access.is_some(),
            },
        };
        let ports = Vec::from_iter(peers.into_iter().chain([query]));
        exposure::check(&ports, self.plain_text)
            .map_err(|error| ConfigError::Invalid(format!("{error}, or pass --plain-text")))
    }

    /// Checks the ports of complete settings, as a start does. Returns a warning for each certificate that has expired or soon
    /// will; a collector starts with such certificates.
    ///
    /// # Errors
    ///
    /// If the settings are invalid, a file cannot be used, or a port must not open.
    #[doc(hidden)]
    pub fn check_security(&self) -> Result<Vec<String>, ConfigError> {
        let mut ports = self.prepare()?.tls;
        ports.peers = self.cluster.open_tls(self)?;
        self.check_ports(&ports)?;
        let mut regions = Vec::new();
        for peer in &self.region.peers {
            regions.extend(peer.credentials().map_err(ConfigError::Invalid)?.tls);
        }
        let all = Vec::from_iter(ports.by_port().map(|(_, tls)| tls).chain(&regions));
        let texts = Tls::expiries(&all).into_iter();
        Ok(texts
            .map(|(Expiry::Soon(text) | Expiry::Past(text) | Expiry::Unusable(text))| text)
            .collect())
    }

    /// Reads the access rules.
    pub(crate) fn open_access(&self) -> Result<Option<Access>, ConfigError> {
        let opened = self
            .access
            .as_ref()
            .map(|access| Access::open(&access.rules));
        let opened = opened.transpose();
        opened.map_err(|error| ConfigError::Invalid(format!("access.rules: {error}")))
    }

    pub(crate) fn prepare(&self) -> Result<Prepared, ConfigError> {
        validate(self)?;
        let policies = Policies::new(&self.sampling.policy)
            .map_err(|error| ConfigError::Invalid(format!("sampling: {error}")))?;
        let origins = &self.intake.cors_origins;
        let cors = match origins.is_empty() {
            true => None,
            false => Some(
                Cors::new(origins.iter().map(String::as_str)).map_err(|error| {
                    ConfigError::Invalid(format!("intake.cors_origins: {error}"))
                })?,
            ),
        };
        #[cfg(feature = "parquet")]
        if let Some(archive) = &self.archive {
            quorate_export::archive::Archive::check(&archive.url)
                .map_err(|error| ConfigError::Invalid(format!("archive.url: {error}")))?;
        }
        Ok(Prepared {
            policies,
            cors,
            tls: PortTls {
                clients: server_tls("clients", self.tls.clients.as_ref())?,
                query: server_tls("query", self.tls.query.as_ref())?,
                peers: None,
            },
            forward: self.forward.as_ref().map(forward_config).transpose()?,
        })
    }
}

/// Reads the files.
fn server_tls(port: &str, wanted: Option<&ServerTls>) -> Result<Option<Tls>, ConfigError> {
    let open = |ServerTls { cert, key, ca }: &ServerTls| {
        let (cert, key) = (cert.clone(), key.clone());
        Tls::of_web_server(KeyPair { cert, key }, ca.clone())
    };
    let opened = wanted.map(open).transpose();
    opened.map_err(|error| ConfigError::Invalid(format!("tls.{port}: {error}")))
}

fn forward_config(wanted: &Forward) -> Result<forward::Config, ConfigError> {
    let protocol = match wanted.protocol {
        ForwardProtocol::Grpc => forward::Protocol::Grpc,
        ForwardProtocol::Http => forward::Protocol::Http,
    };
    let headers = crate::secrets::expand(&wanted.headers);
    let config = forward::Config {
        gzip: wanted.gzip,
        headers: headers.map_err(|problem| ConfigError::Invalid(format!("forward: {problem}")))?,
        queue_bytes: wanted.queue.as_u64(),
        timeout: wanted.timeout,
        request_bytes: wanted.request.as_u64() as usize,
        requests: wanted.requests,
        ..forward::Config::new(&wanted.endpoint, protocol)
    };
    let checked = config.check();
    checked.map_err(|error| ConfigError::Invalid(format!("forward: {error}")))?;
    Ok(config)
}

/// Whether nobody could listen on both.
fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let is_same_host =
        one.ip() == other.ip() || one.ip().is_unspecified() || other.ip().is_unspecified();
    one.port() != 0 && one.port() == other.port() && is_same_host
}

/// Returns the first validation error.
fn validate(config: &Settings) -> Result<(), ConfigError> {
    let rules = rules(config).into_iter().chain(rules_of_forward(config));
    match rules.into_iter().find(|(broken, _)| *broken) {
        Some((_, problem)) => Err(ConfigError::Invalid(problem)),
        None => Ok(()),
    }
}

fn rules_of_forward(config: &Settings) -> Vec<(bool, String)> {
    let Some(forward) = &config.forward else {
        return Vec::new();
    };
    let is_none = forward.timeout.is_zero() || forward.request.as_u64() == 0;
    vec![
        (
            is_none || forward.requests == 0,
            "forward.timeout, forward.request and forward.requests must be more than zero"
                .to_owned(),
        ),
        (
            forward.request.as_u64() > 64 << 20,
            "forward.request can be 64 MiB at most".to_owned(),
        ),
    ]
}

/// The configuration's rules: for each, whether it is broken, and the explanation.
fn rules(config: &Settings) -> Vec<(bool, String)> {
    let Settings {
        intake,
        assembly,
        listen,
        ..
    } = config;
    let archives_in_vain = config.archive.is_some() && !cfg!(feature = "parquet");
    let intake = &intake.fitted(assembly);
    vec![
        (
            archives_in_vain,
            "[archive] needs a build with `cargo build --release --features parquet`".to_owned(),
        ),
        (
            intake.decompressed.as_u64() > assembly.memory.as_u64() / 4,
            format!(
                "intake.decompressed ({}) is more than a quarter of assembly.memory ({})",
                intake.decompressed, assembly.memory
            ),
        ),
        (
            intake.decompressed > Intake::MESSAGE,
            format!("intake.decompressed can be {} at most", Intake::MESSAGE),
        ),
        (
            intake.buffered < intake.decompressed,
            "intake.buffered is less than intake.decompressed: such a request could never be accepted"
                .to_owned(),
        ),
        (
            intake.message > intake.decompressed,
            "intake.message is more than intake.decompressed".to_owned(),
        ),
        (
            assembly.trace_memory > assembly.memory,
            "assembly.trace_memory is more than assembly.memory".to_owned(),
        ),
        (
            assembly.deadline < assembly.quiet_window() || assembly.deadline.is_zero(),
            "assembly.deadline is before assembly.quiet: no trace could ever be late".to_owned(),
        ),
        (
            assembly.quiet.is_zero(),
            "assembly.quiet must be more than zero: no trace could wait for its spans".to_owned(),
        ),
        (
            !(1..=1024).contains(&assembly.sealers),
            "assembly.sealers must be 1 to 1024".to_owned(),
        ),
        (
            intake.connections == 0,
            "intake.connections must be at least 1".to_owned(),
        ),
        (
            !(8..=100).contains(&intake.nesting),
            "intake.nesting must be 8 to 100".to_owned(),
        ),
        (
            intake.commit_interval > Duration::from_secs(1),
            "intake.commit_interval can be one second at most".to_owned(),
        ),
        (
            overlap(listen.grpc, listen.http)
                || overlap(listen.grpc, listen.query)
                || overlap(listen.http, listen.query),
            "listen.grpc, listen.http and listen.query must differ".to_owned(),
        ),
        (
            intake.message.as_u64() == 0 || intake.timeout.is_zero(),
            "intake.message and intake.timeout must be more than zero: no request could be accepted"
                .to_owned(),
        ),
    ]
}
