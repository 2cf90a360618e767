//! The mergeable state of one aggregation.

use std::cmp::Ordering;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap};

use quorate_trace::TraceId;
use serde::{Deserialize, Serialize};

use super::Intervals;
use crate::traceql::{Function, Label};

/// The exponent of the smallest bucket of a histogram that is above zero. The largest has the exponent `-MIN_EXPONENT`.
const MIN_EXPONENT: i32 = -64;

/// Groups of spans, by the values of their `by` fields.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Table {
    fold: Fold,
    pub(super) groups: BTreeMap<Vec<Label>, Group>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Group {
    /// Each lane has one number for each interval, or is empty if nothing was added to it. [`Fold`] describes the lanes.
    pub(super) lanes: Vec<Vec<f64>>,
    /// The slowest span in each of some equal parts of the time range.
    pub(super) exemplars: Vec<Option<Observation>>,
    /// Release 0.9 must be able to decode a table, so this is [encoded apart](Table::details).
    #[serde(skip)]
    pub(super) detail: Detail,
}

/// The data that refines quantiles. Empty if a node of release 0.9 has added to the group.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Detail {
    /// The bounds in each interval.
    pub(super) bounds: Vec<Bounds>,
    /// The negative values of lane 0 again, in the [`bucket`] of their magnitude.
    pub(super) negatives: Vec<Vec<f64>>,
}

/// The least and the greatest value, or NaN if there is none.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Bounds(f64, f64);

impl Bounds {
    fn include(&mut self, other: Bounds) {
        *self = Bounds(self.0.min(other.0), self.1.max(other.1));
    }

    pub(super) fn limit(self, estimate: f64) -> f64 {
        estimate.max(self.0).min(self.1)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Fold {
    /// One lane of counts.
    Count,
    /// A lane of counts and a lane of sums.
    Sum,
    /// One lane, with NaN for intervals without a value.
    Min,
    Max,
    /// One lane of counts for each [`bucket`].
    Histogram,
}

/// A span, as far as an aggregation needs it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Observation {
    pub(super) trace: TraceId,
    pub(super) start_ns: u64,
    pub(super) duration_ns: u64,
    /// The value of the aggregated field; durations are in nanoseconds. It is 0 if spans are only counted.
    pub(super) value: f64,
}

impl Observation {
    /// A total order, so that the choice of exemplars does not depend on the order of spans or nodes.
    #[inline]
    fn is_better_than(&self, other: &Option<Observation>) -> bool {
        other.as_ref().is_none_or(|other| {
            let rest = || (self.start_ns, self.trace).cmp(&(other.start_ns, other.trace));
            let order = self.duration_ns.cmp(&other.duration_ns).then_with(rest);
            order.then_with(|| self.value.total_cmp(&other.value)) == Ordering::Greater
        })
    }
}

/// The lane of a value in a histogram. As in Tempo, a bucket holds the values up to a power of two. Lane 0 holds zero and
/// negative values.
#[inline]
pub(super) fn bucket(value: f64) -> usize {
    if value <= 0.0 {
        return 0;
    }
    // The exponent of the preceding number makes a power of two the end of its own bucket.
    let exponent = ((value.to_bits() - 1) >> 52) as i32 - 1022;
    (exponent.clamp(MIN_EXPONENT, -MIN_EXPONENT) - MIN_EXPONENT + 1) as usize
}

/// The largest value in a lane of a histogram.
pub(super) fn bucket_end(lane: usize) -> f64 {
    match lane {
        0 => 0.0,
        lane => 2f64.powi(lane.min(1 << 10) as i32 - 1 + MIN_EXPONENT),
    }
}

impl Fold {
    fn empty(self) -> f64 {
        match self {
            Fold::Min | Fold::Max => f64::NAN,
            _ => 0.0,
        }
    }

    fn merge(self, lanes: &mut Vec<Vec<f64>>, others: Vec<Vec<f64>>) {
        lanes.resize(lanes.len().max(others.len()), Vec::new());
        for (lane, more) in lanes.iter_mut().zip(others) {
            if lane.is_empty() {
                *lane = more;
            } else {
                let cells = lane.iter_mut().zip(more);
                cells.for_each(|(cell, value)| self.combine(cell, value));
            }
        }
    }

    #[inline]
    fn combine(self, cell: &mut f64, value: f64) {
        *cell = match self {
            Fold::Min => cell.min(value),
            Fold::Max => cell.max(value),
            _ => *cell + value,
        };
    }
}

impl Table {
    /// The detail of each group; empty if no group has any.
    pub(in crate::engine) fn details(&self) -> Vec<&Detail> {
        let all = self.groups.values().map(|group| &group.detail);
        match all.clone().all(|detail| detail.bounds.is_empty()) {
            true => Vec::new(),
            false => all.collect(),
        }
    }

    pub(in crate::engine) fn set_details(&mut self, all: Vec<Detail>) {
        for (group, detail) in self.groups.values_mut().zip(all) {
            group.detail = detail;
        }
    }

    pub(in crate::engine) fn merge(&mut self, other: Table) {
        for (key, more) in other.groups {
            match self.groups.entry(key) {
                Entry::Vacant(entry) => drop(entry.insert(more)),
                Entry::Occupied(mut entry) => entry.get_mut().merge(more, self.fold),
            }
        }
    }
}

impl Group {
    fn merge(&mut self, other: Group, fold: Fold) {
        fold.merge(&mut self.lanes, other.lanes);
        let Detail { bounds, negatives } = &mut self.detail;
        bounds.truncate(other.detail.bounds.len());
        for (own, others) in bounds.iter_mut().zip(other.detail.bounds) {
            own.include(others);
        }
        fold.merge(negatives, other.detail.negatives);
        if bounds.is_empty() {
            negatives.clear();
        }
        for (kept, offered) in self.exemplars.iter_mut().zip(other.exemplars) {
            if offered.is_some_and(|offered| offered.is_better_than(kept)) {
                *kept = offered;
            }
        }
    }
}

/// Fills a table within a memory limit. Groups are named by their position, which callers may cache.
pub(super) struct Builder {
    fold: Fold,
    pub(super) intervals: Intervals,
    /// For each interval, the position of its exemplar; empty if no exemplars are wanted.
    exemplar_of: Vec<u32>,
    positions: HashMap<Vec<Label>, usize, ahash::RandomState>,
    groups: Vec<Group>,
    bytes_max: usize,
    bytes_left: usize,
    /// The memory that the quantiles of one group will need. Other results are no larger than their lanes.
    quantile_bytes: usize,
    has_bounds: bool,
    /// Whether a span was left out for lack of memory.
    pub(super) is_full: bool,
}

impl Builder {
    pub(super) fn new(
        function: &Function,
        intervals: Intervals,
        exemplars: usize,
        max_bytes: usize,
    ) -> Self {
        let (fold, exemplars) = match function {
            Function::Compare(_) => (Fold::Count, 0),
            Function::Rate | Function::Count => (Fold::Count, exemplars),
            Function::Sum(_) | Function::Avg(_) => (Fold::Sum, exemplars),
            Function::Min(_) => (Fold::Min, exemplars),
            Function::Max(_) => (Fold::Max, exemplars),
            Function::Histogram(_) | Function::Quantiles(..) => (Fold::Histogram, exemplars),
        };
        let parts = exemplars.min(intervals.count);
        let exemplar_of = (0..intervals.count).filter(|_| parts > 0);
        let exemplar_of = exemplar_of.map(|interval| (interval * parts / intervals.count) as u32);
        Builder {
            fold,
            intervals,
            exemplar_of: exemplar_of.collect(),
            positions: HashMap::default(),
            groups: Vec::new(),
            bytes_max: max_bytes,
            bytes_left: max_bytes,
            quantile_bytes: match function {
                Function::Quantiles(_, all) => all.len() * intervals.count * size_of::<f64>(),
                _ => 0,
            },
            has_bounds: matches!(function, Function::Quantiles(..)),
            is_full: false,
        }
    }

    /// An empty builder for `count` of these intervals, of which the first begins at `start_ns`. If exemplars are wanted,
    /// it keeps one for each interval.
    pub(super) fn part(&self, start_ns: u64, count: usize) -> Builder {
        Builder {
            fold: self.fold,
            intervals: Intervals {
                start_ns,
                count,
                ..self.intervals
            },
            exemplar_of: (0..count as u32).filter(|_| self.has_exemplars()).collect(),
            positions: HashMap::default(),
            groups: Vec::new(),
            bytes_max: self.bytes_max,
            bytes_left: self.bytes_max,
            quantile_bytes: 0,
            has_bounds: self.has_bounds,
            is_full: false,
        }
    }

    pub(super) fn has_exemplars(&self) -> bool {
        !self.exemplar_of.is_empty()
    }

    /// Adds the table of a [part](Builder::part) that begins with the interval `first`.
    pub(super) fn add_table(&mut self, part: &Table, first: usize) {
        for (key, more) in &part.groups {
            let Some(group) = self.group(key) else {
                continue;
            };
            for (lane, cells) in more.lanes.iter().enumerate() {
                for (interval, value) in (first..).zip(cells) {
                    self.update(group, lane, interval, *value);
                }
            }
            for (lane, cells) in more.detail.negatives.iter().enumerate() {
                for (interval, count) in (first..).zip(cells) {
                    self.count_negative(group, lane, interval, *count);
                }
            }
            let bounds = self.groups[group].detail.bounds.iter_mut().skip(first);
            for (own, more) in bounds.zip(&more.detail.bounds) {
                own.include(*more);
            }
            for (interval, span) in (first..).zip(&more.exemplars) {
                span.iter()
                    .for_each(|span| self.offer_exemplar(group, interval, span));
            }
        }
    }

    pub(super) fn find(&self, key: &[Label]) -> Option<usize> {
        self.positions.get(key).copied()
    }

    /// The group with this key. Returns `None` if it is new and there is no memory for it.
    pub(super) fn group(&mut self, key: &[Label]) -> Option<usize> {
        if let Some(known) = self.find(key) {
            return Some(known);
        }
        let exemplars = self.exemplar_of.last().map_or(0, |last| *last as usize + 1);
        let key_bytes: usize = key.iter().map(Label::size_bytes).sum();
        let exemplar_bytes = exemplars * size_of::<Option<Observation>>();
        let bounds = usize::from(self.has_bounds) * self.intervals.count;
        let quantile_bytes = self.quantile_bytes + bounds * size_of::<Bounds>();
        self.reserve(2 * size_of::<Group>() + key_bytes + exemplar_bytes + quantile_bytes)?;
        self.positions.insert(key.to_vec(), self.groups.len());
        self.groups.push(Group {
            lanes: Vec::new(),
            exemplars: vec![None; exemplars],
            detail: Detail {
                bounds: vec![Bounds(f64::NAN, f64::NAN); bounds],
                negatives: Vec::new(),
            },
        });
        Some(self.groups.len() - 1)
    }

    fn reserve(&mut self, bytes: usize) -> Option<()> {
        let left = self.bytes_left.checked_sub(bytes);
        self.is_full |= left.is_none();
        self.bytes_left = left?;
        Some(())
    }

    /// Adds a span that counts as `weight` spans.
    #[inline]
    pub(super) fn add(&mut self, group: usize, interval: usize, span: &Observation, weight: f64) {
        match self.fold {
            Fold::Count => self.update(group, 0, interval, weight),
            Fold::Histogram => {
                self.update(group, bucket(span.value), interval, weight);
                if let Some(bounds) = self.groups[group].detail.bounds.get_mut(interval) {
                    bounds.include(Bounds(span.value, span.value));
                    if span.value < 0.0 {
                        self.count_negative(group, bucket(-span.value), interval, weight);
                    }
                }
            }
            Fold::Min | Fold::Max => self.update(group, 0, interval, span.value),
            Fold::Sum => {
                self.update(group, 0, interval, weight);
                self.update(group, 1, interval, weight * span.value);
            }
        }
        self.offer_exemplar(group, interval, span);
    }

    #[inline]
    fn offer_exemplar(&mut self, group: usize, interval: usize, span: &Observation) {
        if let Some(part) = self.exemplar_of.get(interval) {
            let kept = &mut self.groups[group].exemplars[*part as usize];
            if span.is_better_than(kept) {
                *kept = Some(*span);
            }
        }
    }

    #[inline]
    fn update(&mut self, group: usize, lane: usize, interval: usize, value: f64) {
        let cells = self.groups[group].lanes.get_mut(lane);
        match cells.and_then(|cells| cells.get_mut(interval)) {
            Some(cell) => self.fold.combine(cell, value),
            None => self.start_lane(group, lane, interval, value),
        }
    }

    #[cold]
    fn count_negative(&mut self, group: usize, lane: usize, interval: usize, count: f64) {
        let mut lanes = std::mem::take(&mut self.groups[group].detail.negatives);
        match lanes
            .get_mut(lane)
            .and_then(|cells| cells.get_mut(interval))
        {
            Some(cell) => *cell += count,
            None => self.add_lane(&mut lanes, lane, interval, count),
        }
        self.groups[group].detail.negatives = lanes;
    }

    #[cold]
    fn start_lane(&mut self, group: usize, lane: usize, interval: usize, value: f64) {
        let mut lanes = std::mem::take(&mut self.groups[group].lanes);
        self.add_lane(&mut lanes, lane, interval, value);
        self.groups[group].lanes = lanes;
    }

    fn add_lane(&mut self, lanes: &mut Vec<Vec<f64>>, lane: usize, interval: usize, value: f64) {
        let known = lanes.len();
        let count = known.max(lane + 1);
        let bytes =
            (count - known) * size_of::<Vec<f64>>() + self.intervals.count * size_of::<f64>();
        if self.reserve(bytes).is_some() {
            lanes.resize(count, Vec::new());
            lanes[lane] = vec![self.fold.empty(); self.intervals.count];
            lanes[lane][interval] = value;
        }
    }

    pub(super) fn build(mut self) -> Table {
        let groups = self.positions.into_iter();
        let groups = groups.map(|(key, at)| (key, std::mem::take(&mut self.groups[at])));
        Table {
            fold: self.fold,
            groups: groups
                .filter(|(_, group)| !group.lanes.is_empty())
                .collect(),
        }
    }
}
