//! The configuration file of a member: parsing, validation and error messages.

mod sagas;
mod security;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use bytesize::ByteSize;
use quorate::node::{Member, Network, Tls};
use quorate::protocol::transport::tls::exposure::{self, Callers, Port};
use quorate::protocol::{raft, views};
use quorate::replica::{Reads, Unsupported};
use quorate::{NodeId, NodeOptions, Tuning};
use quorate_access::Access;
use quorate_coordination::saga::Worker;
use quorate_kv::{Map, Protocol};
use serde::Deserialize;

use self::sagas::Sagas;
use self::security::{FileTls, Security};
use crate::{Error, Event};

/// No member needs more threads than this.
const THREADS_MAX: u16 = 256;

/// With less a member would refuse all writes.
const MEMORY_BYTES_MIN: u64 = 64 << 20;

/// The most that may wait at once: all of it may become one record of the log, which holds 16 MiB.
const WAITING_BYTES_MAX: usize = 12 << 20;

/// A member's validated configuration: the TOML that `quorate node --config` reads. [`Config::EXAMPLE`] shows every key.
///
/// Use [`Config::read`] for a file, and [`str::parse`] for a text.
#[derive(Debug)]
pub struct Config {
    pub(crate) node: NodeOptions,
    pub(crate) consensus: Protocol,
    /// The tuning of all replicated groups, whatever their protocol.
    pub(crate) raft: Tuning,
    pub(crate) reads: Reads,
    pub(crate) threads: u16,
    /// The addresses at which peers and clients reach the member.
    pub(crate) peer_address: String,
    pub(crate) client_address: String,
    /// The addresses at which it listens for them, if they are others.
    pub(crate) listen_peer: Option<String>,
    pub(crate) listen_client: Option<String>,
    pub(crate) security: Security,
    /// Where to serve metrics and health over HTTP.
    pub(crate) metrics: Option<String>,
    /// Memory that the member may use; what there is if not set.
    pub(crate) memory_bytes: Option<u64>,
    /// The rate of scrubbing; the node's default if not set.
    pub(crate) scrub_bytes_per_second: Option<u64>,
    /// Whether the member accepts writes to its store for transactions, which has no copy.
    pub(crate) unreplicated_transactions: bool,
    pub(crate) sagas: Option<Sagas>,
    access: Option<FileAccess>,
}

/// The file as it is written.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    cluster: String,
    id: u32,
    data: PathBuf,
    consensus: Option<String>,
    #[serde(default = "one")]
    threads: u16,
    event_log: Option<PathBuf>,
    metrics: Option<String>,
    memory_bytes: Option<ByteSize>,
    scrub_bytes_per_second: Option<ByteSize>,
    listen_peer: Option<String>,
    listen_client: Option<String>,
    #[serde(default)]
    plain_text: bool,
    #[serde(default)]
    unreplicated_transactions: bool,
    #[serde(default)]
    tls: FileTls,
    /// By id; TOML's keys are strings.
    members: BTreeMap<String, FileMember>,
    #[serde(default)]
    raft: FileRaft,
    sagas: Option<Sagas>,
    access: Option<FileAccess>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct FileAccess {
    rules: PathBuf,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct FileMember {
    peer: String,
    client: String,
    certificate_name: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct FileRaft {
    tick_ms: u64,
    election_ticks: [u32; 2],
    heartbeat_ticks: u32,
    batch_entries: usize,
    batch_bytes: usize,
    window_entries: usize,
    max_waiting: usize,
    max_waiting_bytes: usize,
    max_sessions: u32,
    lease_reads: bool,
}

fn one() -> u16 {
    1
}

impl Default for FileRaft {
    fn default() -> Self {
        let tuning = Tuning::default();
        let (start, end) = tuning.election_ticks.into_inner();
        FileRaft {
            tick_ms: 10,
            election_ticks: [start, end],
            heartbeat_ticks: tuning.heartbeat_ticks,
            batch_entries: tuning.batch_entries,
            batch_bytes: tuning.batch_bytes,
            window_entries: tuning.window_entries,
            max_waiting: tuning.max_waiting,
            max_waiting_bytes: tuning.max_waiting_bytes,
            max_sessions: tuning.max_sessions,
            lease_reads: false,
        }
    }
}

impl Config {
    /// A configuration with every key and a comment on each.
    pub const EXAMPLE: &str = include_str!("config/example.toml");

    /// Reads and validates a file in UTF-8 or UTF-16. Relative paths in it are relative to the working directory.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, or is invalid.
    pub fn read(path: impl AsRef<Path>) -> Result<Self, Error> {
        let path = path.as_ref();
        let text = quorate_process::text::read(path)
            .map_err(Error::io(format!("reading {}", path.display())))?;
        parse(&text).map_err(|why| Error::Config(format!("{}: {why}", path.display())))
    }

    /// Reads the certificates, keys and access rules that the configuration names, as a start would.
    ///
    /// # Errors
    ///
    /// If one of them cannot be read or used, or if a port would serve other hosts without authentication.
    pub fn check_files(&self) -> Result<(), Error> {
        self.check_ports(&self.network()?, self.security.clients()?.as_ref())?;
        self.access()?;
        self.sagas.iter().try_for_each(Sagas::check_files)
    }

    /// Refuses ports that would serve other hosts without authentication. The port for metrics is exempt, because it shows no data.
    pub(crate) fn check_ports(
        &self,
        network: &Network,
        clients: Option<&Tls>,
    ) -> Result<(), Error> {
        let peers = Port {
            address: self.listen_peer.as_ref().unwrap_or(&self.peer_address),
            tls: network.tls.as_ref().map(|peers| &peers.tls),
            callers: Callers::Members,
        };
        let clients = Port {
            address: self.client_listen_address(),
            tls: clients,
            callers: Callers::Clients {
                section: "clients",
                has_rules: self.has_access_rules(),
            },
        };
        exposure::check(&[peers, clients], self.security.plain_text)
            .map_err(|error| Error::Config(error.to_string()))
    }

    /// The findings about the certificates that have expired or soon will. A member starts with them.
    #[doc(hidden)]
    pub fn certificate_findings(&self) -> Result<Vec<quorate::node::Finding>, Error> {
        let peers = self.security.peers()?.map(|it| it.tls);
        let all = peers.into_iter().chain(self.security.clients()?);
        let findings =
            all.flat_map(|tls| quorate::node::Finding::of_certificates(self.node.id, &tls));
        Ok(findings.collect())
    }

    /// Reads the access rules, if the configuration has `[access]`.
    pub(crate) fn access(&self) -> Result<Option<Access>, Error> {
        let Some(FileAccess { rules }) = &self.access else {
            return Ok(None);
        };
        let access = Access::open(rules);
        let access = access.map_err(|error| Error::Config(format!("access.rules: {error}")))?;
        if let Some(sagas) = &self.sagas {
            sagas.check_rights(&access, self.security.has_client_ca())?;
        }
        Ok(Some(access))
    }

    /// Whether the configuration has `[access]`.
    pub fn has_access_rules(&self) -> bool {
        self.access.is_some()
    }

    /// Whether the configuration has `[tls.clients]`.
    pub fn has_client_tls(&self) -> bool {
        self.security.has_client_tls()
    }

    /// The member's cluster, id, peers and directories.
    pub fn node_options(&self) -> &NodeOptions {
        &self.node
    }

    /// The key `consensus`: the protocol of the key-value store.
    pub fn consensus(&self) -> Protocol {
        self.consensus
    }

    /// The key `threads`. A server runs on the caller's tokio runtime, so the caller applies this value.
    pub fn threads(&self) -> u16 {
        self.threads
    }

    /// The configuration of the key-value store's machine on member `id`, for reading its event logs.
    pub fn kv_machine(&self, id: NodeId) -> raft::Config<Map> {
        let mut config = match id == self.node.id && self.node.has_joined() {
            true => self.raft.joining(id, Map::new()),
            false => self.raft.config(id, self.node.founders(), Map::new()),
        };
        self.reads.configure(self.node.tick, &mut config);
        config
    }

    /// The configuration of the transactions' machine on this member, for reading its event logs.
    pub fn transactions_machine(&self) -> views::Config<quorate_transactions::Machine> {
        quorate_transactions::member_config(self.node.id, self.founders())
    }

    /// The first members of the groups that follow the store's members. A member that joined later knows none.
    pub(crate) fn founders(&self) -> Vec<NodeId> {
        match self.node.has_joined() {
            true => Vec::new(),
            false => self.node.founders(),
        }
    }

    /// The listen address and TLS for peers.
    pub(crate) fn network(&self) -> Result<Network, Error> {
        let mut network = Network::new();
        network.listen = self.listen_peer.clone();
        network.tls = self.security.peers()?;
        network.plain_text = self.security.plain_text;
        Ok(network)
    }

    pub(crate) fn client_listen_address(&self) -> &str {
        self.listen_client.as_ref().unwrap_or(&self.client_address)
    }

    /// The worker for sagas, if the configuration has `[sagas]`.
    pub(crate) fn worker(&self) -> Result<Option<Worker>, Error> {
        let members = self.node.members.values();
        let endpoints = members.map(|member| member.client.clone()).collect();
        let worker = self.sagas.as_ref().map(|sagas| sagas.worker(endpoints));
        worker.transpose()
    }

    pub(crate) fn ready_event(&self) -> Event {
        let place = |advertised: &str, listen: &Option<String>| match listen {
            Some(listen) if listen != advertised => format!("{advertised} (listening on {listen})"),
            _ => advertised.to_owned(),
        };
        Event::Ready {
            member: self.node.id,
            cluster: self.node.cluster.clone(),
            places: format!(
                "clients at {}, peers at {}, data in {}",
                place(&self.client_address, &self.listen_client),
                place(&self.peer_address, &self.listen_peer),
                self.node.data.display()
            ),
        }
    }
}

impl FromStr for Config {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        parse(text).map_err(Error::Config)
    }
}

fn parse(text: &str) -> Result<Config, String> {
    let file: File = quorate_access::parse_secret_toml(text)?;
    file.check()
}

impl File {
    fn check(self) -> Result<Config, String> {
        if self.cluster.is_empty() {
            return Err("cluster: a name is needed".into());
        }
        if !(1..=THREADS_MAX).contains(&self.threads) {
            return Err(format!("threads: from 1 to {THREADS_MAX}"));
        }
        let names = self.members.iter().filter_map(|(key, member)| {
            let name = member.certificate_name.clone()?;
            Some((NodeId(key.parse().ok()?), name))
        });
        let names = names.collect();
        let members = members(self.members)?;
        let id = NodeId(self.id);
        let Some(own) = members.get(&id).cloned() else {
            let known: Vec<_> = members.keys().map(|id| id.0.to_string()).collect();
            return Err(format!(
                "id: {} is not among the members ({})",
                self.id,
                known.join(", ")
            ));
        };
        for (key, address) in [
            ("metrics", &self.metrics),
            ("listen_peer", &self.listen_peer),
            ("listen_client", &self.listen_client),
        ] {
            if let Some(address) = address {
                check_address(address).map_err(|why| format!("{key}: {why}"))?;
            }
        }
        let security = self.tls.check(id, &members, names, self.plain_text)?;
        if let Some(sagas) = &self.sagas {
            sagas.check(security.has_client_tls(), security.has_client_ca())?;
        }
        let memory_bytes = self.memory_bytes.map(|size| size.as_u64());
        if memory_bytes.is_some_and(|bytes| bytes < MEMORY_BYTES_MIN) {
            return Err(format!("memory_bytes: at least {MEMORY_BYTES_MIN}"));
        }
        let consensus = self
            .consensus
            .as_deref()
            .map(Protocol::from_str)
            .transpose();
        let consensus = consensus
            .map_err(|error| format!("consensus: {error}"))?
            .unwrap_or_default();
        if self.raft.lease_reads {
            Unsupported::check(consensus.name(), Unsupported::LEASES)
                .map_err(|error| format!("raft.lease_reads: {error}"))?;
        }
        let reads = match self.raft.lease_reads {
            true => Reads::Leased,
            false => Reads::Confirmed,
        };
        let (tuning, tick) = self.raft.check()?;
        let mut node = NodeOptions::new(self.cluster, id, members, self.data);
        node.tick = tick;
        node.event_log = self.event_log;
        Ok(Config {
            node,
            consensus,
            raft: tuning,
            reads,
            threads: self.threads,
            peer_address: own.peer,
            client_address: own.client,
            listen_peer: self.listen_peer,
            listen_client: self.listen_client,
            security,
            metrics: self.metrics,
            memory_bytes,
            scrub_bytes_per_second: self.scrub_bytes_per_second.map(|size| size.as_u64()),
            unreplicated_transactions: self.unreplicated_transactions,
            sagas: self.sagas,
            access: self.access,
        })
    }
}

/// Members by their ids, each with addresses of its own.
fn members(written: BTreeMap<String, FileMember>) -> Result<BTreeMap<NodeId, Member>, String> {
    let mut members = BTreeMap::new();
    let mut addresses = BTreeMap::new();
    for (key, FileMember { peer, client, .. }) in written {
        let id = match key.parse() {
            Ok(id) if id > 0 => NodeId(id),
            _ => return Err(format!("members.{key}: an id is a number from 1")),
        };
        for address in [&peer, &client] {
            check_address(address).map_err(|why| format!("members.{key}: {why}"))?;
            if let Some(other) = addresses.insert(address.clone(), key.clone()) {
                return Err(format!(
                    "members.{key}: the address {address} is that of members.{other} already"
                ));
            }
        }
        // "1" and "01" are two keys and one id.
        if members.insert(id, Member { peer, client }).is_some() {
            return Err(format!("members.{key}: the id {} is there twice", id.0));
        }
    }
    Ok(members)
}

fn check_address(address: &str) -> Result<(), String> {
    let port = address.rsplit_once(':').map(|(_, port)| port.parse());
    match port {
        Some(Ok(1..=u16::MAX)) => Ok(()),
        _ => Err(format!("{address:?} is not an address like host:port")),
    }
}

impl FileRaft {
    fn check(self) -> Result<(Tuning, Duration), String> {
        let [start, end] = self.election_ticks;
        if start <= self.heartbeat_ticks || self.heartbeat_ticks == 0 {
            return Err(format!(
                "raft.election_ticks: the election timeout ({start} ticks) must be longer than the \
                 heartbeat interval (heartbeat_ticks, {} ticks, at least 1)",
                self.heartbeat_ticks
            ));
        }
        if end < start {
            return Err(format!("raft.election_ticks: [{start}, {end}] is empty"));
        }
        for (name, value, most) in [
            ("tick_ms", self.tick_ms, 60_000),
            ("batch_entries", self.batch_entries as u64, u64::MAX),
            ("batch_bytes", self.batch_bytes as u64, 4 << 20),
            ("window_entries", self.window_entries as u64, u64::MAX),
            ("max_waiting", self.max_waiting as u64, 1 << 20),
            (
                "max_waiting_bytes",
                self.max_waiting_bytes as u64,
                WAITING_BYTES_MAX as u64,
            ),
            ("max_sessions", self.max_sessions.into(), u64::MAX),
        ] {
            if value == 0 || value > most {
                let range = match most {
                    u64::MAX => "at least 1".to_owned(),
                    most => format!("from 1 to {most}"),
                };
                return Err(format!("raft.{name}: {value}; it must be {range}"));
            }
        }
        let tuning = Tuning {
            election_ticks: start..=end,
            heartbeat_ticks: self.heartbeat_ticks,
            batch_entries: self.batch_entries,
            batch_bytes: self.batch_bytes,
            window_entries: self.window_entries,
            max_waiting: self.max_waiting,
            max_waiting_bytes: self.max_waiting_bytes,
            max_sessions: self.max_sessions,
        };
        Ok((tuning, Duration::from_millis(self.tick_ms)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXAMPLE: &str = Config::EXAMPLE;

    /// The example with something replaced.
    fn with(old: &str, new: &str) -> Result<Config, String> {
        assert!(EXAMPLE.contains(old), "{old}");
        parse(&EXAMPLE.replace(old, new))
    }

    fn refused(old: &str, new: &str) -> String {
        with(old, new).expect_err("this configuration cannot work")
    }

    #[test]
    fn the_example_is_valid_and_shows_the_defaults() {
        let example = parse(EXAMPLE).unwrap();
        assert_eq!(example.client_address, "127.0.0.1:7201");
        assert_eq!(example.node.members.len(), 3);
        assert_eq!(
            (&example.raft, example.reads),
            (&Tuning::default(), Reads::default())
        );
        let leased = with("lease_reads = false", "lease_reads = true").unwrap();
        assert_eq!(leased.reads, Reads::Leased);
        let (short, _) = EXAMPLE.split_once("[raft]").unwrap();
        let short = parse(short).unwrap();
        assert_eq!(short.raft, example.raft);
        assert_eq!(short.node.tick, example.node.tick);
    }

    #[test]
    fn only_raft_has_lease_reads() {
        for protocol in Protocol::ALL {
            let text = EXAMPLE.replace(
                "consensus = \"raft\"",
                &format!("consensus = \"{protocol}\""),
            );
            assert_eq!(parse(&text).unwrap().consensus, *protocol);
            let leased = parse(&text.replace("lease_reads = false", "lease_reads = true"));
            let expected = format!(
                "raft.lease_reads: the consensus protocol {protocol} does not support lease reads; only raft does"
            );
            assert_eq!(
                leased.err(),
                (*protocol != Protocol::Raft).then_some(expected)
            );
        }
        assert_eq!(
            refused("consensus = \"raft\"", "consensus = \"paxos\""),
            "consensus: \"paxos\" is not a consensus protocol; use one of raft, multi-paxos, zab"
        );
    }

    #[test]
    fn an_unknown_key_is_named() {
        for (old, new) in [
            ("threads = 1", "thread = 1"),
            ("peer = \"127.0.0.1:7102\"", "pear = \"127.0.0.1:7102\""),
            ("tick_ms = 10", "tick = 10"),
        ] {
            let key = new.split_once(' ').unwrap().0;
            let why = refused(old, new);
            assert!(why.contains(&format!("unknown field `{key}`")), "{why}");
        }
    }

    #[test]
    fn members_have_ids_and_addresses_of_their_own() {
        assert!(refused("[members.2]", "[members.1]").contains("duplicate key"));
        assert_eq!(
            refused("[members.2]", "[members.01]"),
            "members.1: the id 1 is there twice"
        );
        assert_eq!(
            refused("[members.2]", "[members.0]"),
            "members.0: an id is a number from 1"
        );
        assert_eq!(
            refused("127.0.0.1:7203", "127.0.0.1:7101"),
            "members.3: the address 127.0.0.1:7101 is that of members.1 already"
        );
        assert_eq!(
            refused("127.0.0.1:7203", "127.0.0.1"),
            "members.3: \"127.0.0.1\" is not an address like host:port"
        );
    }

    #[test]
    fn metrics_are_served_where_the_file_says() {
        assert_eq!(parse(EXAMPLE).unwrap().metrics, None);
        let served = with("# metrics", "metrics").unwrap();
        assert_eq!(served.metrics.unwrap(), "127.0.0.1:7301");
        assert_eq!(
            refused("# metrics = \"127.0.0.1:7301\"", "metrics = \"here\""),
            "metrics: \"here\" is not an address like host:port"
        );
    }

    #[test]
    fn a_member_listens_where_the_file_says() {
        let config = parse(EXAMPLE).unwrap();
        assert_eq!((config.listen_peer, config.listen_client), (None, None));
        let config = with("# listen_", "listen_").unwrap();
        assert_eq!(config.listen_peer.unwrap(), "0.0.0.0:7101");
        assert_eq!(config.listen_client.unwrap(), "0.0.0.0:7201");
        assert_eq!(config.peer_address, "127.0.0.1:7101");
        assert_eq!(
            refused("# listen_peer = \"0.0.0.0:7101\"", "listen_peer = \":\""),
            "listen_peer: \":\" is not an address like host:port"
        );
    }

    #[test]
    fn certificates_tell_members_apart() {
        let peers = "[tls.peers]\nca = \"ca.crt\"\ncert = \"1.crt\"\nkey = \"1.key\"\n[members.1]";
        assert_eq!(
            refused("[members.1]", peers),
            "members.2: a certificate for 127.0.0.1 could be that of members.1, too; give each of them a \
             certificate_name of its own"
        );
        let named = EXAMPLE.replace("# certificate_name", "certificate_name");
        assert!(parse(&named.replace("[members.1]", peers)).is_ok());
        let why = refused("[members.1]", "[tls.peers]\nca = \"ca.crt\"\n[members.1]");
        assert!(why.contains("missing field `cert`"), "{why}");
    }

    #[test]
    fn memory_is_limited_where_the_file_says() {
        assert_eq!(parse(EXAMPLE).unwrap().memory_bytes, None);
        let limited = with("# memory_bytes", "memory_bytes").unwrap();
        assert_eq!(limited.memory_bytes, Some(2 << 30));
        assert_eq!(
            refused("# memory_bytes = 2147483648", "memory_bytes = 2048"),
            "memory_bytes: at least 67108864"
        );
    }

    #[test]
    fn a_member_is_among_the_members() {
        assert_eq!(
            refused("id = 1", "id = 4"),
            "id: 4 is not among the members (1, 2, 3)"
        );
    }

    #[test]
    fn followers_wait_longer_than_a_heartbeat() {
        let why = refused("heartbeat_ticks = 10", "heartbeat_ticks = 100");
        assert!(
            why.contains("election timeout (100 ticks) must be longer"),
            "{why}"
        );
        assert!(refused("heartbeat_ticks = 10", "heartbeat_ticks = 0").contains("at least 1"));
        assert_eq!(
            refused("election_ticks = [100, 200]", "election_ticks = [100, 99]"),
            "raft.election_ticks: [100, 99] is empty"
        );
    }

    #[test]
    fn limits_are_limited() {
        assert_eq!(
            refused("max_sessions = 65536", "max_sessions = 0"),
            "raft.max_sessions: 0; it must be at least 1"
        );
        assert_eq!(
            refused(
                "max_waiting_bytes = 8388608",
                "max_waiting_bytes = 16777216"
            ),
            "raft.max_waiting_bytes: 16777216; it must be from 1 to 12582912"
        );
        assert_eq!(
            refused("threads = 1", "threads = 0"),
            "threads: from 1 to 256"
        );
    }
}
