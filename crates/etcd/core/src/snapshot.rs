//! etcd's snapshot files, which are also this server's backups. So data can move in both directions with its history.
//!
//! A snapshot is a [`bolt`] file. The bucket `key` is the history: it maps a revision, `_`, a step, and `t` for a
//! deletion to a `KeyValue`. The bucket `lease` has the leases, and `meta` has the compacted revision. The buckets
//! `auth`, `authUsers` and `authRoles` have the accounts.
//!
//! An empty value in `key` marks a revision to which a restore has raised the store. etcd keeps that record for ever.

use crate::layout::{self, Position};
use crate::log::{Accounts, Role, Summary, User};
use crate::pb::KeyValue;
use crate::view::Change;
use crate::{Error, KEY_BYTES_MAX, Result, Revision, TableMut, View, Writer, bolt};
use bytes::{Buf, Bytes};
use prost::Message;
use std::io::{Read, Seek, Write};

/// The longest time to live of a lease, in seconds.
pub const TTL_MAX: i64 = 9_000_000_000;

/// Imported counters must be below this, so that they cannot overflow later.
const COUNTER_MAX: i64 = 1 << 62;

const SCHEDULED_COMPACTION: &[u8] = b"scheduledCompactRev";
const FINISHED_COMPACTION: &[u8] = b"finishedCompactRev";
const AUTH_ENABLED: &[u8] = b"authEnabled";
const AUTH_REVISION: &[u8] = b"authRevision";

#[derive(Message)]
struct StoredLease {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int64, tag = "2")]
    ttl: i64,
}

fn encode_position(Position { revision, step }: Position) -> Vec<u8> {
    let step = u64::from(step).to_be_bytes();
    [&revision.to_be_bytes()[..], b"_", &step].concat()
}

/// Returns the position, and whether it is marked as a deletion.
fn decode_position(mut bytes: &[u8]) -> Result<(Position, bool)> {
    if let [
        _,
        _,
        _,
        _,
        _,
        _,
        _,
        _,
        b'_',
        0,
        0,
        0,
        0,
        _,
        _,
        _,
        _,
        ref mark @ ..,
    ] = *bytes
        && matches!(mark, [] | [b't'])
    {
        let (revision, is_deletion) = (bytes.get_i64(), !mark.is_empty());
        bytes.advance(5);
        let step = bytes.get_u32();
        if (0..COUNTER_MAX).contains(&revision) {
            return Ok((Position { revision, step }, is_deletion));
        }
    }
    Err(Error::Damaged("a revision is malformed"))
}

/// Writes the history, the leases and the accounts. etcd's snapshots end with a SHA-256 of these bytes, which the caller appends.
pub fn write<F: Write + Seek>(view: &View<'_>, file: F) -> Result<F> {
    let mut file = bolt::Writer::new(file)?;
    let mut last = Position::after(0);
    view.scan_prefix(&[layout::CHANGE], &mut |position, kv| {
        last = Position::decode(position)?;
        let mut key = encode_position(last);
        key.extend((KeyValue::decode(kv)?.version == 0).then_some(b't'));
        file.put(&key, kv).map(|()| true)
    })?;
    // etcdutl takes the revision that it prints and raises from the last record.
    let revision = view.summary.revision;
    if revision > last.revision {
        file.put(&encode_position(Position { revision, step: 0 }), &[])?;
    }
    file.end_bucket("key")?;

    for (id, lease) in view.leases()? {
        let lease = StoredLease { id, ttl: lease.ttl };
        file.put(&id.to_be_bytes(), &lease.encode_to_vec())?;
    }
    file.end_bucket("lease")?;

    // etcd finishes the scheduled compaction when it starts.
    let Summary {
        swept, compacted, ..
    } = view.summary;
    for (name, revision) in [
        (FINISHED_COMPACTION, swept),
        (SCHEDULED_COMPACTION, compacted),
    ] {
        if revision > 0 {
            file.put(name, &encode_position(Position { revision, step: 0 }))?;
        }
    }
    // etcd refuses a version above its own, and the file has nothing that needs 3.7.
    file.put(b"storageVersion", b"3.6.0")?;
    file.end_bucket("meta")?;
    write_accounts(view.accounts()?, &mut file)?;
    for empty in ["alarm", "cluster", "members", "members_removed"] {
        file.end_bucket(empty)?;
    }
    file.finish()
}

/// The secret is left out, so a backup cannot be used to forge tokens.
fn write_accounts<F: Write + Seek>(accounts: Accounts, file: &mut bolt::Writer<F>) -> Result<()> {
    file.put(AUTH_ENABLED, &[accounts.is_enabled.into()])?;
    file.put(AUTH_REVISION, &accounts.revision().to_be_bytes())?;
    file.end_bucket("auth")?;
    for (name, mut user) in accounts.users {
        (user.added_at, user.password_at) = (0, 0);
        file.put(name.as_bytes(), &user.encode_to_vec())?;
    }
    file.end_bucket("authUsers")?;
    for (name, role) in accounts.roles {
        file.put(name.as_bytes(), &role.encode_to_vec())?;
    }
    file.end_bucket("authRoles")
}

fn read_accounts(file: &mut bolt::Reader<impl Read + Seek>) -> Result<Accounts> {
    let mut accounts = Accounts::default();
    file.each("auth", &mut |name, value| {
        match (
            name,
            value,
            <[u8; 8]>::try_from(value).map(i64::from_be_bytes),
        ) {
            (AUTH_ENABLED, [flag @ (0 | 1)], _) => accounts.is_enabled = *flag == 1,
            (AUTH_REVISION, _, Ok(revision @ 1..COUNTER_MAX)) => {
                accounts.changes = revision as u64 - 1
            }
            (AUTH_ENABLED | AUTH_REVISION, ..) => {
                return Err(Error::Damaged("the state of authentication is malformed"));
            }
            _ => {}
        }
        Ok(())
    })?;
    file.each("authUsers", &mut |_, user| {
        let mut user = User::decode(Bytes::copy_from_slice(user))?;
        user.roles.sort();
        accounts.users.insert(user.name.clone(), user);
        Ok(())
    })?;
    file.each("authRoles", &mut |_, role| {
        let role = Role::decode(Bytes::copy_from_slice(role))?;
        accounts.roles.insert(role.name.clone(), role);
        Ok(())
    })?;
    Ok(accounts)
}

/// The contents of an imported snapshot.
#[derive(Clone, Copy, Debug)]
pub struct Imported {
    pub summary: Summary,
    pub leases: u64,
    pub users: usize,
    pub roles: usize,
}

/// Fills an empty table. With a `bump`, the revision is raised by that much and compacted, so that clients which have seen
/// revisions beyond the snapshot notice that their caches are invalid.
pub fn read(file: impl Read + Seek, table: &mut dyn TableMut, bump: u32) -> Result<Imported> {
    let (mut file, mut writer) = (bolt::Reader::open(file)?, Writer::open(table)?);
    if !file.has("key") {
        return Err(Error::Damaged("it has no bucket of keys"));
    }
    let mut leases = 0;
    file.each("lease", &mut |_, lease| {
        let StoredLease { id, ttl } = StoredLease::decode(lease)?;
        if id == 0 || !(0..=TTL_MAX).contains(&ttl) {
            return Err(Error::Damaged("a lease is malformed"));
        }
        writer.start_lease(id, ttl);
        leases += 1;
        writer.table.spill()
    })?;
    let mut last = Position::after(0);
    file.each("key", &mut |position, kv| {
        let (position, is_deletion) = decode_position(position)?;
        if position <= std::mem::replace(&mut last, position) {
            return Err(Error::Damaged("the revisions are not in order"));
        }
        if kv.is_empty() && !is_deletion {
            return Ok(());
        }
        let change = decode_change(position, is_deletion, kv)?;
        let latest = writer.view().latest(&change.kv.key)?;
        writer.record(&change, latest);
        writer.table.spill()
    })?;
    let mut compacted: Revision = -1;
    file.each("meta", &mut |name, value| {
        if name == SCHEDULED_COMPACTION || name == FINISHED_COMPACTION {
            compacted = compacted.max(decode_position(value)?.0.revision);
        }
        Ok(())
    })?;
    let accounts = read_accounts(&mut file)?;
    let (users, roles) = (accounts.users.len(), accounts.roles.len());
    if accounts != Accounts::default() {
        writer.set_accounts(accounts);
    }
    let revision = last.revision.max(compacted) + i64::from(bump);
    writer.summary.revision = revision;
    writer.summary.compacted = if bump > 0 { revision } else { compacted };
    Ok(Imported {
        summary: writer.finish(),
        leases,
        users,
        roles,
    })
}

fn decode_change(position: Position, is_deletion: bool, kv: &[u8]) -> Result<Change> {
    let mut kv = KeyValue::decode(Bytes::copy_from_slice(kv))?;
    if kv.key.len() > KEY_BYTES_MAX {
        return Err(Error::KeyTooLong(kv.key.len()));
    }
    if is_deletion {
        kv = KeyValue {
            key: kv.key,
            mod_revision: position.revision,
            ..KeyValue::default()
        };
    } else if kv.mod_revision != position.revision || !(1..COUNTER_MAX).contains(&kv.version) {
        return Err(Error::Damaged("a key contradicts its revision"));
    }
    Ok(Change { position, kv })
}
