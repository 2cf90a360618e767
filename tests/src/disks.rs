//! Disks of members that are full or slow.

use crate::cluster::Cluster;
use crate::process::Process;
use crate::wait::DEADLINE;
use quorate_kv::ClientError;
use quorate_skip::skip;
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The file that takes all free space.
const FILLER: &str = "of others";

/// Like [`delay_syncs`], for member `id`, which must be running.
pub fn slow_down(cluster: &Cluster, id: u32, delay: Duration, skipped: &str) -> Option<Process> {
    let pid = cluster.pid(id).expect("the member is running");
    delay_syncs(pid, cluster.dir(), delay, skipped)
}

/// Delays every sync of process `pid` until the result is dropped. Returns once `strace`, whose log is in `dir`, has
/// attached. If `strace` is missing or may not attach, reports with [`skip`] that the test omits `skipped`.
pub fn delay_syncs(pid: u32, dir: &Path, delay: Duration, skipped: &str) -> Option<Process> {
    if Command::new("strace").arg("--version").output().is_err() {
        skip(skipped, "strace is not installed");
        return None;
    }
    let inject = format!("--inject=fdatasync:delay_enter={}", delay.as_micros());
    let mut strace = Command::new("strace");
    strace.args(["--follow-forks", "--trace=fdatasync", &inject]);
    strace.arg(format!("--attach={pid}"));
    let log = dir.join("strace.log");
    let strace = Process::start(&mut strace, &log);
    let began = Instant::now();
    while !is_traced(pid) {
        if !strace.runs() {
            let log = fs::read_to_string(&log).unwrap_or_default();
            let why = log.lines().last().unwrap_or_default();
            skip(skipped, format!("strace cannot attach: {why}"));
            return None;
        }
        assert!(began.elapsed() < DEADLINE, "strace does not attach");
        std::thread::sleep(Duration::from_millis(1));
    }
    Some(strace)
}

fn is_traced(pid: u32) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status"));
    let status = status.expect("the process exists");
    !status.contains("TracerPid:\t0")
}

/// A small disk of its own for each member, unmounted when this is dropped.
pub struct SmallDisks {
    mounted: Vec<PathBuf>,
    dir: TempDir,
}

impl SmallDisks {
    /// Mounts them and puts the members' data there. If that is not possible here, reports with [`skip`] that the test
    /// omits `skipped`.
    pub fn mount(cluster: &Cluster, mib: u32, skipped: &str) -> Option<Self> {
        match SmallDisks::try_mount(cluster, mib) {
            Ok(disks) => Some(disks),
            Err(why) => {
                skip(skipped, format!("no disk can be mounted: {why}"));
                None
            }
        }
    }

    fn try_mount(cluster: &Cluster, mib: u32) -> Result<Self, String> {
        let mut disks = SmallDisks {
            mounted: Vec::new(),
            dir: TempDir::with_prefix("quorate-test-disks-").expect("a temporary directory"),
        };
        for id in cluster.ids() {
            let disk = disks.disk(id);
            fs::create_dir(&disk).expect("a folder in a temporary directory");
            let mut mount = Command::new("mount");
            mount.args(["-t", "tmpfs", "-o", &format!("size={mib}m"), "none"]);
            let output = mount.arg(&disk).output();
            let output = output.map_err(|error| error.to_string())?;
            if !output.status.success() {
                return Err(String::from_utf8_lossy(&output.stderr).into_owned());
            }
            let path = |path: &Path| path.display().to_string();
            let (data, on_disk) = (path(&cluster.data(id)), path(&disks.data(id)));
            cluster.write_config(id, |config| config.replace(&data, &on_disk));
            disks.mounted.push(disk);
        }
        Ok(disks)
    }

    fn disk(&self, id: u32) -> PathBuf {
        self.dir.path().join(id.to_string())
    }

    /// The data directory of member `id`.
    pub fn data(&self, id: u32) -> PathBuf {
        self.disk(id).join("data")
    }

    /// Another program fills the disk of member `id`.
    pub fn fill(&self, id: u32) {
        let mut file = File::create(self.disk(id).join(FILLER)).expect("room for an empty file");
        let full = loop {
            if let Err(error) = file.write_all(&[0; 1 << 16]) {
                break error;
            }
        };
        assert_eq!(full.kind(), ErrorKind::StorageFull);
    }

    /// Undoes [`SmallDisks::fill`].
    pub fn free(&self, id: u32) {
        fs::remove_file(self.disk(id).join(FILLER)).expect("a disk that was filled");
    }
}

/// Whether a write was refused, without any effect, for lack of space.
pub fn is_full(error: &ClientError) -> bool {
    matches!(error, ClientError::Unexpected(why) if why.contains("is nearly full"))
}

impl Drop for SmallDisks {
    fn drop(&mut self) {
        for disk in &self.mounted {
            // Lazily: a member that has just been killed may still hold it.
            let _ = Command::new("umount").arg("--lazy").arg(disk).status();
        }
    }
}
