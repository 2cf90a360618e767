//! Reduces a violating history to the steps that matter, by removing ever smaller ranges of steps.
//!
//! Removing a write would make a violation out of every read of its value. Therefore a write stays as long as a
//! remaining read may have seen it. With that rule, an order that explains the whole history also explains the
//! remainder, so the remainder's violation is a proof for the whole history.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use crate::budget::{Budget, Exhausted};
use crate::check::{Decision, Evidence, decide};
use crate::encoded::{Access, Encoded, Entry, Key, Kind, Shape, Token};
use crate::graph::suspects;
use crate::transaction::Transaction;
use crate::{Level, Limit, Outcome};

/// The least work that each trial may use.
const TRIAL_WORK_MIN: u64 = 2_000_000;

/// Returns the reduced history, and whether every trial to remove a further step was decided.
pub(crate) fn minimise(
    history: Encoded,
    evidence: Evidence,
    level: Level,
    budget: &mut Budget,
) -> (Encoded, bool) {
    let trial_work = TRIAL_WORK_MIN.max(budget.spent().saturating_mul(2));
    let mut history = narrow(history, evidence, level, trial_work, budget);
    let mut length = history.accesses().count().div_ceil(2);
    loop {
        let (mut has_shrunk, mut is_minimal) = (false, true);
        // Later steps are removed first, so that the earliest violation remains.
        let mut end = history.accesses().count();
        while end > 0 {
            let range = end.saturating_sub(length)..end;
            end = range.start;
            budget.grant(u64::MAX);
            if budget.spend(history.entries.len()).is_err() {
                return (history, false);
            }
            let Some(smaller) = remove(&history, range, level) else {
                continue;
            };
            match decide(&smaller, level, trial_work, budget) {
                Ok(Decision::Violated(_)) => (history, has_shrunk) = (smaller, true),
                Ok(_) => {}
                Err(Exhausted::Limit(Limit::Time)) => return (history, false),
                Err(_) => is_minimal = false,
            }
        }
        if length == 1 && !has_shrunk {
            return (history, is_minimal);
        }
        length = length.min(history.accesses().count()).div_ceil(2);
    }
}

/// Keeps only the keys that the evidence points to. For a long history that is much quicker than removing ranges.
fn narrow(
    history: Encoded,
    evidence: Evidence,
    level: Level,
    work: u64,
    budget: &mut Budget,
) -> Encoded {
    let restrict = |keys: HashSet<Key>| {
        let entries = history.entries.iter().map(|entry| {
            let accesses = entry.accesses.iter().filter(|it| keys.contains(&it.key));
            Entry {
                accesses: accesses.cloned().collect(),
                ..*entry
            }
        });
        history.with_entries(entries.filter(|it| !it.accesses.is_empty()).collect())
    };
    let Evidence {
        transactions,
        anomaly,
    } = evidence;
    let guess = anomaly.map(|it| restrict(suspects(&it, &transactions, &history.names)));
    guess
        .filter(|it| matches!(decide(it, level, work, budget), Ok(Decision::Violated(_))))
        .unwrap_or_else(|| restrict(transactions.iter().flat_map(Transaction::keys).collect()))
}

/// Removes those accesses in `range` that the remaining reads do not need. Returns `None` if there are none.
pub(crate) fn remove(history: &Encoded, range: Range<usize>, level: Level) -> Option<Encoded> {
    let all: Vec<(&Entry, &Access)> = history.accesses().collect();
    let mut is_kept: Vec<bool> = (0..all.len())
        .map(|index| !range.contains(&index))
        .collect();
    let needs = Needs::new(history, &all, &is_kept, level);
    let mut erased = HashSet::new();
    for index in range.clone() {
        let (entry, access) = all[index];
        // The comparison of an operation of unknown outcome cannot be shown as a read, which would be ignored.
        let completes_cas = entry.outcome == Outcome::Unknown
            && index
                .checked_sub(1)
                .is_some_and(|it| is_kept[it] && all[it].1.kind == Kind::Compare);
        is_kept[index] = match access.kind {
            Kind::Write if completes_cas => true,
            Kind::Write => needs.may_have_seen(entry, access),
            Kind::Append if needs.any_value.contains_key(&access.key) => true,
            // A unique element can be left out of the lists that show it.
            Kind::Append if access.tokens.len() == 1 && needs.written[&access.tokens[0]] == 1 => {
                erased.insert(access.tokens[0]);
                false
            }
            Kind::Append => needs.tokens.contains(&access.tokens[0]),
            Kind::Read | Kind::Compare | Kind::Mismatch => false,
        };
    }
    // A stale read keeps one write of its value, or else it would look like the read of a value that was never written.
    let writes = (0..all.len()).filter(|&index| all[index].1.kind == Kind::Write);
    let mut shown: HashSet<Start> = writes
        .clone()
        .filter(|&it| is_kept[it])
        .map(|it| start(all[it].1))
        .collect();
    let mut spare: Vec<usize> = writes.filter(|&index| !is_kept[index]).collect();
    spare.sort_by_key(|&index| {
        let (entry, access) = all[index];
        let distance = needs
            .values
            .get(&start(access))
            .map(|windows| windows.end().abs_diff(entry.start));
        (entry.outcome == Outcome::Failed, distance)
    });
    for index in spare {
        let start = start(all[index].1);
        let is_initial = start.1.is_none() && history.names.keys[start.0].initial.is_empty();
        is_kept[index] = !is_initial && needs.values.contains_key(&start) && shown.insert(start);
    }
    if is_kept[range].iter().all(|&it| it) {
        return None;
    }

    let mut is_kept = is_kept.into_iter();
    let mut entries = history.entries.clone();
    for entry in &mut entries {
        entry.accesses.retain(|_| is_kept.next() == Some(true));
        for access in &mut entry.accesses {
            if !erased.is_empty() && access.tokens.iter().any(|it| erased.contains(it)) {
                access.tokens = access
                    .tokens
                    .iter()
                    .copied()
                    .filter(|it| !erased.contains(it))
                    .collect();
            }
        }
    }
    entries.retain(|entry| !entry.accesses.is_empty());
    Some(history.with_entries(entries))
}

/// A key and the first token of a value.
type Start = (Key, Option<Token>);

fn start(access: &Access) -> Start {
    (access.key, access.tokens.first().copied())
}

/// The spans of time of which a write must overlap one in order to be the source of some read.
#[derive(Default)]
struct Windows(Vec<(u64, u64)>);

impl Windows {
    /// Sorts the spans, and joins those that overlap. The other methods rely on that.
    fn normalise(&mut self) {
        self.0.sort_unstable();
        self.0.dedup_by(|next, span| {
            let overlaps = next.0 <= span.1;
            if overlaps {
                span.1 = span.1.max(next.1);
            }
            overlaps
        });
    }

    fn overlap(&self, entry: &Entry) -> bool {
        let index = self.0.partition_point(|&(_, end)| end < entry.start);
        self.0
            .get(index)
            .is_some_and(|&(start, _)| start <= entry.end)
    }

    fn end(&self) -> u64 {
        self.0.last().map_or(0, |&(_, end)| end)
    }
}

/// What the remaining reads may have seen.
#[derive(Default)]
struct Needs {
    values: HashMap<Start, Windows>,
    /// The keys with a refused compare-and-set, which may have seen any write.
    any_value: HashMap<Key, Windows>,
    tokens: HashSet<Token>,
    /// How often each token of a list or string is written.
    written: HashMap<Token, usize>,
}

impl Needs {
    fn new(history: &Encoded, all: &[(&Entry, &Access)], is_kept: &[bool], level: Level) -> Self {
        let mut needs = Needs::default();
        let overwrites = Overwrites::new(all);
        for (&(entry, access), &is_kept) in all.iter().zip(is_kept) {
            let key = &history.names.keys[access.key];
            let is_register = key.shape == Shape::Register;
            if access.kind.changes_key() {
                for token in access.tokens.iter().filter(|_| !is_register) {
                    *needs
                        .written
                        .entry(*token)
                        .or_insert(key.initial.contains(token).into()) += 1;
                }
                continue;
            }
            if !is_kept {
                continue;
            }
            let window = match level {
                Level::Linearizable => {
                    (overwrites.latest_before(access.key, entry.start), entry.end)
                }
                _ => (0, u64::MAX),
            };
            if access.kind == Kind::Mismatch {
                needs
                    .any_value
                    .entry(access.key)
                    .or_default()
                    .0
                    .push(window);
                continue;
            }
            needs
                .values
                .entry(start(access))
                .or_default()
                .0
                .push(window);
            if !is_register {
                needs
                    .values
                    .entry((access.key, None))
                    .or_default()
                    .0
                    .push(window);
                needs.tokens.extend(access.tokens.iter());
            }
        }
        let windows = needs
            .values
            .values_mut()
            .chain(needs.any_value.values_mut());
        windows.for_each(Windows::normalise);
        needs
    }

    fn may_have_seen(&self, entry: &Entry, write: &Access) -> bool {
        let mut windows = [
            self.values.get(&start(write)),
            self.any_value.get(&write.key),
        ]
        .into_iter()
        .flatten();
        entry.outcome != Outcome::Failed && windows.any(|it| it.overlap(entry))
    }
}

/// For each key, the ends of its committed writes in ascending order, each with the latest start up to that write.
struct Overwrites(HashMap<Key, Vec<(u64, u64)>>);

impl Overwrites {
    fn new(all: &[(&Entry, &Access)]) -> Self {
        let mut keys: HashMap<Key, Vec<(u64, u64)>> = HashMap::new();
        for (entry, access) in all {
            if access.kind == Kind::Write && entry.outcome == Outcome::Ok {
                keys.entry(access.key)
                    .or_default()
                    .push((entry.end, entry.start));
            }
        }
        for writes in keys.values_mut() {
            writes.sort_unstable();
            for index in 1..writes.len() {
                writes[index].1 = writes[index].1.max(writes[index - 1].1);
            }
        }
        Overwrites(keys)
    }

    /// Returns a time such that every write that ended earlier is overwritten by `time`.
    fn latest_before(&self, key: Key, time: u64) -> u64 {
        let writes = self.0.get(&key).map_or(&[][..], Vec::as_slice);
        let ended = &writes[..writes.partition_point(|&(end, _)| end < time)];
        ended.last().map_or(0, |&(_, start)| start)
    }
}
