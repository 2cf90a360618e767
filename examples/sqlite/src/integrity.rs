//! Damage of the database's file, and the checksum by which the members compare their databases.

use crate::sql::is_mistake;
use quorate::stored::{Damaged, StoreError};
use rusqlite::types::ValueRef;
use rusqlite::{Connection, ErrorCode};
use std::hash::{Hash, Hasher};

/// Runs `work`, and marks SQLite's errors about a corrupt file as damage, so that the replica replaces the file.
pub(crate) fn checked<T>(work: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
    work().map_err(|error| {
        let code = (error.downcast_ref()).and_then(rusqlite::Error::sqlite_error_code);
        match code {
            Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => {
                Damaged::new(error).into()
            }
            _ => error,
        }
    })
}

/// Checks the pages and the indices of `db`. Other complaints, such as a generated column that fails, are not damage.
pub(crate) fn verify(db: &Connection) -> Result<(), StoreError> {
    match db.query_row("PRAGMA integrity_check(1)", [], |row| {
        row.get::<_, String>(0)
    }) {
        Ok(verdict) if verdict.starts_with("***") || verdict.contains(" index ") => {
            Err(Damaged::new(verdict).into())
        }
        Err(error) if !is_mistake(&error) => Err(error.into()),
        _ => Ok(()),
    }
}

/// The checksum of the schema and of all stored values, in the open transaction of `db`.
pub(crate) fn checksum(db: &Connection) -> Result<u32, StoreError> {
    verify(db)?;
    let tables = r#"
        SELECT format('SELECT %s%s FROM "%w" NOT INDEXED', iif(wr, '', '_rowid_, '), (
            SELECT group_concat(format('"%w"', name)) FROM pragma_table_xinfo(list.name) WHERE hidden != 2
        ), name)
        FROM pragma_table_list AS list
        WHERE schema = 'main' AND type = 'table' AND name NOT IN ('sqlite_schema', 'quorate_notes') ORDER BY name"#;
    let mut queries = vec![
        "SELECT name, sql FROM sqlite_schema ORDER BY name, type".to_owned(),
        "PRAGMA user_version".to_owned(),
    ];
    for query in db.prepare(tables)?.query_map([], |row| row.get(0))? {
        queries.push(query?);
    }
    let mut hasher = crc32fast::Hasher::new();
    for query in queries {
        let mut statement = db.prepare(&query)?;
        let (columns, mut rows) = (statement.column_count(), statement.query([])?);
        while let Some(row) = rows.next()? {
            for column in 0..columns {
                match row.get_ref(column)? {
                    ValueRef::Null => 0.hash(&mut hasher),
                    ValueRef::Integer(number) => (1, number).hash(&mut hasher),
                    ValueRef::Real(number) => (2, number.to_bits()).hash(&mut hasher),
                    ValueRef::Text(bytes) => (3, bytes).hash(&mut hasher),
                    ValueRef::Blob(bytes) => (4, bytes).hash(&mut hasher),
                }
            }
        }
        query.hash(&mut hasher);
    }
    Ok(hasher.finish() as u32)
}
