//! Evaluation of a pipeline on one trace.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::{Aggregate, Arithmetic, Expr, Join, Label, Matched, Scalar, Spans, Trace, Value};

/// Spans of one trace that a pipeline has selected.
#[derive(Clone, Debug)]
pub(crate) struct SpanSet {
    /// Positions in the trace; sorted, distinct, and never empty.
    pub(crate) spans: Vec<u32>,
    /// The values of the groupings and aggregates that the set has passed.
    pub(crate) attributes: Vec<(String, Label)>,
}

impl Spans {
    /// The span sets of the trace that match.
    pub(crate) fn evaluate(&self, trace: &Trace<'_>) -> Vec<SpanSet> {
        let whole = SpanSet {
            spans: trace.positions().collect(),
            attributes: Vec::new(),
        };
        match whole.spans.is_empty() {
            true => Vec::new(),
            false => self.apply(trace, vec![whole], &self.part_filters()),
        }
    }

    /// The positions of the matching spans, sorted.
    pub(crate) fn matching(&self, trace: &Trace<'_>) -> Vec<u32> {
        united(self.evaluate(trace))
    }

    /// `filters` choose the events and links that groupings and aggregates read.
    fn apply(&self, trace: &Trace<'_>, mut sets: Vec<SpanSet>, filters: &[&Expr]) -> Vec<SpanSet> {
        match self {
            Spans::Filter(condition) => {
                for set in &mut sets {
                    set.spans.retain(|at| condition.holds(&trace.row(*at)));
                }
            }
            Spans::Pipeline(stages) => {
                for stage in stages {
                    sets = stage.apply(trace, sets, filters);
                }
            }
            Spans::Both(left, right)
            | Spans::Either(left, right)
            | Spans::Related(left, _, _, right) => {
                // Each set costs time in proportion to the whole trace, and `by` can make as many sets as spans.
                let deadline = trace.deadline.filter(|_| sets.len() > 1);
                for set in &mut sets {
                    if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                        return Vec::new();
                    }
                    let side = |side: &Spans| {
                        let filters = [filters, &side.part_filters()].concat();
                        united(side.apply(trace, vec![set.clone()], &filters))
                    };
                    set.spans = self.join(trace, side(left), side(right));
                }
            }
            Spans::Having(left, comparison, right) => sets.retain_mut(|set| {
                let left = left.value(trace, set, filters);
                comparison.holds(&left, &right.value(trace, set, filters))
            }),
            Spans::By(name, value) => {
                let groups = sets
                    .iter()
                    .flat_map(|set| set.split(trace, name, value, filters));
                sets = groups.collect();
            }
            Spans::Coalesce => {
                sets = vec![SpanSet {
                    spans: united(sets),
                    attributes: Vec::new(),
                }];
            }
            Spans::Select(_) => {}
        }
        sets.retain(|set| !set.spans.is_empty());
        sets
    }

    /// The result of a binary operator, given the spans of its operands.
    fn join(&self, trace: &Trace<'_>, mut left: Vec<u32>, mut right: Vec<u32>) -> Vec<u32> {
        match self {
            Spans::Both(..) if left.is_empty() || right.is_empty() => return Vec::new(),
            Spans::Related(..) if right.is_empty() => return right,
            Spans::Related(_, relation, join, _) => {
                let related = trace.related(*relation, &left);
                right.retain(|at| related[*at as usize] != (*join == Join::Negated));
                if *join != Join::Union {
                    return right;
                }
                let related = trace.related(relation.inverse(), &right);
                left.retain(|at| related[*at as usize]);
            }
            _ => {}
        }
        left.append(&mut right);
        left.sort_unstable();
        left.dedup();
        left
    }
}

fn united(mut sets: Vec<SpanSet>) -> Vec<u32> {
    if sets.len() == 1 {
        return sets.remove(0).spans;
    }
    let mut spans: Vec<_> = sets.into_iter().flat_map(|set| set.spans).collect();
    spans.sort_unstable();
    spans.dedup();
    spans
}

impl SpanSet {
    fn split(
        &self,
        trace: &Trace<'_>,
        name: &str,
        value: &Expr,
        filters: &[&Expr],
    ) -> Vec<SpanSet> {
        let mut groups: BTreeMap<Label, Vec<u32>> = BTreeMap::new();
        for at in &self.spans {
            let row = trace.row(*at);
            let label = readable(&value.value(&Matched { row, filters }));
            groups.entry(label).or_default().push(*at);
        }
        let set = |(label, spans)| {
            let mut attributes = self.attributes.clone();
            attributes.push((name.to_owned(), label));
            SpanSet { spans, attributes }
        };
        groups.into_iter().map(set).collect()
    }
}

/// Grafana shows the attributes of a set as they are, so Tempo writes durations with a unit.
fn readable(value: &Value<'_>) -> Label {
    match value {
        Value::Duration(nanoseconds @ 0..) => {
            let duration = Duration::from_nanos(nanoseconds.unsigned_abs());
            Label::Text(format!("{duration:?}"))
        }
        other => other.label(),
    }
}

impl Scalar {
    /// Computes the value, and records the aggregates as attributes of the set.
    fn value(&self, trace: &Trace<'_>, set: &mut SpanSet, filters: &[&Expr]) -> Value<'static> {
        match self {
            Scalar::Constant(value) => value.clone(),
            Scalar::Arithmetic(left, operator, right) => {
                let left = left.value(trace, set, filters);
                operator.apply(&left, &right.value(trace, set, filters))
            }
            Scalar::Aggregate(name, aggregate, of) => {
                let rows = set.spans.iter().map(|at| trace.row(*at));
                let values = rows.map(|row| of.value(&Matched { row, filters }));
                let value = aggregate.of(values);
                if !set.attributes.iter().any(|(known, _)| known == name) {
                    set.attributes.push((name.clone(), readable(&value)));
                }
                value
            }
        }
    }
}

impl Aggregate {
    /// Values that are not numbers are skipped. The result is `Nil` if none is left.
    fn of<'a>(self, values: impl ExactSizeIterator<Item = Value<'a>>) -> Value<'static> {
        if self == Aggregate::Count {
            return Value::Int(values.len() as i64);
        }
        let numbers = values.filter_map(|value| match value {
            Value::Int(number) => Some(Value::Int(number)),
            Value::Float(number) if !number.is_nan() => Some(Value::Float(number)),
            Value::Duration(number) => Some(Value::Duration(number)),
            _ => None,
        });
        let mut count = 1;
        let result = numbers.reduce(|so_far, next| {
            count += 1;
            let is_less = next.order(&so_far).is_some_and(|order| order.is_lt());
            match (self, is_less) {
                (Aggregate::Min, true) | (Aggregate::Max, false) => next,
                (Aggregate::Min | Aggregate::Max, _) => so_far,
                _ => Arithmetic::Add.apply(&so_far, &next),
            }
        });
        match (self, result.unwrap_or(Value::Nil)) {
            (Aggregate::Avg, Value::Duration(sum)) => Value::Duration(sum / count),
            (Aggregate::Avg, sum) => Arithmetic::Divide.apply(&sum, &Value::Float(count as f64)),
            (_, result) => result,
        }
    }
}
