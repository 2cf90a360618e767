//! The machines of the operations test: their processes, configurations and names.

use std::fs;
use std::ops::{Index, IndexMut};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_lockstep::{is_simulated, set_names};
use quorate_tests::Host;
use quorate_tests::collector::Collector;
use quorate_tests::collector_cluster::SHORT_WINDOWS;
use quorate_tests::links::Links;
use quorate_tests::operations::Script;
use quorate_tests::process::{flush_disks, free_addresses};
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
    peer_port: String,
    /// Whether the present process has an outbox. The load reads this too.
    pub(super) is_ap: Arc<AtomicBool>,
    /// Further keys of the sections `[data]` and `[store]`, from the next start on.
    pub(super) data_keys: &'static str,
    pub(super) store_keys: &'static str,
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

/// The address of a machine. Only a simulation has addresses other than the loopback one.
fn ip_address(node: usize) -> String {
    match is_simulated() {
        true => format!("10.0.0.{}", node + 1),
        false => "127.0.0.1".to_owned(),
    }
}

/// Makes the names of all machines of a simulation known or unknown.
pub(super) fn resolve_names(are_known: bool) {
    let known = (0..MACHINES).filter(|_| are_known);
    let lines = known.map(|node| format!("{} node{node}\n", ip_address(node)));
    set_names(&String::from_iter(lines));
}

impl Machines {
    pub(super) fn new(copies: u8, is_ap: bool) -> Self {
        if is_simulated() {
            resolve_names(true);
        }
        let addresses = |node| [(); 3].map(|()| format!("{}:{}", ip_address(node), free_port()));
        let machine = |node| Machine {
            collector: Collector::create_at(addresses(node), ""),
            state: State::Spare,
            peer_port: free_port(),
            is_ap: Arc::default(),
            data_keys: "",
            store_keys: "",
            founds: false,
            is_old_copy: false,
            may_be_outdated: false,
            log_bytes: 0,
        };
        let mut backend = Collector::create_at(addresses(MACHINES), SHORT_WINDOWS);
        backend.launch();
        Machines {
            all: (0..MACHINES).map(machine).collect(),
            backend,
            is_backend_paused: false,
            copies,
            is_ap,
        }
    }

    pub(super) fn with_state(&self, state: State) -> Vec<usize> {
        Vec::from_iter((0..MACHINES).filter(|node| self[*node].state == state))
    }

    pub(super) fn members(&self) -> Vec<usize> {
        Vec::from_iter((0..MACHINES).filter(|node| self[*node].state != State::Spare))
    }

    /// The links between a node and all others.
    pub(super) fn links(&self, node: usize) -> Links {
        let others = (0..MACHINES).filter(|other| *other != node);
        let others = Vec::from_iter(others.map(|other| self[other].collector.host()));
        Links::between(&[self[node].collector.host()], &others)
    }

    /// The host of the first data directory that `command` names, or else the operator's.
    pub(super) fn host_for(&self, command: &Command) -> Host {
        let owner = |word| (0..MACHINES).find(|node| self.data(*node) == word);
        let node = command.get_args().find_map(owner);
        node.map_or(Host::TEST, |node| self[node].collector.host())
    }

    /// Gives every machine a new peer address, from its next start on.
    pub(super) fn renew_addresses(&mut self) {
        for machine in &mut self.all {
            machine.peer_port = free_port();
        }
    }

    /// Starts a node. All nodes have the same seeds.
    pub(super) fn start(&mut self, script: &Script, node: usize) {
        let seed = |other: usize| match is_simulated() {
            false => format!("{}:{}", ip_address(other), self[other].peer_port),
            true => format!("node{other}:{}", self[other].peer_port),
        };
        let own = &self[node];
        let join = Vec::from_iter((0..MACHINES).filter(|_| !own.founds).map(seed));
        let peer = format!("{}:{}", ip_address(node), own.peer_port);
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

        let own = &mut self.all[node];
        own.collector.kill();
        own.is_ap.store(self.is_ap, Ordering::SeqCst);
        own.log_bytes = own.collector.log_text().map_or(0, |log| log.len());
        own.state = State::Up;
        own.collector.launch();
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

/// Runs a command on files, which may move them to another host.
pub(super) fn shell(script: &Script, command: &str, paths: &[&Path]) {
    let mut words = Vec::from_iter(command.split(' '));
    words.extend(paths.iter().map(|path| path.to_str().unwrap()));
    script.step(&words.join(" "));
    flush_disks();
    let status = Command::new(words[0]).args(&words[1..]).status();
    assert!(status.unwrap().success());
}
