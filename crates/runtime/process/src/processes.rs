//! The processes of this machine, from Linux's `/proc`.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

/// Length of the clock tick in `/proc/PID/stat`: the kernel's USER_HZ, 100 a second on every architecture
/// that Rust builds for (proc_pid_stat(5); it is not the kernel's own tick rate).
const TICK: Duration = Duration::from_millis(10);

/// A row of the table of processes.
#[derive(Debug, PartialEq, Eq)]
pub struct Process {
    pub id: i32,
    pub parent: i32,
    pub group: i32,
    pub session: i32,
    pub is_zombie: bool,
}

/// The table of processes, which is empty without `/proc`.
pub fn all() -> Vec<Process> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries
        .filter_map(|entry| {
            let id = entry.file_name().to_str()?.parse().ok()?;
            parse_stat(id, &read_lossy(&entry.path().join("stat")).ok()?)
        })
        .collect()
}

/// A path to the running program. With `/proc`, it remains valid when a build or an upgrade has replaced the file.
pub fn executable() -> io::Result<PathBuf> {
    match Path::new("/proc/self/exe") {
        link if link.exists() => Ok(link.to_owned()),
        _ => env::current_exe(),
    }
}

/// The number of threads of this process; `None` without `/proc`.
pub fn thread_count() -> Option<usize> {
    fs::read_dir("/proc/self/task").map(Iterator::count).ok()
}

/// The CPU time that a process has used.
///
/// # Errors
///
/// `NotFound` if there is no such process, and `Unsupported` without `/proc`.
pub fn cpu_time(id: u32) -> io::Result<Duration> {
    let stat = read(Path::new("/proc"), id, "stat")?;
    parse_cpu_time(&stat).ok_or_else(|| ErrorKind::InvalidData.into())
}

/// The most physical memory that a process has had. The errors are those of [`cpu_time`].
pub fn peak_resident_bytes(id: u32) -> io::Result<u64> {
    let status = read(Path::new("/proc"), id, "status")?;
    parse_kib(&status, "VmHWM:").ok_or_else(|| ErrorKind::InvalidData.into())
}

fn read(proc: &Path, id: u32, file: &str) -> io::Result<String> {
    if !proc.join("self").exists() {
        return Err(io::Error::new(
            ErrorKind::Unsupported,
            "this system has no /proc",
        ));
    }
    // `/proc` may belong to another namespace, in which this process has a different id.
    let directory = match id == std::process::id() {
        true => proc.join("self"),
        false => proc.join(id.to_string()),
    };
    read_lossy(&directory.join(file))
}

/// The kernel truncates the name of a program to 15 bytes, even within a character.
pub(crate) fn read_lossy(file: &Path) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&fs::read(file)?).into_owned())
}

/// Parses a line such as `MemTotal: 4096 kB`, in bytes. Unlike the figures of `statm`, these do not depend on the page size.
pub(crate) fn parse_kib(text: &str, name: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kib: u64 = value.strip_suffix("kB")?.trim().parse().ok()?;
    kib.checked_mul(1024)
}

/// Parses the format of `proc_pid_stat(5)`.
pub fn parse_stat(id: i32, stat: &str) -> Option<Process> {
    let (_, after_name) = stat.rsplit_once(") ")?;
    let fields: Vec<&str> = after_name.split(' ').collect();
    let number = |index: usize| fields.get(index)?.parse::<i32>().ok();
    let threads = number(17)?;
    Some(Process {
        id,
        parent: number(1)?,
        group: number(2)?,
        session: number(3)?,
        // A process whose main thread has exited is shown as a zombie while its other threads run.
        is_zombie: matches!(fields.first(), Some(&("Z" | "X"))) && threads <= 1,
    })
}

/// User and system time of all threads, living and ended: fields 14 and 15 of proc_pid_stat(5).
fn parse_cpu_time(text: &str) -> Option<Duration> {
    // Field 2 is the program's name in parentheses, which may itself hold spaces and parentheses.
    let (_, after_name) = text.rsplit_once(')')?;
    let mut times = after_name.split_ascii_whitespace().skip(11);
    let user: u32 = times.next()?.parse().ok()?;
    let system: u32 = times.next()?.parse().ok()?;
    Some(TICK * user.checked_add(system)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ETCD: &str = "4711 (etcd) S 1 4711 4711 0 -1 1077936384 9876 0 3 0 1234 567 8 9 20 0 11 0 \
                        424242 11811160064 5000 18446744073709551615 1 1 0 0 0 0 0 0 2143420159 0 0 0 17 1\n";

    #[test]
    fn user_and_system_time_are_added() {
        assert_eq!(parse_cpu_time(ETCD), Some(Duration::from_millis(18_010)));
    }

    #[test]
    fn a_name_with_parentheses_and_spaces_is_skipped() {
        let text = ETCD.replace("(etcd)", "(a) b (c d)");
        assert_eq!(parse_cpu_time(&text), parse_cpu_time(ETCD));
    }

    #[test]
    fn what_is_not_a_stat_line_is_refused() {
        for text in [
            "",
            "4711 etcd S 1",
            "4711 (etcd) S 1 2 3",
            &ETCD.replace("567", "-1"),
        ] {
            assert_eq!(parse_cpu_time(text), None, "{text:?}");
        }
    }

    #[test]
    fn memory_is_read_in_bytes_whatever_the_name_of_the_program() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(
            &file,
            b"Name:\tpr\xc3\nVmPeak:\t 9 kB\nVmHWM:\t    2048 kB\n",
        )
        .unwrap();
        let status = read_lossy(file.path()).unwrap();
        assert_eq!(parse_kib(&status, "VmHWM:"), Some(2 << 20));
        assert_eq!(parse_kib(&status, "VmRSS:"), None);
    }

    #[test]
    fn a_missing_proc_is_not_reported_as_a_missing_process() {
        let proc = tempfile::tempdir().unwrap();
        let kind = || read(proc.path(), 7, "stat").unwrap_err().kind();
        assert_eq!(kind(), ErrorKind::Unsupported);
        fs::create_dir(proc.path().join("self")).unwrap();
        assert_eq!(kind(), ErrorKind::NotFound);
    }
}
