//! Spans of any batches put together to one message.

use bytes::Bytes;

use super::Span;

/// A `TracesData` message of these spans. Spans whose resource and scope are the same bytes share them;
/// each span's bytes are as they were received.
pub fn encode(spans: &[Span<'_>]) -> Bytes {
    Layout::new(spans).to_bytes()
}

/// Like [`encode`], and adds `field` to each `ResourceSpans` that has none with its `tag`.
pub(super) fn encode_with_field<'a>(spans: &[Span<'a>], tag: &'a [u8], field: &'a [u8]) -> Bytes {
    let mut layout = Layout::new(spans);
    layout.added = Some((tag, field));
    layout.to_bytes()
}

/// Size in bytes of the message that [`encode`] makes of these spans.
pub fn encoded_size(spans: &[Span<'_>]) -> usize {
    Layout::new(spans).size()
}

/// The place of a span in the message. A resource or scope is identified by the position of its first span.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    resource: usize,
    scope: usize,
    span: usize,
}

/// The parts of a message that are copied from a span's own message.
pub(super) enum Part {
    Resource,
    Scope,
    Span,
}

/// The memory of a [`Layout`], which the next one can use again.
#[derive(Default)]
pub(super) struct Scratch {
    places: Vec<Place>,
    scopes: Vec<Place>,
}

/// Spans in the order of their message.
pub(super) struct Layout<'s, 'a> {
    spans: &'s [Span<'a>],
    /// Sorted.
    places: Vec<Place>,
    /// The first span of each scope.
    scopes: Vec<Place>,
    /// A tag, and the field for the resources that have none with that tag.
    added: Option<(&'a [u8], &'a [u8])>,
}

impl<'s, 'a> Layout<'s, 'a> {
    pub(super) fn new(spans: &'s [Span<'a>]) -> Self {
        Layout::reusing(spans, Scratch::default())
    }

    pub(super) fn reusing(spans: &'s [Span<'a>], scratch: Scratch) -> Self {
        let Scratch {
            mut places,
            mut scopes,
        } = scratch;
        places.reserve(spans.len());
        for (at, span) in spans.iter().enumerate() {
            let has_resource = |other: &Place| {
                are_equal(resource_fields(&spans[other.span]), resource_fields(span))
            };
            let has_scope =
                |other: &Place| are_equal(scope_fields(&spans[other.span]), scope_fields(span));
            // Neighbours mostly share both.
            let place = match places.last() {
                Some(last) if has_resource(last) && has_scope(last) => Place { span: at, ..*last },
                _ => {
                    let known = scopes
                        .iter()
                        .find(|it| it.span == it.resource && has_resource(it));
                    let resource = known.map_or(at, |it| it.resource);
                    let known = scopes
                        .iter()
                        .find(|it| it.resource == resource && has_scope(it));
                    let scope = known.map_or(at, |it| it.scope);
                    Place {
                        resource,
                        scope,
                        span: at,
                    }
                }
            };
            if place.scope == at {
                scopes.push(place);
            }
            places.push(place);
        }
        places.sort_unstable();
        Layout {
            spans,
            places,
            scopes,
            added: None,
        }
    }

    pub(super) fn into_scratch(self) -> Scratch {
        let Layout {
            mut places,
            mut scopes,
            ..
        } = self;
        places.clear();
        scopes.clear();
        Scratch { places, scopes }
    }

    fn to_bytes(&self) -> Bytes {
        let mut out = Vec::new();
        self.write(&mut out, |_, _, _| {});
        out.into()
    }

    /// Appends the message to `out`. `note` is called for each part, with a span that has it and with its offset in `out`.
    pub(super) fn write(&self, out: &mut Vec<u8>, mut note: impl FnMut(Part, &Span<'a>, usize)) {
        let (begin, size) = (out.len(), self.size());
        out.reserve(size);
        for resource in self.resources() {
            let first = &self.spans[resource[0].span];
            put_tag(out, 1, self.resource_size(resource));
            note(Part::Resource, first, out.len());
            resource_fields(first).for_each(|field| out.extend_from_slice(field));
            out.extend_from_slice(self.added_field(first));
            for scope in scopes(resource) {
                let first = &self.spans[scope[0].span];
                put_tag(out, 2, self.scope_size(scope));
                note(Part::Scope, first, out.len());
                scope_fields(first).for_each(|field| out.extend_from_slice(field));
                for place in scope {
                    let span = &self.spans[place.span];
                    put_tag(out, 2, span.bytes.len());
                    note(Part::Span, span, out.len());
                    out.extend_from_slice(span.bytes);
                }
            }
        }
        debug_assert_eq!(out.len(), begin + size);
    }

    fn resources(&self) -> impl Iterator<Item = &[Place]> {
        self.places
            .chunk_by(|one, other| one.resource == other.resource)
    }

    fn added_field(&self, span: &Span<'a>) -> &'a [u8] {
        match self.added {
            Some((tag, field)) if !resource_fields(span).any(|it| it.starts_with(tag)) => field,
            _ => &[],
        }
    }

    fn size(&self) -> usize {
        self.resources()
            .map(|it| field_size(self.resource_size(it)))
            .sum()
    }

    fn resource_size(&self, resource: &[Place]) -> usize {
        let first = &self.spans[resource[0].span];
        let scopes = scopes(resource).map(|it| field_size(self.scope_size(it)));
        resource_fields(first)
            .map(<[u8]>::len)
            .chain(scopes)
            .sum::<usize>()
            + self.added_field(first).len()
    }

    fn scope_size(&self, scope: &[Place]) -> usize {
        let spans = scope
            .iter()
            .map(|it| field_size(self.spans[it.span].bytes.len()));
        scope_fields(&self.spans[scope[0].span])
            .map(<[u8]>::len)
            .chain(spans)
            .sum()
    }
}

fn scopes(resource: &[Place]) -> impl Iterator<Item = &[Place]> {
    resource.chunk_by(|one, other| one.scope == other.scope)
}

/// The fields of the span's `ResourceSpans`, other than its scopes.
pub(super) fn resource_fields<'a>(
    span: &Span<'a>,
) -> impl ExactSizeIterator<Item = &'a [u8]> + use<'a> {
    slices(span.body, span.resource)
}

/// The fields of the span's `ScopeSpans`, other than its spans.
pub(super) fn scope_fields<'a>(
    span: &Span<'a>,
) -> impl ExactSizeIterator<Item = &'a [u8]> + use<'a> {
    slices(span.body, span.scope)
}

fn slices<'a>(body: &'a [u8], ranges: &'a [(u32, u32)]) -> impl ExactSizeIterator<Item = &'a [u8]> {
    ranges
        .iter()
        .map(|(from, to)| &body[*from as usize..*to as usize])
}

fn are_equal<'a>(
    one: impl ExactSizeIterator<Item = &'a [u8]>,
    other: impl ExactSizeIterator<Item = &'a [u8]>,
) -> bool {
    // The fields of neighbours often are the same slices of one body.
    one.len() == other.len()
        && one
            .zip(other)
            .all(|(one, other)| std::ptr::eq(one, other) || one == other)
}

/// Of a length-delimited field with a number below 16.
fn field_size(content: usize) -> usize {
    let bits = (content | 1).ilog2() as usize + 1;
    1 + bits.div_ceil(7) + content
}

fn put_tag(out: &mut Vec<u8>, field: u8, length: usize) {
    out.push(field << 3 | 2);
    put_length(out, length);
}

pub(super) fn put_length(out: &mut Vec<u8>, length: usize) {
    let mut left = length;
    while left >= 0x80 {
        out.push(left as u8 | 0x80);
        left >>= 7;
    }
    out.push(left as u8);
}
