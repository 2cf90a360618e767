//! The memory that a search uses, and its default limit.

use std::fs;
use std::path::Path;

/// The limit on systems that do not report their memory.
const FALLBACK_BYTES: u64 = 4 << 30;

/// The default limit on the resident memory of a process that searches, in bytes: three quarters of the memory of the
/// machine, or of the limit of the process's control group if that is lower. The rest leaves room for a hash table that
/// doubles its size between two measurements.
pub fn default_memory_limit() -> u64 {
    available(Path::new("/")).map_or(FALLBACK_BYTES, |bytes| bytes / 4 * 3)
}

/// The resident memory of this process, if the system reports it.
pub(crate) fn rss_bytes() -> Option<u64> {
    kibibytes(Path::new("/proc/self/status"), "VmRSS:")
}

fn available(root: &Path) -> Option<u64> {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let mut limits = Vec::from_iter(kibibytes(&root.join("proc/meminfo"), "MemTotal:"));
    for line in groups.lines() {
        let (mount, file, group) = match Vec::from_iter(line.splitn(3, ':'))[..] {
            [_, "", group] => ("sys/fs/cgroup", "memory.max", group),
            [_, "memory", group] => ("sys/fs/cgroup/memory", "memory.limit_in_bytes", group),
            _ => continue,
        };
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let text = fs::read_to_string(root.join(mount).join(group).join(file));
            limits.extend(text.ok().and_then(|text| text.trim().parse::<u64>().ok()));
        }
    }
    limits.into_iter().min()
}

/// Reads a line such as `MemTotal: 4096 kB`, in bytes.
fn kibibytes(file: &Path, name: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kibibytes.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowest_limit_of_machine_and_control_groups_counts() {
        let root = tempfile::tempdir().unwrap();
        let write = |file: &str, text: &str| {
            let file = root.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        };
        assert_eq!(available(root.path()), None);
        write("proc/meminfo", "MemTotal:   8 kB\n");
        assert_eq!(available(root.path()), Some(8192));
        write("proc/self/cgroup", "0::/jobs/one\n");
        write("sys/fs/cgroup/jobs/one/memory.max", "max\n");
        write("sys/fs/cgroup/jobs/memory.max", "4096\n");
        assert_eq!(available(root.path()), Some(4096));
    }
}
