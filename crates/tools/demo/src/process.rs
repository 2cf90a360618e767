//! A member as a child process of this program.

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use quorate_tool_support::Failure;

/// The number of lines of a member's log that explain a failure.
const LINES_SHOWN: usize = 5;

/// A process that is killed when it is dropped.
pub(crate) struct Process(pub(crate) Child);

impl Process {
    /// Runs `quorate node`, and appends its standard error to `log`.
    pub(crate) fn start(id: u32, config: &Path, log: &Path) -> Result<Self, Failure> {
        Process::run("node", id, config, log, &[])
    }

    /// Runs `quorate COMMAND --config CONFIG` with further `variables`, and appends its standard error to `log`.
    pub(crate) fn run(
        command: &str,
        id: u32,
        config: &Path,
        log: &Path,
        variables: &[(&str, String)],
    ) -> Result<Self, Failure> {
        let started = std::env::current_exe().and_then(|program| {
            Command::new(program)
                .args([command, "--config"])
                .arg(config)
                .envs(variables.iter().map(|(name, value)| (name, value)))
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(File::options().create(true).append(true).open(log)?)
                // In a process group of its own, the member does not get Ctrl-C. The parent stops it.
                .process_group(0)
                .spawn()
        });
        let failed = Failure::local(format!("starting member {id}"));
        started.map(Process).map_err(failed)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // These fail only if the process has already ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The end of a member's log, with a line break before each line.
pub(crate) fn last_lines(id: u32, log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    let last = lines[lines.len().saturating_sub(LINES_SHOWN)..].iter();
    last.map(|line| format!("\n  member {id}: {line}"))
        .collect()
}
