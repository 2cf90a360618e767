//! `cargo xtask simulate`: builds the programs and runs `quorate-search`, which gets all arguments.

use std::path::Path;
use std::process::{Command, ExitCode};

/// The search and the programs that it runs. One build has them all, so they share the features of their dependencies.
const PACKAGES: [&str; 3] = ["quorate-search", "quorate-cli", "quorate-etcd"];

/// Returns the exit status of the search.
pub(crate) fn run(root: &Path, arguments: &[String]) -> Result<ExitCode, String> {
    let mut cargo = Command::new("cargo");
    cargo
        .args(["build", "--bins", "--manifest-path"])
        .arg(root.join("Cargo.toml"));
    cargo.args(PACKAGES.iter().flat_map(|package| ["--package", package]));
    // Some seeds configure an archive.
    cargo.args(["--features", "quorate-cli/parquet"]);
    let built = cargo.status().map_err(|error| format!("cargo: {error}"))?;
    if !built.success() {
        return Err("the programs cannot be built".to_owned());
    }
    // Cargo has built this program in the same profile and target directory.
    let own = std::env::current_exe().map_err(|error| error.to_string())?;
    let search = own.with_file_name("quorate-search");
    let status = Command::new(&search).args(arguments).status();
    let status = status.map_err(|error| format!("{}: {error}", search.display()))?;
    Ok(status
        .code()
        .map_or(ExitCode::FAILURE, |code| ExitCode::from(code as u8)))
}
