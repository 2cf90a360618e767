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
    assert_eq!(disk.excess(340, 950, 0), 0, "others have taken the room");
    assert_eq!(disk.excess(330, 1020, 0), 4);
}

/// A disk whose store has deleted a partition that is larger than the margin. 16,000 MiB are stored, and 620 MiB are left.
fn after_a_large_deletion() -> Disk {
    let disk = Disk::new();
    assert_eq!(disk.excess(384, 16_236, 0), 0);
    assert_eq!(disk.excess(364, 16_256, 0), 4);
    disk.0.removed(256 * MIB, true);
    assert_eq!(disk.excess(620, 16_000, 0), 0);
    disk
}

#[test]
fn the_store_rotates_after_others_have_taken_the_room_of_a_deletion() {
    let disk = after_a_large_deletion();
    // Another program keeps 200 MiB. Spans are refused once the store has grown by 164 MiB.
    let deletes = |grown: u64| disk.excess(420 - grown, 16_000 + grown, 0) > 0;
    assert!((0..164).any(deletes), "intake stops with a full store");
}

#[test]
fn temporary_files_after_a_deletion_displace_no_trace() {
    let disk = after_a_large_deletion();
    for stored in (16_000..16_200).step_by(40) {
        // Traces arrive while the file is in the margin. The file then fills the disk, and is removed.
        for (left, grown) in [(380, 0), (340, 40), (250, 40), (0, 40), (420, 40)] {
            assert_eq!(
                disk.excess(left, stored + grown, 0),
                0,
                "{left} MiB are left"
            );
        }
    }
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
