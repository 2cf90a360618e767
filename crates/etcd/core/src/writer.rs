//! Applies the commands of the log. The result depends only on the table and the command.

use crate::layout::{self, Position, Version};
use crate::log::command::Kind;
use crate::log::{Accounts, Caller, Lease, Outcome, Raise, Refusal, Renew, Summary, Sweep};
use crate::pb::alarm_request::Action;
use crate::pb::request_op::Request;
use crate::pb::{AlarmMember, AlarmRequest, KeyValue, Member, PutRequest, TxnRequest};
use crate::txn::Plan;
use crate::view::Change;
use crate::{Error, KeyRange, Result, Revision, Slice, TableMut, View};
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;

/// Applies a batch of commands. The table is complete only after [`Writer::finish`].
pub struct Writer<'a> {
    pub(crate) table: &'a mut dyn TableMut,
    pub(crate) summary: Summary,
    accounts: Arc<Accounts>,
    /// The number of changes that the present command has made.
    steps: u32,
    /// The changes that the commands have appended to the history.
    changes: Vec<Change>,
}

impl<'a> Writer<'a> {
    pub fn open(table: &'a mut dyn TableMut) -> Result<Self> {
        let view = View::open(table)?;
        let (summary, accounts) = (view.summary, view.accounts()?);
        Ok(Writer::resume(table, summary, Arc::new(accounts)))
    }

    /// Like [`Writer::open`], for a caller that has kept these parts of the table.
    pub fn resume(table: &'a mut dyn TableMut, summary: Summary, accounts: Arc<Accounts>) -> Self {
        Writer {
            table,
            summary,
            accounts,
            steps: 0,
            changes: Vec::new(),
        }
    }

    pub fn accounts(&self) -> &Arc<Accounts> {
        &self.accounts
    }

    /// The changes since the last call, for [`Watches::publish`](crate::watch::Watches::publish).
    pub fn take_changes(&mut self) -> Vec<Change> {
        std::mem::take(&mut self.changes)
    }

    pub fn finish(self) -> Summary {
        let summary = self.summary.encode_to_vec();
        self.table.put(layout::SUMMARY.to_vec(), &summary);
        self.summary
    }

    pub fn view(&self) -> View<'_> {
        View {
            table: self.table,
            summary: self.summary,
        }
    }

    /// Applies a command of the server itself, which needs no rights.
    pub fn apply(&mut self, command: &Kind) -> Result<Outcome> {
        self.apply_for(None, command)
    }

    /// A refusal is part of the outcome. An error means that the table has failed.
    pub fn apply_for(&mut self, caller: Option<&Caller>, command: &Kind) -> Result<Outcome> {
        let mut outcome = Outcome::default();
        match self.run(caller, command, &mut outcome) {
            Err(Error::Refused(refusal)) => outcome.set_refusal(refusal),
            other => other?,
        }
        outcome.has_changed = std::mem::take(&mut self.steps) > 0;
        self.summary.revision += i64::from(outcome.has_changed);
        outcome.revision = self.summary.revision;
        Ok(outcome)
    }

    /// Each command makes all its checks before its first write.
    fn run(
        &mut self,
        caller: Option<&Caller>,
        command: &Kind,
        outcome: &mut Outcome,
    ) -> Result<()> {
        if let Some(caller) = caller {
            self.accounts
                .access(caller)
                .command(&self.view(), command)?;
        }
        match command {
            Kind::Txn(txn) => self.txn(txn, outcome)?,
            Kind::Compact(revision) => self.compact(*revision)?,
            Kind::Sweep(sweep) => self.sweep(sweep)?,
            Kind::Grant(grant) => match self.view().lease(grant.id)? {
                Some(_) => return Err(Refusal::LeaseExists.into()),
                None => self.start_lease(grant.id, grant.ttl),
            },
            Kind::Renew(renew) => self.renew(caller, renew, outcome)?,
            Kind::Revoke(id) => self.revoke(*id)?,
            Kind::Expire(expire) => {
                let lease = self.view().lease(expire.id)?;
                if lease.is_some_and(|lease| lease.renewal == expire.renewal) {
                    self.revoke(expire.id)?;
                }
            }
            Kind::Publish(member) => {
                (self.table).put(layout::member(member.id), &member.encode_to_vec());
            }
            Kind::Unpublish(id) => self.table.remove(layout::member(*id)),
            Kind::Accounts(change) => self.set_accounts(self.accounts.changed(change)?),
            Kind::Update(member) => self.update(member)?,
            Kind::Alarm(alarm) => self.alarm(alarm),
            Kind::Raise(raise) => self.raise(*raise),
        }
        Ok(())
    }

    /// The renewals of many clients share a command, so each has its own refusal.
    fn renew(
        &mut self,
        caller: Option<&Caller>,
        renew: &Renew,
        outcome: &mut Outcome,
    ) -> Result<()> {
        for (at, id) in renew.ids.iter().enumerate() {
            let access = (renew.callers.get(at).or(caller)).map(|it| self.accounts.access(it));
            let lease = match access.map_or(Ok(()), |it| it.control_lease(&self.view(), *id)) {
                Err(Error::Refused(refusal)) => {
                    outcome.refusals.resize(at, Refusal::None.into());
                    outcome.push_refusals(refusal);
                    None
                }
                checked => checked.and_then(|()| self.view().lease(*id))?,
            };
            if let Some(lease) = lease {
                self.start_lease(*id, lease.ttl);
            }
            outcome.ttls.push(lease.map_or(0, |lease| lease.ttl));
        }
        Ok(())
    }

    pub(crate) fn set_accounts(&mut self, accounts: Accounts) {
        (self.table).put(layout::ACCOUNTS.to_vec(), &accounts.encode_to_vec());
        self.accounts = Arc::new(accounts);
        self.summary.format = layout::FORMAT_WITH_ACCOUNTS;
    }

    fn update(&mut self, new: &Member) -> Result<()> {
        let stored = self.table.get(&layout::member(new.id))?;
        let mut member = Member::decode(stored.ok_or(Refusal::MemberNotFound)?)?;
        if !new.name.is_empty() {
            (member.name, member.client_urls) = (new.name.clone(), new.client_urls.clone());
        }
        if !new.peer_urls.is_empty() {
            (member.peer_urls, member.is_moved) = (new.peer_urls.clone(), true);
        }
        (self.table).put(layout::member(member.id), &member.encode_to_vec());
        self.summary.format = layout::FORMAT_WITH_ACCOUNTS;
        Ok(())
    }

    fn alarm(&mut self, request: &AlarmRequest) {
        let (member_id, alarm) = (request.member_id, request.alarm().into());
        let key = layout::alarm(member_id, alarm);
        match request.action() {
            Action::Activate => {
                (self.table).put(key, &AlarmMember { member_id, alarm }.encode_to_vec())
            }
            Action::Deactivate | Action::Get => self.table.remove(key),
        }
        self.summary.format = layout::FORMAT_WITH_ACCOUNTS;
    }

    /// Lets the next [`Kind::Raise`] take effect, for a new cluster that begins with this table.
    pub fn await_raise(&mut self) {
        self.summary.awaits_raise = true;
    }

    /// A store issues less than one revision per microsecond, so the clock is ahead of every earlier cluster, even of one that
    /// began with the same table. The compaction makes the watchers of those clusters fail.
    fn raise(
        &mut self,
        Raise {
            clock_us,
            is_forced,
        }: Raise,
    ) {
        /// The distance above a table that shows that the clock is behind.
        const GAP: Revision = 1_000_000_000;
        if std::mem::take(&mut self.summary.awaits_raise) || is_forced {
            self.summary.revision = match self.summary.revision {
                revision if revision >= clock_us => revision + GAP,
                _ => clock_us,
            };
            self.summary.compacted = self.summary.revision;
        }
    }

    /// Deletes the members and their alarms, for a new cluster that begins with this table.
    pub fn forget_members(&mut self) -> Result<()> {
        for member in self.view().members()? {
            self.table.remove(layout::member(member.id));
        }
        for alarm in self.view().alarms()? {
            (self.table).remove(layout::alarm(alarm.member_id, alarm.alarm));
        }
        Ok(())
    }

    fn txn(&mut self, txn: &TxnRequest, outcome: &mut Outcome) -> Result<()> {
        let mut plan = Plan::default();
        self.view().plan(txn, &mut plan)?;
        for operation in plan.operations {
            match operation {
                Request::Put(put) => self.put(put)?,
                Request::Delete(delete) => {
                    let range = KeyRange::new(&delete.key, &delete.range_end);
                    outcome.deleted.push(self.delete(&range)?);
                }
                Request::Range(_) | Request::Txn(_) => {}
            }
        }
        outcome.branches = plan.branches;
        Ok(())
    }

    /// The position of the present command's next change.
    fn position(&self) -> Position {
        Position {
            revision: self.summary.revision + 1,
            step: self.steps,
        }
    }

    fn put(&mut self, put: &PutRequest) -> Result<()> {
        let (position, latest) = (self.position(), self.view().latest(&put.key)?);
        let live = latest.filter(Version::is_live);
        let kv = KeyValue {
            key: put.key.clone(),
            create_revision: live.map_or(position.revision, |live| live.created),
            mod_revision: position.revision,
            version: live.map_or(0, |live| live.puts) + 1,
            value: match live {
                Some(live) if put.ignore_value => self.view().load(live)?.value,
                _ => put.value.clone(),
            },
            lease: match live {
                Some(live) if put.ignore_lease => live.lease,
                _ => put.lease,
            },
        };
        self.append(Change { position, kv }, latest);
        Ok(())
    }

    /// Returns the number of deleted keys.
    fn delete(&mut self, range: &KeyRange) -> Result<u32> {
        let mut found = Vec::new();
        self.view().each(range, self.position(), |key, latest| {
            found.push((Bytes::copy_from_slice(key), latest));
            Ok(true)
        })?;
        let count = found.len() as u32;
        for (key, latest) in found {
            let position = self.position();
            let kv = KeyValue {
                key,
                mod_revision: position.revision,
                ..KeyValue::default()
            };
            self.append(Change { position, kv }, Some(latest));
        }
        Ok(count)
    }

    fn append(&mut self, change: Change, latest: Option<Version>) {
        self.record(&change, latest);
        self.changes.push(change);
        self.steps += 1;
    }

    /// Appends `change` to the history. `latest` is the last change of its key so far.
    pub(crate) fn record(&mut self, change: &Change, latest: Option<Version>) {
        let (Change { position, kv }, encoded) = (change, change.kv.encode_to_vec());
        let version = Version {
            position: *position,
            created: kv.create_revision,
            puts: kv.version,
            lease: kv.lease,
            size_bytes: encoded.len() as u32,
        };
        self.table.put(layout::change(*position), &encoded);
        self.table.put(layout::latest(&kv.key), &version.encode());
        if let Some(latest) = latest {
            (self.table).put(layout::replaced(&kv.key, *position), &latest.encode());
        }
        let old = latest.unwrap_or_default();
        if old.lease != kv.lease && old.lease != 0 {
            self.table.remove(layout::attached(old.lease, &kv.key));
        }
        if kv.lease != 0 {
            self.table.put(layout::attached(kv.lease, &kv.key), &[]);
        }
        self.summary.size_bytes += u64::from(version.size_bytes);
        self.summary.keys += u64::from(version.is_live());
        self.summary.keys -= u64::from(old.is_live());
    }

    pub(crate) fn start_lease(&mut self, id: i64, ttl: i64) {
        self.summary.renewals += 1;
        let renewal = self.summary.renewals;
        let lease = Lease { ttl, renewal }.encode_to_vec();
        self.table.put(layout::lease(id), &lease);
    }

    fn revoke(&mut self, id: i64) -> Result<()> {
        self.view().lease(id)?.ok_or(Refusal::LeaseNotFound)?;
        for key in self.view().keys_of(id)? {
            self.delete(&KeyRange::One(key))?;
        }
        self.table.remove(layout::lease(id));
        Ok(())
    }

    fn compact(&mut self, revision: Revision) -> Result<()> {
        if revision == self.summary.compacted {
            return Err(Refusal::Compacted.into());
        }
        self.view().check_revision(revision)?;
        self.summary.compacted = revision;
        Ok(())
    }

    /// Advances `swept`. The state at that revision and all its changes must remain, because reads and watches may begin
    /// there. So the next sweep visits that revision again.
    fn sweep(&mut self, sweep: &Sweep) -> Result<()> {
        let (swept, target) = (
            self.summary.swept,
            sweep.revision.min(self.summary.compacted),
        );
        if target <= swept {
            return Ok(());
        }
        let slice = Slice {
            changes_max: sweep.changes_max,
            bytes_max: sweep.bytes_max,
        };
        let (visited, _) = self.view().changes(swept, swept, slice)?;
        let (changes, covered) = self.view().changes(swept + 1, target, slice)?;
        for change in visited.iter().chain(&changes) {
            let replaced = self.view().replaced(change)?;
            if let Some(replaced) = replaced.filter(|it| it.position.revision < covered) {
                (self.table).remove(layout::replaced(&change.kv.key, change.position));
                if replaced.is_live() {
                    self.erase(replaced.position, replaced.size_bytes as usize);
                }
            }
            if change.is_deletion() && change.position.revision < covered {
                self.erase(change.position, change.kv.encoded_len());
                let latest = self.view().latest(&change.kv.key)?;
                if latest.is_some_and(|latest| latest.position == change.position) {
                    self.table.remove(layout::latest(&change.kv.key));
                }
            }
        }
        self.summary.swept = covered;
        Ok(())
    }

    fn erase(&mut self, position: Position, size_bytes: usize) {
        self.table.remove(layout::change(position));
        self.summary.size_bytes -= size_bytes as u64;
    }
}
