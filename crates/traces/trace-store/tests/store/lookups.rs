//! The bytes that the lookup of a new trace reads do not grow with the tables, whatever the size of a shard of the cache.

use fjall::{AbstractTree, Database, KeyspaceCreateOptions};
use quorate_storage::lsm::{self, keyspace_options};
use quorate_trace_store::{EmbeddedStore, TraceStore};
use std::path::Path;
use std::time::{Duration, Instant};

use crate::support::{Trace, trace_id};

/// Their Bloom filter has about 50 kB.
const KEYS: u64 = 40_000;
const LOOKUPS: u64 = 200;

/// No shard of such a cache admits that filter, as no shard of 32 MiB admits one of 100 kB with 64 cores.
const CACHE_BYTES: u64 = 32 << 10;

/// One block of a filter, and for a false positive one of the index and one of data.
const LOOKUP_BYTES_MAX: u64 = 5_000;

fn open(dir: &Path) -> Database {
    let load = |database, []: [_; 0]| Ok::<_, fjall::Error>(database);
    lsm::open(dir, &|builder| builder.cache_size(CACHE_BYTES), [], load).unwrap()
}

/// Writes all keys in four tables, and waits until a compaction has merged them with those of the next level.
fn fill(database: &Database, options: fn() -> KeyspaceCreateOptions) {
    let keyspace = database.keyspace("traces", options).unwrap();
    let flush = |numbers: &mut dyn Iterator<Item = u64>| {
        let mut batch = database.batch();
        numbers.for_each(|number| batch.insert(&keyspace, *trace_id(number).bytes(), []));
        batch.commit().unwrap();
        keyspace.rotate_memtable_and_wait().unwrap();
    };
    let wait_for_compaction = || {
        let begun = Instant::now();
        while keyspace.tree.l0_run_count() > 0 {
            assert!(begun.elapsed().as_secs() < 120, "nothing is compacted");
            std::thread::sleep(Duration::from_millis(5));
        }
    };
    // The first table moves to the last level as it is.
    if keyspace.tree.table_count() == 0 {
        flush(&mut (0..100));
        wait_for_compaction();
    }
    (0..4).for_each(|first| flush(&mut (first..KEYS).step_by(4)));
    wait_for_compaction();
}

fn bytes_for_a_lookup(database: &Database) -> u64 {
    let read_by_thread = || {
        let counters = std::fs::read_to_string("/proc/thread-self/io").unwrap();
        let rchar = counters.split_whitespace().nth(1).unwrap();
        rchar.parse::<u64>().unwrap()
    };
    let keyspace = database.keyspace("traces", || unreachable!()).unwrap();
    assert!(keyspace.contains_key(trace_id(7).bytes()).unwrap());
    let before = read_by_thread();
    for number in KEYS..KEYS + LOOKUPS {
        assert!(!keyspace.contains_key(trace_id(number).bytes()).unwrap());
    }
    (read_by_thread() - before) / LOOKUPS
}

#[test]
fn a_lookup_reads_one_small_block_also_after_a_restart() {
    if !quorate_skip::has_file("/proc/thread-self/io", "the bytes that a lookup reads") {
        return;
    }
    let temp = tempfile::tempdir().unwrap();
    let database = open(temp.path());
    fill(&database, keyspace_options);
    assert!(bytes_for_a_lookup(&database) < LOOKUP_BYTES_MAX);
    drop(database);
    assert!(bytes_for_a_lookup(&open(temp.path())) < LOOKUP_BYTES_MAX);
}

#[test]
fn the_tables_of_an_earlier_release_are_pinned_until_they_are_compacted() {
    if !quorate_skip::has_file("/proc/thread-self/io", "the bytes that a lookup reads") {
        return;
    }
    let temp = tempfile::tempdir().unwrap();
    let plain = || Database::builder(temp.path()).cache_size(CACHE_BYTES);
    let earlier = plain().open().unwrap();
    fill(&earlier, KeyspaceCreateOptions::default);
    assert!(bytes_for_a_lookup(&earlier) > 8 * LOOKUP_BYTES_MAX);
    drop(earlier);

    let database = open(temp.path());
    assert!(bytes_for_a_lookup(&database) < LOOKUP_BYTES_MAX);
    let keyspace = database.keyspace("traces", || unreachable!()).unwrap();
    assert!(keyspace.tree.pinned_filter_size() > 0);
    fill(&database, || unreachable!());
    assert_eq!(keyspace.tree.pinned_filter_size(), 0);
    // New keyspaces make fjall compact the tree that has the options.
    for name in ["a", "b", "c"] {
        database.keyspace(name, keyspace_options).unwrap();
    }
    drop((keyspace, database));

    // The earlier release still opens the database.
    let earlier = plain().open().unwrap();
    assert!(bytes_for_a_lookup(&earlier) < LOOKUP_BYTES_MAX);
    assert_has_small_blocks(&earlier, "traces");
}

#[test]
fn the_keyspaces_of_a_new_and_of_an_earlier_store_have_the_same_options() {
    for is_earlier in [false, true] {
        let temp = tempfile::tempdir().unwrap();
        let plain = || Database::builder(temp.path()).open().unwrap();
        if is_earlier {
            drop(plain().keyspace("traces", Default::default).unwrap());
        }
        let store = EmbeddedStore::open(temp.path()).unwrap();
        store.put(&[Trace::new(1, 2, 1).fragment(1)]).unwrap();
        drop(store);
        let database = plain();
        assert_eq!(database.keyspace_count(), 3);
        assert_has_small_blocks(&database, "names");
        assert_has_small_blocks(&database, "partition-");
        let heads = database.keyspace("traces", || unreachable!()).unwrap();
        let config = &heads.config;
        assert_eq!(
            *config.filter_block_partitioning_policy,
            [false, false, false, true]
        );
        assert_eq!(*config.filter_block_pinning_policy, [true]);
        let compaction = config.compaction_strategy.get_config();
        let defaults = KeyspaceCreateOptions::default();
        assert_ne!(compaction, defaults.compaction_strategy.get_config());
    }
}

fn assert_has_small_blocks(database: &Database, prefix: &str) {
    let names = database.list_keyspace_names();
    let name = names.iter().find(|it| it.starts_with(prefix)).unwrap();
    let keyspace = database.keyspace(name, || unreachable!()).unwrap();
    let config = &keyspace.config;
    assert_eq!(*config.filter_block_partitioning_policy, [true], "{name}");
    assert_eq!(*config.index_block_partitioning_policy, [true], "{name}");
}

#[test]
fn a_trace_that_was_absent_before_an_earlier_put_is_amended() {
    for looks_up_another in [false, true] {
        let temp = tempfile::tempdir().unwrap();
        let store = EmbeddedStore::open(temp.path()).unwrap();
        let first = Trace::new(1, 2, 1).fragment(1);
        assert!(store.known(first.trace_id, &first.ids).unwrap().is_none());
        store.put(&[first]).unwrap();
        if looks_up_another {
            assert!(store.known(trace_id(2), &[]).unwrap().is_none());
        }
        let late = Trace::new(1, 3, 1).without_first(2).fragment(2);
        store.put(&[late]).unwrap();
        assert_eq!(store.base(trace_id(1)).unwrap().unwrap().ids.len(), 3);
    }
}
