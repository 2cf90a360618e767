//! A disk with bad sectors. The tests of `quorate-cluster` include this file too.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

const OUTAGE: &str = "QUORATE_OUTAGE";

/// Runs the calling test again with `sectors.c`, and returns `None` once it has passed there. In that process, returns the file
/// that switches an outage on.
pub(crate) fn on_a_bad_disk() -> Option<PathBuf> {
    if let Some(outage) = std::env::var_os(OUTAGE) {
        return Some(outage.into());
    }
    if !cfg!(all(target_os = "linux", target_env = "gnu")) {
        quorate_skip::skip("bad sectors", "the test needs Linux with glibc");
        return None;
    }
    // The system's temporary directory may forbid programs.
    let temp = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let [source, library, outage] = ["disk.c", "disk.so", "outage"].map(|it| temp.path().join(it));
    fs::write(&source, include_str!("sectors.c")).unwrap();
    let mut cc = Command::new("cc");
    cc.args(["-shared", "-fPIC", "-o"])
        .args([&library, &source]);
    assert!(cc.arg("-ldl").status().unwrap().success());
    let mut test = Command::new(std::env::current_exe().unwrap());
    test.args(["--exact", std::thread::current().name().unwrap()]);
    // `LD_PRELOAD` cannot have a path with a space.
    test.env("LD_LIBRARY_PATH", temp.path());
    let output = test
        .env("LD_PRELOAD", "disk.so")
        .env(OUTAGE, outage)
        .output();
    let said = String::from_utf8(output.unwrap().stdout).unwrap();
    assert!(said.contains("ok. 1 passed"), "{said}");
    None
}

pub(crate) fn spoil(path: &Path, at: usize) {
    let file = File::options().write(true).open(path).unwrap();
    file.write_all_at(b"<a bad sector>", at as u64).unwrap();
}
