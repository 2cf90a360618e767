//! The histories that Porcupine and AWDIT publish with their verdicts. They are not part of this repository.
//!
//! `QUORATE_AWDIT_HISTORIES` names AWDIT's `histories/tests`, and `QUORATE_PORCUPINE_HISTORIES` names Porcupine's
//! `test_data`. A test whose variable is not set reports a skip.

use std::path::{Path, PathBuf};

use quorate_history::{Level, Note, Parsed, ReadOptions, check};

/// Returns the folder that `variable` names, which must then exist.
fn folder(what: &str, variable: &str) -> Option<PathBuf> {
    let folder = std::env::var_os(variable).filter(|path| !path.is_empty());
    if folder.is_none() {
        quorate_skip::skip_without_data(what, variable);
    }
    folder.map(PathBuf::from)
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
    let Some(folder) = folder("the histories of AWDIT", "QUORATE_AWDIT_HISTORIES") else {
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
    let Some(folder) = folder("the histories of Porcupine", "QUORATE_PORCUPINE_HISTORIES") else {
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
