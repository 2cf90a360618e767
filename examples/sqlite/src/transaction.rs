//! The transaction of one batch. A refused request changes nothing in it, even if SQLite reacts by undoing all of it.

use crate::{Outcome, Statement};
use quorate::stored::StoreError;
use rusqlite::{Connection, ErrorCode};

/// With these settings, only a commit writes to the disk.
const IN_MEMORY: &str = "PRAGMA cache_spill = OFF; PRAGMA temp_store = MEMORY";
const ON_DISK: &str = "PRAGMA cache_spill = ON; PRAGMA temp_store = DEFAULT";

/// An open transaction, which is rolled back if it is dropped without a commit.
pub(crate) struct Transaction<'a> {
    connection: &'a Connection,
    accepted: Vec<Statement>,
    is_in_memory: bool,
}

impl<'a> Transaction<'a> {
    pub(crate) fn begin(connection: &'a Connection) -> rusqlite::Result<Self> {
        connection.execute_batch("BEGIN")?;
        Ok(Transaction {
            connection,
            accepted: Vec::new(),
            is_in_memory: false,
        })
    }

    pub(crate) fn run(&mut self, statement: Statement) -> Result<Outcome, StoreError> {
        let is_full =
            |error: &rusqlite::Error| error.sqlite_error_code() == Some(ErrorCode::DiskFull);
        let outcome = match self.attempt(&statement) {
            // SQLite reports a full disk and a table without free ids alike. An attempt that uses no disk tells them apart.
            Err(error) if is_full(&error) && !self.is_in_memory => {
                self.is_in_memory = true;
                self.begin_again()?;
                return self.run(statement);
            }
            Err(error) if is_full(&error) => {
                Outcome::Error("the table has no row id left".to_owned())
            }
            result => result?,
        };
        if let Outcome::Rows(_) = outcome {
            self.accepted.push(statement);
        } else if self.connection.is_autocommit() {
            // `OR ROLLBACK` and the limit of steps end the whole transaction.
            self.begin_again()?;
        }
        Ok(outcome)
    }

    pub(crate) fn commit(self) -> rusqlite::Result<()> {
        self.connection.execute_batch("COMMIT")
    }

    fn attempt(&self, statement: &Statement) -> rusqlite::Result<Outcome> {
        self.connection.execute_batch("SAVEPOINT request")?;
        let result = statement.run(self.connection);
        self.connection.execute_batch(match result {
            _ if self.connection.is_autocommit() => "",
            Ok(Outcome::Rows(_)) => "RELEASE request",
            _ => "ROLLBACK TO request; RELEASE request",
        })?;
        result
    }

    /// Repeats the accepted requests in a new transaction.
    fn begin_again(&self) -> Result<(), StoreError> {
        self.roll_back()?;
        if self.is_in_memory {
            self.connection.execute_batch(IN_MEMORY)?;
        }
        self.connection.execute_batch("BEGIN")?;
        for statement in &self.accepted {
            if let Outcome::Error(error) = self.attempt(statement)? {
                return Err(format!("a request was accepted only the first time: {error}").into());
            }
        }
        Ok(())
    }

    fn roll_back(&self) -> rusqlite::Result<()> {
        match self.connection.is_autocommit() {
            true => Ok(()),
            false => self.connection.execute_batch("ROLLBACK"),
        }
    }
}

impl Drop for Transaction<'_> {
    fn drop(&mut self) {
        // Only a failed batch has anything to undo, and its error stops the replica.
        let _ = self.roll_back();
        if self.is_in_memory {
            let _ = self.connection.execute_batch(ON_DISK);
        }
    }
}
