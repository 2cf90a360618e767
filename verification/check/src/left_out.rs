//! The checks that were planned in a scope but not run, each with its reason.
//!
//! A check that is left out is not a [`Run`]. It has no verdict and does not change the exit status, and scripts expect
//! findings in every element of the JSON array. So [`Outputs`] passes these checks to each format beside the runs.

use crate::wrap::filled;
use crate::{Checks, Engine, Run, Task};
use quorate_model::note::Note;
use serde::Serialize;

/// A check that was not run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct LeftOut {
    /// The protocol.
    pub protocol: String,
    /// The engine.
    pub engine: Engine,
    /// The configuration.
    pub part: String,
    /// The reason, in a few words.
    pub reason: String,
}

impl Checks {
    /// Like [`Checks::only`], but records the other tasks as left out for `reason`.
    #[doc(hidden)]
    #[must_use]
    pub fn only_because(mut self, reason: &str, wanted: impl Fn(&dyn Task) -> bool) -> Self {
        for task in std::mem::take(self.tasks_mut()) {
            match wanted(&*task) {
                true => self.tasks_mut().push(task),
                false => self.leave_out(task.engine(), task.part(), reason),
            }
        }
        self
    }

    /// Records that the check of the configuration `part` does not run.
    #[doc(hidden)]
    pub fn leave_out(&mut self, engine: Engine, part: &str, reason: &str) {
        self.left_out.push(LeftOut {
            protocol: self.name().to_owned(),
            engine,
            part: part.to_owned(),
            reason: reason.to_owned(),
        });
    }

    /// The checks that are recorded as left out.
    #[doc(hidden)]
    pub fn left_out(&self) -> &[LeftOut] {
        &self.left_out
    }
}

/// Everything that the outputs of a check report.
#[derive(Debug)]
pub struct Outputs<'a> {
    pub(crate) runs: &'a [Run],
    pub(crate) left_out: Vec<LeftOut>,
}

/// The checks of one protocol that are left out for the same reason.
pub(crate) struct Group<'a> {
    pub(crate) protocol: &'a str,
    pub(crate) reason: &'a str,
    pub(crate) checks: Vec<&'a LeftOut>,
}

impl<'a> Outputs<'a> {
    /// The outputs for `runs`, of a plan from which the checks `left_out` were removed.
    pub fn new(runs: &'a [Run], left_out: &[LeftOut]) -> Self {
        let examples = runs.iter().flat_map(|run| unreached_examples(run, runs));
        let left_out = left_out.iter().cloned().chain(examples).collect();
        Outputs { runs, left_out }
    }

    /// The number of checks that were left out.
    pub fn left_out_count(&self) -> usize {
        self.left_out.len()
    }

    /// The runs as a JSON array. Its first element also has the field `left_out`, unless nothing was left out.
    ///
    /// # Errors
    ///
    /// If a run cannot be serialised.
    pub fn json(&self) -> serde_json::Result<String> {
        #[derive(Serialize)]
        struct Element<'a> {
            #[serde(flatten)]
            run: &'a Run,
            #[serde(skip_serializing_if = "<[_]>::is_empty")]
            left_out: &'a [LeftOut],
        }
        let mut left_out = &self.left_out[..];
        let elements = self.runs.iter().map(|run| Element {
            run,
            left_out: std::mem::take(&mut left_out),
        });
        serde_json::to_string_pretty(&Vec::from_iter(elements))
    }

    /// The names and reasons of the checks that were left out, for a terminal. Unless `in_full`, a protocol that was left out
    /// as a whole, for one reason, is only named.
    pub fn left_out_text(&self, in_full: bool) -> String {
        let groups = self.groups();
        let is_whole = |group: &&Group<'_>| {
            let reasons = groups.iter().filter(|one| one.protocol == group.protocol);
            let has_run = self.runs.iter().any(|run| run.protocol == group.protocol);
            !in_full && !has_run && reasons.count() == 1
        };
        let (mut whole, partial): (Vec<_>, Vec<_>) = groups.iter().partition(is_whole);
        let mut text = String::new();
        whole.sort_by_key(|group| group.reason);
        for alike in whole.chunk_by(|one, other| one.reason == other.reason) {
            let start = format!("left out ({}): all of", alike[0].reason);
            text += &listed(&start, alike.iter().map(|one| one.protocol.to_owned()));
        }
        for group in partial {
            text += &format!("left out of {} ({}):\n", group.protocol, group.reason);
            let checks = &group.checks;
            for alike in checks.chunk_by(|one, other| one.engine == other.engine) {
                let start = format!("  {}:", alike[0].engine.text());
                text += &listed(&start, alike.iter().map(|one| format!("`{}`", one.part)));
            }
        }
        text
    }

    /// The groups in the order of their first checks. The checks of each are ordered by engine.
    pub(crate) fn groups(&self) -> Vec<Group<'_>> {
        let mut groups: Vec<Group<'_>> = Vec::new();
        for check in &self.left_out {
            let (protocol, reason) = (check.protocol.as_str(), check.reason.as_str());
            let mut known = groups.iter_mut();
            match known.find(|group| (group.protocol, group.reason) == (protocol, reason)) {
                Some(group) => group.checks.push(check),
                None => groups.push(Group {
                    protocol,
                    reason,
                    checks: vec![check],
                }),
            }
        }
        for group in &mut groups {
            group.checks.sort_by_key(|check| check.engine);
        }
        groups
    }
}

/// The `sometimes` properties that `run` need not reach on its network, unless another run has a verdict on them.
fn unreached_examples(run: &Run, all: &[Run]) -> Vec<LeftOut> {
    let is_decided = |property: &str| {
        let mut same = all.iter().filter(|other| other.protocol == run.protocol);
        same.any(|other| other.finding(property).is_some())
    };
    let reasons = run
        .notes()
        .filter(|note| matches!(note, Note::NotReached { property } if !is_decided(property)));
    let each = reasons.map(|reason| LeftOut {
        protocol: run.protocol.clone(),
        engine: run.engine,
        part: run.part.clone(),
        reason: reason.into(),
    });
    each.collect()
}

/// `start` and the `names`, in lines that never end within a name.
fn listed(start: &str, names: impl ExactSizeIterator<Item = String>) -> String {
    let count = names.len();
    let names = (1..).zip(names).map(|(number, name)| match number < count {
        true => name + ",",
        false => name,
    });
    filled(std::iter::once(start.to_owned()).chain(names).collect())
}
