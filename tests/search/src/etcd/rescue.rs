//! The procedure "After the loss of a majority" of `docs/etcd/operating.md`.

use super::Etcd;
use crate::deployment::Check;
use crate::world::Node;
use fastrand::Rng;
use rustix::process::Signal;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The value of `--bump-revision`, which exceeds the revisions of any run.
const BUMP: i64 = 1_000_000;

impl Etcd {
    /// Saves the store of one member, and founds a new cluster from that file.
    pub(super) fn rescue(&self, rng: &mut Rng) {
        let _pause = self.world.pause_clients();
        self.check_history();
        let nodes = self.world.nodes();
        // A snapshot of a damaged log may lack writes. The choice of a casualty keeps further damage from the survivor.
        let casualty = self.world.choose_casualty(self.any_node(rng));
        let survivor = self.other_than(casualty, rng);
        for &node in &nodes {
            let signal = [Signal::TERM, Signal::KILL][rng.usize(0..2)];
            self.world.stop(node, signal);
        }
        let (file, revision) = self.save(survivor);
        for &node in &nodes {
            self.restore(node, &file);
            self.configure(node, "new");
        }
        nodes.iter().for_each(|node| self.world.start(*node));
        self.world.wait_until_green();
        self.begin_new_history(survivor, revision, revision + BUMP);
    }

    fn offline(&self, node: Node, verb: &str, file: &Path) -> Command {
        let name = self.world.name(node);
        self.world
            .note(&format!("on {name}: quorate-etcd {verb} {file:?}"));
        let mut command = self.command();
        command.arg(verb).arg(file);
        command.arg("--data-dir").arg(self.world.data(node));
        command
    }

    /// Returns the file and the revision that the command has reported.
    fn save(&self, node: Node) -> (PathBuf, i64) {
        let mut attempts = 0;
        let (file, output) = self.world.wait_for("the store is saved", || {
            // The command does not overwrite the file of an interrupted attempt.
            attempts += 1;
            let name = format!("rescued-{attempts}.db");
            let file = self.world.data(node).with_file_name(name);
            let mut command = self.offline(node, "save", &file);
            // The survivor may be waiting for an image. The history then shows what is lost.
            command.arg("--allow-incomplete");
            Ok((file, self.world.run(Some(node), &mut command)?))
        });
        let rest = output.strip_prefix("saved revision ");
        match rest.and_then(|rest| rest.split(' ').next()?.parse().ok()) {
            Some(revision) => (file, revision),
            None => self.world.fail(
                Check::Commands,
                &format!("`save` reports no revision: {output}"),
            ),
        }
    }

    fn restore(&self, node: Node, file: &Path) {
        self.world.erase_data(node);
        self.world.wait_for("the snapshot is restored", || {
            let mut command = self.offline(node, "restore", file);
            command.args(["--bump-revision", &BUMP.to_string()]);
            let result = self.world.run(Some(node), &mut command);
            // An earlier attempt has lost power between its last write and its exit.
            if result.as_ref().is_err_and(|it| it.contains("not empty")) {
                self.world.erase_data(node);
            }
            result
        });
    }
}
