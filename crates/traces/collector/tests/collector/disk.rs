//! A disk that is smaller than what the store may have.

use std::fs::File;
use std::io::Write;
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
        mount.args(["-t", "tmpfs", "-o", "size=512m", "none"]);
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

    /// Others fill the disk until so much is left.
    fn fill(&self, left: u64) {
        let mut file = File::create(self.0.path().join("of others")).unwrap();
        while free(self.0.path()) > left {
            file.write_all(&[0; 1 << 16]).unwrap();
        }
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
async fn the_oldest_traces_make_room_before_spans_are_refused() {
    const TRACES: u128 = 96;
    let disk = match SmallDisk::mount() {
        Ok(disk) => disk,
        Err(why) => {
            return quorate_skip::skip("a full disk", format!("no disk can be mounted: {why}"));
        }
    };
    let config = "[store]\nmax_size = \"20 GiB\"\n[data]\nreserve = \"16 MiB\"";
    let collector = start(&disk.data(), config).await;
    for first in (1..=TRACES).step_by(8) {
        let some = first..first + 8;
        collector
            .send(some.map(|id| trace(id, 512 << 10)).collect())
            .await;
        until("they are stored", || collector.has(first + 7)).await;
    }
    assert!(collector.has(1), "there is room");
    // Spans are still accepted, and 10 MiB of traces are too much.
    disk.fill(70 * MIB);
    until("the oldest trace is gone", || !collector.has(1)).await;
    until("there is room", || free(&disk.data()) > 75 * MIB).await;
    assert!(collector.has(TRACES), "the newest stays");
    assert_eq!(collector.get("/readyz").0, 200);
    collector.send(vec![trace(TRACES + 1, 100)]).await;
    until("a new one is stored", || collector.has(TRACES + 1)).await;
    collector.collector.stop().await.unwrap();
}
