//! The version, commit and checkout from which Quorate's programs were built.
//!
//! This crate is internal. Every commit rebuilds it and its dependents, so only the two programs may depend on it.

/// The abbreviated commit, if it is known. Uncommitted changes are not reflected.
pub const COMMIT: Option<&str> = match env!("QUORATE_ORIGIN_COMMIT") {
    commit if commit.is_empty() => None,
    commit => Some(commit),
};

/// The text of `--version`: the release, followed by [`COMMIT`] in parentheses if that is known.
pub const VERSION: &str = match COMMIT {
    Some(_) => concat!(
        env!("CARGO_PKG_VERSION"),
        " (",
        env!("QUORATE_ORIGIN_COMMIT"),
        ")"
    ),
    None => env!("CARGO_PKG_VERSION"),
};

/// This crate's directory on the machine that built the program. It may no longer exist.
pub const DIRECTORY: &str = env!("CARGO_MANIFEST_DIR");
