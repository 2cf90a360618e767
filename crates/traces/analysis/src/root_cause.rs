//! Root cause analysis for the faults of a trace.
//!
//! Every fault is a symptom that is followed down to its origin:
//!
//! - an error to [its source](crate::sources), and on from there, to the span that failed although nothing
//!   below it did. If that is a caller that gave up waiting, on to what it was waiting for;
//! - a long duration to the child that most of it was spent in, and on from there, to the span that spent
//!   the time itself. If a call spent it between two services, the link and the callee are named;
//! - a retry storm to the error of what was called.
//!
//! If an origin was itself triggered through a link (a consumer by a message), the link's target is examined:
//! if it or an ancestor has a fault that happened earlier, the origin of that fault is the cause of this one, even in
//! another trace. Origins are scored by the faults that they explain.
//!
//! The origins of equal attempts are one cause. Their faults count once in the score, so that many failures that were handled
//! do not outrank the one that failed the request.
//!
//! Unusually slow spans that did not delay their request have no root cause.
//!
//! # Imperfect instrumentation
//!
//! | what is recorded | rule |
//! |---|---|
//! | a timeout | The cause is the span that used up the time, not the one that was running at the deadline. A response that rejects the request, such as HTTP 404, is no timeout. |
//! | missing spans between two failures | The error is followed to the orphaned span, if that ran during the failed call. |
//! | a link to a slow span | A slow span does not explain an error. |
//! | a call more than twice as long as its callee's span | The link and the callee are named. If calls to several services were delayed, the caller is named. |
//! | several slow calls, or a few long calls to one service | The longest is followed. Many short calls are the fault of their caller. |
//! | a call beside the span that waits for it, as in reactive frameworks | The call is followed. |
//! | spans without kinds | A call is recognised by the change of service. |
//! | start times in whole milliseconds, as from Node.js | Differences below a millisecond are neither clock skew nor an order. |
//! | a child that overlaps its parent's end or its next sibling | It stays on the critical path if the overlap is within the clock's resolution or 2 % of its duration. |

use std::cell::OnceCell;
use std::cmp::Reverse;

use quorate_trace::wire::{Span, SpanKind};
use quorate_trace::{SpanId, TraceId};
use serde::Serialize;

use crate::blame::{Blame, is_latency};
use crate::causality::is_detached;
use crate::failures::{Failures, reports_error};
use crate::faults::{Evidence, FAULTS_MAX, Fault, error_message};
use crate::graph_report::named;
use crate::report::{Nanos, Severity, counted, quoted};
use crate::sources::CANDIDATES_MAX;
use crate::{Causality, Graph, Segment, SpanRef, Timeline, attempts, conventions, latency, times};

/// Maximum number of root causes reported.
pub const ROOT_CAUSES_MAX: usize = 10;
/// Maximum number of spans listed in a path; the middle of a longer path is left out.
pub const PATH_MAX: usize = 64;
/// Sentences of its own faults that a cause quotes.
const OWN_FAULTS_MAX: usize = 3;
/// The factor on the score of an origin that was set off by another.
const SET_OFF: f64 = 0.5;

/// A trace with its analysis results: the input of root cause analysis.
#[derive(Clone, Copy, Debug)]
pub struct TraceFaults<'a, 't, 's> {
    /// The trace's structure.
    pub graph: &'a Graph<'t, 's>,
    /// The corrected times.
    pub timeline: &'a Timeline,
    pub critical_path: &'a [Segment],
    /// The detected faults.
    pub faults: &'a [Fault],
}

/// A span that explains faults.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RootCause {
    pub span_id: SpanId,
    /// The span's trace.
    pub trace_id: TraceId,
    /// The span's service.
    pub service: String,
    /// The span's name.
    pub operation: String,
    /// Score from 0 to 1: how well the span explains the faults.
    pub score: f64,
    /// Human-readable reasons why the span is a root cause.
    pub reasons: Vec<String>,
    /// The path from the outermost symptom to this span; [`PATH_MAX`] spans at most.
    pub path: Vec<SpanId>,
    /// The other candidates, if the spans do not show that this one is the cause. The second reason then names them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub alternatives: Vec<SpanId>,
}

impl RootCause {
    fn new(span: &Span<'_>, score: f64, reasons: Vec<String>, path: Vec<SpanId>) -> Self {
        RootCause {
            span_id: span.span_id,
            trace_id: span.trace_id,
            service: quoted(span.service).into_owned(),
            operation: quoted(span.name).into_owned(),
            score,
            reasons,
            path,
            alternatives: Vec::new(),
        }
    }

    /// A summary: the first reason and any alternatives, or a generic sentence if there is no reason.
    pub fn sentence(&self) -> String {
        match &self.reasons[..] {
            [] => format!(
                "`{}` of {} explains the faults of this trace.",
                self.operation, self.service
            ),
            [reason, doubt, ..] if !self.alternatives.is_empty() => {
                format!("Uncertain: {reason} {doubt}")
            }
            [reason, ..] => reason.clone(),
        }
    }
}

/// The root causes of the faults of the first trace, highest score first. The other traces are those linked
/// with it; `causality` must cover all of them.
pub fn root_causes(traces: &[TraceFaults<'_, '_, '_>], causality: &Causality) -> Vec<RootCause> {
    search(traces, causality, OnceCell::new())
}

/// Like [`root_causes`], for a caller that may already have the failures of the first trace.
pub(crate) fn search(
    traces: &[TraceFaults<'_, '_, '_>],
    causality: &Causality,
    failures: OnceCell<Failures>,
) -> Vec<RootCause> {
    let Some(first) = traces.first().filter(|trace| !trace.faults.is_empty()) else {
        return Vec::new();
    };
    let mut search = Search::new(traces, causality);
    search.blames[0].failures = failures;
    let origins = search.origins(0);
    let (mut origins, repeated) = search.merge_attempts(first, origins);
    let all = first.faults.iter().map(weight).sum::<u32>() - repeated;
    for origin in &mut origins {
        origin.score = search.score(first, origin, all);
    }
    origins.sort_by(|one, other| {
        other
            .score
            .total_cmp(&one.score)
            .then(one.span.cmp(&other.span))
    });
    origins.truncate(4 * ROOT_CAUSES_MAX);
    let mut causes: Vec<RootCause> = Vec::new();
    for origin in &origins {
        let alternatives = search.alternatives(origin);
        let mut cause = search.describe(first, origin);
        if let Some(orphan) = search.behind_lost_spans(origin, &origins) {
            let mut below = search.describe(first, orphan);
            below.score = origin.score;
            below.reasons.push(format!(
                "Its caller's spans are missing, but it failed during {}, which failed too.",
                named(first.graph.span(origin.span))
            ));
            cause.score = origin.score * SET_OFF;
            add(&mut causes, below, &alternatives);
        }
        if let Some(upstream) = search.upstream(origin) {
            cause.reasons.push(format!(
                "It was set off over a link by trace {}, where {} is the cause.",
                upstream.trace_id,
                quoted(&upstream.operation)
            ));
            cause.score = origin.score * SET_OFF;
            add(&mut causes, upstream, &alternatives);
        }
        add(&mut causes, cause, &alternatives);
    }
    causes.sort_by(|one, other| other.score.total_cmp(&one.score));
    causes.truncate(ROOT_CAUSES_MAX);
    for cause in &mut causes {
        cause.score = (cause.score.min(1.0) * 1000.0).round() / 1000.0;
    }
    causes
}

fn add(causes: &mut Vec<RootCause>, mut cause: RootCause, alternatives: &[(SpanId, String)]) {
    let id = (cause.trace_id, cause.span_id);
    if let Some(at) = causes.iter().position(|it| (it.trace_id, it.span_id) == id) {
        let mut known = causes.remove(at);
        known.score += cause.score;
        cause.reasons.retain(|it| !known.reasons.contains(it));
        known.reasons.append(&mut cause.reasons);
        cause = known;
    }
    if cause.alternatives.is_empty() && !alternatives.is_empty() {
        let (ids, names): (_, Vec<_>) = alternatives.iter().cloned().unzip();
        let names = names.join(" or ");
        let doubt = format!("The spans do not show whether the cause is this or {names}.");
        cause.reasons.insert(cause.reasons.len().min(1), doubt);
        cause.alternatives = ids;
    }
    causes.push(cause);
}

/// Where the faults of a trace come from, and which.
struct Origin {
    trace: usize,
    span: u32,
    /// The span, and the origins of the attempts that equal it.
    attempts: Vec<u32>,
    /// Positions of the faults that it explains.
    explains: Vec<u32>,
    /// The weight of the faults of `span`, without those of the other attempts.
    weight: u32,
    /// The outermost span that has one of those faults.
    top: u32,
    /// Whether it explains more than latency.
    is_error: bool,
    score: f64,
}

fn weight(fault: &Fault) -> u32 {
    match fault.severity {
        Severity::Info => 1,
        Severity::Warning => 3,
        Severity::Critical => 6,
    }
}

struct Search<'a, 't, 's> {
    traces: &'a [TraceFaults<'a, 't, 's>],
    causality: &'a Causality,
    blames: Vec<Blame<'a, 't, 's>>,
    /// Effect (trace, span) and cause (trace, span) of every link, sorted.
    links: Vec<((usize, u32), (usize, u32))>,
}

impl<'a, 't, 's> Search<'a, 't, 's> {
    fn new(traces: &'a [TraceFaults<'a, 't, 's>], causality: &'a Causality) -> Self {
        let find = |span: SpanRef| {
            traces.iter().enumerate().find_map(|(at, trace)| {
                let first = trace.graph.spans().first()?;
                let found = (first.trace_id == span.trace_id).then_some(trace.graph)?;
                Some((at, found.find(span.span_id)?))
            })
        };
        let mut links: Vec<_> = causality
            .links()
            .filter_map(|(cause, effect)| Some((find(effect)?, find(cause)?)))
            .collect();
        links.sort_unstable();
        Search {
            traces,
            causality,
            blames: traces.iter().map(Blame::new).collect(),
            links,
        }
    }

    /// The origins of all faults of a trace, by span.
    fn origins(&self, trace: usize) -> Vec<Origin> {
        let faults = self.traces[trace].faults;
        let is_minor = |fault: &Fault| {
            fault.severity == Severity::Info
                && matches!(fault.evidence, Evidence::UnusualLatency { .. })
        };
        let all = faults.iter().map(|fault| (fault.span, fault.evidence));
        let skips_minor =
            faults.iter().any(is_minor) && !latency::delay_a_request(self.traces[trace].graph, all);
        let mut found: Vec<(u32, u32)> = (0..)
            .zip(faults)
            .filter(|(_, fault)| !(skips_minor && is_minor(fault)))
            .map(|(at, fault)| (self.blames[trace].origin(fault), at))
            .collect();
        found.sort_unstable();
        let groups = found.chunk_by(|one, other| one.0 == other.0);
        let origins = groups.map(|group| {
            let spans = || group.iter().map(|(_, fault)| faults[*fault as usize].span);
            let depth = |span: &u32| self.blames[trace].depth(*span);
            Origin {
                trace,
                span: group[0].0,
                attempts: vec![group[0].0],
                weight: group
                    .iter()
                    .map(|(_, fault)| weight(&faults[*fault as usize]))
                    .sum(),
                explains: group.iter().map(|(_, fault)| *fault).collect(),
                is_error: group
                    .iter()
                    .any(|(_, fault)| !is_latency(&faults[*fault as usize])),
                top: spans().min_by_key(depth).unwrap_or(group[0].0),
                score: 0.0,
            }
        });
        origins.collect()
    }

    /// Merges the origins of equal attempts into the one whose error propagated furthest, then the one whose faults weigh
    /// most, then the earliest. Also returns the weight of the faults of the others.
    fn merge_attempts(
        &self,
        trace: &TraceFaults<'_, '_, '_>,
        origins: Vec<Origin>,
    ) -> (Vec<Origin>, u32) {
        let is_error =
            |at: &u32| matches!(trace.faults[*at as usize].evidence, Evidence::Error { .. });
        let (mut errors, mut merged): (Vec<_>, Vec<_>) = origins
            .into_iter()
            .partition(|origin| origin.explains.iter().any(is_error));
        if errors.is_empty() {
            return (merged, 0);
        }
        errors.sort_by_key(|origin| {
            (
                self.blames[0].depth(origin.top),
                Reverse(origin.weight),
                trace.timeline.adjusted[origin.span as usize],
            )
        });
        let spans = Vec::from_iter(errors.iter().map(|origin| origin.span));
        let firsts = attempts::first_equal(trace.graph, self.blames[0].failures(), &spans);
        let mut repeated = 0;
        for (origin, first) in errors.into_iter().zip(firsts) {
            match merged.iter_mut().find(|known| known.span == spans[first]) {
                Some(known) => {
                    known.attempts.push(origin.span);
                    known.explains.extend(origin.explains);
                    repeated += origin.weight;
                }
                None => merged.push(origin),
            }
        }
        (merged, repeated)
    }

    /// `all` is the weight of the trace's faults.
    fn score(&self, trace: &TraceFaults<'_, '_, '_>, origin: &Origin, all: u32) -> f64 {
        let blame = &self.blames[origin.trace];
        let reaches_top = trace.graph.parent(origin.top).is_none();
        let is_faulty = blame.fault_at(origin.span).is_some();
        0.45 * f64::from(origin.weight) / f64::from(all)
            + 0.25 * f64::from(reaches_top)
            + 0.2 * blame.share_of_path(origin.span)
            + 0.1 * f64::from(is_faulty)
    }

    fn describe(&self, trace: &TraceFaults<'_, '_, '_>, origin: &Origin) -> RootCause {
        let blame = &self.blames[origin.trace];
        let mut reasons = self.reasons(trace, origin);
        let mut cause = origin.span;
        // A call that failed by itself is the cause of that failure, however long it took.
        let has_failed = origin.is_error && blame.failures().has_failed(cause);
        if let Some((end, reason)) = blame.delayed_link(cause).filter(|_| !has_failed) {
            cause = end;
            reasons.insert(0, reason);
        }
        let path = blame.down(origin.top, cause).into_iter();
        let path = self.ids(path.map(|span| (origin.trace, span)));
        RootCause::new(trace.graph.span(cause), origin.score, reasons, path)
    }

    /// The other origins that the evidence leaves for an error which `origin` may have caused, each with a description.
    fn alternatives(&self, origin: &Origin) -> Vec<(SpanId, String)> {
        let (graph, blame) = (self.traces[0].graph, &self.blames[0]);
        let describe = |span: &Span<'_>| match conventions::failure(span) {
            Some(reason) => format!("{} ({reason})", named(span)),
            None => named(span),
        };
        // Spans that fail alike are one explanation.
        let is_alike = |one: &Span<'_>, other: &Span<'_>| {
            let key = |span: &Span<'_>| (describe(span), conventions::callee(span));
            std::ptr::eq(one, other) || one.name == other.name && key(one) == key(other)
        };
        let mut found: Vec<&Span<'_>> = vec![graph.span(origin.span)];
        for at in graph.and_above(origin.span).take_while(|_| origin.is_error) {
            let is_passed_on = blame.failures().source(at).is_some();
            let origins = blame.failures().rivals(at).iter().map(|rival| {
                match *rival == at && is_passed_on {
                    true => at,
                    false => blame.origin_of_error(*rival),
                }
            });
            if found.len() < CANDIDATES_MAX && origins.clone().any(|it| it == origin.span) {
                for span in origins.map(|at| graph.span(at)) {
                    if !found.iter().any(|known| is_alike(known, span)) {
                        found.push(span);
                    }
                }
            }
        }
        Vec::from_iter(found[1..].iter().map(|span| (span.span_id, describe(span))))
    }

    fn ids(&self, path: impl Iterator<Item = (usize, u32)>) -> Vec<SpanId> {
        let mut ids = Vec::from_iter(path.map(|at| self.span(at).span_id));
        if ids.len() > PATH_MAX {
            ids.drain(PATH_MAX / 2..ids.len() - PATH_MAX / 2);
        }
        ids
    }

    fn reasons(&self, trace: &TraceFaults<'_, '_, '_>, origin: &Origin) -> Vec<String> {
        let (graph, blame) = (trace.graph, &self.blames[origin.trace]);
        let span = graph.span(origin.span);
        let explained = || origin.explains.iter().map(|at| &trace.faults[*at as usize]);
        let mut reasons = self.own_faults(trace, origin);
        let attempts = || origin.attempts.iter().copied();
        let share: f64 = attempts().map(|at| blame.share_of_path(at)).sum();
        let own_time: u64 = attempts().map(|at| blame.time_on_path(at)).sum();
        if own_time > 0 && share >= 0.1 {
            reasons.push(format!(
                "{} spent {} by itself, {:.0} % of the critical path.",
                named(span),
                Nanos(own_time),
                100.0 * share
            ));
        }
        if span.kind == SpanKind::Client && graph.children(origin.span).is_empty() {
            reasons.push(silent_callee(span));
        }
        let passed_on = |fault: &&Fault| {
            matches!(fault.evidence, Evidence::Error { .. })
                && !origin.attempts.contains(&fault.span)
        };
        let errors = explained().filter(passed_on).count();
        if errors > 0 {
            let top = match graph.parent(origin.top) {
                None => ", up to the top of the trace",
                Some(_) => "",
            };
            reasons.push(format!(
                "{} above it failed because of it{top}.",
                counted(errors, "span")
            ));
        }
        for fault in explained() {
            if let Evidence::RetryStorm { calls, .. } = fault.evidence {
                let caller = named(graph.span(fault.span));
                let reason =
                    format!("{caller} tried this operation {calls} times in a retry storm.");
                if !reasons.contains(&reason) {
                    reasons.push(reason);
                }
            }
        }
        reasons.extend(blame.about_callees(origin.span));
        if trace.faults.len() > 1 {
            let (count, all) = (origin.explains.len(), trace.faults.len());
            reasons.push(format!("It explains {count} of {all} faults."));
        }
        reasons
    }

    /// The sentences about the faults of the origin's own span, and the number of its attempts.
    fn own_faults(&self, trace: &TraceFaults<'_, '_, '_>, origin: &Origin) -> Vec<String> {
        let span = trace.graph.span(origin.span);
        let is_repeated = origin.attempts.len() > 1;
        let explained = origin.explains.iter().map(|at| &trace.faults[*at as usize]);
        let own = explained.filter(|fault| match fault.evidence {
            Evidence::RetryStorm { .. } => false,
            Evidence::Error { .. } if is_repeated => false,
            _ => fault.span == origin.span,
        });
        let own = own.take(OWN_FAULTS_MAX).map(|fault| fault.message.clone());
        let has_failed =
            origin.is_error && self.blames[origin.trace].failures().has_failed(origin.span);
        let failure = if is_repeated {
            // Attempts are counted by their faults, of which the list may be cut off.
            let bound = if trace.faults.len() < FAULTS_MAX {
                ""
            } else {
                "at least "
            };
            let (name, times) = (
                named(span),
                format!("{bound}{} times", origin.attempts.len()),
            );
            Some(match conventions::failure(span) {
                _ if !has_failed => format!("{name} was too slow for its caller {times}."),
                Some(what) => format!("{name} failed {times}: {}.", what.trim_end_matches('.')),
                None => format!("{name} failed {times} and does not say why."),
            })
        } else {
            (has_failed && !reports_error(span)).then(|| error_message(span, false))
        };
        failure.into_iter().chain(own).collect()
    }

    /// The origin of an error in a part of the trace whose parent is missing, if that part ran and failed during
    /// one of the attempts of `origin`. Spans get lost when a service crashes or is sampled differently.
    fn behind_lost_spans<'o>(&self, origin: &Origin, all: &'o [Origin]) -> Option<&'o Origin> {
        let TraceFaults {
            graph, timeline, ..
        } = self.traces[origin.trace];
        let is_within = |other: &Origin, attempt: u32| {
            let (start, end) = timeline.adjusted[attempt as usize];
            let top = graph.span(other.top);
            let is_orphan = top.parent.is_some() && graph.parent(other.top).is_none();
            let (from, to) = timeline.adjusted[other.top as usize];
            let tolerance = times::tolerance(graph.span(attempt), top);
            is_orphan
                && !is_detached(top)
                && start <= from.saturating_add(tolerance)
                && to <= end.saturating_add(tolerance)
                && to.saturating_sub(from) < end.saturating_sub(start)
        };
        let others = all.iter().filter(|other| origin.is_error && other.is_error);
        let within = others
            .filter(|other| other.top != origin.top)
            .filter(|other| origin.attempts.iter().any(|at| is_within(other, *at)));
        within.max_by_key(|other| timeline.adjusted[other.top as usize].1)
    }

    /// The cause that set the origin off over links, if it has a fault.
    fn upstream(&self, origin: &Origin) -> Option<RootCause> {
        let mut at = (origin.trace, origin.span);
        let mut path: Vec<(usize, u32)> = self.blames[0]
            .down(origin.top, origin.span)
            .into_iter()
            .map(|span| (0, span))
            .collect();
        let mut found: Option<Hop> = None;
        // Links of hostile traces lead in circles; an honest chain passes each trace once.
        for _ in 0..self.traces.len() {
            let Some(hop) = self.hop(at, origin.is_error) else {
                break;
            };
            let ((trace, faulty), cause) = (hop.faulty, hop.origin);
            // Down to where the link is, over it, up to the fault, and down to its origin.
            if let Some(place) = path.iter().position(|step| *step == hop.linked) {
                path.truncate(place + 1);
            }
            let blame = &self.blames[trace];
            let up = blame.down(faulty, hop.cause.1).into_iter().rev();
            path.extend(up.map(|span| (trace, span)));
            path.extend(
                blame
                    .down(faulty, cause)
                    .into_iter()
                    .skip(1)
                    .map(|span| (trace, span)),
            );
            at = (trace, cause);
            found = Some(hop);
        }
        let (hop, TraceFaults { graph, faults, .. }) = (found?, self.traces[at.0]);
        let own = faults.iter().find(|own| own.span == at.1);
        let fault = own.unwrap_or(&faults[hop.fault as usize]);
        let (span, linked) = (graph.span(at.1), self.span(hop.linked));
        let link = format!(
            "It happened before: {} has a link to {}, in trace {}.",
            named(linked),
            named(self.span(hop.cause)),
            span.trace_id
        );
        let (reasons, path) = (
            vec![fault.message.clone(), link],
            self.ids(path.into_iter()),
        );
        Some(RootCause::new(span, origin.score, reasons, path))
    }

    /// The nearest link at or above a span that leads to an earlier fault. Slowness does not explain an error.
    fn hop(&self, effect: (usize, u32), is_error: bool) -> Option<Hop> {
        if self.links.is_empty() {
            return None;
        }
        let (trace, span) = effect;
        for above in self.traces[trace].graph.and_above(span) {
            let linked = (trace, above);
            let from = self.links.partition_point(|(effect, _)| *effect < linked);
            let to = self.links.partition_point(|(effect, _)| *effect <= linked);
            for link in from..to {
                let (_, cause) = self.links[link];
                let Some(hop) = self.follow(linked, cause, is_error) else {
                    continue;
                };
                let (faulty, own) = (self.reference(hop.faulty), self.reference(effect));
                if self.causality.happens_before(faulty, own) && self.ended_before(&hop, effect) {
                    return Some(hop);
                }
            }
        }
        None
    }

    fn follow(&self, linked: (usize, u32), cause: (usize, u32), is_error: bool) -> Option<Hop> {
        let (trace, blame) = (&self.traces[cause.0], &self.blames[cause.0]);
        let faulty = blame.faulty_above(cause.1)?;
        let mut faults = (0..).zip(trace.faults);
        let (fault, found) =
            faults.find(|(_, fault)| fault.span == faulty && !(is_error && is_latency(fault)))?;
        Some(Hop {
            linked,
            cause,
            faulty: (cause.0, faulty),
            fault,
            origin: blame.origin(found),
        })
    }

    /// Whether the origin behind a link had certainly ended when `effect` did. A link only orders the starts of two
    /// spans: its target may be waiting for the span that has the link, and fail because that one did.
    fn ended_before(&self, hop: &Hop, effect: (usize, u32)) -> bool {
        let adjusted =
            |(trace, span): (usize, u32)| self.traces[trace].timeline.adjusted[span as usize];
        let origin = (hop.faulty.0, hop.origin);
        // A span cannot start before the target of its link; if it seems to, its clock is at least that much behind.
        let behind = adjusted(hop.cause).0.saturating_sub(adjusted(hop.linked).0);
        let tolerance = times::tolerance(self.span(origin), self.span(effect));
        adjusted(origin).1.saturating_add(tolerance) < adjusted(effect).1.saturating_add(behind)
    }

    fn span(&self, (trace, span): (usize, u32)) -> &'t Span<'s> {
        self.traces[trace].graph.span(span)
    }

    fn reference(&self, at: (usize, u32)) -> SpanRef {
        let span = self.span(at);
        SpanRef {
            trace_id: span.trace_id,
            span_id: span.span_id,
        }
    }
}

/// Over a link from an effect to a cause.
struct Hop {
    /// Has the link.
    linked: (usize, u32),
    /// The link names it.
    cause: (usize, u32),
    /// Has a fault; the cause or a span above it.
    faulty: (usize, u32),
    /// The position of that fault.
    fault: u32,
    /// The origin of that fault, in the same trace.
    origin: u32,
}

/// The sentence about a call without children: the callee is down or not instrumented, or its spans were lost.
fn silent_callee(span: &Span<'_>) -> String {
    match conventions::callee(span) {
        Some(callee) => format!("It waited for {callee}, which has no spans in this trace."),
        None => "It waited for something that has no spans in this trace.".to_owned(),
    }
}
