//! Finds comparisons and arithmetic that no span can satisfy, such as `duration > "100ms"`. Their empty result would look
//! like an answer.
//!
//! Tempo refuses all operands of different types. Here a value equals the string that is shown for it, so `name = 404` and
//! `status = "error"` are valid.

use crate::traceql::{Comparison, Expr, Field, Value};

const STATUSES: &[&str] = &["error", "ok", "unset"];
const KINDS: &[&str] = &[
    "server",
    "client",
    "producer",
    "consumer",
    "internal",
    "unspecified",
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Type {
    /// The type of an attribute is known only for each span.
    Unknown,
    Bool,
    Number,
    Text,
    /// A string that is one of these keywords.
    Keyword(&'static [&'static str]),
}

impl Type {
    fn of(expr: &Expr) -> Type {
        match expr {
            Expr::Field(field) => Type::of_field(field),
            Expr::Constant(Value::Nil | Value::Other(_)) => Type::Unknown,
            Expr::Constant(Value::Text(_)) => Type::Text,
            _ if expr.is_condition() => Type::Bool,
            _ => Type::Number,
        }
    }

    fn of_field(field: &Field) -> Type {
        match field {
            _ if field.key().is_some() => Type::Unknown,
            _ if field.is_duration() => Type::Number,
            Field::ChildCount
            | Field::NestedSetLeft
            | Field::NestedSetRight
            | Field::NestedSetParent => Type::Number,
            Field::Status => Type::Keyword(STATUSES),
            Field::Kind => Type::Keyword(KINDS),
            _ => Type::Text,
        }
    }

    fn describe(self) -> String {
        match self {
            Type::Unknown => "an attribute".to_owned(),
            Type::Bool => "true or false".to_owned(),
            Type::Number => "a number or a duration without quotes".to_owned(),
            Type::Text => "a string in quotes".to_owned(),
            Type::Keyword(keywords) => format!("one of {}", keywords.join(", ")),
        }
    }
}

pub(super) fn may_be_number(expr: &Expr) -> bool {
    !matches!(expr, Expr::Constant(Value::Nil))
        && matches!(Type::of(expr), Type::Number | Type::Unknown)
}

/// If the operands cannot be compared, describes the values that the other operand should have.
pub(super) fn mismatch(left: &Expr, comparison: Comparison, right: &Expr) -> Option<String> {
    let (subject, other) = match left {
        Expr::Constant(_) => (right, left),
        _ => (left, right),
    };
    let is_equality = matches!(comparison, Comparison::Equal | Comparison::NotEqual);
    let expected = Type::of(subject);
    let is_valid = match (expected, Type::of(other), other) {
        (Type::Unknown, ..) | (_, Type::Unknown, _) => true,
        (Type::Keyword(keywords), _, Expr::Constant(value)) => keywords.contains(&&*value.shown()),
        (Type::Number, _, Expr::Constant(Value::Text(text))) => {
            is_equality && text.parse::<f64>().is_ok()
        }
        (Type::Text, _, Expr::Constant(Value::Duration(_))) => false,
        (Type::Text, Type::Number | Type::Bool, Expr::Constant(_)) => is_equality,
        (Type::Text, Type::Keyword(_), _) | (Type::Keyword(_), Type::Text, _) => true,
        (one, other, _) => one == other,
    };
    (!is_valid).then(|| expected.describe())
}
