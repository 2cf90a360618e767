//! Ordered links, and the models of stateright, in every engine.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

mod converted;
mod ordered;
mod plain;

use quorate_check::{Checks, Engine, Evidence, Finding, Run, Settings};
use quorate_model::{Counterexample, Trace};

fn run(checks: Checks) -> Vec<Run> {
    let settings = Settings {
        threads: 1,
        runs: 20,
        ..Settings::default()
    };
    checks.run(&settings).unwrap()
}

/// The first result of `engine` for the property.
fn finding<'a>(runs: &'a [Run], engine: Engine, property: &str) -> &'a Finding {
    let mut runs = runs.iter().filter(|run| run.engine == engine);
    runs.find_map(|run| run.finding(property)).unwrap()
}

fn trace(finding: &Finding) -> &Trace {
    match &finding.evidence {
        Some(Evidence::Trace(trace)) => trace,
        other => panic!("`{}` has no trace, but {other:?}", finding.property),
    }
}

/// The counterexample as it is read back from its file.
fn counterexample(configuration: &str, finding: &Finding) -> Counterexample {
    let written = Counterexample::new(configuration, &finding.property, trace(finding));
    written.to_string().parse().unwrap()
}
