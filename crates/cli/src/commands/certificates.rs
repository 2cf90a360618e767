//! `quorate certificates`: the authorities, certificates and keys of a cluster, from its configuration.
//!
//! The command first prepares everything in memory, so that a refusal changes nothing. It then writes each folder or renewed
//! certificate with one rename. After a failure, the same command completes the rest.

mod authority;
mod cluster;
mod directory;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_tool_support::{Failure, Outcome, print};
use serde_json::json;

use self::authority::{AUTHORITY, Authorities, Role, Subject};
use self::cluster::{Cluster, Kind, Unknown};
use self::directory::{Directory, Files};

/// The client that a directory without any client gets.
const FIRST_CLIENT: &str = "admin";

/// The prefix of a client's folder.
const CLIENT: &str = "client-";

/// The upper bound of a common name (RFC 5280, appendix A.1).
const CLIENT_NAME_BYTES_MAX: usize = 64;

/// Options of `quorate certificates`.
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct CertificatesArgs {
    /// The configuration of a member or a collector. The files that it names need not exist.
    config: PathBuf,

    /// The directory for this cluster's authorities and folders; created if it is missing.
    #[arg(long, value_name = "DIR", default_value = "certificates")]
    dir: PathBuf,

    /// Also create a folder for this client. Access rules list the name in `certificate_names`. May repeat.
    #[arg(long, value_name = "NAME", value_parser = parse_client)]
    client: Vec<String>,

    /// Also create a folder for the collector whose peer address has this host. May repeat.
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    node: Vec<String>,

    /// A further DNS name or IP address at which clients reach the servers, such as that of a load balancer. It is added to
    /// the certificates that this call creates or renews. A later server inherits a host that all others have. May repeat.
    #[arg(long, value_name = "HOST", value_delimiter = ',', value_parser = parse_host)]
    host: Vec<String>,

    /// Replace the certificates in this folder, such as member-1, or in `all`. They keep their keys and names. May repeat.
    #[arg(long, value_name = "FOLDER", value_delimiter = ',')]
    renew: Vec<String>,

    /// How long the new certificates are valid.
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u16).range(1..=3650))]
    days: u16,

    /// Print a Kubernetes Secret of this name, with the files of all servers and of the client `admin`.
    #[arg(long, value_name = "NAME")]
    secret: Option<String>,
}

const HELP: &str = "\
Creates what is missing in the directory, and never replaces a key:

  authority/        two CAs, one for peers and one for clients; keep it private, and copy it to no server
  member-ID/        for each member in the configuration
  collector-HOST/   for each host in a collector's cluster.peer and cluster.join; collector/ for a single one
  client-NAME/      for each client; the first one is `admin`

Copy each folder to its machine, and add the printed lines to the configuration. Running servers use a
renewed certificate without a restart.

Examples:
  quorate certificates node.toml
  quorate certificates node.toml --client shop
  quorate certificates node.toml --renew all
  quorate certificates collector.toml --dir traces --node c1,c2,c3 --host traces.example.com";

fn parse_host(host: &str) -> Result<String, Infallible> {
    Ok(cluster::canonical(host))
}

fn parse_client(name: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.@".contains(c);
    match (1..=CLIENT_NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(is_allowed) {
        true => Ok(name.to_owned()),
        false => Err(format!(
            "a name has 1 to {CLIENT_NAME_BYTES_MAX} letters, digits and characters out of -_.@"
        )),
    }
}

/// The hosts for which each certificate of a folder is valid.
type Folder = BTreeMap<Role, BTreeSet<String>>;

/// The files to write into one folder.
struct Change {
    folder: String,
    is_new: bool,
    files: Files,
    hosts: BTreeSet<String>,
}

impl CertificatesArgs {
    pub(crate) fn run(self) -> Result<Outcome, Failure> {
        let cluster = Cluster::read(&self.config, &self.node)?;
        let directory = Directory::open(&self.dir)?;
        let existing = directory.folders()?;
        let renewed = self.renewed(&existing)?;
        let mut changes = Vec::new();
        let authorities = if existing.contains(AUTHORITY) {
            Authorities::read(&directory, &cluster.owner)?
        } else if let Some(folder) = existing.first() {
            return Err(Failure::usage(format!(
                "{} has {folder}, but no folder {AUTHORITY}: put that back, or choose a new directory with --dir",
                self.dir.display()
            )));
        } else {
            let (authorities, files) = Authorities::create(&cluster.owner)?;
            changes.push(Change {
                folder: AUTHORITY.to_owned(),
                is_new: true,
                files,
                hosts: BTreeSet::new(),
            });
            authorities
        };

        let wanted = self.wanted(&cluster, &existing)?;
        changes.extend(self.plan(&directory, &authorities, wanted, &renewed)?);
        for change in &changes {
            self.apply(&directory, change)?;
        }
        match &self.secret {
            Some(name) => print(&secret(&directory, name)?)?,
            None => self.advise(&cluster, &changes)?,
        }
        Ok(Outcome::Holds)
    }

    /// Issues the certificates of the `wanted` folders that are missing, and of those that are `renewed`.
    fn plan(
        &self,
        directory: &Directory,
        authorities: &Authorities,
        mut wanted: BTreeMap<String, Folder>,
        renewed: &BTreeSet<String>,
    ) -> Result<Vec<Change>, Failure> {
        let (existing, mut changes) = (directory.folders()?, Vec::new());
        for name in renewed {
            wanted.entry(name.clone()).or_default();
        }
        let (mut served, shared) = (BTreeSet::new(), shared_hosts(directory, &existing)?);
        for (name, mut folder) in wanted {
            if !existing.contains(&name) {
                if let Some(hosts) = folder.get_mut(&Role::Server) {
                    hosts.extend(shared.iter().cloned());
                }
                changes.push(self.issue(authorities, name, folder, None)?);
                continue;
            }
            let mut present = read_folder(directory, &name)?;
            served.extend(present.get(&Role::Server).cloned().unwrap_or_default());
            for (role, hosts) in folder {
                let known = present.entry(role).or_default();
                if let Some(host) = hosts.difference(known).next()
                    && !renewed.contains(&name)
                {
                    return Err(Failure::usage(format!(
                        "{} is not valid for {host}: add that host with --renew {name}",
                        directory.path(&name, &role.certificate_file()).display()
                    )));
                }
                known.extend(hosts);
            }
            if renewed.contains(&name) {
                changes.push(self.issue(authorities, name, present, Some(directory))?);
            }
        }
        if changes.iter().all(|change| change.hosts.is_empty())
            && let Some(host) = self.host.iter().find(|it| !served.contains(*it))
        {
            return Err(Failure::usage(format!(
                "--host {host}: the servers have their certificates already; add the host with --renew all"
            )));
        }
        Ok(changes)
    }

    /// The folders that `--renew` selects.
    fn renewed(&self, existing: &BTreeSet<String>) -> Result<BTreeSet<String>, Failure> {
        let issued = Vec::from_iter(existing.iter().filter(|name| is_issued(name)).cloned());
        let mut renewed = BTreeSet::new();
        for name in &self.renew {
            let name = name.trim_end_matches('/');
            let selected = issued.iter().filter(|it| name == "all" || *it == name);
            let selected = Vec::from_iter(selected.cloned());
            if selected.is_empty() {
                let has = match issued.is_empty() {
                    true => "no certificates; name their directory with --dir".to_owned(),
                    false => format!("only {}", issued.join(", ")),
                };
                let dir = self.dir.display();
                return Err(Failure::usage(format!("--renew {name}: {dir} has {has}")));
            }
            renewed.extend(selected);
        }
        Ok(renewed)
    }

    /// The folders that the configuration and the options ask for.
    fn wanted(
        &self,
        cluster: &Cluster,
        existing: &BTreeSet<String>,
    ) -> Result<BTreeMap<String, Folder>, Failure> {
        let missing = match cluster.unknown {
            Some(Unknown::Nodes) => Some(
                "it has [tls.peers], but no peer addresses: name the hosts of all nodes with --node",
            ),
            Some(Unknown::Host) if self.host.is_empty() => Some(
                "the collector listens on all addresses: name the host that clients connect to with --host, or the \
                 hosts of a cluster's nodes with --node",
            ),
            _ => None,
        };
        if let Some(why) = missing.filter(|_| !existing.iter().any(|it| is_server(it))) {
            return Err(Failure::usage(format!("{}: {why}", self.config.display())));
        }
        let mut wanted = cluster.folders.clone();
        // The nodes of a cluster of collectors may be known only from an earlier --node.
        if cluster.is_single && existing.iter().any(|it| it.starts_with("collector-")) {
            wanted.clear();
        }
        let has_client = existing.iter().any(|name| name.starts_with(CLIENT));
        let first = (!has_client).then_some(FIRST_CLIENT);
        for name in self.client.iter().map(String::as_str).chain(first) {
            let folder = Folder::from([(Role::Client, BTreeSet::new())]);
            wanted.insert(format!("{CLIENT}{name}"), folder);
        }
        Ok(wanted)
    }

    /// Signs the certificates of a folder: for the keys that it has in `keys`, or else for new ones.
    fn issue(
        &self,
        authorities: &Authorities,
        name: String,
        folder: Folder,
        keys: Option<&Directory>,
    ) -> Result<Change, Failure> {
        let (mut files, mut all_hosts) = (Files::new(), BTreeSet::new());
        for (role, mut hosts) in folder {
            if role == Role::Server {
                hosts.extend(self.host.iter().cloned());
            }
            let authority = authorities.of(role);
            let key = match keys {
                Some(directory) => {
                    authority.check_trusted(directory, &name, role.ca_file())?;
                    authority::read_key(directory, &name, &role.key_file())?
                }
                None => {
                    let key = authority::new_key()?;
                    files.insert(role.key_file(), key.serialize_pem());
                    files.insert(role.ca_file().to_owned(), authority.pem().to_owned());
                    key
                }
            };
            let subject = Subject {
                role,
                name: name.strip_prefix(CLIENT).unwrap_or(&name),
                hosts: &hosts,
            };
            let certificate = authority.sign(&subject, &key, self.days)?;
            files.insert(role.certificate_file(), certificate);
            all_hosts.extend(hosts);
        }
        Ok(Change {
            folder: name,
            is_new: keys.is_none(),
            files,
            hosts: all_hosts,
        })
    }

    fn apply(&self, directory: &Directory, change: &Change) -> Result<(), Failure> {
        let verb = if change.is_new {
            directory.create(&change.folder, &change.files)?;
            "created"
        } else {
            directory.replace(&change.folder, &change.files)?;
            "renewed"
        };
        let hosts = Vec::from_iter(change.hosts.iter().map(String::as_str)).join(", ");
        let detail = match (change.folder.as_str(), self.days) {
            (AUTHORITY, _) => "two new CAs; keep this folder private".to_owned(),
            (_, days) if hosts.is_empty() => format!("valid for {days} days"),
            (_, days) => format!("valid for {days} days, for {hosts}"),
        };
        note!(
            "{verb} {}: {detail}",
            self.dir.join(&change.folder).display()
        );
        Ok(())
    }

    /// Prints what the operator has to do next, as TOML and shell that can be pasted.
    fn advise(&self, cluster: &Cluster, changes: &[Change]) -> Result<(), Failure> {
        if changes.is_empty() {
            note!(
                "{} has all folders already; --renew replaces certificates",
                self.dir.display()
            );
        }
        if changes.iter().any(|change| !change.is_new) {
            print("# Copy the renewed folders over the old ones. No restart is needed.")?;
        }
        let new = changes.iter().filter(|change| change.is_new);
        let new = Vec::from_iter(new.map(|change| change.folder.as_str()));
        if new.iter().any(|name| is_server(name)) {
            print(&sections(cluster))?;
        }
        for name in new.iter().filter(|name| name.starts_with(CLIENT)) {
            let folder = self.dir.join(name);
            let folder = std::path::absolute(&folder).unwrap_or(folder);
            print(&format!("# For commands, as {name}:\n{}", exports(&folder)))?;
        }
        Ok(())
    }
}

fn is_server(folder: &str) -> bool {
    folder.starts_with("member-") || folder.starts_with("collector-") || folder == "collector"
}

/// Whether a folder has certificates that the authorities have issued.
fn is_issued(folder: &str) -> bool {
    is_server(folder) || folder.starts_with(CLIENT)
}

/// The certificates in an existing folder.
fn read_folder(directory: &Directory, name: &str) -> Result<Folder, Failure> {
    let roles: &[Role] = match name {
        "collector" => &[Role::Server],
        _ if is_server(name) => &[Role::Peer, Role::Server],
        _ => &[Role::Client],
    };
    let read = |role: &Role| {
        let hosts = authority::read_hosts(directory, name, &role.certificate_file())?;
        Ok((*role, hosts))
    };
    roles.iter().map(read).collect()
}

/// The hosts that several `existing` servers all have, such as that of a load balancer.
fn shared_hosts(
    directory: &Directory,
    existing: &BTreeSet<String>,
) -> Result<BTreeSet<String>, Failure> {
    let mut each = Vec::new();
    for name in existing.iter().filter(|name| is_server(name)) {
        each.extend(read_folder(directory, name)?.remove(&Role::Server));
    }
    let mut shared = each.pop().unwrap_or_default();
    shared.retain(|host| !each.is_empty() && each.iter().all(|hosts| hosts.contains(host)));
    Ok(shared)
}

/// The sections that make a server use its folder. They are the same for all servers.
fn sections(cluster: &Cluster) -> String {
    let (place, port) = match cluster.owner.kind {
        Kind::Members => ("/etc/quorate/tls", "clients"),
        Kind::Collectors => ("/etc/quorate/collector-tls", "query"),
    };
    let section = |name: &str, role: Role| {
        let (ca, cert, key) = (role.ca_file(), role.certificate_file(), role.key_file());
        format!(
            "[tls.{name}]\nca = \"{place}/{ca}\"\ncert = \"{place}/{cert}\"\nkey = \"{place}/{key}\"\n"
        )
    };
    let peers = match cluster.is_single {
        true => String::new(),
        false => section("peers", Role::Peer) + "\n",
    };
    format!(
        "# Copy each server's folder to {place} on its machine, owned by the server's user. Its configuration needs:\n{peers}{}",
        section(port, Role::Server)
    )
}

/// The shell's command that makes `quorate` use a client's folder.
fn exports(folder: &Path) -> String {
    let path = |file: &str| {
        let path = folder.join(file).display().to_string();
        // Only a path with a NUL byte cannot be quoted, and no such folder can have been created.
        shlex::try_quote(&path).unwrap_or_default().into_owned()
    };
    format!(
        "export QUORATE_TLS_CA={} QUORATE_TLS_CERT={} QUORATE_TLS_KEY={}",
        path(Role::Client.ca_file()),
        path(&Role::Client.certificate_file()),
        path(&Role::Client.key_file())
    )
}

/// A Secret has no folders, so its keys are `FOLDER.FILE`. The first client is included for `kubectl exec`.
fn secret(directory: &Directory, name: &str) -> Result<String, Failure> {
    let mut data = BTreeMap::new();
    for folder in directory.folders()? {
        if !is_server(&folder) && folder.strip_prefix(CLIENT) != Some(FIRST_CLIENT) {
            continue;
        }
        for role in read_folder(directory, &folder)?.into_keys() {
            for file in [role.ca_file(), &role.certificate_file(), &role.key_file()] {
                data.insert(format!("{folder}.{file}"), directory.read(&folder, file)?);
            }
        }
    }
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data});
    Ok(format!("{secret:#}"))
}
