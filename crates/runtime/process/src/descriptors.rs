//! The file descriptors of the process, and how connections and files share them.

use rustix::process::{Resource, getrlimit, setrlimit};

/// Connections also cost memory, so the limit is capped even if descriptors are unlimited.
const DESCRIPTORS_MAX: u64 = 64 << 10;

/// macOS reports an infinite hard limit, but guarantees only `OPEN_MAX`, and may refuse more; see its setrlimit(2).
const RAISED_MAX: u64 = if cfg!(target_os = "macos") {
    10_240
} else {
    DESCRIPTORS_MAX
};

/// The directory with an entry for each open file.
const LISTING: &str = if cfg!(target_os = "macos") {
    "/dev/fd"
} else {
    "/proc/self/fd"
};

/// The largest number of descriptors that clients cannot use.
const RESERVE_MAX: u64 = 128;

/// The refusal for a port that speaks TLS: the alert `internal_error`, unencrypted like all records before a handshake.
pub const TLS_BUSY: [u8; 7] = [21, 3, 3, 0, 2, 2, 80];

/// The callers that a port serves. Clients are refused first and peers last, so that a flood of clients leaves a
/// process observable and in its cluster. Half of the reserve is always left for files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Callers {
    /// Clients of services, and senders of spans. They cannot use the reserve.
    Clients,
    /// Health checks, metrics and queries. They can use a quarter of the reserve.
    Operators,
    /// Other members. They can use half of the reserve.
    Peers,
}

/// The soft limit on open files; `None` if there is no limit.
pub fn limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Raises the soft limit on open files as far as the hard limit allows, up to 65 536 (10 240 on macOS). The usual soft limit
/// of 1024 exists for programs that use `select`. Child processes inherit the new limit. A failure is logged.
pub fn raise_open_files_limit() {
    let mut limits = getrlimit(Resource::Nofile);
    let wanted = limits.maximum.unwrap_or(u64::MAX).min(RAISED_MAX);
    if limits.current.is_some_and(|current| current < wanted) {
        limits.current = Some(wanted);
        if let Err(error) = setrlimit(Resource::Nofile, limits) {
            tracing::warn!(%error, "cannot raise the limit on open files to {wanted}");
        }
    }
}

/// The number of open files, if the system reports it.
pub fn open() -> Option<u64> {
    let entries = std::fs::read_dir(LISTING).ok()?;
    // One entry is the directory itself.
    Some((entries.count() as u64).saturating_sub(1))
}

/// The lowest descriptor number that a connection of `callers` may not have.
pub fn connection_limit(callers: Callers) -> u64 {
    share(limit(), callers)
}

fn share(descriptors: Option<u64>, callers: Callers) -> u64 {
    let descriptors = descriptors.unwrap_or(u64::MAX).min(DESCRIPTORS_MAX);
    let reserve = (descriptors / 4).min(RESERVE_MAX);
    match callers {
        Callers::Clients => descriptors - reserve,
        Callers::Operators => descriptors - reserve + reserve / 4,
        Callers::Peers => descriptors - reserve / 2,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_system_accepts_the_raised_limit() {
        raise_open_files_limit();
        let hard = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
        assert!(limit().is_none_or(|soft| soft >= hard.min(RAISED_MAX)));
    }

    #[test]
    fn connections_leave_descriptors_to_files_peers_and_operators() {
        let shares = |descriptors| {
            [Callers::Clients, Callers::Operators, Callers::Peers]
                .map(|callers| share(descriptors, callers))
        };
        assert_eq!(shares(Some(40)), [30, 32, 35]);
        assert_eq!(shares(Some(1024)), [896, 928, 960]);
        assert_eq!(shares(None), [65408, 65440, 65472]);
    }
}
