//! The histories that Porcupine and AWDIT publish with their verdicts. They are not part of this repository.
//!
//! AWDIT's `histories/tests` is expected in `../shared/histories/awdit` beside the repository, or in the folder that
//! `QUORATE_AWDIT_HISTORIES` names. `QUORATE_PORCUPINE_HISTORIES` names Porcupine's `test_data`, which `.ci/run`
//! downloads. A test whose data is absent is skipped with a message.

use std::io::Write;
use std::path::{Path, PathBuf};

use quorate_history::{Level, Note, Parsed, ReadOptions, check};

/// Returns the folder that `variable` names, which must then exist, or else `default` if it exists.
fn folder(variable: &str, default: Option<&str>) -> Option<PathBuf> {
    let default = default.map(|path| Path::new(env!("CARGO_MANIFEST_DIR")).join(path));
    let named = std::env::var_os(variable).map(PathBuf::from);
    let folder = named.or(default.filter(|path| path.is_dir()));
    if folder.is_none() {
        // The test harness hides what `eprintln!` prints in a test that passes.
        let _ = writeln!(
            std::io::stderr(),
            "SKIPPED: published histories, as {variable} is not set"
        );
    }
    folder
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = folder
        .read_dir()
        .unwrap()
        .map(|entry| entry.unwrap().path());
    paths
        .flat_map(|path| {
            if path.is_dir() {
                files(&path)
            } else {
                vec![path]
            }
        })
        .collect()
}

fn assert_verdict(path: &Path, level: Level, holds: bool) {
    let text = std::fs::read_to_string(path).unwrap();
    for parsed in Parsed::readings(&text, &ReadOptions::default()).unwrap() {
        assert_reading(path, &parsed, level, holds);
    }
}

fn assert_reading(path: &Path, parsed: &Parsed, level: Level, holds: bool) {
    let is_damage = |note: &Note| note.is_gap() || note.is_guess();
    assert!(!parsed.notes.iter().any(is_damage), "{}", path.display());
    let verdict = check(&parsed.history, level).unwrap();
    let context = format!("{}, {level}: {verdict}", path.display());
    assert_eq!(
        (verdict.holds(), verdict.is_violated()),
        (holds, !holds),
        "{context}"
    );
    if let Some(violation) = verdict.violation() {
        assert!(violation.is_minimal(), "{context}");
        assert!(
            check(violation.history(), level).unwrap().is_violated(),
            "{context}"
        );
    }
}

#[test]
fn verdicts_agree_with_awdit() {
    let Some(folder) = folder(
        "QUORATE_AWDIT_HISTORIES",
        Some("../../../shared/histories/awdit"),
    ) else {
        return;
    };
    let levels = [Level::Causal, Level::ReadAtomic, Level::ReadCommitted];
    let mut count = 0;
    for (strongest, name) in ["causal", "read-atomic", "read-committed", "none"]
        .iter()
        .enumerate()
    {
        for path in files(&folder.join(name)) {
            for (index, level) in levels.into_iter().enumerate() {
                assert_verdict(&path, level, index >= strongest);
            }
            count += 1;
        }
    }
    assert_eq!(count, 22);
}

#[test]
fn verdicts_agree_with_porcupine() {
    const LINEARIZABLE: [usize; 23] = [
        2, 5, 7, 18, 25, 31, 38, 45, 48, 49, 51, 53, 56, 67, 75, 76, 80, 87, 92, 98, 100, 101, 102,
    ];
    let Some(folder) = folder("QUORATE_PORCUPINE_HISTORIES", None) else {
        return;
    };
    // The log of run 95 is empty, and has no verdict.
    for run in (0..=102).filter(|&run| run != 95) {
        let path = folder.join(format!("jepsen/etcd_{run:03}.log"));
        assert_verdict(&path, Level::Linearizable, LINEARIZABLE.contains(&run));
    }
    for clients in ["01", "10", "50"] {
        for verdict in ["ok", "bad"] {
            let path = folder.join(format!("kv/c{clients}-{verdict}.txt"));
            assert_verdict(&path, Level::Linearizable, verdict == "ok");
        }
    }
}
