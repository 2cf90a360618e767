//! The memory of the process, as the system counts and limits it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use bytesize::ByteSize;

/// The part of the memory that open traces get, of what the process may use: a quarter.
const SHARE: u64 = 4;

/// Memory for open traces if nothing else is set: [`SHARE`] of the container's limit or of the machine's memory, 64 MiB
/// at least and 1 GiB at most.
pub(crate) fn for_open_traces() -> ByteSize {
    static MEMORY: OnceLock<ByteSize> = OnceLock::new();
    *MEMORY.get_or_init(|| share_of(limit(Path::new("/"))))
}

fn share_of(limit: Option<u64>) -> ByteSize {
    let share = limit.map_or(u64::MAX, |limit| limit / SHARE);
    ByteSize::b(share).clamp(ByteSize::mib(64), ByteSize::gib(1))
}

/// Memory that this process may use: the lowest limit of its control groups (versions 1 and 2) and of those around them,
/// or all that the machine has if that is less. `root` is where the files of the system are.
fn limit(root: &Path) -> Option<u64> {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let mounts = fs::read_to_string(root.join("proc/self/mountinfo")).unwrap_or_default();
    let memory = fs::read_to_string(root.join("proc/meminfo")).unwrap_or_default();
    let machine = memory.lines().find_map(|line| {
        let kib = line.strip_prefix("MemTotal:")?.strip_suffix("kB")?;
        kib.trim().parse::<u64>().ok()?.checked_mul(1024)
    });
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
    is_second: bool,
}

impl<'a> Mount<'a> {
    /// Reads a line of `mountinfo`; see proc(5).
    fn of_memory(line: &'a str) -> Option<Self> {
        let (mount, system) = line.split_once(" - ")?;
        let mut mount = mount.split(' ').skip(3);
        let mut system = system.split(' ');
        let (kind, options) = (system.next()?, system.nth(1)?);
        let is_second = kind == "cgroup2";
        let has_memory = options.split(',').any(|option| option == "memory");
        (is_second || kind == "cgroup" && has_memory).then_some(Mount {
            group: mount.next()?,
            at: mount.next()?,
            is_second,
        })
    }

    /// The process's group in this hierarchy, if this line of `/proc/self/cgroup` is about it.
    fn group<'l>(&self, line: &'l str) -> Option<&'l str> {
        let (_, line) = line.split_once(':')?;
        let (controllers, group) = line.split_once(':')?;
        let is_ours = match self.is_second {
            true => controllers.is_empty(),
            false => controllers.split(',').any(|name| name == "memory"),
        };
        is_ours.then_some(group)
    }

    /// The lowest limit from `group` up to the group that is mounted.
    fn limit(&self, root: &Path, group: &str) -> Option<u64> {
        let files: &[&str] = match self.is_second {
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

/// Has the system give this process no huge pages.
///
/// The allocator asks for them. A page of 2 MiB is then there whole as long as any of it is in use, and the
/// kernel's background thread makes such pages of small ones even where all but one were given back
/// (`khugepaged/max_ptes_none`). What had been open at a peak so came back into memory in the course of an hour;
/// at a steady load a quarter of the resident memory was of this kind. CPU per span was the same without.
pub(crate) fn refuse_huge_pages() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::debug!(%error, "cannot disable transparent huge pages");
    }
}

/// Bytes of the process that are in physical memory, where the system tells.
pub(crate) fn resident_bytes() -> Option<u64> {
    #[cfg(target_os = "linux")]
    {
        let text = std::fs::read_to_string("/proc/self/statm").ok()?;
        let pages: u64 = text.split_ascii_whitespace().nth(1)?.parse().ok()?;
        Some(pages * rustix::param::page_size() as u64)
    }
    #[cfg(not(target_os = "linux"))]
    None
}

#[cfg(target_os = "linux")]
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
        limit(root.path())
    }

    const MACHINE: (&str, &str) = (
        "proc/meminfo",
        "MemTotal:       16777216 kB\nMemFree: 1 kB\n",
    );
    const FIRST: &str = "36 32 0:33 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n\
                         33 32 0:30 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n";

    #[test]
    fn the_limit_is_the_lowest_of_the_groups_around_the_process() {
        let found = limit_with(&[
            MACHINE,
            ("proc/self/mountinfo", FIRST),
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
    fn open_traces_get_a_quarter() {
        assert_eq!(limit_with(&[MACHINE]), Some(16 << 30));
        assert_eq!(share_of(Some(512 << 20)), ByteSize::mib(128));
        assert_eq!(share_of(Some(16 << 30)), ByteSize::gib(1));
        assert_eq!(share_of(Some(100 << 20)), ByteSize::mib(64));
        assert_eq!(share_of(None), ByteSize::gib(1));
    }

    #[test]
    fn what_is_written_to_is_resident() {
        let before = resident_bytes().unwrap();
        let written = std::hint::black_box(vec![1_u8; 64 << 20]);
        let after = resident_bytes().unwrap();
        assert!(after >= before + (32 << 20), "{before} {after}");
        drop(written);
    }

    #[test]
    fn huge_pages_are_refused() {
        refuse_huge_pages();
        assert!(rustix::thread::transparent_huge_pages_are_disabled().unwrap());
    }
}
