//! `check --replay`: one counterexample instead of a search.

use crate::output::stdout;
use crate::{Failure, Outcome};
use quorate_check::{Checks, describe_replay, replay_within};
use quorate_model::Counterexample;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

/// Takes the steps of the counterexample in `file` again, in the configuration that it is of.
pub(super) fn replay(
    file: &Path,
    all: Vec<Checks>,
    timeout: Option<Duration>,
) -> Result<Outcome, Failure> {
    let shown = file.display();
    let text =
        quorate_process::text::read(file).map_err(Failure::local(format!("reading {shown}")))?;
    let refused = |why: &dyn std::fmt::Display| Failure::Usage(format!("{shown}: {why}"));
    let counterexample: Counterexample = text.parse().map_err(|why| refused(&why))?;
    let name = &counterexample.configuration;
    // Several protocols may have a configuration of that name: the counterexample is of the one that it fits.
    let (mut replays, mut mismatches) = (Vec::new(), Vec::new());
    for checks in all {
        let protocol = checks.name().to_owned();
        match replay_within(checks, &counterexample, timeout) {
            Some(Ok(replayed)) => replays.push(replayed),
            Some(Err(why)) => mismatches.push(format!("{protocol}: {why}")),
            None => {}
        }
    }
    let replayed = match &replays[..] {
        [replayed] => replayed,
        [] if mismatches.is_empty() => {
            return Err(refused(&format!(
                "no configuration in this scope is called {name:?}"
            )));
        }
        [] => return Err(refused(&mismatches.join("; "))),
        _ => {
            return Err(refused(&format!(
                "several protocols have a configuration {name:?}; name one: check PROTOCOL --replay FILE"
            )));
        }
    };
    let result = describe_replay(&counterexample, replayed);
    let told = writeln!(stdout(), "{}: {result}", counterexample.violates);
    told.map_err(Failure::local("printing the result"))?;
    Ok(match replayed.passed() {
        true => Outcome::Holds,
        false => Outcome::Refuted,
    })
}
