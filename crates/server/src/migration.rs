//! Turning the data directory of a [`StoredReplica`](quorate::stored::StoredReplica) on a bare node into that of a server.
//!
//! Two things differ. A server reserves the low group numbers, so the store's records move to another group. And the log of its
//! key-value store decides the members, so that log must continue the membership history of the store's log.
//!
//! The key-value store therefore gets the store's log without its commands: the same terms, vote, indices and membership
//! entries. Equal entries have equal translations, so Raft's invariants hold among the new logs as they did among the old ones,
//! and each member migrates without the others.
//!
//! The progress is recorded as the protocol of the old group, which also keeps any program from starting that group meanwhile.
//! A stage reads only what it does not change, and discards the output of an earlier attempt, so it can be repeated.
//!
//! | protocol of the old group | next stage |
//! |---|---|
//! | `raft-stored` | Check that the log is intact, and that no other group is in the way. |
//! | `copying-to-N` | Copy the records to group N. |
//! | `copied-to-N` | Replace the old records by those of the built-in services, move the files, and renumber the store's notes. |

use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::{fs, io};

use quorate::node::StoppedMember;
use quorate::protocol::raft::{
    Durable, Entry, Index, Members, Payload, Raft, Record, Replicated, Snapshot, StateMachine,
};
use quorate::protocol::storage::RecordLog;
use quorate::protocol::transport::Roster;
use quorate::protocol::{Machine, View, views};
use quorate::stored::{Damaged, Ordered, Store, StoreError, renumber_notes};
use quorate::{Bytes, BytesMut, GroupId, NodeId, Tuning, Wire};
use quorate_kv::Map;
use quorate_process::disk;

use crate::stores::store_dir;
use crate::{Config, Error, FEED, FIRST_USER_GROUP, KV, REGISTERS, TRANSACTIONS};

const STORE_PROTOCOL: &str = "raft-stored";
const KV_PROTOCOL: &str = "raft";

const BATCHES_PER_SYNC: usize = 1024;
const ENTRIES_PER_RECORD: usize = 1024;
const SNAPSHOT_PART_BYTES: usize = 1 << 20;

type Command = <Ordered as StateMachine>::Command;
type Batch = Vec<Bytes>;

impl Config {
    /// Migrates the data directory of a member that has run a [`StoredReplica`](quorate::stored::StoredReplica) on a bare node,
    /// by Raft in the group `from`, so that [`Server::replicate_stored`](crate::Server::replicate_stored) continues it in the
    /// group `to`. The store, the log, the sessions and the members are kept.
    ///
    /// `files` are the files and directories of the store, which are moved into its new directory. They must be on the file
    /// system of the data directory, and those that do not exist are skipped. `open` opens the store in a directory.
    ///
    /// Call it before [`Server::open`](crate::Server::open), at every start: it completes an interrupted migration, and leaves
    /// any other directory as it is. It blocks, and needs memory and disk space for a copy of the log. Migrate all members, while
    /// no membership change is under way. A migrated member does not connect to one that is not, and there is no way back.
    ///
    /// # Errors
    ///
    /// If the member runs, its log is damaged, another group has the number `to` or a reserved one, or a file cannot be moved.
    pub fn migrate_stored<S: Store>(
        &self,
        from: GroupId,
        to: GroupId,
        files: &[PathBuf],
        open: impl Fn(&Path) -> Result<S, StoreError>,
    ) -> Result<(), Error> {
        self.migrate_stored_in_steps(from, to, files, open, &|| ())
    }

    /// Like [`Config::migrate_stored`], and calls `after_step` after each durable change, for tests of interruptions.
    #[doc(hidden)]
    pub fn migrate_stored_in_steps<S: Store>(
        &self,
        from: GroupId,
        to: GroupId,
        files: &[PathBuf],
        open: impl Fn(&Path) -> Result<S, StoreError>,
        after_step: &dyn Fn(),
    ) -> Result<(), Error> {
        crate::server::check_user_group(to)?;
        let migration = Migration {
            config: self,
            from,
            to,
            files,
            renumber: &|dir| renumber_notes(&mut open(dir)?, from, to),
            after_step,
        };
        let data = self.node.data.display();
        let attempt = format!("migrating group {} of {data} to group {}", from.0, to.0);
        (migration.run().map_err(io::Error::other)).map_err(Error::io(attempt))
    }
}

struct Migration<'a> {
    config: &'a Config,
    from: GroupId,
    to: GroupId,
    files: &'a [PathBuf],
    /// Opens the store in a directory, and assigns its notes to the new group.
    renumber: &'a dyn Fn(&Path) -> Result<(), StoreError>,
    after_step: &'a dyn Fn(),
}

impl Migration<'_> {
    fn run(&self) -> Result<(), StoreError> {
        let data = &self.config.node.data;
        let [copying, copied] = ["copying", "copied"].map(|it| format!("{it}-to-{}", self.to.0));
        let is_pending =
            |protocol: String| [STORE_PROTOCOL, &copying, &copied].contains(&&*protocol);
        // Most starts have nothing to do, and do not open the log for that. The node repairs or reports an unreadable file.
        while StoppedMember::peek_protocol(data, self.from).is_ok_and(is_pending) {
            let member = StoppedMember::open(data)?;
            let next = match member.protocol(self.from)? {
                it if it == STORE_PROTOCOL => self.check(&member).map(|()| &*copying)?,
                it if it == copying => self.copy(&member).map(|()| &*copied)?,
                it if it == copied => self.complete(&member).map(|()| KV_PROTOCOL)?,
                _ => break,
            };
            // Until the log is closed, a crash can bring discarded records back.
            member.log().clone().close()?;
            (self.after_step)();
            member.set_protocol(self.from, next)?;
            (self.after_step)();
        }
        Ok(())
    }

    fn check(&self, member: &StoppedMember) -> Result<(), StoreError> {
        if self.from == self.to {
            return Err("the new group needs another number".into());
        }
        let is_in_the_way = |group: &GroupId| {
            *group != self.from && (*group < FIRST_USER_GROUP || *group == self.to)
        };
        if let Some(group) = member.log().groups().into_iter().find(is_in_the_way) {
            let why = format!(
                "the server needs the number of group {}, which has records",
                group.0
            );
            return Err(why.into());
        }
        read(member, self.from)?;
        tracing::info!(from = %self.from, to = %self.to, "migrating the data directory of a store");
        Ok(())
    }

    fn copy(&self, member: &StoppedMember) -> Result<(), StoreError> {
        let (mut batches, mut last) = (Vec::<Batch>::new(), None);
        // The batches keep their bounds, because a snapshot releases the batches before its own.
        member
            .log()
            .replay_batches(self.from, &mut |number, record| {
                match batches.last_mut().filter(|_| last == Some(number)) {
                    Some(batch) => batch.push(record),
                    None => batches.push(vec![record]),
                }
                last = Some(number);
                Ok(())
            })?;
        self.replace(member.log(), self.to, &batches)?;
        Ok(member.set_protocol(self.to, STORE_PROTOCOL)?)
    }

    fn complete(&self, member: &StoppedMember) -> Result<(), StoreError> {
        let (log, id) = (member.log(), self.config.node.id);
        let (batches, view) = without_commands(&read(member, self.to)?)?;
        log.discard(self.from);
        self.replace(log, KV, &batches)?;
        // These groups can only go from one view to the next, so they cannot catch up from the founders.
        if let Some(view) = view {
            self.replace(
                log,
                REGISTERS,
                &begin_in::<quorate_register::Machine>(&view, id),
            )?;
            self.replace(log, FEED, &begin_in::<quorate_feed::Machine>(&view, id))?;
            self.replace(
                log,
                TRANSACTIONS,
                &begin_in::<quorate_transactions::Machine>(&view, id),
            )?;
        }
        member.rename_files(self.from, self.to)?;
        (self.after_step)();

        let dir = store_dir(self.config, self.to);
        disk::create_private_dir(&dir)?;
        for file in self.files {
            move_into(file, &dir)
                .map_err(|error| format!("cannot move {}: {error}", file.display()))?;
            (self.after_step)();
        }
        match (self.renumber)(&dir) {
            // The start replaces a damaged store by an image from another member.
            Err(error) if Damaged::is_cause_of(&error) => Ok(()),
            renumbered => renumbered,
        }
    }

    /// Replaces the records of `group`, and waits until the new ones are durable.
    fn replace(
        &self,
        log: &RecordLog,
        group: GroupId,
        batches: &[Batch],
    ) -> Result<(), StoreError> {
        log.discard(group);
        for chunk in batches.chunks(BATCHES_PER_SYNC) {
            let (done, durable) = mpsc::channel();
            for batch in chunk {
                let done = done.clone();
                let report = move || done.send(()).unwrap_or_default();
                log.append(group, batch.clone(), Box::new(report))?;
            }
            drop(done);
            if durable.iter().count() < chunk.len() {
                log.clone().close()?;
                return Err("the log has stopped".into());
            }
            (self.after_step)();
        }
        Ok(())
    }
}

/// The durable state of a store's group. A damaged one is refused, because its gaps could not be translated.
fn read(member: &StoppedMember, group: GroupId) -> Result<Durable<Command>, StoreError> {
    if member.log().is_damaged(group) || member.log().has_unknown_damage() {
        let why = "the log is damaged. Migrate the other members, move this directory away, and restore the member from them";
        return Err(why.into());
    }
    let config = |id, founders| Tuning::default().config(id, founders, Ordered::default());
    Ok(member.durable::<Raft<Ordered>>(group, config)?)
}

/// The records of an empty key-value store with the log `old`, and the view after the last membership change in that log.
fn without_commands(old: &Durable<Command>) -> Result<(Vec<Batch>, Option<View>), StoreError> {
    if *old == Durable::default() {
        return Ok((Vec::new(), None));
    }
    let (term, vote, at) = (old.term, old.vote, old.log.base());
    let mut first: Vec<<Raft<Map> as Machine>::Record> = vec![Record::Vote { term, vote }];
    let mut memberships = Vec::new();
    if at.index > Index(0) {
        let snapshot = old.saved.snapshot.as_ref().filter(|it| it.at == at);
        let loaded = snapshot.and_then(|it| Replicated::<Ordered>::load(&it.parts));
        let loaded = loaded.ok_or("the snapshot of the log cannot be read")?;
        let mut state = Replicated::new(Map::new());
        if let Some((index, members)) = loaded.members() {
            state.change_members(*index, members.clone());
            memberships.push(members.clone());
        }
        let parts = state.save(SNAPSHOT_PART_BYTES);
        let (snapshot, own) = (Snapshot { at, parts }, false);
        first.push(Record::SnapshotBegun {
            at,
            own,
            term,
            vote,
        });
        let parts = (0..).map_while(|number| snapshot.part(number));
        first.extend(parts.map(|part| Record::SnapshotPart(Box::new(part))));
        first.push(Record::SnapshotComplete);
    }

    let mut entries = Vec::new();
    for Entry { term, payload } in old.log.entries() {
        let payload = match payload {
            Payload::Members(members) => {
                memberships.push(members.clone());
                Payload::Members(members.clone())
            }
            _ => Payload::Noop,
        };
        entries.push(Entry {
            term: *term,
            payload,
        });
    }
    let mut batches = vec![Batch::from_iter(first.iter().map(encode))];
    let starts = (at.index.0..).step_by(ENTRIES_PER_RECORD).map(Index);
    for (after, entries) in starts.zip(entries.chunks(ENTRIES_PER_RECORD)) {
        let entries = entries.to_vec();
        let record: <Raft<Map> as Machine>::Record = Record::Append { after, entries };
        batches.push(vec![encode(&record)]);
    }
    let settled = memberships.iter().rfind(|members| members.is_settled());
    let view = settled.map(|members| view_of(members)).transpose()?;
    Ok((batches, view.filter(|view| view.number > 0)))
}

fn view_of(members: &Members) -> Result<View, StoreError> {
    let (entries, changes) = Roster::decode_entries(members.context.clone())?;
    let names = entries
        .into_iter()
        .filter_map(|(id, entry)| Some((id, entry.name?)));
    Ok(View::new(changes, members.voters.iter().copied()).with_names(names))
}

/// The records of a group that has no data, and whose present view is `view`.
fn begin_in<M: Machine<Record: Wire>>(view: &View, id: NodeId) -> [Batch; 1] {
    let record = match view.has(id) {
        true => views::Record::<M>::Entered(view.clone()),
        false => views::Record::<M>::Left(view.clone()),
    };
    [vec![encode(&record)]]
}

fn encode(record: &impl Wire) -> Bytes {
    let mut bytes = BytesMut::new();
    record.encode(&mut bytes);
    bytes.freeze()
}

/// Moves `file` into `dir`, unless it does not exist.
fn move_into(file: &Path, dir: &Path) -> io::Result<()> {
    if !fs::exists(file)? {
        return Ok(());
    }
    let target = dir.join(file.file_name().ok_or(io::ErrorKind::InvalidFilename)?);
    if fs::exists(&target)? {
        return Err(io::Error::other(format!("{} exists too", target.display())));
    }
    disk::rename(file, &target)?;
    std::path::absolute(file)?
        .parent()
        .map_or(Ok(()), disk::sync_dir)
}
