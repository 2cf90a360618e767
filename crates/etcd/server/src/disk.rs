//! The [`Store`] that the library replicates: it applies batches with the core's [`Writer`], and exports and imports images.

mod lookups;
mod tree;

pub use tree::Reader;

use bytes::{Buf, Bytes, BytesMut};
use parking_lot::Mutex;
use prost::Message;
use quorate::stored::{Batch, Store, StoreError};
use quorate::{Malformed, Wire};
use quorate_etcd_core::log::{Command, Outcome, Summary};
use quorate_etcd_core::{Deadlines, Table, TableMut, View, Writer};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tree::{Transaction, Tree};

/// The tree. A replacement is built in `PARTIAL`, and takes effect when it is renamed to `NEXT`.
const STORE: &str = "store";
const PARTIAL: &str = "store.partial";
const NEXT: &str = "store.next";

/// An image is this one file: each key and value of the table, after its length in four bytes.
const IMAGE: &str = "table";

/// The first bytes of the keys that are not the core's: the replica's notes, and the digest of a restored snapshot.
const NOTE: u8 = 1;
const ORIGIN: u8 = 2;

/// A Protocol Buffers message in the log.
#[derive(Clone, Debug)]
pub struct Proto<T>(pub T);

impl<T: Message + Default> Wire for Proto<T> {
    fn encode(&self, out: &mut BytesMut) {
        out.reserve(self.0.encoded_len());
        // The only error is a lack of room, and the buffer grows.
        let _ = self.0.encode(out);
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let decoded = T::decode(bytes).map(Proto);
        decoded.map_err(|error| Malformed::new(error.to_string()))
    }
}

/// The parts of the state that other threads need without a read.
pub(crate) struct Shared {
    pub(crate) summary: Mutex<Summary>,
    pub(crate) deadlines: Mutex<Deadlines>,
    started: Instant,
    /// The time for which this member has known no leader.
    pub(crate) outages: Mutex<Duration>,
}

impl Shared {
    /// The clock of the deadlines. It stands still during outages, because clients cannot renew their leases then.
    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed().saturating_sub(*self.outages.lock())
    }
}

pub struct Disk {
    dir: PathBuf,
    /// `None` only while it is replaced.
    tree: Option<Tree>,
    pub(crate) shared: Arc<Shared>,
}

impl Disk {
    /// Opens the store in the data directory `dir`, or creates an empty one.
    pub fn open(dir: &Path) -> Result<Self, StoreError> {
        if dir.join(PARTIAL).exists() && !Disk::exists(dir) {
            return Err("a restore was interrupted: run it again".into());
        }
        let shared = Shared {
            summary: Mutex::default(),
            deadlines: Mutex::default(),
            started: Instant::now(),
            outages: Mutex::default(),
        };
        let mut disk = Disk {
            dir: dir.to_owned(),
            tree: None,
            shared: Arc::new(shared),
        };
        disk.reopen()?;
        Ok(disk)
    }

    pub(crate) fn exists(dir: &Path) -> bool {
        dir.join(STORE).exists() || dir.join(NEXT).exists()
    }

    /// Completes or discards a replacement of the tree, and opens the tree.
    fn reopen(&mut self) -> Result<(), StoreError> {
        self.tree = None;
        remove_if_present(&self.dir.join(PARTIAL))?;
        if self.dir.join(NEXT).exists() {
            remove_if_present(&self.dir.join(STORE))?;
            fs::rename(self.dir.join(NEXT), self.dir.join(STORE))?;
            File::open(&self.dir)?.sync_all()?;
        }
        let reader = (self.tree.insert(Tree::open(&self.dir.join(STORE))?)).reader();
        let view = View::open(&reader)?;
        *self.shared.deadlines.lock() = Deadlines::new(&view, self.shared.now())?;
        *self.shared.summary.lock() = view.summary;
        Ok(())
    }

    fn tree(&self) -> Result<&Tree, StoreError> {
        Ok(self.tree.as_ref().ok_or("an import has failed")?)
    }

    /// Creates a store in `dir` with the contents that `fill` writes. `origin` identifies them.
    pub(crate) fn create<T>(
        dir: &Path,
        origin: &str,
        fill: impl FnOnce(&mut Transaction) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let mut entries = fs::read_dir(dir)?.flatten().map(|entry| entry.file_name());
        if entries.any(|name| name != PARTIAL && name != "lost+found") {
            return Err(format!("the data directory {} is not empty", dir.display()).into());
        }
        remove_if_present(&dir.join(PARTIAL))?;
        build_next(dir, |tree| {
            let mut transaction = tree.begin();
            let result = fill(&mut transaction)?;
            transaction.put(vec![ORIGIN], origin.as_bytes());
            transaction.commit()?;
            Ok(result)
        })
    }

    pub(crate) fn origin(&self) -> Result<Option<String>, StoreError> {
        let origin = self.tree()?.reader().get(&[ORIGIN])?;
        Ok(origin.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
    }
}

fn remove_if_present(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Builds the tree that the next opening will use. A failure or a crash leaves the present one in place.
fn build_next<T>(
    dir: &Path,
    fill: impl FnOnce(&Tree) -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    let tree = Tree::open(&dir.join(PARTIAL))?;
    let filled = fill(&tree).and_then(|result| Ok(tree.sync().map(|()| result)?));
    drop(tree);
    match filled {
        Ok(_) => fs::rename(dir.join(PARTIAL), dir.join(NEXT))?,
        Err(_) => remove_if_present(&dir.join(PARTIAL))?,
    }
    File::open(dir)?.sync_all()?;
    filled
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

impl Store for Disk {
    type Command = Proto<Command>;
    type Response = Proto<Outcome>;
    type Reader = Reader;

    fn notes(&mut self) -> Result<Vec<(u64, Vec<u8>)>, StoreError> {
        let mut notes = Vec::new();
        (self.tree()?.reader()).scan(&[NOTE], &[NOTE + 1], &mut |key, value| {
            notes.push(((&key[1..]).get_u64(), value.to_vec()));
            Ok(true)
        })?;
        Ok(notes)
    }

    fn apply(&mut self, batch: Batch<'_, Self>) -> Result<(), StoreError> {
        let mut transaction = self.tree()?.begin();
        let mut writer = Writer::open(&mut transaction)?;
        // The batch was committed before this moment, so no lease begins too early.
        let now = self.shared.now();
        let notes = batch.run(|index, Proto(command)| {
            tracing::trace!(target: "commands", "{} {}", index.0, hex(&command.encode_to_vec()));
            let unknown = "unknown command; a newer version may have sent it";
            let command = command.kind.ok_or(unknown)?;
            let outcome = writer.apply(&command)?;
            (self.shared.deadlines.lock()).applied(&writer.view(), &command, now)?;
            Ok(Proto(outcome))
        })?;
        let summary = writer.finish();
        for (key, value) in notes {
            let key = [&[NOTE][..], &key.to_be_bytes()].concat();
            match value {
                Some(value) => transaction.put(key, &value),
                None => transaction.remove(key),
            }
        }
        transaction.commit()?;
        *self.shared.summary.lock() = summary;
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        Ok(self.tree()?.sync()?)
    }

    fn reader(&mut self) -> Result<Reader, StoreError> {
        Ok(self.tree()?.reader())
    }

    fn export(reader: &Reader, dir: &Path) -> Result<(), StoreError> {
        let mut file = BufWriter::with_capacity(1 << 20, File::create(dir.join(IMAGE))?);
        reader.scan(&[0], &[u8::MAX], &mut |key, value| {
            for part in [key, value] {
                file.write_all(&(part.len() as u32).to_be_bytes())?;
                file.write_all(part)?;
            }
            Ok(true)
        })?;
        Ok(file.flush()?)
    }

    fn import(&mut self, dir: &Path) -> Result<(), StoreError> {
        let mut file = BufReader::with_capacity(1 << 20, File::open(dir.join(IMAGE))?);
        let next = || match file.fill_buf()?.is_empty() {
            true => Ok(None),
            false => Ok(Some((read_part(&mut file)?, read_part(&mut file)?))),
        };
        build_next(&self.dir, |tree| Ok(tree.ingest(next)?))?;
        self.reopen()
    }
}

fn read_part(file: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    file.read_exact(&mut length)?;
    let mut part = vec![0; u32::from_be_bytes(length) as usize];
    file.read_exact(&mut part)?;
    Ok(part)
}
