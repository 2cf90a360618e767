//! A parser for JSON and for [EDN](https://github.com/edn-format/edn) that reports the line of each record.
//!
//! Jepsen writes the same events in both, so both are parsed into one type. Keywords and symbols become strings, tags
//! are dropped, and numbers other than integers are kept as their text.

use super::{ParseError, expected};
use crate::Value;

/// Bounds the recursion of the parser and of everything that handles a value.
const DEPTH_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Syntax {
    Json,
    Edn,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Datum {
    #[default]
    Nil,
    Bool(bool),
    Int(i128),
    Text(String),
    List(Vec<Datum>),
    /// The elements are sorted.
    Set(Vec<Datum>),
    Map(Vec<(Datum, Datum)>),
}

impl Datum {
    pub(super) fn field(&self, name: &str) -> Option<&Datum> {
        let Datum::Map(fields) = self else {
            return None;
        };
        let field = fields.iter().find(|(key, _)| key.text() == Some(name));
        field.map(|(_, value)| value)
    }

    /// Fails if this is a map that has a key twice.
    pub(super) fn require_distinct_fields(&self, line: usize) -> Result<(), ParseError> {
        let Datum::Map(fields) = self else {
            return Ok(());
        };
        let mut names: Vec<&Datum> = fields.iter().map(|(name, _)| name).collect();
        names.sort_unstable();
        match names.windows(2).find(|pair| pair[0] == pair[1]) {
            Some(pair) => Err(ParseError::RepeatedField {
                line,
                name: pair[0].to_value(),
            }),
            None => Ok(()),
        }
    }

    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Datum::Text(text) => Some(text),
            _ => None,
        }
    }

    pub(super) fn list(&self) -> Option<&[Datum]> {
        match self {
            Datum::List(list) => Some(list),
            _ => None,
        }
    }

    pub(super) fn contains_set(&self) -> bool {
        match self {
            Datum::Set(_) => true,
            Datum::List(list) => list.iter().any(Datum::contains_set),
            _ => false,
        }
    }

    /// A map becomes the sorted list of its entries, so that equal maps are equal values.
    pub(super) fn into_value(self) -> Value {
        match self {
            Datum::Nil => Value::Nil,
            Datum::Bool(value) => Value::Bool(value),
            Datum::Int(value) => Value::Int(value),
            Datum::Text(text) => Value::Text(text),
            Datum::List(list) | Datum::Set(list) => {
                Value::List(list.into_iter().map(Datum::into_value).collect())
            }
            Datum::Map(fields) => {
                let entry = |(key, value)| Datum::List(vec![key, value]).into_value();
                let mut entries: Vec<Value> = fields.into_iter().map(entry).collect();
                entries.sort();
                Value::List(entries)
            }
        }
    }

    pub(super) fn to_value(&self) -> Value {
        self.clone().into_value()
    }
}

pub(super) struct Parser<'a> {
    rest: &'a str,
    line: usize,
    syntax: Syntax,
}

impl<'a> Parser<'a> {
    pub(super) fn new(text: &'a str, syntax: Syntax) -> Self {
        Parser {
            rest: text,
            line: 1,
            syntax,
        }
    }

    /// Parses the first datum of a text that begins at `line`, and returns it with the remainder.
    pub(super) fn first(mut self, line: usize) -> Result<(Datum, &'a str), ParseError> {
        self.line = line;
        Ok((self.datum(0)?, self.rest))
    }

    /// Parses a text that is exactly one datum.
    pub(super) fn only(mut self) -> Result<Datum, ParseError> {
        let datum = self.datum(0)?;
        match self.peek(0)? {
            None => Ok(datum),
            Some(_) => Err(self.error("the end of the text")),
        }
    }

    /// Returns each record with its line. The records follow each other, or are the elements of one list.
    pub(super) fn records(mut self) -> impl Iterator<Item = Result<(usize, Datum), ParseError>> {
        let (mut closer, mut count) = (None, 0);
        let mut next = move || {
            if count == 0 {
                closer = self.peek(0)?.and_then(|opener| self.closer_of(opener));
                self.advance(usize::from(closer.is_some()));
            }
            let has_more = match closer {
                Some(closer) => self.has_element(closer, count, 0)?,
                None => self.peek(0)?.is_some(),
            };
            count += 1;
            match (has_more, self.peek(0)?) {
                (true, _) => {
                    let (line, record) = (self.line, self.datum(0)?);
                    record.require_distinct_fields(line)?;
                    Ok(Some((line, record)))
                }
                (false, None) => Ok(None),
                (false, Some(_)) => Err(self.error("the end of the file")),
            }
        };
        std::iter::from_fn(move || next().transpose())
    }

    fn error(&self, what: &'static str) -> ParseError {
        expected(self.line, what)
    }

    fn advance(&mut self, length: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(length);
        self.line += taken.bytes().filter(|&byte| byte == b'\n').count();
        self.rest = rest;
        taken
    }

    /// Consumes bytes up to the first ASCII byte for which `stops` holds.
    fn until(&mut self, stops: impl Fn(u8) -> bool) -> &'a str {
        let length = self
            .rest
            .bytes()
            .position(|byte| byte.is_ascii() && stops(byte));
        self.advance(length.unwrap_or(self.rest.len()))
    }

    /// Skips white space, comments and discarded data, and returns the next byte.
    fn peek(&mut self, depth: usize) -> Result<Option<u8>, ParseError> {
        let is_edn = self.syntax == Syntax::Edn;
        loop {
            match self.rest.as_bytes() {
                [b' ' | b'\t' | b'\r' | b'\n', ..] => _ = self.advance(1),
                [b',', ..] if is_edn => _ = self.advance(1),
                [b';', ..] if is_edn => _ = self.until(|byte| byte == b'\n'),
                [b'#', b'_', ..] if is_edn => {
                    self.advance(2);
                    self.datum(depth + 1)?;
                }
                bytes => return Ok(bytes.first().copied()),
            }
        }
    }

    fn closer_of(&self, opener: u8) -> Option<u8> {
        match opener {
            b'[' => Some(b']'),
            b'(' if self.syntax == Syntax::Edn => Some(b')'),
            _ => None,
        }
    }

    /// Consumes either the end of a collection, or the separator that follows its first `count` elements.
    fn has_element(&mut self, closer: u8, count: usize, depth: usize) -> Result<bool, ParseError> {
        let next = self
            .peek(depth)?
            .ok_or_else(|| self.error("a closing bracket before the end of the text"))?;
        if next == closer {
            self.advance(1);
            return Ok(false);
        }
        if self.syntax == Syntax::Json && count > 0 {
            let is_value = closer == b'}' && count % 2 == 1;
            match (next, is_value) {
                (b':', true) | (b',', false) => _ = self.advance(1),
                (_, true) => return Err(self.error("a colon")),
                (_, false) => return Err(self.error("a comma or a closing bracket")),
            }
        }
        Ok(true)
    }

    fn elements(&mut self, closer: u8, depth: usize) -> Result<Vec<Datum>, ParseError> {
        self.advance(1);
        let mut elements = Vec::new();
        while self.has_element(closer, elements.len(), depth)? {
            elements.push(self.datum(depth + 1)?);
        }
        Ok(elements)
    }

    fn datum(&mut self, depth: usize) -> Result<Datum, ParseError> {
        if depth > DEPTH_MAX {
            return Err(self.error("at most 64 levels of nesting"));
        }
        let first = self.peek(depth)?.ok_or_else(|| self.error("a value"))?;
        if let Some(closer) = self.closer_of(first) {
            return self.elements(closer, depth).map(Datum::List);
        }
        match (first, self.syntax) {
            (b'"', _) => self.string().map(Datum::Text),
            (b'{', _) => {
                let mut elements = self.elements(b'}', depth)?.into_iter();
                if elements.len() % 2 == 1 {
                    return Err(self.error("a value for every key"));
                }
                Ok(Datum::Map(
                    std::iter::from_fn(|| elements.next().zip(elements.next())).collect(),
                ))
            }
            (b'#', Syntax::Edn) => self.tagged(depth),
            (b'\\', Syntax::Edn) => {
                self.advance(1);
                let first = self.advance(self.rest.chars().next().map_or(0, char::len_utf8));
                Ok(Datum::Text(format!("{first}{}", self.word())))
            }
            _ => self.atom(),
        }
    }

    /// Parses what begins with `#`: a set, a special number such as `##Inf`, or a tag with its value.
    fn tagged(&mut self, depth: usize) -> Result<Datum, ParseError> {
        self.advance(1);
        match self.rest.bytes().next() {
            Some(b'{') => {
                let mut elements = self.elements(b'}', depth)?;
                elements.sort();
                Ok(Datum::Set(elements))
            }
            Some(b'#' | b'\'') => self.atom(),
            _ => {
                self.word();
                self.datum(depth + 1)
            }
        }
    }

    fn word(&mut self) -> &'a str {
        let is_json = self.syntax == Syntax::Json;
        self.until(|byte| b" \t\r\n,;\"()[]{}".contains(&byte) || (is_json && byte == b':'))
    }

    fn atom(&mut self) -> Result<Datum, ParseError> {
        let (word, is_edn) = (self.word(), self.syntax == Syntax::Edn);
        let digits = word.strip_suffix('N').filter(|_| is_edn).unwrap_or(word);
        let is_number =
            || word.ends_with(|c: char| c.is_ascii_digit()) && word.parse::<f64>().is_ok();
        Ok(match (word, digits.parse()) {
            (_, Ok(integer)) => Datum::Int(integer),
            ("true", _) => Datum::Bool(true),
            ("false", _) => Datum::Bool(false),
            ("nil", _) if is_edn => Datum::Nil,
            ("null", _) if !is_edn => Datum::Nil,
            _ if !word.is_empty() && (is_edn || is_number()) => {
                Datum::Text(word.strip_prefix(':').unwrap_or(word).to_owned())
            }
            _ => return Err(self.error("a value")),
        })
    }

    fn string(&mut self) -> Result<String, ParseError> {
        let unterminated = self.error("a closing quote");
        self.advance(1);
        let mut text = String::new();
        loop {
            text.push_str(self.until(|byte| byte == b'"' || byte == b'\\'));
            match self.rest.as_bytes() {
                [b'"', ..] => {
                    self.advance(1);
                    return Ok(text);
                }
                [b'\\', b'u', ..] => {
                    let units = std::iter::from_fn(|| self.code_unit());
                    let decoded = String::from_utf16(&units.collect::<Vec<_>>())
                        .ok()
                        .filter(|it| !it.is_empty());
                    text += &decoded.ok_or_else(|| self.error("a valid Unicode escape"))?;
                }
                [b'\\', escaped, ..] => {
                    text.push(match escaped {
                        b'n' => '\n',
                        b't' => '\t',
                        b'r' => '\r',
                        b'b' => '\u{8}',
                        b'f' => '\u{c}',
                        b'"' | b'\\' | b'/' => char::from(*escaped),
                        // Clojure prints regular expressions with their own escapes.
                        _ if self.syntax == Syntax::Edn => {
                            text.push_str(self.advance(1));
                            continue;
                        }
                        _ => return Err(self.error("a valid escape")),
                    });
                    self.advance(2);
                }
                _ => return Err(unterminated),
            }
        }
    }

    fn code_unit(&mut self) -> Option<u16> {
        let digits = self.rest.strip_prefix("\\u")?.get(..4)?;
        let unit = u16::from_str_radix(digits, 16).ok()?;
        self.advance(6);
        Some(unit)
    }
}
