//! The generated pages of the manual, against the program.

use std::path::Path;

use quorate_tests::binary;
use quorate_tests::programs;

/// The generator starts a member and a collector, in real time, to read their metrics.
#[test]
fn the_reference_pages_are_up_to_date() {
    // The pages list the metrics that a process has on Linux.
    let what = "the reference pages";
    if !quorate_skip::has_program("python3", what) || !quorate_skip::has_file("/proc/self/fd", what)
    {
        return;
    }
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/reference/generate.py");
    let mut generate = programs::command("python3");
    generate.arg(script).arg(binary::quorate()).arg("--check");
    let output = generate.output().unwrap();
    let complaints = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{complaints}");
}
