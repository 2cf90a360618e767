//! `quorate completions` and `quorate manpages`: files that are generated from the definition of the command line.

use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::{Args, CommandFactory};
use clap_complete::Shell;
use quorate_tool_support::{Failure, Outcome, write};

use crate::grammar::{Cli, grammar};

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
        let writing = format!("writing to {}", self.dir.display());
        write_pages(&self.dir).map_err(Failure::local(writing))?;
        Ok(Outcome::Holds)
    }
}

fn write_pages(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    // `grammar()` already has a `help` subcommand at every level, and each would get a page.
    let definition = Cli::command();
    clap_mangen::generate_to(definition.clone(), dir)?;
    let page = |name: &str| dir.join(format!("quorate-{name}.1"));
    for command in definition.get_subcommands() {
        for alias in command.get_visible_aliases() {
            fs::copy(page(command.get_name()), page(alias))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn commands_and_aliases_have_pages_and_help_has_none() {
        let dir = tempfile::tempdir().unwrap();
        super::write_pages(dir.path()).unwrap();
        let exists = |name: &str| dir.path().join(name).exists();
        assert!(exists("quorate.1") && exists("quorate-kv-get.1") && exists("quorate-feed.1"));
        assert!(!exists("quorate-kv-help.1"));
    }
}
