//! Repair of messages that some protobuf decoders would reject.

use std::borrow::Cow;
use std::fmt;

use super::reader::{Checker, Malformed, PROST_DEPTH, Reader, WireType};
use super::refused::Limits;
use super::schema::{ANY_VALUE, Field, KEY_VALUE, ROOT, Table};
use super::writer::Writer;

/// Counts of the repairs made to a message to avoid refusing spans.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Repaired {
    /// Number of strings with invalid Unicode, which was replaced by U+FFFD.
    pub texts: u32,
    /// Number of values left out, because they are invalid for their field or would cause all spans of a
    /// resource or scope to be refused.
    pub values: u32,
    /// The field of the first value that was left out, by its name in JSON.
    pub field: Option<&'static str>,
}

impl Repaired {
    /// The sum of `texts` and `values`.
    pub fn total(&self) -> u32 {
        self.texts.saturating_add(self.values)
    }

    pub(crate) fn leave_out(&mut self, field: &'static str) {
        self.values = self.values.saturating_add(1);
        self.field.get_or_insert(field);
    }

    /// Both counts together: of a message that was amended twice.
    #[cfg(feature = "json")]
    pub(crate) fn and(self, later: Repaired) -> Repaired {
        Repaired {
            texts: self.texts.saturating_add(later.texts),
            values: self.values.saturating_add(later.values),
            field: self.field.or(later.field),
        }
    }
}

/// The message for the client.
impl fmt::Display for Repaired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        if self.texts > 0 {
            let texts = self.texts;
            write!(f, "U+FFFD replaces invalid Unicode (texts: {texts})")?;
            separator = ", ";
        }
        if let Some(field) = self.field {
            let values = self.values;
            write!(
                f,
                "{separator}values were left out (values: {values}, the first of {field})"
            )?;
        }
        Ok(())
    }
}

/// The message with all of its texts in UTF-8, without values that their fields cannot have, and without attributes of
/// resources and scopes that would refuse all of their spans.
///
/// # Errors
///
/// If the damage is outside of resources, scopes and spans: nobody knows then how much is lost.
pub(super) fn repair(message: &[u8], limits: &Limits) -> Result<(Vec<u8>, Repaired), Malformed> {
    let mut repair = Repair {
        limits,
        header: None,
        out: Writer::with_capacity(message.len()),
        repaired: Repaired::default(),
    };
    repair.message(message, &ROOT, 0)?;
    Ok((repair.out.into_bytes(), repair.repaired))
}

struct Repair<'a> {
    limits: &'a Limits,
    /// Counts the attributes of the resource or scope that is being written.
    header: Option<Checker>,
    out: Writer,
    repaired: Repaired,
}

/// A field that has a length.
struct Content<'a> {
    number: u32,
    name: &'static str,
    bytes: &'a [u8],
}

impl Repair<'_> {
    /// Writes the fields of a message; `depth` counts the messages that enclose them, this one included.
    fn message(&mut self, message: &[u8], table: &Table, depth: u32) -> Result<(), Malformed> {
        let mut reader = Reader::new(message);
        while !reader.is_at_end() {
            let from = reader.position();
            let tag = reader.tag()?;
            let name = table.name(tag.field);
            match table.field(tag.field) {
                Some(field) if wire_type(field) != tag.wire => {
                    reader.skip(tag, PROST_DEPTH)?;
                    if matches!(field, Field::Section(_)) {
                        return Err(Malformed("a field has the wrong wire type"));
                    }
                    self.repaired.leave_out(name);
                }
                Some(field) if tag.wire == WireType::Length => {
                    let content = Content {
                        number: tag.field,
                        name,
                        bytes: reader.slice()?,
                    };
                    self.content(field, &content, depth)?;
                }
                known => {
                    let deeper = PROST_DEPTH.saturating_sub(depth);
                    reader.skip(tag, if known.is_some() { 1 } else { deeper })?;
                    self.out.raw(&message[from..reader.position()]);
                }
            }
        }
        Ok(())
    }

    fn content(
        &mut self,
        field: Field,
        content: &Content<'_>,
        depth: u32,
    ) -> Result<(), Malformed> {
        match field {
            Field::Section(inner) => {
                let from = self.out.open(content.number);
                self.message(content.bytes, inner, depth + 1)?;
                self.out.close(from);
            }
            Field::Header(inner) => {
                self.header = Some(Checker::new(self.limits));
                self.inner(content, inner, depth);
                self.header = None;
            }
            Field::Attribute => self.attribute(content, depth)?,
            Field::Message(inner) | Field::Once(inner) => self.inner(content, inner, depth),
            Field::Value => self.inner(content, &ANY_VALUE, depth),
            Field::Text | Field::Texts => {
                let text = String::from_utf8_lossy(content.bytes);
                if matches!(text, Cow::Owned(_)) {
                    self.repaired.texts = self.repaired.texts.saturating_add(1);
                }
                self.out.slice(content.number, text.as_bytes());
            }
            _ => self.out.slice(content.number, content.bytes),
        }
        Ok(())
    }

    /// Writes a message whose damage ends with it: what is behind the damage is left out.
    fn inner(&mut self, content: &Content<'_>, table: &Table, depth: u32) {
        if depth >= PROST_DEPTH {
            // The check refuses it, and does not look into it.
            return self.out.slice(content.number, content.bytes);
        }
        let from = self.out.open(content.number);
        if self.message(content.bytes, table, depth + 1).is_err() {
            self.repaired.leave_out(content.name);
        }
        self.out.close(from);
    }

    /// Writes an attribute, unless it would refuse all spans that have it in common.
    fn attribute(&mut self, content: &Content<'_>, depth: u32) -> Result<(), Malformed> {
        let header = self.header.take();
        let before = self.out.len();
        self.inner(content, &KEY_VALUE, depth);
        if let Some(checker) = header {
            let mut written = Reader::new(self.out.since(before));
            written.tag()?;
            let mut checked = checker;
            checked.attribute(written.slice()?, depth + 1)?;
            if checked.problem.is_none() {
                self.header = Some(checked);
            } else {
                self.out.remove(before, self.out.len());
                self.repaired.leave_out(content.name);
                self.header = Some(checker);
            }
        }
        Ok(())
    }
}

const fn wire_type(field: Field) -> WireType {
    match field {
        Field::Varint | Field::Enum(_) => WireType::Varint,
        Field::Fixed32 => WireType::Fixed32,
        Field::Fixed64 => WireType::Fixed64,
        _ => WireType::Length,
    }
}
