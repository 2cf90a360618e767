//! The share of the process's memory that open traces get.

use std::sync::OnceLock;

use bytesize::ByteSize;

/// The part of the memory that open traces get, of what the process may use: a quarter.
const SHARE: u64 = 4;

/// Memory for open traces if nothing else is set: [`SHARE`] of the container's limit or of the machine's memory, 64 MiB
/// at least and 1 GiB at most.
pub(crate) fn for_open_traces() -> ByteSize {
    static MEMORY: OnceLock<ByteSize> = OnceLock::new();
    *MEMORY.get_or_init(|| share_of(quorate_process::memory::limit_bytes()))
}

fn share_of(limit: Option<u64>) -> ByteSize {
    let share = limit.map_or(u64::MAX, |limit| limit / SHARE);
    ByteSize::b(share).clamp(ByteSize::mib(64), ByteSize::gib(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_traces_get_a_quarter() {
        assert_eq!(share_of(Some(512 << 20)), ByteSize::mib(128));
        assert_eq!(share_of(Some(16 << 30)), ByteSize::gib(1));
        assert_eq!(share_of(Some(100 << 20)), ByteSize::mib(64));
        assert_eq!(share_of(None), ByteSize::gib(1));
    }
}
