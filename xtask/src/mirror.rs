//! Keeps a copy of the source tree up to date, so that mutants never change the checkout.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Locks the folder of a copy until the file is dropped. A second run would replace the code that the first one tries.
pub(crate) fn lock(folder: &Path) -> Result<File, String> {
    let file = fs::create_dir_all(folder).and_then(|()| File::create(folder.join("lock")));
    let file = file.map_err(|error| format!("{}: {error}", folder.display()))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(error) => Err(format!(
            "another run may be using {}: {error}",
            folder.display()
        )),
    }
}

/// Makes `tree` a copy of the repository's files, each after `rewrite` has seen its name and content. Unchanged files are not
/// touched, so that Cargo does not rebuild them.
pub(crate) fn update(
    root: &Path,
    tree: &Path,
    mut rewrite: impl FnMut(&str, Vec<u8>) -> Result<Vec<u8>, String>,
) -> Result<(), String> {
    let mut git = Command::new("git");
    git.args([
        "ls-files",
        "-z",
        "--cached",
        "--others",
        "--exclude-standard",
    ]);
    let listed = git.current_dir(root).output();
    let listed = listed.map_err(|error| format!("git: {error}"))?;
    if !listed.status.success() {
        return Err(format!(
            "git: {}",
            String::from_utf8_lossy(&listed.stderr).trim()
        ));
    }
    let listed = String::from_utf8_lossy(&listed.stdout);
    let mut copied = BTreeSet::new();
    for name in BTreeSet::from_iter(listed.split_terminator('\0')) {
        // A file is still listed if its deletion is not committed yet.
        let Ok(content) = fs::read(root.join(name)) else {
            continue;
        };
        let file = tree.join(name);
        write_if_changed(&file, &rewrite(name, content)?)
            .map_err(|error| format!("{}: {error}", file.display()))?;
        copied.insert(file);
    }
    remove_others(tree, &copied).map_err(|error| format!("{}: {error}", tree.display()))
}

fn write_if_changed(file: &Path, content: &[u8]) -> io::Result<()> {
    if fs::read(file).is_ok_and(|there| there == content) {
        return Ok(());
    }
    if let Some(folder) = file.parent() {
        fs::create_dir_all(folder)?;
    }
    fs::write(file, content)
}

/// Removes what the repository no longer has. Cargo would still find such a test or package, and an empty folder breaks a
/// pattern of the workspace's members.
fn remove_others(folder: &Path, kept: &BTreeSet<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let path = entry.path();
        if entry.file_type()?.is_dir() {
            remove_others(&path, kept)?;
            if fs::read_dir(&path)?.next().is_none() {
                fs::remove_dir(path)?;
            }
        } else if !kept.contains(&path) {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{lock, update};
    use std::fs;
    use std::process::Command;

    #[test]
    fn a_copy_is_rewritten_and_loses_deleted_files() {
        let (root, tree) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (root, tree) = (root.path(), tree.path());
        assert!(
            Command::new("git")
                .arg("init")
                .arg(root)
                .output()
                .unwrap()
                .status
                .success()
        );
        fs::create_dir(root.join("old")).unwrap();
        fs::write(root.join("old/test.rs"), "a").unwrap();
        fs::write(root.join("kept.rs"), "b").unwrap();
        let shout = |_: &str, content: Vec<u8>| Ok(content.to_ascii_uppercase());
        update(root, tree, shout).unwrap();
        assert_eq!(fs::read(tree.join("old/test.rs")).unwrap(), b"A");

        fs::remove_dir_all(root.join("old")).unwrap();
        update(root, tree, shout).unwrap();
        assert_eq!(crate::children(tree), [tree.join("kept.rs")]);
    }

    #[test]
    fn a_second_run_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let _first = lock(folder.path()).unwrap();
        assert!(lock(folder.path()).unwrap_err().contains("another run"));
    }
}
