//! Statements of clients, restricted so that they have the same effect on every member.

use quorate::stored::StoreError;
use quorate::{Bytes, BytesMut, Malformed, Wire};
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::types::ValueRef;
use rusqlite::{Connection, Error, ErrorCode, functions::FunctionFlags, params_from_iter};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::cell::Cell;

const ROWS_MAX: usize = 10_000;

thread_local! {
    /// Whether this thread runs a client's statement, and not one of the store's own.
    static IS_CLIENT: Cell<bool> = const { Cell::new(false) };
}

/// One SQL statement with the values of its parameters.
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
    /// A mistake in the statement is an outcome, which all members share. A failure of this member is an error.
    pub(crate) fn run(&self, connection: &Connection) -> Result<Outcome, StoreError> {
        // These would undo or fail the whole batch.
        let sql = self.sql.to_lowercase();
        if let Some(word) = ["rollback", "deferred"]
            .iter()
            .find(|word| sql.contains(*word))
        {
            return Ok(Outcome::Error(format!("the word {word} is not allowed")));
        }
        IS_CLIENT.set(true);
        let rows = self.rows(connection);
        IS_CLIENT.set(false);
        use ErrorCode::*;
        rows.or_else(|error| match error.sqlite_error_code() {
            None
            | Some(Unknown | ConstraintViolation | TypeMismatch | TooBig | ReadOnly)
            | Some(AuthorizationForStatementDenied) => Ok(Outcome::Error(error.to_string())),
            Some(_) => Err(error.into()),
        })
    }

    fn rows(&self, connection: &Connection) -> rusqlite::Result<Outcome> {
        let mut statement = connection.prepare(&self.sql)?;
        let columns = statement.column_count();
        let params = self.params.iter().map(|param| match param {
            Value::String(text) => text as &dyn rusqlite::ToSql,
            Value::Bool(flag) => flag,
            other => other,
        });
        let rows = statement.query_map(params_from_iter(params), |row| {
            let cells = (0..columns).map(|column| row.get_ref(column).map(to_json));
            cells.collect()
        })?;
        let rows: Vec<_> = rows.take(ROWS_MAX + 1).collect::<Result<_, _>>()?;
        Ok(match rows.len() > ROWS_MAX {
            true => Outcome::Error(format!("the result has more than {ROWS_MAX} rows")),
            false => Outcome::Rows(rows),
        })
    }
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

/// Refuses access to the notes, and everything that belongs to one connection or to another file.
pub(crate) fn authorize(
    AuthContext {
        action,
        database_name,
        ..
    }: AuthContext<'_>,
) -> Authorization {
    use AuthAction::*;
    match action {
        _ if !IS_CLIENT.get() => Authorization::Allow,
        Transaction { .. } | Savepoint { .. } | Pragma { .. } | Attach { .. } | Analyze { .. } => {
            Authorization::Deny
        }
        _ if database_name == Some("temp") || format!("{action:?}").contains("quorate_notes") => {
            Authorization::Deny
        }
        _ => Authorization::Allow,
    }
}

/// Replaces the functions that may read a clock, random numbers or the history of the connection.
pub(crate) fn forbid_varying_functions(connection: &Connection) -> rusqlite::Result<()> {
    let names = "random randomblob date time datetime julianday unixepoch strftime timediff current_date \
                 current_time current_timestamp changes total_changes last_insert_rowid";
    names.split(' ').try_for_each(|name| {
        let refuse =
            move || format!("{name}() may differ between members; pass the value as a parameter");
        let flags = FunctionFlags::SQLITE_UTF8;
        connection.create_scalar_function(name, -1, flags, move |_| {
            Err::<i64, _>(Error::UserFunctionError(refuse().into()))
        })
    })
}
