//! Timers in a store. Its "database" is one file, which is written only by a sync.

use super::pause;
use quorate::stored::{Batch, Checksum, Store, StoreError, StoreOptions, StoredReplica};
use quorate::testing::{Cluster, simulate};
use quorate::{BytesMut, GroupId, Tick, Timers, Wire, wire_by_serde};
use quorate_test_macros::uses_simulation;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

type Table = BTreeMap<u64, Vec<u8>>;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Tables {
    notes: Table,
    timers: Table,
    fired: Vec<u64>,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Set(u64, Duration),
    Tick(Tick),
}

wire_by_serde!(Tables, Command);

struct Alarms {
    file: PathBuf,
    tables: Tables,
    timers: Timers<u64>,
}

struct Reader {
    tables: Tables,
    timers: Timers<u64>,
}

fn write(table: &mut Table, rows: Vec<(u64, Option<Vec<u8>>)>) {
    for (row, bytes) in rows {
        match bytes {
            Some(bytes) => table.insert(row, bytes),
            None => table.remove(&row),
        };
    }
}

fn save(file: &Path, tables: &Tables) -> Result<(), StoreError> {
    let mut bytes = BytesMut::new();
    tables.encode(&mut bytes);
    Ok(quorate_process::disk::replace(file, &bytes)?)
}

impl Alarms {
    fn open(file: PathBuf) -> Result<Self, StoreError> {
        let tables = match file.exists() {
            true => Tables::decode(std::fs::read(&file)?.into())?,
            false => Tables::default(),
        };
        let timers = Timers::from_rows(tables.timers.clone())?;
        Ok(Alarms {
            file,
            tables,
            timers,
        })
    }
}

impl Store for Alarms {
    type Command = Command;
    type Response = ();
    type Reader = Reader;

    fn notes(&mut self) -> Result<Vec<(u64, Vec<u8>)>, StoreError> {
        Ok(self.tables.notes.clone().into_iter().collect())
    }

    fn apply(&mut self, batch: Batch<'_, Self>) -> Result<(), StoreError> {
        let (mut transaction, mut timers) = (self.tables.clone(), self.timers.clone());
        let notes = batch.run(|_, command| {
            match command {
                Command::Set(key, delay) => timers.set(key, delay),
                Command::Tick(tick) => transaction.fired.extend(timers.advance(tick)),
            }
            Ok(())
        })?;
        write(&mut transaction.notes, notes);
        write(&mut transaction.timers, timers.take_changed_rows());
        (self.tables, self.timers) = (transaction, timers);
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        save(&self.file, &self.tables)
    }

    fn reader(&mut self) -> Result<Reader, StoreError> {
        let (tables, timers) = (self.tables.clone(), self.timers.clone());
        Ok(Reader { tables, timers })
    }

    fn export(reader: &Reader, dir: &Path) -> Result<(), StoreError> {
        save(&dir.join("alarms"), &reader.tables)
    }

    fn import(&mut self, dir: &Path) -> Result<(), StoreError> {
        let image = Alarms::open(dir.join("alarms"))?;
        (self.tables, self.timers) = (image.tables, image.timers);
        self.sync()
    }

    fn checksum(&mut self) -> Result<Option<Checksum>, StoreError> {
        Ok(None)
    }
}

#[uses_simulation]
#[test]
fn timers_of_a_store_fire_once_after_restarts_and_the_loss_of_a_store() {
    simulate(1, async || {
        let cluster = Cluster::start(3, |node, dir| {
            let (mut options, store) = (StoreOptions::default(), Alarms::open(dir.join("alarms"))?);
            // With so short a log, a member without its store needs an image.
            options.log_bytes = 256;
            let replica = StoredReplica::start(node, GroupId(1), options, store)?;
            replica.run_timers(|reader| &reader.timers, Command::Tick);
            Ok(replica)
        });
        let mut cluster = cluster.await.unwrap();
        let leader = cluster.leader().await.unwrap();
        let (began, delays) = (Instant::now(), [1, 15].map(Duration::from_secs));
        for (key, delay) in (0..).zip(delays) {
            cluster[leader]
                .apply(Command::Set(key, delay))
                .await
                .unwrap();
        }
        let first = |reader: &Reader| reader.tables.fired.first().copied();
        assert_eq!(cluster[leader].wait_for(first).await, Ok(0));
        assert!(began.elapsed() >= delays[0]);

        pause(4).await;
        for id in cluster.ids() {
            cluster.stop(id).await.unwrap();
        }
        cluster.lose_service_dir(leader).await.unwrap();
        for id in cluster.ids() {
            cluster.restart(id).await.unwrap();
        }
        for id in cluster.ids() {
            cluster.ready(id).await.unwrap();
        }
        for (_, replica) in cluster.running() {
            let all = |it: &Reader| it.timers.is_empty().then(|| it.tables.fired.clone());
            assert_eq!(replica.wait_for(all).await, Ok(vec![0, 1]));
            assert!(began.elapsed() >= delays[1]);
        }
        assert!(cluster[leader].store_status().imported_images > 0);
    });
}
