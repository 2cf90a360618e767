//! Repair of a damaged log, using the logs of the other members, which may be damaged too. A *gap* is a place in a log
//! where consecutive records are lost.
//!
//! The node merges the intact records of all logs, as in `restore.rs`. The merge is safe only if it misses no decided
//! value. To prove this, the repair shows that every majority contains a member that is *accounted for*, which means
//! that all values that the member stored are known. A member is accounted for if its log has no gaps, or if its intact
//! records and values from the other logs together reproduce its stored [digest](crate::digest).
//!
//! Lost promises are harmless once all members have sent their logs. If the proposer's log is intact, it contains the
//! promised ballot, so the merge restores the promise. If the proposer's log is damaged, the proposer has stopped, so
//! it no longer relies on the promise.
//!
//! The repair normally waits for the logs of all members. It finishes earlier if the node's digest shows that the lost
//! records concerned only keys that are known to be decided. If all logs have arrived and the proof fails, the node
//! does not start. The error then lists the undecided keys that may be affected, as far as they are known.
//!
//! The proof has three limits:
//!
//! - A stored digest says nothing about gaps that follow it in the log. Logs of release 0.4 or earlier have no digest.
//! - A member's digest cannot be reproduced if the member has lost a value that no other member had accepted.
//! - To reproduce a digest, the repair searches among the keys that the member lacks and other logs have. The search
//!   considers at most 144 candidates. A candidate is a single key, or a group of keys that are consecutive in another
//!   member's log.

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
    /// The hash and the rank of each key that has a value. The hash covers the key and the value. The rank is the key's
    /// position when the keys are ordered by their first `Accepted` or `Decided` record in this log.
    values: BTreeMap<K, (u64, usize)>,
    /// How the stored digest differs from the intact records. This is `None` if the log has no gaps, or if no digest
    /// follows the last gap.
    shortfall: Option<Shortfall<K>>,
}

/// The difference between the digest that a log stores and the digest of the intact records before it.
struct Shortfall<K> {
    difference: Digest,
    /// For each key that has a value in the intact records, the hash of the key and the value.
    values: BTreeMap<K, u64>,
    /// For each key that is undecided in the intact records, the hash of the key and its ballots.
    ballots: Vec<(K, u64)>,
}

/// See [`Machine::repair`].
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
        // Copy only the decided values from the other logs, and keep this node's own state for undecided keys.
        // `Promised` messages that the node sent earlier may still be in transit, and must match that state.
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
    // For an undecided key, the merge keeps only the value with the highest ballot. The key's other values are dropped,
    // so they must not count as recovered.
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
    // A damaged log may hold a value that the merge dropped in favor of a higher ballot. A lost record may have
    // accepted that value again under a still higher ballot, and the digest of the values would not show it. So for
    // that key, count the member as not accounted for.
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
    /// Summarizes a log, and adds its intact records to `all`.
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

    /// Returns whether the lost records concern only keys that are decided in `all`, the merged state. If so, the
    /// repair need not wait for the logs of the remaining members.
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

    /// Returns whether every value in this log's lost records can be found in `logs`. A value counts only if `usable`
    /// returns true for its key and hash.
    fn is_accounted_for(&self, logs: &[Log<K>], usable: impl Fn(&K, u64) -> bool) -> bool {
        let Some(shortfall) = &self.shortfall else {
            return !self.has_gaps;
        };
        let changes = Vec::from_iter(logs.iter().map(|log| shortfall.changes(log, &usable)));
        let singly = changes.iter().flatten().map(|(_, change)| *change);
        // This log may lack more keys than `is_sum_of_some` can consider. But keys that were lost in one gap, or missed
        // during one outage, are consecutive in another log. So also try each group of consecutive keys as a single
        // candidate.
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

    /// Finds the `usable` values that `other` has and this log's intact records lack. For each one, returns its key's
    /// rank (position) in `other`, and the vector by which storing the value would change this log's digest. The result
    /// is sorted by rank.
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
