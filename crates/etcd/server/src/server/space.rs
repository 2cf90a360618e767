//! The work that writes a second copy of the store: a defragmentation, and the file of a snapshot.
//!
//! The library keeps the room for one copy free, see [`Reader::copy_bytes`]. Neither begins unless it fits, because the store
//! stops at a full disk, and keeps the output of a failed compaction until the next start.

use super::Server;
use crate::disk::Reader;
use crate::errors::{Reply, stopped, unavailable};
use quorate::protocol::storage::Claim;
use quorate_etcd_core::log::Sweep;
use quorate_etcd_core::log::command::Kind;
use quorate_process::disk;
use std::fs::File;
use std::io::{self, Seek, SeekFrom, Write};
use std::path::PathBuf;
use tonic::Status;

/// The space that a copy leaves to the log and the journal. A shorter copy leaves its own length.
const SPARE_BYTES: u64 = 8 << 20;

impl Server {
    /// The estimated length of a copy of the store.
    pub(crate) fn copy_bytes(&self) -> Reply<u64> {
        let (reader, state) = self.shared.latest.lock().clone().ok_or_else(stopped)?;
        Ok(reader.copy_bytes(state.summary.size_bytes))
    }

    /// The space that is left on the disk; the maximum if the system does not report it.
    pub(crate) fn free_bytes(&self) -> u64 {
        disk::space(&self.config.data).map_or(u64::MAX, |disk| disk.free_bytes)
    }

    /// Claims `bytes` of disk space for `purpose`.
    fn claim(&self, purpose: &str, bytes: u64) -> Reply<Claim> {
        let claim = match self.role.voter() {
            Some(replica) => replica.node().claim_space(bytes).ok(),
            None => Claim::check_fits(&self.config.data, bytes, bytes.min(SPARE_BYTES))
                .ok()
                .map(|()| Claim::default()),
        };
        claim.ok_or_else(|| {
            let (bytes, free) = (bytes.div_ceil(1 << 20), self.free_bytes() >> 20);
            Status::resource_exhausted(format!(
                "No space for {purpose} of {bytes} MiB: the disk has {free} MiB free, which other work may need too. Delete keys \
                 and compact, or free space"
            ))
        })
    }

    /// Rewrites the store without its deleted entries. Batches and reads continue meanwhile.
    pub(crate) async fn defragment(&self) -> Reply<()> {
        let _turn = self.defragmenting.lock().await;
        // The first pass finds the dead values, and the second one rewrites their files.
        for _ in 0..2 {
            let (reader, state) = self.shared.latest.lock().clone().ok_or_else(stopped)?;
            let bytes = reader.rewrite_bytes(state.summary.size_bytes);
            drop(reader);
            let _claim = self.claim("a defragmentation", bytes)?;
            for step in [Reader::compact, Reader::flush] {
                // The tree keeps whatever the latest reader can see. A command without an effect replaces that reader.
                self.apply(Kind::Sweep(Sweep::default())).await?;
                let result = self.role.read(false, step).await;
                result
                    .map_err(unavailable)?
                    .map_err(|error| self.failed_read(error))?;
            }
        }
        Ok(())
    }

    /// An empty temporary file with the space for a snapshot.
    pub(crate) fn snapshot_file(&self) -> Reply<SnapshotFile> {
        // The estimate is generous, so a snapshot is attempted if the history itself fits.
        let least = self.summary().size_bytes;
        let claim = |bytes| self.claim("a snapshot", bytes);
        Ok(SnapshotFile {
            claim: claim(self.copy_bytes()?).or_else(|_| claim(least))?,
            spare_bytes: least.min(SPARE_BYTES),
            file: tempfile::tempfile_in(&self.config.data)?,
            dir: self.config.data.clone(),
        })
    }
}

/// A file whose writes fail before they fill the disk.
pub(crate) struct SnapshotFile {
    pub(crate) file: File,
    dir: PathBuf,
    claim: Claim,
    spare_bytes: u64,
}

impl Write for SnapshotFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if Claim::check_fits(&self.dir, bytes.len() as u64, self.spare_bytes).is_err() {
            return Err(io::Error::other("No space for the rest of the snapshot"));
        }
        let written = self.file.write(bytes)?;
        self.claim.wrote(written as u64);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Seek for SnapshotFile {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.file.seek(to)
    }
}
