//! The times of a span, which may lack its start or its end. OTLP uses zero for an unset time; read as a
//! timestamp, it would make the span half a century long.

use quorate_trace::wire::Span;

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
