//! Files as DuckDB reads them, which has nothing of ours: `ask_duckdb.py` asks.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use opentelemetry_proto::tonic::trace::v1::Span;

use crate::archive::support::{
    Place, full_span, hasty, later, offer, sealed, trace, until_archived,
};

#[tokio::test(flavor = "multi_thread")]
async fn duckdb_reads_counts_maps_lists_and_times() {
    let Some(python) = python("duckdb") else {
        return;
    };
    let place = Place::new();
    let archive = place.open(hasty());
    let traces: Vec<_> = (1..=500).map(trace).collect();
    offer(&archive, &traces);
    let full = Span {
        trace_id: vec![1; 16],
        ..full_span()
    };
    offer(&archive, &[later(sealed(vec![full]), 1)]);
    until_archived(&archive).await;

    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/export/archive/ask_duckdb.py");
    let asked = Command::new(python)
        .arg(script)
        .arg(place.files())
        .output()
        .unwrap();
    let (out, err) = (
        String::from_utf8_lossy(&asked.stdout),
        String::from_utf8_lossy(&asked.stderr),
    );
    assert!(asked.status.success(), "{out}{err}");
}

/// The Python of a virtual environment that has the package, and `pytz` for DuckDB; `None` if that cannot be installed.
pub(crate) fn python(package: &str) -> Option<PathBuf> {
    // Tests share the environment, which the first one creates.
    static INSTALLING: Mutex<()> = Mutex::new(());
    let _installing = INSTALLING.lock().unwrap();
    let environment = Path::new(env!("CARGO_TARGET_TMPDIR")).join(package);
    let python = environment.join("bin/python");
    let import = format!("import {package}, pytz");
    let imported = Command::new(&python).args(["-c", &import]).output();
    if imported.is_ok_and(|run| run.status.success()) {
        return Some(python);
    }
    let succeeds = |command: &mut Command| command.status().is_ok_and(|it| it.success());
    let install = ["-m", "pip", "install", "--quiet", package, "pytz"];
    let is_installed = succeeds(
        Command::new("python3")
            .args(["-m", "venv"])
            .arg(environment),
    ) && succeeds(Command::new(&python).args(install));
    if !is_installed {
        let what = format!("reading the archive with {package}");
        quorate_skip::skip(
            &what,
            "its installation needs python3 with pip, and the network",
        );
    }
    is_installed.then_some(python)
}
