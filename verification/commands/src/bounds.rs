//! The option `--bound`, which `check` and `explore` share.

use crate::Failure;
use crate::invocation::quoted;
use clap::Args;
use quorate_check::{Checks, Run, change_bound, has_bound};

/// Bounds that replace those of the selected configurations.
#[derive(Debug, Args)]
pub(crate) struct BoundArgs {
    /// Change a bound of every selected configuration that has it, as in crashes=2, in-flight=3 or crashes+=1.
    /// `check --list` shows the names; write hyphens for spaces. May be repeated.
    #[arg(long = "bound", value_name = "NAME=LIMIT", value_delimiter = ',', value_parser = assignment)]
    bounds: Vec<Assignment>,
}

#[derive(Clone, Debug)]
struct Assignment {
    name: String,
    /// Whether the number is added to the limit of each configuration.
    adds: bool,
    number: u64,
}

fn assignment(text: &str) -> Result<Assignment, String> {
    let parts = text.rsplit_once('=').and_then(|(name, number)| {
        Some(Assignment {
            name: name.trim_end_matches('+').to_owned(),
            adds: name.ends_with('+'),
            number: number.parse().ok()?,
        })
    });
    parts.ok_or_else(|| "expected a name and a whole number, such as crashes=2".to_owned())
}

impl BoundArgs {
    /// The options that have changed `run`, each after a space. A command for its protocol alone may not know the others.
    pub(crate) fn options_of(&self, run: &Run) -> String {
        let bounds = self.bounds.iter().filter(|one| has_bound(run, &one.name));
        let bounds = bounds.map(|Assignment { name, adds, number }| {
            let operator = if *adds { "+=" } else { "=" };
            quoted(&format!("{name}{operator}{number}"))
        });
        bounds.map(|bound| format!(" --bound {bound}")).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bounds.is_empty()
    }

    pub(crate) fn adds(&self) -> bool {
        self.bounds.iter().any(|one| one.adds)
    }

    pub(crate) fn apply(&self, all: &mut [Checks]) -> Result<(), Failure> {
        let mut bounds = self.bounds.iter();
        let applied = bounds.try_for_each(|Assignment { name, adds, number }| {
            change_bound(all, name, &|limit| match adds {
                true => limit.saturating_add(*number),
                false => *number,
            })
        });
        applied.map_err(|error| Failure::Usage(error.to_string()))
    }
}
