//! The times of a span, which may lack its start or its end. OTLP uses zero for an unset time; read as a
//! timestamp, it would make the span half a century long.

use quorate_trace::wire::Span;

const MICROSECOND_NS: u64 = 1_000;
const MILLISECOND_NS: u64 = 1_000_000;
/// The time that even a short span may take to react to a cancellation or a failure.
const REACTION_NS: u64 = 10_000_000;
/// A child that ends later than its parent by at most its duration divided by this was still awaited.
const OVERHANG_DIVISOR: u64 = 50;

/// When a span began, in nanoseconds since 1970: at its start, or at its end if it has no start. Zero if it
/// has neither.
pub fn begin(span: &Span<'_>) -> u64 {
    match span.start {
        0 => span.end,
        start => start,
    }
}

/// When a span ended, in nanoseconds since 1970: at its end, or at its start if it has no end. Zero if it
/// has neither.
pub fn end(span: &Span<'_>) -> u64 {
    match span.end {
        0 => span.start,
        end => end,
    }
}

/// Nanoseconds that a span took; none if it lacks a time, or ends before it begins.
pub fn measured(span: &Span<'_>) -> Option<u64> {
    let is_timed = span.start > 0 && span.end > 0;
    span.end.checked_sub(span.start).filter(|_| is_timed)
}

/// Nanoseconds that a span took; zero if it lacks a time, or ends before it begins.
pub fn duration(span: &Span<'_>) -> u64 {
    measured(span).unwrap_or(0)
}

/// The earliest start of some spans, in nanoseconds since 1970, and the nanoseconds from there to the latest
/// end. None if no span has a time.
pub fn extent<'s>(spans: impl IntoIterator<Item = &'s Span<'s>>) -> Option<(u64, u64)> {
    let timed = spans.into_iter().filter(|span| begin(span) > 0);
    let (first, last) = timed.fold((u64::MAX, 0), |(first, last), span| {
        (first.min(begin(span)), last.max(end(span)))
    });
    (first < u64::MAX).then(|| (first, last.saturating_sub(first)))
}

/// The largest error of a span's times that the resolution of its clock explains, in nanoseconds.
///
/// Node.js starts spans at whole milliseconds and adds a precise duration, so both times may be off by almost a
/// millisecond. A start at a whole millisecond is taken as a sign of such a clock. Other clocks count microseconds.
pub(crate) fn resolution(span: &Span<'_>) -> u64 {
    match begin(span).is_multiple_of(MILLISECOND_NS) {
        true => MILLISECOND_NS - 1,
        false => MICROSECOND_NS,
    }
}

/// The smallest difference between the times of two spans that shows an order, in nanoseconds.
pub(crate) fn tolerance(one: &Span<'_>, other: &Span<'_>) -> u64 {
    resolution(one).max(resolution(other))
}

/// Nanoseconds by which an awaited child may overlap the end of `other`, its parent, or the start of its next sibling.
/// Besides coarse clocks, this allows for instrumentation that ends a span just after it has delivered the result.
pub(crate) fn slack(other: &Span<'_>, child: &Span<'_>) -> u64 {
    tolerance(other, child).max(duration(child) / OVERHANG_DIVISOR)
}

/// Whether a span certainly began before a time of the same clock.
pub(crate) fn starts_before(span: &Span<'_>, time: u64) -> bool {
    begin(span).saturating_add(resolution(span)) < time
}

/// Whether `delay_ns` is a plausible time to react to the end of work that has been running for `running_ns`.
pub(crate) fn is_prompt(delay_ns: u64, running_ns: u64) -> bool {
    delay_ns <= running_ns.max(REACTION_NS)
}
