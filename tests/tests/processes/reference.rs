//! The generated pages of the manual, against the program.

use std::path::Path;
use std::process::Command;

use quorate_tests::binary;

/// The generator starts a member and a collector, in real time, to read their metrics.
#[test]
fn the_reference_pages_are_up_to_date() {
    if Command::new("python3").arg("--version").output().is_err() {
        quorate_skip::skip("the reference pages", "python3 is not installed");
        return;
    }
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/reference/generate.py");
    let mut generate = Command::new("python3");
    generate.arg(script).arg(binary::quorate()).arg("--check");
    let output = generate.output().unwrap();
    let complaints = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{complaints}");
}
