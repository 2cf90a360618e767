//! Checks the files `current` of a tree before fjall opens it. Each names the list of one keyspace's tables.
//!
//! fjall takes a keyspace without that file for an interrupted creation, and deletes it. It does not verify the checksum in the
//! file either, so it could use an earlier list, and delete the later tables.

use quorate::storage::table_checksum;
use quorate_etcd_core::{Error, Result};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

/// The keyspace in which fjall lists the others.
const CATALOG: &str = "0";

/// Changes nothing, so the files of a damaged tree stay until an image replaces them.
pub(super) fn check(tree: &Path) -> Result<()> {
    let catalog = tree.join("keyspaces").join(CATALOG);
    let mut keyspaces = entries(&tree.join("keyspaces"))?;
    keyspaces.retain(|it| it.is_dir() && *it != catalog);
    if !has_data(tree, &keyspaces)? {
        return Ok(());
    }
    // An interrupted creation may have left a keyspace beside the one in use.
    keyspaces.retain(|it| it.join("current").exists());
    if keyspaces.is_empty() {
        let why = format!("the keyspace in {} has no file `current`", tree.display());
        return Err(Error::Corrupt(why));
    }
    keyspaces.push(catalog);
    keyspaces.iter().try_for_each(|it| check_keyspace(it))
}

/// Whether anything was written. That happens only after the creation is durable.
fn has_data(tree: &Path, keyspaces: &[PathBuf]) -> io::Result<bool> {
    for keyspace in keyspaces {
        if !entries(&keyspace.join("tables"))?.is_empty() {
            return Ok(true);
        }
    }
    for file in entries(tree)? {
        // The unwritten part of a journal consists of zeros.
        let mut first = [0];
        if file.extension().is_some_and(|it| it == "jnl")
            && File::open(file)?.read(&mut first)? == 1
            && first != [0]
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The file has the number of the list in eight bytes, and then its checksum in sixteen.
fn check_keyspace(keyspace: &Path) -> Result<()> {
    let current = keyspace.join("current");
    let is_intact = || -> io::Result<bool> {
        let (mut file, mut number, mut checksum) = (File::open(&current)?, [0; 8], [0; 16]);
        file.read_exact(&mut number)?;
        file.read_exact(&mut checksum)?;
        let list = keyspace.join(format!("v{}", u64::from_le_bytes(number)));
        Ok(table_checksum(&list, &|| Ok(()))? == u128::from_le_bytes(checksum))
    };
    match is_intact() {
        Ok(true) => Ok(()),
        Err(error) if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) => {
            Err(error.into())
        }
        _ => Err(Error::Corrupt(format!(
            "{} is missing, or does not name an intact list of tables",
            current.display()
        ))),
    }
}

/// The paths in a directory, which may be missing.
fn entries(dir: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.path())).collect(),
    }
}
