//! The identity of the machine.

/// The name of the host and a newline, as `hostname` prints them. Stored digests depend on this form.
pub fn name_line() -> Vec<u8> {
    std::fs::read("/proc/sys/kernel/hostname").unwrap_or_else(|_| from_uname())
}

fn from_uname() -> Vec<u8> {
    [rustix::system::uname().nodename().to_bytes(), b"\n"].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_is_the_same_without_proc() {
        assert_eq!(name_line(), from_uname());
    }
}
