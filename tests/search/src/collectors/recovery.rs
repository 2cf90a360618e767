//! The procedure "A lost majority" of `docs/collector/recovery.md`.

use super::Collectors;
use crate::world::Node;
use fastrand::Rng;
use quorate_lockstep::Host;
use quorate_tests::programs;
use rustix::process::Signal;

impl Collectors {
    /// Stops all nodes, and makes a new cluster from the directories of some. In most cases, these have a copy of every trace.
    pub(super) fn recover_survivors(&self, nodes: &[Node], rng: &mut Rng) {
        for &node in nodes {
            self.world.stop(node, Signal::KILL);
        }
        let _pause = self.world.pause_clients();
        let mut nodes = nodes.to_vec();
        // The command refuses a damaged directory as its target.
        nodes.sort_by_key(|node| self.world.with(*node, |it| it.is_hurt()));
        self.settings.lock().founder = Some(nodes[0]);
        let copies = usize::from(self.settings.lock().copies);
        let lost = match rng.u32(0..4) {
            0 => nodes.len() - 1,
            _ => copies - 1,
        };
        let (survivors, lost) = nodes.split_at(nodes.len() - lost);
        for &node in lost {
            self.traces.lock().lose_directory(node);
        }
        let may_have_lost = self.may_have_lost();
        let is_whole = |node| !self.traces.lock().casualties.contains(node);
        if may_have_lost && !survivors.iter().all(is_whole) {
            self.give_up_traces();
        }
        self.traces.lock().merge_directories();

        let output = self.merge_into(nodes[0], &survivors[1..]);
        if may_have_lost {
            match incomplete_slots(&output) {
                Some(slots) => self.traces.lock().keep_sealed_outside(&slots),
                None => self.give_up_traces(),
            }
        }
        for &node in &nodes[1..] {
            self.world.erase_data(node);
        }
        for &node in &nodes {
            self.configure(node);
            self.world.start(node);
        }
        self.world.wait_until_green();
        let search = || self.search_confirmed(nodes[0]);
        self.world.wait_for("a search is complete", search);
    }

    /// Copies the directories of `others` to the host of `first`, runs `quorate collector recover` there, and returns its output.
    fn merge_into(&self, first: Node, others: &[Node]) -> String {
        let data = self.world.data(first);
        let mut command = programs::command(self.world.program("quorate"));
        command.args(["collector", "recover", "--data"]).arg(&data);
        for &other in others {
            let copy = data.with_file_name(format!("copy-{}", self.world.name(other)));
            Host::TEST.copy_files(&self.world.data(other), &copy, false);
            command.arg("--add").arg(copy);
        }
        let output = self.world.wait_for("the survivors are recovered", || {
            self.world.note(&format!("{command:?}"));
            self.world.operate(Some(first), &mut command)
        });
        self.world.note(&output.trim().replace('\n', "; "));
        output
    }
}

/// The slots in which the command says that traces may be missing; `None` if it does not know them.
fn incomplete_slots(output: &str) -> Option<Vec<u8>> {
    if output.contains("had all 256 slots") {
        return Some(Vec::new());
    }
    let numbers = output.split_once("of 256 slots: ")?.1.lines().next()?;
    numbers.split(' ').map(|it| it.parse().ok()).collect()
}
