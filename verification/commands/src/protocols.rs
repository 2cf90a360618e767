//! The protocols that a command knows, and the choice among them.

use crate::Failure;
use crate::invocation::{program, quoted};
use clap::ValueEnum;
use quorate_check::Checks;
use quorate_model::Scope;

/// Titles of configurations that an error names, at most.
const TITLES_MAX: usize = 6;

/// All protocols with what is checked of them in a scope.
pub(crate) type Protocols<'a> = &'a dyn Fn(Scope) -> Vec<Checks>;

/// A scope as a command-line value: how much is explored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum ScopeName {
    /// About a minute.
    #[default]
    Quick,
    /// Minutes; tries mutants too.
    Ci,
    /// Hours.
    Deep,
}

impl From<ScopeName> for Scope {
    fn from(name: ScopeName) -> Self {
        match name {
            ScopeName::Quick => Scope::Quick,
            ScopeName::Ci => Scope::Ci,
            ScopeName::Deep => Scope::Deep,
        }
    }
}

impl ScopeName {
    /// The word itself.
    pub(crate) fn text(self) -> &'static str {
        match self {
            ScopeName::Quick => "quick",
            ScopeName::Ci => "ci",
            ScopeName::Deep => "deep",
        }
    }
}

/// The protocol of that name; without one, all but the optional ones.
///
/// # Errors
///
/// If there is none.
pub(crate) fn chosen(all: Vec<Checks>, name: Option<&str>) -> Result<Vec<Checks>, Failure> {
    let known = names(&all);
    let (chosen, _): (Vec<_>, Vec<_>) = all.into_iter().partition(|checks| match name {
        Some(name) => checks.is_called(name),
        None => !checks.is_optional(),
    });
    match name {
        Some(name) if chosen.is_empty() => Err(Failure::Usage(format!(
            "no protocol is called {name:?}; known: {known}"
        ))),
        _ => Ok(chosen),
    }
}

/// The tasks of a protocol that the option `--configuration` selects with `part`.
pub(crate) fn named(checks: Checks, part: &str) -> Checks {
    checks.only(|task| task.part().contains(part))
}

pub(crate) fn names(all: &[Checks]) -> String {
    let names: Vec<&str> = all.iter().map(Checks::name).collect();
    names.join(", ")
}

/// The first few titles of configurations, and the command that lists the others of this protocol and scope.
pub(crate) fn some_titles(titles: &[&str], protocol: Option<&str>, scope: ScopeName) -> String {
    let named = titles.iter().take(TITLES_MAX);
    let named = Vec::from_iter(named.map(|title| format!("{title:?}"))).join(", ");
    let mut command = format!("{} check", program());
    if let Some(protocol) = protocol {
        command += &format!(" {}", quoted(protocol));
    }
    if scope != ScopeName::default() {
        command += &format!(" --scope {}", scope.text());
    }
    match titles.len().saturating_sub(TITLES_MAX) {
        0 => named,
        more => format!("{named} and {more} more: see `{command} --list`"),
    }
}
