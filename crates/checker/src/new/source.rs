//! The place from which a generated crate gets Quorate: a git URL or a local clone.

use std::fs;
use std::path::{Path, PathBuf};

use crate::Failure;

/// The project's public git URL, from `[workspace.package]`; empty as long as it has none.
const REPOSITORY: &str = env!("CARGO_PKG_REPOSITORY");

/// The place of the clone in the manual's examples, relative to the user's crate.
const SIBLING: &str = "../quorate";

/// A package that the crate can depend on, under the name `quorate`.
#[derive(Clone, Copy)]
pub(super) struct Package {
    /// The keys of the dependency that come before its source.
    keys: &'static str,
    /// The package's directory in a clone.
    directory: &'static str,
}

/// The checker alone.
pub(super) const LITE: Package = Package {
    keys: "package = \"quorate-lite\", features = [\"cbor\"], ",
    directory: "verification/lite",
};

/// The checker and real nodes.
pub(super) const FULL: Package = Package {
    keys: "features = [\"cbor\"], ",
    directory: "crates/runtime/quorate",
};

impl Package {
    fn is_in(self, clone: &Path) -> bool {
        clone.join(self.directory).join("Cargo.toml").is_file()
    }
}

#[derive(Debug, PartialEq)]
pub(super) enum Source {
    Git(String),
    Clone(PathBuf),
    /// No source is known, as for a packaged program. The crate expects a clone at [`SIBLING`].
    Unknown,
}

impl Source {
    /// Parses the value of `--quorate`.
    pub(super) fn parse(text: &str) -> Result<Self, Failure> {
        if text.contains("://") {
            return Ok(Source::Git(text.to_owned()));
        }
        if FULL.is_in(Path::new(text)) {
            // On Windows a canonical path begins with `\\?\`, which many tools do not accept.
            let clone = match cfg!(windows) {
                true => std::path::absolute(text),
                false => fs::canonicalize(text),
            };
            let clone = clone.map_err(Failure::local(format!("finding {text}")))?;
            return Ok(Source::Clone(clone));
        }
        Err(Failure::Usage(format!(
            "{text} is neither the directory of a clone of Quorate nor a git URL. A URL begins with https://, ssh:// or file://"
        )))
    }

    /// The source without `--quorate`.
    pub(super) fn find() -> Self {
        let current = std::env::current_dir().unwrap_or_default();
        Source::choose(&current, REPOSITORY, Path::new(quorate_origin::DIRECTORY))
    }

    /// Prefers the clone around `current`, then the public `repository`, then the clone around `built`.
    fn choose(current: &Path, repository: &str, built: &Path) -> Self {
        let around = |directory: &Path| {
            let clone = directory.ancestors().find(|parent| FULL.is_in(parent))?;
            Some(Source::Clone(clone.to_owned()))
        };
        around(current)
            .or_else(|| (!repository.is_empty()).then(|| Source::Git(repository.to_owned())))
            .or_else(|| around(built))
            .unwrap_or(Source::Unknown)
    }

    /// The line of a manifest that depends on `package`.
    pub(super) fn dependency(&self, package: Package) -> Result<String, Failure> {
        let Package { keys, directory } = package;
        let path = match self {
            Source::Git(url) => {
                return Ok(format!("quorate = {{ {keys}git = {} }}", toml_string(url)));
            }
            Source::Clone(clone) if package.is_in(clone) => clone.join(directory),
            Source::Clone(clone) => {
                return Err(Failure::Usage(format!(
                    "the clone in {} has no {directory}: update it, or add --nodes",
                    clone.display()
                )));
            }
            Source::Unknown => Path::new(SIBLING).join(directory),
        };
        let Some(path) = path.to_str().map(toml_string) else {
            return Err(Failure::Usage(format!(
                "Cargo.toml cannot name {}, because that path is not valid UTF-8",
                path.display()
            )));
        };
        Ok(format!("quorate = {{ {keys}path = {path} }}"))
    }

    /// Explains what the crate needs in order to build, and to build on other machines. Empty for a URL.
    pub(super) fn advice(&self, Package { keys, .. }: Package) -> String {
        let place = match self {
            Source::Git(_) => return String::new(),
            // `cargo install --git` builds in Cargo's cache, and marks its checkouts with this file.
            Source::Clone(clone) if clone.join(".cargo-ok").exists() => format!(
                "The crate depends on Cargo's cached copy of Quorate in {}, which Cargo may delete.",
                clone.display()
            ),
            Source::Clone(clone) => format!(
                "The crate depends on the clone of Quorate in {}.",
                clone.display()
            ),
            Source::Unknown => format!(
                "No clone of Quorate was found. Before you build the crate, clone Quorate beside it, as {SIBLING}."
            ),
        };
        format!(
            "
{place}
To build on other machines, such as those of GitHub Actions, name a git URL in Cargo.toml, as `new --quorate URL` does:

  quorate = {{ {keys}git = \"URL\" }}
"
        )
    }
}

/// Quotes `text` for TOML. `{:?}` would write combining marks as `\u{301}`, which TOML does not accept.
fn toml_string(text: &str) -> String {
    let escape = |c: char| match c {
        '"' | '\\' => format!("\\{c}"),
        c if c.is_control() => format!("\\u{:04X}", u32::from(c)),
        c => c.to_string(),
    };
    format!("\"{}\"", String::from_iter(text.chars().map(escape)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clone() -> tempfile::TempDir {
        let clone = tempfile::tempdir().unwrap();
        let package = clone.path().join(FULL.directory);
        fs::create_dir_all(&package).unwrap();
        fs::write(package.join("Cargo.toml"), "").unwrap();
        clone
    }

    #[test]
    fn the_nearest_known_source_is_chosen() {
        let (current, built, empty) = (clone(), clone(), tempfile::tempdir().unwrap());
        let (current, built, empty) = (current.path(), built.path(), empty.path());
        let url = "https://example.org/quorate";
        let inside = current.join("crates");
        assert_eq!(
            Source::choose(&inside, url, built),
            Source::Clone(current.into())
        );
        assert_eq!(Source::choose(empty, url, built), Source::Git(url.into()));
        assert_eq!(
            Source::choose(empty, "", built),
            Source::Clone(built.into())
        );
        assert_eq!(Source::choose(empty, "", empty), Source::Unknown);
    }

    #[test]
    fn strings_have_only_the_escapes_of_toml() {
        assert_eq!(toml_string("cafe\u{301}"), "\"cafe\u{301}\"");
        assert_eq!(toml_string("a\"b\\c\n"), r#""a\"b\\c\u000A""#);
    }

    #[test]
    fn without_a_source_the_crate_expects_a_clone_beside_it() {
        let line = Source::Unknown.dependency(FULL).unwrap();
        assert_eq!(
            line,
            r#"quorate = { features = ["cbor"], path = "../quorate/crates/runtime/quorate" }"#
        );
        assert!(
            Source::Unknown
                .advice(FULL)
                .contains("clone Quorate beside it")
        );
    }
}
