//! Runs on the real kernel, which check the simulation's assumptions about TCP and disks, and measure memory.
//!
//! A run has its own namespaces for networks, mounts and processes. So it has the addresses of a simulated run, and leaves
//! nothing behind. Each node is in a further network namespace.

use crate::collectors;
use crate::deployment::Check;
use crate::faults::Kind;
use crate::world::{Machine, Node, World};
use parking_lot::Mutex;
use quorate_lockstep::{Report, Simulation};
use quorate_tests::faketime::Clock;
use quorate_tests::namespaces::Namespaces;
use quorate_tests::process::memory_mib;
use std::collections::BTreeMap;
use std::env;
use std::process::Command;
use tempfile::TempDir;

/// The kinds of faults that need no simulation.
pub(crate) const KINDS: [Kind; 9] = [
    Kind::Kill,
    Kind::Pause,
    Kind::Terminate,
    Kind::KilledCommand,
    Kind::TruncatedLog,
    Kind::Cut,
    Kind::Rate,
    Kind::SlowDisk,
    Kind::ClockJump,
];

/// The memory of a node, however long the run lasts.
const MEMORY_MIB_MAX: u64 = 400;

/// This variable is set inside a run's namespaces.
const INSIDE: &str = "QUORATE_SEARCH_HAS_NAMESPACES";

/// `ip` and libfaketime keep files in these folders.
const PRIVATE_FOLDERS: &str = r#"for folder in /run/netns /dev/shm; do
    mkdir -p $folder && mount -t tmpfs tmpfs $folder || exit
done
mkdir -p "$TMPDIR" && ip link set lo up && exec "$0" "$@""#;

pub(crate) fn is_inside() -> bool {
    env::var_os(INSIDE).is_some()
}

/// Runs the program of `simulation` in new namespaces instead.
pub(crate) fn run(simulation: &Simulation, deployment: &str) -> Report {
    let directory = TempDir::with_prefix("quorate-search-").expect("a temporary directory");
    if deployment == "collectors" {
        collectors::install_sdk(directory.path());
    }
    // The run ends with this process, however that ends.
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig=KILL", "unshare"]);
    command.args(["--net", "--pid", "--mount-proc", "--kill-child"]);
    command.args(["sh", "-c", PRIVATE_FOLDERS]);
    command.arg(&simulation.program).args(&simulation.arguments);
    command.envs(simulation.variables.iter().cloned());
    command.env("TMPDIR", directory.path()).env(INSIDE, "1");
    let output = command.output().expect("util-linux is installed");
    let mut report = Report::default();
    report.output = String::from_utf8_lossy(&output.stderr).into_owned();
    report.failure = (!output.status.success()).then(|| output.status.to_string());
    report
}

/// The network and the wall clocks of the nodes.
pub(crate) struct Site {
    pub(crate) network: Namespaces,
    pub(crate) clocks: Mutex<BTreeMap<Node, Clock>>,
}

impl Site {
    pub(crate) fn create() -> Site {
        Site {
            network: Namespaces::create_private(),
            clocks: Mutex::default(),
        }
    }

    pub(crate) fn add(&self, world: &World, node: Node) {
        self.network.add(node as u32 + 1);
        let clock = Clock::new(&world.directory().join(format!("clock{node}")));
        self.clocks.lock().extend(clock.map(|it| (node, it)));
    }

    /// Returns `command` in the node's namespace, and with its clock.
    pub(crate) fn place(&self, node: Node, command: &Command) -> Command {
        let mut placed = self.network.command(node as u32 + 1, command);
        placed.envs(
            self.clocks
                .lock()
                .get(&node)
                .into_iter()
                .flat_map(Clock::variables),
        );
        placed
    }
}

pub(crate) fn check_memory(world: &World) {
    for node in world.nodes() {
        let pid = world.with(node, |it| Machine::pid(it));
        let mib = pid
            .and_then(memory_mib)
            .expect("the nodes run after a round");
        let finding = format!("{} uses {mib} MiB", world.name(node));
        world.note(&finding);
        if mib >= MEMORY_MIB_MAX {
            world.fail(Check::Memory, &finding);
        }
    }
}
