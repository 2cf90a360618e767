//! A batch of spans from other batches, built without parsing them again.

use std::ops;

use super::{Batch, Entry, Range, Section, range};
use crate::wire::encode::{Layout, Part, Scratch, resource_fields, scope_fields};
use crate::wire::{Refused, Repaired, Span};

impl Batch {
    /// The batch that a scan of [`encode`](crate::wire::encode)`(spans)` would return. See [`Gatherer`] for the conditions.
    #[doc(hidden)]
    pub fn gather(spans: &[Span<'_>]) -> Batch {
        let mut gatherer = Gatherer::with_capacity(spans.len(), 0);
        gatherer.add(spans);
        gatherer.finish()
    }
}

/// Builds one batch from several messages, which follow each other in its body.
///
/// The fields of the spans must be as their batches returned them, and the body must stay shorter than 4 GiB.
#[doc(hidden)]
#[derive(Default)]
pub struct Gatherer {
    body: Vec<u8>,
    entries: Vec<Entry>,
    sections: Vec<Section>,
    headers: Vec<Range>,
    scratch: Scratch,
}

/// The place of one message in the batch of a [`Gatherer`].
#[doc(hidden)]
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Gathered {
    /// In [`Batch::body`].
    pub bytes: ops::Range<usize>,
    /// The indices for [`Batch::span`].
    pub spans: ops::Range<usize>,
}

impl Gatherer {
    /// Reserves memory for so many spans, and for a body of so many bytes.
    pub fn with_capacity(spans: usize, bytes: usize) -> Gatherer {
        Gatherer {
            body: Vec::with_capacity(bytes),
            entries: Vec::with_capacity(spans),
            ..Gatherer::default()
        }
    }

    /// Appends the message that [`encode`](crate::wire::encode) makes of `spans`.
    pub fn add(&mut self, spans: &[Span<'_>]) -> Gathered {
        let Gatherer {
            body,
            entries,
            sections,
            headers,
            scratch,
        } = self;
        let (first_byte, first_span) = (body.len(), entries.len());
        let mut section = Section::default();
        let layout = Layout::reusing(spans, std::mem::take(scratch));
        layout.write(body, |part, span, at| match part {
            Part::Resource => {
                section.resource = add_headers(headers, resource_fields(span), at);
                section.service = moved(span.service.as_bytes(), resource_fields(span), at);
                section.namespace = moved(span.namespace, resource_fields(span), at);
            }
            Part::Scope => {
                section.scope = add_headers(headers, scope_fields(span), at);
                sections.push(section);
            }
            Part::Span => entries.push(Entry {
                trace_id: span.trace_id,
                span_id: span.span_id,
                parent: span.parent,
                start: span.start,
                end: span.end,
                bytes: range(at, at + span.bytes.len()),
                name: moved(span.name.as_bytes(), [span.bytes], at),
                flags: span.flags,
                section: sections.len() as u32 - 1,
                kind: span.kind,
                status: span.status,
                has_trace_state: span.has_trace_state,
            }),
        });
        *scratch = layout.into_scratch();
        Gathered {
            bytes: first_byte..body.len(),
            spans: first_span..entries.len(),
        }
    }

    /// The batch of all messages.
    pub fn finish(self) -> Batch {
        Batch {
            body: self.body.into(),
            spans: self.entries,
            sections: self.sections,
            headers: self.headers,
            refused: Refused::default(),
            repaired: Repaired::default(),
        }
    }
}

/// Records fields that were written one after the other from offset `at`, and returns their positions in `headers`.
fn add_headers<'a>(
    headers: &mut Vec<Range>,
    fields: impl Iterator<Item = &'a [u8]>,
    mut at: usize,
) -> Range {
    let first = headers.len();
    for field in fields {
        headers.push(range(at, at + field.len()));
        at += field.len();
    }
    range(first, headers.len())
}

/// The new place of `text`, a slice of one of the `fields` that were written from offset `at`. The range is empty if the
/// text is a default that no field contains.
fn moved<'a>(text: &[u8], fields: impl IntoIterator<Item = &'a [u8]>, mut at: usize) -> Range {
    for field in fields {
        if field.as_ptr_range().contains(&text.as_ptr()) {
            let from = at + (text.as_ptr().addr() - field.as_ptr().addr());
            return range(from, from + text.len());
        }
        at += field.len();
    }
    (0, 0)
}
