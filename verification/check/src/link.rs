//! The link between a machine and its proved [rules](quorate_proof::Rules).
//!
//! `prove` proves rules, whatever the machine does. A [`Mapping`] translates the machine's records, messages and outputs
//! into steps of the rules, and [`Checks::link`] tests in a search and in the simulator
//!
//! - that the guards of each step are true ([`FOLLOWS_RULES`]),
//! - that the axioms are true for the real nodes, quorums and values ([`AXIOMS_HOLD`]), and
//! - that the machine takes every action, so that the mapping cannot pass by doing nothing.
//!
//! This is testing within the bounds of a model: it does not prove the machine. The manual has a tutorial,
//! `docs/checker/proving.md`.
//!
//! The search and the simulation are named `MODEL, linked to the rules`. The name ends in `(set 2)` for the second set of rules,
//! and in `link 2` if another link has it already.
//!
//! # Sorts and fixed symbols
//!
//! | declared by | meaning | method of [`Mapping`] that defines or changes it |
//! |---|---|---|
//! | `nodes` | all nodes of the model | `values` |
//! | `quorums`, `quorum_kind` | the majorities | `quorums` |
//! | `total_order` | the order of the [values](Value) | `fixed` |
//! | `logs` | lists of entries; the lowest term is 0 | `constant("zero", ..)` if terms are not numbers |
//! | `sort` | the values that steps have mentioned so far; for a log, also its prefixes | `values` |
//! | `constant`, `function`, `fixed` | none | the method of the same name |
//!
//! A symbol without a meaning breaks the link in its first state, and the reason names the method that is missing.
//!
//! # Registers
//!
//! This mapping follows a node whose disk has a term and a log. The rules have a register for each, whose old value the link
//! finds:
//!
//! ```text
//! Mapping::<Replica>::new()
//!     .on_sync(|link, node, before, disk| {
//!         if disk.term != before.term {
//!             link.take("advance", (node, Any, disk.term));
//!         }
//!         if disk.log != before.log {
//!             link.take("store", (node, Any, &disk.log));
//!         }
//!     })
//!     .on_output(|link, node, applied| link.take("commit", (node, &applied.log, Any)))
//! ```
//!
//! # Limits
//!
//! - The state of the rules is part of each state of the search, so a linked search is larger than the model's own. It has no
//!   symmetry reduction, and the engine `actors` leaves it out.
//! - A quantifier ranges over the values that its sort has so far. If a guard speaks of values that no step mentions, as in
//!   "there is no term between these two", list them with [`Mapping::values`].
//! - An axiom is evaluated on about 65 000 combinations of values at the start, and on about 4 000 as a run gains values. Beyond
//!   that, the values are a sample. It is evaluated only in runs in which each of its sorts has a value, and the link fails if
//!   no action can give a sort one.
//! - Quorums are found among at most 12 nodes. For more nodes, list them with [`Mapping::values`].

mod feed;
mod follower;
mod mapping;

pub(crate) use feed::{Feed, Notify};
pub use mapping::{Any, Argument, Arguments, Link, Mapping};
pub use quorate_proof::concrete::Value;

use self::follower::Follower;
use crate::pace::Pace;
use crate::simulation::SimulationTask;
use crate::{Checks, Evidence, Finding, Run};
use quorate_model::monitor::Monitored;
use quorate_model::{Declared, Protocol, Verdict};
use quorate_proof::Rules;
use quorate_simulator::{Campaign, Simulated};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The name of the property that the rules allow every step that a mapping takes.
pub const FOLLOWS_RULES: &str = "every step follows the proved rules";
/// The name of the property that the axioms of the rules are true for the values of every run.
pub const AXIOMS_HOLD: &str = "the axioms hold for the real values";
/// The beginning of the name of the property that an action is taken.
const TAKES_ACTION: &str = "the machine takes the action";
/// The name of the property that keeps a simulation from passing without any step.
const TAKES_A_STEP: &str = "the machine takes a step of the rules";

/// The part of a simulation that tests a link.
pub(crate) struct SimulatedLink {
    /// The number of runs, from that of other simulations.
    pub(crate) runs: fn(u64) -> u64,
    /// The results beside [`FOLLOWS_RULES`].
    pub(crate) findings: Findings,
}

type Findings = Box<dyn Fn(&Campaign) -> Vec<Finding>>;

/// Rules, and what is known about their links.
#[derive(Clone)]
pub(crate) struct LinkedRules {
    pub(crate) make: fn() -> Rules,
    pub(crate) has_link: bool,
    /// The positions of the actions that some search must take. Simulations read this when they run, because a search
    /// may be added after them.
    searched: Arc<Mutex<BTreeSet<usize>>>,
}

impl LinkedRules {
    pub(crate) fn new(make: fn() -> Rules) -> Self {
        LinkedRules {
            make,
            has_link: false,
            searched: Arc::default(),
        }
    }

    fn searched(&self) -> MutexGuard<'_, BTreeSet<usize>> {
        self.searched.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The position of each action that is `wanted`, with the name of the property that it is taken.
    fn goals(&self, wanted: impl Fn(&str) -> bool) -> Vec<(usize, &'static str)> {
        let rules = (self.make)();
        let actions = rules.actions().enumerate().filter(|one| wanted(one.1));
        // The names of properties are static, and a program has only a few links.
        let name = |action| &*format!("{TAKES_ACTION} `{action}`").leak();
        actions.map(|(at, action)| (at, name(action))).collect()
    }
}

impl Checks {
    /// Links the latest [rules](Checks::rules) to the machine of the model that `make` returns. This adds a search and a
    /// simulation with the model's nodes, clients and bounds, which check the [link](crate::link) in place of the
    /// model's properties. Those are undecided unless another task checks them.
    ///
    /// The search must take every action, except those that the model [omits](quorate_model::Scenario::omit) as
    /// `"action NAME"`. If all searches omit an action, the simulations must take it.
    ///
    /// # Panics
    ///
    /// If there are no rules yet.
    pub fn link<P: Protocol>(
        mut self,
        make: impl Fn() -> P + Send + Sync + 'static,
        mapping: Mapping<P::Machine>,
    ) -> Self {
        let (model, rules) = (make(), self.link_latest_rules());
        let omitted = model.omitted();
        let omitted = omitted
            .iter()
            .filter_map(|step| step.strip_prefix("action "));
        let omitted = BTreeSet::from_iter(omitted);
        let goals = rules.goals(|action| !omitted.contains(action));
        rules.searched().extend(goals.iter().map(|(at, _)| at));
        let follower = Follower::new(rules.make, model.nodes(), mapping.clone(), goals);
        let name = self.link_title(model.name());
        let search = Monitored::new(name.clone(), model, Arc::new(follower));
        self.safety(search).simulate_link(name, make, mapping)
    }

    /// [`Checks::link`] without the search, for a model with more nodes or longer scripts than a search can finish.
    ///
    /// # Panics
    ///
    /// If there are no rules yet.
    pub fn link_simulation<P: Protocol>(
        self,
        make: impl Fn() -> P + Send + Sync + 'static,
        mapping: Mapping<P::Machine>,
    ) -> Self {
        let name = self.link_title(make().name());
        self.simulate_link(name, make, mapping)
    }

    fn simulate_link<P: Protocol>(
        mut self,
        name: String,
        make: impl Fn() -> P + Send + Sync + 'static,
        mapping: Mapping<P::Machine>,
    ) -> Self {
        let (model, rules) = (make(), self.link_latest_rules());
        self.assignments
            .declare(model.name(), Declared::of(&model), None);
        let goals = rules.goals(|_| true);
        let follower = Arc::new(Follower::new(
            rules.make,
            model.nodes(),
            mapping,
            goals.clone(),
        ));
        let pace = Pace::default();
        let task = SimulationTask::new(name.clone(), move |random| {
            let monitored = || Monitored::new(name.clone(), make(), Arc::clone(&follower));
            pace.run(monitored, random)
        });
        self.task(task.of_link(SimulatedLink {
            runs: |runs| runs,
            findings: Box::new(move |campaign| {
                findings(campaign, &goals, &rules.searched(), &|at| goals[at].1)
            }),
        }))
    }

    /// Links the latest rules by a simulation that evaluates them itself, and counts the steps of each action under the
    /// action's name. `runs` returns its number of runs from that of other simulations.
    #[doc(hidden)]
    pub fn link_runs(mut self, simulation: &'static Simulated, runs: fn(u64) -> u64) -> Self {
        let rules = self.link_latest_rules();
        let findings = Box::new(move |campaign: &Campaign| {
            let actions = Vec::from_iter((rules.make)().actions());
            let goals = rules.goals(|_| true);
            findings(campaign, &goals, &rules.searched(), &|at| actions[at])
        });
        self.task(SimulationTask::named(simulation).of_link(SimulatedLink { runs, findings }))
    }

    /// A name that no other task has, because the explorer and the files of counterexamples know a link only by its name.
    fn link_title(&self, model: &str) -> String {
        let plain = match self.rules.len() {
            0 | 1 => format!("{model}, linked to the rules"),
            set => format!("{model}, linked to the rules (set {set})"),
        };
        let (mut title, mut number) = (plain.clone(), 1);
        while self.tasks().iter().any(|task| task.part() == title) {
            number += 1;
            title = format!("{plain}, link {number}");
        }
        title
    }

    fn link_latest_rules(&mut self) -> LinkedRules {
        let rules = self.rules.last_mut();
        let rules = rules.expect("a link needs rules: call `Checks::rules` before it");
        rules.has_link = true;
        rules.clone()
    }

    /// Each set of [rules](Checks::rules) with its name, and with a line of text if it has no link.
    #[doc(hidden)]
    pub fn rule_sets(&self) -> impl Iterator<Item = (String, fn() -> Rules, String)> {
        self.rules.iter().zip(1..).map(|(rules, number)| {
            let name = match self.rules.len() {
                1 => self.name().to_owned(),
                all => format!("{} (set {number} of {all})", self.name()),
            };
            let note = match rules.has_link {
                true => String::new(),
                false => format!(
                    "note: the rules of {name} have no link to a machine, so their proof says nothing about the code; add one with `Checks::link`\n"
                ),
            };
            (name, rules.make, note)
        })
    }

    /// A line of text for each set of rules that has no link.
    #[doc(hidden)]
    pub fn unlinked_notes(&self) -> String {
        self.rule_sets().map(|(_, _, note)| note).collect()
    }
}

/// Adds the possible causes to each action that a search has not found.
pub(crate) fn explain_missing_actions(run: &mut Run) {
    let advice = "does the mapping take this action, and can the clients cause it within the bounds? \
                  `Scenario::omit(\"action NAME\")` leaves it to another model or to the simulation\n";
    for finding in &mut run.findings {
        if finding.verdict == Verdict::NotFound && finding.property.starts_with(TAKES_ACTION) {
            finding
                .evidence
                .get_or_insert_with(|| Evidence::Text(advice.to_owned()));
        }
    }
}

/// The results of a simulation in which no run has failed: the axioms, and the actions that no search has to take.
/// `counter` returns the name under which the runs count the action at a position.
fn findings(
    campaign: &Campaign,
    goals: &[(usize, &str)],
    searched: &BTreeSet<usize>,
    counter: &dyn Fn(usize) -> &'static str,
) -> Vec<Finding> {
    if campaign.runs == 0 || !campaign.failures.is_empty() {
        return Vec::new();
    }
    let is_taken = |at| campaign.coverage.get(counter(at)).is_some_and(|n| *n > 0);
    let finding = |property: &str, verdict| Finding {
        property: property.to_owned(),
        verdict,
        length: None,
        evidence: (verdict == Verdict::NotFound).then(|| {
            let text =
                "no run has such a step; does the mapping take it, and do the clients cause it?\n";
            Evidence::Text(text.to_owned())
        }),
    };
    let goal = |name, is_taken| match is_taken {
        true => finding(name, Verdict::Found),
        false => finding(name, Verdict::NotFound),
    };
    let mut findings = vec![finding(AXIOMS_HOLD, Verdict::Holds)];
    let demanded = goals.iter().filter(|(at, _)| !searched.contains(at));
    findings.extend(demanded.map(|(at, name)| goal(name, is_taken(*at))));
    if findings.len() == 1 {
        findings.push(goal(
            TAKES_A_STEP,
            goals.iter().any(|(at, _)| is_taken(*at)),
        ));
    }
    findings
}
