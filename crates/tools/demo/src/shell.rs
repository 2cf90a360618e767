//! Paths in the commands that are printed for the user to paste.

use std::path::Path;

/// `path` as one word of a shell. Otherwise `rm -r` would delete the wrong directory if the path has a space.
pub(crate) fn word(path: &Path) -> String {
    quoted(&path.to_string_lossy())
}

/// The command that makes `quorate` run this program, which is not on the path after `cargo run`.
pub(crate) fn alias() -> String {
    alias_for(&std::env::current_exe().unwrap_or_else(|_| "quorate".into()))
}

fn alias_for(program: &Path) -> String {
    // The shell parses the value again at each use.
    format!("alias quorate={}", quoted(&word(program)))
}

fn quoted(text: &str) -> String {
    // This fails only for a NUL byte, which no path has.
    shlex::try_quote(text).unwrap_or_default().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn a_shell_reads_unusual_paths_unchanged() {
        let dir = tempfile::TempDir::with_prefix("it's $HOME *").unwrap();
        let program = dir.path().join("echo");
        std::os::unix::fs::symlink("/bin/echo", &program).unwrap();
        let script = format!("{}\nquorate {}", alias_for(&program), word(dir.path()));
        let output = Command::new("sh").args(["-c", &script]).output().unwrap();
        let expected = format!("{}\n", dir.path().display());
        assert_eq!(output.stdout, expected.as_bytes(), "{output:?}");
    }
}
