//! Passes the commit to the library: `QUORATE_COMMIT` if that is set, otherwise the checkout's `HEAD`, otherwise nothing.

#[path = "build/git.rs"]
mod git;

use std::env;
use std::path::Path;

fn main() {
    println!("cargo::rerun-if-env-changed=QUORATE_COMMIT");
    let commit = env::var("QUORATE_COMMIT").ok().or_else(|| {
        let root = Path::new(&env::var_os("CARGO_MANIFEST_DIR")?).join("../../..");
        for file in git::watched_files(&root) {
            println!("cargo::rerun-if-changed={}", file.display());
        }
        git::commit(&root)
    });
    let commit = commit.unwrap_or_default();
    assert!(
        commit.chars().all(|digit| digit.is_ascii_hexdigit()),
        "QUORATE_COMMIT must be a commit's hash or empty, but is {commit:?}"
    );
    println!("cargo::rustc-env=QUORATE_ORIGIN_COMMIT={commit}");
}
