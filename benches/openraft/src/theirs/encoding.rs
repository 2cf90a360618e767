//! The bytes of openraft's entries: numbers of a fixed width, and commands that are decoded without a copy.
//!
//! With postcard for everything, openraft would spend a quarter of its instructions on encoding.

use super::{Command, Types};
use crate::Result;
use bytes::{Buf, BufMut, Bytes};
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use openraft::type_config::alias::{EntryOf, LogIdOf};
use openraft::vote::RaftLeaderId;

/// An entry begins with its term, its leader and its index, and then the length of its command.
const HEAD_BYTES: usize = 3 * 8 + 4;

/// In place of that length, if postcard has encoded a payload without a command.
const OTHER_PAYLOAD: u32 = u32::MAX;

/// An estimate of the encoded length of `entries`.
pub(super) fn entries_bytes(entries: &[EntryOf<Types>]) -> usize {
    let command_bytes = match entries.first().map(|it| &it.payload) {
        Some(EntryPayload::Normal(Command(command))) => command.len(),
        _ => 0,
    };
    entries.len() * (HEAD_BYTES + command_bytes)
}

pub(super) fn write_entries(entries: &[EntryOf<Types>], out: &mut impl BufMut) -> Result {
    for entry in entries {
        let LogIdOf::<Types> { leader_id, index } = entry.log_id;
        let mut head = [0; HEAD_BYTES];
        head[..8].copy_from_slice(&leader_id.term.to_le_bytes());
        head[8..16].copy_from_slice(&leader_id.node_id.to_le_bytes());
        head[16..24].copy_from_slice(&index.to_le_bytes());
        if let EntryPayload::Normal(Command(command)) = &entry.payload {
            head[24..].copy_from_slice(&(command.len() as u32).to_le_bytes());
            out.put_slice(&head);
            out.put_slice(command);
        } else {
            head[24..].copy_from_slice(&OTHER_PAYLOAD.to_le_bytes());
            out.put_slice(&head);
            out.put_slice(&postcard::to_stdvec(&entry.payload)?);
        }
    }
    Ok(())
}

pub(super) fn write_append(
    mut append: AppendEntriesRequest<Types>,
    out: &mut impl BufMut,
) -> Result {
    let entries = std::mem::take(&mut append.entries);
    out.put_slice(postcard::to_slice(&(append, entries.len()), &mut [0; 128])?);
    write_entries(&entries, out)
}

pub(super) fn read_append(bytes: &Bytes) -> Result<AppendEntriesRequest<Types>> {
    let ((mut append, count), mut rest) =
        postcard::take_from_bytes::<(AppendEntriesRequest<Types>, usize)>(bytes)?;
    append.entries.reserve_exact(count.min(rest.len()));
    for _ in 0..count {
        let (head, after) = rest
            .split_first_chunk::<HEAD_BYTES>()
            .ok_or("a truncated entry")?;
        let mut head = &head[..];
        let leader_id = RaftLeaderId::new(head.get_u64_le(), head.get_u64_le());
        let log_id = LogIdOf::<Types>::new(leader_id, head.get_u64_le());
        let payload;
        (payload, rest) = match head.get_u32_le() {
            OTHER_PAYLOAD => postcard::take_from_bytes(after)?,
            length => {
                let parts = after.split_at_checked(length as usize);
                let (command, after) = parts.ok_or("a truncated command")?;
                (
                    EntryPayload::Normal(Command(bytes.slice_ref(command))),
                    after,
                )
            }
        };
        append.entries.push(EntryOf::<Types> { log_id, payload });
    }
    Ok(append)
}
