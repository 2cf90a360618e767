//! SQLite as a replicated store.

mod guard;
mod integrity;
mod sql;
pub mod status;
mod transaction;

pub use sql::{Outcome, Statement};

use integrity::checked;
use quorate::stored::{Batch, Checksum, Store, StoreError};
use rusqlite::{Connection, OpenFlags, backup::Backup, backup::StepResult};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use transaction::Transaction;

const FILE: &str = "db.sqlite";

/// One member's database.
pub struct Database {
    dir: PathBuf,
    connection: Connection,
}

/// Opens a connection for each read. In WAL mode, readers and the writer do not block each other.
pub struct Reader(PathBuf);

impl Database {
    pub fn open(dir: &Path) -> Result<Self, StoreError> {
        let mut connection = Connection::open(dir.join(FILE))?;
        guard::limit(&mut connection)?;
        guard::forbid_varying(&mut connection)?;
        // A commit is atomic but not synced: the command is already durable in the log.
        let setup = "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; PRAGMA journal_size_limit = 16777216;
                     CREATE TABLE IF NOT EXISTS quorate_notes (key INTEGER PRIMARY KEY, value BLOB)";
        checked(|| Ok(connection.execute_batch(setup)?))?;
        let dir = dir.to_owned();
        Ok(Database { dir, connection })
    }
}

impl Reader {
    fn connect(&self) -> rusqlite::Result<Connection> {
        Connection::open_with_flags(&self.0, OpenFlags::SQLITE_OPEN_READ_ONLY)
    }

    pub fn query(&self, statement: &Statement) -> Result<Outcome, StoreError> {
        let mut connection = self.connect()?;
        guard::limit(&mut connection)?;
        // All statements of the request see one state.
        let transaction = connection.transaction()?;
        checked(|| Ok(statement.run(&transaction)?))
    }
}

impl Store for Database {
    type Command = Statement;
    type Response = Outcome;
    type Reader = Reader;

    fn notes(&mut self) -> Result<Vec<(u64, Vec<u8>)>, StoreError> {
        checked(|| {
            let mut select = self.connection.prepare("SELECT * FROM quorate_notes")?;
            let notes =
                select.query_map([], |row| Ok((row.get::<_, i64>(0)? as u64, row.get(1)?)))?;
            Ok(notes.collect::<Result<_, _>>()?)
        })
    }

    fn apply(&mut self, batch: Batch<'_, Self>) -> Result<(), StoreError> {
        checked(|| {
            let db = &self.connection;
            let mut transaction = Transaction::begin(db)?;
            // A refused request is a response, and the rest of its batch is still applied.
            let notes = batch.run(|_index, statement| transaction.run(statement))?;
            for (key, value) in notes {
                let key = key as i64;
                match value {
                    Some(value) => {
                        db.execute("REPLACE INTO quorate_notes VALUES (?, ?)", (key, value))
                    }
                    None => db.execute("DELETE FROM quorate_notes WHERE key = ?", [key]),
                }?;
            }
            Ok(transaction.commit()?)
        })
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        // One synced commit makes all earlier ones durable. A checkpoint would not, if a reader holds it up.
        let commit =
            "PRAGMA synchronous = FULL; PRAGMA application_id = 0; PRAGMA synchronous = NORMAL";
        checked(|| Ok(self.connection.execute_batch(commit)?))
    }

    fn reader(&mut self) -> Result<Reader, StoreError> {
        Ok(Reader(self.dir.join(FILE)))
    }

    fn export(reader: &Reader, dir: &Path) -> Result<(), StoreError> {
        checked(|| {
            let (from, mut to) = (reader.connect()?, Connection::open(dir.join(FILE))?);
            // One step copies all pages in one read transaction. `VACUUM INTO` could change row ids.
            let copied = Backup::new(&from, &mut to)?.step(-1)?;
            match copied {
                StepResult::Done => integrity::verify(&to),
                other => Err(format!("the copy ended as {other:?}").into()),
            }
        })
    }

    fn import(&mut self, dir: &Path) -> Result<(), StoreError> {
        // Closing the last connection empties and deletes the WAL, which must never meet the new file.
        let connection = std::mem::replace(&mut self.connection, Connection::open_in_memory()?);
        connection.close().map_err(|(_, error)| error)?;
        if self.dir.join(format!("{FILE}-wal")).exists() {
            return Err("another program has the database open".into());
        }
        File::open(&self.dir)?.sync_all()?;
        fs::rename(dir.join(FILE), self.dir.join(FILE))?;
        File::open(&self.dir)?.sync_all()?;
        *self = Database::open(&self.dir)?;
        Ok(())
    }

    fn checksum(&mut self) -> Result<Option<Checksum>, StoreError> {
        let db = self.reader()?.connect()?;
        // The first read fixes the state that the transaction sees.
        checked(|| Ok(db.execute_batch("BEGIN; SELECT 1 FROM quorate_notes WHERE key < 0")?))?;
        Ok(Some(Box::new(move || checked(|| integrity::checksum(&db)))))
    }

    fn image_bytes(reader: &Reader) -> Option<u64> {
        Some(fs::metadata(&reader.0).ok()?.len())
    }
}
