//! Members as processes of this binary, which end with their owner.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_admin::Cluster;
use quorate_kv::{Client, ClientOptions, Protocol};
use quorate_process::ports;
use quorate_tool_support::Failure;
use tempfile::TempDir;
use tokio::time::sleep;

use crate::process::{Process, last_lines};
use crate::{STEP_TIMEOUT, shell};

const MEMBERS: u32 = 3;

/// How often a member is asked how far it is.
const POLL: Duration = Duration::from_millis(5);

/// The time for one attempt to found the cluster, after which the processes are checked.
const INIT_ATTEMPT: Duration = Duration::from_secs(2);

/// The leader and its term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Leader {
    pub(super) id: u32,
    pub(super) term: u64,
}

/// The members, and the directory of all that they write. Dropped, the processes end and the directory is
/// removed.
pub struct Members {
    // Before the directory, so that they have ended when it is removed.
    members: BTreeMap<u32, Member>,
    dir: TempDir,
    setup: Setup,
    /// Further environment variables of the members.
    pub(super) variables: Vec<(&'static str, String)>,
}

/// The configuration that all members share.
#[derive(Clone, Debug, Default)]
pub struct Setup {
    /// The protocol of the key-value store.
    pub consensus: Protocol,
    /// Whether the members are to be measured: they then serve metrics, and record no event logs.
    pub is_measured: bool,
    /// The parent of the temporary directory; by default the system's.
    pub parent: Option<PathBuf>,
}

struct Member {
    client: String,
    metrics: String,
    process: Option<Process>,
}

impl Members {
    /// Members with the configuration `setup`, none of them started.
    pub fn create_with(setup: Setup) -> Result<Self, Failure> {
        let dir = tempfile::Builder::new()
            .prefix("quorate-demo-")
            .tempdir_in(setup.parent.clone().unwrap_or_else(std::env::temp_dir))
            .map_err(Failure::local("creating a temporary directory"))?;
        let addresses = reserve_addresses(3 * MEMBERS as usize)?;
        let (addresses, _) = addresses.as_chunks::<3>();
        let mut members = BTreeMap::new();
        for (id, [_, client, metrics]) in (1..).zip(addresses) {
            let text = config(dir.path(), id, addresses, &setup);
            let path = config_path(dir.path(), id);
            fs::write(&path, text)
                .map_err(Failure::local(format!("writing {}", path.display())))?;
            let (client, metrics, process) = (client.clone(), metrics.clone(), None);
            members.insert(
                id,
                Member {
                    client,
                    metrics,
                    process,
                },
            );
        }
        Ok(Members {
            members,
            dir,
            setup,
            variables: Vec::new(),
        })
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(super) fn ids(&self) -> Vec<u32> {
        self.members.keys().copied().collect()
    }

    /// Where member `id` has its configuration.
    pub(super) fn config(&self, id: u32) -> PathBuf {
        config_path(self.dir.path(), id)
    }

    /// The client addresses of all members.
    pub fn endpoints(&self) -> Vec<String> {
        self.members
            .values()
            .map(|member| member.client.clone())
            .collect()
    }

    /// The protocol of the key-value store.
    pub(super) fn consensus(&self) -> Protocol {
        self.setup.consensus
    }

    /// The addresses at which measured members serve their metrics.
    pub(super) fn metrics_addresses(&self) -> impl Iterator<Item = &str> {
        self.members.values().map(|member| member.metrics.as_str())
    }

    /// The process ids of the members that run.
    pub fn pids(&self) -> Vec<u32> {
        let processes = self
            .members
            .values()
            .filter_map(|member| member.process.as_ref());
        processes.map(|process| process.0.id()).collect()
    }

    /// The ids of the members that run, for reading.
    pub(super) fn running(&self) -> String {
        let running = self
            .members
            .iter()
            .filter(|(_, member)| member.process.is_some());
        let ids: Vec<_> = running.map(|(id, _)| id.to_string()).collect();
        ids.join(" and ")
    }

    /// Whether the process of member `id` was started and not killed.
    pub(super) fn runs(&self, id: u32) -> bool {
        let member = self.members.get(&id);
        member.is_some_and(|member| member.process.is_some())
    }

    pub(super) fn start(&mut self, id: u32) -> Result<(), Failure> {
        let process = Process::run("node", id, &self.config(id), &self.log(id), &self.variables)?;
        if let Some(member) = self.members.get_mut(&id) {
            member.process = Some(process);
        }
        Ok(())
    }

    /// Founds the cluster, once all members have been started.
    pub(super) async fn init(&mut self) -> Result<(), Failure> {
        let (cluster, began) = (Cluster::new(self.endpoints(), None), Instant::now());
        loop {
            match cluster.init(&[], INIT_ATTEMPT).await {
                Ok(_) => return Ok(()),
                Err(error) if began.elapsed() > STEP_TIMEOUT => return Err(error.into()),
                Err(_) => self.check_processes()?,
            }
            sleep(POLL).await;
        }
    }

    /// Ends a member with SIGKILL: it gets no chance to say or to write anything.
    pub(super) fn kill(&mut self, id: u32) -> Result<(), Failure> {
        let process = self
            .members
            .get_mut(&id)
            .and_then(|member| member.process.take());
        match process {
            Some(mut process) => {
                let killed = process.0.kill().and_then(|()| process.0.wait());
                killed
                    .map(drop)
                    .map_err(Failure::local(format!("killing member {id}")))
            }
            None => Err(Failure::fault(format!("member {id} does not run"))),
        }
    }

    /// The process and the address of a member, for reading.
    pub(super) fn describe(&self, id: u32) -> String {
        self.members.get(&id).map_or_else(String::new, |member| {
            let process = member.process.as_ref();
            let pid = process.map_or("none".to_owned(), |process| process.0.id().to_string());
            format!("process {pid}, for clients on {}", member.client)
        })
    }

    /// The leader of a term after `term`, once there is one.
    pub(super) async fn leader_after(
        &mut self,
        term: u64,
        max_wait: Duration,
    ) -> Result<Leader, Failure> {
        let began = Instant::now();
        let client = self.client(self.endpoints())?;
        loop {
            self.check_processes()?;
            let statuses = client.status().await;
            let answers = statuses.into_iter().filter_map(|(_, answer)| answer.ok());
            let leads = answers.filter(|status| status.role == "leader" && status.term > term);
            if let Some(status) = leads.max_by_key(|status| status.term) {
                let (id, term) = (status.id, status.term);
                return Ok(Leader { id, term });
            }
            wait(began, max_wait, "no leader was elected").await?;
        }
    }

    /// The last entry that member `id` has applied.
    pub(super) async fn applied(&self, id: u32) -> Result<u64, Failure> {
        let answer = self.try_applied(id).await?;
        answer.map_err(|why| Failure::Cluster(format!("member {id}: {why}")))
    }

    /// Waits until member `id` has applied entry `target`.
    pub(super) async fn caught_up(
        &mut self,
        id: u32,
        target: u64,
        max_wait: Duration,
    ) -> Result<(), Failure> {
        let began = Instant::now();
        loop {
            self.check_processes()?;
            let applied = self.try_applied(id).await?;
            if applied.is_ok_and(|applied| applied >= target) {
                return Ok(());
            }
            wait(began, max_wait, "a member does not catch up").await?;
        }
    }

    async fn try_applied(&self, id: u32) -> Result<Result<u64, String>, Failure> {
        let endpoint = self.members.get(&id).map(|member| member.client.clone());
        let client = self.client(endpoint)?;
        let mut statuses = client.status().await;
        let answer = statuses
            .pop()
            .map_or(Err("unknown".to_owned()), |(_, answer)| answer);
        Ok(answer.map(|status| status.applied))
    }

    fn client(&self, endpoints: impl IntoIterator<Item = String>) -> Result<Client, Failure> {
        let options = ClientOptions {
            attempt_timeout: Duration::from_secs(1),
            ..ClientOptions::default()
        };
        Ok(Client::new(endpoints, options)?)
    }

    /// A member that ends by itself ends the demo.
    fn check_processes(&mut self) -> Result<(), Failure> {
        for (id, member) in &mut self.members {
            let Some(process) = &mut member.process else {
                continue;
            };
            let ended = process.0.try_wait();
            let ended = ended.map_err(Failure::local(format!("watching member {id}")))?;
            if let Some(status) = ended {
                return Err(Failure::Cluster(format!(
                    "member {id} ended by itself: {status}"
                )));
            }
        }
        Ok(())
    }

    /// The failure with what the members said last, as their logs are about to be removed.
    pub fn explain(&self, failure: Failure) -> Failure {
        let mut text = match failure {
            Failure::Cluster(text) => text,
            Failure::Client(error) => error.to_string(),
            Failure::Here(_) => return failure,
        };
        for id in self.ids() {
            text += &last_lines(id, &fs::read_to_string(self.log(id)).unwrap_or_default());
        }
        Failure::Cluster(text)
    }

    /// Leaves processes and directory to the user; how to go on with them, `talk` first.
    pub(super) fn keep(mut self, talk: &str) -> String {
        let endpoints = self.endpoints().join(",");
        let mut pids = Vec::new();
        for member in self.members.values_mut() {
            if let Some(process) = member.process.take() {
                pids.push(process.0.id().to_string());
                // Without its drop, which would kill it.
                std::mem::forget(process);
            }
        }
        let pids = pids.join(" ");
        self.dir.disable_cleanup(true);
        let dir = shell::word(self.dir.path());
        format!(
            "{}\n\
             export QUORATE_ENDPOINTS={endpoints}\n\
             {talk}\n\
             quorate replay {dir}\n\
             kill {pids}; rm -r {dir}    # ends it",
            shell::alias()
        )
    }

    fn log(&self, id: u32) -> PathBuf {
        self.dir.path().join(format!("member{id}.log"))
    }
}

async fn wait(began: Instant, max_wait: Duration, otherwise: &str) -> Result<(), Failure> {
    if began.elapsed() > max_wait {
        return Err(Failure::Cluster(format!("{otherwise} within {max_wait:?}")));
    }
    sleep(POLL).await;
    Ok(())
}

fn config_path(dir: &Path, id: u32) -> PathBuf {
    dir.join(format!("member{id}.toml"))
}

/// The configuration of member `id`, as anybody would write it.
fn config(dir: &Path, id: u32, addresses: &[[String; 3]], setup: &Setup) -> String {
    let path = |name: &str| {
        let path = dir.join(format!("{name}{id}"));
        toml::Value::from(path.to_string_lossy().into_owned())
    };
    let mut text = format!(
        "cluster = \"demo\"\nid = {id}\ndata = {}\nconsensus = \"{}\"\nunreplicated_transactions = true\n",
        path("data"),
        setup.consensus
    );
    text += &match setup.is_measured {
        true => format!("metrics = \"{}\"\n", addresses[id as usize - 1][2]),
        false => format!("event_log = {}\n", path("events")),
    };
    for (id, [peer, client, _]) in (1..).zip(addresses) {
        text += &format!("\n[members.{id}]\npeer = \"{peer}\"\nclient = \"{client}\"\n");
    }
    text
}

/// Reserves `count` loopback addresses.
pub(super) fn reserve_addresses(count: usize) -> Result<Vec<String>, Failure> {
    let addresses = (0..count).map(|_| Ok(ports::reserve()?.to_string()));
    let addresses: io::Result<_> = addresses.collect();
    addresses.map_err(Failure::local("looking for free ports on 127.0.0.1"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_with_quotes_stays_one_path() {
        let address = |port| format!("127.0.0.1:{port}");
        let text = config(
            Path::new("/tmp/a \"b\""),
            1,
            &[[1, 2, 3].map(address)],
            &Setup::default(),
        );
        let table: toml::Table = text.parse().unwrap();
        assert_eq!(table["data"].as_str(), Some("/tmp/a \"b\"/data1"));
    }
}
