//! The image of a store as the records of a backup file.
//!
//! Each record has a part of one file, in order. The first has only the image's id, with which a restore recognises a store
//! that has begun with this image.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Component, Path, PathBuf};

use bytes::Bytes;
use prost::Message;
use quorate::stored::StoreError;
use quorate_admin::backup::records_of;
use quorate_process::disk;

const PART_BYTES: u64 = 1 << 20;

/// The directory for images on their way to or from a backup file, and the file with the id of the image that the store has
/// begun with. Both are in the group's directory.
const SCRATCH: &str = "scratch";
const BEGUN_WITH: &str = "begun-with";

#[derive(Message)]
struct Part {
    #[prost(fixed64, tag = "1")]
    image: u64,
    /// The path of the file within the image.
    #[prost(string, tag = "2")]
    file: String,
    #[prost(bytes = "vec", tag = "3")]
    data: Vec<u8>,
}

/// A new directory's path for an image, within the group's directory `dir`.
pub(super) fn scratch(dir: &Path) -> PathBuf {
    dir.join(SCRATCH).join(rand::random::<u64>().to_string())
}

pub(crate) fn remove_leftovers(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir.join(SCRATCH)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Passes the records of the image in `root` to `send`.
pub(super) fn pack(root: &Path, mut send: impl FnMut(Bytes) -> io::Result<()>) -> io::Result<()> {
    let image = rand::random::<u64>() | 1;
    let mut send = |file, data| send(Part { image, file, data }.encode_to_vec().into());
    send(String::new(), Vec::new())?;
    let mut paths = vec![PathBuf::new()];
    while let Some(path) = paths.pop() {
        if root.join(&path).is_dir() {
            for entry in fs::read_dir(root.join(&path))? {
                paths.push(path.join(entry?.file_name()));
            }
            continue;
        }
        let file = File::open(root.join(&path))?;
        for _ in 0..file.metadata()?.len().div_ceil(PART_BYTES).max(1) {
            let mut data = Vec::new();
            (&file).take(PART_BYTES).read_to_end(&mut data)?;
            send(path.to_string_lossy().into_owned(), data)?;
        }
    }
    Ok(())
}

/// Extracts the image of the store `name` from the `backup` file into the group's directory `dir`, and returns its path.
pub(crate) fn unpack(backup: &Path, name: &str, dir: &Path) -> Result<PathBuf, StoreError> {
    let (root, mut records) = (scratch(dir), records_of(backup, name)?);
    let first = records
        .next()
        .transpose()?
        .and_then(|it| Part::decode(it).ok());
    let first = first.ok_or_else(|| format!("{} has no image of {name}", backup.display()))?;
    disk::create_private_dir(&root)?;
    for record in records {
        let Part { file, data, .. } = Part::decode(record?)?;
        if !(Path::new(&file).components()).all(|it| matches!(it, Component::Normal(_))) {
            return Err(format!("{} has the invalid path {file:?}", backup.display()).into());
        }
        let path = root.join(file);
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let mut file = File::options().create(true).append(true).open(path)?;
        file.write_all(&data)?;
    }
    disk::replace(&dir.join(BEGUN_WITH), &first.image.to_le_bytes())?;
    Ok(root)
}

/// Whether the store in the group's directory `dir` has begun with the image that has this `record`.
pub(super) fn has_begun_with(dir: &Path, record: Bytes) -> bool {
    let (own, part) = (
        fs::read(dir.join(BEGUN_WITH)).ok(),
        Part::decode(record).ok(),
    );
    own.zip(part)
        .is_some_and(|(own, part)| own == part.image.to_le_bytes())
}
