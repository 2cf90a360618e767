//! Room in the memory of a keyspace, made before a write.
//!
//! The tree (fjall 3.1) makes room after a write, and with one thread that can end in a deadlock: each write beyond the
//! limit asks the thread for room through a queue, and after a long compaction the thread itself waits for a place in
//! the full queue, which only it empties. A write that waits for the thread does not notice that it has failed. So the
//! limit is enforced here, and the tree's own check after a write finds nothing to do.

use fjall::{AbstractTree, Database, Keyspace, PersistMode};
use std::time::Duration;

use crate::StoreError;

/// Memory of a keyspace that is not being written to files yet.
pub(super) const MEMTABLE_BYTES: u64 = 16 << 20;

/// Memories that may wait to be written to files: the tree stops writes at four.
const SEALED_MAX: usize = 3;

/// Files that may wait to be compacted: the tree slows writes down from here on.
const RUNS_MAX: usize = 20;

const POLL: Duration = Duration::from_millis(5);

/// Makes room for a write. Waits while the tree is behind.
pub(super) fn make(db: &Database, keyspace: &Keyspace, most: u64) -> Result<(), StoreError> {
    let tree = &keyspace.tree;
    if tree.active_memtable().size() > most {
        keyspace.rotate_memtable()?;
    }
    while tree.sealed_memtable_count() >= SEALED_MAX || tree.l0_run_count() >= RUNS_MAX {
        // Refused if the thread has failed.
        db.persist(PersistMode::Buffer)?;
        std::thread::sleep(POLL);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use fjall::compaction::filter::{
        CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor, Verdict,
    };
    use fjall::{KeyspaceCreateOptions, LsmError};
    use std::sync::{Arc, RwLock};

    const MOST: u64 = 4 << 10;

    /// A compaction that stands still while this is locked, and then works or fails.
    #[derive(Clone)]
    struct Gate(Arc<RwLock<bool>>);

    impl Factory for Gate {
        fn name(&self) -> &str {
            "gate"
        }

        fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
            Box::new(self.clone())
        }
    }

    impl CompactionFilter for Gate {
        fn filter_item(&mut self, _: ItemAccessor<'_>, _: &Context) -> CompactionFilterResult {
            match *self.0.read().unwrap() {
                true => Ok(Verdict::Keep),
                false => Err(LsmError::Io(std::io::Error::other("the disk is gone"))),
            }
        }
    }

    /// Writes while a compaction stands still, until the writer waits for it.
    fn write_beside_a_compaction(works: bool) -> Result<(), StoreError> {
        let temp = tempfile::tempdir().unwrap();
        let gate = Gate(Arc::new(RwLock::new(works)));
        let closed = gate.0.write().unwrap();
        let factory = gate.clone();
        let db = Database::builder(temp.path())
            .worker_threads(1)
            .with_compaction_filter_factories(Arc::new(move |_| Some(Arc::new(factory.clone()))))
            .open()?;
        let options = || KeyspaceCreateOptions::default().max_memtable_size(MOST);
        let keyspace = db.keyspace("values", options)?;
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| {
                for number in 0..3_000_u32 {
                    make(&db, &keyspace, MOST)?;
                    let mut batch = db.batch();
                    batch.insert(&keyspace, (number % 8).to_be_bytes(), [0; 100]);
                    batch.commit()?;
                }
                Ok(())
            });
            while keyspace.tree.sealed_memtable_count() < SEALED_MAX {
                assert!(!writer.is_finished(), "no compaction has stood still");
                std::thread::sleep(POLL);
            }
            drop(closed);
            writer.join().unwrap()
        })
    }

    #[test]
    fn a_write_waits_for_a_compaction_and_goes_on() {
        write_beside_a_compaction(true).unwrap();
    }

    #[test]
    fn a_write_does_not_wait_for_a_compaction_that_has_failed() {
        let refused = write_beside_a_compaction(false).unwrap_err();
        assert!(matches!(refused, StoreError::Stopped), "{refused}");
    }
}
