//! The grammar outside braces: span sets, aggregates, metrics and hints.
//!
//! An opening parenthesis can begin any of the first three. One set of rules therefore parses all of them, and each
//! operator checks the kinds of its operands.

use super::{Parsed, Parser, types};
use crate::traceql::{
    Aggregate, Aggregation, Arithmetic, Body, Compare, Expr, Field, Function, Hints, Join, Metrics,
    Named, Query, Relation, Scalar, Spans, Value,
};

/// The number of values that `compare` returns for each attribute, by default and at most. Both are Tempo's.
const TOP: usize = 10;
const TOP_MAX: usize = 1_000;
/// The maximum number of quantiles in one function.
const QUANTILES_MAX: usize = 32;

const STRUCTURAL: [(&str, (Relation, Join)); 15] = [
    ("!>>", (Relation::Descendant, Join::Negated)),
    ("!<<", (Relation::Ancestor, Join::Negated)),
    ("&>>", (Relation::Descendant, Join::Union)),
    ("&<<", (Relation::Ancestor, Join::Union)),
    (">>", (Relation::Descendant, Join::Matching)),
    ("<<", (Relation::Ancestor, Join::Matching)),
    ("!>", (Relation::Child, Join::Negated)),
    ("!<", (Relation::Parent, Join::Negated)),
    ("!~", (Relation::Sibling, Join::Negated)),
    ("&>", (Relation::Child, Join::Union)),
    ("&<", (Relation::Parent, Join::Union)),
    ("&~", (Relation::Sibling, Join::Union)),
    (">", (Relation::Child, Join::Matching)),
    ("<", (Relation::Parent, Join::Matching)),
    ("~", (Relation::Sibling, Join::Matching)),
];

/// A part of a query.
enum Node {
    Spans(Spans),
    Scalar(Scalar),
    Series(Metrics),
}

impl Node {
    fn spans(self) -> Parsed<Spans> {
        match self {
            Node::Spans(spans) => Ok(spans),
            Node::Scalar(_) => {
                Err("a number or an aggregate must be compared, as in count() > 2".to_owned())
            }
            Node::Series(_) => Err("a metrics function must end its pipeline".to_owned()),
        }
    }

    fn series(self) -> Parsed<Metrics> {
        match self {
            Node::Series(series) if is_compare(&series) => {
                Err("compare() cannot be combined with other functions or operators".to_owned())
            }
            Node::Series(series) => Ok(series),
            Node::Scalar(Scalar::Constant(value)) => {
                Ok(Metrics::Constant(value.sample().unwrap_or(f64::NAN)))
            }
            _ => Err("a number or a metrics query in parentheses was expected".to_owned()),
        }
    }
}

fn is_compare(series: &Metrics) -> bool {
    matches!(series, Metrics::Aggregation(inner) if matches!(inner.function, Function::Compare(_)))
}

impl Parser<'_> {
    pub(super) fn query(mut self) -> Parsed<Query> {
        let body = match self.rest {
            "" => Body::Search(Spans::all()),
            _ => match self.chain()? {
                Node::Series(series) => Body::Metrics(series),
                other => Body::Search(other.spans()?),
            },
        };
        let mut hints = Hints::default();
        while self.eat_word("with") {
            self.parenthesised(|parser| parser.list(|parser| parser.hint(&mut hints)))?;
        }
        match self.rest {
            "" => Ok(Query { body, hints }),
            _ => Err(self.unexpected("an operator, '|' or the end")),
        }
    }

    /// Stages with `|` between them.
    fn chain(&mut self) -> Parsed<Node> {
        let mut node = self.logical()?;
        loop {
            if matches!(node, Node::Series(_))
                && let Some(comparison) = self.comparison()
            {
                let Metrics::Constant(limit) = self.terms()?.series()? else {
                    return Err("metrics can be compared with a number only".to_owned());
                };
                let series = Box::new(node.series()?);
                node = Node::Series(Metrics::Filter(series, comparison, limit));
            } else if !self.eat("|") {
                return Ok(node);
            } else if matches!(node, Node::Series(_)) {
                node = Node::Series(self.ranking(node.series()?)?);
            } else if let Some(function) = self.function()? {
                let by = match !matches!(function, Function::Compare(_)) && self.eat_word("by") {
                    true => self.fields(Field::name)?,
                    false => Vec::new(),
                };
                node = Node::Series(Metrics::Aggregation(Box::new(Aggregation {
                    spans: node.spans()?,
                    function,
                    by,
                })));
            } else {
                node = Node::Spans(node.spans()?.then(self.logical()?.spans()?));
            }
        }
    }

    fn logical(&mut self) -> Parsed<Node> {
        let mut left = self.structural()?;
        while let Some(is_and) = self.eat_any(&[("&&", true), ("||", false)]) {
            let (first, second) = (left.spans()?, self.structural()?.spans()?);
            left = Node::Spans(match (is_and, first, second) {
                (true, first, second) => Spans::Both(Box::new(first), Box::new(second)),
                // One filter can be evaluated on columns.
                (false, Spans::Filter(first), Spans::Filter(second)) => {
                    Spans::Filter(first.or(second))
                }
                (false, first, second) => Spans::Either(Box::new(first), Box::new(second)),
            });
        }
        Ok(left)
    }

    fn structural(&mut self) -> Parsed<Node> {
        let mut left = match self.terms()? {
            Node::Spans(spans) => spans,
            Node::Scalar(left) => return self.having(left),
            series => return Ok(series),
        };
        while let Some((relation, join)) = self.eat_any(&STRUCTURAL) {
            let right = self.terms()?.spans()?;
            left = Spans::Related(Box::new(left), relation, join, Box::new(right));
        }
        Ok(Node::Spans(left))
    }

    fn having(&mut self, left: Scalar) -> Parsed<Node> {
        let Some(comparison) = self.comparison() else {
            return Ok(Node::Scalar(left));
        };
        match (left, self.terms()?) {
            (Scalar::Constant(_), Node::Scalar(Scalar::Constant(_))) => {
                Err("one side of a comparison outside braces must be an aggregate".to_owned())
            }
            (left, Node::Scalar(right)) => Ok(Node::Spans(Spans::Having(left, comparison, right))),
            _ => Err("an aggregate can be compared with a number or an aggregate only".to_owned()),
        }
    }

    fn terms(&mut self) -> Parsed<Node> {
        let mut left = self.factors()?;
        let operators = [("+", Arithmetic::Add), ("-", Arithmetic::Subtract)];
        while let Some(operator) = self.eat_any(&operators) {
            left = combine(left, operator, self.factors()?)?;
        }
        Ok(left)
    }

    fn factors(&mut self) -> Parsed<Node> {
        let mut left = self.primary()?;
        let operators = [("*", Arithmetic::Multiply), ("/", Arithmetic::Divide)];
        while let Some(operator) = self.eat_any(&operators) {
            left = combine(left, operator, self.primary()?)?;
        }
        Ok(left)
    }

    fn primary(&mut self) -> Parsed<Node> {
        self.count_term()?;
        if self.rest.starts_with('{') {
            return Ok(Node::Spans(Spans::Filter(self.filter()?)));
        }
        if self.rest.starts_with('(') {
            return self.parenthesised(Self::chain);
        }
        if let Some(number) = self.number()? {
            return Ok(Node::Scalar(Scalar::Constant(number)));
        }
        let function = self.word();
        let aggregate = match function {
            "count" => Aggregate::Count,
            "min" => Aggregate::Min,
            "max" => Aggregate::Max,
            "sum" => Aggregate::Sum,
            "avg" => Aggregate::Avg,
            _ => return self.stage().map(Node::Spans),
        };
        self.advance(function.len());
        let (name, of) = self.parenthesised(|parser| match aggregate {
            Aggregate::Count => Ok((String::new(), Expr::TRUE)),
            _ => parser.argument(),
        })?;
        let name = format!("{function}({name})");
        if aggregate != Aggregate::Count && !types::may_be_number(&of) {
            return Err(format!(
                "the argument of {name} must be a number or a duration"
            ));
        }
        Ok(Node::Scalar(Scalar::Aggregate(name, aggregate, of)))
    }

    /// An expression, and its name in answers.
    fn argument(&mut self) -> Parsed<(String, Expr)> {
        let before = self.rest;
        Ok(match self.expression()? {
            Expr::Field(field) => (field.name(), Expr::Field(field)),
            other => (self.since(before).to_owned(), other),
        })
    }

    fn stage(&mut self) -> Parsed<Spans> {
        if self.eat_word("by") {
            let (name, value) = self.parenthesised(Self::argument)?;
            Ok(Spans::By(format!("by({name})"), value))
        } else if self.eat_word("coalesce") {
            self.parenthesised(|_| Ok(Spans::Coalesce))
        } else if self.eat_word("select") {
            // Tempo names a selected attribute without its scope.
            let name = |field: &Field| field.key().map_or_else(|| field.name(), str::to_owned);
            self.fields(name).map(Spans::Select)
        } else {
            Err(self.unexpected("'{', an aggregate or a function"))
        }
    }

    /// A metrics function, if one comes next.
    fn function(&mut self) -> Parsed<Option<Function>> {
        let arguments: fn(&mut Self) -> Parsed<Function> = match self.word() {
            "rate" => |_| Ok(Function::Rate),
            "count_over_time" => |_| Ok(Function::Count),
            "min_over_time" => |parser| parser.numeric_field().map(Function::Min),
            "max_over_time" => |parser| parser.numeric_field().map(Function::Max),
            "sum_over_time" => |parser| parser.numeric_field().map(Function::Sum),
            "avg_over_time" => |parser| parser.numeric_field().map(Function::Avg),
            "histogram_over_time" => |parser| parser.numeric_field().map(Function::Histogram),
            "quantile_over_time" => Self::quantiles,
            "compare" => Self::compare,
            _ => return Ok(None),
        };
        self.advance(self.word().len());
        self.parenthesised(arguments).map(Some)
    }

    fn quantiles(&mut self) -> Parsed<Function> {
        let field = self.numeric_field()?;
        self.expect(",")?;
        let mut quantiles = self.list(|parser| {
            let quantile = parser.number()?.and_then(|value| value.number());
            let valid = quantile.filter(|quantile| (0.0..=1.0).contains(quantile));
            valid.ok_or_else(|| "a quantile must be a number from 0 to 1".to_owned())
        })?;
        quantiles.sort_by(f64::total_cmp);
        quantiles.dedup();
        if quantiles.len() > QUANTILES_MAX {
            return Err(format!("there are more than {QUANTILES_MAX} quantiles"));
        }
        Ok(Function::Quantiles(field, quantiles))
    }

    fn compare(&mut self) -> Parsed<Function> {
        let mut compare = Compare {
            selection: self.filter()?,
            top: TOP,
            window_ns: None,
        };
        if self.eat(",") {
            compare.top = self.natural()? as usize;
            if !(1..=TOP_MAX).contains(&compare.top) {
                return Err(format!("compare() returns from 1 to {TOP_MAX} values"));
            }
        }
        if self.eat(",") {
            let start = self.natural()?;
            self.expect(",")?;
            compare.window_ns = match (start, self.natural()?) {
                (0, 0) => None,
                (start, end) if start < end => Some((start, end)),
                _ => return Err("the end of compare() must be after its start".to_owned()),
            };
        }
        Ok(Function::Compare(compare))
    }

    fn ranking(&mut self, series: Metrics) -> Parsed<Metrics> {
        self.count_term()?;
        let is_top = self.eat_word("topk");
        if !is_top && !self.eat_word("bottomk") {
            return Err(self.unexpected("topk or bottomk"));
        }
        match (self.parenthesised(Self::natural)? as usize, is_top) {
            (0, _) => Err("topk and bottomk need a number greater than 0".to_owned()),
            (count, true) => Ok(Metrics::TopK(Box::new(series), count)),
            (count, false) => Ok(Metrics::BottomK(Box::new(series), count)),
        }
    }

    fn natural(&mut self) -> Parsed<u64> {
        let error = self.unexpected("a whole number that is not negative");
        match self.number()? {
            Some(Value::Int(number @ 0..)) => Ok(number.unsigned_abs()),
            _ => Err(error),
        }
    }

    fn required_field(&mut self) -> Parsed<Field> {
        self.field()?.ok_or_else(|| self.unexpected("a field"))
    }

    fn numeric_field(&mut self) -> Parsed<Field> {
        let field = self.required_field()?;
        match types::may_be_number(&Expr::Field(field.clone())) {
            true => Ok(field),
            false => Err(format!("'{}' is not a number or a duration", field.name())),
        }
    }

    /// Fields in parentheses. `name` gives a field's name in answers.
    fn fields(&mut self, name: fn(&Field) -> String) -> Parsed<Vec<Named>> {
        let named = |parser: &mut Self| {
            let field = parser.required_field()?;
            let name = name(&field);
            Ok(Named { name, field })
        };
        self.parenthesised(|parser| parser.list(named))
    }

    /// At least one item, with commas between them.
    fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        let mut items = Vec::new();
        while items.is_empty() || self.eat(",") {
            self.count_term()?;
            items.push(item(self)?);
        }
        Ok(items)
    }

    fn hint(&mut self, hints: &mut Hints) -> Parsed<()> {
        let name = self.word();
        if name.is_empty() {
            return Err(self.unexpected("the name of a hint"));
        }
        self.advance(name.len());
        self.expect("=")?;
        let Some(Expr::Constant(value)) = self.constant()? else {
            return Err(self.unexpected("a value"));
        };
        match (name, value) {
            ("extrapolate", Value::Bool(on)) => hints.extrapolate = on,
            ("exemplars", Value::Bool(on)) => hints.exemplars = (!on).then_some(0),
            ("exemplars", Value::Int(count @ 0..)) => hints.exemplars = count.try_into().ok(),
            ("extrapolate" | "exemplars", _) => {
                return Err(format!("the hint '{name}' has a value of the wrong type"));
            }
            _ => {}
        }
        Ok(())
    }
}

fn combine(left: Node, operator: Arithmetic, right: Node) -> Parsed<Node> {
    Ok(match (left, right) {
        (Node::Scalar(Scalar::Constant(left)), Node::Scalar(Scalar::Constant(right))) => {
            let has_duration = [&left, &right].map(|value| matches!(value, Value::Duration(_)));
            let result = match (operator.apply(&left, &right), has_duration) {
                (Value::Nil, _) => return Err("arithmetic overflows or divides by zero".to_owned()),
                // The unit matters, because metrics are compared with durations in seconds.
                (Value::Float(ns), [true, false] | [false, true]) => Value::Duration(ns as i64),
                (result, _) => result,
            };
            Node::Scalar(Scalar::Constant(result))
        }
        (Node::Scalar(left), Node::Scalar(right)) => Node::Scalar(Scalar::Arithmetic(
            Box::new(left),
            operator,
            Box::new(right),
        )),
        (left, right) => {
            let (left, right) = (Box::new(left.series()?), Box::new(right.series()?));
            Node::Series(Metrics::Arithmetic(left, operator, right))
        }
    })
}
