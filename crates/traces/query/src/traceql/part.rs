//! Events and links, of which a span can have several.
//!
//! A condition holds for a span if it holds for one of them. An answer that shows or groups by a field of an event must then
//! take the event that met the conditions, which [`Matched`] finds.

use quorate_analysis::times;
use quorate_trace::wire::{Attributes, Event, Link, Span};

use super::{Expr, Field, Join, Row, Scope, SpanRow, Spans, Value};

/// The scopes whose fields belong to a [`Part`].
pub(super) const SCOPES: [Scope; 2] = [Scope::Event, Scope::Link];

/// An event or a link.
pub(crate) enum Part<'a> {
    Event(Event<'a>),
    Link(Link<'a>),
}

impl<'a> Part<'a> {
    /// The span's events or its links.
    pub(super) fn all(span: &Span<'a>, scope: Scope) -> impl Iterator<Item = Part<'a>> + use<'a> {
        let events = (scope == Scope::Event).then(|| span.events().map(Part::Event));
        let links = (scope == Scope::Link).then(|| span.links().map(Part::Link));
        (events.into_iter().flatten()).chain(links.into_iter().flatten())
    }

    fn scope(&self) -> Scope {
        match self {
            Part::Event(_) => Scope::Event,
            Part::Link(_) => Scope::Link,
        }
    }

    pub(crate) fn attributes(&self) -> Attributes<'a> {
        match self {
            Part::Event(event) => event.attributes.clone(),
            Part::Link(link) => link.attributes.clone(),
        }
    }

    /// Whether `test` holds for the value of a field in the part's scope.
    pub(super) fn any<'v>(
        &self,
        span: &Span<'_>,
        field: &Field,
        test: &mut dyn FnMut(Value<'v>) -> bool,
    ) -> bool
    where
        'a: 'v,
    {
        match (self, field) {
            (_, Field::Attribute(_, key)) => {
                (self.attributes()).any(|(name, value)| name == key && test(value.into()))
            }
            (Part::Event(event), Field::EventName) => test(Value::text(event.name)),
            (Part::Event(event), Field::EventTime) => {
                let since_start = event.time.saturating_sub(times::begin(span));
                test(Value::duration(since_start))
            }
            (Part::Link(link), Field::LinkTraceId) => {
                test(Value::Text(link.trace_id.to_string().into()))
            }
            (Part::Link(link), Field::LinkSpanId) => {
                test(Value::Text(link.span_id.to_string().into()))
            }
            _ => false,
        }
    }
}

/// A span that is seen with only one of its events, or with only one of its links.
pub(super) struct PartRow<'r, 'a> {
    pub(super) row: SpanRow<'r, 'a>,
    pub(super) part: &'r Part<'a>,
}

impl<'a: 'v, 'v> Row<'v> for PartRow<'_, 'a> {
    fn any(&self, field: &Field, test: &mut dyn FnMut(Value<'v>) -> bool) -> bool {
        match field.part_scope() == Some(self.part.scope()) {
            true => self.part.any(self.row.span(), field, test),
            false => self.row.any(field, test),
        }
    }

    fn any_part(&self, scope: Scope, test: &mut dyn FnMut(&dyn Row<'v>) -> bool) -> bool {
        match scope == self.part.scope() {
            true => test(self),
            false => self.row.any_part(scope, test),
        }
    }
}

/// A selected span that is seen with those of its events and links that meet the most conditions of the query.
pub(crate) struct Matched<'r, 'a> {
    pub(crate) row: SpanRow<'r, 'a>,
    /// The result of [`Spans::part_filters`].
    pub(crate) filters: &'r [&'r Expr],
}

impl<'a> Matched<'_, 'a> {
    /// The best events or links. If conditions are met by different parts, those on the `wanted` field count first.
    pub(crate) fn parts(&self, scope: Scope, wanted: Option<&Field>) -> Vec<Part<'a>> {
        let row = self.row;
        let mut conditions = Vec::new();
        for filter in self.filters {
            collect_met(filter, &row, scope, &mut conditions);
        }
        let is_on_wanted = |one: &Expr| wanted.is_some_and(|field| one.reads(&|f| f == field));
        let score = |part: &Part<'a>| {
            let met = conditions.iter();
            let met = met.filter(|condition| condition.holds(&PartRow { row, part }));
            met.fold((0, 0), |(on_wanted, all), condition| {
                (on_wanted + u32::from(is_on_wanted(condition)), all + 1)
            })
        };
        let scored = Part::all(row.span(), scope).map(|part| (score(&part), part));
        let scored: Vec<_> = scored.collect();
        let best = scored.iter().map(|(score, _)| *score).max();
        let parts = scored.into_iter().filter(|(score, _)| Some(*score) == best);
        parts.map(|(_, part)| part).collect()
    }
}

/// Adds the conditions on this scope that have contributed to the span's match.
fn collect_met<'e>(expr: &'e Expr, row: &SpanRow<'_, '_>, scope: Scope, met: &mut Vec<&'e Expr>) {
    if !expr.reads_part(scope) || !expr.holds(row) {
        return;
    }
    match expr {
        Expr::All(terms) | Expr::Any(terms) => {
            for term in terms {
                collect_met(term, row, scope, met);
            }
        }
        condition => met.push(condition),
    }
}

impl<'a: 'v, 'v> Row<'v> for Matched<'_, 'a> {
    fn any(&self, field: &Field, test: &mut dyn FnMut(Value<'v>) -> bool) -> bool {
        let Some(scope) = field.part_scope().filter(|_| !self.filters.is_empty()) else {
            return self.row.any(field, test);
        };
        let parts = self.parts(scope, Some(field));
        (parts.iter()).any(|part| part.any(self.row.span(), field, test))
    }

    fn any_part(&self, scope: Scope, test: &mut dyn FnMut(&dyn Row<'v>) -> bool) -> bool {
        let (row, parts) = (self.row, self.parts(scope, None));
        parts.iter().any(|part| test(&PartRow { row, part }))
    }
}

impl Spans {
    /// The filters that read events or links, and whose spans can be in the result.
    pub(crate) fn part_filters(&self) -> Vec<&Expr> {
        match self {
            Spans::Filter(filter) if SCOPES.iter().any(|scope| filter.reads_part(*scope)) => {
                vec![filter]
            }
            Spans::Pipeline(stages) => stages.iter().flat_map(Spans::part_filters).collect(),
            Spans::Both(left, right)
            | Spans::Either(left, right)
            | Spans::Related(left, _, Join::Union, right) => {
                [left.part_filters(), right.part_filters()].concat()
            }
            Spans::Related(.., right) => right.part_filters(),
            _ => Vec::new(),
        }
    }
}
