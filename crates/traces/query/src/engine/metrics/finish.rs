//! The second step of metrics: from merged tables to time series, with the labels that Tempo gives them.

use std::collections::BTreeMap;

use quorate_trace::TraceId;

use super::Intervals;
use super::table::{Group, Observation, Table, bucket, bucket_end};
use crate::traceql::{Aggregation, Arithmetic, Function, Label, Metrics};

const NAME: &str = "__name__";

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct TimeSeries {
    pub(crate) labels: Vec<(String, Label)>,
    /// One value for each interval; it is not finite where there is no sample.
    pub(crate) values: Vec<f64>,
    pub(crate) exemplars: Vec<Exemplar>,
}

/// A span that has contributed to a series.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Exemplar {
    pub(crate) trace: TraceId,
    pub(crate) start_ns: u64,
    interval: usize,
    /// The span's own value. Without one, the exemplar is drawn on the series.
    own_value: Option<f64>,
}

impl TimeSeries {
    pub(crate) fn value_of(&self, exemplar: &Exemplar) -> f64 {
        exemplar.own_value.unwrap_or(self.values[exemplar.interval])
    }

    fn total(&self) -> f64 {
        self.values.iter().filter(|value| value.is_finite()).sum()
    }

    /// The labels by which arithmetic pairs series.
    fn identity(&self) -> Vec<(String, Label)> {
        let labels = self.labels.iter().filter(|(name, _)| name != NAME);
        let mut labels: Vec<_> = labels.cloned().collect();
        labels.sort();
        labels
    }
}

/// Evaluates the expression. `tables` has one table for each of its aggregations, from left to right.
pub(super) fn series(
    metrics: &Metrics,
    tables: &mut dyn Iterator<Item = Table>,
    intervals: Intervals,
) -> Vec<TimeSeries> {
    let mut of = |inner: &Metrics| series(inner, tables, intervals);
    let mut all = match metrics {
        Metrics::Constant(value) => vec![TimeSeries {
            labels: Vec::new(),
            values: vec![*value; intervals.count],
            exemplars: Vec::new(),
        }],
        Metrics::Arithmetic(left, operator, right) => arithmetic(of(left), *operator, of(right)),
        Metrics::Filter(inner, comparison, limit) => {
            let mut all = of(inner);
            for value in all.iter_mut().flat_map(|series| &mut series.values) {
                let order = (*value).partial_cmp(limit);
                if !order.is_some_and(|order| comparison.accepts(order)) {
                    *value = f64::NAN;
                }
            }
            all
        }
        Metrics::TopK(inner, count) => rank(of(inner), *count, -1.0, intervals),
        Metrics::BottomK(inner, count) => rank(of(inner), *count, 1.0, intervals),
        Metrics::Aggregation(aggregation) => match (tables.next(), &aggregation.function) {
            (table, Function::Compare(compare)) => {
                table.map_or_else(Vec::new, |table| comparison(table, compare.top, intervals))
            }
            (table, function) => {
                let mut groups = table.map(|table| table.groups).unwrap_or_default();
                // No match is a count of zero. Without a series, panels and alerts would report missing data.
                if aggregation.by.is_empty() && matches!(function, Function::Rate | Function::Count)
                {
                    groups.entry(Vec::new()).or_default();
                }
                let groups = groups.into_iter();
                let series =
                    groups.map(|(key, group)| of_group(aggregation, key, &group, intervals));
                series.flatten().collect()
            }
        },
    };
    all.retain(|series| series.values.iter().any(|value| value.is_finite()));
    for series in &mut all {
        let has_sample = |exemplar: &Exemplar| series.values[exemplar.interval].is_finite();
        series.exemplars.retain(has_sample);
    }
    all
}

impl Group {
    fn cell(&self, lane: usize, interval: usize) -> Option<f64> {
        self.lanes.get(lane)?.get(interval).copied()
    }

    fn count(&self, lane: usize, interval: usize) -> f64 {
        self.cell(lane, interval).unwrap_or(0.0)
    }

    /// Estimates a quantile as Tempo does: it finds the bucket of the span at that rank, and interpolates exponentially.
    /// Unlike Tempo's, the estimate lies within the values, and an interval without spans has none.
    fn quantile(&self, quantile: f64, interval: usize) -> f64 {
        let counts = (0..self.lanes.len()).map(|lane| (lane, self.count(lane, interval)));
        let counts = counts.filter(|(_, count)| *count > 0.0);
        let total: f64 = counts.clone().map(|(_, count)| count).sum();
        let rank = (quantile * total).ceil().max(1.0).min(total);
        let bounds = self.detail.bounds.get(interval);
        let limited = |estimate| bounds.map_or(estimate, |bounds| bounds.limit(estimate));
        let mut below = 0.0;
        for (lane, cells) in self.detail.negatives.iter().enumerate().rev() {
            let count = cells.get(interval).copied().unwrap_or(0.0);
            if count > 0.0 && below + count >= rank {
                // A negative bucket begins with its greatest magnitude.
                let before = (rank - below - 1.0).max(0.0);
                return limited(-bucket_end(lane) * (-before / count).exp2());
            }
            below += count;
        }
        // Lane 0 includes the negative values.
        below = 0.0;
        for (lane, count) in counts {
            if below + count >= rank {
                return limited(bucket_end(lane) * ((rank - below) / count - 1.0).exp2());
            }
            below += count;
        }
        f64::NAN
    }
}

fn of_group(
    aggregation: &Aggregation,
    key: Vec<Label>,
    group: &Group,
    intervals: Intervals,
) -> Vec<TimeSeries> {
    let function = &aggregation.function;
    let names = aggregation.by.iter().map(|named| named.name.clone());
    let labels: Vec<_> = names.zip(key).collect();
    // Tables have durations in nanoseconds, and series have them in seconds.
    let unit = match function.field() {
        Some(field) if field.is_duration() => 1e9,
        _ => 1.0,
    };
    let spans = group.exemplars.iter().flatten();
    let spans = spans.filter_map(|span| Some((span, intervals.at(span.start_ns)?)));
    let has_own_value = !matches!(
        function,
        Function::Rate | Function::Count | Function::Histogram(_)
    );
    let build = |label: Option<(&str, Label)>,
                 value: &dyn Fn(usize) -> f64,
                 owns: &dyn Fn(&Observation, usize) -> bool| {
        let name = || {
            labels
                .is_empty()
                .then(|| (NAME, Label::text(function.name())))
        };
        let label = label.or_else(name);
        let label = label.map(|(name, value)| (name.to_owned(), value));
        let exemplars = spans.clone().filter(|(span, at)| owns(span, *at));
        let exemplars = exemplars.map(|(span, interval)| Exemplar {
            trace: span.trace,
            start_ns: span.start_ns,
            interval,
            own_value: has_own_value.then_some(span.value / unit),
        });
        TimeSeries {
            labels: labels.iter().cloned().chain(label).collect(),
            values: (0..intervals.count).map(value).collect(),
            exemplars: exemplars.collect(),
        }
    };
    let single = |value: &dyn Fn(usize) -> f64| vec![build(None, value, &|_, _| true)];
    let sum = |at| match group.count(0, at) > 0.0 {
        true => group.count(1, at) / unit,
        false => f64::NAN,
    };
    match function {
        Function::Rate => single(&|at| group.count(0, at) / (intervals.step_ns as f64 / 1e9)),
        Function::Count | Function::Compare(_) => single(&|at| group.count(0, at)),
        Function::Min(_) | Function::Max(_) => {
            single(&|at| group.cell(0, at).unwrap_or(f64::NAN) / unit)
        }
        Function::Sum(_) => single(&sum),
        Function::Avg(_) => single(&|at| sum(at) / group.count(0, at)),
        Function::Histogram(_) => {
            let lanes = (0..group.lanes.len()).filter(|lane| !group.lanes[*lane].is_empty());
            let series = lanes.map(|lane| {
                let label = ("__bucket", Label::float(bucket_end(lane) / unit));
                let owns = |span: &Observation, _| bucket(span.value) == lane;
                build(Some(label), &|at| group.count(lane, at), &owns)
            });
            series.collect()
        }
        Function::Quantiles(_, quantiles) => {
            let series = quantiles.iter().map(|quantile| {
                // An exemplar belongs to the nearest quantile.
                let owns = |span: &Observation, at| {
                    let distance =
                        |quantile: f64| (group.quantile(quantile, at) - span.value).abs();
                    let all = quantiles.iter();
                    all.min_by(|a, b| distance(**a).total_cmp(&distance(**b))) == Some(quantile)
                };
                let label = ("p", Label::float(*quantile));
                build(
                    Some(label),
                    &|at| group.quantile(*quantile, at) / unit,
                    &owns,
                )
            });
            series.collect()
        }
    }
}

/// For each attribute and each side of `compare`: its most frequent values, and the total of all its values.
fn comparison(table: Table, top: usize, intervals: Intervals) -> Vec<TimeSeries> {
    let mut attributes: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (key, group) in &table.groups {
        if let [Label::Bool(is_selected), Label::Text(name), value @ ..] = &key[..] {
            let values = attributes.entry((*is_selected, name)).or_default();
            values.push((value.first(), group));
        }
    }
    let mut all = Vec::new();
    for ((is_selected, name), groups) in attributes {
        let side = if is_selected { "selection" } else { "baseline" };
        let series = |kind: &str, value: &Label, count: &dyn Fn(usize) -> f64| TimeSeries {
            labels: vec![
                ("__meta_type".to_owned(), Label::text(kind)),
                (name.clone(), value.clone()),
            ],
            values: (0..intervals.count).map(count).collect(),
            exemplars: Vec::new(),
        };
        let values = groups.iter();
        let values = values
            .filter_map(|(value, group)| Some(series(side, (*value)?, &|at| group.count(0, at))));
        let mut values: Vec<_> = values.collect();
        keep_largest(&mut values, top);
        all.append(&mut values);
        let total = |at| groups.iter().map(|(_, group)| group.count(0, at)).sum();
        all.push(series(&format!("{side}_total"), &Label::Nil, &total));
    }
    all
}

/// Combines the series that have the same labels. A series without labels is combined with each one on the other side.
fn arithmetic(
    left: Vec<TimeSeries>,
    operator: Arithmetic,
    right: Vec<TimeSeries>,
) -> Vec<TimeSeries> {
    let by_identity = |all: Vec<TimeSeries>| -> BTreeMap<_, _> {
        all.into_iter().map(|one| (one.identity(), one)).collect()
    };
    let (left, right) = (by_identity(left), by_identity(right));
    let unlabelled = Vec::new();
    let leading = if right.contains_key(&unlabelled) {
        &left
    } else {
        &right
    };
    let combined = leading.iter().filter_map(|(identity, series)| {
        let first = left.get(identity).or(left.get(&unlabelled))?;
        let second = right.get(identity).or(right.get(&unlabelled))?;
        let values = first.values.iter().zip(&second.values);
        let exemplars = series.exemplars.iter().map(|exemplar| Exemplar {
            own_value: None,
            ..*exemplar
        });
        Some(TimeSeries {
            labels: match identity.is_empty() {
                true => series.labels.clone(),
                false => identity.clone(),
            },
            values: values.map(|(a, b)| operator.floats(*a, *b)).collect(),
            exemplars: exemplars.collect(),
        })
    });
    combined.collect()
}

/// Keeps `count` samples in each interval: those that are smallest after multiplication with `sign`.
fn rank(
    mut all: Vec<TimeSeries>,
    count: usize,
    sign: f64,
    intervals: Intervals,
) -> Vec<TimeSeries> {
    for interval in 0..intervals.count {
        let samples = all.iter_mut().map(|series| &mut series.values[interval]);
        let mut samples: Vec<_> = samples.filter(|value| value.is_finite()).collect();
        samples.sort_by(|a, b| (sign * **a).total_cmp(&(sign * **b)));
        for value in samples.into_iter().skip(count) {
            *value = f64::NAN;
        }
    }
    all
}

/// Keeps the series with the largest sums, largest first.
pub(super) fn keep_largest(all: &mut Vec<TimeSeries>, count: usize) {
    let mut ranked: Vec<_> = all.drain(..).map(|one| (one.total(), one)).collect();
    ranked.sort_by(|(a, _), (b, _)| b.total_cmp(a));
    all.extend(ranked.into_iter().take(count).map(|(_, one)| one));
}

/// Keeps `most` exemplars. Trace ids are random, so choosing by them spreads the exemplars over series and time.
pub(super) fn limit_exemplars(all: &mut [TimeSeries], most: usize) {
    let priority = |at: usize, exemplar: &Exemplar| {
        let id = u128::from_le_bytes(*exemplar.trace.bytes());
        (id, exemplar.start_ns, at)
    };
    let mut priorities = Vec::new();
    for (at, series) in all.iter().enumerate() {
        priorities.extend(series.exemplars.iter().map(|one| priority(at, one)));
    }
    if priorities.len() > most {
        let (_, first_dropped, _) = priorities.select_nth_unstable(most);
        for (at, series) in all.iter_mut().enumerate() {
            series
                .exemplars
                .retain(|one| priority(at, one) < *first_dropped);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::table::Builder;
    use super::*;
    use crate::traceql::Field;

    fn table(values: &[f64]) -> Table {
        let intervals = Intervals {
            start_ns: 0,
            step_ns: 1,
            count: 1,
        };
        let function = Function::Quantiles(Field::Name, vec![0.5]);
        let mut whole = Builder::new(&function, intervals, 0, 1 << 20);
        let mut part = whole.part(0, 1);
        let group = part.group(&[]).unwrap();
        for value in values {
            let span = Observation {
                trace: format!("{:032x}", 1).parse().unwrap(),
                start_ns: 0,
                duration_ns: 0,
                value: *value,
            };
            part.add(group, 0, &span, 1.0);
        }
        whole.add_table(&part.build(), 0);
        whole.build()
    }

    #[test]
    fn quantiles_of_negative_values_are_within_a_factor_of_two() {
        let mut values = vec![-1e9];
        values.extend((-89..10).map(f64::from));
        let mut merged = table(&values[40..]);
        merged.merge(table(&values[..40]));
        let group = merged.groups.values().next().unwrap();
        for (at, exact) in values.into_iter().enumerate() {
            let found = group.quantile((at as f64 + 0.5) / 100.0, 0);
            let is_near = found == exact || (0.5..2.0).contains(&(found / exact));
            assert!(is_near, "{found} for {exact}");
        }
    }
}
