//! The requests of clients, and their results.

use crate::guard::{self, BYTES_MAX, refusal};
use quorate::{Bytes, BytesMut, Malformed, Wire};
use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::types::ValueRef;
use rusqlite::{Batch, Connection, Error, ErrorCode, params_from_iter};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const ROWS_MAX: usize = 10_000;

/// One or more SQL statements, which are one transaction, and the values of all their parameters in order.
#[derive(Serialize, Deserialize)]
pub struct Statement {
    pub sql: String,
    #[serde(default)]
    pub params: Vec<Value>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Rows(Vec<Vec<Value>>),
    Error(String),
}

/// The log and the notes hold JSON, because `wire_by_serde!` cannot decode a `Value`.
macro_rules! wire_by_json {
    ($($type:ty),+) => {$(
        impl Wire for $type {
            fn encode(&self, out: &mut BytesMut) {
                out.extend_from_slice(&serde_json::to_vec(self).expect("all keys are strings"));
            }
            fn decode(bytes: Bytes) -> Result<Self, Malformed> {
                serde_json::from_slice(&bytes).map_err(|error| Malformed::new(error.to_string()))
            }
        }
    )+};
}
wire_by_json!(Statement, Outcome);

impl Statement {
    /// A mistake in the SQL is an outcome, which all members share. A failure of this member is an error.
    pub(crate) fn run(&self, connection: &Connection) -> rusqlite::Result<Outcome> {
        match guard::run(connection, || self.rows(connection)) {
            Err(error) if is_mistake(&error) => Ok(Outcome::Error(error.to_string())),
            rows => rows.map(Outcome::Rows),
        }
    }

    fn rows(&self, connection: &Connection) -> rusqlite::Result<Vec<Vec<Value>>> {
        let mut params = self.params.iter().map(|param| match param {
            Value::String(text) => text as &dyn rusqlite::ToSql,
            Value::Bool(flag) => flag,
            other => other,
        });
        let (mut statements, mut all, mut bytes) =
            (Batch::new(connection, &self.sql), Vec::new(), 0);
        while let Some(mut statement) = statements.next()? {
            let (columns, count) = (statement.column_count(), statement.parameter_count());
            let mut rows = statement.query(params_from_iter(params.by_ref().take(count)))?;
            while let Some(row) = rows.next()? {
                let cells: Vec<_> = (0..columns)
                    .map(|at| row.get_ref(at))
                    .collect::<Result<_, _>>()?;
                bytes += cells
                    .iter()
                    .map(|cell| cell.as_bytes().map_or(8, <[u8]>::len))
                    .sum::<usize>();
                if all.len() == ROWS_MAX || bytes > BYTES_MAX {
                    return Err(refusal(&format!(
                        "the result has more than {ROWS_MAX} rows or {BYTES_MAX} bytes"
                    )));
                }
                all.push(cells.into_iter().map(to_json).collect());
            }
        }
        match params.next() {
            Some(_) => Err(refusal("there are more values than parameters")),
            None => Ok(all),
        }
    }
}

/// Whether the SQL has caused `error`, so that every member gets it.
pub(crate) fn is_mistake(error: &Error) -> bool {
    use ErrorCode::*;
    error.sqlite_error_code().is_none_or(|code| {
        matches!(
            code,
            Unknown
                | ConstraintViolation
                | TypeMismatch
                | TooBig
                | ReadOnly
                | AuthorizationForStatementDenied
                | OperationInterrupted
        )
    })
}

fn to_json(cell: ValueRef<'_>) -> Value {
    match cell {
        ValueRef::Null => Value::Null,
        ValueRef::Integer(number) => json!(number),
        ValueRef::Real(number) => json!(number),
        ValueRef::Text(text) => json!(String::from_utf8_lossy(text)),
        ValueRef::Blob(bytes) => json!(bytes),
    }
}
