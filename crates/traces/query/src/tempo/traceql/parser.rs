//! Reads TraceQL: the grammar of [`super`], from left to right.

use regex::Regex;

use super::{Condition, Field, Filter, Metric, Operand, Operator, Selected, TraceQl};
use crate::parameters::duration_ns;

/// Conditions of a query.
const CONDITIONS_MAX: usize = 64;
/// Parentheses within parentheses.
const NESTING_MAX: usize = 32;
/// A compiled regular expression takes at most this.
const REGEX_BYTES_MAX: usize = 1 << 20;

/// Reads a query; blank text selects every span.
pub(super) fn parse(text: &str) -> Result<TraceQl, String> {
    let mut parser = Parser {
        rest: text.trim(),
        conditions: 0,
        nesting: 0,
    };
    if parser.rest.is_empty() {
        return Ok(TraceQl::default());
    }
    let mut query = TraceQl {
        filter: parser.spans()?,
        ..TraceQl::default()
    };
    while parser.eat("||") {
        query.filter = query.filter.or(parser.spans()?);
    }
    while query.metric.is_none() && parser.eat("|") {
        if parser.eat("select") {
            query.select = parser.fields(Selected::name)?;
        } else {
            query.metric = Some(parser.metric()?);
        }
    }
    parser.hints()?;
    match parser.rest.trim() {
        "" => Ok(query),
        _ => Err(parser.unexpected("'||', '|' or the end")),
    }
}

#[derive(Clone, Copy)]
struct Parser<'a> {
    rest: &'a str,
    conditions: usize,
    nesting: usize,
}

impl<'a> Parser<'a> {
    fn eat(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_start();
        let after = self.rest.strip_prefix(token);
        self.rest = after.unwrap_or(self.rest);
        after.is_some()
    }

    fn expect(&mut self, token: &str) -> Result<(), String> {
        match self.eat(token) {
            true => Ok(()),
            false => Err(self.unexpected(&format!("'{token}'"))),
        }
    }

    fn unexpected(&self, expected: &str) -> String {
        let found: String = self.rest.trim().chars().take(20).collect();
        let found = match found.as_str() {
            "" => "the end".to_owned(),
            found => format!("'{found}'"),
        };
        format!("{expected} was expected, {found} was found")
    }

    fn spans(&mut self) -> Result<Filter, String> {
        if !self.eat("{") {
            return Err("a query begins with '{'".to_owned());
        }
        if self.eat("}") {
            return Ok(Filter::default());
        }
        let filter = self.expression()?;
        match self.eat("}") {
            true => Ok(filter),
            false => Err(self.unexpected("'&&', '||' or '}'")),
        }
    }

    /// Terms and what joins them. As in Tempo, `&&` binds no closer than `||`.
    fn expression(&mut self) -> Result<Filter, String> {
        let mut filter = self.term()?;
        loop {
            filter = if self.eat("&&") {
                filter.and(self.term()?)
            } else if self.eat("||") {
                filter.or(self.term()?)
            } else {
                return Ok(filter);
            }
        }
    }

    fn term(&mut self) -> Result<Filter, String> {
        let negated = self.eat("!");
        let filter = if self.eat("(") {
            self.nesting += 1;
            if self.nesting > NESTING_MAX {
                return Err(format!(
                    "there are more than {NESTING_MAX} levels of nested parentheses"
                ));
            }
            let filter = self.expression()?;
            self.expect(")")?;
            self.nesting -= 1;
            filter
        } else {
            self.condition()?
        };
        Ok(match negated {
            true => Filter::Not(Box::new(filter)),
            false => filter,
        })
    }

    fn condition(&mut self) -> Result<Filter, String> {
        self.conditions += 1;
        if self.conditions > CONDITIONS_MAX {
            return Err(format!("there are more than {CONDITIONS_MAX} conditions"));
        }
        let mut ahead = *self;
        if let Some(condition) = ahead.value_first() {
            *self = ahead;
            return Ok(Filter::Is(condition));
        }
        let field = match self.word("a field")? {
            "true" => return Ok(Filter::Constant(true)),
            "false" => return Ok(Filter::Constant(false)),
            word => field(word)?,
        };
        let Some(operator) = self.operator() else {
            // An attribute alone is asked for its truth.
            let ends = ["&&", "||", ")", "}"];
            if !ends.iter().any(|end| self.rest.starts_with(end)) {
                return Err(self.unexpected("an operator"));
            }
            let (operator, operand) = (Operator::Equal, Operand::Bool(true));
            return Ok(Filter::Is(Condition {
                field,
                operator,
                operand,
            }));
        };
        let pattern = matches!(operator, Operator::Match | Operator::NoMatch);
        let operand = match self.operand()? {
            Operand::Text(text) if pattern => Operand::Pattern(whole(&text)?),
            _ if pattern => return Err("a regular expression must be in quotes".to_owned()),
            operand => operand,
        };
        Ok(Filter::Is(Condition::new(field, operator, operand)))
    }

    /// A condition such as `500 <= span.status`.
    fn value_first(&mut self) -> Option<Condition> {
        let operand = self.operand().ok()?;
        let operator = self.operator()?.mirrored()?;
        let field = Field::parse(self.word("a field").ok()?)?;
        Some(Condition::new(field, operator, operand))
    }

    /// Everything up to an operator or blank, quoted parts included.
    fn word(&mut self, expected: &str) -> Result<&'a str, String> {
        self.rest = self.rest.trim_start();
        let mut quoted = false;
        let end = self.rest.find(|c: char| {
            quoted ^= c == '"';
            !quoted && (c.is_whitespace() || "=!<>~&|{}(),".contains(c))
        });
        let (word, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        if word.is_empty() {
            return Err(self.unexpected(expected));
        }
        self.rest = rest;
        Ok(word)
    }

    fn operator(&mut self) -> Option<Operator> {
        // Longer ones first.
        const OPERATORS: [(&str, Operator); 8] = [
            ("=~", Operator::Match),
            ("!~", Operator::NoMatch),
            ("!=", Operator::NotEqual),
            (">=", Operator::AtLeast),
            ("<=", Operator::AtMost),
            ("=", Operator::Equal),
            (">", Operator::Greater),
            ("<", Operator::Less),
        ];
        let found = OPERATORS.into_iter().find(|(token, _)| self.eat(token));
        found.map(|(_, operator)| operator)
    }

    fn operand(&mut self) -> Result<Operand, String> {
        self.rest = self.rest.trim_start();
        if let Some(rest) = self.rest.strip_prefix('"') {
            return self.quoted(rest);
        }
        if let Some(rest) = self.rest.strip_prefix('`') {
            let end = rest.find('`').ok_or("unterminated string")?;
            self.rest = &rest[end + 1..];
            return Ok(Operand::Text(rest[..end].to_owned()));
        }
        let word = self.word("a value")?;
        if let Ok(integer) = word.parse() {
            return Ok(Operand::Integer(integer));
        }
        Ok(match word {
            "true" => Operand::Bool(true),
            "false" => Operand::Bool(false),
            "nil" => Operand::Nil,
            "ok" | "error" | "unset" | "server" | "client" | "producer" | "consumer"
            | "internal" | "unspecified" => Operand::Text(word.to_owned()),
            number => match (number.parse(), duration_ns(number)) {
                (Ok(number), _) => Operand::Number(number),
                (_, Ok(duration)) => Operand::Duration(duration),
                _ => {
                    return Err(format!(
                        "'{word}' is not a value; strings must be in quotes"
                    ));
                }
            },
        })
    }

    fn quoted(&mut self, rest: &'a str) -> Result<Operand, String> {
        let mut text = String::new();
        let mut characters = rest.char_indices();
        while let Some((at, character)) = characters.next() {
            match character {
                '"' => {
                    self.rest = &rest[at + 1..];
                    return Ok(Operand::Text(text));
                }
                '\\' => match characters.next() {
                    Some((_, 'n')) => text.push('\n'),
                    Some((_, 't')) => text.push('\t'),
                    Some((_, escaped @ ('"' | '\\'))) => text.push(escaped),
                    // Regular expressions have escapes of their own.
                    Some((_, other)) => text.extend(['\\', other]),
                    None => break,
                },
                other => text.push(other),
            }
        }
        Err("unterminated string".to_owned())
    }

    fn metric(&mut self) -> Result<Metric, String> {
        let is_rate = self.eat("rate");
        if !is_rate && !self.eat("count_over_time") {
            return Err(self.unexpected("select(…), rate() or count_over_time()"));
        }
        self.expect("(")?;
        self.expect(")")?;
        let by = match self.eat("by") {
            true => self.fields(str::to_owned)?,
            false => Vec::new(),
        };
        Ok(Metric { is_rate, by })
    }

    /// Fields in parentheses, with the names that they have in the answer.
    fn fields(&mut self, name: fn(&str) -> String) -> Result<Vec<Selected>, String> {
        self.expect("(")?;
        let mut fields = Vec::new();
        loop {
            let word = self.word("a field")?;
            let field = field(word)?;
            fields.push(Selected {
                name: name(word),
                field,
            });
            if fields.len() > CONDITIONS_MAX {
                return Err(format!("there are more than {CONDITIONS_MAX} fields"));
            }
            if !self.eat(",") {
                self.expect(")")?;
                return Ok(fields);
            }
        }
    }

    /// `with(…)` tells Tempo how to work, and changes no answer.
    fn hints(&mut self) -> Result<(), String> {
        if !self.eat("with") {
            return Ok(());
        }
        self.expect("(")?;
        let end = self.rest.find(')').ok_or_else(|| self.unexpected("')'"))?;
        self.rest = &self.rest[end + 1..];
        Ok(())
    }
}

fn field(word: &str) -> Result<Field, String> {
    Field::parse(word).ok_or_else(|| format!("'{word}' is not a field"))
}

/// A regular expression that matches whole values.
fn whole(pattern: &str) -> Result<Regex, String> {
    let built = regex::RegexBuilder::new(&format!("^(?:{pattern})$"))
        .size_limit(REGEX_BYTES_MAX)
        .build();
    built.map_err(|_| format!("'{pattern}' is not a regular expression, or is too large"))
}
