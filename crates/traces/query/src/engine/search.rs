//! Searches: the newest traces that match.

use std::cmp::Reverse;
use std::ops::RangeInclusive;

use quorate_analysis::{Severity, times};
use quorate_trace::wire::Span;
use quorate_trace::{SpanId, TraceId, Verdict};
use quorate_trace_store::{Candidate, Condition, Next, Query, Scan, StoreError, Summary};
use serde::{Deserialize, Serialize};

use super::open::{Earlier, OpenVisitor};
use super::partial::{Data, as_json};
use super::scan::{Local, Node, with_trace};
use super::{Answer, EngineError, Kind, ask, pushdown};
use crate::error::Error;
use crate::memory::Allowance;
use crate::parameters::now_ns;
use crate::source::{Limits, Source};
use crate::traceql::{
    self, Body, Comparison, Expr, Field, Label, Matched, Named, Row, SpanSet, Spans, Trace, Value,
};

/// The maximum number of span sets that are listed for one trace.
const SETS_MAX: usize = 100;
/// The memory for the listed spans of all hits, if the query's allowance is no less.
const LISTED_BYTES_MAX: usize = 32 << 20;
/// The usual memory of a hit without its listed spans.
const HIT_BYTES: usize = 1 << 10;

/// The attributes that Tempo's search by tags compares by substring, because it stores them in columns of their own.
const SUBSTRING_KEYS: [&str; 11] = [
    "service.name",
    "cluster",
    "namespace",
    "pod",
    "container",
    "k8s.cluster.name",
    "k8s.namespace.name",
    "k8s.pod.name",
    "k8s.container.name",
    "http.method",
    "http.url",
];

/// A search of any API. All conditions that are set must hold.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Search {
    /// TraceQL. The following conditions on spans apply to the spans that it selects.
    pub(crate) traceql: Option<String>,
    pub(crate) service: Option<String>,
    pub(crate) operation: Option<String>,
    /// Fields of one span, with the texts that they are shown as.
    pub(crate) fields: Vec<(Field, String)>,
    pub(crate) start_ns: Option<u64>,
    pub(crate) end_ns: Option<u64>,
    pub(crate) min_duration_ns: Option<u64>,
    pub(crate) max_duration_ns: Option<u64>,
    pub(crate) times: Times,
    pub(crate) verdict: Option<Verdict>,
    pub(crate) min_severity: Option<Severity>,
    pub(crate) has_error: Option<bool>,
    /// Whether sealed traces are left out.
    pub(crate) only_open: bool,
    /// Whether open traces are left out.
    pub(crate) only_sealed: bool,
    pub(crate) limit: usize,
    /// The number of spans to list for each span set. With 0, hits have summaries only.
    pub(crate) spans_per_set: usize,
}

/// What the time range and the durations of a search refer to. Each API keeps the meaning that its clients expect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Times {
    /// The trace starts in the range; the duration is the trace's.
    #[default]
    OfTrace,
    /// The trace overlaps the range; the duration is the trace's. This is Tempo's meaning.
    Overlap,
    /// The matching span starts in the range and has the duration. This is Jaeger's meaning.
    OfSpan,
}

/// A trace that was found.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Hit {
    #[serde(with = "as_json")]
    pub(crate) summary: Summary,
    pub(crate) sets: Vec<HitSet>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct HitSet {
    /// The number of spans in the set, listed or not.
    pub(crate) matched: u32,
    pub(crate) spans: Vec<HitSpan>,
    pub(crate) attributes: Vec<(String, Label)>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HitSpan {
    pub(crate) span_id: SpanId,
    pub(crate) name: String,
    pub(crate) start_ns: u64,
    pub(crate) duration_ns: u64,
    /// The service and the selected fields.
    pub(crate) attributes: Vec<(String, Label)>,
}

/// The newest hits, newest first.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Hits {
    hits: Vec<Hit>,
    limit: usize,
}

impl From<&Query> for Search {
    fn from(query: &Query) -> Self {
        let tag = |(key, value): &(String, String)| (Field::Tag(key.clone()), value.clone());
        Search {
            service: query.service.clone(),
            operation: query.operation.clone(),
            fields: query.tags.iter().map(tag).collect(),
            start_ns: query.start_ns,
            end_ns: query.end_ns,
            min_duration_ns: query.min_duration_ns,
            max_duration_ns: query.max_duration_ns,
            verdict: query.verdict,
            min_severity: query.min_severity,
            has_error: query.has_error,
            limit: query.limit,
            ..Search::default()
        }
    }
}

impl Search {
    /// A search with Jaeger's meaning of times.
    pub(crate) fn of_spans(query: &Query) -> Search {
        Search {
            times: Times::OfSpan,
            ..Search::from(query)
        }
    }

    /// The newest traces that match, newest first.
    pub(crate) fn run(
        mut self,
        source: &dyn Source,
        limits: &Limits,
    ) -> Result<Answer<Vec<Hit>>, Error> {
        self.spans()?;
        let most = limits.traces;
        // One more hit shows whether the server's limit has left something out.
        let is_capped = self.limit > most;
        self.limit = self.limit.min(most.saturating_add(1));
        let partial = ask(source, Kind::Search(self))?;
        let mut report = partial.report;
        let mut value = match partial.data {
            Data::Hits(found) => found.hits,
            _ => Vec::new(),
        };
        if is_capped && value.len() > most {
            value.truncate(most);
            report.warn(format!(
                "A search returns at most {most} traces; more traces match."
            ));
        }
        Ok(Answer { value, report })
    }

    /// The conditions on spans as one pipeline.
    fn spans(&self) -> Result<Spans, EngineError> {
        let matcher = Matcher::new(self.traceql.as_deref().unwrap_or_default())?;
        let matcher = matcher.with_span(self.service.as_deref(), self.operation.as_deref(), &[]);
        let fields = self.fields.iter();
        let fields = fields.map(|(field, text)| match self.matches_substrings(field) {
            true => Expr::contains(field.clone(), text),
            false => Some(Expr::equals(field.clone(), text)),
        });
        let too_long = || EngineError::Query("the value of a tag is too long".to_owned());
        let mut terms = fields.collect::<Option<Vec<_>>>().ok_or_else(too_long)?;
        if self.times == Times::OfSpan {
            for (field, comparison, limit) in [
                (Field::Start, Comparison::AtLeast, self.start_ns),
                (Field::Start, Comparison::AtMost, self.end_ns),
                (Field::Duration, Comparison::AtLeast, self.min_duration_ns),
                (Field::Duration, Comparison::AtMost, self.max_duration_ns),
            ] {
                let limit = limit.map(Value::duration);
                terms.extend(limit.map(|limit| Expr::condition(field, comparison, limit)));
            }
        }
        Ok(matcher.with_terms(terms).0)
    }

    /// Whether a part of the field's value is enough. That is so only in Tempo's API, which alone has [`Times::Overlap`].
    fn matches_substrings(&self, field: &Field) -> bool {
        self.times == Times::Overlap
            && match field.key() {
                Some(key) => SUBSTRING_KEYS.contains(&key),
                None => matches!(field, Field::Name | Field::RootName | Field::RootService),
            }
    }

    fn range_ns(&self) -> RangeInclusive<u64> {
        self.start_ns.unwrap_or(0)..=self.end_ns.unwrap_or(u64::MAX)
    }

    fn trace_durations_ns(&self) -> RangeInclusive<u64> {
        match self.times {
            Times::OfSpan => 0..=u64::MAX,
            _ => self.min_duration_ns.unwrap_or(0)..=self.max_duration_ns.unwrap_or(u64::MAX),
        }
    }

    /// The conditions on the times of a trace that overlaps the range.
    fn accepts_times(&self, start_ns: u64, duration_ns: u64) -> bool {
        (self.times != Times::OfTrace || self.range_ns().contains(&start_ns))
            && self.trace_durations_ns().contains(&duration_ns)
    }

    fn accepts_summary(&self, summary: &Summary) -> bool {
        self.accepts_times(summary.start_ns, summary.duration_ns)
            && (self.verdict).is_none_or(|wanted| wanted == summary.completeness.verdict)
            && (self.min_severity).is_none_or(|least| summary.severity() >= Some(least))
            && (self.has_error).is_none_or(|wanted| wanted == (summary.errors > 0))
    }

    /// Whether the summary proves that a span matches, so that the spans need not be read.
    fn is_proven_by(&self, summary: &Summary) -> bool {
        let end_ns = summary.start_ns.saturating_add(summary.duration_ns);
        let all_spans_have_times = self.range_ns().contains(&summary.start_ns)
            && self.range_ns().contains(&end_ns)
            && self.min_duration_ns.or(self.max_duration_ns).is_none();
        let has_operation = |operations: &[(String, _)]| {
            let is_listed = |wanted| operations.iter().any(|(name, _)| name == wanted);
            self.operation.as_ref().is_none_or(is_listed)
        };
        (self.traceql.is_none() && self.fields.is_empty() && self.spans_per_set == 0)
            && (self.times != Times::OfSpan || all_spans_have_times)
            && summary.services.iter().any(|found| {
                (self.service.as_ref()).is_none_or(|wanted| *wanted == found.service)
                    && has_operation(&found.operations)
            })
    }

    fn condition(&self, spans: &Spans) -> Condition {
        let mut all = vec![pushdown::of_spans(spans)];
        if self.trace_durations_ns() != (0..=u64::MAX) {
            all.push(Condition::TraceDuration(self.trace_durations_ns()));
        }
        all.extend(self.verdict.map(Condition::Verdict));
        all.extend(self.min_severity.map(Condition::MinSeverity));
        all.extend(self.has_error.map(Condition::HasError));
        Condition::All(all)
    }

    pub(super) fn evaluate(&self, node: &mut Node<'_>) -> Result<Hits, EngineError> {
        let spans = self.spans()?;
        let mut finder = Finder {
            search: self,
            selected: spans.selected(),
            filters: spans.part_filters(),
            spans: &spans,
            source: node.source,
            found: Hits {
                hits: Vec::new(),
                limit: self.limit,
            },
            listed_bytes: 0,
            peak_bytes: 0,
            allowance: node.allowance,
            is_shortened: false,
        };
        if self.verdict.is_none() && !self.only_sealed {
            node.visit_open(&self.range_ns(), &spans, &mut finder)?;
        }
        let mut candidates = node.report.examined;
        if !self.only_open {
            node.scan(&self.range_ns(), self.condition(&spans), |store, scan| {
                store.scan_traces(scan, &mut |candidate| {
                    candidates += 1;
                    let summary = candidate.summary();
                    if finder.found.has_room_for(order(summary))
                        && self.accepts_summary(summary)
                        && may_select(&spans, summary.trace_id)
                    {
                        if self.is_proven_by(summary) {
                            finder.insert(summary.clone(), Vec::new());
                        } else {
                            finder.check_stored(candidate, scan)?;
                        }
                    }
                    Ok(match finder.ends_trial() {
                        true => Next::Stop,
                        false => finder.found.next(),
                    })
                })
            })?;
        }
        node.report.candidates = candidates;
        let warning = "Some matching spans are not listed, because there are too many.";
        if finder.ends_trial() {
            node.warn_of_memory(warning);
        } else if finder.is_shortened {
            node.report.warn(warning);
        }
        Ok(finder.found)
    }
}

/// False if the query is a pattern for trace ids that this id fails, so that the spans need not be read. The web page
/// looks up the beginning of an id in this way.
fn may_select(spans: &Spans, id: TraceId) -> bool {
    match spans {
        Spans::Filter(Expr::Matches {
            value,
            pattern,
            negated,
        }) if matches!(**value, Expr::Field(Field::TraceId)) => {
            pattern.is_match(&id.to_string()) != *negated
        }
        _ => true,
    }
}

/// Newer traces are greater. The id decides between traces with the same start, so that all nodes agree.
fn order(summary: &Summary) -> (u64, TraceId) {
    (summary.start_ns, summary.trace_id)
}

impl Hits {
    fn last_if_full(&self) -> Option<&Summary> {
        let last = self.hits.last().map(|hit| &hit.summary);
        last.filter(|_| self.hits.len() >= self.limit)
    }

    fn has_room_for(&self, place: (u64, TraceId)) -> bool {
        self.last_if_full().is_none_or(|last| place > order(last))
    }

    fn next(&self) -> Next {
        let last = self.last_if_full();
        last.map_or(Next::Continue, |last| Next::NotBefore(last.start_ns))
    }

    pub(super) fn merge(&mut self, other: Hits) {
        let hits = &mut self.hits;
        hits.extend(other.hits);
        hits.sort_by_key(|Hit { summary, .. }| {
            (summary.trace_id, Reverse((summary.revision, summary.spans)))
        });
        hits.dedup_by_key(|hit| hit.summary.trace_id);
        hits.sort_by_key(|hit| Reverse(order(&hit.summary)));
        hits.truncate(self.limit);
    }
}

/// Collects the hits of one node.
struct Finder<'a> {
    search: &'a Search,
    spans: &'a Spans,
    selected: Vec<&'a Named>,
    filters: Vec<&'a Expr>,
    source: &'a dyn Local,
    found: Hits,
    listed_bytes: usize,
    /// The most memory that the hits have had.
    peak_bytes: usize,
    allowance: Allowance,
    /// Whether spans or span sets were left out of a hit.
    is_shortened: bool,
}

impl Finder<'_> {
    /// Whether the search must be repeated with more memory.
    fn ends_trial(&self) -> bool {
        self.allowance.is_trial && self.peak_bytes > self.allowance.result_bytes
    }

    /// Checks a stored trace. The pieces of a long one add to one span set.
    fn check_stored(
        &mut self,
        candidate: &mut Candidate<'_>,
        scan: &Scan<'_>,
    ) -> Result<(), StoreError> {
        let in_pieces = candidate.is_long() && self.spans.is_piecewise();
        let (memory, spans_per_set) = (self.source.memory(), self.search.spans_per_set);
        let mut whole = HitSet::default();
        with_trace(
            memory,
            candidate,
            scan,
            self.spans,
            in_pieces,
            &mut |summary, trace| {
                if !in_pieces {
                    self.check(summary, trace);
                    return Next::Stop;
                }
                for set in self.spans.evaluate(trace) {
                    let listed = self.list(trace, set, spans_per_set - whole.spans.len());
                    whole.matched = whole.matched.saturating_add(listed.matched);
                    whole.spans.extend(listed.spans);
                }
                match whole.matched > 0 && spans_per_set == 0 {
                    true => Next::Stop,
                    false => Next::Continue,
                }
            },
        )?;
        if whole.matched > 0 {
            let sets = Vec::from_iter((spans_per_set > 0).then_some(whole));
            self.insert(candidate.summary().clone(), sets);
        }
        Ok(())
    }

    fn check(&mut self, summary: &Summary, trace: &Trace<'_>) {
        let mut sets = self.spans.evaluate(trace);
        if sets.is_empty() {
            return;
        }
        if self.search.spans_per_set == 0 {
            sets.clear();
        }
        self.is_shortened |= sets.len() > SETS_MAX;
        let sets = sets.into_iter().take(SETS_MAX);
        let spans_max = self.search.spans_per_set;
        let sets = sets.map(|set| self.list(trace, set, spans_max)).collect();
        self.insert(summary.clone(), sets);
    }

    fn insert(&mut self, summary: Summary, sets: Vec<HitSet>) {
        let hits = &mut self.found.hits;
        let at = hits.partition_point(|hit| order(&hit.summary) > order(&summary));
        hits.insert(at, Hit { summary, sets });
        self.peak_bytes = self
            .peak_bytes
            .max(self.listed_bytes + hits.len() * HIT_BYTES);
        if let Some(dropped) = (hits.len() > self.found.limit)
            .then(|| hits.pop())
            .flatten()
        {
            let spans = dropped.sets.iter().flat_map(|set| &set.spans);
            self.listed_bytes -= spans.map(HitSpan::size_bytes).sum::<usize>();
        }
    }

    fn list(&mut self, trace: &Trace<'_>, set: SpanSet, spans_max: usize) -> HitSet {
        let mut spans = Vec::new();
        for at in set.spans.iter().take(spans_max) {
            if self.listed_bytes > self.allowance.result_bytes.min(LISTED_BYTES_MAX) {
                self.is_shortened = true;
                break;
            }
            let (row, filters) = (trace.row(*at), &self.filters);
            let span = row.span();
            let mut attributes = vec![("service.name".to_owned(), Label::text(span.service))];
            for Named { name, field } in &self.selected {
                let value = Matched { row, filters }.first(field).label();
                if value != Label::Nil && !attributes.iter().any(|(known, _)| known == name) {
                    attributes.push((name.clone(), value));
                }
            }
            let listed = HitSpan {
                span_id: span.span_id,
                name: span.name.to_owned(),
                start_ns: times::begin(span),
                duration_ns: span.duration(),
                attributes,
            };
            self.listed_bytes += listed.size_bytes();
            spans.push(listed);
        }
        HitSet {
            matched: set.spans.len() as u32,
            spans,
            attributes: set.attributes,
        }
    }
}

impl HitSpan {
    fn size_bytes(&self) -> usize {
        let attributes = self.attributes.iter();
        let attributes = attributes.map(|(name, value)| name.len() + value.size_bytes());
        size_of::<HitSpan>() + self.name.len() + attributes.sum::<usize>()
    }
}

impl OpenVisitor for Finder<'_> {
    fn wants(&mut self, id: TraceId, trace: &Trace<'_>) -> bool {
        let (start_ns, duration_ns) = times::extent(trace.spans).unwrap_or_else(|| (now_ns(), 0));
        !self.ends_trial()
            && self.found.has_room_for((start_ns, id))
            && self.search.accepts_times(start_ns, duration_ns)
            && !self.spans.evaluate(trace).is_empty()
    }

    fn add(&mut self, id: TraceId, trace: &Trace<'_>, earlier: Option<Earlier<'_>>) {
        let mut summary = self.source.summarise(id, trace.spans, now_ns());
        if let Some(earlier) = earlier {
            if self.search.only_open {
                return;
            }
            // The trace keeps its verdict until the late spans are sealed.
            summary.revision = earlier.summary.revision;
            summary.completeness.verdict = earlier.summary.completeness.verdict;
            summary.decision = earlier.summary.decision.clone();
        }
        if self.search.accepts_summary(&summary) {
            self.check(&summary, trace);
        }
    }
}

/// The conditions that a search has on spans, for traces that are not in a collector, such as those in a file.
#[derive(Clone, Debug)]
pub struct Matcher(Spans);

impl Matcher {
    /// Matches the traces in which a TraceQL query selects a span. Blank text selects every span.
    ///
    /// # Errors
    ///
    /// [`EngineError::Query`] if the text is not a valid search.
    pub fn new(traceql: &str) -> Result<Self, EngineError> {
        match traceql::parse(traceql).map_err(EngineError::Query)?.body {
            Body::Search(spans) => Ok(Matcher(spans)),
            Body::Metrics(_) => Err(EngineError::Query(
                "metrics are answered by /api/metrics/query_range of the Tempo API".to_owned(),
            )),
        }
    }

    /// Also requires that one of the selected spans has the service, the name and all tags, as in [`Query`].
    #[must_use]
    pub fn with_span(
        self,
        service: Option<&str>,
        name: Option<&str>,
        tags: &[(String, String)],
    ) -> Self {
        let service = service.map(|service| Expr::equals(Field::service(), service));
        let name = name.map(|name| Expr::equals(Field::Name, name));
        let tags = tags.iter();
        let tags = tags.map(|(key, value)| Expr::equals(Field::Tag(key.clone()), value));
        self.with_terms(service.into_iter().chain(name).chain(tags))
    }

    fn with_terms(self, terms: impl IntoIterator<Item = Expr>) -> Self {
        let filter = terms.into_iter().reduce(Expr::and).map(Spans::Filter);
        Matcher(filter.into_iter().fold(self.0, Spans::then))
    }

    /// Whether the trace with these spans matches.
    pub fn matches(&self, spans: &[Span<'_>]) -> bool {
        !self.0.evaluate(&Trace::new(spans, None)).is_empty()
    }
}
