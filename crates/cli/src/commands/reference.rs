//! `quorate completions` and `quorate manpages`: files that are generated from the definition of the command line.

use std::fs;
use std::path::PathBuf;

use clap::Args;
use clap_complete::Shell;
use quorate_tool_support::{Failure, Outcome, write};

use crate::grammar::grammar;

/// Options of `quorate completions`.
#[derive(Debug, Args)]
#[command(after_help = COMPLETIONS_HELP)]
pub(crate) struct CompletionsArgs {
    /// The shell.
    shell: Shell,
}

const COMPLETIONS_HELP: &str = "\
Examples:
  quorate completions bash > ~/.local/share/bash-completion/completions/quorate
  quorate completions zsh > ~/.zfunc/_quorate
  quorate completions fish > ~/.config/fish/completions/quorate.fish";

impl CompletionsArgs {
    pub(crate) fn run(self) -> Result<Outcome, Failure> {
        // The generator panics if a write fails, so it must not write to a pipe.
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut grammar(), "quorate", &mut script);
        write(&script)?;
        Ok(Outcome::Holds)
    }
}

/// Options of `quorate manpages`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  quorate manpages ~/.local/share/man/man1")]
pub(crate) struct ManpagesArgs {
    /// The directory for quorate.1, quorate-kv.1, quorate-kv-get.1 and so on; created if it is missing.
    dir: PathBuf,
}

impl ManpagesArgs {
    pub(crate) fn run(self) -> Result<Outcome, Failure> {
        fs::create_dir_all(&self.dir)
            .and_then(|()| clap_mangen::generate_to(grammar(), &self.dir))
            .map_err(Failure::local(format!("writing to {}", self.dir.display())))?;
        Ok(Outcome::Holds)
    }
}
