//! The parser of TraceQL: recursive descent without backtracking, so that its time is linear in the query's length.
//!
//! This file has the tokens and the limits; [`pipeline`] and [`condition`] have the grammar outside and inside braces.

mod condition;
mod pattern;
mod pipeline;
mod string;
mod types;

use string::StringError;
pub(crate) use string::unquote;

use super::{Comparison, Expr, Field, Query, Value};
use crate::parameters::duration_ns;

/// Operands and stages in a query. This also bounds the depth of the syntax tree.
const TERMS_MAX: usize = 512;
/// Levels of parentheses and prefix operators.
const NESTING_MAX: usize = 32;
/// Regular expressions in a query.
const PATTERNS_MAX: usize = 64;

/// An error is a sentence for the author of the query.
type Parsed<T> = Result<T, String>;

/// Parses a query. Blank text selects every span.
pub(crate) fn parse(text: &str) -> Parsed<Query> {
    Parser::new(text, false).query()
}

/// Parses a query that is still being typed, as Grafana's editor sends it to get suggestions. Unfinished conditions
/// count as true, and closing brackets may be missing. Unfinished stages after the last filter are left out.
pub(crate) fn parse_incomplete(text: &str) -> Parsed<Query> {
    let parse = |text| Parser::new(text, true).query();
    parse(text).or_else(|error| match text.rfind('}') {
        Some(end) => parse(&text[..=end]).map_err(|_| error),
        None => Err(error),
    })
}

struct Parser<'a> {
    /// The text that is left. It never begins with white space or a comment.
    rest: &'a str,
    is_lenient: bool,
    terms: usize,
    nesting: usize,
    patterns: usize,
}

impl<'a> Parser<'a> {
    fn new(text: &'a str, is_lenient: bool) -> Self {
        let mut parser = Parser {
            rest: text,
            is_lenient,
            terms: 0,
            nesting: 0,
            patterns: 0,
        };
        parser.advance(0);
        parser
    }

    /// Consumes some bytes, and the white space and comments after them.
    fn advance(&mut self, bytes: usize) {
        self.rest = self.rest[bytes..].trim_start();
        while let Some((_, end)) = [("//", "\n"), ("/*", "*/")]
            .into_iter()
            .find(|(start, _)| self.rest.starts_with(start))
        {
            let after = self.rest[2..].split_once(end).map(|(_, after)| after);
            self.rest = after.unwrap_or_default().trim_start();
        }
    }

    fn eat(&mut self, token: &str) -> bool {
        let found = self.rest.starts_with(token);
        if found {
            self.advance(token.len());
        }
        found
    }

    /// Consumes the first token of the table that comes next. Longer tokens must be listed first.
    fn eat_any<T: Copy>(&mut self, table: &[(&str, T)]) -> Option<T> {
        let found = table.iter().find(|(token, _)| self.eat(token));
        found.map(|(_, meaning)| *meaning)
    }

    fn expect(&mut self, token: &str) -> Parsed<()> {
        match self.eat(token) || (self.is_lenient && self.rest.is_empty()) {
            true => Ok(()),
            false => Err(self.unexpected(&format!("'{token}'"))),
        }
    }

    fn unexpected(&self, expected: &str) -> String {
        let found: String = self.rest.trim_end().chars().take(20).collect();
        match found.as_str() {
            "" => format!("{expected} was expected, the end was found"),
            found => format!("{expected} was expected, '{found}' was found"),
        }
    }

    /// The next word, which is not consumed; empty if something else comes next.
    fn word(&self) -> &'a str {
        let is_end = |c: char| !(c.is_alphanumeric() || c == '_' || c == ':');
        self.rest.split(is_end).next().unwrap_or_default()
    }

    fn eat_word(&mut self, word: &str) -> bool {
        self.word() == word && self.eat(word)
    }

    /// The text that was consumed since `rest` was `before`.
    fn since(&self, before: &'a str) -> &'a str {
        before[..before.len() - self.rest.len()].trim_end()
    }

    fn count_term(&mut self) -> Parsed<()> {
        self.terms += 1;
        match self.terms > TERMS_MAX {
            true => Err(format!("the query has more than {TERMS_MAX} terms")),
            false => Ok(()),
        }
    }

    fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        if self.nesting == NESTING_MAX {
            return Err(format!(
                "there are more than {NESTING_MAX} levels of nested parentheses and operators"
            ));
        }
        self.nesting += 1;
        let parsed = parse(self)?;
        self.nesting -= 1;
        Ok(parsed)
    }

    fn parenthesised<T>(&mut self, parse: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        self.expect("(")?;
        let parsed = self.nested(parse)?;
        self.expect(")")?;
        Ok(parsed)
    }

    fn comparison(&mut self) -> Option<Comparison> {
        self.eat_any(&[
            ("!=", Comparison::NotEqual),
            (">=", Comparison::AtLeast),
            ("<=", Comparison::AtMost),
            ("=", Comparison::Equal),
            (">", Comparison::Greater),
            ("<", Comparison::Less),
        ])
    }

    /// A number or a duration, if one comes next.
    fn number(&mut self) -> Parsed<Option<Value<'static>>> {
        let digits = self.rest.strip_prefix('-').unwrap_or(self.rest);
        let is_digit = |c: char| c.is_ascii_digit();
        if !digits
            .strip_prefix('.')
            .unwrap_or(digits)
            .starts_with(is_digit)
        {
            return Ok(None);
        }
        let mut before = ' ';
        let end = digits.find(|c: char| {
            let is_exponent_sign = matches!((before, c), ('e' | 'E', '+' | '-'));
            before = c;
            !(c.is_alphanumeric() || c == '.' || c == '_' || is_exponent_sign)
        });
        let sign = self.rest.len() - digits.len();
        let text = &self.rest[..sign + end.unwrap_or(digits.len())];
        let value = match (text.parse(), text.parse(), duration_ns(&text[sign..])) {
            (Ok(integer), ..) => Value::Int(integer),
            (_, Ok(float), _) => Value::Float(float),
            (.., Ok(ns)) if sign == 0 => Value::duration(ns),
            (.., Ok(ns)) => Value::Duration(-ns.cast_signed()),
            // An attribute such as `.2fa`.
            _ if text.starts_with('.') => return Ok(None),
            _ => return Err(format!("'{text}' is not a number or a duration")),
        };
        self.advance(text.len());
        Ok(Some(value))
    }

    /// A field, if one comes next. Parts of an attribute's key may be in double quotes.
    fn field(&mut self) -> Parsed<Option<Field>> {
        let word = self.word();
        let is_scope = self.rest[word.len()..].starts_with('.');
        let Some((scope, mut rest)) = is_scope.then(|| Field::split_scope(self.rest)).flatten()
        else {
            let intrinsic = Field::intrinsic(word);
            if intrinsic.is_some() {
                self.advance(word.len());
            }
            return Ok(intrinsic);
        };
        let mut key = String::new();
        loop {
            let (plain, after) = rest.split_at(rest.find(Field::ends_key).unwrap_or(rest.len()));
            key.push_str(plain);
            rest = after;
            let Some(quoted) = rest.strip_prefix('"') else {
                break;
            };
            let (quoted, after) = unquote(quoted).map_err(|error| error.to_string())?;
            key.push_str(&quoted);
            rest = after;
        }
        let length = self.rest.len() - rest.len();
        if key.is_empty() && !self.is_lenient {
            return Err(format!("'{}' is not a field", &self.rest[..length]));
        }
        self.advance(length);
        Ok(Some(Field::attribute(scope, key)))
    }

    /// A string, a number, a duration or a keyword, if one comes next.
    fn constant(&mut self) -> Parsed<Option<Expr>> {
        let string = if let Some(quoted) = self.rest.strip_prefix('"') {
            unquote(quoted)
        } else if let Some(quoted) = self.rest.strip_prefix('`') {
            // Go discards carriage returns in a raw string.
            let parts = quoted.split_once('`').ok_or(StringError::Unterminated);
            parts.map(|(content, after)| (content.replace('\r', ""), after))
        } else {
            return Ok(self
                .number()?
                .or_else(|| self.keyword())
                .map(Expr::Constant));
        };
        match string {
            Ok((text, after)) => {
                self.advance(self.rest.len() - after.len());
                Ok(Some(Expr::Constant(Value::Text(text.into()))))
            }
            Err(StringError::Unterminated) if self.is_lenient => {
                self.rest = "";
                Ok(None)
            }
            Err(error) => Err(error.to_string()),
        }
    }

    fn keyword(&mut self) -> Option<Value<'static>> {
        let word = self.word();
        let value = match word {
            "true" => Value::Bool(true),
            "false" => Value::Bool(false),
            "nil" => Value::Nil,
            "minInt" => Value::Int(i64::MIN),
            "maxInt" => Value::Int(i64::MAX),
            "ok" | "error" | "unset" | "server" | "client" | "producer" | "consumer"
            | "internal" | "unspecified" => Value::Text(word.to_owned().into()),
            _ => return None,
        };
        self.advance(word.len());
        Some(value)
    }
}
