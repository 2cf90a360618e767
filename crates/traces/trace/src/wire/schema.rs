//! The messages of traces as tables: each field with its number, its name in JSON and what it holds, as in
//! `opentelemetry/proto/{common,resource,trace}/v1` 1.9.
//!
//! The check of a message, its repair and the reader of JSON all follow these tables.

/// The type of a field of a message.
#[derive(Clone, Copy)]
pub(crate) enum Field {
    /// An unsigned number.
    Varint,
    /// A member of an enumeration; the last parts of its members' names, from zero on.
    Enum(&'static [&'static str]),
    Fixed32,
    Fixed64,
    Bytes,
    /// An identifier of so many bytes.
    Id(usize),
    Text,
    /// Texts, one for each time that the field is there.
    Texts,
    /// A message that holds spans, with its own table.
    Section(&'static Table),
    /// A message that spans have in common, with its own table.
    Header(&'static Table),
    /// A message, with its own table.
    Message(&'static Table),
    /// A message that merges with others of the same field; see [`Problem::Repeated`](super::Problem).
    Once(&'static Table),
    /// An attribute: counted, otherwise as a message.
    Attribute,
    /// The value of an attribute, one of a list.
    Value,
}

/// A field: its number, its name in JSON, and what it holds.
type Line = (u32, &'static str, Field);

/// The fields of a message. A second line with the same number is another name for the field.
pub(crate) struct Table(&'static [Line]);

impl Table {
    #[inline]
    pub(crate) fn field(&self, number: u32) -> Option<Field> {
        self.line(number).map(|(.., field)| *field)
    }

    /// The name of a field in JSON; empty if there is no such field.
    pub(crate) fn name(&self, number: u32) -> &'static str {
        self.line(number).map_or("", |(_, name, _)| name)
    }

    #[inline]
    fn line(&self, number: u32) -> Option<&'static Line> {
        self.0.iter().find(|(candidate, ..)| *candidate == number)
    }

    /// The field of a key in JSON: its name, or the same letters in another spelling, such as `resource_spans`
    /// or `traceID`.
    pub(crate) fn named(&self, key: &str) -> Option<Line> {
        let letters = key.bytes().filter(|byte| *byte != b'_');
        let letters = letters.map(|byte| byte.to_ascii_lowercase());
        let alike = |name: &str| {
            let name = name.bytes().map(|byte| byte.to_ascii_lowercase());
            name.eq(letters.clone())
        };
        let exact = self.0.iter().find(|(_, name, _)| *name == key);
        let found = exact.or_else(|| self.0.iter().find(|(_, name, _)| alike(name)));
        found.copied()
    }
}

pub(crate) static ROOT: Table = Table(&[
    (1, "resourceSpans", Field::Section(&RESOURCE_SPANS)),
    // Tempo's name for them.
    (1, "batches", Field::Section(&RESOURCE_SPANS)),
]);
pub(crate) static RESOURCE_SPANS: Table = Table(&[
    (1, "resource", Field::Header(&RESOURCE)),
    (2, "scopeSpans", Field::Section(&SCOPE_SPANS)),
    // The name before OTLP 0.15.
    (
        2,
        "instrumentationLibrarySpans",
        Field::Section(&SCOPE_SPANS),
    ),
    (3, "schemaUrl", Field::Text),
]);
pub(crate) static SCOPE_SPANS: Table = Table(&[
    (1, "scope", Field::Header(&SCOPE)),
    // The name before OTLP 0.15.
    (1, "instrumentationLibrary", Field::Header(&SCOPE)),
    (2, "spans", Field::Message(&SPAN)),
    (3, "schemaUrl", Field::Text),
]);
pub(crate) static RESOURCE: Table = Table(&[
    (1, "attributes", Field::Attribute),
    (2, "droppedAttributesCount", Field::Varint),
    (3, "entityRefs", Field::Message(&ENTITY)),
]);
static ENTITY: Table = Table(&[
    (1, "schemaUrl", Field::Text),
    (2, "type", Field::Text),
    (3, "idKeys", Field::Texts),
    (4, "descriptionKeys", Field::Texts),
]);
pub(crate) static SCOPE: Table = Table(&[
    (1, "name", Field::Text),
    (2, "version", Field::Text),
    (3, "attributes", Field::Attribute),
    (4, "droppedAttributesCount", Field::Varint),
]);
pub(crate) static SPAN: Table = Table(&[
    (1, "traceId", Field::Id(16)),
    (2, "spanId", Field::Id(8)),
    (3, "traceState", Field::Text),
    (4, "parentSpanId", Field::Id(8)),
    (5, "name", Field::Text),
    (6, "kind", Field::Enum(&KINDS)),
    (7, "startTimeUnixNano", Field::Fixed64),
    (8, "endTimeUnixNano", Field::Fixed64),
    (9, "attributes", Field::Attribute),
    (10, "droppedAttributesCount", Field::Varint),
    (11, "events", Field::Message(&EVENT)),
    (12, "droppedEventsCount", Field::Varint),
    (13, "links", Field::Message(&LINK)),
    (14, "droppedLinksCount", Field::Varint),
    (15, "status", Field::Message(&STATUS)),
    (16, "flags", Field::Fixed32),
]);
static KINDS: [&str; 6] = [
    "UNSPECIFIED",
    "INTERNAL",
    "SERVER",
    "CLIENT",
    "PRODUCER",
    "CONSUMER",
];
pub(crate) static EVENT: Table = Table(&[
    (1, "timeUnixNano", Field::Fixed64),
    (2, "name", Field::Text),
    (3, "attributes", Field::Attribute),
    (4, "droppedAttributesCount", Field::Varint),
]);
pub(crate) static LINK: Table = Table(&[
    (1, "traceId", Field::Id(16)),
    (2, "spanId", Field::Id(8)),
    (3, "traceState", Field::Text),
    (4, "attributes", Field::Attribute),
    (5, "droppedAttributesCount", Field::Varint),
    (6, "flags", Field::Fixed32),
]);
pub(crate) static STATUS: Table = Table(&[
    (2, "message", Field::Text),
    (3, "code", Field::Enum(&["UNSET", "OK", "ERROR"])),
]);
pub(crate) static KEY_VALUE: Table = Table(&[
    (1, "key", Field::Text),
    (2, "value", Field::Once(&ANY_VALUE)),
    (3, "keyStrindex", Field::Varint),
]);
pub(crate) static ANY_VALUE: Table = Table(&[
    (1, "stringValue", Field::Text),
    (2, "boolValue", Field::Varint),
    (3, "intValue", Field::Varint),
    (4, "doubleValue", Field::Fixed64),
    (5, "arrayValue", Field::Once(&ARRAY)),
    (6, "kvlistValue", Field::Once(&KEY_VALUES)),
    (7, "bytesValue", Field::Bytes),
    (8, "stringValueStrindex", Field::Varint),
]);
static ARRAY: Table = Table(&[(1, "values", Field::Value)]);
static KEY_VALUES: Table = Table(&[(1, "values", Field::Attribute)]);
