//! The procedures that restore a backup. The clients wait during each, as the manual demands.

use super::workload::{Data, Ledger};
use super::{Members, PROTOCOLS, id};
use crate::deployment::{Check, Deployment};
use crate::world::Node;
use fastrand::Rng;
use rustix::process::Signal;

/// The omissions that a backup may have while faults are active. The ledger decides whether the file lacks too much.
pub(super) const WITHOUT: &str =
    "--without transactions --without absent-members --without ap-spaces";

/// A file that the preparation of a round has saved, or will save from a survivor.
pub(super) struct Saved {
    /// `backup` or `kv snapshot`.
    command: &'static str,
    file: String,
    contents: Ledger,
    /// The output of `save`.
    output: String,
    /// The member whose directory is left after the loss of a majority.
    survivor: Option<Node>,
}

impl Members {
    fn save(&self, command: &'static str) -> Saved {
        let file = format!("saved-{}", self.workload.fresh_number());
        let output = self.operate_until_done(None, &format!("{command} save {file} {WITHOUT}"));
        if command == "backup" && self.settings.ap_space && !self.world.lost().is_empty() {
            self.expect_words(&output, "not reached");
        }
        self.workload.release_lock();
        let contents = self.workload.saved();
        Saved {
            command,
            file,
            contents,
            output,
            survivor: None,
        }
    }

    /// Saves the cluster with `command`, and then changes its data as clients do by mistake.
    pub(super) fn save_and_spoil(&self, command: &'static str, rng: &mut Rng) {
        let saved = self.save(command);
        for data in self.settings.kinds() {
            let node = self.world.any_node(rng);
            if data.is_changeable() {
                self.workload.delete_oldest(data, node);
            }
            // Some AP spaces get only a deletion, which an export of the cluster does not show.
            if data < Data::Sagas && (!data.is_ap() || rng.u32(0..3) == 0) {
                self.workload.add_until_done(data, node);
            }
        }
        self.workload.confirm(false);
        self.expect_refusal(&format!("{command} restore {}", saved.file), "--replace");
        self.operator().saved = Some(saved);
    }

    fn take_saved(&self) -> Saved {
        let saved = self.operator().saved.take();
        saved.expect("the round was prepared")
    }

    pub(super) fn restore_in_place(&self, _rng: &mut Rng) {
        let saved = self.take_saved();
        let mut kinds = self.settings.kinds();
        let last = match saved.command {
            "backup" => Data::UserMachine,
            _ => Data::ExpiringKeys,
        };
        kinds.retain(|data| *data <= last);
        self.restore_file(&saved, " --replace", &kinds);
    }

    fn restore_file(&self, saved: &Saved, option: &str, kinds: &[Data]) {
        let (begun, Saved { command, file, .. }) = (self.world.now(), saved);
        let output = self.operate_until_done(None, &format!("{command} restore {file}{option}"));
        // A restore in place does not touch the stores.
        if self.settings.transactions && option.is_empty() {
            self.expect_words(&output, "stores for transactions");
        }
        self.workload.record_restore(&saved.contents, kinds, begun);
    }

    pub(super) fn save_and_erase(&self, _rng: &mut Rng) {
        let saved = self.save("backup");
        self.erase_all_but(None);
        self.operator().saved = Some(saved);
    }

    /// All members but one lose their disks.
    pub(super) fn lose_majority(&self, rng: &mut Rng) {
        let mut intact = self.world.nodes();
        intact.retain(|node| self.world.with(*node, |it| !it.is_hurt()));
        let survivor = rng.choice(intact).expect("one member at most is damaged");
        self.workload.give_up_registers();
        self.workload.write_every_kind(rng);
        self.workload.release_lock();
        self.world.wait_until_green();
        self.erase_all_but(Some(survivor));
        let mut contents = self.workload.saved();
        // `quorate` cannot read a program's own state machine from a directory.
        contents.forget(Data::UserMachine);
        let (name, number) = (self.world.name(survivor), self.workload.fresh_number());
        let file = format!("{name}/rescued-{number}");
        let (command, output, survivor) = ("backup", String::new(), Some(survivor));
        self.operator().saved = Some(Saved {
            command,
            file,
            contents,
            output,
            survivor,
        });
    }

    /// Stops all members. No fault damages them until the new cluster is founded.
    fn erase_all_but(&self, survivor: Option<Node>) {
        for node in self.world.others(survivor) {
            self.world.stop(node, Signal::KILL);
            self.erase(node);
        }
        if let Some(node) = survivor {
            self.world.stop(node, Signal::TERM);
            self.world.with(node, |it| it.is_rebuilt = true);
        }
    }

    pub(super) fn switch_protocol(&self, rng: &mut Rng) {
        let present = self.operator().consensus;
        let others = Vec::from_iter(PROTOCOLS.into_iter().filter(|it| *it != present));
        self.operator().consensus = others[rng.usize(0..others.len())];
        self.restore_into_new_cluster(rng);
    }

    pub(super) fn restore_into_new_cluster(&self, rng: &mut Rng) {
        let mut saved = self.take_saved();
        if let Some(node) = saved.survivor {
            let line = format!(
                "backup save {} --config n{}.toml {WITHOUT} --without group-100",
                saved.file,
                id(node)
            );
            saved.output = self.operate_until_done(Some(node), &line);
            if self.settings.application {
                self.expect_words(&saved.output, "a program has added");
            }
            self.erase(node);
        }
        self.found_again(rng);
        let restore = || self.restore_file(&saved, "", &self.settings.kinds());
        if let Some(saga) = self.workload.watch_sagas(&saved.contents, restore) {
            let finding = format!("{saga} has run on a half-restored cluster");
            self.world.fail(Check::Commands, &finding);
        }
    }

    /// Founds a new cluster on the same machines. Sometimes one member is left out, and is then restored.
    fn found_again(&self, rng: &mut Rng) {
        let absent = (rng.u32(0..4) == 0).then(|| self.world.any_node(rng));
        for node in self.world.others(absent) {
            self.configure(node, &[]);
            self.world.start(node);
        }
        self.workload.begin_new_cluster();
        let without = absent.map_or_else(String::new, |node| format!(" --without {}", id(node)));
        self.operate_until_done(None, &format!("cluster init --timeout 3{without}"));
        if let Some(node) = absent {
            self.operate_until_done(None, "cluster status --timeout 1");
            self.configure(node, &[]);
            self.repair(node);
            self.world.start(node);
        }
        self.world.wait_until_green();
        for node in self.world.nodes() {
            self.world.with(node, |it| it.is_rebuilt = false);
        }
    }
}
