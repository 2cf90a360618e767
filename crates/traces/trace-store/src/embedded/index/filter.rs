//! The summary of a segment's attributes: a Bloom filter over their values, and a description of each key.
//!
//! The Bloom filter holds a hash of each key with each value as text, regardless of the scope. It also holds the services
//! and the span names. The description of a key has the range of its numbers and, if there are few, all its values.
//!
//! So `200` finds the integer, the floating-point number and the string. Each element of an array is a value of its own;
//! a whole array or map is compared in every segment in which the key has such a value. About 0.3 % of the segments are
//! false positives.
//!
//! A segment with too many or too long keys is skipped only by its Bloom filter. If the values of a key are not listed,
//! regular expressions and lists of tag values read the segment's spans.

use std::hash::{BuildHasher, Hasher};
use std::io::Write;
use std::ops::RangeInclusive;

use ahash::{HashSet, HashSetExt, RandomState};
use fastbloom::BloomFilter;
use hashbrown::HashTable;
use quorate_trace::wire::{EncodedAttribute, Span, Value};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::codec::{Decoder, Encoder};
use crate::attributes::{base64, each_of_details, each_of_origin, looks_nested};
use crate::{Scopes, SpanClass, Test, Text};

/// With these parameters, about 0.3 % of the probes for an absent value are false positives.
const BITS_PER_VALUE: usize = 12;
const HASHES: u32 = 8;

/// The number and the length of the keys that a segment describes. Values of further keys are in the Bloom filter only.
const KEYS_MAX: usize = 1024;
const KEY_BYTES_MAX: usize = 256;

/// A key's values are listed if there are at most this many, and none is longer than this.
const LISTED_MAX: usize = 24;
const LISTED_BYTES_MAX: usize = 96;

/// Slots in the cache of attributes that were already added.
const SEEN_SLOTS: usize = 8192;

/// The seeds of the hashes of services and span names. Attribute values use the hash of their key.
const SERVICE_SEED: u64 = 1;
const NAME_SEED: u64 = 2;

/// Flags of a key: a value is an array or a map.
const NESTED: u8 = 1;
/// A value or an array element is a number, a boolean, bytes or empty, so its text does not occur in the encoded span.
const CONVERTED: u8 = 2;
/// The list of values is omitted.
const UNLISTED: u8 = 4;
/// A value is a number, and the range follows.
const NUMERIC: u8 = 8;

/// Collects the attributes of a segment.
pub(super) struct FilterBuilder {
    /// Hashes of encoded attributes and origins that were added. Most attributes repeat, and are then not decoded.
    seen: Box<[u64; SEEN_SLOTS]>,
    hasher: RandomState,
    values: HashSet<u64>,
    keys: HashTable<KeyBuilder>,
    lacks_keys: bool,
}

struct KeyBuilder {
    hash: u64,
    key: String,
    scope: Scopes,
    flags: u8,
    min: f64,
    max: f64,
    /// The encoded values.
    listed: Vec<Vec<u8>>,
    /// For encoding a value, which may be listed already: two frequent ones can share a slot of [`FilterBuilder::seen`].
    buffer: Vec<u8>,
}

impl Default for FilterBuilder {
    fn default() -> Self {
        FilterBuilder {
            seen: Box::new([0; SEEN_SLOTS]),
            hasher: RandomState::new(),
            values: HashSet::with_capacity(SEEN_SLOTS),
            keys: HashTable::new(),
            lacks_keys: false,
        }
    }
}

impl FilterBuilder {
    /// Adds the attributes of a span. Returns whether the span may have a trace state.
    pub(super) fn add(&mut self, span: &Span<'_>, previous: Option<&Span<'_>>) -> bool {
        if !previous.is_some_and(|previous| previous.shares_origin(span)) {
            let mut hasher = self.hasher.build_hasher();
            span.hash_origin(&mut hasher);
            if self.is_new(hasher.finish()) {
                each_of_origin(span, Scopes::ALL, &mut |scope, key, value| {
                    self.attribute(scope, key, value);
                });
            }
        }
        let has_details = span.each_encoded_attribute(|attribute| {
            let mut hasher = self.hasher.build_hasher();
            hasher.write(attribute.bytes());
            if self.is_new(hasher.finish()) {
                self.encoded_attribute(attribute);
            }
        });
        if has_details {
            each_of_details(span, Scopes::ALL, &mut |scope, key, value| {
                self.attribute(scope, key, value);
            });
        }
        has_details
    }

    #[inline]
    fn is_new(&mut self, hash: u64) -> bool {
        std::mem::replace(&mut self.seen[hash as usize % SEEN_SLOTS], hash) != hash
    }

    fn encoded_attribute(&mut self, attribute: EncodedAttribute<'_>) {
        // Most new attributes are strings of keys with many values. For them, only the Bloom filter changes.
        if let Some((key, text)) = short_string(attribute.bytes()) {
            let hash = xxh3_64(key);
            let is_same =
                |known: &KeyBuilder| known.scope == Scopes::SPAN && known.key.as_bytes() == key;
            if self
                .keys
                .find(hash, is_same)
                .is_some_and(|known| known.flags & UNLISTED != 0)
            {
                self.values.insert(xxh3_64_with_seed(text, hash));
                return;
            }
        }
        let (key, value) = attribute.decode();
        self.attribute(Scopes::SPAN, key, value);
    }

    fn attribute(&mut self, scope: Scopes, key: &str, value: Value<'_>) {
        let hash = xxh3_64(key.as_bytes());
        let is_same = |known: &KeyBuilder| known.scope == scope && known.key == key;
        if let Some(known) = self.keys.find_mut(hash, is_same) {
            return known.add(value, &mut self.values);
        }
        let has_room = self.keys.len() < KEYS_MAX && key.len() <= KEY_BYTES_MAX;
        let mut new = KeyBuilder {
            hash,
            key: if has_room { key } else { "" }.to_owned(),
            scope,
            flags: 0,
            min: f64::INFINITY,
            max: f64::NEG_INFINITY,
            listed: Vec::new(),
            buffer: Vec::new(),
        };
        new.add(value, &mut self.values);
        if has_room {
            self.keys.insert_unique(hash, new, |known| known.hash);
        } else {
            self.lacks_keys = true;
        }
    }

    pub(super) fn encode(mut self, classes: &[SpanClass]) -> Vec<u8> {
        for class in classes {
            self.values.insert(hash(SERVICE_SEED, &class.service));
            self.values.insert(hash(NAME_SEED, &class.name));
        }
        let words = (self.values.len() * BITS_PER_VALUE).div_ceil(64);
        let mut bloom = bloom(vec![0; words.max(1)]);
        for value in self.values {
            bloom.insert_hash(value);
        }
        let mut out = Encoder::default();
        out.number(bloom.as_slice().len() as u64 * 8);
        bloom.iter().for_each(|word| out.fixed(&word.to_le_bytes()));
        out.number(self.lacks_keys.into());
        let mut keys: Vec<_> = self.keys.into_iter().collect();
        keys.sort_unstable_by(|a, b| (&a.key, a.scope).cmp(&(&b.key, b.scope)));
        out.number(keys.len() as u64);
        for key in keys {
            out.bytes(key.key.as_bytes());
            out.fixed(&[key.scope.0, key.flags]);
            if key.flags & NUMERIC != 0 {
                out.fixed(&key.min.to_le_bytes());
                out.fixed(&key.max.to_le_bytes());
            }
            out.bytes(&key.listed.concat());
        }
        out.0
    }
}

impl KeyBuilder {
    fn add(&mut self, value: Value<'_>, values: &mut HashSet<u64>) {
        let seed = self.hash;
        let text_hash = match &value {
            Value::String(text) => hash(seed, text),
            Value::Bool(truth) => hash(seed, if *truth { "true" } else { "false" }),
            Value::Int(number) => {
                self.number(*number as f64);
                integer_hash(seed, *number)
            }
            Value::Double(number) => {
                self.number(*number);
                hash(seed, &number.to_string())
            }
            Value::Bytes(bytes) => hash(seed, &base64(bytes)),
            Value::Empty => hash(seed, ""),
            Value::Map(_) => return self.flags |= NESTED,
            Value::Array(elements) => {
                self.flags |= NESTED;
                return elements.clone().for_each(|one| self.add(one, values));
            }
        };
        values.insert(text_hash);
        if !matches!(value, Value::String(_)) {
            self.flags |= CONVERTED;
        }
        if self.flags & UNLISTED == 0 {
            self.list(&value);
        }
    }

    fn number(&mut self, number: f64) {
        self.flags |= NUMERIC;
        self.min = self.min.min(number);
        self.max = self.max.max(number);
    }

    fn list(&mut self, value: &Value<'_>) {
        let mut out = Encoder(std::mem::take(&mut self.buffer));
        out.0.clear();
        match value {
            Value::String(text) if text.len() > LISTED_BYTES_MAX => return self.unlist(),
            Value::String(text) => {
                out.number(0);
                out.bytes(text.as_bytes());
            }
            Value::Bool(truth) => out.number(1 + u64::from(*truth)),
            Value::Int(number) => {
                out.number(3);
                out.near(*number as u64, 0);
            }
            Value::Double(number) => {
                out.number(4);
                out.fixed(&number.to_le_bytes());
            }
            _ => return,
        }
        match self.listed.contains(&out.0) {
            true => self.buffer = out.0,
            false => self.listed.push(out.0),
        }
        if self.listed.len() > LISTED_MAX {
            self.unlist();
        }
    }

    fn unlist(&mut self) {
        self.flags |= UNLISTED;
        self.listed = Vec::new();
    }
}

/// The key and the value of an encoded attribute, if the value is a string and all lengths take one byte.
#[inline]
fn short_string(attribute: &[u8]) -> Option<(&[u8], &[u8])> {
    let [0x4a, 0..0x80, 0x0a, key_length @ 0..0x80, rest @ ..] = attribute else {
        return None;
    };
    let (key, value) = rest.split_at_checked(usize::from(*key_length))?;
    let [0x12, outer, 0x0a, inner, text @ ..] = value else {
        return None;
    };
    let is_whole = usize::from(*inner) == text.len() && usize::from(*outer) == text.len() + 2;
    is_whole.then_some((key, text))
}

fn hash(seed: u64, text: &str) -> u64 {
    xxh3_64_with_seed(text.as_bytes(), seed)
}

/// The hash of a number's decimal form, without an allocation.
fn integer_hash(seed: u64, number: i64) -> u64 {
    let mut digits = [0; 20];
    let mut rest = &mut digits[..];
    // The longest number, with its sign, has 20 characters.
    let _ = write!(rest, "{number}");
    let length = 20 - rest.len();
    xxh3_64_with_seed(&digits[..length], seed)
}

fn bloom(words: Vec<u64>) -> BloomFilter {
    // The seed is unused, because only finished hashes are inserted.
    BloomFilter::from_vec(words).seed(&0).hashes(HASHES)
}

/// A stored summary of attributes.
pub(crate) struct Filter<'a> {
    bloom: BloomFilter,
    /// Whether some keys are not described.
    lacks_keys: bool,
    /// Sorted by key.
    keys: Vec<Key<'a>>,
}

/// The description of a key in one scope.
struct Key<'a> {
    key: &'a [u8],
    scope: Scopes,
    flags: u8,
    numbers: Option<(f64, f64)>,
    listed: Decoder<'a>,
}

impl<'a> Key<'a> {
    /// All strings, numbers and booleans that occur, or `None` if they are not listed.
    fn values(&self) -> Option<Vec<Value<'a>>> {
        let (mut input, mut values) = (self.listed, Vec::new());
        while !input.0.is_empty() {
            values.push(match input.number()? {
                0 => Value::String(input.text()?),
                truth @ (1 | 2) => Value::Bool(truth == 2),
                3 => Value::Int(input.near(0)? as i64),
                _ => Value::Double(input.float()?),
            });
        }
        (self.flags & UNLISTED == 0).then_some(values)
    }
}

impl<'a> Filter<'a> {
    pub(super) fn decode(bytes: &'a [u8]) -> Option<Filter<'a>> {
        let mut input = Decoder(bytes);
        let (words, _) = input.bytes()?.as_chunks();
        let words: Vec<u64> = words.iter().map(|word| u64::from_le_bytes(*word)).collect();
        let lacks_keys = input.number()? != 0;
        let keys = input.list(|input| {
            let (key, [scope, flags]) = (input.bytes()?, input.fixed()?);
            let numbers = match flags & NUMERIC {
                0 => None,
                _ => Some((input.float()?, input.float()?)),
            };
            Some(Key {
                key,
                scope: Scopes(scope),
                flags,
                numbers,
                listed: Decoder(input.bytes()?),
            })
        })?;
        (!words.is_empty()).then(|| Filter {
            bloom: bloom(words),
            lacks_keys,
            keys,
        })
    }

    pub(crate) fn may_have_service(&self, service: &str) -> bool {
        self.bloom.contains_hash(hash(SERVICE_SEED, service))
    }

    pub(crate) fn may_have_name(&self, name: &str) -> bool {
        self.bloom.contains_hash(hash(NAME_SEED, name))
    }

    /// Whether a span of the segment may have such an attribute.
    pub(crate) fn may_have(&self, scopes: Scopes, key: &str, test: &Test) -> bool {
        let any = |may_pass: &dyn Fn(&Key<'_>) -> bool| {
            self.lacks_keys || self.described(scopes, key).any(may_pass)
        };
        match test {
            Test::Exists => any(&|_| true),
            Test::Text(Text::Equals(text)) => {
                let number = text.parse::<f64>().ok().map(|number| number.to_string());
                let has_scalar = self.may_have_text(key, text)
                    || number.is_some_and(|number| self.may_have_text(key, &number));
                has_scalar && any(&|_| true)
                    || looks_nested(text) && any(&|found| found.flags & NESTED != 0)
            }
            Test::Text(test) => any(&|found| {
                let passes = |value: &Value<'_>| value.to_text().is_some_and(|t| test.accepts(&t));
                found.values().is_none_or(|all| all.iter().any(passes))
            }),
            Test::Number(range) => {
                let overlaps = |(min, max)| min <= *range.end() && max >= *range.start();
                any(&|found| found.numbers.is_some_and(overlaps))
                    && only_text(range).is_none_or(|text| self.may_have_text(key, &text))
            }
        }
    }

    /// Whether `text` must occur literally in the encoded spans of a trace whose attribute is shown as `text`.
    pub(crate) fn is_literal(&self, scopes: Scopes, key: &str, text: &str) -> bool {
        let obstacles = CONVERTED | if looks_nested(text) { NESTED } else { 0 };
        let mut described = self.described(scopes, key);
        !self.lacks_keys && described.all(|found| found.flags & obstacles == 0)
    }

    /// All keys with their scopes, or `None` if some are not described.
    pub(crate) fn keys(&self) -> Option<Vec<(Scopes, &'a str)>> {
        let named = |found: &Key<'a>| Some((found.scope, std::str::from_utf8(found.key).ok()?));
        let keys: Option<Vec<_>> = self.keys.iter().map(named).collect();
        keys.filter(|_| !self.lacks_keys)
    }

    /// All values of a key, or `None` if some are not listed.
    pub(crate) fn values(&self, scopes: Scopes, key: &str) -> Option<Vec<Value<'a>>> {
        let lists: Option<Vec<_>> = self.described(scopes, key).map(Key::values).collect();
        Some(lists.filter(|_| !self.lacks_keys)?.concat())
    }

    fn described(&self, scopes: Scopes, key: &str) -> impl Iterator<Item = &Key<'a>> {
        let key = key.as_bytes();
        let first = self.keys.partition_point(|found| found.key < key);
        let same = self.keys[first..].iter();
        same.take_while(move |found| found.key == key)
            .filter(move |found| found.scope.intersects(scopes))
    }

    fn may_have_text(&self, key: &str, text: &str) -> bool {
        self.bloom
            .contains_hash(hash(xxh3_64(key.as_bytes()), text))
    }
}

/// The text of the only number in `range`. Zero has two signs, and several large integers convert to the same `f64`.
fn only_text(range: &RangeInclusive<f64>) -> Option<String> {
    let number = *range.start();
    let is_exact = number != 0.0 && number.abs() < (1_u64 << 53) as f64;
    (is_exact && number == *range.end()).then(|| number.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If this fails after an update of a library, stored filters would give wrong answers: increase the format's version.
    #[test]
    fn the_hashes_and_the_bit_layout_are_stable() {
        let mut filter = bloom(vec![0; 3]);
        filter.insert_hash(hash(xxh3_64(b"http.route"), "/cart"));
        filter.insert_hash(integer_hash(NAME_SEED, i64::MIN));
        assert_eq!(
            filter.as_slice(),
            [22518549100758016, 586331455488, 562949970198528]
        );
    }

    #[test]
    fn only_plain_string_attributes_take_the_short_path() {
        let plain = b"\x4a\x09\x0a\x01k\x12\x04\x0a\x02ab";
        assert_eq!(short_string(plain), Some((&b"k"[..], &b"ab"[..])));
        let overridden = b"\x4a\x0b\x0a\x01k\x12\x06\x0a\x02ab\x18\x07";
        let second_key = b"\x4a\x0c\x0a\x01k\x12\x04\x0a\x02ab\x0a\x01l";
        let bytes = b"\x4a\x09\x0a\x01k\x12\x04\x3a\x02ab";
        for other in [&overridden[..], second_key, bytes] {
            assert_eq!(short_string(other), None);
        }
    }

    #[test]
    fn absent_values_are_rarely_false_positives() {
        let mut builder = FilterBuilder::default();
        for number in 0..5_000 {
            builder.attribute(Scopes::SPAN, "id", Value::Int(2 * number));
        }
        let bytes = builder.encode(&[]);
        let filter = Filter::decode(&bytes).unwrap();
        let may_have = |number: &i32| {
            let number = f64::from(*number);
            filter.may_have(Scopes::SPAN, "id", &Test::Number(number..=number))
        };
        assert!((0..10_000).step_by(2).all(|number| may_have(&number)));
        assert!((1..10_000).step_by(2).filter(may_have).count() < 40);
    }
}
