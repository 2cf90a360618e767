//! The memory of the process, as the system counts and limits it.

use crate::processes::{parse_kib, read_lossy};
use std::fs;
use std::path::{Path, PathBuf};

/// The memory that this process may use: the lowest limit of its control groups (versions 1 and 2) and their ancestors,
/// or the memory of the machine if that is less. `None` without Linux's `/proc`.
pub fn limit_bytes() -> Option<u64> {
    limit_below(Path::new("/"))
}

/// The physical memory of this process: on macOS, on Windows, and on Linux with `/proc`.
pub fn resident_bytes() -> Option<u64> {
    #[cfg(any(target_os = "macos", windows))]
    return memory_stats::memory_stats().map(|stats| stats.physical_mem as u64);
    #[cfg(not(any(target_os = "macos", windows)))]
    kib_field(Path::new("/proc/self/status"), "VmRSS:")
}

/// The physical memory of this process without mapped files, which the system can evict and read again. `None` without
/// Linux's `/proc`.
pub fn anonymous_bytes() -> Option<u64> {
    kib_field(Path::new("/proc/self/status"), "RssAnon:")
}

/// Disables transparent huge pages for this process. Only Linux has them.
///
/// The allocator asks for huge pages. A page of 2 MiB stays resident while any part of it is in use, and the kernel's
/// background thread merges small pages into huge ones even if all but one were freed (`khugepaged/max_ptes_none`). So
/// memory that was freed after a peak becomes resident again within an hour.
pub fn disable_huge_pages() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::debug!(%error, "cannot disable transparent huge pages");
    }
}

fn kib_field(file: &Path, name: &str) -> Option<u64> {
    parse_kib(&read_lossy(file).ok()?, name)
}

/// `root` is the directory that contains `proc` and `sys`.
fn limit_below(root: &Path) -> Option<u64> {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let mounts = fs::read_to_string(root.join("proc/self/mountinfo")).unwrap_or_default();
    let machine = kib_field(&root.join("proc/meminfo"), "MemTotal:");
    let limits = mounts.lines().filter_map(|line| {
        let mount = Mount::of_memory(line)?;
        mount.limit(root, groups.lines().find_map(|line| mount.group(line))?)
    });
    limits.chain(machine).min()
}

/// A hierarchy of control groups that limits memory.
struct Mount<'a> {
    /// The group that is mounted; in a container often not the root.
    group: &'a str,
    at: &'a str,
    is_v2: bool,
}

impl<'a> Mount<'a> {
    /// Reads a line of `mountinfo`; see proc(5).
    fn of_memory(line: &'a str) -> Option<Self> {
        let (mount, system) = line.split_once(" - ")?;
        let mut mount = mount.split(' ').skip(3);
        let mut system = system.split(' ');
        let (kind, options) = (system.next()?, system.nth(1)?);
        let is_v2 = kind == "cgroup2";
        let has_memory = options.split(',').any(|option| option == "memory");
        (is_v2 || kind == "cgroup" && has_memory).then_some(Mount {
            group: mount.next()?,
            at: mount.next()?,
            is_v2,
        })
    }

    /// The process's group in this hierarchy, if this line of `/proc/self/cgroup` describes the hierarchy.
    fn group<'l>(&self, line: &'l str) -> Option<&'l str> {
        let (_, line) = line.split_once(':')?;
        let (controllers, group) = line.split_once(':')?;
        let is_ours = match self.is_v2 {
            true => controllers.is_empty(),
            false => controllers.split(',').any(|name| name == "memory"),
        };
        is_ours.then_some(group)
    }

    /// The lowest limit from `group` up to the group that is mounted.
    fn limit(&self, root: &Path, group: &str) -> Option<u64> {
        let files: &[&str] = match self.is_v2 {
            // Above `memory.high` the process is slowed down until it hardly runs.
            true => &["memory.max", "memory.high"],
            false => &["memory.limit_in_bytes"],
        };
        let top = root.join(self.at.trim_start_matches('/'));
        let below = Path::new(group).strip_prefix(self.group);
        // A group outside of what is mounted is seen as its root.
        let below = below.unwrap_or(Path::new(""));
        let groups = below.ancestors().map(|group| top.join(group));
        let read = |path: PathBuf| fs::read_to_string(path).ok()?.trim().parse().ok();
        let limits = groups.flat_map(|group| files.iter().map(move |file| group.join(file)));
        limits.filter_map(read).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limit that a process sees whose system has these files.
    fn limit_with(files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        limit_below(root.path())
    }

    const MACHINE: (&str, &str) = (
        "proc/meminfo",
        "MemTotal:       16777216 kB\nMemFree: 1 kB\n",
    );
    const V1: &str = "36 32 0:33 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n\
                         33 32 0:30 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n";

    #[test]
    fn the_limit_is_the_lowest_of_the_groups_around_the_process() {
        let found = limit_with(&[
            MACHINE,
            ("proc/self/mountinfo", V1),
            ("proc/self/cgroup", "4:memory:/pods/one\n1:cpu:/\n0::/\n"),
            (
                "sys/fs/cgroup/memory/memory.limit_in_bytes",
                "9223372036854771712\n",
            ),
            (
                "sys/fs/cgroup/memory/pods/memory.limit_in_bytes",
                "536870912\n",
            ),
            (
                "sys/fs/cgroup/memory/pods/one/memory.limit_in_bytes",
                "1073741824\n",
            ),
        ]);
        assert_eq!(found, Some(512 << 20));
    }

    #[test]
    fn the_limit_of_a_container_that_sees_only_its_own_group_counts() {
        let found = limit_with(&[
            MACHINE,
            (
                "proc/self/mountinfo",
                "36 32 0:33 /docker/ab /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n",
            ),
            ("proc/self/cgroup", "4:memory:/docker/ab\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "268435456\n"),
        ]);
        assert_eq!(found, Some(256 << 20));
    }

    #[test]
    fn the_second_version_of_control_groups_counts() {
        let mounts = "30 23 0:26 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw,nsdelegate\n";
        let found = limit_with(&[
            MACHINE,
            ("proc/self/mountinfo", mounts),
            ("proc/self/cgroup", "0::/quorate.service\n"),
            ("sys/fs/cgroup/quorate.service/memory.max", "max\n"),
            ("sys/fs/cgroup/quorate.service/memory.high", "805306368\n"),
        ]);
        assert_eq!(found, Some(768 << 20));
    }

    #[test]
    fn without_control_groups_the_limit_is_the_memory_of_the_machine() {
        assert_eq!(limit_with(&[MACHINE]), Some(16 << 30));
        assert_eq!(limit_with(&[]), None);
    }

    #[test]
    fn written_memory_is_resident() {
        let before = resident_bytes().unwrap();
        let written = std::hint::black_box(vec![1_u8; 64 << 20]);
        let after = resident_bytes().unwrap();
        assert!(after >= before + (32 << 20), "{before} {after}");
        #[cfg(target_os = "linux")]
        assert!(anonymous_bytes().unwrap() >= 64 << 20);
        drop(written);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn huge_pages_can_be_disabled() {
        disable_huge_pages();
        assert!(rustix::thread::transparent_huge_pages_are_disabled().unwrap());
    }
}
