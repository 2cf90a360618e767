//! Repair of a damaged log, using the logs of the other members, which may be damaged too. A *gap* is a place in a log
//! where consecutive records are lost.
//!
//! The node merges the intact records of all logs, as in `restore.rs`. The merge is safe only if it misses no decided
//! value. A member is *accounted for* if all values that it stored are known. A decided value was stored by a majority,
//! so no decided value is missing if every majority contains a member that is accounted for.
//!
//! A member whose log has no gaps is accounted for. For a log with gaps, the repair uses the [digest](crate::digest), a
//! hash of the member's state that the log stores. It adds values from the other logs to the intact records. If the
//! result has the stored digest, those are the lost values, and the member is accounted for.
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
    /// For each key that has a value, a pair of a hash and a rank. The hash is computed from the key and its value. The
    /// rank numbers the keys from 0, in the order in which this log first accepted or decided a value for them.
    values: BTreeMap<K, (u64, usize)>,
    /// The difference between the digest stored in the log and the digest computed from its intact records. This is
    /// `None` if the log has no gaps (lost records), or if no digest is stored after the last gap.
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
        // Copy only the decided values from the other logs. For undecided keys, keep this node's own state: `Promised`
        // messages that it sent earlier may still be in transit, and its disk must agree with what they report.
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
    // For an undecided key, the merge keeps only the value with the highest ballot. Any other value of that key is
    // dropped, so it does not count as recovered even if some log still has it.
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
    // The digest of the values does not cover ballots, which leaves one more way to lose a decision:
    // 1. A damaged log holds value A for a key, but the merge keeps value B, which has a higher ballot.
    // 2. A lost record of that log may have accepted A again, under a ballot higher than B's.
    // 3. A may then be decided, although the digest of the log's values still matches.
    // So for such a key, treat that log's member as one whose stored values are unknown.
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

    /// Returns whether `logs` contain every value that this log has lost. The search uses only the values for which
    /// `usable(key, hash)` returns true.
    fn is_accounted_for(&self, logs: &[Log<K>], usable: impl Fn(&K, u64) -> bool) -> bool {
        let Some(shortfall) = &self.shortfall else {
            return !self.has_gaps;
        };
        let changes = Vec::from_iter(logs.iter().map(|log| shortfall.changes(log, &usable)));
        let singly = changes.iter().flatten().map(|(_, change)| *change);
        // This log may lack more keys than the 144 candidates that `is_sum_of_some` considers. To need fewer
        // candidates, also combine keys that are consecutive in another log into one candidate. This helps because a
        // damaged region or an outage usually makes a node miss consecutive keys.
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

    /// Finds the values that the log `other` has and this log lacks, skipping those that `usable` rejects. Returns one
    /// pair per value, sorted by its first part:
    /// - the position of the value's key among the keys of `other`, in log order;
    /// - the bits of this log's digest that would flip if this log stored the value.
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
