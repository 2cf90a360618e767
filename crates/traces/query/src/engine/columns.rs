//! Evaluation on the store's columns, for queries that read no attribute other than the service's name.

use quorate_trace_store::{ColumnTrace, Columns};

use crate::traceql::{Expr, Field, Row, Spans, Value, status_name};

/// A span in columns. It has values only for the fields for which [`is_column`] holds.
pub(super) struct ColumnRow<'a> {
    pub(super) columns: &'a Columns,
    pub(super) trace: &'a ColumnTrace,
    /// The span's position in the columns.
    pub(super) at: usize,
}

/// Whether all spans of a class have the same value for this field.
pub(super) fn is_of_class(field: &Field) -> bool {
    field.is_service()
        || matches!(
            field,
            Field::Name | Field::Kind | Field::Status | Field::IsRoot
        )
}

pub(super) fn is_column(field: &Field) -> bool {
    let is_of_span = matches!(field, Field::Start | Field::Duration);
    let is_of_trace = matches!(
        field,
        Field::TraceId | Field::RootName | Field::RootService | Field::TraceDuration
    );
    is_of_class(field) || is_of_span || is_of_trace
}

impl<'a> Row<'a> for ColumnRow<'a> {
    fn any(&self, field: &Field, test: &mut dyn FnMut(Value<'a>) -> bool) -> bool {
        let ColumnRow { columns, trace, at } = *self;
        let class = &columns.classes[columns.class[at] as usize];
        let root = || &columns.roots[trace.root as usize];
        test(match field {
            Field::Start => Value::duration(columns.start_ns[at]),
            Field::Duration => Value::duration(columns.duration_ns[at]),
            Field::Name => Value::text(&class.name),
            Field::Kind => Value::text(class.kind.name()),
            Field::Status => Value::text(status_name(class.status)),
            Field::IsRoot => Value::Bool(class.is_root),
            Field::TraceId => Value::Text(trace.trace_id.to_string().into()),
            Field::RootService => Value::text(&root().0),
            Field::RootName => Value::text(&root().1),
            Field::TraceDuration => Value::duration(trace.duration_ns),
            // The only other field that has a column is the service's name.
            _ => Value::text(&class.service),
        })
    }
}

/// A filter on columns, split by how often its terms have to be evaluated.
pub(super) struct ColumnFilter<'q> {
    of_class: Vec<&'q Expr>,
    of_span: Vec<&'q Expr>,
}

impl<'q> ColumnFilter<'q> {
    /// Returns `None` if the query needs more than the columns.
    pub(super) fn new(spans: &'q Spans) -> Option<Self> {
        let Spans::Filter(filter) = spans else {
            return None;
        };
        if filter.reads(&|field| !is_column(field)) {
            return None;
        }
        let terms = match filter {
            Expr::All(terms) => &terms[..],
            one => std::slice::from_ref(one),
        };
        let terms = terms.iter();
        let (of_class, of_span) = terms.partition(|term| !term.reads(&|field| !is_of_class(field)));
        Some(ColumnFilter { of_class, of_span })
    }

    /// The terms whose result is the same for all spans of the row's class.
    pub(super) fn accepts_class(&self, row: &ColumnRow<'_>) -> bool {
        self.of_class.iter().all(|term| term.holds(row))
    }

    /// The other terms.
    #[inline]
    pub(super) fn accepts_span(&self, row: &ColumnRow<'_>) -> bool {
        self.of_span.iter().all(|term| term.holds(row))
    }
}
