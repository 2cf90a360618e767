//! The members' processes and files. Members use TLS between them, have access rules, and are saga workers.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use quorate_certificates::Authority;
use quorate_tests::Host;
use quorate_tests::links::Links;
use quorate_tests::operations::Script;
use quorate_tests::process::{Process, free_addresses, host_of};
use rustix::process::Signal;
use tempfile::TempDir;

use super::application;

/// The token of the operator and of all clients.
pub(super) const OPERATOR_TOKEN: &str = "operator-secret";

/// The number of lines of a member's log that a failure shows.
const LINES_SHOWN: usize = 40;

/// The program that the members run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Program {
    Quorate,
    /// A user's program, which has a state machine of its own.
    Application,
}

struct Machine {
    client: String,
    peer: String,
    process: Option<Process>,
    is_paused: bool,
    /// Whether the node is joining, leaving or known to be damaged. It is then neither asked nor expected to run.
    is_aside: bool,
}

pub(super) struct Machines {
    // Before the directory, so that the processes have ended when it is removed.
    all: BTreeMap<usize, Machine>,
    pub(super) consensus: &'static str,
    pub(super) program: Program,
    participant: String,
    authority: Authority,
    last_id: usize,
    dir: TempDir,
}

impl Machines {
    /// Three machines on which nothing runs yet.
    pub(super) fn new(consensus: &'static str, program: Program, participant: String) -> Self {
        let dir = TempDir::with_prefix("quorate-test-").unwrap();
        let mut this = Machines {
            all: BTreeMap::new(),
            consensus,
            program,
            participant,
            authority: Authority::new(dir.path(), "ca"),
            last_id: 0,
            dir,
        };
        this.replace_file("trusted.crt", &this.read_file("ca.crt"));
        this.replace_file("worker.token", "worker-secret");
        this.write_rules(&["worker-secret"]);
        for _ in 0..3 {
            this.add();
        }
        this
    }

    /// Provides a machine for a new id.
    pub(super) fn add(&mut self) -> usize {
        self.last_id += 1;
        self.provide(self.last_id);
        self.last_id
    }

    /// Gives a member a machine with new addresses.
    pub(super) fn provide(&mut self, id: usize) {
        let [[peer, client]] = free_addresses();
        let machine = Machine {
            client,
            peer,
            process: None,
            is_paused: false,
            is_aside: false,
        };
        self.all.insert(id, machine);
        self.issue_certificate(id);
    }

    pub(super) fn discard(&mut self, script: &Script, id: usize) {
        self.all.remove(&id);
        self.delete_data(script, id);
    }

    fn machine(&mut self, id: usize) -> &mut Machine {
        self.all.get_mut(&id).unwrap()
    }

    fn ids(&self, is_wanted: impl Fn(&Machine) -> bool) -> Vec<usize> {
        let wanted = self.all.iter().filter(|(_, machine)| is_wanted(machine));
        wanted.map(|(id, _)| *id).collect()
    }

    pub(super) fn members(&self) -> Vec<usize> {
        self.ids(|it| !it.is_aside)
    }

    pub(super) fn running(&self) -> Vec<usize> {
        self.ids(|it| !it.is_aside && !it.is_paused && it.process.is_some())
    }

    pub(super) fn set_aside(&mut self, id: usize, is_aside: bool) {
        self.machine(id).is_aside = is_aside;
    }

    pub(super) fn address(&self, id: usize) -> String {
        self.all[&id].client.clone()
    }

    pub(super) fn endpoints(&self) -> Vec<String> {
        Vec::from_iter(self.members().into_iter().map(|id| self.address(id)))
    }

    /// `quorate` with the words of `line`, as the operator runs it. A member is started and restored with its own program.
    pub(super) fn command(&self, line: &str) -> Command {
        let is_member = line.starts_with("node ") || line.starts_with("member restore ");
        let mut command = match self.program {
            Program::Application if is_member => application::command(),
            _ => Command::new(quorate_tests::binary::quorate()),
        };
        command.args(shlex::split(line).unwrap());
        command.env("QUORATE_ENDPOINTS", self.endpoints().join(","));
        command.env("QUORATE_AUTH_TOKEN", OPERATOR_TOKEN);
        command.current_dir(self.dir.path());
        command
    }

    /// Writes a member's configuration, with the present addresses of all machines.
    pub(super) fn configure(&self, id: usize) {
        let (consensus, participant) = (self.consensus, &self.participant);
        let mut text = format!(
            "cluster = 'test'\nid = {id}\ndata = 'data{id}'\nconsensus = '{consensus}'\n\
             access.rules = 'access.toml'\n\
             tls.peers = {{ ca = 'trusted.crt', cert = 'n{id}.crt', key = 'n{id}.key' }}\n\
             sagas = {{ participants = ['{participant}'], auth_token_file = 'worker.token' }}\n"
        );
        for (id, Machine { peer, client, .. }) in &self.all {
            text += &format!(
                "members.{id} = {{ peer = '{peer}', client = '{client}', certificate_name = 'n{id}' }}\n"
            );
        }
        self.replace_file(&format!("n{id}.toml"), &text);
    }

    pub(super) fn start(&mut self, script: &Script, id: usize, options: &str) {
        self.configure(id);
        let line = format!("node --config n{id}.toml {options}");
        script.step(&format!("quorate {line} &"));
        let mut command = self.command(&line);
        command.env("QUORATE_LOG", "info");
        // The member's worker must use its own token.
        command.env_remove("QUORATE_AUTH_TOKEN");
        let process = Process::start(&mut command, &self.log(id));
        let before = self.machine(id).process.replace(process);
        assert!(before.is_none(), "member {id} runs already");
    }

    pub(super) fn kill(&mut self, script: &Script, id: usize) {
        script.step(&format!("kill -9 $member{id}"));
        if let Some(process) = self.machine(id).process.take() {
            process.crash();
        }
        self.machine(id).is_paused = false;
    }

    pub(super) fn pause(&mut self, script: &Script, id: usize, is_paused: bool) {
        let (name, signal) = match is_paused {
            true => ("STOP", Signal::STOP),
            false => ("CONT", Signal::CONT),
        };
        script.step(&format!("kill -{name} $member{id}"));
        self.machine(id).process.as_ref().unwrap().signal(signal);
        self.machine(id).is_paused = is_paused;
    }

    /// Hands over the process of a member that is about to exit.
    pub(super) fn take_process(&mut self, id: usize) -> Process {
        self.machine(id).process.take().unwrap()
    }

    /// The end of the log, if the process has exited by itself.
    pub(super) fn has_exited(&self, id: usize) -> Option<String> {
        let process = self.all[&id].process.as_ref()?;
        (!process.runs()).then(|| self.end_of_log(id))
    }

    fn end_of_log(&self, id: usize) -> String {
        let log = fs::read_to_string(self.log(id)).unwrap_or_default();
        let lines = Vec::from_iter(log.lines());
        lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n")
    }

    fn log(&self, id: usize) -> PathBuf {
        self.path(&format!("n{id}.log"))
    }

    /// The links between the hosts of all ids so far, and of the next one.
    pub(super) fn links(&self) -> Links {
        let hosts = (1..=self.last_id + 1).map(|id| host_of(&self.log(id)));
        Links::among(&Vec::from_iter(hosts))
    }

    /// The host of the member whose configuration `command` names, or else the operator's.
    pub(super) fn host_for(&self, command: &Command) -> Host {
        let is_named = |id: &&usize| {
            command
                .get_args()
                .any(|word| *word == *format!("n{id}.toml"))
        };
        let id = self.all.keys().find(is_named);
        id.map_or(Host::TEST, |id| host_of(&self.log(*id)))
    }

    pub(super) fn delete_data(&self, script: &Script, id: usize) {
        self.shell(script, &format!("rm -rf data{id}"));
    }

    pub(super) fn shell(&self, script: &Script, line: &str) {
        script.step(line);
        let mut shell = Command::new("sh");
        let status = shell.args(["-c", line]).current_dir(&self.dir).status();
        assert!(status.unwrap().success(), "{line}");
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn read_file(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    /// Replaces a file in one step, because members may read it at any time.
    pub(super) fn replace_file(&self, name: &str, text: &str) {
        fs::write(self.path("new"), text).unwrap();
        fs::rename(self.path("new"), self.path(name)).unwrap();
    }

    pub(super) fn worker_token(&self) -> String {
        self.read_file("worker.token")
    }

    /// Writes access rules for the operator, and for workers with any of `worker_tokens`.
    pub(super) fn write_rules(&self, worker_tokens: &[&str]) {
        let hash = |token: &&str| {
            let line = format!("printf %s {token} | sha256sum");
            let output = Command::new("sh").args(["-c", &line]).output().unwrap();
            String::from_utf8_lossy(&output.stdout[..64]).into_owned()
        };
        let operator = hash(&OPERATOR_TOKEN);
        let workers = Vec::from_iter(worker_tokens.iter().map(hash));
        let rules = format!(
            "clients.operator = {{ token_sha256 = ['{operator}'], roles = ['admin'] }}\n\
             clients.worker = {{ token_sha256 = {workers:?}, write = ['saga/'] }}\n"
        );
        self.replace_file("access.toml", &rules);
    }

    fn issue_certificate(&self, id: usize) {
        let name = format!("n{id}");
        self.authority.issue(&name, &[&name]);
    }

    /// Takes the three steps of the manual for a change of the CA.
    pub(super) fn change_authority(&mut self, script: &Script) {
        script.note("a new CA issues all certificates");
        let old = self.read_file("ca.crt");
        self.authority = Authority::new(self.dir.path(), "ca");
        let new = self.read_file("ca.crt");
        self.replace_file("trusted.crt", &(old + &new));
        self.all.keys().for_each(|id| self.issue_certificate(*id));
        self.replace_file("trusted.crt", &new);
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        for id in self.all.keys().filter(|_| std::thread::panicking()) {
            eprintln!("---- member {id} ----\n{}", self.end_of_log(*id));
        }
    }
}
