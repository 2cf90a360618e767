//! The procedures of `docs/operations`, step by step. Those with a backup are in [`super::backups`].

use quorate::majority;
use quorate_kv::Level;
use quorate_kv::client::is_denied;
use quorate_tests::operations::{Check, Deployment, Operator};
use rustix::process::Signal;

use super::coverage::Outcome;
use super::data::{self, Data};
use super::{Circumstance, Members, PROTOCOLS};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Procedure {
    /// A member is killed and started again.
    Restart,
    /// All members are killed at once.
    RestartAll,
    RollingRestart,
    HandOver,
    AddMember,
    RemoveMember,
    ReplaceMember,
    /// A member is removed, and added again with its directory.
    RejoinMember,
    /// All members lose their disks and are restored, one after the other.
    RenewDisks,
    /// A member is restored on a machine with other addresses.
    MoveMember,
    /// A member runs on an old copy of its directory until the status names it, and is then restored.
    RepairCopy,
    RestoreInPlace,
    /// A snapshot of `quorate kv snapshot` is restored into the running cluster.
    RestoreSnapshot,
    RestoreIntoNewCluster,
    SwitchProtocol,
    RecoverLostMajority,
    ReplaceToken,
    ChangeCa,
}

pub(super) const ALL: [Procedure; 18] = [
    Procedure::Restart,
    Procedure::RestartAll,
    Procedure::RollingRestart,
    Procedure::HandOver,
    Procedure::AddMember,
    Procedure::RemoveMember,
    Procedure::ReplaceMember,
    Procedure::RejoinMember,
    Procedure::RenewDisks,
    Procedure::MoveMember,
    Procedure::RepairCopy,
    Procedure::RestoreInPlace,
    Procedure::RestoreSnapshot,
    Procedure::RestoreIntoNewCluster,
    Procedure::SwitchProtocol,
    Procedure::RecoverLostMajority,
    Procedure::ReplaceToken,
    Procedure::ChangeCa,
];

impl Procedure {
    /// The subcommand of `quorate` that changes the cluster.
    pub(super) fn subcommand(self) -> Option<&'static str> {
        Some(match self {
            Procedure::HandOver => "cluster hand-over",
            Procedure::AddMember => "member add",
            Procedure::RemoveMember => "member remove",
            Procedure::ReplaceMember => "member replace",
            Procedure::RenewDisks => "member restore",
            Procedure::RestoreInPlace => "backup restore",
            Procedure::RestoreSnapshot => "kv snapshot restore",
            _ => return None,
        })
    }

    /// A command that protocols other than Raft must refuse, if the procedure needs Raft.
    fn needs_raft(self) -> Option<&'static str> {
        Some(match self {
            Procedure::HandOver => "cluster hand-over",
            Procedure::AddMember => "member add 4",
            Procedure::RemoveMember | Procedure::RejoinMember => "member remove 1 --force",
            Procedure::ReplaceMember => "member replace 1 4 --force",
            _ => return None,
        })
    }
}

impl Members {
    pub(super) fn follow_manual(&mut self, procedure: Procedure) {
        let consensus = self.machines.consensus;
        if let Some(line) = procedure.needs_raft().filter(|_| consensus != "raft") {
            self.expect_refusal(line, &format!("{consensus} does not support"));
            return self.coverage.record_unsupported();
        }
        let (running, size) = (self.running(), self.machines.members().len());
        let one = self.script.pick(&running);
        // If a member is absent, it is in half of the cases the one whose machine is gone.
        let gone = self.script.pick(&[self.absent.unwrap_or(one), one]);
        match procedure {
            Procedure::Restart => self.restart(&[one]),
            Procedure::RestartAll => self.restart(&running),
            Procedure::RollingRestart => self.restart_in_turn(),
            Procedure::HandOver => self.hand_over(one),
            Procedure::AddMember => {
                self.lead_with_transactions();
                self.add_member();
            }
            Procedure::RemoveMember => {
                if size == 3 {
                    self.add_member();
                }
                let old = self.next_to_leave(gone);
                self.take_out(old, None);
                self.machines.discard(&self.script, old);
            }
            Procedure::ReplaceMember => {
                let new = self.machines.add();
                self.start_joining(new);
                let old = self.next_to_leave(gone);
                self.take_out(old, Some(new));
                self.machines.discard(&self.script, old);
            }
            Procedure::RejoinMember => self.rejoin(one),
            Procedure::RenewDisks => self.renew_disks(one),
            Procedure::MoveMember => self.move_member(gone),
            Procedure::RepairCopy => self.repair_copy(one),
            Procedure::RestoreInPlace => self.restore_in_place("backup"),
            Procedure::RestoreSnapshot => self.restore_in_place("kv snapshot"),
            Procedure::RestoreIntoNewCluster => self.move_to_new_cluster(consensus),
            Procedure::SwitchProtocol => {
                let position = PROTOCOLS.iter().position(|it| *it == consensus).unwrap();
                self.move_to_new_cluster(PROTOCOLS[(position + 1) % PROTOCOLS.len()]);
            }
            Procedure::RecoverLostMajority => self.recover_from(one),
            Procedure::ReplaceToken => self.replace_token(),
            Procedure::ChangeCa => {
                self.machines.change_authority(&self.script);
                // Only new connections use the new certificates.
                self.restart(&[one]);
            }
        }
    }

    fn restart(&mut self, ids: &[usize]) {
        ids.iter().for_each(|id| self.kill(*id));
        ids.iter().for_each(|id| self.start(*id));
        self.wait_until_it_works();
    }

    /// Stops a member with SIGTERM.
    pub(super) fn stop(&mut self, id: usize) {
        self.script.step(&format!("kill $member{id}"));
        self.expect_exit(id, Some(Signal::TERM));
    }

    fn expect_exit(&mut self, id: usize, signal: Option<Signal>) {
        let process = self.machines.take_process(id);
        signal.inspect(|signal| process.signal(*signal));
        self.records.has_stopped(id);
        self.wait_for(|_| {
            (!process.runs())
                .then_some(())
                .ok_or(format!("member {id} runs"))
        });
        let ended = self.runtime.block_on(process.ended());
        assert_eq!(ended.code, Some(0), "the exit status of member {id}");
    }

    fn restart_in_turn(&mut self) {
        for id in self.running() {
            self.stop(id);
            self.start(id);
            self.wait_until_it_works();
        }
    }

    fn hand_over(&mut self, to: usize) {
        let output = self.operate(&format!("cluster hand-over --to {to}"));
        let summary = self.wait_for(|this| this.summary());
        if summary["leader"] != to {
            self.untrue(&format!("after {output:?}, the status is {summary}"));
        }
    }

    /// If stores for transactions are lost, hands over to a member that has one. Only such a leader waits for transactions.
    fn lead_with_transactions(&mut self) {
        let (lost, mut ids) = (&self.records.named_as_lost, self.running());
        ids.retain(|id| !lost.is_empty() && !lost.contains(id));
        ids.first().inspect(|id| self.hand_over(**id));
    }

    fn start_joining(&mut self, id: usize) {
        self.machines.set_aside(id, true);
        self.machines.start(&self.script, id, "--join");
    }

    fn add_member(&mut self) {
        let new = self.machines.add();
        self.join(new);
    }

    fn join(&mut self, id: usize) {
        self.start_joining(id);
        let size = self.machines.members().len();
        self.change_members(&format!("member add {id}"), size, Some(id));
    }

    /// The manual has a member that has lost its store for transactions leave before any other that runs.
    fn next_to_leave(&self, drawn: usize) -> usize {
        let lost = self.records.named_as_lost.first();
        *lost
            .filter(|_| self.absent != Some(drawn))
            .unwrap_or(&drawn)
    }

    fn rejoin(&mut self, drawn: usize) {
        let id = self.next_to_leave(drawn);
        if self.absent == Some(id) {
            self.end();
            self.wait_until_green();
        }
        // The directory still has the store that `--force` has given up.
        if self.take_out(id, None) {
            self.lose_disk(id);
        }
        self.join(id);
    }

    /// Runs a change of the members, and checks its result at once. `size` is the number of members before it.
    fn change_members(&mut self, line: &str, size: usize, new: Option<usize>) {
        let mut carriers = self.machines.members();
        carriers.retain(|id| !self.records.without_store.contains(id));
        let has_lost_stores = self.machines.members() != carriers;
        self.records.are_transactions_stopped |= has_lost_stores && carriers.len() < majority(size);
        let output = self.operate(line);
        if let Some(id) = new {
            self.machines.set_aside(id, false);
            self.records.without_store.remove(&id);
            let _ = self.ask(id);
        }
        let summary = self.wait_for(|this| this.summary());
        if summary["members"] != self.machines.members().len() {
            self.untrue(&format!("after {output:?}, the status is {summary}"));
        }
    }

    /// Ends the circumstance of a member whose machine will not return.
    pub(super) fn give_up(&mut self, id: usize) -> bool {
        let is_absent = self.absent.take_if(|absent| *absent == id).is_some();
        if is_absent {
            self.kill(id);
        }
        is_absent
    }

    /// Removes a member, or replaces it with `new`. Its keys for transactions are moved if that is possible. Returns
    /// whether the change was forced.
    fn take_out(&mut self, old: usize, new: Option<usize>) -> bool {
        let mut line = match new {
            Some(new) => format!("member replace {old} {new}"),
            None => format!("member remove {old}"),
        };
        let (is_gone, size) = (self.give_up(old), self.machines.members().len());
        self.machines.set_aside(old, true);
        let keys = self.records.take_store(old);
        if is_gone || !keys.is_empty() {
            self.expect_refusal(&line, "for transactions");
        }
        let heir = self.transacting().first().copied();
        let mut is_forced = is_gone || !self.transacts(old);
        match heir.filter(|_| !is_gone) {
            _ if keys.is_empty() => {}
            Some(heir) => self.move_keys(keys, old, heir),
            None => {
                is_forced = true;
                self.coverage.record(Data::Transactions, Outcome::Lost);
            }
        }
        if is_forced {
            line += " --force";
        }
        self.change_members(&line, size, new);
        if !is_gone {
            self.expect_exit(old, None);
        }
        is_forced
    }

    fn move_keys(&mut self, keys: data::Map, from: usize, to: usize) {
        self.change(Data::Transactions, |this, _| {
            let deletes = Vec::from_iter(keys.keys().map(|key| format!("delete {key}")));
            let puts = Vec::from_iter(keys.iter().map(|(key, value)| format!("put {key} {value}")));
            let (deletes, puts) = (deletes.join("; "), puts.join("; "));
            this.request(&format!("txn run '{from}: {deletes}' '{to}: {puts}'"));
            let moved = keys
                .into_iter()
                .map(|(key, it)| (format!("{to}/{key}"), it));
            this.records.of(Data::Transactions).extend(moved);
        });
        self.coverage.record(Data::Transactions, Outcome::Moved);
    }

    pub(super) fn lose_disk(&mut self, id: usize) {
        self.kill(id);
        self.machines.delete_data(&self.script, id);
        self.records.has_new_disk(id);
    }

    /// Restores a member whose directory is empty, and reads it as soon as the status is green.
    fn restore_member(&mut self, id: usize) {
        self.machines.configure(id);
        let line = format!("member restore --config n{id}.toml");
        if let Some(absent) = self.absent {
            let result = self.quorate(&line);
            // If the command has waited for long, the other member has returned meanwhile.
            let words = format!("member {absent} does not");
            if self.absent.is_some() && !result.as_ref().is_err_and(|it| it.contains(&words)) {
                self.untrue(&format!("without member {absent}, it says {result:?}"));
            }
            self.end();
            self.machines.delete_data(&self.script, id);
        }
        if self.circumstance == Circumstance::Interrupted {
            self.interrupt(&mut self.machines.command(&line));
        }
        match self.wait_for(|this| match this.quorate(&line) {
            // The interrupted command was complete.
            Err(output) if output.contains("needs no restoring") => Ok(None),
            result => result.map(Some),
        }) {
            Some(output) => {
                self.expect_admission(&output, Data::Transactions, "store for transactions");
            }
            None => self.coverage.record(Data::Transactions, Outcome::Lost),
        }
        self.records.take_store(id);
        self.records.without_store.insert(id);
        self.start(id);
        self.wait_until_green();
        let _ = self.ask(id);
    }

    fn renew_disks(&mut self, first: usize) {
        let mut ids = self.machines.members();
        ids.sort_by_key(|id| *id != first);
        for id in ids {
            self.lose_disk(id);
            self.restore_member(id);
        }
    }

    fn move_member(&mut self, id: usize) {
        self.give_up(id);
        self.lose_disk(id);
        self.machines.provide(id);
        // Members read their configurations only at the start.
        if self.circumstance == Circumstance::MemberIsPaused {
            self.end();
        }
        for other in self.running() {
            self.stop(other);
            self.start(other);
        }
        self.restore_member(id);
    }

    /// Makes a member forget a write in an AP space and use that write's number again, which only the checksums show.
    fn repair_copy(&mut self, id: usize) {
        let data = self.script.pick(&data::AP);
        self.machines.pause(&self.script, id, true);
        let copy = format!("cp -r data{id} copy");
        self.machines.shell(&self.script, &copy);
        self.machines.pause(&self.script, id, false);
        self.change(data, |this, _| this.put(data, id, "forgotten"));

        // A comparison needs a majority beside the damaged member, and no member may tell it of the forgotten write.
        self.end();
        self.wait_until_green();
        self.machines.set_aside(id, true);
        let others = self.running();
        others.iter().for_each(|other| self.kill(*other));
        self.lose_disk(id);
        let put_back = format!("mv copy data{id}");
        self.machines.shell(&self.script, &put_back);
        self.start(id);
        let at = self.machines.address(id);
        self.request(&format!(
            "kv put ballast/reused 1 --level eventual --endpoints {at}"
        ));
        // The old copy must not vote until the others have a leader, or it could lose writes of the store as well.
        self.kill(id);
        others.iter().for_each(|other| self.start(*other));
        self.wait_for(|this| this.quorate("cluster status"));
        self.start(id);

        let named = format!("the copy of member {id} differs from the majority");
        self.insist(Check::GreenIsTrue, |this| {
            let log = this.machines.has_exited(id).unwrap_or_default();
            let summary = this.summary()?.to_string();
            match summary.contains(&named) || log.contains("quorate member restore") {
                true => Ok(()),
                false => Err(format!("member {id} differs, and the status is {summary}")),
            }
        });
        self.lose_disk(id);
        self.machines.set_aside(id, false);
        self.restore_member(id);
    }

    /// Replaces the token of the members' saga workers.
    fn replace_token(&mut self) {
        let old = self.machines.worker_token();
        let new = format!("{old}-next");
        self.script.note(&format!("the rules list {old} and {new}"));
        self.machines.write_rules(&[&old, &new]);
        self.wait_until_token_is(&new, true);
        self.machines.replace_file("worker.token", &new);
        self.script.note(&format!("the rules list only {new}"));
        self.machines.write_rules(&[&new]);
        self.wait_until_token_is(&old, false);
        self.write(Data::Sagas);
    }

    fn wait_until_token_is(&mut self, token: &str, is_valid: bool) {
        for id in self.running() {
            let store = self.store_at(id, token).at(Level::Eventual);
            self.wait_for(|this| match this.runtime.block_on(store.get("saga/none")) {
                Ok(_) if is_valid => Ok(()),
                Err(error) if !is_valid && is_denied(&error) => Ok(()),
                answer => Err(format!("member {id} answers {answer:?} to {token}")),
            });
        }
    }
}
