//! The grammar within braces. From the loosest binding to the tightest: `&&` and `||`, `!`, comparisons, `+` and `-`,
//! `*`, `/` and `%`, `^`, and the sign.

use regex::Regex;

use super::{PATTERNS_MAX, Parsed, Parser, pattern, types};
use crate::traceql::{Arithmetic, Comparison, Expr, Value};

impl Parser<'_> {
    /// A condition in braces.
    pub(super) fn filter(&mut self) -> Parsed<Expr> {
        self.expect("{")?;
        if self.eat("}") {
            return Ok(Expr::TRUE);
        }
        let condition = self.expression()?;
        self.expect("}")
            .map_err(|_| self.unexpected("an operator or '}'"))?;
        self.as_condition(condition)
    }

    fn as_condition(&self, expr: Expr) -> Parsed<Expr> {
        match &expr {
            _ if expr.is_condition() => Ok(expr),
            _ if self.is_lenient => Ok(Expr::TRUE),
            Expr::Field(field) if field.key().is_some() => Ok(expr),
            _ => {
                Err("a condition must be true or false; compare the value with another".to_owned())
            }
        }
    }

    pub(super) fn expression(&mut self) -> Parsed<Expr> {
        let mut left = self.negation()?;
        while let Some(is_and) = self.eat_any(&[("&&", true), ("||", false)]) {
            let right = self.negation()?;
            let (first, second) = (self.as_condition(left)?, self.as_condition(right)?);
            left = match is_and {
                true => first.and(second),
                false => first.or(second),
            };
        }
        Ok(left)
    }

    fn negation(&mut self) -> Parsed<Expr> {
        if !self.eat("!") {
            return self.relation();
        }
        let inner = self.nested(Self::negation)?;
        Ok(Expr::Not(Box::new(self.as_condition(inner)?)))
    }

    fn relation(&mut self) -> Parsed<Expr> {
        let before = self.rest;
        let Some(left) = self.sum()? else {
            return self.missing("a field or a value");
        };
        if let Some(negated) = self.eat_any(&[("=~", false), ("!~", true)]) {
            return match self.sum()? {
                Some(Expr::Constant(Value::Text(pattern))) => Ok(Expr::Matches {
                    value: Box::new(left),
                    pattern: self.pattern(&pattern)?,
                    negated,
                }),
                Some(_) => Err("a regular expression must be in quotes".to_owned()),
                None => self.missing("a regular expression"),
            };
        }
        let Some(comparison) = self.comparison() else {
            return Ok(left);
        };
        let Some(right) = self.sum()? else {
            return self.missing("a value");
        };
        if let Some(expected) = types::mismatch(&left, comparison, &right) {
            let text = self.since(before);
            return match self.is_lenient {
                true => Ok(Expr::TRUE),
                false => Err(format!(
                    "the operands of '{text}' have different types; {expected} was expected"
                )),
            };
        }
        let is_nil = |expr: &Expr| matches!(expr, Expr::Constant(Value::Nil));
        let other = match (is_nil(&left), is_nil(&right)) {
            (false, true) => left,
            (true, false) => right,
            _ => return Ok(Expr::compare(left, comparison, right)),
        };
        let exists = Expr::Exists(Box::new(other));
        Ok(match comparison {
            Comparison::NotEqual => exists,
            Comparison::Equal => Expr::Not(Box::new(exists)),
            _ => Expr::Constant(Value::Bool(false)),
        })
    }

    /// The result if an operand is missing.
    fn missing(&self, expected: &str) -> Parsed<Expr> {
        match self.is_lenient {
            true => Ok(Expr::TRUE),
            false => Err(self.unexpected(expected)),
        }
    }

    fn sum(&mut self) -> Parsed<Option<Expr>> {
        let operators = [("+", Arithmetic::Add), ("-", Arithmetic::Subtract)];
        self.left_associative(&operators, Self::product)
    }

    fn product(&mut self) -> Parsed<Option<Expr>> {
        let operators = [
            ("*", Arithmetic::Multiply),
            ("/", Arithmetic::Divide),
            ("%", Arithmetic::Remainder),
        ];
        self.left_associative(&operators, Self::power)
    }

    fn left_associative(
        &mut self,
        operators: &[(&str, Arithmetic)],
        operand: fn(&mut Self) -> Parsed<Option<Expr>>,
    ) -> Parsed<Option<Expr>> {
        let Some(mut left) = operand(self)? else {
            return Ok(None);
        };
        while let Some(operator) = self.eat_any(operators) {
            let right = operand(self)?;
            left = self.arithmetic(left, operator, right)?;
        }
        Ok(Some(left))
    }

    fn power(&mut self) -> Parsed<Option<Expr>> {
        let Some(base) = self.operand()? else {
            return Ok(None);
        };
        if !self.eat("^") {
            return Ok(Some(base));
        }
        let exponent = self.nested(Self::power)?;
        self.arithmetic(base, Arithmetic::Power, exponent).map(Some)
    }

    fn arithmetic(&self, left: Expr, operator: Arithmetic, right: Option<Expr>) -> Parsed<Expr> {
        let right = right.ok_or_else(|| self.unexpected("a field or a number"))?;
        if !types::may_be_number(&left) || !types::may_be_number(&right) {
            return Err("the operands of arithmetic must be numbers or durations".to_owned());
        }
        match Expr::arithmetic(left, operator, right) {
            Expr::Constant(Value::Nil) => Err("arithmetic overflows or divides by zero".to_owned()),
            result => Ok(result),
        }
    }

    /// Returns `None` if no operand comes next.
    fn operand(&mut self) -> Parsed<Option<Expr>> {
        self.count_term()?;
        if self.rest.starts_with('(') {
            return self.parenthesised(Self::expression).map(Some);
        }
        if let Some(constant) = self.constant()? {
            return Ok(Some(constant));
        }
        if self.eat("-") {
            let inner = self.nested(Self::operand)?;
            let zero = Expr::Constant(Value::Int(0));
            return self.arithmetic(zero, Arithmetic::Subtract, inner).map(Some);
        }
        if let Some(field) = self.field()? {
            return Ok(Some(Expr::Field(field)));
        }
        match self.word() {
            "" => Ok(None),
            word if self.is_lenient => {
                self.advance(word.len());
                Ok(None)
            }
            word => Err(format!(
                "'{word}' is not a field or a value; attributes begin with a scope or '.', and strings must be in quotes"
            )),
        }
    }

    /// A regular expression that matches whole values, as in Tempo.
    fn pattern(&mut self, pattern: &str) -> Parsed<Regex> {
        self.patterns += 1;
        if self.patterns > PATTERNS_MAX {
            return Err(format!(
                "the query has more than {PATTERNS_MAX} regular expressions"
            ));
        }
        let compiled = pattern::compile(pattern);
        compiled.map_err(|reason| format!("'{pattern}' is not a regular expression: {reason}"))
    }
}
