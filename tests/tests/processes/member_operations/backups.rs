//! The procedures that save a backup and restore it.

use quorate_tests::operations::{Deployment, Operator, Reading};

use super::coverage::Outcome;
use super::data::{self, Data};
use super::{Circumstance, Members};

/// The data that no backup has, and the words with which the commands must say so.
const LEFT_OUT: [(Data, &str); 3] = [
    (Data::ExpiringKeys, "time to live"),
    (Data::Locks, "locks"),
    (Data::Transactions, "stores for transactions"),
];

impl Members {
    /// Saves the running cluster with `command`, which is `backup` or `kv snapshot`.
    fn save(&mut self, command: &str) -> String {
        self.machines.shell(&self.script, "rm -f saved");
        let output = self.operate(&format!("{command} save saved"));
        if command == "backup" && self.absent.is_some() && !output.contains("not reached") {
            self.untrue(&format!("a member is absent, and it says {output:?}"));
        }
        output
    }

    /// Records the losses that the commands must admit. A restore in place does not touch the stores for transactions.
    fn admit_losses(&mut self, outputs: [&str; 2], is_in_place: bool) {
        for (data, words) in LEFT_OUT {
            if data != Data::Transactions || !is_in_place {
                for output in outputs {
                    self.expect_admission(output, data, words);
                }
                self.records.of(data).clear();
            }
        }
    }

    /// Starts the clients after a restore, and requires that the members in `ids` have its result at once.
    fn check_restored(&mut self, output: &str, ids: &[usize]) {
        self.records.is_changing = false;
        for id in ids {
            self.wait_for(|this| match this.read(*id) {
                Reading::Complete => Ok(()),
                Reading::Partial(lack) => Err(lack),
                Reading::Wrong(finding) => this.untrue(&format!("{finding}, after {output:?}")),
            });
        }
    }

    /// Undoes the mistakes of clients with `command`, which is `backup` or `kv snapshot`.
    pub(super) fn restore_in_place(&mut self, command: &str) {
        // The manual promises all of this without an absent member. Its return would let the others purge their deletions.
        self.is_circumstance_held = true;
        let saved = self.save(command);
        let mut restored = vec![Data::Keys, Data::CpSpace];
        if command == "backup" {
            restored.extend(data::AP);
            restored.push(Data::UserMachine);
        }
        let before = self.records.expected.clone();

        // Two AP spaces get only a deletion, which an export of the cluster does not show.
        for data in [Data::Keys, Data::CpSpace].into_iter().chain(data::AP) {
            self.change(data, |this, id| this.delete_oldest(data, id));
        }
        let space = self.script.pick(&data::AP);
        for data in [Data::Keys, space, Data::Registers, Data::Messages] {
            self.write(data);
        }
        self.write(Data::UserMachine);

        self.records.is_changing = true;
        self.release_lock();
        self.expect_refusal(&format!("{command} restore saved"), "--replace");
        let (running, absent) = (self.running(), Vec::from_iter(self.absent));
        let output = self.operate(&format!("{command} restore saved --replace"));
        self.admit_losses([&saved, &output], true);
        for data in restored {
            *self.records.of(data) = before.get(&data).cloned().unwrap_or_default();
            self.records.may_lag(&absent, data);
            self.coverage.record(data, Outcome::Restored);
        }
        self.check_restored(&output, &running);
        self.is_circumstance_held = false;
    }

    pub(super) fn move_to_new_cluster(&mut self, consensus: &'static str) {
        let saved = self.save("backup");
        self.records.is_changing = true;
        self.release_lock();
        self.seed_new_cluster(&saved, consensus);
    }

    /// All members but `survivor` lose their disks.
    pub(super) fn recover_from(&mut self, survivor: usize) {
        let consensus = self.machines.consensus;
        self.records.is_changing = true;
        self.release_lock();
        self.forget_pause();
        for id in self.running() {
            if id != survivor {
                self.lose_disk(id);
            }
        }
        self.stop(survivor);
        let line = format!("backup save saved --config n{survivor}.toml");
        let saved = self.operate(&line);
        // `quorate` cannot read a user's state machine from a directory.
        self.expect_admission(&saved, Data::UserMachine, "a program has added");
        self.records.of(Data::UserMachine).clear();
        self.seed_new_cluster(&saved, consensus);
    }

    /// A paused member does not outlive its cluster. It is down from now on.
    fn forget_pause(&mut self) {
        if let Some(id) = self.absent {
            self.kill(id);
            self.circumstance = Circumstance::MemberIsDown;
        }
    }

    /// Founds a new cluster on the same machines, without an absent member, and restores the file whose `save` said `saved`.
    fn seed_new_cluster(&mut self, saved: &str, consensus: &'static str) {
        self.forget_pause();
        let members = self.machines.members();
        members.iter().for_each(|id| self.lose_disk(*id));
        self.records.without_store.clear();
        self.records.named_as_lost.clear();
        self.records.are_transactions_stopped = false;
        self.machines.consensus = consensus;
        self.start_new_cluster();

        let (running, absent) = (self.running(), Vec::from_iter(self.absent));
        let registers = self.registers_at(self.machines.endpoints());
        self.participant.watch_restore(registers);
        let output = self.operate("backup restore saved");
        if let Some(saga) = self.participant.end_watch() {
            self.untrue(&format!("saga {saga} has run on a half-restored cluster"));
        }
        for data in data::ALL {
            self.records.may_lag(&absent, data);
        }
        for data in self.records.kinds() {
            self.coverage.record(data, Outcome::Restored);
        }
        self.records.may_lag(&members, Data::Messages);
        self.admit_losses([saved, &output], false);
        self.check_restored(&output, &running);
    }
}
