//! Repair of a log that has gaps (runs of damaged records), using the logs of the other members, which may have gaps
//! too.
//!
//! The node merges the intact records of all logs, as in `restore.rs`. This is safe if no decided value is missing, so
//! the repair must show that every majority contains a member that is *accounted for*. A member is accounted for if its
//! log has no gaps, or if its stored [digest](crate::digest) can be reproduced from its intact records together with
//! values from the other logs.
//!
//! Lost promises need no such proof once all members have answered the request for their logs. A proposer with an
//! intact log has recorded its ballot, so the merge restores the promise. A proposer with a damaged log has stopped, so
//! it no longer relies on any promise.
//!
//! If the node's digest shows that its gaps held only keys that are known to be decided, the repair need not wait for
//! absent members. If all members have answered and the proof fails, the node does not start, and the error lists the
//! undecided keys that the repair knows of.
//!
//! The proof has three limits:
//!
//! - A digest covers only the gaps before it, and logs of release 0.4 or earlier have no digest.
//! - The digest does not match if the member has lost a value that no other member had accepted.
//! - The search considers at most 144 keys that the member lacks, or 144 runs of such keys that are consecutive in
//!   another member's log.

use crate::digest::{self, Digest, Vector};
use crate::{Config, Durable, Instance, Paxos, Record, restore};
use quorate_machine::{Machine, NodeId, Piece, Remains, Repair, Value, majority};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of keys that the description of a loss lists.
const NAMED_KEYS_MAX: usize = 8;

/// The summary of one member's log.
struct Log<K> {
    node: NodeId,
    has_gaps: bool,
    /// For each key with a value: the hash of the key and value, and the key's rank in the order in which the keys of
    /// this log first got a value.
    values: BTreeMap<K, (u64, usize)>,
    /// The difference from the log's outline, if the log has gaps and an outline follows the last one.
    shortfall: Option<Shortfall<K>>,
}

/// The difference between a log's outline and the intact records before it.
struct Shortfall<K> {
    difference: Digest,
    /// The hashes of the values in those records.
    values: BTreeMap<K, u64>,
    /// The hashes of the ballots of the keys that those records leave undecided.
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
        // The node's earlier promises may still be in transit, and must match its state. So it copies decided values
        // from the other logs, but keeps its own state for undecided keys.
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

/// Describes the decisions that may be missing from `all`, if there are any.
fn describe_loss<K: Value + Ord, V: Value>(
    config: &Config,
    logs: &[Log<K>],
    all: &Durable<K, V>,
) -> Option<String> {
    // An undecided key contributes only the value of its highest ballot, because the repair keeps no other.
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
    // The digest of the values omits ballots. So it cannot rule out that a member accepted its older value again, under
    // a higher ballot, in a lost record.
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

    /// Returns whether the lost records concern only keys that `all` knows to be decided. No other member is needed then.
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

    /// Returns whether each value in the lost records is also in one of `logs`, and is `usable`.
    fn is_accounted_for(&self, logs: &[Log<K>], usable: impl Fn(&K, u64) -> bool) -> bool {
        let Some(shortfall) = &self.shortfall else {
            return !self.has_gaps;
        };
        let changes = Vec::from_iter(logs.iter().map(|log| shortfall.changes(log, &usable)));
        let singly = changes.iter().flatten().map(|(_, change)| *change);
        // There may be more missing keys than the search can consider. Keys that were lost in one gap or missed in one
        // outage are consecutive in another log, so each such run is also tried as a single candidate.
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

    /// Returns the rank of each usable value that `other` has and this log lacks, and the change that the value would
    /// make to the digest. The result is sorted by rank.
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
