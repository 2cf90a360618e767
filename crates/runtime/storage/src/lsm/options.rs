//! Options of fjall with which the cost of a lookup depends neither on the size of a table nor on the number of cores.
//!
//! By default, most tables have one Bloom filter and one index, of up to megabytes, which are read through the block cache. That
//! cache has four shards for each core, 256 at most, and admits no block above 80 % of a shard. So on a larger machine every
//! lookup would read and hash a whole filter. With these options, filters and indexes are written in blocks of 4 KiB.
//!
//! The tables that earlier releases wrote keep their large blocks until a compaction replaces them. Those blocks are pinned,
//! which takes about two bytes of memory for each key. Pinning has no effect on a partitioned table.

use super::directory::{KEYSPACES, Lock};
use super::opening::{Configure, Named};
use fjall::config::{PartitioningPolicy, PinningPolicy};
use fjall::{Database, KeyspaceCreateOptions};
use lsm_tree::{AbstractTree, SequenceNumberCounter};
use std::collections::BTreeMap;
use std::path::Path;

/// The keyspace in which fjall lists the others, with their options.
pub(super) const CATALOG: &str = "0";

/// Stored options, by their keys in the catalog.
type Settings = BTreeMap<Vec<u8>, Vec<u8>>;

/// The options from which every keyspace starts: its filters and indexes are read in small blocks.
pub fn keyspace_options() -> KeyspaceCreateOptions {
    KeyspaceCreateOptions::default()
        .filter_block_partitioning_policy(PartitioningPolicy::all(true))
        .filter_block_pinning_policy(PinningPolicy::all(true))
        .index_block_partitioning_policy(PartitioningPolicy::all(true))
        .index_block_pinning_policy(PinningPolicy::all(true))
}

/// Opens the database in `dir` with the settings that `configure` makes. Its existing keyspaces get the policies for filters,
/// indexes and compaction that `named` gives them, or else those of [`keyspace_options`]. If those cannot be written, as on a full
/// disk, it logs a warning, and the next opening tries again.
pub(super) fn open_database(
    dir: &Path,
    configure: Configure<'_>,
    named: &[Named<'_>],
) -> fjall::Result<Database> {
    let open = || configure(Database::builder(dir)).open();
    let database = open()?;
    let changes = changed_settings(&database, named)?;
    if changes.is_empty() {
        return Ok(database);
    }
    drop(database);
    let lock = Lock::try_take(dir)?.ok_or(fjall::Error::Locked)?;
    if let Err(error) = store_settings(dir, changes) {
        let dir = dir.display();
        tracing::warn!(%dir, %error, "cannot update the options of the database; lookups may be slow");
    }
    drop(lock);
    open()
}

fn changed_settings(database: &Database, named: &[Named<'_>]) -> fjall::Result<Settings> {
    let mut changes = Settings::new();
    for name in database.list_keyspace_names() {
        let own = named.iter().find(|(own, _)| **own == *name);
        let wanted = own.map_or_else(keyspace_options, |(_, options)| options());
        let keyspace = database.keyspace(&name, keyspace_options)?;
        let stored = settings(keyspace.id(), &keyspace.config);
        let wanted = settings(keyspace.id(), &wanted).into_iter();
        changes.extend(wanted.filter(|(key, value)| stored.get(key).is_some_and(|it| it != value)));
    }
    Ok(changes)
}

/// The options that may change in the life of a keyspace, as fjall 3.1 stores them. A policy is the length of a list, and its items.
fn settings(keyspace: u64, options: &KeyspaceCreateOptions) -> Settings {
    let key = |name: &[u8]| [b"c", &keyspace.to_be_bytes()[..], name].concat();
    let policy = |name: &str, levels: &[bool]| {
        let items = levels.iter().map(|is_on| u8::from(*is_on));
        let value = [levels.len() as u8].into_iter().chain(items).collect();
        (key(format!("{name}_policy").as_bytes()), value)
    };
    let mut settings = Settings::from([
        policy(
            "filter_block_partitioning",
            &options.filter_block_partitioning_policy,
        ),
        policy("filter_block_pinning", &options.filter_block_pinning_policy),
        policy(
            "index_block_partitioning",
            &options.index_block_partitioning_policy,
        ),
        policy("index_block_pinning", &options.index_block_pinning_policy),
    ]);
    let compaction = options.compaction_strategy.get_config().into_iter();
    settings.extend(compaction.map(|(name, value)| (key(&name), value.to_vec())));
    settings
}

/// fjall has no call that changes the options of a keyspace. It keeps them in the tree `keyspaces/0`, to which this adds one
/// table atomically, as fjall does for a new keyspace.
fn store_settings(dir: &Path, settings: Settings) -> lsm_tree::Result<()> {
    let (path, sequence) = (
        dir.join(KEYSPACES).join(CATALOG),
        SequenceNumberCounter::new(0),
    );
    let visible = SequenceNumberCounter::new(0);
    let tree = lsm_tree::Config::new(path, sequence.clone(), visible).open()?;
    // A compaction orders the values of a key by their sequence numbers.
    sequence.set(tree.get_highest_seqno().map_or(0, |highest| highest + 1));
    let mut ingestion = tree.ingestion()?;
    for (key, value) in settings {
        ingestion.write(key, value)?;
    }
    ingestion.finish()
}
