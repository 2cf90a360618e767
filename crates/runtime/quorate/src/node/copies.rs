//! Second copies of the small files of a data directory, which no other member has.
//!
//! `copies/NAME` holds the bytes of `NAME` and their CRC-32. The copy is written first, so it is never the older one. A start
//! replaces whichever of the two is damaged or missing, unless the log is missing too.

use quorate_process::disk;
use std::fs::{self, File};
use std::io;
use std::path::Path;

const DIR: &str = "copies";

/// The files that end with a CRC-32 of their own. Earlier releases change them without the copy, so an intact one counts.
const WITH_CHECKSUM: [&str; 2] = ["identity", "log-id"];
const WITHOUT_CHECKSUM: [&str; 3] = ["consensus", "lost-groups", "removed-groups"];

/// Durably replaces the file `name` in `dir`, and its copy.
pub(super) fn replace(dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    write_copy(dir, name, bytes)?;
    disk::replace(&dir.join(name), bytes)
}

/// Durably writes the copy of a file that is about to get these `bytes`.
pub(super) fn write_copy(dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let copies = dir.join(DIR);
    // The name of the directory becomes durable with that of the file itself.
    fs::create_dir_all(&copies)?;
    let sum = crc32fast::hash(bytes).to_le_bytes();
    disk::replace(&copies.join(name), &[bytes, &sum].concat())
}

/// The bytes before the checksum, if it is right.
fn content(bytes: &[u8]) -> Option<&[u8]> {
    let (content, sum) = bytes.split_last_chunk()?;
    (!content.is_empty() || *sum == [0; 4])
        .then_some(content)
        .filter(|content| crc32fast::hash(content).to_le_bytes() == *sum)
}

/// Whether a file that ends with its own checksum can be read, and has the right one.
pub(super) fn is_intact(path: &Path) -> bool {
    fs::read(path).is_ok_and(|bytes| content(&bytes).is_some())
}

/// Replaces the files of `dir` that differ from an intact copy, and returns their names. Does nothing while another process
/// has the directory.
pub(super) fn repair(dir: &Path) -> io::Result<Vec<&'static str>> {
    let Some(lock) = File::open(dir.join("owner"))
        .ok()
        .filter(|it| it.try_lock().is_ok())
    else {
        return Ok(Vec::new());
    };
    let has_log = fs::read_dir(dir.join("segments")).is_ok_and(|mut files| files.next().is_some());
    let mut repaired = Vec::new();
    for name in WITH_CHECKSUM.into_iter().chain(WITHOUT_CHECKSUM) {
        let path = dir.join(name);
        let copy = fs::read(dir.join(DIR).join(name)).unwrap_or_default();
        let Some(copy) = content(&copy).filter(|_| has_log || path.exists()) else {
            continue;
        };
        let is_intact = fs::read(&path).is_ok_and(|bytes| {
            bytes == copy || (WITH_CHECKSUM.contains(&name) && content(&bytes).is_some())
        });
        if !is_intact {
            disk::replace(&path, copy)?;
            repaired.push(name);
        }
    }
    // A child process shares the lock between its fork and its exec, so closing the file may not be enough.
    lock.unlock()?;
    Ok(repaired)
}

/// Deletes all copies, before files are deleted on purpose.
pub(super) fn delete(dir: &Path) -> io::Result<()> {
    quorate_storage::pieces::remove_dir(&dir.join(DIR))
}

/// Writes the copies that are missing, damaged or outdated. The caller has locked `dir`, and has checked its files.
pub(super) fn renew(dir: &Path) {
    for name in WITH_CHECKSUM.into_iter().chain(WITHOUT_CHECKSUM) {
        let copy = dir.join(DIR).join(name);
        let renewed = match fs::read(dir.join(name)) {
            Ok(bytes) if fs::read(&copy).is_ok_and(|it| content(&it) == Some(&bytes)) => Ok(()),
            Ok(bytes) => write_copy(dir, name, &bytes),
            Err(_) if copy.exists() => fs::remove_file(&copy),
            Err(_) => Ok(()),
        };
        // A full disk must not keep a member from starting.
        if let Err(error) = renewed {
            tracing::warn!(file = %copy.display(), %error, "cannot write a second copy");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn either_copy_repairs_the_other() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path();
        fs::write(dir.join("owner"), "").unwrap();
        replace(dir, "consensus", b"1 zab\n").unwrap();
        for (file, repaired) in [("copies/consensus", &[][..]), ("consensus", &["consensus"])] {
            for damaged in ["", "3 zab\n"] {
                fs::write(dir.join(file), damaged).unwrap();
                assert_eq!(repair(dir).unwrap(), repaired, "{file}");
                renew(dir);
                assert_eq!(fs::read(dir.join("consensus")).unwrap(), b"1 zab\n");
            }
        }
        fs::remove_file(dir.join("consensus")).unwrap();
        assert!(repair(dir).unwrap().is_empty());
        fs::create_dir_all(dir.join("segments/file")).unwrap();
        assert_eq!(repair(dir).unwrap(), ["consensus"]);
    }
}
