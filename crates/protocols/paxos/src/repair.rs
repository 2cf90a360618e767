//! Repair of a damaged log, using the logs of the other members, which may be damaged too. A *gap* is a place in a log
//! where consecutive records are lost.
//!
//! The node merges the intact records of all logs, as in `restore.rs`. The merge is safe only if it includes every
//! decided value. A member is *accounted for* if the repair knows every value that the member stored. The merge is safe
//! if every majority contains a member that is accounted for, because each decided value was stored by a majority.
//!
//! A member whose log has no gaps is accounted for. For a log with gaps, the repair uses the [digest](crate::digest), a
//! hash of the member's state that the log stores. The repair adds values from other logs to the intact records. If the
//! result matches the stored digest, all lost values are recovered, and the member is accounted for.
//!
//! The repair need not account for lost promises once all members have sent their logs. A promise matters only to the
//! proposer that received it. A proposer with an intact log has stored the promised ballot, so the merge restores the
//! promise. A proposer with a damaged log has stopped, and no longer relies on the promise.
//!
//! The repair normally waits for the logs of all members. It finishes earlier if this node's digest shows that only
//! records of decided keys were lost. If a decided value may still be missing after all logs have arrived, the node does
//! not start. The error lists the undecided keys in the intact records that may be affected.
//!
//! The repair may be unable to prove that all lost values are recovered, for three reasons:
//!
//! - A stored digest cannot verify records that were written after it. Logs of release 0.4 or earlier have no digest.
//! - A lost value cannot be recovered from other logs if only the damaged member had accepted it.
//! - The search for the lost values considers at most 144 candidates from other logs. A candidate is one key that the
//!   damaged log lacks, or a group of missing keys that are consecutive in another log.

use crate::digest::{self, Digest, Vector};
use crate::{Config, Durable, Instance, Paxos, Record, restore};
use quorate_machine::{Machine, NodeId, Piece, Remains, Repair, Value, majority};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of keys to list in the error message of a failed repair.
const NAMED_KEYS_MAX: usize = 8;

/// The summary of one member's log.
struct Log<K> {
    node: NodeId,
    has_gaps: bool,
    /// Maps each key that has a value to `(hash, rank)`. `hash` is the hash of the key and its value. `rank` is the key's
    /// position in the log: 0 for the first key that got a value, 1 for the second, and so on.
    values: BTreeMap<K, (u64, usize)>,
    /// The difference between the digest stored in the log and the digest computed from its intact records. This is
    /// `None` if the log has no gaps (lost records), or if no digest is stored after the last gap.
    shortfall: Option<Shortfall<K>>,
}

/// Describes what a damaged log has lost. Compares the state hash (digest) stored in the log with the hash of the intact
/// records that precede the stored digest.
struct Shortfall<K> {
    difference: Digest,
    /// Maps each key with a value in the intact records to the hash of its `(key, value)` pair.
    values: BTreeMap<K, u64>,
    /// For each key that is undecided in the intact records, the hash of the key and its ballots.
    ballots: Vec<(K, u64)>,
}

/// Rebuilds this node's records from its damaged log, `own`, and the logs of its `peers`. See [`Machine::repair`].
pub(crate) fn repair<K: Value + Ord, V: Value>(
    config: &Config,
    own: Remains<'_, Record<K, V>>,
    peers: Vec<Remains<'_, Record<K, V>>>,
) -> Repair<Record<K, V>> {
    let have_all_answered = peers.iter().all(|peer| peer.has_answered);
    let answered = peers.into_iter().filter(|peer| peer.has_answered);
    let mut all = Durable::default();
    let mut logs = vec![Log::read(own, &mut all)];
    let mut own_open = all.instances.clone();
    own_open.retain(|_, instance| instance.decided().is_none());
    logs.extend(answered.map(|remains| Log::read(remains, &mut all)));
    if logs[0].is_recovered_exactly(&logs, &all) {
        // Copy only the decided values from the other logs. For undecided keys, keep this node's own state, so that its
        // disk still matches any of its `Promised` messages that are in transit.
        all.instances.retain(|key, instance| {
            instance.decided().is_some()
                || own_open.remove(key).map(|own| *instance = own).is_some()
        });
        return Repair::Complete(records(&all));
    }
    if !have_all_answered {
        return Repair::NeedsAll;
    }
    match describe_loss(config, &logs, &all) {
        None => Repair::Complete(records(&all)),
        Some(what) => Repair::Lost {
            what,
            rest: records(&all),
        },
    }
}

/// Returns an error text if a decided value may be missing from `all`, the merged state of all logs. Returns `None` if
/// the merged state is safe to use.
fn describe_loss<K: Value + Ord, V: Value>(
    config: &Config,
    logs: &[Log<K>],
    all: &Durable<K, V>,
) -> Option<String> {
    // Count a value as recovered only if the merged state keeps it. For an undecided key, the merge keeps only the value
    // with the highest ballot.
    let is_kept = |key: &K, hash: u64| match all.instances.get(key) {
        Some(open @ Instance::Open(_)) => digest::value_hash(key, open) == Some(hash),
        Some(Instance::Decided(_)) | None => true,
    };
    let members = logs.iter().filter(|log| config.members.contains(&log.node));
    let accounted = Vec::from_iter(members.filter(|log| log.is_accounted_for(logs, is_kept)));
    let unaccounted = config.members.len().saturating_sub(accounted.len());
    let quorum = majority(config.members.len());
    let open = || (all.instances.iter()).filter(|(_, instance)| instance.decided().is_none());
    if unaccounted >= quorum {
        let what = "decisions that only the damaged records held";
        return Some(match format_keys(open().map(|(key, _)| key)) {
            Some(names) => format!("{what}, possibly for {names}"),
            None => what.to_owned(),
        });
    }
    // Find the keys for which the merge may have dropped a decided value, although the digests match. This can happen
    // because the digest of the values ignores ballots:
    // 1. A damaged log holds value A for a key, but the merge keeps value B, which has a higher ballot.
    // 2. A lost record of the damaged log may have accepted A again, under a ballot higher than B's.
    // 3. A may therefore be decided.
    // So for that key, count the damaged log among the logs whose values are unknown.
    let contested = open().filter(|(key, _)| {
        let has_other = |log: &Log<K>| {
            let value = log.values.get(key);
            log.has_gaps && value.is_some_and(|(hash, _)| !is_kept(key, *hash))
        };
        unaccounted + accounted.iter().filter(|log| has_other(log)).count() >= quorum
    });
    format_keys(contested.map(|(key, _)| key)).map(|names| format!("the decisions for {names}"))
}

fn format_keys<'a, K: Value>(mut keys: impl Iterator<Item = &'a K>) -> Option<String> {
    let named = keys.by_ref().take(NAMED_KEYS_MAX);
    let named = Vec::from_iter(named.map(|key| format!("{key:?}"))).join(", ");
    match keys.count() {
        0 => Some(named).filter(|named| !named.is_empty()),
        more => Some(format!("{named} and {more} more keys")),
    }
}

fn records<K: Value + Ord, V: Value>(state: &Durable<K, V>) -> Vec<Record<K, V>> {
    let mut records = Vec::new();
    loop {
        let next = state.compact(records.last());
        if next.is_empty() {
            return records;
        }
        records.extend(next);
    }
}

impl<K: Value + Ord> Log<K> {
    /// Returns the summary of one member's log, and merges the log's intact records into the state `all`.
    fn read<V: Value>(remains: Remains<'_, Record<K, V>>, all: &mut Durable<K, V>) -> Self {
        let (mut state, mut ranks, mut shortfall) = (Durable::default(), BTreeMap::new(), None);
        for piece in remains.pieces {
            match piece {
                Piece::Record(record) => {
                    if matches!(record, Record::Accepted { .. } | Record::Decided { .. }) {
                        let rank = ranks.len();
                        ranks.entry(record.key().clone()).or_insert(rank);
                    }
                    Paxos::apply(&mut state, &record);
                }
                Piece::Outline(outline) if remains.has_gaps => {
                    shortfall = Some(Shortfall::new(Digest::from_outline(outline), &state));
                }
                _ => shortfall = None,
            }
        }
        for record in restore::records(all, &state) {
            Paxos::apply(all, &record);
        }
        let values = ranks.into_iter().filter_map(|(key, rank)| {
            let hash = digest::value_hash(&key, state.instances.get(&key)?)?;
            Some((key, (hash, rank)))
        });
        Log {
            node: remains.node,
            has_gaps: remains.has_gaps,
            values: values.collect(),
            shortfall,
        }
    }

    /// Returns whether every record that this log has lost belongs to a key that is decided in `all`, the merged state.
    /// When this is true, the repair finishes without waiting for the remaining members' logs.
    fn is_recovered_exactly<V: Value>(&self, logs: &[Log<K>], all: &Durable<K, V>) -> bool {
        let is_decided = |key: &K| all.instances.get(key).and_then(Instance::decided).is_some();
        let has_all_ballots = |shortfall: &Shortfall<K>| {
            let decided = shortfall.ballots.iter().filter(|(key, _)| is_decided(key));
            let decided = decided.fold(0, |sum, (_, hash)| sum ^ hash);
            [0, decided].contains(&shortfall.difference.ballots)
        };
        self.shortfall.iter().all(has_all_ballots)
            && self.is_accounted_for(logs, |key, _| is_decided(key))
    }

    /// Returns whether `logs` contain every value that this log has lost. The search uses only the values for which
    /// `usable(key, hash)` returns true.
    fn is_accounted_for(&self, logs: &[Log<K>], usable: impl Fn(&K, u64) -> bool) -> bool {
        let Some(shortfall) = &self.shortfall else {
            return !self.has_gaps;
        };
        let changes = Vec::from_iter(logs.iter().map(|log| shortfall.changes(log, &usable)));
        let singly = changes.iter().flatten().map(|(_, change)| *change);
        // Also try each group of keys that are consecutive in another log as a single candidate. This log may lack more
        // than 144 keys, and `is_sum_of_some` considers only 144 candidates. Grouping helps because disk damage or an
        // outage usually makes a node miss consecutive keys.
        let runs = changes.iter().flat_map(|changes| {
            let runs = changes.chunk_by(|(rank, _), (next, _)| rank + 1 == *next);
            runs.map(|run| sum(run.iter().map(|(_, change)| *change)))
        });
        let everything = sum(BTreeSet::from_iter(singly.clone()).into_iter());
        let target = shortfall.difference.values;
        digest::is_sum_of_some(target, singly.clone())
            || digest::is_sum_of_some(target, [everything].into_iter().chain(runs).chain(singly))
    }
}

fn sum(vectors: impl Iterator<Item = Vector>) -> Vector {
    let mut sum = Vector::default();
    vectors.for_each(|vector| digest::add(&mut sum, vector));
    sum
}

impl<K: Value + Ord> Shortfall<K> {
    fn new<V: Value>(outline: Digest, intact: &Durable<K, V>) -> Self {
        let mut difference = Digest::of(intact);
        digest::add(&mut difference.values, outline.values);
        difference.ballots ^= outline.ballots;
        let (mut values, mut ballots) = (BTreeMap::new(), Vec::new());
        for (key, instance) in &intact.instances {
            values.extend(digest::value_hash(key, instance).map(|hash| (key.clone(), hash)));
            if instance.decided().is_none() {
                ballots.push((key.clone(), digest::ballots_hash(key, instance)));
            }
        }
        Shortfall {
            difference,
            values,
            ballots,
        }
    }

    /// Returns one `(rank, bits)` pair for each value that the log `other` has and this log lacks, sorted by `rank`.
    /// Values that `usable` rejects are skipped.
    /// - `rank` is the position of the value's key among the keys of `other`, in log order.
    /// - `bits` are the bits of this log's digest that storing the value would flip.
    fn changes(&self, other: &Log<K>, usable: impl Fn(&K, u64) -> bool) -> Vec<(usize, Vector)> {
        let changes = other.values.iter().filter_map(|(key, (hash, rank))| {
            let own = self.values.get(key);
            let both = own.into_iter().chain([hash]).copied().map(digest::vector);
            (own != Some(hash) && usable(key, *hash)).then(|| (*rank, sum(both)))
        });
        let mut changes = Vec::from_iter(changes);
        changes.sort_unstable();
        changes
    }
}
