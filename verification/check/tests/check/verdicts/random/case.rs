//! A random model with the reference's verdicts, and their comparison with the checker's.

use super::graph::{Graph, Network};
use super::machine::{Design, pick};
use super::properties::{Observer, Property};
use crate::verdicts::toy::{self, Model};
use quorate_check::{Checks, Engine, Run, Table, passed};
use quorate_model::{NO_FAILURE, Replay, Stop, Verdict};
use quorate_simulator::Random;
use std::sync::Arc;

const STATES_MAX: usize = 250;

#[derive(Clone, Debug)]
pub(super) struct Case {
    pub(super) seed: u64,
    pub(super) design: Design,
    properties: Vec<(Property, &'static [Verdict])>,
    /// Whether a step fails in the safety search, and in the liveness search.
    failures: [bool; 2],
}

/// Whether an option may end a search early.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effort {
    Full,
    Limited,
}

impl Case {
    /// Draws designs until one is `wanted` and has a suitable size.
    pub(super) fn draw(seed: u64, stream: u64, wanted: fn(&Design) -> bool) -> Case {
        let random = &mut Random::new(seed, stream);
        let states_min = pick(random, &[6, 15, 40]);
        loop {
            let design = Design::draw(random);
            let graph = |network| Graph::of(&design, network, STATES_MAX);
            let safety = wanted(&design).then(|| graph(Network::Safety)).flatten();
            let Some(safety) = safety.filter(|graph| graph.views.len() >= states_min) else {
                continue;
            };
            let Some(liveness) = graph(Network::Liveness) else {
                continue;
            };
            let properties = Property::draw(random, &safety).into_iter();
            let judged = properties.map(|one| (one.clone(), one.allowed(&safety, &liveness)));
            return Case {
                seed,
                properties: judged.collect(),
                failures: [safety.has_failure, liveness.has_failure],
                design,
            };
        }
    }

    pub(super) fn without_liveness(&self) -> Case {
        let mut case = self.clone();
        let is_safety = |(property, _): &(Property, _)| !matches!(property, Property::Live(..));
        case.properties.retain(is_safety);
        case
    }

    pub(super) fn observed_model(&self, observer: &Observer) -> Model {
        let add = |model, (property, _): &(Property, _)| property.add_to(model, observer);
        self.properties.iter().fold(self.design.model(), add)
    }

    pub(super) fn model(&self) -> Model {
        self.observed_model(&(Arc::new(|_, _| ()) as Observer))
    }

    pub(super) fn checks(&self) -> Checks {
        toy::checks().safety(self.model()).liveness(self.model())
    }

    /// Asserts that the reference allows every verdict of the searches, and that no property is missing.
    pub(super) fn compare(&self, runs: &[Run], effort: Effort) {
        let context = || {
            format!(
                "{self:?}\n{}\n{}",
                Table(runs),
                quorate_check::undecided(runs)
            )
        };
        let searches = runs.iter().filter(|run| run.engine != Engine::Simulation);
        let mut compared = Vec::new();
        for run in searches {
            let has_ended_early = match run.stopped {
                None => false,
                Some(Stop::Violation) => true,
                Some(_) => effort == Effort::Limited,
            };
            for finding in &run.findings {
                let (name, verdict) = (finding.property.as_str(), finding.verdict);
                let is_allowed = match self.allowed(run.engine, name) {
                    Some(allowed) => allowed.contains(&verdict),
                    None => verdict != Verdict::Violated,
                };
                let is_open = has_ended_early && verdict == Verdict::Undecided;
                assert!(
                    is_allowed || is_open,
                    "`{name}`: {verdict:?} in {}",
                    context()
                );
                compared.push(name);
            }
            if run.stopped == Some(Stop::Violation) {
                let mut verdicts = run.findings.iter().map(|finding| finding.verdict);
                assert!(
                    verdicts.any(|one| one == Verdict::Violated),
                    "{}",
                    context()
                );
            }
        }
        for (property, allowed) in &self.properties {
            let name = property.name();
            assert!(compared.contains(&name), "no `{name}` in {}", context());
            let may_pass = allowed.iter().any(|one| one.is_as_it_should_be());
            assert!(may_pass || !passed(runs), "{}", context());
        }
    }

    fn allowed(&self, engine: Engine, name: &str) -> Option<&'static [Verdict]> {
        if name == NO_FAILURE && self.failures[usize::from(engine == Engine::Liveness)] {
            return Some(&[Verdict::Violated]);
        }
        let mut properties = self.properties.iter();
        properties.find_map(|(property, allowed)| (property.name() == name).then_some(*allowed))
    }

    /// Asserts that each violation has a file that replays in `checks`.
    pub(super) fn replay(&self, runs: &[Run], checks: impl Fn() -> Checks) {
        let files = toy::counterexamples(runs);
        let findings = runs.iter().flat_map(|run| &run.findings);
        let violations = findings.filter(|finding| finding.verdict == Verdict::Violated);
        assert_eq!(files.len(), violations.count(), "{self:?}");
        for file in &files {
            let Replay::Violated(trace) = toy::replay(checks(), file) else {
                panic!("the replay passes:\n{file}\n{self:?}");
            };
            // A replay also searches around the steps, which would find any violation in so small a model.
            let is_on_path = trace.steps.len() <= file.steps.len();
            let is_safety = trace.cycle.is_none() && !file.configuration.ends_with("(simulated)");
            assert!(!trace.nodes.is_empty(), "{trace}\n{file}\n{self:?}");
            assert!(is_on_path || !is_safety, "{trace}\n{file}\n{self:?}");
        }
    }
}
