//! Makes stateright's examples available to `include!`, from the source that Cargo has downloaded.
//!
//! The examples are programs. Their actors and models are used unchanged; only their module comments, tests and `main`
//! functions are removed.

#![allow(
    clippy::print_stdout,
    reason = "Cargo reads the output of a build script"
)]

use std::env;
use std::fs;
use std::path::{Path, PathBuf};

const EXAMPLES: [&str; 4] = [
    "paxos",
    "linearizable-register",
    "single-copy-register",
    "lww-register",
];

const LOCK_FILE: &str = "../../../../Cargo.lock";

fn main() {
    println!("cargo::rerun-if-changed={LOCK_FILE}");
    let source = stateright_source();
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR"));
    for name in EXAMPLES {
        let file = format!("{name}.rs");
        let text = fs::read_to_string(source.join("examples").join(&file));
        let text = text.expect("stateright's package has the example");
        let is_end = |line: &str| line == "#[cfg(test)]" || line.contains("fn main(");
        let code = text.lines().take_while(|line| !is_end(line));
        let code: Vec<&str> = code.filter(|line| !line.starts_with("//!")).collect();
        fs::write(out.join(file), code.join("\n")).expect("OUT_DIR is writable");
    }
}

/// The directory in Cargo's registry cache, or of `cargo vendor`, with the locked version of stateright.
fn stateright_source() -> PathBuf {
    let lock = fs::read_to_string(LOCK_FILE).expect("the workspace has a lock file");
    let (_, rest) = (lock.split_once("name = \"stateright\"\nversion = \""))
        .expect("the workspace depends on stateright");
    let package = format!("stateright-{}", rest.split('"').next().unwrap_or_default());
    let home = env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = home.or_else(|| Some(env::home_dir()?.join(".cargo")));
    let sources = Path::join(&home.expect("Cargo has a home directory"), "registry/src");
    let registries = fs::read_dir(&sources).into_iter().flatten().flatten();
    let cached = registries.map(|registry| registry.path().join(&package));
    let vendor = Path::new(LOCK_FILE).with_file_name("vendor");
    let mut candidates = cached.chain([vendor.join(&package), vendor.join("stateright")]);
    let found = candidates.find(|candidate| candidate.is_dir());
    found.unwrap_or_else(|| {
        panic!(
            "{package} is neither in {} nor in vendor/: run `cargo fetch`",
            sources.display()
        )
    })
}
