//! `cargo xtask mutants --link`: finds the mutants that the proved rules detect without any other check.
//!
//! Many mutants break liveness, reads or another part that the rules do not describe. So a mutant may survive, unless its
//! header has the flag `link`. The manual's lists show that flag, so it must not be missing either.

use crate::mutants::{Mutant, Scratch};
use std::collections::BTreeMap;
use std::process::Command;

/// The protocols that have rules, as in the crate `quorate-link`.
pub(crate) const PROTOCOLS: [&str; 5] = ["commit", "multi-paxos", "paxos", "raft", "zab"];

/// The simulated runs for each mutant: as many as `check --scope ci` makes.
const RUNS: &str = "100";

/// Tries those of the mutants whose protocols have rules, and prints the results. Returns whether each is as its header states.
pub(crate) fn run(scratch: &Scratch, mut mutants: Vec<Mutant>) -> Result<bool, String> {
    mutants.retain(|mutant| PROTOCOLS.contains(&mutant.protocol.as_str()));
    if mutants.is_empty() {
        return Err(format!(
            "only these protocols have rules: {}",
            PROTOCOLS.join(", ")
        ));
    }
    let mut counts = BTreeMap::new();
    for mutant in &mutants {
        // A step that is refused in the original code would count for every mutant.
        if !counts.contains_key(&mutant.protocol)
            && let Some(refused) = look(scratch, &mutant.protocol)?
        {
            return Err(format!(
                "{} fails without a mutant: {refused}",
                mutant.protocol
            ));
        }
        counts.insert(&mutant.protocol, (0, 0));
    }
    println!("| protocol | bug | refused step |\n|---|---|---|");
    let mut are_all_expected = true;
    for mutant in &mutants {
        let looked = scratch.with(mutant, || look(scratch, &mutant.protocol))?;
        if let (Ok(refused), Some((found, tried))) = (&looked, counts.get_mut(&mutant.protocol)) {
            (*found, *tried) = (*found + usize::from(refused.is_some()), *tried + 1);
        }
        let is_expected = looked
            .as_ref()
            .is_ok_and(|refused| refused.is_some() == mutant.breaks_link);
        are_all_expected &= is_expected;
        let result = looked.unwrap_or_else(|why| Some(format!("**NOT TRIED**: {why}")));
        let result = result.as_deref().unwrap_or("none");
        let mark = if is_expected {
            ""
        } else {
            "**NOT AS EXPECTED** "
        };
        println!(
            "| {} | {} | {mark}{result} |",
            mutant.protocol, mutant.title
        );
    }
    println!();
    for (protocol, (found, tried)) in counts {
        println!("{protocol}: the rules alone detect {found} of {tried}");
    }
    Ok(are_all_expected)
}

/// Builds and runs the program that looks for a refused step.
fn look(scratch: &Scratch, protocol: &str) -> Result<Option<String>, String> {
    let ran = Command::new("cargo")
        .args(["run", "--profile", "hunt-link", "--locked", "--quiet"])
        .args(["--package", "quorate-link", "--features", "hunt"])
        .args(["--", protocol, RUNS])
        .env("CARGO_TARGET_DIR", &scratch.build)
        .env("CARGO_INCREMENTAL", "1")
        .current_dir(&scratch.tree)
        .output()
        .map_err(|error| format!("cargo: {error}"))?;
    if !ran.status.success() {
        let why = String::from_utf8_lossy(&ran.stderr);
        let first = why.lines().find(|line| line.starts_with("error"));
        return Err(first.map_or_else(|| ran.status.to_string(), str::to_owned));
    }
    let refused = String::from_utf8_lossy(&ran.stdout).trim().to_owned();
    Ok(Some(refused).filter(|refused| !refused.is_empty()))
}
