//! The retained messages in the log of a stopped member, for backups.

use bytes::Bytes;
use quorate::protocol::Machine;
use quorate::protocol::storage::{ReadError, RecordLog};
use quorate::{GroupId, Wire};

use crate::kept::Kept;
use crate::{Member, Options};

/// The authors and bodies of the messages that a stopped member retains in `group` of its `log`, in its delivery order.
///
/// # Errors
///
/// If the records cannot be read.
pub fn salvage(
    log: &RecordLog,
    group: GroupId,
    options: &Options,
) -> Result<Vec<(String, Bytes)>, ReadError> {
    let mut durable = <Member as Machine>::Durable::default();
    log.replay(group, &mut |bytes| {
        Member::apply(&mut durable, &Wire::decode(bytes)?);
        Ok(())
    })?;
    Ok(saved_messages(&durable, options))
}

/// Like [`salvage`], from the durable state.
#[doc(hidden)]
pub fn saved_messages(
    durable: &<Member as Machine>::Durable,
    options: &Options,
) -> Vec<(String, Bytes)> {
    let kept = Kept::recovered(
        &durable.part,
        options.kept_messages,
        options.kept_bytes,
        None,
    );
    let deliveries = kept.after(0, usize::MAX, usize::MAX);
    let posts = deliveries.iter().flat_map(|one| &one.batch.payloads);
    posts
        .map(|post| (post.author().to_owned(), post.body()))
        .collect()
}
