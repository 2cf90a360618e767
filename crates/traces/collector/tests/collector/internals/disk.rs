//! How much of the disk the store may use.

use bytesize::ByteSize;
use quorate_collector::Settings;
use quorate_collector::internals::{DiskSpace, Usage, problems};
use std::sync::atomic::Ordering;

const MIB: u64 = 1 << 20;

/// A disk with a reserve of 256 MiB, and so a margin of 128 MiB. All sizes are in MiB.
struct Disk(DiskSpace);

impl Disk {
    fn new() -> Self {
        Disk(DiskSpace::new(&std::env::temp_dir(), 256 * MIB))
    }

    /// How much the store must delete.
    fn excess(&self, left: u64, stored: u64, queued: u64) -> u64 {
        self.0.left.store(left * MIB, Ordering::Relaxed);
        let (stored, queued) = (stored * MIB, queued * MIB);
        let limit = self.0.store_limit(Usage { stored, queued }, u64::MAX);
        stored.saturating_sub(limit) / MIB
    }
}

#[test]
fn other_programs_displace_no_trace() {
    let disk = Disk::new();
    assert_eq!(disk.excess(2000, 100, 0), 0);
    assert_eq!(disk.excess(1000, 1100, 0), 0, "there is room");
    for left in [380, 300, 255, 0, 300] {
        assert_eq!(disk.excess(left, 1100, 0), 0, "{left} MiB are left");
    }
    assert_eq!(disk.excess(290, 1110, 0), 0, "a partition is worth more");
}

#[test]
fn new_traces_displace_as_much_as_they_take() {
    let disk = Disk::new();
    assert_eq!(disk.excess(384, 1000, 0), 0);
    assert_eq!(disk.excess(364, 1020, 0), 4);
    disk.0.removed(128 * MIB, true);
    assert_eq!(disk.excess(364, 892, 0), 0, "the files are still there");
    assert_eq!(disk.excess(492, 892, 0), 0);
    assert_eq!(disk.excess(300, 950, 0), 0, "others have taken the room");
    assert_eq!(disk.excess(270, 1020, 0), 4);
}

#[test]
fn queued_traces_displace_stored_ones_until_they_are_delivered() {
    let disk = Disk::new();
    assert_eq!(disk.excess(2000, 1000, 500), 0);
    assert_eq!(disk.excess(384, 1000, 0), 0);
    assert_eq!(disk.excess(354, 1000, 30), 14);
    assert_eq!(disk.excess(354, 1000, 0), 0);
}

#[test]
fn sizes_that_the_disk_does_not_have_are_told() {
    let mut config = Settings::default();
    assert!(problems(&config, 100 << 30).is_empty());
    assert!(problems(&config, 1 << 30)[0].contains("store.max_size"));
    config.data.reserve = ByteSize::gib(1);
    assert!(problems(&config, 1 << 30)[0].contains("data.reserve"));
}
