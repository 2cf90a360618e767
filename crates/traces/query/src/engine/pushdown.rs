//! Translates a query to a condition by which the store skips traces.
//!
//! The condition must hold for every trace that matches. It may hold for others too, because the engine evaluates the
//! query itself on each trace that the store returns.

use std::ops::RangeInclusive;
use std::sync::Arc;

use quorate_trace::wire::{SpanKind, StatusCode};
use quorate_trace_store::{Condition, Scopes, Test, Text};

use crate::traceql::{Comparison, Expr, Field, Join, Scope, Spans, Value, status_name};

/// Jaeger's tags for a span's status and kind, which the store does not index as attributes.
const TAGS_OF_COLUMNS: [&str; 3] = ["error", "otel.status_code", "span.kind"];

pub(super) fn of_spans(spans: &Spans) -> Condition {
    match spans {
        Spans::Filter(expr) => of_expr(expr),
        Spans::Pipeline(stages) => Condition::All(stages.iter().map(of_spans).collect()),
        Spans::Related(_, _, Join::Negated, right) => of_spans(right),
        Spans::Both(left, right) | Spans::Related(left, _, _, right) => {
            Condition::All(vec![of_spans(left), of_spans(right)])
        }
        Spans::Either(left, right) => Condition::Any(vec![of_spans(left), of_spans(right)]),
        Spans::Having(..) | Spans::By(..) | Spans::Coalesce | Spans::Select(_) => Condition::True,
    }
}

fn of_expr(expr: &Expr) -> Condition {
    match expr {
        Expr::Constant(Value::Bool(false)) => Condition::Any(Vec::new()),
        Expr::All(terms) => Condition::OneSpan(terms.iter().map(of_expr).collect()),
        Expr::Any(terms) => Condition::Any(terms.iter().map(of_expr).collect()),
        Expr::Field(field) => of_comparison(field, Comparison::Equal, &Value::Bool(true)),
        Expr::Exists(inner) => exists(inner),
        Expr::Compare(left, comparison, right) => match (&**left, &**right) {
            (Expr::Field(field), Expr::Constant(value)) => of_comparison(field, *comparison, value),
            _ => Condition::OneSpan(vec![exists(left), exists(right)]),
        },
        Expr::Matches {
            value,
            pattern,
            negated,
        } => {
            let (pattern, negated) = (pattern.clone(), *negated);
            let text = Text::Passes(Arc::new(move |text| pattern.is_match(text) != negated));
            match &**value {
                // An empty array does not match any pattern.
                Expr::Field(field) if negated && has_any_type(field) => exists(value),
                Expr::Field(field) => of_text(field, text),
                other => exists(other),
            }
        }
        Expr::Constant(_) | Expr::Not(_) | Expr::Arithmetic(..) => Condition::True,
    }
}

/// Whether the field's value may be something other than a string.
fn has_any_type(field: &Field) -> bool {
    field.key().is_some() && !field.is_service()
}

fn of_comparison(field: &Field, comparison: Comparison, value: &Value<'static>) -> Condition {
    let is_equal = comparison == Comparison::Equal;
    match (field, value) {
        (Field::Tag(key), Value::Text(text)) if is_equal => Condition::tag(key, text),
        (Field::IsRoot, Value::Bool(true)) if is_equal => Condition::IsRoot,
        (Field::TraceId, Value::Text(id)) if is_equal => {
            let id = id.parse().map(Condition::TraceId);
            id.unwrap_or(Condition::Any(Vec::new()))
        }
        (Field::Duration, Value::Duration(ns) | Value::Int(ns)) => {
            Condition::Duration(durations(comparison, *ns))
        }
        (Field::TraceDuration, Value::Duration(ns) | Value::Int(ns)) => {
            Condition::TraceDuration(durations(comparison, *ns))
        }
        (_, Value::Text(text)) if is_equal => of_text(field, Text::Equals(text.to_string())),
        (_, Value::Text(text)) if !has_any_type(field) => {
            let text = text.to_string();
            let test = move |found: &str| comparison.accepts(found.cmp(&text));
            of_text(field, Text::Passes(Arc::new(test)))
        }
        _ if !has_any_type(field) => Condition::True,
        (_, Value::Bool(value)) if is_equal => {
            of_attribute(field, Test::Text(Text::Equals(value.to_string())))
        }
        _ => {
            let range = value.number().and_then(|number| match comparison {
                Comparison::Equal => Some(number..=number),
                Comparison::Greater | Comparison::AtLeast => Some(number..=f64::INFINITY),
                Comparison::Less | Comparison::AtMost => Some(f64::NEG_INFINITY..=number),
                Comparison::NotEqual => None,
            });
            let number = of_attribute(field, range.map_or(Test::Exists, Test::Number));
            if !is_equal {
                return number;
            }
            Condition::Any(vec![
                number,
                of_attribute(field, Test::Text(spellings(value))),
            ])
        }
    }
}

/// The strings that equal a number.
fn spellings(number: &Value<'static>) -> Text {
    match *number {
        // A floating-point number has many spellings, such as `2`, `2.0` and `2e0`, so the store has to ask the engine's rule.
        Value::Float(number) => {
            Text::Passes(Arc::new(move |text| Value::Float(number).is_shown_as(text)))
        }
        _ => Text::Equals(number.shown().into_owned()),
    }
}

fn durations(comparison: Comparison, ns: i64) -> RangeInclusive<u64> {
    // Longer durations than `i64::MAX` are compared as that value.
    let (least, most) = match u64::try_from(ns).unwrap_or(0) {
        ns if ns == i64::MAX.unsigned_abs() => (ns, u64::MAX),
        ns => (ns, ns),
    };
    match comparison {
        Comparison::Equal => least..=most,
        Comparison::Greater | Comparison::AtLeast => least..=u64::MAX,
        Comparison::Less | Comparison::AtMost => 0..=most,
        Comparison::NotEqual => 0..=u64::MAX,
    }
}

/// The condition that the field's value passes a test of its text.
fn of_text(field: &Field, text: Text) -> Condition {
    // The store indexes these fields under Jaeger's keys, unless they are empty.
    let indexed = |key: &str, text: Text| match text.accepts("") {
        true => Condition::True,
        false => Condition::Attribute {
            scopes: Scopes::FIELD,
            key: key.to_owned(),
            test: Test::Text(text),
        },
    };
    match field {
        Field::Name => Condition::Name(text),
        Field::RootName => Condition::RootName(text),
        Field::RootService => Condition::RootService(text),
        Field::Status => {
            let statuses = (0..=2).map(StatusCode::from_number);
            let accepted = statuses.filter(|status| text.accepts(status_name(*status)));
            Condition::Any(accepted.map(Condition::Status).collect())
        }
        Field::Kind => {
            let kinds = (0..=5).map(SpanKind::from_number);
            let accepted = kinds.filter(|kind| text.accepts(kind.name()));
            Condition::Any(accepted.map(Condition::Kind).collect())
        }
        Field::StatusMessage => indexed("otel.status_description", text),
        Field::EventName => indexed("event", text),
        Field::ScopeName => indexed("otel.scope.name", text),
        Field::ScopeVersion => indexed("otel.scope.version", text),
        service if service.is_service() => Condition::Service(text),
        other => of_attribute(other, Test::Text(text)),
    }
}

/// The condition that the attributes in an operand exist.
fn exists(operand: &Expr) -> Condition {
    match operand {
        Expr::Field(field) => of_attribute(field, Test::Exists),
        Expr::Arithmetic(left, _, right) => Condition::OneSpan(vec![exists(left), exists(right)]),
        _ => Condition::True,
    }
}

fn of_attribute(field: &Field, test: Test) -> Condition {
    let attribute = |scopes, key: &str, test| Condition::Attribute {
        scopes,
        key: key.to_owned(),
        test,
    };
    match (field, test) {
        // Every span has a service, also if its resource lacks the attribute.
        (Field::Unscoped(key), Test::Text(text)) if key == "service.name" => Condition::Any(vec![
            Condition::Service(text.clone()),
            attribute(Scopes::SPAN, key, Test::Text(text)),
        ]),
        (field, _) if field.key() == Some("service.name") => Condition::True,
        (Field::Attribute(scope, key), test) => attribute(scopes(*scope), key, test),
        (Field::Unscoped(key), test) => attribute(Scopes::SPAN | Scopes::RESOURCE, key, test),
        (Field::Tag(key), test) if !TAGS_OF_COLUMNS.contains(&key.as_str()) => {
            attribute(Scopes::ALL, key, test)
        }
        _ => Condition::True,
    }
}

pub(super) fn scopes(scope: Scope) -> Scopes {
    match scope {
        Scope::Resource => Scopes::RESOURCE,
        Scope::Span => Scopes::SPAN,
        Scope::Event => Scopes::EVENT,
        Scope::Link => Scopes::LINK,
        Scope::Instrumentation => Scopes::INSTRUMENTATION,
    }
}
