//! Opening a member, and registering its services.

use quorate::node::{Finding, RestoreError, Tls};
use quorate::protocol::driver::DrivenMachine;
use quorate::protocol::raft::Raft;
use quorate::replica::{Consensus, ConsensusError, Unsupported};
use quorate::{GroupId, Node, Replica, StateMachine, Wire};
use quorate_access::Access;
use quorate_coordination::saga::Worker;
use quorate_kv::Map;
use quorate_process::task::Boxed;
use tokio::net::TcpListener;

use crate::built_in::{self, BUILT_IN, KV, KV_NAME};
use crate::data::{AddedMachine, DataTable};
use crate::repairing::Repairing;
use crate::{Config, Error, Event, Service, access};

/// The lowest group number for your own machines. Lower ones are reserved for built-in services.
pub const FIRST_USER_GROUP: GroupId = GroupId(100);

/// How a member gets its place in the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Start {
    /// Continue with the data directory. With a new one, wait until `quorate cluster init` founds a cluster of all configured members.
    #[default]
    Normal,
    /// With a new data directory, wait until an existing cluster adds this member (`quorate member add`).
    Join,
    /// Fill an empty data directory from all other members, which must be running. Only groups that are started before
    /// the server runs are restored, so use the member's own program for this, not `quorate member restore`.
    Restore,
}

/// Parses `join` and `restore`, for a program that takes them as an argument.
impl std::str::FromStr for Start {
    type Err = Error;

    fn from_str(word: &str) -> Result<Self, Error> {
        match word {
            "join" => Ok(Start::Join),
            "restore" => Ok(Start::Restore),
            _ => Err(Error::Config(format!(
                "expected join or restore, not {word}"
            ))),
        }
    }
}

/// A member that is open but does not serve yet. Add your own machines and services, then [run](Server::run) it.
pub struct Server {
    pub(crate) config: Config,
    pub(crate) kv: Replica<Map>,
    pub(crate) services: Vec<Service>,
    pub(crate) data: DataTable,
    pub(crate) client_port: TcpListener,
    pub(crate) client_tls: Option<Tls>,
    pub(crate) accepts_http1: bool,
    pub(crate) monitoring_port: Option<TcpListener>,
    /// The certificates that the member presents, each with the name of its port.
    pub(crate) certificates: Vec<(&'static str, Tls)>,
    pub(crate) access: Option<Access>,
    pub(crate) worker: Option<Worker>,
    pub(crate) report: Box<dyn Fn(Event) + Send + Sync>,
    is_restoring: bool,
}

impl Server {
    /// Binds the member's ports, opens its data directory and starts the built-in services. Reading the log may block
    /// for a while.
    ///
    /// # Errors
    ///
    /// If a certificate, a port or the data directory cannot be used, or if a port would serve other hosts without authentication.
    pub async fn open(config: Config) -> Result<Self, Error> {
        Self::open_with(config, Start::Normal).await
    }

    /// Like [`Server::open`], for a member that joins a cluster, founds one without some members, or is restored.
    ///
    /// # Errors
    ///
    /// As [`Server::open`], and [`Error::Restore`].
    pub async fn open_with(config: Config, start: Start) -> Result<Self, Error> {
        let name = config.consensus.name();
        Self::open_by(config, start, name, |node, config| {
            config
                .consensus
                .start(node, KV, config.raft.clone(), config.reads)
        })
        .await
    }

    /// Like [`Server::open_with`], with the key-value store on your own consensus protocol `M`. The key `consensus` of
    /// the configuration is ignored.
    ///
    /// This program takes the two command lines that the process tests of `quorate_tests::consensus` use:
    ///
    /// ```no_run
    /// use quorate_server::{Config, Error, Server, Start};
    /// # type Mine<S> = quorate::protocol::raft::Raft<S>;
    ///
    /// #[tokio::main(flavor = "current_thread")]
    /// async fn main() -> Result<(), Error> {
    ///     let words: Vec<String> = std::env::args().skip(1).collect();
    ///     let words: Vec<&str> = words.iter().map(String::as_str).collect();
    ///     let open = Server::open_on::<Mine<quorate_kv::Map>>;
    ///     match words[..] {
    ///         ["node", "--config", file] => open(Config::read(file)?, Start::Normal).await?.run().await,
    ///         ["member", "restore", "--config", file] => open(Config::read(file)?, Start::Restore).await?.close().await,
    ///         _ => panic!("usage: (node | member restore) --config FILE"),
    ///     }
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Server::open_with`].
    pub async fn open_on<M: Consensus<Map> + DrivenMachine>(
        config: Config,
        start: Start,
    ) -> Result<Self, Error> {
        Self::open_by(config, start, M::NAME, |node, config| {
            Replica::start_on::<M>(node, KV, config.raft.clone(), config.reads, Map::new())
        })
        .await
    }

    fn open_by(
        config: Config,
        start: Start,
        consensus: &str,
        start_store: fn(&Node, &Config) -> Result<Replica<Map>, ConsensusError>,
    ) -> Boxed<'_, Result<Self, Error>> {
        Box::pin(async move {
            if start == Start::Join {
                Unsupported::check(consensus, Unsupported::MEMBERSHIP_CHANGES)
                    .map_err(|error| Error::Config(format!("cannot join a cluster: {error}")))?;
            }
            // Ports and certificates come first, so that a mistake in them is found before anything is written.
            let mut network = config.network()?;
            network.joins = start == Start::Join;
            network.awaits_init = start != Start::Restore;
            let client_tls = config.security.clients()?;
            config.check_ports(&network, client_tls.as_ref())?;
            let client_port = listen("clients", config.client_listen_address()).await?;
            let monitoring_port = match &config.metrics {
                Some(address) => Some(listen("monitoring", address).await?),
                None => None,
            };
            let clients = client_tls.iter().map(|tls| ("clients", tls.clone()));
            let peers = network.tls.iter().map(|peers| ("peers", peers.tls.clone()));
            let certificates = clients.chain(peers).collect();
            let worker = config.worker()?;
            let access = config.access()?;

            let options = config.node.clone();
            let node = match start {
                Start::Restore => {
                    Node::restore_in(options, network)
                        .await
                        .map_err(|error| match error {
                            RestoreError::Node(error) => Error::node(error),
                            error => Error::Restore(error),
                        })?
                }
                _ => Node::open_in(options, network).await.map_err(Error::node)?,
            };
            if let Some(tls) = client_tls.clone() {
                let id = node.id();
                node.add_findings(Box::new(move || Finding::of_certificates(id, &tls)));
            }
            if let Some(bytes) = config.memory_bytes {
                node.limit_memory(bytes);
            }
            if let Some(rate) = config.scrub_bytes_per_second {
                node.limit_scrubbing(rate);
            }
            let hosts = quorate::process::Hosts::Local.or_any_if(config.security.plain_text);
            let repairing = Repairing::report(&node, monitoring_port.as_ref(), hosts);
            let _repairing = repairing.map_err(Error::io("answering health checks"))?;
            let kv = start_store(&node, &config).map_err(Error::replica(KV_NAME));
            let kv = kv.map_err(Error::or_repair(&node))?;
            let data = DataTable::new(access.clone());
            data.guard_restores(&node);
            let mut services =
                built_in::start_all(&kv, &data, &config).map_err(Error::or_repair(&node))?;
            services.push(crate::data::service(data.clone(), &kv));
            services.push(crate::stuck_sagas::service(&kv));
            services.push(crate::founding::service(&node));
            services.extend(access.clone().map(access::upkeep));
            let mut server = Server {
                config,
                kv,
                services: Vec::new(),
                data,
                client_port,
                client_tls,
                accepts_http1: false,
                monitoring_port,
                certificates,
                access,
                worker,
                report: Box::new(|event| tracing::info!("{event}")),
                is_restoring: start == Start::Restore,
            };
            services.into_iter().for_each(|service| server.add(service));
            Ok(server)
        })
    }

    /// The member's node, for [running a protocol of your own](Node::run) in a group from [`FIRST_USER_GROUP`] on.
    pub fn node(&self) -> &Node {
        self.kv.node()
    }

    /// This member's replica of the key-value store. Its log decides the members of the cluster.
    pub fn kv(&self) -> &Replica<Map> {
        &self.kv
    }

    /// Replicates a state machine of your own by Raft, whatever the key `consensus` says, with the tuning in the configuration's `[raft]`.
    ///
    /// Every member must make the same call: the same `group`, and the same `genesis` as the state before the first
    /// command. The replica follows every membership change of the cluster. The member is ready only while the replica
    /// knows a leader and its [data](crate::Data) is complete, and stops if the state machine panics. Backups include
    /// the state under `name` if the machine implements [`StateMachine::to_commands`].
    ///
    /// # Errors
    ///
    /// If the group is reserved or in use, or its records cannot be read.
    pub fn replicate<S>(
        &mut self,
        group: GroupId,
        name: &str,
        genesis: S,
    ) -> Result<Replica<S>, Error>
    where
        S: StateMachine<Command: Wire, Query: Wire>,
    {
        self.replicate_on::<Raft<S>, S>(group, name, genesis)
    }

    /// Like [`Server::replicate`], on the consensus protocol `M`; see [`Replica::start_on`]. With another protocol than
    /// Raft, the members of the cluster can no longer be changed.
    ///
    /// # Errors
    ///
    /// As [`Server::replicate`], and if the group's records or the configuration need another protocol.
    pub fn replicate_on<M, S>(
        &mut self,
        group: GroupId,
        name: &str,
        genesis: S,
    ) -> Result<Replica<S>, Error>
    where
        M: Consensus<S> + DrivenMachine,
        S: StateMachine<Command: Wire, Query: Wire>,
    {
        self.check_group(group)?;
        let (tuning, reads) = (self.config.raft.clone(), self.config.reads);
        let for_backups = AddedMachine::genesis_for_backups(&genesis);
        let replica = Replica::start_on::<M>(self.node(), group, tuning, reads, genesis);
        let replica = replica.map_err(Error::replica(name));
        let replica = replica.map_err(Error::or_repair(self.node()))?;
        let data = AddedMachine::new(replica.clone(), for_backups);
        // Several machines may have one name, but a backup must distinguish their data.
        let data_name = match self.data.find(name) {
            Some(_) => format!("{name} (group {})", group.0),
            None => name.to_owned(),
        };
        self.add(Service::of_replica(name, &replica).data(data_name, data));
        Ok(replica)
    }

    /// Checks that a program may start `group`.
    pub(crate) fn check_group(&self, group: GroupId) -> Result<(), Error> {
        check_user_group(group)?;
        match self.node().has_lost(group) {
            true => Err(self.not_restored(group)),
            false => Ok(()),
        }
    }

    /// Lets the client port also speak HTTP/1.1 without TLS, for clients of your [routes](Service::http) that cannot be
    /// made to begin with HTTP/2.
    pub fn accept_http1(&mut self) {
        self.accepts_http1 = true;
    }

    /// Registers a service of your own.
    ///
    /// # Panics
    ///
    /// If the service declares [data](Service::data) under a name that is taken.
    pub fn add(&mut self, mut service: Service) {
        for row in service.data.drain(..) {
            self.data.add(row, &self.kv);
        }
        self.services.push(match &self.access {
            Some(access) => access::protect(service, access, &self.kv),
            None => service,
        });
    }

    /// Passes events to `report`. By default they are logged through `tracing`, at level `INFO`.
    pub fn on_event(&mut self, report: impl Fn(Event) + Send + Sync + 'static) {
        self.report = Box::new(report);
    }

    /// Connects to the other members. This also completes a restore.
    pub(crate) fn connect(&self) {
        self.node().connect();
        if !self.is_restoring {
            return;
        }
        for service in BUILT_IN.iter().filter(|it| self.node().has_lost(it.group)) {
            (self.report)(Event::ServiceLost(service.name.to_owned()));
        }
        (self.report)(Event::TransactionKeysLost);
    }

    /// Closes the data directory without serving clients. After [`Start::Restore`] the directory is then complete.
    ///
    /// # Errors
    ///
    /// If the disk has failed, or the other members have a group of an application that was not started for the restore.
    pub async fn close(self) -> Result<(), Error> {
        self.connect();
        let closed = self.node().clone().shutdown().await;
        closed.map_err(|error| Error::io("closing the log")(std::io::Error::other(error)))?;
        let mut lost = self.node().lost_groups().into_iter();
        match lost.find(|group| self.is_restoring && *group >= FIRST_USER_GROUP) {
            Some(group) => Err(self.not_restored(group)),
            None => Ok(()),
        }
    }

    fn not_restored(&self, group: GroupId) -> Error {
        Error::Config(format!(
            "group {} of an application was not restored, because the program that restored this member does not run \
             it. Delete {} and restore the member with the application's own program (Start::Restore)",
            group.0,
            self.config.node.data.display()
        ))
    }
}

pub(crate) fn check_user_group(group: GroupId) -> Result<(), Error> {
    // The highest bit marks the requests that replicas forward to their leader.
    match group < FIRST_USER_GROUP || group.0 >> 63 == 1 {
        true => Err(Error::ReservedGroup(group)),
        false => Ok(()),
    }
}

async fn listen(callers: &'static str, address: &str) -> Result<TcpListener, Error> {
    let bound = quorate::process::bind(address).await;
    bound.map_err(|source| Error::Listen {
        callers,
        address: address.to_owned(),
        source,
    })
}
