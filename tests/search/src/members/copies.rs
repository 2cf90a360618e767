//! Copies of the members' volumes that run on other hosts, beside the cluster. No fault hits these hosts.

use super::{CLIENT_PORT, Members, PEER_PORT, id};
use crate::world::Node;
use fastrand::Rng;
use quorate_lockstep::Host;
use std::fs::{self, File};
use std::process::{Child, Stdio};
use std::thread::sleep;
use std::time::Duration;

/// The time for which all copies run. It outlasts an election and the next raise of their starts.
const RUN_TIME: Duration = Duration::from_secs(7);

/// The longest pause between the starts of two copies.
const START_PAUSE_MAX: Duration = Duration::from_secs(2);

impl Members {
    /// Follows "Rehearsing a recovery" with the copies of some members. One address in four is left that of the original.
    ///
    /// The copies promise nothing. The usual checks find an original that exits or that loses a write.
    pub(super) fn rehearse_recovery(&self, rng: &mut Rng) {
        let world = self.world;
        let folder = format!("rehearsal-{}", world.now().as_millis());
        fs::create_dir(world.directory().join(&folder)).expect("the test's host has no faults");
        let mut nodes = world.nodes();
        rng.shuffle(&mut nodes);
        nodes.truncate(rng.usize(1..=nodes.len() + 2));
        nodes.retain(|node| self.copy_member(*node, &folder, rng));
        let mut copies = Vec::new();
        for node in nodes {
            copies.push(self.start_copy(node, &folder));
            sleep(START_PAUSE_MAX.mul_f64(rng.f64()));
        }
        sleep(RUN_TIME);
        world.note("the operator kills the copies");
        for mut copy in copies {
            copy.kill().expect("a child can be killed");
            copy.wait().expect("a child can be waited for");
        }
    }

    /// Writes the copy's directory and its configuration. Returns false if the member has no directory to copy.
    fn copy_member(&self, node: Node, folder: &str, rng: &mut Rng) -> bool {
        let world = self.world;
        let (data, own) = (world.data(node), id(node));
        let copy = world.directory().join(format!("{folder}/n{own}"));
        // A damaged directory may be erased at any moment.
        if world.is_damaged(node) || !data.exists() {
            return false;
        }
        Host::TEST.copy_files(&data, &copy, false);
        let config = fs::read_to_string(world.directory().join(format!("n{own}.toml")));
        let config = config.expect("the test's host has no faults");
        // The copies must not run the original's sagas.
        let lines = config.lines().filter(|line| !line.starts_with("sagas."));
        let mut config = Vec::from_iter(lines).join("\n");
        config = config.replace(&format!("{data:?}"), &format!("{copy:?}"));
        for member in world.nodes() {
            if member == node || rng.u32(0..4) > 0 {
                for address in [PEER_PORT, CLIENT_PORT].map(|it| world.address(member, it)) {
                    config = config.replace(&address, &address.replace("10.0.0.", "10.0.1."));
                }
            }
        }
        let written = fs::write(copy.with_extension("toml"), config)
            .and_then(|()| fs::write(copy.join("accept-older-copy"), "rehearsal\n"));
        written.expect("the test's host has no faults");
        true
    }

    fn start_copy(&self, node: Node, folder: &str) -> Child {
        let name = format!("{folder}/n{}", id(node));
        self.world
            .note(&format!("the operator starts the copy {name}"));
        let log = File::create(self.world.directory().join(format!("{name}.log")));
        let mut command = self.command(&format!("node --config {name}.toml"));
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command.stderr(log.expect("the test's host has no faults"));
        let child = Host::named(&name).run(|| command.spawn());
        child.expect("the program can be run")
    }
}
