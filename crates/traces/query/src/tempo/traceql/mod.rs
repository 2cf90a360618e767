//! The part of TraceQL that selects single spans, and counts them.
//!
//! ```text
//! query     = spans { "||" spans } { "|" stage } [ "with" "(" … ")" ]
//! stage     = "select" fields | ( "rate" | "count_over_time" ) "(" ")" [ "by" fields ]
//! fields    = "(" field { "," field } ")"
//! spans     = "{" [ all ] "}"
//! all       = term { ( "&&" | "||" ) term }                             from left to right, as in Tempo
//! term      = [ "!" ] ( "(" all ")" | condition )
//! condition = field operator value | value operator field | field | true | false
//! field     = "resource." key | "span." key | "." key        key may be in double quotes
//!           | "event." key | "link." key | "instrumentation." key
//!           | name | status | statusMessage | kind | duration | nestedSetParent | span:id | span:parentID
//!           | event:name | event:timeSinceStart | link:traceID | link:spanID
//!           | instrumentation:name | instrumentation:version
//!           | rootName | rootServiceName | traceDuration | trace:id                of the trace
//!             with Tempo's newer spellings span:name, trace:rootService and so on
//! operator  = "=" | "!=" | ">" | ">=" | "<" | "<=" | "=~" | "!~"
//! value     = string | number | duration | true | false | nil
//!           | ok | error | unset | server | client | producer | consumer | internal | unspecified
//! ```
//!
//! Everything within braces applies to one span. A condition on events or links holds if one of them meets it. An array
//! meets a condition if one element does; for `!=` and `!~` all must. A number or boolean equals the string that it is
//! written as, because Grafana quotes the values that it offers. Regular expressions match the whole value, as in
//! Tempo. Unsupported syntax (structural operators, `&&` between braces, aggregates) is refused with a message that
//! says so, and never read as something else.

mod field;
mod nested_set;
mod parser;

use quorate_trace::wire::{Span, Value};
use quorate_trace_store::Summary;
use regex::Regex;

pub(crate) use field::{Field, status_name};
pub(crate) use nested_set::NestedSet;

/// Alternatives that a filter is taken apart into at most.
const ALTERNATIVES_MAX: usize = 16;

#[derive(Clone, Debug, Default)]
pub(crate) struct TraceQl {
    pub(crate) filter: Filter,
    /// Values to return with each span.
    pub(crate) select: Vec<Selected>,
    /// Counts to return instead of spans.
    pub(crate) metric: Option<Metric>,
}

/// A count of spans over time.
#[derive(Clone, Debug)]
pub(crate) struct Metric {
    /// Whether it is for each second.
    pub(crate) is_rate: bool,
    pub(crate) by: Vec<Selected>,
}

/// A field to return, by the name that it has in the answer.
#[derive(Clone, Debug)]
pub(crate) struct Selected {
    pub(crate) name: String,
    pub(crate) field: Field,
}

/// A predicate on one span of a trace.
#[derive(Clone, Debug)]
pub(crate) enum Filter {
    Constant(bool),
    Is(Condition),
    Not(Box<Filter>),
    All(Vec<Filter>),
    Any(Vec<Filter>),
}

#[derive(Clone, Debug)]
pub(crate) struct Condition {
    pub(crate) field: Field,
    pub(crate) operator: Operator,
    pub(crate) operand: Operand,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operator {
    Equal,
    NotEqual,
    Greater,
    AtLeast,
    Less,
    AtMost,
    Match,
    NoMatch,
}

impl Operator {
    fn is_equality(self) -> bool {
        matches!(self, Operator::Equal | Operator::NotEqual)
    }

    /// The operator that says the same when its sides are swapped.
    fn mirrored(self) -> Option<Self> {
        Some(match self {
            Operator::Equal | Operator::NotEqual => self,
            Operator::Greater => Operator::Less,
            Operator::AtLeast => Operator::AtMost,
            Operator::Less => Operator::Greater,
            Operator::AtMost => Operator::AtLeast,
            Operator::Match | Operator::NoMatch => return None,
        })
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Operand {
    Text(String),
    Integer(i64),
    Number(f64),
    Duration(u64),
    Bool(bool),
    Nil,
    Pattern(Regex),
    /// Equal to whatever is written like this.
    AnyText(String),
}

/// The values that conditions on the trace are checked against.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OfTrace<'a> {
    pub(crate) root_service: &'a str,
    pub(crate) root_name: &'a str,
    pub(crate) duration_ns: u64,
    /// Empty if the query does not need it.
    pub(crate) nested_set: &'a NestedSet,
}

impl<'a> OfTrace<'a> {
    pub(crate) fn new(summary: &'a Summary, nested_set: &'a NestedSet) -> Self {
        OfTrace {
            root_service: &summary.root_service,
            root_name: &summary.root_name,
            duration_ns: summary.duration_ns,
            nested_set,
        }
    }
}

impl TraceQl {
    /// Reads a query; blank text selects every span.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        parser::parse(text)
    }

    /// Whether the query asks for the place of a span in the tree.
    pub(crate) fn needs_nested_set(&self) -> bool {
        let by = self.metric.iter().flat_map(|metric| &metric.by);
        let mut selected = self.select.iter().chain(by);
        selected.any(|selected| selected.field == Field::NestedSetParent)
            || self.filter.uses(&Field::NestedSetParent)
    }
}

impl Selected {
    /// A field without its scope, as Tempo names it in answers.
    fn name(word: &str) -> String {
        match field::attribute(word) {
            Some((_, key)) => key,
            None => word.trim_start_matches("span:").to_owned(),
        }
    }
}

impl Default for Filter {
    /// Holds for every span.
    fn default() -> Self {
        Filter::Constant(true)
    }
}

impl Filter {
    pub(crate) fn and(self, other: Filter) -> Self {
        match self {
            Filter::All(mut filters) => {
                filters.push(other);
                Filter::All(filters)
            }
            filter => Filter::All(vec![filter, other]),
        }
    }

    pub(crate) fn or(self, other: Filter) -> Self {
        match self {
            Filter::Any(mut filters) => {
                filters.push(other);
                Filter::Any(filters)
            }
            filter => Filter::Any(vec![filter, other]),
        }
    }

    /// Whether it holds for this span of this trace.
    pub(crate) fn holds(&self, span: &Span<'_>, of_trace: &OfTrace<'_>) -> bool {
        match self {
            Filter::Constant(value) => *value,
            Filter::Is(condition) => condition.holds(span, of_trace),
            Filter::Not(filter) => !filter.holds(span, of_trace),
            Filter::All(filters) => filters.iter().all(|filter| filter.holds(span, of_trace)),
            Filter::Any(filters) => filters.iter().any(|filter| filter.holds(span, of_trace)),
        }
    }

    fn uses(&self, field: &Field) -> bool {
        match self {
            Filter::Constant(_) => false,
            Filter::Is(condition) => condition.field == *field,
            Filter::Not(filter) => filter.uses(field),
            Filter::All(filters) | Filter::Any(filters) => {
                filters.iter().any(|filter| filter.uses(field))
            }
        }
    }

    /// Sets of conditions, of which all in one set hold for every span that the filter holds for. A set may
    /// lack conditions: it is for finding candidates.
    pub(crate) fn alternatives(&self) -> Vec<Vec<&Condition>> {
        match self {
            Filter::Constant(false) => Vec::new(),
            Filter::Constant(true) | Filter::Not(_) => vec![Vec::new()],
            Filter::Is(condition) => vec![vec![condition]],
            Filter::Any(filters) => {
                let sets: Vec<_> = filters.iter().flat_map(Filter::alternatives).collect();
                match sets.len() > ALTERNATIVES_MAX {
                    true => vec![Vec::new()],
                    false => sets,
                }
            }
            Filter::All(filters) => filters.iter().fold(vec![Vec::new()], |sets, filter| {
                let more = filter.alternatives();
                if sets.len() * more.len() > ALTERNATIVES_MAX {
                    return sets;
                }
                let mut joined = Vec::with_capacity(sets.len() * more.len());
                for set in &sets {
                    joined.extend(more.iter().map(|more| [&set[..], &more[..]].concat()));
                }
                joined
            }),
        }
    }
}

impl Condition {
    /// Identifiers may be in upper case, and may lack leading zeros, as Tempo prints them.
    fn new(field: Field, operator: Operator, mut operand: Operand) -> Self {
        let digits = match field {
            Field::TraceId | Field::LinkTraceId => Some(32),
            Field::SpanId | Field::ParentId | Field::LinkSpanId => Some(16),
            _ => None,
        };
        if let (Some(digits), Operand::Text(id)) = (digits, &mut operand) {
            *id = format!("{id:0>digits$}").to_ascii_lowercase();
        }
        Condition {
            field,
            operator,
            operand,
        }
    }

    /// That a tag has this value when both are written as text; `name`, `status` and so on are themselves.
    pub(crate) fn of_tag(key: &str, value: &str) -> Self {
        let (key, value) = match (key, value) {
            // As Jaeger and Zipkin mark errors.
            ("error", "true") => ("status", "error"),
            other => other,
        };
        let field = match key {
            "root.name" => Field::RootName,
            "root.service.name" => Field::RootService,
            "status.code" | "status" => Field::Status,
            "name" => Field::Name,
            other => Field::Either(other.to_owned()),
        };
        Condition {
            field,
            operator: Operator::Equal,
            operand: Operand::AnyText(value.to_owned()),
        }
    }

    /// A field without a value equals nothing but `nil`, and differs from everything else only where it has
    /// one: `.key != "v"` asks for spans that have the key, as in Tempo.
    fn holds(&self, span: &Span<'_>, of_trace: &OfTrace<'_>) -> bool {
        match (&self.operand, self.operator) {
            (Operand::Nil, Operator::Equal) => !self.field.any(span, of_trace, &mut |_| true),
            (Operand::Nil, Operator::NotEqual) => self.field.any(span, of_trace, &mut |_| true),
            _ => self
                .field
                .any(span, of_trace, &mut |found| self.compare(&found)),
        }
    }

    fn compare(&self, found: &Value<'_>) -> bool {
        match (&self.operand, found) {
            (_, Value::Array(elements)) => {
                let mut results = elements.clone().map(|element| self.compare(&element));
                match self.operator {
                    Operator::NotEqual | Operator::NoMatch => results.all(|holds| holds),
                    _ => results.any(|holds| holds),
                }
            }
            (Operand::Pattern(pattern), found) => found
                .to_text()
                .is_some_and(|text| pattern.is_match(&text) == (self.operator == Operator::Match)),
            (Operand::Text(text), Value::String(found)) => self.ordered((*found).cmp(text)),
            (Operand::Text(text), found) if self.operator.is_equality() => found
                .to_text()
                .is_some_and(|found| self.ordered((*found).cmp(text))),
            (Operand::AnyText(text), found) => found.to_text().is_some_and(|found| found == *text),
            (Operand::Bool(value), Value::Bool(found)) => self.ordered(found.cmp(value)),
            (Operand::Duration(value), Value::Int(found)) => {
                self.ordered(u64::try_from(*found).unwrap_or(0).cmp(value))
            }
            (Operand::Integer(value), Value::Int(found)) => self.ordered(found.cmp(value)),
            (Operand::Integer(value), Value::Double(found)) => self.numbers(*found, *value as f64),
            (Operand::Number(value), Value::Int(found)) => self.numbers(*found as f64, *value),
            (Operand::Number(value), Value::Double(found)) => self.numbers(*found, *value),
            // Values of another type are neither equal nor greater nor less.
            _ => false,
        }
    }

    fn numbers(&self, found: f64, value: f64) -> bool {
        found
            .partial_cmp(&value)
            .is_some_and(|order| self.ordered(order))
    }

    fn ordered(&self, order: std::cmp::Ordering) -> bool {
        match self.operator {
            Operator::Equal => order.is_eq(),
            Operator::NotEqual => order.is_ne(),
            Operator::Greater => order.is_gt(),
            Operator::AtLeast => order.is_ge(),
            Operator::Less => order.is_lt(),
            Operator::AtMost => order.is_le(),
            Operator::Match | Operator::NoMatch => false,
        }
    }
}
