//! Commands that behave alike in every user's shell, and on every Unix.

use std::env;
use std::ffi::OsStr;
use std::process::Command;

/// The prefixes of variables that configure the programs under test.
const SETTINGS: [&str; 3] = ["QUORATE_", "ETCD_", "OTEL_"];

/// The prefixes of variables that configure the tests, some of which run as further processes.
const TEST_SETTINGS: [&str; 2] = ["QUORATE_TEST_", "QUORATE_BIN"];

/// Replaces [`Command::new`] in tests. The program does not inherit settings such as `QUORATE_ENDPOINTS`, with which it could
/// even change the user's own cluster.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in env::vars_os() {
        let has_prefix = |prefix: &&str| name.as_encoded_bytes().starts_with(prefix.as_bytes());
        if SETTINGS.iter().any(has_prefix) && !TEST_SETTINGS.iter().any(has_prefix) {
            command.env_remove(name);
        }
    }
    command
}

/// The words of a command that sets the limits on open files, and then becomes the program that follows them.
pub fn with_open_files<'a>(soft: &'a str, hard: &'a str) -> [&'a str; 6] {
    let script = r#"ulimit -Sn "$1" && ulimit -Hn "$2" && shift 2 && exec "$@""#;
    ["sh", "-c", script, "sh", soft, hard]
}

/// An `env` that resets ignored signals, such as SIGINT in a background job. Only GNU's can; any other passes them on.
pub fn with_default_signals() -> Command {
    let option = "--default-signal";
    let probe = command("env").args([option, "true"]).output();
    let mut env = command("env");
    env.args(probe.is_ok_and(|it| it.status.success()).then_some(option));
    env
}
