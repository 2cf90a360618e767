//! CPU time of processes, from Linux's `/proc`.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use quorate_process::processes;
use quorate_tool_support::Failure;

/// CPU time used between two moments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CpuUsed {
    /// By the members together; none when no process ids were given.
    pub(crate) members: Option<Duration>,
    /// By this process; none where there is no `/proc`.
    pub(crate) client: Option<Duration>,
}

/// Counts CPU time from its start to its stop.
pub(crate) struct CpuMeter<'a> {
    pids: &'a [u32],
    members_before: Duration,
    client_before: Option<Duration>,
}

impl<'a> CpuMeter<'a> {
    /// Starts counting for these members and for this process.
    pub(crate) fn start(pids: &'a [u32]) -> Result<Self, Failure> {
        Ok(CpuMeter {
            pids,
            members_before: used_by_all(pids)?,
            client_before: used_by_self(),
        })
    }

    /// Stops counting; fails when a member has ended in between, for its time is lost with it.
    pub(crate) fn stop(self) -> Result<CpuUsed, Failure> {
        let client_after = used_by_self();
        let members = used_by_all(self.pids)?.saturating_sub(self.members_before);
        let client = client_after.zip(self.client_before);
        Ok(CpuUsed {
            members: (!self.pids.is_empty()).then_some(members),
            client: client.map(|(after, before)| after.saturating_sub(before)),
        })
    }
}

/// The most memory that a process has had resident since it began, in bytes.
pub(crate) fn peak_memory(pid: u32) -> Result<u64, Failure> {
    processes::peak_resident_bytes(pid).map_err(failure("memory", pid))
}

fn used_by_self() -> Option<Duration> {
    processes::cpu_time(std::process::id()).ok()
}

fn used_by_all(pids: &[u32]) -> Result<Duration, Failure> {
    let distinct = BTreeSet::from_iter(pids);
    distinct.into_iter().map(|&pid| used_by(pid)).sum()
}

fn used_by(pid: u32) -> Result<Duration, Failure> {
    processes::cpu_time(pid).map_err(failure("CPU time", pid))
}

fn failure(quantity: &str, pid: u32) -> impl FnOnce(io::Error) -> Failure {
    move |error| match error.kind() {
        io::ErrorKind::NotFound => Failure::usage(format!("no process has the id {pid}")),
        _ => Failure::local(format!("reading the {quantity} of process {pid}"))(error),
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn this_process_can_be_read_by_its_id() {
        let before = used_by(std::process::id()).unwrap();
        assert!(used_by_self().unwrap() >= before);
    }

    #[test]
    fn a_process_that_is_named_repeatedly_counts_once() {
        let id = std::process::id();
        while used_by(id).unwrap().is_zero() {}
        assert!(used_by_all(&[id; 3]).unwrap() <= used_by(id).unwrap());
    }

    #[test]
    fn peak_memory_is_read_in_bytes() {
        assert!(peak_memory(std::process::id()).unwrap() > 1 << 20);
    }

    #[test]
    fn a_missing_process_is_named() {
        // Above the largest process id that Linux gives out, 2^22.
        let failure = used_by(4_194_305).unwrap_err();
        assert_eq!(failure.to_string(), "no process has the id 4194305");
    }

    #[test]
    fn without_process_ids_only_the_client_is_counted() {
        let used = CpuMeter::start(&[]).unwrap().stop().unwrap();
        assert_eq!(used.members, None);
        assert!(used.client.is_some());
    }
}
