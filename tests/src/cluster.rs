//! Members as processes.

use crate::binary;
use crate::links::Links;
use crate::namespaces::Namespaces;
pub use crate::process::Ended;
use crate::process::{Process, free_addresses, host_of, memory_mib};
use crate::programs;
use crate::wait::{deadline, eventually};
use quorate_admin::Survey;
use quorate_kv::proto::StatusResponse;
use quorate_kv::{Client, ClientOptions};
use quorate_lockstep::Host;
use rustix::process::Signal;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::LazyLock;
use std::thread;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Lines of a member's log that are printed when a test fails.
const LINES_SHOWN: usize = 60;

/// The line of every configuration that allows `quorate txn` to write. Release 0.9 refuses it.
pub const UNREPLICATED_TRANSACTIONS: &str = "unreplicated_transactions = true\n";

/// The time for one attempt to found the cluster, after which the processes are checked.
const INIT_ATTEMPT: Duration = Duration::from_secs(2);

/// Who leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The member.
    pub id: u32,
    /// Its term.
    pub term: u64,
}

/// How a cluster is set up.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// Whether members record their events.
    pub event_log: bool,
    /// The range of election timeouts, in ticks of ten milliseconds.
    pub election_ticks: [u32; 2],
    /// The value of the key `consensus`; `None` leaves the key out.
    pub consensus: Option<&'static str>,
}

impl Default for Setup {
    /// Without event logs, and with elections that do not keep a test waiting. The protocol is the one that the variable
    /// `QUORATE_TEST_CONSENSUS` names, if any.
    fn default() -> Self {
        static CONSENSUS: LazyLock<Option<String>> =
            LazyLock::new(|| std::env::var("QUORATE_TEST_CONSENSUS").ok());
        Setup {
            event_log: false,
            election_ticks: [40, 80],
            consensus: CONSENSUS.as_deref(),
        }
    }
}

/// A cluster of three members. When it is dropped its processes end, and if the test fails their logs are
/// printed.
///
/// The start of the last founder also [founds](Cluster::init) the cluster, once. That needs plain text and no access rules.
pub struct Cluster {
    // Before the directory, so that they have ended when it is removed.
    members: Vec<Member>,
    setup: Setup,
    network: Option<Namespaces>,
    /// Further environment variables, each for one member.
    variables: Vec<(u32, &'static str, String)>,
    /// Whether the start of the last founder is still to found the cluster.
    needs_init: bool,
    dir: TempDir,
}

struct Member {
    peer: String,
    client: String,
    process: Option<Process>,
}

impl Cluster {
    /// Three members that run.
    pub fn start(setup: Setup) -> Self {
        let mut cluster = Self::create(setup);
        for id in cluster.ids() {
            cluster.start_member(id);
        }
        cluster
    }

    /// Three stopped members of a founded cluster, with empty logs. A test can then add TLS or access rules.
    pub fn create_founded(setup: Setup) -> Self {
        let mut cluster = Self::start(setup);
        for id in cluster.ids() {
            cluster.kill_process(id);
            fs::remove_file(cluster.log_path(id)).expect("a log can be deleted");
        }
        cluster
    }

    /// Three members with configurations, none of which runs.
    pub fn create(setup: Setup) -> Self {
        Self::create_at(setup, free_addresses())
    }

    /// The same, with these addresses for peers and for clients.
    pub fn create_at(setup: Setup, addresses: [[String; 2]; 3]) -> Self {
        Self::create_with(setup, addresses, None)
    }

    /// The same, each in a network namespace of its own, for a test in real time.
    pub fn create_in(setup: Setup, network: Namespaces) -> Self {
        Self::create_with(setup, network.addresses(), Some(network))
    }

    fn create_with(setup: Setup, addresses: [[String; 2]; 3], network: Option<Namespaces>) -> Self {
        let dir = TempDir::with_prefix("quorate-test-").expect("a temporary directory");
        let member = |[peer, client]: [String; 2]| Member {
            peer,
            client,
            process: None,
        };
        let cluster = Cluster {
            members: addresses.map(member).into(),
            setup,
            network,
            variables: Vec::new(),
            needs_init: true,
            dir,
        };
        for id in cluster.ids() {
            cluster.write_config(id, |config| config);
        }
        cluster
    }

    /// Adds a member to all configurations, before the cluster is founded.
    pub fn add_founder(&mut self) {
        let [[peer, client]] = self.more_addresses();
        self.members.push(Member {
            peer,
            client,
            process: None,
        });
        for id in self.ids() {
            self.write_config(id, |config| config);
        }
    }

    /// The ids of all members.
    pub fn ids(&self) -> Vec<u32> {
        (1..).take(self.members.len()).collect()
    }

    /// All members but `id`.
    pub fn others(&self, id: u32) -> Vec<u32> {
        self.ids()
            .into_iter()
            .filter(|other| *other != id)
            .collect()
    }

    fn member(&self, id: u32) -> &Member {
        &self.members[id as usize - 1]
    }

    fn member_mut(&mut self, id: u32) -> &mut Member {
        &mut self.members[id as usize - 1]
    }

    /// Where peers reach member `id`.
    pub fn peer_address(&self, id: u32) -> &str {
        &self.member(id).peer
    }

    /// Where clients reach member `id`.
    pub fn client_address(&self, id: u32) -> &str {
        &self.member(id).client
    }

    /// The client addresses of all members.
    pub fn endpoints(&self) -> Vec<String> {
        self.members
            .iter()
            .map(|member| member.client.clone())
            .collect()
    }

    /// Pairs of addresses on which nobody listens, and no member will.
    pub fn more_addresses<const N: usize>(&self) -> [[String; 2]; N] {
        free_addresses()
    }

    /// The configuration file of member `id`.
    pub fn config(&self, id: u32) -> PathBuf {
        self.dir.path().join(format!("member{id}.toml"))
    }

    /// The data directory of member `id`.
    pub fn data(&self, id: u32) -> PathBuf {
        self.dir.path().join(format!("data{id}"))
    }

    /// The directory of the event logs of member `id`.
    pub fn events(&self, id: u32) -> PathBuf {
        self.dir.path().join(format!("events{id}"))
    }

    /// The directory of everything.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Writes the configuration of member `id`, changed by `change`.
    pub fn write_config(&self, id: u32, change: impl FnOnce(String) -> String) {
        self.write_config_of(id, &self.ids(), change);
    }

    fn write_config_of(&self, id: u32, listed: &[u32], change: impl FnOnce(String) -> String) {
        let path = |path: PathBuf| format!("{:?}", path.display().to_string());
        let Setup {
            event_log,
            election_ticks,
            consensus,
        } = self.setup;
        let mut text = format!(
            "cluster = \"test\"\nid = {id}\ndata = {}\n{UNREPLICATED_TRANSACTIONS}",
            path(self.data(id))
        );
        if let Some(consensus) = consensus {
            text += &format!("consensus = {consensus:?}\n");
        }
        if event_log {
            text += &format!("event_log = {}\n", path(self.events(id)));
        }
        for id in listed {
            let Member { peer, client, .. } = self.member(*id);
            text += &format!("[members.{id}]\npeer = \"{peer}\"\nclient = \"{client}\"\n");
        }
        text += &format!("[raft]\nelection_ticks = {election_ticks:?}\nheartbeat_ticks = 10\n");
        fs::write(self.config(id), change(text)).expect("a configuration can be written");
    }

    /// Starts member `id` in its configuration, on whatever disk it has.
    pub fn start_member(&mut self, id: u32) {
        self.run_member(id, self.quorate_at(id), &[]);
    }

    /// [`Cluster::start_member`] for a member that is to be added.
    pub fn start_joining(&mut self, id: u32) {
        self.run_member(id, self.quorate_at(id), &["--join"]);
    }

    /// Starts a node that is to become one more member. Its configuration lists `known` members, theirs do not list it.
    pub fn join_member(&mut self, known: &[u32]) -> u32 {
        let [[peer, client]] = self.more_addresses();
        self.members.push(Member {
            peer,
            client,
            process: None,
        });
        let id = self.members.len() as u32;
        let listed = [known, &[id]].concat();
        self.write_config_of(id, &listed, |config| config);
        self.start_joining(id);
        id
    }

    /// Starts member `id` by the command `outer`, which becomes the program that it is given, such as `env`.
    pub fn start_member_under(&mut self, id: u32, outer: &[&str]) {
        let mut command = programs::command(outer[0]);
        command.args(&outer[1..]).arg(binary::quorate());
        if let Some(network) = &self.network {
            command = network.command(id, &command);
        }
        self.run_member(id, command, &[]);
    }

    /// Sets an environment variable for the next starts of member `id`.
    pub fn set_variable(&mut self, id: u32, name: &'static str, value: String) {
        self.variables.push((id, name, value));
    }

    fn run_member(&mut self, id: u32, mut command: Command, options: &[&str]) {
        command.arg("node").arg("--config").arg(self.config(id));
        command.args(options);
        let own = self.variables.iter().filter(|(member, ..)| *member == id);
        command.envs(own.map(|(_, name, value)| (name, value)));
        // A directory from before the first start is a copy, or was restored.
        self.needs_init &= self.log_path(id).exists() || !self.data(id).exists();
        let process = Process::start(&mut command, &self.log_path(id));
        let before = self.member_mut(id).process.replace(process);
        assert!(before.is_none(), "member {id} runs already");
        if self.needs_init && self.listed(id).into_iter().all(|it| self.runs(it)) {
            self.needs_init = false;
            self.init(&[]);
        }
    }

    /// The members in the configuration of member `id`; all of them if that is not in UTF-8.
    fn listed(&self, id: u32) -> Vec<u32> {
        let config = fs::read_to_string(self.config(id)).ok();
        let mut ids = self.ids();
        ids.retain(|id| (config.as_ref()).is_none_or(|it| it.contains(&format!("[members.{id}]"))));
        ids
    }

    /// Leaves the call of [`Cluster::init`] to the test.
    pub fn defer_init(&mut self) {
        self.needs_init = false;
    }

    /// Does what `quorate cluster init --without` does, and blocks until all members that answer have founded the cluster.
    ///
    /// # Panics
    ///
    /// If a member has failed, or the cluster is not founded within the [`deadline`].
    pub fn init(&self, without: &[u32]) {
        let admin = quorate_admin::Cluster::new(self.endpoints(), None);
        // The caller may be a task of another runtime.
        let runtime = || {
            tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
        };
        let attempt = || {
            runtime()
                .expect("a runtime can be started")
                .block_on(async {
                    admin.init(without, INIT_ATTEMPT).await?;
                    let is_done = |survey: &Survey| {
                        let mut statuses = survey.members.iter().flat_map(|it| &it.answer);
                        statuses.all(|status| status.not_founded.is_empty())
                    };
                    let survey = Survey::take(&admin, INIT_ATTEMPT).await?;
                    Ok::<_, quorate_kv::ClientError>(is_done(&survey))
                })
        };
        let began = Instant::now();
        loop {
            let result = thread::scope(|scope| scope.spawn(attempt).join());
            let result = result.expect("an attempt does not panic");
            if result == Ok(true) {
                return;
            }
            self.assert_can_elect(false);
            assert!(began.elapsed() < deadline(), "not founded: {result:?}");
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// The command `quorate` where member `id` runs.
    pub fn quorate_at(&self, id: u32) -> Command {
        match &self.network {
            None => Cluster::quorate(),
            Some(network) => network.command(id, &Cluster::quorate()),
        }
    }

    /// Runs `quorate member restore` on the host of member `id`.
    pub fn restore(&self, id: u32) -> Output {
        let mut command = self.quorate_at(id);
        command
            .args(["member", "restore", "--config"])
            .arg(self.config(id));
        let output = self.host(id).run(|| command.output());
        output.expect("the program can be run")
    }

    /// The process id of member `id`, if it runs.
    pub fn pid(&self, id: u32) -> Option<u32> {
        Some(self.member(id).process.as_ref()?.id())
    }

    /// The memory of member `id`, in MiB; nothing if it does not run.
    pub fn memory_mib(&self, id: u32) -> Option<u64> {
        memory_mib(self.pid(id)?)
    }

    /// The host of member `id` in a simulation.
    pub fn host(&self, id: u32) -> Host {
        host_of(&self.log_path(id))
    }

    /// The links of a simulation between member `id` and the members `others`.
    pub fn links(&self, id: u32, others: &[u32]) -> Links {
        let others = Vec::from_iter(others.iter().map(|other| self.host(*other)));
        Links::between(&[self.host(id)], &others)
    }

    /// The links of a simulation between all members.
    pub fn all_links(&self) -> Links {
        Links::among(&Vec::from_iter(
            self.ids().into_iter().map(|id| self.host(id)),
        ))
    }

    /// Cuts member `id` off from the other members but not from clients, or ends that. This needs a simulation.
    pub fn partition(&self, id: u32, is_cut: bool) {
        self.links(id, &self.others(id)).cut(is_cut);
    }

    /// Ends member `id` with [`Process::crash`]. A member with event logs is only killed, because these are not synced.
    pub fn kill(&mut self, id: u32) {
        let process = self.take_process(id);
        if !self.setup.event_log {
            process.crash();
        }
    }

    /// Ends member `id` with SIGKILL, so that its files keep all that it has written.
    pub fn kill_process(&mut self, id: u32) {
        drop(self.take_process(id));
    }

    /// Cuts the power of member `id` in a simulation. Its host is silent until the member starts again.
    pub fn lose_power(&mut self, id: u32) {
        self.host(id).lose_power();
        self.kill_process(id);
    }

    fn take_process(&mut self, id: u32) -> Process {
        let process = self.member_mut(id).process.take();
        process.unwrap_or_else(|| panic!("member {id} was not started"))
    }

    /// Sends a signal to member `id`.
    pub fn signal(&self, id: u32, signal: Signal) {
        let process = self.member(id).process.as_ref();
        process
            .expect("a member that gets a signal runs")
            .signal(signal);
    }

    /// Waits until the process of member `id` has ended by itself.
    pub async fn ended(&mut self, id: u32) -> Ended {
        self.take_process(id).ended().await
    }

    /// Whether the process of member `id` runs.
    pub fn runs(&mut self, id: u32) -> bool {
        let process = self.member_mut(id).process.as_ref();
        process.is_some_and(Process::runs)
    }

    fn log_path(&self, id: u32) -> PathBuf {
        self.dir.path().join(format!("member{id}.log"))
    }

    /// What member `id` has said on standard error, in all its starts.
    pub fn log(&self, id: u32) -> String {
        // There is none before its first start.
        let bytes = fs::read(self.log_path(id)).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Waits until member `id` has said `words`.
    pub async fn says(&self, id: u32, words: &str) {
        let what = format!("member {id} says {words:?}");
        let attempt = || async { self.log(id).contains(words).then_some(()) };
        self.eventually_at(id, &what, attempt).await;
    }

    /// Makes `attempt` until it gives a result, and fails as soon as the process of member `id` has ended.
    pub async fn eventually_at<T, F>(
        &self,
        id: u32,
        what: &str,
        mut attempt: impl FnMut() -> F,
    ) -> T
    where
        F: Future<Output = Option<T>>,
    {
        match &self.member(id).process {
            Some(process) => process.eventually(what, attempt).await,
            None => attempt()
                .await
                .unwrap_or_else(|| panic!("member {id} does not run: {what}")),
        }
    }

    /// The command `quorate` with its log as verbose as that of members.
    pub fn quorate() -> Command {
        let mut command = programs::command(binary::quorate());
        command.env("QUORATE_LOG", "info");
        command
    }

    /// [`Cluster::quorate`] for a test that sends SIGINT, which is ignored if the tests run as a background job.
    pub fn interruptible_quorate() -> Command {
        let mut command = programs::with_default_signals();
        command.arg(binary::quorate());
        command.env("QUORATE_LOG", "info");
        command
    }

    /// A client of all members.
    pub fn client(&self, options: ClientOptions) -> Client {
        Client::new(self.endpoints(), options).expect("addresses of members are addresses")
    }

    /// A client that retries until there is a leader.
    pub fn retrying_client(&self) -> Client {
        self.client(ClientOptions {
            timeout: crate::wait::DEADLINE,
            attempt_timeout: Duration::from_millis(500),
            ..ClientOptions::default()
        })
    }

    /// What member `id` says of itself; nothing if it does not answer.
    pub async fn status(&self, id: u32) -> Option<StatusResponse> {
        let options = ClientOptions {
            attempt_timeout: Duration::from_secs(1),
            ..ClientOptions::default()
        };
        let client = Client::new([self.client_address(id)], options);
        let client = client.expect("the address of a member is an address");
        client
            .status()
            .await
            .pop()
            .and_then(|(_, answer)| answer.ok())
    }

    /// The leader, once there is one.
    pub async fn leader(&self) -> Leader {
        self.leader_after(0).await
    }

    /// The leader of a term after `term`, once there is one.
    pub async fn leader_after(&self, term: u64) -> Leader {
        eventually("a leader is elected", || async {
            let mut leader: Option<Leader> = None;
            let mut is_founded = true;
            for id in self.ids() {
                let Some(status) = self.status(id).await else {
                    continue;
                };
                is_founded &= status.not_founded.is_empty();
                let newer = leader.is_none_or(|leader| status.term > leader.term);
                if status.role == "leader" && status.term > term && newer {
                    let term = status.term;
                    leader = Some(Leader { id, term });
                }
            }
            if leader.is_none() {
                self.assert_can_elect(is_founded);
            }
            leader
        })
        .await
    }

    /// Fails if too many members have exited with an error: any before the cluster is founded, otherwise half of them.
    fn assert_can_elect(&self, is_founded: bool) {
        let started = || {
            self.members
                .iter()
                .filter_map(|member| member.process.as_ref())
        };
        let failed = started().filter(|process| process.has_failed()).count();
        assert!(
            failed == 0 || is_founded && 2 * failed < started().count(),
            "no leader can be elected, because {failed} of the members have failed"
        );
    }

    /// The last entry that the leader has applied.
    pub async fn applied(&self) -> u64 {
        eventually("the leader says how far it is", || async {
            let leader = self.leader().await;
            Some(self.status(leader.id).await?.applied)
        })
        .await
    }

    /// Waits until member `id` has applied entry `index`.
    pub async fn caught_up(&self, id: u32, index: u64) {
        let what = format!("member {id} catches up to entry {index}");
        self.eventually_at(id, &what, || async {
            let status = self.status(id).await?;
            (status.applied >= index).then_some(())
        })
        .await;
    }

    /// Ends all members with SIGTERM: each must end in good order, and none may have panicked.
    pub async fn finish(mut self) {
        for id in self.ids() {
            let Some(process) = &self.member(id).process else {
                continue;
            };
            // A member that was started last may not have got that far.
            eventually("a member handles signals", || async {
                process.is_ready_for_sigterm().then_some(())
            })
            .await;
            // A member that was removed ends by itself.
            if process.runs() {
                self.signal(id, Signal::TERM);
            }
            let ended = self.ended(id).await;
            assert_eq!(ended.code, Some(0), "member {id} ends in good order");
        }
        for id in self.ids() {
            let log = self.log(id);
            assert!(
                !log.contains("panicked at"),
                "member {id} has panicked:\n{log}"
            );
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if !thread::panicking() {
            return;
        }
        for id in self.ids() {
            let log = self.log(id);
            let lines: Vec<&str> = log.lines().collect();
            let shown = &lines[lines.len().saturating_sub(LINES_SHOWN)..];
            eprintln!("---- member {id} ----\n{}", shown.join("\n"));
        }
    }
}
