//! A disk that is smaller than what the store may have.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::support::{start, trace, until};

const MIB: u64 = 1 << 20;

/// A small disk, unmounted when this is dropped.
struct SmallDisk(TempDir);

impl SmallDisk {
    /// Mounts it, or says why that is not possible here.
    fn mount() -> Result<Self, String> {
        let dir = TempDir::with_prefix("quorate-test-disk-").unwrap();
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", "size=256m", "none"]);
        let output = mount.arg(dir.path()).output();
        let output = output.map_err(|error| error.to_string())?;
        match output.status.success() {
            true => Ok(SmallDisk(dir)),
            false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
        }
    }

    fn data(&self) -> PathBuf {
        self.0.path().join("data")
    }

    /// Resizes another program's file, so that so much is left.
    fn fill(&self, left: u64) {
        let mut options = File::options();
        let file = options.create(true).append(true);
        let file = file.open(self.0.path().join("of others")).unwrap();
        let length = file.metadata().unwrap().len() + free(self.0.path()) - left;
        file.set_len(length).unwrap();
        rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, length).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Lazily: the collector may still hold it if the test has failed.
        let _ = Command::new("umount")
            .arg("--lazy")
            .arg(self.0.path())
            .status();
    }
}

fn free(dir: &Path) -> u64 {
    let stat = rustix::fs::statvfs(dir).unwrap();
    stat.f_bavail * stat.f_frsize
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn traces_give_way_to_newer_traces_and_not_to_other_programs() {
    let disk = match SmallDisk::mount() {
        Ok(disk) => disk,
        Err(why) => {
            return quorate_skip::skip("a full disk", format!("no disk can be mounted: {why}"));
        }
    };
    let config = "[store]\nmax_size = \"20 GiB\"\n[data]\nreserve = \"16 MiB\"";
    let collector = start(&disk.data(), config).await;
    // A batch takes 2.25 to 3 MiB in the store, and 8 MiB may arrive before anything is deleted.
    let batch = |number: u128| number * 6 + 1..=number * 6 + 6;
    let has = |number| batch(number).all(|id| collector.has(id));
    let store = async |number| {
        let spans = batch(number).map(|id| trace(id, 512 << 10));
        collector.send(spans.collect()).await;
        until("they are stored", || has(number)).await;
    };
    store(0).await;
    disk.fill(10 * MIB);
    until("spans are refused", || collector.get("/readyz").0 == 503).await;
    // The middle of the margin above the reserve, so that logs and journals can grow or shrink without leaving it.
    let in_margin = 52 * MIB;
    disk.fill(in_margin);
    until("spans are accepted", || collector.get("/readyz").0 == 200).await;
    assert!(has(0), "no trace has arrived");

    for number in 1..=5 {
        store(number).await;
        disk.fill(in_margin);
    }
    until("the oldest trace is gone", || !collector.has(1)).await;
    assert!(has(4) && has(5), "the newest stay");
    collector.collector.stop().await.unwrap();
}
