//! Expressions on one span: what stands between the braces of a query.

use regex::Regex;

use super::{Arithmetic, Comparison, Field, Scope, Value, part};

/// A span, read from its message or from the columns of the store.
pub(crate) trait Row<'a> {
    /// Whether `test` holds for one of the span's values for this field. Fields of events and links can have several.
    fn any(&self, field: &Field, test: &mut dyn FnMut(Value<'a>) -> bool) -> bool;

    /// Whether `test` holds for the span with only one of its events, or with only one of its links.
    fn any_part(&self, _scope: Scope, _test: &mut dyn FnMut(&dyn Row<'a>) -> bool) -> bool {
        false
    }

    /// The span's first value for this field.
    fn first(&self, field: &Field) -> Value<'a> {
        let mut first = Value::Nil;
        self.any(field, &mut |value| {
            first = value;
            true
        });
        first
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Expr {
    Constant(Value<'static>),
    Field(Field),
    Not(Box<Expr>),
    All(Vec<Expr>),
    Any(Vec<Expr>),
    /// `!= nil`.
    Exists(Box<Expr>),
    /// A constant is never on the left unless both sides are constant.
    Compare(Box<Expr>, Comparison, Box<Expr>),
    Matches {
        value: Box<Expr>,
        pattern: Regex,
        negated: bool,
    },
    Arithmetic(Box<Expr>, Arithmetic, Box<Expr>),
}

impl Expr {
    pub(crate) const TRUE: Expr = Expr::Constant(Value::Bool(true));

    /// The condition that a field compares to a constant in this way.
    pub(crate) fn condition(field: Field, comparison: Comparison, value: Value<'static>) -> Expr {
        Expr::compare(Expr::Field(field), comparison, Expr::Constant(value))
    }

    /// The condition that a field is shown as this text.
    pub(crate) fn equals(field: Field, text: &str) -> Expr {
        let value = Value::Text(text.to_owned().into());
        Expr::condition(field, Comparison::Equal, value)
    }

    /// The condition that a field is shown as a text that contains this one; `None` if the text is too long.
    pub(crate) fn contains(field: Field, text: &str) -> Option<Expr> {
        Some(Expr::Matches {
            value: Box::new(Expr::Field(field)),
            pattern: Regex::new(&regex::escape(text)).ok()?,
            negated: false,
        })
    }

    pub(crate) fn compare(left: Expr, comparison: Comparison, right: Expr) -> Expr {
        let (left, comparison, mut right) = match (&left, &right) {
            (Expr::Constant(left), Expr::Constant(right)) => {
                return Expr::Constant(Value::Bool(comparison.holds(left, right)));
            }
            (Expr::Constant(_), _) => (right, comparison.mirrored(), left),
            _ => (left, comparison, right),
        };
        if let (Expr::Field(Field::NestedSetParent), Expr::Constant(Value::Int(limit))) =
            (&left, &right)
        {
            use Comparison::{AtLeast, AtMost, Equal, Greater, Less, NotEqual};
            let is_root = match (comparison, limit) {
                (Less, 0) | (AtMost | Equal, -1) => Some(true),
                (AtLeast, 0) | (Greater | NotEqual, -1) => Some(false),
                _ => None,
            };
            if let Some(is_root) = is_root {
                return Expr::condition(Field::IsRoot, Equal, Value::Bool(is_root));
            }
        }
        // Ids may be in upper case, and may lack leading zeros, as Tempo prints them.
        if let (Expr::Field(field), Expr::Constant(Value::Text(id))) = (&left, &mut right)
            && let Some(digits) = field.hex_digits()
        {
            *id = format!("{id:0>digits$}").to_ascii_lowercase().into();
        }
        Expr::Compare(Box::new(left), comparison, Box::new(right))
    }

    pub(crate) fn arithmetic(left: Expr, operator: Arithmetic, right: Expr) -> Expr {
        match (&left, &right) {
            (Expr::Constant(left), Expr::Constant(right)) => {
                Expr::Constant(operator.apply(left, right))
            }
            _ => Expr::Arithmetic(Box::new(left), operator, Box::new(right)),
        }
    }

    pub(crate) fn is_true(&self) -> bool {
        matches!(self, Expr::Constant(Value::Bool(true)))
    }

    pub(crate) fn and(self, other: Expr) -> Expr {
        match self {
            first if other.is_true() && first.is_condition() => first,
            first if first.is_true() && other.is_condition() => other,
            Expr::All(mut terms) => {
                terms.push(other);
                Expr::All(terms)
            }
            first => Expr::All(vec![first, other]),
        }
    }

    pub(crate) fn or(self, other: Expr) -> Expr {
        match self {
            Expr::Any(mut terms) => {
                terms.push(other);
                Expr::Any(terms)
            }
            first => Expr::Any(vec![first, other]),
        }
    }

    /// Whether the expression is a boolean for every span.
    pub(crate) fn is_condition(&self) -> bool {
        match self {
            Expr::Constant(value) => matches!(value, Value::Bool(_)),
            Expr::Field(_) | Expr::Arithmetic(..) => false,
            _ => true,
        }
    }

    /// Whether the expression is true for this span.
    pub(crate) fn holds<'a>(&'a self, row: &(impl Row<'a> + ?Sized)) -> bool {
        match self {
            Expr::Not(inner) => !inner.holds(row),
            Expr::All(terms) => terms.iter().all(|term| term.holds(row)),
            Expr::Any(terms) => terms.iter().any(|term| term.holds(row)),
            Expr::Exists(inner) => inner.any(row, &mut |value| !matches!(value, Value::Nil)),
            Expr::Compare(left, comparison, right) => left.any(row, &mut |left| {
                right.any(row, &mut |right| comparison.holds(&left, &right))
            }),
            Expr::Matches {
                value,
                pattern,
                negated,
            } => value.any(row, &mut |value| value.matches(pattern, *negated)),
            Expr::Constant(_) | Expr::Field(_) | Expr::Arithmetic(..) => self
                .any(row, &mut |value| {
                    Comparison::Equal.holds(&value, &Value::Bool(true))
                }),
        }
    }

    /// The value for this span; the first one, if there are several.
    pub(crate) fn value<'a>(&'a self, row: &(impl Row<'a> + ?Sized)) -> Value<'a> {
        match self {
            Expr::Constant(value) => value.borrowed(),
            Expr::Field(field) => row.first(field),
            Expr::Arithmetic(left, operator, right) => {
                operator.apply(&left.value(row), &right.value(row))
            }
            condition => Value::Bool(condition.holds(row)),
        }
    }

    fn any<'a>(
        &'a self,
        row: &(impl Row<'a> + ?Sized),
        test: &mut dyn FnMut(Value<'a>) -> bool,
    ) -> bool {
        match self {
            Expr::Field(field) => row.any(field, test),
            Expr::Arithmetic(..)
                if let Some(scope) = part::SCOPES.into_iter().find(|one| self.reads_part(*one)) =>
            {
                row.any_part(scope, &mut |row| test(self.value(row)))
            }
            other => test(other.value(row)),
        }
    }

    /// Whether the expression reads a field that passes the test.
    pub(crate) fn reads(&self, test: &dyn Fn(&Field) -> bool) -> bool {
        match self {
            Expr::Constant(_) => false,
            Expr::Field(field) => test(field),
            Expr::Not(inner) | Expr::Exists(inner) | Expr::Matches { value: inner, .. } => {
                inner.reads(test)
            }
            Expr::All(terms) | Expr::Any(terms) => terms.iter().any(|term| term.reads(test)),
            Expr::Compare(left, _, right) | Expr::Arithmetic(left, _, right) => {
                left.reads(test) || right.reads(test)
            }
        }
    }

    /// Whether the expression reads events, or links.
    pub(super) fn reads_part(&self, scope: Scope) -> bool {
        self.reads(&|field| field.part_scope() == Some(scope))
    }
}
