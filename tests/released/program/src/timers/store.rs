//! A store that keeps its timers in rows.

use super::{Alarms, Command};
use quorate::stored::{Batch, Checksum, Store, StoreError};
use quorate::{BytesMut, StateMachine, Timers, Wire, wire_by_serde};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::ops::Deref;
use std::path::{Path, PathBuf};

type Rows = BTreeMap<u64, Vec<u8>>;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Tables {
    notes: Rows,
    timers: Rows,
    fired: Vec<String>,
}

wire_by_serde!(Tables);

#[derive(Clone)]
pub struct Contents {
    tables: Tables,
    alarms: Alarms,
}

impl Deref for Contents {
    type Target = Alarms;

    fn deref(&self) -> &Alarms {
        &self.alarms
    }
}

impl Contents {
    fn load(dir: &Path) -> Result<Self, StoreError> {
        let tables = match dir.join("tables").exists() {
            true => Tables::decode(fs::read(dir.join("tables"))?.into())?,
            false => Tables::default(),
        };
        let alarms = Alarms {
            timers: Timers::from_rows(tables.timers.clone())?,
            fired: tables.fired.clone(),
            ..Alarms::default()
        };
        Ok(Contents { tables, alarms })
    }
}

fn write(rows: &mut Rows, changes: Vec<(u64, Option<Vec<u8>>)>) {
    for (key, value) in changes {
        match value {
            Some(value) => rows.insert(key, value),
            None => rows.remove(&key),
        };
    }
}

pub struct AlarmStore {
    dir: PathBuf,
    contents: Contents,
}

impl AlarmStore {
    pub fn open(dir: &Path) -> Result<Self, StoreError> {
        fs::create_dir_all(dir)?;
        Ok(AlarmStore {
            dir: dir.to_owned(),
            contents: Contents::load(dir)?,
        })
    }
}

impl Store for AlarmStore {
    type Command = Command;
    type Response = ();
    type Reader = Contents;

    fn notes(&mut self) -> Result<Vec<(u64, Vec<u8>)>, StoreError> {
        Ok(self.contents.tables.notes.clone().into_iter().collect())
    }

    fn apply(&mut self, batch: Batch<'_, Self>) -> Result<(), StoreError> {
        let mut next = self.contents.clone();
        let notes = batch.run(|index, command| {
            next.alarms.apply(index, &command);
            Ok(())
        })?;
        write(&mut next.tables.notes, notes);
        write(
            &mut next.tables.timers,
            next.alarms.timers.take_changed_rows(),
        );
        next.tables.fired = next.alarms.fired.clone();
        self.contents = next;
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        Self::export(&self.contents, &self.dir)
    }

    fn reader(&mut self) -> Result<Contents, StoreError> {
        Ok(self.contents.clone())
    }

    fn export(reader: &Contents, dir: &Path) -> Result<(), StoreError> {
        let (mut bytes, partial) = (BytesMut::new(), dir.join("partial"));
        reader.tables.encode(&mut bytes);
        let mut file = File::create(&partial)?;
        file.write_all(&bytes)?;
        file.sync_all()?;
        fs::rename(partial, dir.join("tables"))?;
        Ok(File::open(dir)?.sync_all()?)
    }

    fn import(&mut self, dir: &Path) -> Result<(), StoreError> {
        self.contents = Contents::load(dir)?;
        self.sync()
    }

    fn checksum(&mut self) -> Result<Option<Checksum>, StoreError> {
        Ok(None)
    }
}
