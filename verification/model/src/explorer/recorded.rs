//! A run whose states are given as facts, such as a counterexample to a proof. The explorer can only replay it.

use super::{Explorable, Group, Heading, Kind, Route};
use super::{Searched, Searching, Subject, View, impossible};
use crate::Expectation;
use crate::explorer::look::{Choice, Look, NodeLook};
use crate::search::state_text::Judged;
use crate::text::line;

/// A run after whose last step an invariant is false.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RecordedRun {
    /// The run's name in the menu and in links.
    pub title: String,
    /// The run's group in the menu.
    pub group: String,
    /// The meaning of the run, in a sentence or two.
    pub about: String,
    /// The invariant.
    pub violates: String,
    /// The facts that no step changes.
    pub given: Vec<String>,
    /// The facts of the first state. A fact begins with the name of its relation, such as `voted(n1, t1)`.
    pub first: Vec<String>,
    /// Each step with the facts after it.
    pub steps: Vec<(String, Vec<String>)>,
}

impl From<RecordedRun> for Explorable {
    fn from(run: RecordedRun) -> Self {
        let heading = Heading {
            kind: Kind::Recorded,
            about: run.about.clone(),
            breaks: Some(run.violates.clone()),
            ..Heading::default()
        };
        let (title, group) = (run.title.clone(), Group::Named(run.group.clone()));
        Explorable::showing(&title, group, heading, Box::new(run))
    }
}

impl RecordedRun {
    fn facts(&self, taken: usize) -> &[String] {
        taken
            .checked_sub(1)
            .map_or(&self.first, |last| &self.steps[last].1)
    }

    fn texts(&self) -> impl Iterator<Item = String> {
        self.steps.iter().map(|(step, _)| line(step))
    }

    /// The state after `taken` steps. Every state has the same rows, so that the page can compare them.
    fn look(&self, taken: usize) -> Look {
        let all = (0..=self.steps.len()).flat_map(|taken| self.facts(taken));
        let mut nodes = rows(all, self.facts(taken), "");
        nodes.extend(rows(self.given.iter(), &self.given, " (given)"));
        let choice = |step| Choice {
            step,
            ..Choice::default()
        };
        Look {
            nodes,
            choices: Vec::from_iter(self.texts().nth(taken).map(choice)),
            properties: vec![Judged {
                name: self.violates.clone(),
                expectation: Expectation::Always,
                holds: taken < self.steps.len(),
                reason: None,
            }],
            ..Look::default()
        }
    }

    /// The facts that the step at `index` adds and removes.
    fn change(&self, index: usize) -> String {
        let (before, after) = (self.facts(index), self.facts(index + 1));
        let only = |verb: &str, these: &[String], others: &[String]| {
            let facts = these.iter().filter(|fact| !others.contains(fact));
            let facts = Vec::from_iter(facts.cloned()).join(", ");
            (!facts.is_empty()).then(|| format!("{verb} {facts}"))
        };
        let parts = [only("adds", after, before), only("removes", before, after)];
        Vec::from_iter(parts.into_iter().flatten()).join("; ")
    }
}

/// One row for each relation of `all`, with those of its facts that are among `facts`.
fn rows<'a>(all: impl Iterator<Item = &'a String>, facts: &[String], mark: &str) -> Vec<NodeLook> {
    let mut names = Vec::from_iter(all.map(|fact| relation(fact)));
    names.sort_unstable();
    names.dedup();
    let row = |name: &str| {
        let own = facts.iter().filter(|fact| relation(fact) == name);
        NodeLook::part(
            &format!("{name}{mark}"),
            &Vec::from_iter(own.cloned()).join("\n"),
        )
    };
    names.into_iter().map(row).collect()
}

fn relation(fact: &str) -> &str {
    fact.split(['(', '=']).next().unwrap_or(fact).trim()
}

impl Subject for RecordedRun {
    fn view(&self, route: &Route<'_>) -> View {
        let pairs = self.texts().zip(route.steps);
        let taken = pairs.take_while(|(own, wanted)| own == *wanted).count();
        View {
            steps: route.steps[..taken].to_vec(),
            wrong: route.steps.get(taken).map(|step| impossible(taken, step)),
            now: self.look(taken),
            before: taken.checked_sub(1).map(|before| self.look(before)),
            changes: (0..taken).map(|index| self.change(index)).collect(),
            ..View::default()
        }
    }

    /// The run is its own counterexample.
    fn search(&self) -> Box<dyn Searching> {
        Box::new(Searched {
            done: true,
            states: self.steps.len() + 1,
            found: vec![Some(self.texts().collect())],
            ..Searched::default()
        })
    }
}

impl Searching for Searched {
    fn progress(&mut self) -> Searched {
        self.clone()
    }
}
