//! Cuts a trace down to a limit, and keeps the spans that explain it: its roots, its failed spans, and their ancestors.
//!
//! SDKs send a span when it ends, so the first spans of a long trace lack exactly those. The room that is left goes to the first
//! spans. A trace is read one message at a time, and at least twice. The memory is that of one message and of the result.

use std::collections::BTreeSet;

use ahash::{HashMap, HashSet};
use bytes::Bytes;
use quorate_trace::SpanId;
use quorate_trace::wire::{Span, StatusCode, encode, encoded_size};

use crate::StoreError;
use crate::plain::parse;

/// Returns at most `max_bytes` of the spans in some OTLP messages, in their order. `read` returns the message with a number below
/// `messages`.
///
/// # Errors
///
/// If `read` fails, or a message is invalid.
pub fn excerpt(
    messages: usize,
    read: &dyn Fn(usize) -> Result<Bytes, StoreError>,
    max_bytes: usize,
) -> Result<Bytes, StoreError> {
    if max_bytes == 0 {
        return Ok(Bytes::new());
    }
    let mut choice = Choice {
        max_bytes,
        shares: vec![Share::default(); messages],
        ..Choice::default()
    };
    // Parents usually follow their children, so one pass is enough. The next pass runs backwards, and finds those that came first.
    let mut order = Vec::from_iter(0..messages);
    loop {
        let before = choice.bytes;
        for &number in &order {
            choice.add(number, &Vec::from_iter(parse(read(number)?)?.spans()));
        }
        if choice.parents.is_empty() || choice.bytes == before {
            break;
        }
        order.reverse();
    }
    let (mut result, mut spare_bytes) = (Vec::new(), max_bytes - choice.bytes);
    for (number, share) in choice.shares.iter().enumerate() {
        if spare_bytes > 0 || share.bytes > 0 {
            let (batch, room) = (parse(read(number)?)?, spare_bytes + share.bytes);
            let spans = share.with_first(batch.spans().collect(), room);
            let message = encode(&spans);
            spare_bytes = match spans.len() == batch.len() {
                true => room.saturating_sub(message.len()),
                false => 0,
            };
            result.extend_from_slice(&message);
        }
    }
    Ok(result.into())
}

/// The spans that have priority.
#[derive(Default)]
struct Choice {
    max_bytes: usize,
    /// An upper bound of their size: each is counted with its resource and scope.
    bytes: usize,
    ids: HashSet<SpanId>,
    /// Their parents that are not chosen yet.
    parents: HashSet<SpanId>,
    has_root: bool,
    /// One for each message.
    shares: Vec<Share>,
}

/// The chosen spans of one message.
#[derive(Clone, Default)]
struct Share {
    positions: BTreeSet<usize>,
    bytes: usize,
}

impl Choice {
    /// The size up to which `span` is added, if it has priority. The steps keep many spans of one kind from displacing the others.
    fn limit(&self, span: &Span<'_>) -> Option<usize> {
        let eighths = match span.parent {
            None if !self.has_root => return Some(self.max_bytes),
            _ if self.parents.contains(&span.span_id) => 7,
            _ if span.status == StatusCode::Error => 6,
            None => 2,
            Some(_) => return None,
        };
        Some(self.max_bytes / 8 * eighths)
    }

    /// Chooses among the `spans` of the message with this number.
    fn add(&mut self, number: usize, spans: &[Span<'_>]) {
        let mut positions = None;
        for first in 0..spans.len() {
            let mut next = Some(first);
            while let Some(parent) = next.and_then(|at| self.take(number, at, &spans[at])) {
                let ids = || spans.iter().map(|span| span.span_id);
                let positions = positions.get_or_insert_with(|| HashMap::from_iter(ids().zip(0..)));
                next = positions.get(&parent).copied();
            }
        }
    }

    /// Chooses a span if it has priority and fits. Returns its parent, if that is now wanted.
    fn take(&mut self, number: usize, position: usize, span: &Span<'_>) -> Option<SpanId> {
        let limit = self.limit(span)?;
        let (share, bytes) = (
            &mut self.shares[number],
            encoded_size(std::slice::from_ref(span)),
        );
        if self.bytes + bytes > limit || !share.positions.insert(position) {
            return None;
        }
        share.bytes += bytes;
        self.bytes += bytes;
        self.has_root |= span.parent.is_none();
        self.ids.insert(span.span_id);
        self.parents.remove(&span.span_id);
        let parent = span.parent.filter(|parent| !self.ids.contains(parent))?;
        self.parents.insert(parent);
        Some(parent)
    }
}

impl Share {
    /// The chosen ones of `spans`, and about as many of the first as fit into `room` with them.
    fn with_first<'b>(&self, spans: Vec<Span<'b>>, room: usize) -> Vec<Span<'b>> {
        let mut first = spans.len();
        loop {
            let later = self.positions.range(first..).map(|at| &spans[*at]);
            let kept = Vec::from_iter(spans[..first].iter().chain(later).cloned());
            let bytes = encoded_size(&kept);
            if first == 0 || bytes <= room {
                return kept;
            }
            first = first.saturating_mul(room) / bytes * 15 / 16;
        }
    }
}
