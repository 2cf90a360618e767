//! How much of the disk the store may use.

use bytesize::ByteSize;
use quorate_collector::Settings;
use quorate_collector::internals::{DiskSpace, problems, room};
use quorate_trace_store::Expired;
use std::sync::atomic::Ordering;

const MIB: u64 = 1 << 20;

#[test]
fn the_store_gives_back_what_the_reserve_lacks() {
    let room = |left, stored| room(256 * MIB, left * MIB, stored * MIB) / MIB;
    assert_eq!(room(600, 100), 316, "as much again as is there");
    assert_eq!(room(350, 400), 366, "34 too much");
    assert_eq!(room(10, 400), 350, "an eighth at a time");
    assert_eq!(room(100, 10), u64::MAX / MIB, "it would not help");
}

#[test]
fn what_is_being_removed_is_not_missed_twice() {
    let dir = tempfile::tempdir().unwrap();
    let space = DiskSpace::new(dir.path(), 256 * MIB);
    space.left.store(350 * MIB, Ordering::Relaxed);
    assert_eq!(space.room(400 * MIB, u64::MAX), 366 * MIB);
    let (traces, bytes) = (1, 40 * MIB);
    space.removed(&Expired { traces, bytes });
    assert_eq!(space.room(360 * MIB, u64::MAX), 366 * MIB);
    space.left.store(390 * MIB, Ordering::Relaxed);
    assert_eq!(space.room(360 * MIB, u64::MAX), 366 * MIB);
}

#[test]
fn sizes_that_the_disk_does_not_have_are_told() {
    let mut config = Settings::default();
    assert!(problems(&config, 100 << 30).is_empty());
    assert!(problems(&config, 1 << 30)[0].contains("store.max_size"));
    config.data.reserve = ByteSize::gib(1);
    assert!(problems(&config, 1 << 30)[0].contains("data.reserve"));
}
