//! The server's settings, validated.

use crate::auth::Tokens;
use crate::discovery::Discovery;
use crate::flags::Flags;
use crate::url::{PEER_FORM, Url, members};
use crate::{Fatal, tls};
use quorate::Tuning;
use quorate::node::{PeerTls, Tls};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// The length of the node's timer tick, which is its default.
const TICK_MS: u32 = 10;

/// A command of the log can have just under 8 MiB.
const REQUEST_BYTES_MAX: usize = 7 << 20;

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
    pub(crate) listen_http: Vec<Url>,
    /// This list and the next are not empty. Members dial the first URL.
    pub(crate) listen_peers: Vec<Url>,
    pub(crate) advertise_peers: Vec<Url>,
    pub(crate) initial_cluster: BTreeMap<String, Url>,
    pub(crate) discovery: Option<Discovery>,
    pub(crate) is_strict: bool,
    pub(crate) keeps_alarms: bool,
    pub(crate) learners_max: usize,
    pub(crate) has_gateway: bool,
    pub(crate) origins: Vec<String>,
    pub(crate) hosts: Vec<String>,
    pub(crate) streams_max: Option<u32>,
    /// The interval and the timeout of pings to clients, unless they are off.
    pub(crate) pings: Option<(Duration, Duration)>,
    pub(crate) tokens: Tokens,
    pub(crate) bcrypt_cost: u32,
    /// Whether the common name of a client's certificate is a user's name.
    pub(crate) names_clients: bool,
    pub(crate) forces_new_cluster: bool,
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
            return Err(format!("unexpected argument {operand:?}: the only commands are `restore` and `save`; see --help").into());
        }
        let name = flags.optional("name");
        let name = name.ok_or_else(|| flags.invalid("name", "it must not be empty"))?;
        let listen_clients = urls(flags, "listen-client-urls")?;
        if listen_clients.is_empty() {
            return Err(flags.invalid("listen-client-urls", "it must not be empty"));
        }
        let listen_metrics = urls(flags, "listen-metrics-urls")?;
        let listen_http = urls(flags, "listen-client-http-urls")?;
        let listen_peers = peer_urls(flags, "listen-peer-urls")?;
        let advertise_peers = match flags.optional("initial-advertise-peer-urls") {
            Some(_) => peer_urls(flags, "initial-advertise-peer-urls")?,
            None => listen_peers.clone(),
        };
        let initial_cluster = match flags.optional("initial-cluster") {
            Some(list) => members(list).map_err(|why| flags.invalid("initial-cluster", why))?,
            None => [(name.to_owned(), advertise_peers[0].clone())].into(),
        };
        let mut of_peers = initial_cluster
            .values()
            .chain(&advertise_peers)
            .chain(&listen_peers);
        if of_peers.any(|url| url.is_https != listen_peers[0].is_https) {
            return Err("either all peer URLs must use https, or none".into());
        }
        let has_cert = flags.optional("cert-file").is_some() || flags.is_on("auto-tls")?;
        if !has_cert && listen_metrics.iter().any(|url| url.is_https) {
            let why = "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url";
            return Err(why.into());
        }
        let has_ca =
            flags.is_on("client-cert-auth")? || flags.optional("trusted-ca-file").is_some();
        for url in listen_clients
            .iter()
            .chain(&listen_http)
            .filter(|url| has_ca && !url.is_https)
        {
            tracing::warn!("clients of {url} need no certificate, because it is not an https URL");
        }
        let (tuning, discovery) = (tuning(flags)?, Discovery::new(flags)?);
        let data = flags.data_directory();
        let is_alone = initial_cluster.len() == 1 && discovery.is_none();
        let token_ttl = Duration::from_secs(
            flags
                .number::<u32>("auth-token-ttl")
                .map(|it| if it == 0 { 300 } else { it })?
                .into(),
        );
        Ok(Config {
            name: name.to_owned(),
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
            keeps_alarms: flags.is_on("keep-alarms")?,
            is_strict: flags.is_on("strict-reconfig-check")?,
            learners_max: flags
                .optional("max-learners")
                .map_or(Ok(usize::MAX), |_| flags.number("max-learners"))?,
            has_gateway: flags.is_on("enable-grpc-gateway")?,
            origins: flags.list("cors"),
            hosts: flags.list("host-whitelist"),
            streams_max: Some(flags.number("max-concurrent-streams")?).filter(|most| *most > 0),
            pings: pings(flags)?,
            // The value is not quoted, because it may have a key instead of its file.
            tokens: Tokens::new(flags.get("auth-token"), token_ttl)
                .map_err(|why| format!("invalid value for --auth-token: {why}"))?,
            // As in etcd, a cost that bcrypt does not have is replaced.
            bcrypt_cost: Some(flags.number("bcrypt-cost")?)
                .filter(|it| (4..=31).contains(it))
                .unwrap_or(10),
            names_clients: flags.is_on("client-cert-auth")?,
            forces_new_cluster: flags.is_on("force-new-cluster")?,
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
            progress_interval: match period(flags, "watch-progress-notify-interval")? {
                Duration::ZERO => Duration::from_secs(600),
                interval => interval.max(Duration::from_millis(100)),
            },
            election_timeout: Duration::from_millis(flags.number("election-timeout")?),
            // These come last, because they may write certificates.
            client_tls: tls::for_clients(
                flags,
                &[&listen_clients[..], &listen_http, &listen_metrics].concat(),
                &data,
            )?,
            peer_tls: tls::for_peers(flags, &advertise_peers, &data, is_alone)?,
            data,
            tuning,
            discovery,
            listen_http,
            listen_clients,
            listen_metrics,
            listen_peers,
            advertise_peers,
            initial_cluster,
        })
    }

    /// The time that a request may wait, after which it fails as timed out. etcd uses the same.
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
    let urls: Result<_, _> = urls.map(str::parse::<Url>).collect();
    urls.map_err(|why| flags.invalid(name, why))
}

fn peer_urls(flags: &Flags, name: &str) -> Result<Vec<Url>, Fatal> {
    let urls = urls(flags, name)?;
    match urls.is_empty() || urls.iter().any(|url| url.is_unix) {
        true => Err(flags.invalid(name, PEER_FORM)),
        false => Ok(urls),
    }
}

fn duration(flags: &Flags, name: &str) -> Result<Duration, Fatal> {
    humantime::parse_duration(flags.get(name)).map_err(|why| flags.invalid(name, why))
}

/// A duration for which etcd takes a negative value as zero.
fn period(flags: &Flags, name: &str) -> Result<Duration, Fatal> {
    match flags.get(name).starts_with('-') {
        true => Ok(Duration::ZERO),
        false => duration(flags, name),
    }
}

/// As in etcd, a time that is not positive turns the pings off.
fn pings(flags: &Flags) -> Result<Option<(Duration, Duration)>, Fatal> {
    let (interval, timeout) = (
        period(flags, "grpc-keepalive-interval")?,
        period(flags, "grpc-keepalive-timeout")?,
    );
    // Longer times could overflow the clock.
    let year = Duration::from_secs(365 * 24 * 3600);
    let times = (
        interval.clamp(Duration::from_secs(1), year),
        timeout.min(year),
    );
    Ok((!interval.is_zero() && !timeout.is_zero()).then_some(times))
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
        ("revision", _) => match (flags.get(NAME).parse::<i64>(), duration(flags, NAME)) {
            (Ok(count @ 1..), _) => Retention::Revisions(count),
            // etcd keeps one revision for each nanosecond of a duration.
            (_, Ok(time)) => {
                if !time.is_zero() {
                    tracing::warn!("nothing is compacted: --{NAME} must be a number of revisions");
                }
                Retention::All
            }
            _ => return Err(flags.invalid(NAME, "it must be a number of revisions")),
        },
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
