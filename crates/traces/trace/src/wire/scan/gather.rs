//! A batch of spans from other batches, built without parsing them again.

use super::{Batch, Entry, Range, Section, range};
use crate::wire::encode::{Layout, Part, resource_fields, scope_fields};
use crate::wire::{Refused, Repaired, Span};

impl Batch {
    /// The batch that a scan of [`encode`](crate::wire::encode)`(spans)` would return.
    ///
    /// The fields of the spans must be as their batches returned them, and the message must be shorter than 4 GiB.
    #[doc(hidden)]
    pub fn gather(spans: &[Span<'_>]) -> Batch {
        let mut entries = Vec::with_capacity(spans.len());
        let (mut sections, mut headers) = (Vec::new(), Vec::new());
        let mut section = Section::default();
        let body = Layout::new(spans).write(|part, span, at| match part {
            Part::Resource => {
                section.resource = add_headers(&mut headers, resource_fields(span), at);
                section.service = moved(span.service.as_bytes(), resource_fields(span), at);
                section.namespace = moved(span.namespace, resource_fields(span), at);
            }
            Part::Scope => {
                section.scope = add_headers(&mut headers, scope_fields(span), at);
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
        Batch {
            body,
            spans: entries,
            sections,
            headers,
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
