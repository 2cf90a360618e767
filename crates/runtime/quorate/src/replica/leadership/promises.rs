//! Lease promises that a member may have made before a restart.
//!
//! With [`Reads::Leased`] the machine itself keeps a promise over a restart. Without it the machine knows nothing of promises. So the
//! first start without it waits until all have ended; a file in the data directory says that there may be some.

use crate::GroupId;
use crate::node::GroupFile;
use crate::replica::options::{PROMISE, Reads};
use std::fs::{self, File};
use std::io;
use std::path::Path;

/// Notes whether the member of `group` with this data directory makes promises; waits until those have ended that it forgets.
pub(in crate::replica) fn remember(data: &Path, group: GroupId, reads: Reads) -> io::Result<()> {
    let note = GroupFile::Promises.path(data, group);
    match reads {
        Reads::Leased => {
            File::create(&note)?.sync_all()?;
            quorate_process::disk::sync_dir(data)
        }
        Reads::Confirmed if note.exists() => {
            std::thread::sleep(PROMISE);
            fs::remove_file(&note)
        }
        Reads::Confirmed => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;

    #[test]
    fn what_a_member_forgets_has_ended() -> io::Result<()> {
        let data = tempfile::tempdir()?;
        let remember = |reads| remember(data.path(), GroupId(1), reads);
        remember(Reads::Confirmed)?;
        remember(Reads::Leased)?;
        let since = Instant::now();
        remember(Reads::Confirmed)?;
        assert!(since.elapsed() >= PROMISE);
        assert_eq!(fs::read_dir(data.path())?.count(), 0);
        Ok(())
    }
}
