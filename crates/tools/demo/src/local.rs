//! `quorate cluster local`: a cluster on this machine that runs until Ctrl-C.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use quorate_admin::{Cluster, Survey};
use quorate_kv::Protocol;
use quorate_process::signals::Signals;
use quorate_server::Config;
use quorate_tool_support::{Failure, Outcome, print, runtime};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;

use crate::process::{Process, last_lines};
use crate::shell;

const MEMBERS: u32 = 3;
const BASE_PORT: u16 = 7100;

/// The distance between the ports for peers, for clients and for monitoring.
const PORT_STEP: u32 = 100;

/// The time for the members to elect a leader.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The time for the members to stop gracefully; then they are killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval at which the processes are checked.
const POLL: Duration = Duration::from_millis(100);

/// Options of `quorate cluster local`.
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub struct LocalArgs {
    /// The number of members, at most 9 [default: 3].
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..=9))]
    members: Option<u32>,

    /// Keep configurations, data and logs in this directory, and continue with them at the next start. By default they are
    /// in a temporary directory that is removed at the end.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,

    /// Member N listens at PORT+N for peers, PORT+100+N for clients and PORT+200+N for metrics [default: 7100].
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1024..=65_300))]
    base_port: Option<u16>,

    /// The consensus protocol of the key-value store: raft, multi-paxos or zab [default: raft].
    #[arg(long, value_name = "PROTOCOL")]
    consensus: Option<Protocol>,
}

const HELP: &str = "\
Each member is a process of its own on 127.0.0.1. Kill one to see the others continue. With the default ports, other
commands find the cluster without --endpoints.

Examples:
  quorate cluster local
  quorate cluster local --consensus zab
  quorate cluster local --members 5 --data cluster --base-port 8100";

impl LocalArgs {
    /// Runs the members until a signal arrives, or until all of them have ended. `client` returns the user's TLS and token,
    /// which are needed only if the kept configurations have TLS or access rules.
    pub fn run(
        self,
        client: impl FnOnce() -> Result<Cluster, Failure>,
    ) -> Result<Outcome, Failure> {
        runtime()?.block_on(async {
            // First, so that no signal leaves a directory or a process behind.
            let mut signals =
                Signals::terminating().map_err(Failure::local("listening to signals"))?;
            let temporary;
            let dir = match &self.data {
                Some(dir) => std::path::absolute(dir)
                    .and_then(|dir| quorate_process::disk::create_private_dir(&dir).map(|()| dir))
                    .map_err(Failure::local(format!("creating {}", dir.display())))?,
                None => {
                    temporary = tempfile::Builder::new()
                        .prefix("quorate-local-")
                        .tempdir()
                        .map_err(Failure::local("creating a temporary directory"))?;
                    temporary.path().to_owned()
                }
            };
            let _lock = lock(&dir)?;
            let endpoints = self.configure(&dir)?;
            let client = client_of(&dir, &endpoints, client)?;
            let mut cluster = LocalCluster::start(dir, endpoints)?;
            tokio::select! {
                ended = cluster.supervise(&client) => return ended,
                _ = signals.next() => {}
            }
            tokio::select! {
                () = cluster.stop() => {}
                _ = signals.next() => {}
            }
            drop(cluster);
            print(match self.data {
                Some(_) => "the members that this command started have stopped; their data is kept",
                None => "the members that this command started have stopped; their data is removed",
            })?;
            Ok(Outcome::Holds)
        })
    }

    /// Writes the configurations unless `dir` has them, and returns the client address of each member.
    fn configure(&self, dir: &Path) -> Result<BTreeMap<u32, String>, Failure> {
        let (members, base) = (
            self.members.unwrap_or(MEMBERS),
            self.base_port.unwrap_or(BASE_PORT),
        );
        let first = config_path(dir, 1);
        if !first.exists() {
            // A directory keeps its ports, so it must not get ones that another program has.
            for address in (1..=members).flat_map(|id| addresses(base, id)) {
                TcpListener::bind(&address).map_err(|error| {
                    Failure::fault(format!(
                        "listening on {address}: {error}. Choose other ports with --base-port"
                    ))
                })?;
            }
            // Member 1 comes last, because its file marks the directory as complete.
            for id in (1..=members).rev() {
                let path = config_path(dir, id);
                fs::write(
                    &path,
                    config(dir, id, members, base, self.consensus.unwrap_or_default()),
                )
                .map_err(Failure::local(format!("writing {}", path.display())))?;
            }
        }
        let config = Config::read(first)?;
        if self
            .consensus
            .is_some_and(|asked| asked != config.consensus())
        {
            return Err(Failure::usage(format!(
                "{} has a cluster that uses {}: omit --consensus, or use another directory",
                dir.display(),
                config.consensus()
            )));
        }
        let listed = config.node_options().members.iter();
        let endpoints: BTreeMap<_, _> = listed
            .map(|(id, member)| (id.0, member.client.clone()))
            .collect();
        let [_, client, _] = addresses(base, 1);
        if self.members.is_some() && endpoints.len() != members as usize
            || self.base_port.is_some() && endpoints.get(&1) != Some(&client)
        {
            return Err(Failure::usage(format!(
                "{} has a cluster with other members or ports: omit --members and --base-port, or use another directory",
                dir.display()
            )));
        }
        Ok(endpoints)
    }
}

/// The running members. They are killed when this is dropped.
struct LocalCluster {
    dir: PathBuf,
    endpoints: BTreeMap<u32, String>,
    processes: BTreeMap<u32, Process>,
    /// The length of each log before this run.
    log_starts: BTreeMap<u32, usize>,
}

impl LocalCluster {
    fn start(dir: PathBuf, endpoints: BTreeMap<u32, String>) -> Result<Self, Failure> {
        let (mut processes, mut log_starts) = (BTreeMap::new(), BTreeMap::new());
        for id in endpoints.keys().copied() {
            let log = log_path(&dir, id);
            log_starts.insert(id, log.metadata().map_or(0, |file| file.len() as usize));
            processes.insert(id, Process::start(id, &config_path(&dir, id), &log)?);
        }
        Ok(LocalCluster {
            dir,
            endpoints,
            processes,
            log_starts,
        })
    }

    /// Waits for a leader, and then reports members that end. Returns when none is left.
    async fn supervise(&mut self, client: &Cluster) -> Result<Outcome, Failure> {
        let verdict = self.wait_for_leader(client).await?;
        for (id, process) in &self.processes {
            let (pid, client) = (process.0.id(), &self.endpoints[id]);
            print(&format!("member {id}: process {pid}, clients at {client}"))?;
        }
        let endpoints: Vec<_> = self.endpoints.values().cloned().collect();
        print(&format!(
            "configurations, data and logs are in {}\n\
             the cluster {verdict}\n\n\
             Press Ctrl-C to stop it. To use it, in another terminal:\n\n  \
             export QUORATE_ENDPOINTS={}\n  \
             quorate kv put greeting hello\n",
            self.dir.display(),
            endpoints.join(",")
        ))?;
        while !self.processes.is_empty() {
            while let Some((id, status)) = self.take_ended() {
                print(&format!(
                    "member {id} has ended ({status}). Unless it was removed, you can run it in another terminal: quorate node --config {}",
                    shell::word(&config_path(&self.dir, id))
                ))?;
            }
            sleep(POLL).await;
        }
        Err(Failure::Cluster("all members have ended".to_owned()))
    }

    async fn wait_for_leader(&mut self, client: &Cluster) -> Result<String, Failure> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            sleep(POLL).await;
            let survey = Survey::take(client, Duration::from_secs(1)).await?;
            while let Some((id, status)) = self.take_ended() {
                let log = last_lines(id, &self.log(id));
                let ended = format!("member {id} has ended ({status}){log}");
                match status.success() {
                    // The member was removed from the cluster during an earlier run.
                    true => print(&ended)?,
                    false => return Err(Failure::fault(ended)),
                }
            }
            let verdict = survey.verdict().or_else(|why| match survey.leader() {
                None if survey.denial().is_some() => Ok(format!(
                    "runs, but does not show its status without a token (--auth-token-file): {why}"
                )),
                // An operator can only fix stalled work in a cluster that runs.
                Some(_) if survey.is_only_stalled() => Ok(format!("runs: {why}")),
                _ => Err(why),
            });
            // Another cluster on the same ports answers too, so these processes must have reported that they serve.
            let are_own = (self.processes.keys()).all(|id| self.log(*id).contains(" is ready: "));
            match verdict {
                Ok(verdict) if are_own => return Ok(verdict),
                Ok(why) | Err(why) if Instant::now() > deadline => {
                    return Err(Failure::Cluster(why));
                }
                // After a failure, the next survey has the reason.
                _ if are_own && survey.not_founded().is_some() => {
                    drop(client.init(&[], Duration::from_secs(1)).await);
                }
                _ => {}
            }
        }
    }

    /// The part of a member's log that was written in this run.
    fn log(&self, id: u32) -> String {
        let log = fs::read_to_string(log_path(&self.dir, id)).unwrap_or_default();
        log.get(self.log_starts[&id]..)
            .unwrap_or_default()
            .to_owned()
    }

    /// Removes and returns a member whose process has ended.
    fn take_ended(&mut self) -> Option<(u32, std::process::ExitStatus)> {
        let mut processes = self.processes.iter_mut();
        let ended = processes.find_map(|(id, process)| Some((*id, process.0.try_wait().ok()??)));
        ended.inspect(|(id, _)| drop(self.processes.remove(id)))
    }

    async fn stop(&mut self) {
        for process in self.processes.values() {
            // An error means that the process has already ended.
            let _ = kill_process(Pid::from_child(&process.0), Signal::TERM);
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        while !self.processes.is_empty() && Instant::now() < deadline {
            if self.take_ended().is_none() {
                sleep(POLL).await;
            }
        }
    }
}

/// How to reach the members. Credentials in the environment may be meant for another cluster, so they are used only if
/// the configuration asks for some.
fn client_of(
    dir: &Path,
    endpoints: &BTreeMap<u32, String>,
    user: impl FnOnce() -> Result<Cluster, Failure>,
) -> Result<Cluster, Failure> {
    let mut client = Cluster::new(endpoints.values().cloned().collect(), None);
    let config = Config::read(config_path(dir, 1))?;
    if config.has_access_rules() || config.has_client_tls() {
        let user = user()?;
        client.token = user.token;
        client.tls = user.tls.filter(|_| config.has_client_tls());
    }
    if config.has_client_tls() && client.tls.is_none() {
        return Err(Failure::usage(format!(
            "the members in {} use TLS for clients: name their CA with --tls-ca",
            dir.display()
        )));
    }
    Ok(client)
}

/// Keeps a second run out of the directory for as long as the file is open.
fn lock(dir: &Path) -> Result<fs::File, Failure> {
    let file = fs::File::open(dir).map_err(Failure::local(format!("opening {}", dir.display())))?;
    match file.try_lock() {
        Err(fs::TryLockError::WouldBlock) => Err(Failure::fault(format!(
            "{} is in use by another quorate cluster local",
            dir.display()
        ))),
        // On a file system without locks, the members still find that their ports are taken.
        _ => Ok(file),
    }
}

fn config_path(dir: &Path, id: u32) -> PathBuf {
    dir.join(format!("n{id}.toml"))
}

fn log_path(dir: &Path, id: u32) -> PathBuf {
    dir.join(format!("n{id}.log"))
}

/// A member's addresses for peers, clients and monitoring.
fn addresses(base_port: u16, id: u32) -> [String; 3] {
    [0, 1, 2].map(|kind| format!("127.0.0.1:{}", u32::from(base_port) + kind * PORT_STEP + id))
}

fn config(dir: &Path, id: u32, members: u32, base_port: u16, consensus: Protocol) -> String {
    let data = toml::Value::from(dir.join(format!("n{id}")).to_string_lossy().into_owned());
    let [_, _, metrics] = addresses(base_port, id);
    let mut text = format!(
        "cluster = \"local\"\nid = {id}\ndata = {data}\nconsensus = \"{consensus}\"\nmetrics = \"{metrics}\"\n\
         unreplicated_transactions = true\n"
    );
    for id in 1..=members {
        let [peer, client, _] = addresses(base_port, id);
        text += &format!("\n[members.{id}]\npeer = \"{peer}\"\nclient = \"{client}\"\n");
    }
    text
}
