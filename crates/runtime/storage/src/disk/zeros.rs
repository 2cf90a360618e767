//! Zeros ahead of the last round, which make the next syncs cheaper.
//!
//! The sync of an append must also write the file's size and extents, which on ext4 costs a journal commit and a second flush. The
//! sync of an overwrite does not. So a short round that passes the end of the file is followed by zeros, before its sync.
//!
//! | guarantee | how it holds |
//! |---|---|
//! | A torn round differs from a damaged one. | The sectors that a torn write lacks read as zeros, as [`tail`](crate::tail) expects. |
//! | Only the newest file has zeros. | They end within the length that the engine has allocated. The engine therefore cuts the file and syncs it before it creates the next one. |
//! | A closed log has none. | The last round cuts them off. After a crash, the next start does. |
//! | An interrupted creation is recognised. | Zeroing begins once the log has its id. |
//! | Zeros take no space that is needed. | They are written only while the disk [has plenty](crate::space::Space::has_plenty), and never wait for space. |
//! | A failed zeroing is not a failure of the log. | Rounds are appended for a while. A disk that has failed also fails their write or sync. |
//!
//! `fallocate` is no substitute, because the first write to each allocated block changes the extents. Old files are not reused,
//! because their records would hide damage at the end of the log.

use super::LogFile;
use crate::tail::AHEAD_BYTES;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Longer rounds are appended, because writing their bytes twice would cost more than it saves.
const SHORT_ROUND_BYTES: u64 = 32 << 10;

/// Zeros are written page by page, which makes the later syncs slightly cheaper than one long write does.
const PAGE_BYTES: u64 = 4096;

/// The types that `statfs` reports for ext4 and XFS. Zeros gain nothing on file systems that copy on write, such as btrfs, ZFS and
/// APFS, or on tmpfs.
const OVERWRITING_FILE_SYSTEMS: [i128; 2] = [0xef53, 0x5846_5342];

/// Whether the file system of `dir` is known to sync an overwrite faster than an append.
pub(super) fn pay_off_in(dir: &Path) -> bool {
    rustix::fs::statfs(dir).is_ok_and(|it| OVERWRITING_FILE_SYSTEMS.contains(&it.f_type.into()))
}

/// The zeros of the file that is being written. All positions are offsets in that file.
#[derive(Debug, Default)]
pub(super) struct Zeros {
    /// The file has zeros from its last round up to here.
    end: u64,
    /// The length that the engine believes the file to have.
    allocated: u64,
    /// The bytes of short rounds since a long one was appended. No more zeros than that are written, apart from the rest of a page,
    /// so a quiet log stays small and a short round between long ones stays cheap.
    short_bytes: u64,
    /// Zeroing has failed or found too little space, and is not tried again before the rounds reach this position.
    paused_until: u64,
}

impl Zeros {
    pub(super) fn allocate(&mut self, length: u64) {
        self.allocated = length;
    }

    /// Writes further zeros if `round`, which was just written to `file`, has passed the last ones.
    pub(super) fn extend(&mut self, file: &LogFile, round: Range<u64>) {
        let bytes = round.end - round.start;
        if bytes < SHORT_ROUND_BYTES {
            self.short_bytes += bytes;
        } else if round.end > self.end {
            self.short_bytes = 0;
        }
        let wanted = round.end + self.short_bytes.min(AHEAD_BYTES - PAGE_BYTES);
        let wanted = wanted.next_multiple_of(PAGE_BYTES).min(self.allocated);
        let is_due = round.end > self.end.max(self.paused_until) && wanted > round.end;
        if !is_due || bytes >= SHORT_ROUND_BYTES {
            return;
        }
        self.end = round.end;
        if !file.state.space.has_plenty() || self.write_up_to(file, wanted).is_err() {
            self.paused_until = round.end + AHEAD_BYTES;
        }
    }

    fn write_up_to(&mut self, file: &LogFile, end: u64) -> io::Result<()> {
        static PAGE: [u8; PAGE_BYTES as usize] = [0; PAGE_BYTES as usize];
        while self.end < end {
            let start = self.end;
            // A write that fails may still have made the file longer.
            self.end = end.min((start + 1).next_multiple_of(PAGE_BYTES));
            if let Some(faults) = &file.state.faults {
                faults.before_zeroing(self.end - start)?;
            }
            let zeros = &PAGE[..(self.end - start) as usize];
            file.file.write_all_at(zeros, start)?;
        }
        Ok(())
    }

    /// Removes the zeros, if any follow the last round of `file`.
    pub(super) fn cut(&mut self, file: &LogFile, end_of_round: u64) -> io::Result<()> {
        match std::mem::take(&mut self.end) > end_of_round {
            true => file.set_len(end_of_round),
            false => Ok(()),
        }
    }
}
