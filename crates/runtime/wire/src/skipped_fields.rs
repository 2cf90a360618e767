//! Finds the parts of a value that postcard cannot represent.
//!
//! postcard writes nothing for a field that `skip_serializing_if` omits, and then decodes that field from the bytes of the
//! next one. That usually fails, but may give another valid value. serde reports such a field only to a serializer, so this
//! module has one that writes nothing.

use crate::{MISSING_FIELD, Malformed, UNKNOWN_LENGTH};
use serde::ser::{self, Serialize, Serializer};
use std::fmt::Display;

/// Fails if `value` omits a field, or has a sequence or a map of unknown length.
pub fn check_for_postcard<T: Serialize>(value: &T) -> Result<(), Malformed> {
    value.serialize(Walk("")).map_err(|Found(failure)| failure)
}

/// A serializer without output. It holds the name of the struct or variant whose fields it visits.
#[derive(Clone, Copy)]
struct Walk(&'static str);

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct Found(Malformed);

impl ser::Error for Found {
    fn custom<T: Display>(message: T) -> Self {
        Found(Malformed::new(message.to_string()))
    }
}

type Walked<T = ()> = Result<T, Found>;

impl Walk {
    #[inline]
    fn with_length(self, length: Option<usize>) -> Walked<Self> {
        let unknown = || Found(Malformed::with_hint("a length is unknown", UNKNOWN_LENGTH));
        length.map(|_| self).ok_or_else(unknown)
    }

    #[cold]
    fn skipped(self, field: &str) -> Found {
        let reason = format!("the field `{field}` of `{}` is omitted", self.0);
        Found(Malformed::with_hint(reason, MISSING_FIELD))
    }
}

/// The methods for values that contain no others.
macro_rules! leaves {
    ($($method:ident($($argument:ty),*);)+) => {$(
        #[inline]
        fn $method(self, $(_: $argument),*) -> Walked {
            Ok(())
        }
    )+};
}

impl Serializer for Walk {
    type Ok = ();
    type Error = Found;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    leaves! {
        serialize_bool(bool); serialize_char(char); serialize_str(&str); serialize_bytes(&[u8]);
        serialize_i8(i8); serialize_i16(i16); serialize_i32(i32); serialize_i64(i64); serialize_i128(i128);
        serialize_u8(u8); serialize_u16(u16); serialize_u32(u32); serialize_u64(u64); serialize_u128(u128);
        serialize_f32(f32); serialize_f64(f64); serialize_none(); serialize_unit();
        serialize_unit_struct(&'static str); serialize_unit_variant(&'static str, u32, &'static str);
    }

    fn collect_str<T: ?Sized + Display>(self, _: &T) -> Walked {
        Ok(())
    }

    fn serialize_some<T: ?Sized + Serialize>(self, value: &T) -> Walked {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: ?Sized + Serialize>(self, _: &'static str, value: &T) -> Walked {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: ?Sized + Serialize>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        value: &T,
    ) -> Walked {
        value.serialize(self)
    }

    #[inline]
    fn serialize_seq(self, length: Option<usize>) -> Walked<Self> {
        self.with_length(length)
    }

    #[inline]
    fn serialize_map(self, length: Option<usize>) -> Walked<Self> {
        self.with_length(length)
    }

    fn serialize_tuple(self, _: usize) -> Walked<Self> {
        Ok(self)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Walked<Self> {
        Ok(self)
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        _: usize,
    ) -> Walked<Self> {
        Ok(self)
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Walked<Self> {
        Ok(Walk(name))
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Walked<Self> {
        Ok(Walk(variant))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// The traits for values whose parts have no names.
macro_rules! unnamed_parts {
    ($($trait:ident: $($method:ident),+;)+) => {$(
        impl ser::$trait for Walk {
            type Ok = ();
            type Error = Found;

            $(fn $method<T: ?Sized + Serialize>(&mut self, part: &T) -> Walked {
                part.serialize(*self)
            })+

            fn end(self) -> Walked {
                Ok(())
            }
        }
    )+};
}

unnamed_parts! {
    SerializeSeq: serialize_element;
    SerializeTuple: serialize_element;
    SerializeTupleStruct: serialize_field;
    SerializeTupleVariant: serialize_field;
    SerializeMap: serialize_key, serialize_value;
}

macro_rules! named_fields {
    ($($trait:ident),+) => {$(
        impl ser::$trait for Walk {
            type Ok = ();
            type Error = Found;

            fn serialize_field<T: ?Sized + Serialize>(&mut self, _: &'static str, field: &T) -> Walked {
                field.serialize(*self)
            }

            fn skip_field(&mut self, field: &'static str) -> Walked {
                Err(self.skipped(field))
            }

            fn end(self) -> Walked {
                Ok(())
            }
        }
    )+};
}

named_fields!(SerializeStruct, SerializeStructVariant);
