//! The calls and files through which the real machine would show: clocks, random bytes, memory and names.

use super::calls::{Action, Call, fail};
use super::exec::SCRATCH_PAGE;
use super::tracee::Entry;
use super::world::{Wait, World};
use super::{MICROSECOND, Result, SECOND, Time};
use nix::libc;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// The time that passes when a thread has used up its readings of the clock.
const SPIN_TIME: Time = 200 * MICROSECOND;

/// The most random bytes that one call returns.
const RANDOM_BYTES: u64 = 1 << 20;

/// These describe the machine's limits and cores or have real random bytes, and do not exist in the simulation.
const HIDDEN: [&str; 6] = [
    "/proc/sys/kernel/random/uuid",
    "/proc/self/cgroup",
    // glibc counts the cores here if `/sys` does not list them. The number of its reads depends on the counters in the file.
    "/proc/stat",
    "/sys/fs/cgroup",
    "/sys/devices/system/cpu",
    "/sys/devices/system/node",
];

/// The directories of `LD_LIBRARY_PATH`, without any that contains the run's own directory `dir`.
pub(super) fn library_dirs(dir: &Path) -> Vec<PathBuf> {
    let list = std::env::var_os("LD_LIBRARY_PATH").unwrap_or_default();
    Vec::from_iter(std::env::split_paths(&list).filter(|it| !dir.starts_with(it)))
}

impl World<'_> {
    /// Whether a call looks for a file in `LD_LIBRARY_PATH`. Cargo lists other directories there for each selection of
    /// packages, so such a call must take no time and draw no random number.
    pub(super) fn is_library_search(&self, entry: &Entry) -> bool {
        matches!(entry.number, libc::SYS_openat | libc::SYS_newfstatat) && {
            let path = self.memory().path(entry.arguments[1]);
            self.library_dirs.iter().any(|dir| path.starts_with(dir))
        }
    }

    pub(super) fn read_clock(&mut self, call: &Call) -> Result<Action> {
        let [a, b, ..] = call.entry.arguments;
        let wall = self.clock().read(libc::CLOCK_REALTIME, self.now);
        match call.entry.number {
            libc::SYS_time => self.fill(a, &[wall / SECOND], (wall / SECOND) as i64),
            libc::SYS_gettimeofday => self.fill(a, &[wall / SECOND, wall % SECOND / 1000], 0),
            _ if !call.has_waited => Ok(Action::Wait(Wait::Time, self.now + SPIN_TIME)),
            _ => {
                let time = self.clock().read(a as i32, self.now);
                self.fill(b, &[time / SECOND, time % SECOND], 0)
            }
        }
    }

    pub(super) fn random_bytes(&mut self, address: u64, length: u64) -> Result<Action> {
        let mut bytes = vec![0; length.min(RANDOM_BYTES) as usize];
        self.process().random.fill(&mut bytes);
        match self.memory().write(address, &bytes) {
            Ok(()) => Ok(Action::Return(bytes.len() as i64)),
            Err(_) => fail(libc::EFAULT),
        }
    }

    /// Gives a call another file, if the path in its argument `index` describes the machine.
    pub(super) fn system_file(&mut self, call: &Call, index: usize) -> Result<Action> {
        let path = self.memory().path(call.entry.arguments[index]);
        if HIDDEN.iter().any(|hidden| path.starts_with(hidden)) {
            return fail(libc::ENOENT);
        }
        let Some(text) = self.contents(&path, call)? else {
            return Ok(Action::Pass);
        };
        // Another process may be reading the previous file.
        let name = path.file_name().unwrap_or_default();
        let substitute = self.dir.join("system").join(name);
        if !fs::read(&substitute).is_ok_and(|old| old == text.as_bytes()) {
            let _ = fs::remove_file(&substitute);
            fs::write(&substitute, text)?;
        }
        let string = [substitute.as_os_str().as_bytes(), &[0]].concat();
        self.memory().write(SCRATCH_PAGE, &string)?;
        call.execute_with(index, SCRATCH_PAGE).map(Action::Return)
    }

    fn contents(&self, path: &Path, call: &Call) -> Result<Option<String>> {
        Ok(Some(match path.to_str().unwrap_or_default() {
            // Where this device exists, AWS-LC takes no entropy from the jitter of the processor.
            "/dev/sysgenid" => "\0".repeat(4),
            "/etc/hosts" => format!("127.0.0.1 localhost\n{}", self.names),
            "/etc/nsswitch.conf" => "passwd: files\ngroup: files\nhosts: files\n".to_owned(),
            "/proc/sys/kernel/hostname" => format!("host{}\n", self.host_number()),
            "/proc/meminfo" => "MemTotal: 16777216 kB\nMemAvailable: 8388608 kB\n".to_owned(),
            "/proc/self/stat" => format!("1 (program) R{}\n", " 0".repeat(49)),
            "/proc/self/status" => {
                let real = fs::read_to_string(format!("/proc/{}/status", call.entry.thread))?;
                let lines = real.split_inclusive('\n');
                let kept = lines.filter(|it| it.starts_with("SigIgn") || it.starts_with("SigCgt"));
                let memory = "VmHWM:\t50000 kB\nVmRSS:\t50000 kB\nRssAnon:\t50000 kB\n";
                memory.to_owned() + &String::from_iter(kept)
            }
            _ => return Ok(None),
        }))
    }
}
