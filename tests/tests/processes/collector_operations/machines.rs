//! The machines of the operations test: their processes, configurations, names and links.
//!
//! Where the system allows it, each machine has a network namespace, and a file that is mounted over `/etc/hosts` as its DNS.

use std::fs;
use std::ops::{Index, IndexMut};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_tests::collector::Collector;
use quorate_tests::collector_cluster::SHORT_WINDOWS;
use quorate_tests::namespaces::Namespaces;
use quorate_tests::nemesis::Clock;
use quorate_tests::operations::Script;
use quorate_tests::process::free_addresses;
use rustix::process::Signal;

pub(super) const MACHINES: usize = 4;

/// Traces without a root stay open, and traces without the attribute `keep` are dropped.
const SECTIONS: &str = r#"
[assembly]
quiet = "300ms"
deadline = "1h"
[[sampling.policy]]
name = "marked"
type = "string_attribute"
key = "keep"
values = ["yes"]
"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The machine is not part of the cluster.
    Spare,
    /// The process should run, and must not exit.
    Up,
    /// The process has been stopped, or is about to exit.
    Down,
    Paused,
}

pub(super) struct Machine {
    pub(super) collector: Collector,
    pub(super) state: State,
    host: String,
    peer_port: String,
    /// Whether the present process has an outbox. The load reads this too.
    pub(super) is_ap: Arc<AtomicBool>,
    /// Further keys of the sections `[data]` and `[store]`, from the next start on.
    pub(super) data_keys: &'static str,
    pub(super) store_keys: &'static str,
    pub(super) clock: Option<Clock>,
    /// Whether the next start is without `--join`.
    pub(super) founds: bool,
    /// Whether the cluster may refuse the directory.
    pub(super) is_old_copy: bool,
    /// The manual admits that a node which was cut off may lack a warning for some seconds.
    pub(super) may_be_outdated: bool,
    /// The length of the log at the latest start.
    log_bytes: usize,
}

pub(super) struct Machines {
    all: Vec<Machine>,
    /// The OTLP backend to which all nodes forward their traces.
    pub(super) backend: Collector,
    is_backend_paused: bool,
    pub(super) copies: u8,
    /// The mode of the nodes that start from now on.
    pub(super) is_ap: bool,
    /// The command that runs its arguments with the test's own DNS; empty if that is not possible.
    with_names: Vec<String>,
    // After the processes, so that they have ended when it is removed.
    pub(super) network: Option<Namespaces>,
}

impl Index<usize> for Machines {
    type Output = Machine;

    fn index(&self, node: usize) -> &Machine {
        &self.all[node]
    }
}

impl IndexMut<usize> for Machines {
    fn index_mut(&mut self, node: usize) -> &mut Machine {
        &mut self.all[node]
    }
}

fn free_port() -> String {
    let [[address, _]] = free_addresses();
    address.rsplit(':').next().unwrap().to_owned()
}

fn command_with_names(dir: &Path) -> Vec<String> {
    fs::write(dir.join("hosts"), "").unwrap();
    fs::write(dir.join("nsswitch.conf"), "hosts: files\n").unwrap();
    let script = r#"for file in hosts nsswitch.conf; do mount --bind "$0/$file" /etc/$file; done; exec "$@""#;
    let dir = dir.to_str().unwrap();
    let words = [
        "unshare",
        "--map-root-user",
        "--mount",
        "sh",
        "-ec",
        script,
        dir,
    ];
    let tried = Command::new(words[0])
        .args(&words[1..])
        .arg("true")
        .output();
    if !tried.is_ok_and(|output| output.status.success()) {
        quorate_skip::skip(
            "names that resolve late (nodes use IP addresses instead)",
            "no mount namespace can be created",
        );
        return Vec::new();
    }
    words.map(str::to_owned).into()
}

impl Machines {
    pub(super) fn new(copies: u8, is_ap: bool) -> Self {
        let network = Namespaces::create_many(MACHINES as u32, "broken and slow links");
        let host = |id| {
            network
                .as_ref()
                .map_or("127.0.0.1".to_owned(), |it| it.host(id))
        };
        let addresses = |id| [(); 3].map(|()| format!("{}:{}", host(id), free_port()));
        let machine = |id| Machine {
            collector: Collector::create_at(addresses(id), ""),
            state: State::Spare,
            host: host(id),
            peer_port: free_port(),
            is_ap: Arc::default(),
            data_keys: "",
            store_keys: "",
            clock: None,
            founds: false,
            is_old_copy: false,
            may_be_outdated: false,
            log_bytes: 0,
        };
        let mut backend = Collector::create_at(addresses(254), SHORT_WINDOWS);
        backend.launch();
        let machines = Machines {
            all: (1..=MACHINES as u32).map(machine).collect(),
            with_names: command_with_names(backend.dir()),
            backend,
            is_backend_paused: false,
            copies,
            is_ap,
            network,
        };
        machines.resolve_names(true);
        machines
    }

    pub(super) fn with_state(&self, state: State) -> Vec<usize> {
        Vec::from_iter((0..MACHINES).filter(|node| self[*node].state == state))
    }

    pub(super) fn members(&self) -> Vec<usize> {
        Vec::from_iter((0..MACHINES).filter(|node| self[*node].state != State::Spare))
    }

    /// Makes the names of all machines known or unknown.
    pub(super) fn resolve_names(&self, are_known: bool) {
        let known = (0..MACHINES).filter(|_| are_known);
        let lines = known.map(|node| format!("{} node{node}\n", self[node].host));
        fs::write(
            self.backend.dir().join("hosts"),
            Vec::from_iter(lines).concat(),
        )
        .unwrap();
    }

    /// Gives every machine a new peer address, from its next start on.
    pub(super) fn renew_addresses(&mut self) {
        for machine in &mut self.all {
            machine.peer_port = free_port();
        }
    }

    /// Starts a node. All nodes have the same seeds.
    pub(super) fn start(&mut self, script: &Script, node: usize) {
        let seed = |other: usize| match self.with_names.is_empty() {
            true => format!("{}:{}", self[other].host, self[other].peer_port),
            false => format!("node{other}:{}", self[other].peer_port),
        };
        let own = &self[node];
        let join = Vec::from_iter((0..MACHINES).filter(|_| !own.founds).map(seed));
        let peer = format!("{}:{}", own.host, own.peer_port);
        let (copies, mode) = (self.copies, if self.is_ap { "ap" } else { "cp" });
        let Collector {
            grpc, http, query, ..
        } = &own.collector;
        let config = format!(
            "[data]\ndir = {:?}\n{}\n[store]\n{}\n[listen]\ngrpc = {grpc:?}\nhttp = {http:?}\nquery = {query:?}\n{SECTIONS}\
             [forward]\nendpoint = \"http://{}\"\n\
             [cluster]\npeer = {peer:?}\njoin = {join:?}\ncopies = {copies}\nmode = {mode:?}\n",
            own.collector.data(),
            own.data_keys,
            own.store_keys,
            self.backend.grpc,
        );
        let path = own.collector.dir().join("collector.toml");
        fs::write(&path, config).unwrap();
        script.step(&format!(
            "quorate collector --config {} --peer {peer} --mode {mode} & node{node}=$!",
            path.display()
        ));

        let mut outer = Vec::new();
        if let Some(network) = &self.network {
            outer.extend(
                ["ip", "netns", "exec", &network.space(node as u32 + 1)].map(str::to_owned),
            );
        }
        outer.extend(self.with_names.iter().cloned());
        outer.push("env".to_owned());
        let variables = own.clock.iter().flat_map(|clock| clock.variables(false));
        outer.extend(variables.map(|(name, value)| format!("{name}={value}")));
        let own = &mut self.all[node];
        own.collector.kill();
        own.is_ap.store(self.is_ap, Ordering::SeqCst);
        own.log_bytes = own.collector.log_text().map_or(0, |log| log.len());
        own.state = State::Up;
        own.collector
            .launch_under(&Vec::from_iter(outer.iter().map(String::as_str)));
    }

    pub(super) fn kill(&mut self, script: &Script, node: usize) {
        if self[node].collector.runs() {
            script.step(&format!("kill -9 $node{node}"));
        }
        self[node].collector.kill();
        self[node].state = State::Down;
    }

    /// Sends a signal, whose name is for the transcript.
    pub(super) fn signal(&mut self, script: &Script, node: usize, name: &str) {
        let (signal, state) = match name {
            "TERM" => (Signal::TERM, State::Down),
            "STOP" => (Signal::STOP, State::Paused),
            "CONT" => (Signal::CONT, State::Up),
            _ => panic!("the test sends no signal {name}"),
        };
        script.step(&format!("kill -{name} $node{node}"));
        self[node].collector.signal(signal);
        self[node].state = state;
    }

    pub(super) fn pause_backend(&mut self, script: &Script, is_paused: bool) {
        if std::mem::replace(&mut self.is_backend_paused, is_paused) != is_paused {
            let (name, signal) = match is_paused {
                true => ("STOP", Signal::STOP),
                false => ("CONT", Signal::CONT),
            };
            script.step(&format!("kill -{name} $backend"));
            self.backend.signal(signal);
        }
    }

    /// The last lines that the node's latest process has logged.
    pub(super) fn last_words(&self, node: usize) -> String {
        let log = self[node].collector.log_text().unwrap();
        let lines = Vec::from_iter(log[self[node].log_bytes..].lines());
        lines[lines.len().saturating_sub(4)..].join("\n")
    }

    pub(super) fn data(&self, node: usize) -> PathBuf {
        self[node].collector.data()
    }

    pub(super) fn delete_data(&mut self, script: &Script, node: usize) {
        shell(script, "rm -rf", &[&self.data(node)]);
        self[node].is_old_copy = false;
    }
}

/// Runs a command on files.
pub(super) fn shell(script: &Script, command: &str, paths: &[&Path]) {
    let mut words = Vec::from_iter(command.split(' '));
    words.extend(paths.iter().map(|path| path.to_str().unwrap()));
    script.step(&words.join(" "));
    let status = Command::new(words[0]).args(&words[1..]).status();
    assert!(status.unwrap().success());
}
