//! The server's settings, validated.

use crate::Fatal;
use crate::flags::Flags;
use quorate::Tuning;
use quorate::node::{KeyPair, PeerTls, Tls};
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

/// The length of the node's timer tick, which is its default.
const TICK_MS: u32 = 10;

/// A command of the log can have just under 8 MiB.
const REQUEST_BYTES_MAX: usize = 7 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Url {
    pub(crate) is_https: bool,
    /// `host:port`
    pub(crate) address: String,
}

impl FromStr for Url {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const FORM: &str = "a URL must have the form http://HOST:PORT or https://HOST:PORT";
        let (scheme, address) = text.trim().split_once("://").ok_or(FORM)?;
        let (host, port) = address.rsplit_once(':').ok_or(FORM)?;
        if !matches!(scheme, "http" | "https") || host.is_empty() || port.parse::<u16>().is_err() {
            return Err(FORM);
        }
        // Clients of etcd expect `localhost` to be the IPv4 address.
        let host = if host == "localhost" {
            "127.0.0.1"
        } else {
            host
        };
        Ok(Url {
            is_https: scheme == "https",
            address: match scheme {
                // The name must match a certificate.
                "https" => address.to_owned(),
                _ => format!("{host}:{port}"),
            },
        })
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_https { "https" } else { "http" };
        write!(f, "{scheme}://{}", self.address)
    }
}

/// The history that automatic compaction keeps.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Retention {
    All,
    Time(Duration),
    Revisions(i64),
}

pub(crate) struct Config {
    pub(crate) name: String,
    pub(crate) data: PathBuf,
    pub(crate) listen_clients: Vec<Url>,
    pub(crate) advertise_clients: Vec<Url>,
    pub(crate) listen_metrics: Vec<Url>,
    pub(crate) listen_peers: Url,
    pub(crate) advertise_peers: Url,
    pub(crate) initial_cluster: BTreeMap<String, Url>,
    pub(crate) joins: bool,
    pub(crate) token: String,
    pub(crate) client_tls: Option<Tls>,
    pub(crate) peer_tls: Option<PeerTls>,
    pub(crate) retention: Retention,
    pub(crate) quota_bytes: i64,
    pub(crate) request_bytes_max: usize,
    pub(crate) operations_max: usize,
    pub(crate) progress_interval: Duration,
    pub(crate) election_timeout: Duration,
    pub(crate) tuning: Tuning,
}

impl Config {
    pub(crate) fn new(flags: &Flags) -> Result<Self, Fatal> {
        if let Some(operand) = flags.operands.first() {
            return Err(format!("unexpected argument {operand:?}; see --help").into());
        }
        let name = flags.optional("name");
        let name = name.ok_or_else(|| flags.invalid("name", "it must not be empty"))?;
        let listen_clients = urls(flags, "listen-client-urls")?;
        if listen_clients.is_empty() {
            return Err(flags.invalid("listen-client-urls", "it must not be empty"));
        }
        let listen_metrics = urls(flags, "listen-metrics-urls")?;
        let listen_peers = peer_url(flags, "listen-peer-urls")?;
        let advertise_peers = match flags.optional("initial-advertise-peer-urls") {
            Some(_) => peer_url(flags, "initial-advertise-peer-urls")?,
            None => listen_peers.clone(),
        };
        let initial_cluster = match flags.optional("initial-cluster") {
            Some(list) => members(list).map_err(|why| flags.invalid("initial-cluster", why))?,
            None => [(name.to_owned(), advertise_peers.clone())].into(),
        };
        let differs = |url: &Url| url.is_https != listen_peers.is_https;
        if initial_cluster.values().any(differs) || differs(&advertise_peers) {
            return Err("either all peer URLs must use https, or none".into());
        }
        let needs_tls = (listen_clients.iter().chain(&listen_metrics)).any(|url| url.is_https);
        let tuning = tuning(flags)?;
        let data = flags.optional("data-dir").map(PathBuf::from);
        Ok(Config {
            name: name.to_owned(),
            data: data.unwrap_or_else(|| format!("{name}.etcd").into()),
            advertise_clients: match urls(flags, "advertise-client-urls")? {
                none if none.is_empty() => listen_clients.clone(),
                urls => urls,
            },
            joins: match flags.get("initial-cluster-state") {
                "new" => false,
                "existing" => true,
                _ => return Err(flags.invalid("initial-cluster-state", "use new or existing")),
            },
            token: flags.get("initial-cluster-token").to_owned(),
            client_tls: client_tls(flags, needs_tls, &listen_clients)?,
            peer_tls: peer_tls(flags, listen_peers.is_https)?,
            retention: retention(flags)?,
            quota_bytes: match flags.number::<i64>("quota-backend-bytes")? {
                0 => 2 << 30,
                ..0 => i64::MAX,
                bytes => bytes,
            },
            request_bytes_max: match flags.number::<usize>("max-request-bytes")? {
                bytes @ ..=REQUEST_BYTES_MAX => bytes,
                _ => {
                    tracing::warn!("--max-request-bytes is lowered to {REQUEST_BYTES_MAX}");
                    REQUEST_BYTES_MAX
                }
            },
            operations_max: flags.number("max-txn-ops")?,
            progress_interval: match duration(flags, "watch-progress-notify-interval")? {
                Duration::ZERO => Duration::from_secs(600),
                interval => interval.max(Duration::from_millis(100)),
            },
            election_timeout: Duration::from_millis(flags.number("election-timeout")?),
            tuning,
            listen_clients,
            listen_metrics,
            listen_peers,
            advertise_peers,
            initial_cluster,
        })
    }

    /// The time after which a request fails as timed out. etcd uses the same.
    pub(crate) fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * self.election_timeout
    }

    /// The shortest time to live of a lease, in seconds. A lease must outlast an election.
    pub(crate) fn ttl_min(&self) -> i64 {
        (1.5 * self.election_timeout.as_secs_f64()).ceil() as i64
    }
}

fn urls(flags: &Flags, name: &str) -> Result<Vec<Url>, Fatal> {
    let urls = flags.get(name).split(',').filter(|url| !url.is_empty());
    let urls: Result<_, _> = urls.map(Url::from_str).collect();
    urls.map_err(|why| flags.invalid(name, why))
}

fn peer_url(flags: &Flags, name: &str) -> Result<Url, Fatal> {
    match &urls(flags, name)?[..] {
        [url] => Ok(url.clone()),
        _ => Err(flags.invalid(name, "a member has exactly one peer URL")),
    }
}

fn members(list: &str) -> Result<BTreeMap<String, Url>, &'static str> {
    let mut members = BTreeMap::new();
    for member in list.split(',').filter(|member| !member.is_empty()) {
        let (name, url) = member.split_once('=').ok_or("use NAME=URL,NAME=URL")?;
        // `etcdctl member add` lists members that have not started yet without a name.
        if !name.is_empty() && (members.insert(name.trim().to_owned(), url.parse()?)).is_some() {
            return Err("a member has exactly one peer URL");
        }
    }
    Ok(members)
}

fn duration(flags: &Flags, name: &str) -> Result<Duration, Fatal> {
    humantime::parse_duration(flags.get(name)).map_err(|why| flags.invalid(name, why))
}

fn retention(flags: &Flags) -> Result<Retention, Fatal> {
    const NAME: &str = "auto-compaction-retention";
    let number = flags.optional(NAME).unwrap_or("0").parse::<u32>();
    Ok(match (flags.get("auto-compaction-mode"), number) {
        ("periodic" | "revision" | "", Ok(0)) => Retention::All,
        ("periodic" | "", Ok(hours)) => Retention::Time(Duration::from_secs(3600) * hours),
        ("periodic" | "", Err(_)) => match duration(flags, NAME)? {
            Duration::ZERO => Retention::All,
            time => Retention::Time(time),
        },
        ("revision", _) => Retention::Revisions(flags.number::<u32>(NAME)?.into()),
        _ => return Err(flags.invalid("auto-compaction-mode", "use periodic or revision")),
    })
}

fn tuning(flags: &Flags) -> Result<Tuning, Fatal> {
    let heartbeat_ms: u32 = flags.number("heartbeat-interval")?;
    let election_ms: u32 = flags.number("election-timeout")?;
    let heartbeat_ticks = heartbeat_ms.div_ceil(TICK_MS);
    let election_ticks = election_ms.div_ceil(TICK_MS);
    if heartbeat_ms == 0 {
        return Err(flags.invalid("heartbeat-interval", "it must not be zero"));
    }
    if election_ms / 5 < heartbeat_ms || election_ticks < 5 || election_ms > 50_000 {
        let why = "it must be at least five heartbeat intervals, and between 50 and 50000";
        return Err(flags.invalid("election-timeout", why));
    }
    Ok(Tuning {
        heartbeat_ticks,
        election_ticks: election_ticks..=2 * election_ticks,
        ..Tuning::default()
    })
}

fn file(flags: &Flags, name: &str) -> Result<PathBuf, Fatal> {
    let missing = || format!("TLS needs --{name}");
    Ok(flags.optional(name).ok_or_else(missing)?.into())
}

fn client_tls(flags: &Flags, is_needed: bool, urls: &[Url]) -> Result<Option<Tls>, Fatal> {
    if !matches!(flags.get("tls-min-version"), "TLS1.2" | "") {
        return Err(flags.invalid("tls-min-version", "only TLS1.2 is supported"));
    }
    let has_ca = flags.is_on("client-cert-auth")? || flags.optional("trusted-ca-file").is_some();
    for url in urls.iter().filter(|url| has_ca && !url.is_https) {
        tracing::warn!("clients of {url} need no certificate, because it is not an https URL");
    }
    if !is_needed {
        return Ok(None);
    }
    let (cert, key) = (file(flags, "cert-file")?, file(flags, "key-file")?);
    let ca = has_ca.then(|| file(flags, "trusted-ca-file")).transpose()?;
    Ok(Some(Tls::of_web_server(KeyPair { cert, key }, ca)?))
}

fn peer_tls(flags: &Flags, is_needed: bool) -> Result<Option<PeerTls>, Fatal> {
    let is_expected =
        flags.is_on("peer-client-cert-auth")? || flags.optional("peer-cert-file").is_some();
    if !is_needed {
        if is_expected {
            tracing::warn!("members use no certificates, because the peer URL is not https");
        }
        return Ok(None);
    }
    let (cert, key) = (
        file(flags, "peer-cert-file")?,
        file(flags, "peer-key-file")?,
    );
    let ca = file(flags, "peer-trusted-ca-file")?;
    Ok(Some(PeerTls {
        tls: Tls::of_member(ca, KeyPair { cert, key })?,
        names: BTreeMap::new(),
    }))
}
