//! The assumptions on which the verdict "holds" rests, in a line for each engine.

use crate::{Engine, Run};
use quorate_model::{CHECKPOINT, DUPLICATING, INCOMPLETE_HASH, NARROWED, NO_SYMMETRY, Verdict};
use std::cmp::Reverse;

/// The assumptions in one line. The tables and the report's configurations list all.
const LISTED_MAX: usize = 10;

/// The summary of all assumptions of weak or strong fairness.
const FAIR: &str = "scheduling is fair";

/// The bounds on faults, each with the assumption that a limit of 0 makes.
const FAULTS: [(&str, &str); 2] = [
    ("crashes", "no node crashes"),
    ("duplications", "no message is duplicated"),
];

/// A line for each engine, with the assumptions of the properties that hold; empty if there are none.
///
/// An example is `assumed for liveness: no message is lost (2 of 3 configurations); scheduling is fair`.
pub fn assumptions(runs: &[Run]) -> String {
    let lines = [Engine::Safety, Engine::Liveness].map(|engine| line(runs, engine));
    lines.into_iter().flatten().collect()
}

fn line(runs: &[Run], engine: Engine) -> Option<String> {
    let runs = runs
        .iter()
        .filter(|run| run.engine == engine && run.has_claim());
    let mut counts: Vec<(&str, usize)> = Vec::new();
    for run in runs.clone() {
        let (fair, others): (Vec<_>, Vec<_>) = run.premises().partition(|one| is_fairness(one));
        for premise in others.into_iter().chain(fair.first().map(|_| FAIR)) {
            match counts.iter_mut().find(|(known, _)| *known == premise) {
                Some((_, count)) => *count += 1,
                None => counts.push((premise, 1)),
            }
        }
    }
    // Losses come first, because a protocol without any retry passes if there are none.
    counts.sort_by_key(|(premise, count)| (!premise.ends_with(" lost"), Reverse(*count)));
    let all = runs.count();
    let listed = counts
        .iter()
        .take(LISTED_MAX)
        .map(|(premise, count)| match *count == all {
            true => (*premise).to_owned(),
            false => format!("{premise} ({count} of {all} configurations)"),
        });
    let more = counts.len().saturating_sub(LISTED_MAX);
    let more = (more > 0).then(|| format!("and {more} more, which --tables lists"));
    let text = Vec::from_iter(listed.chain(more)).join("; ");
    (!text.is_empty()).then(|| format!("assumed for {}: {text}\n", engine.text()))
}

fn is_fairness(note: &str) -> bool {
    let kind = note.rsplit_once(": ").map_or("", |(_, kind)| kind);
    matches!(kind.split(' ').next(), Some("weak" | "strong"))
}

impl Run {
    /// Whether some property holds. A counterexample or an example is true without any assumption.
    fn has_claim(&self) -> bool {
        self.findings
            .iter()
            .any(|one| one.verdict == Verdict::Holds)
    }

    /// The notes that restrict the verdict. The others describe the search, or say that something is not assumed.
    pub(crate) fn premises(&self) -> impl Iterator<Item = &str> {
        const BEGINNINGS: [&str; 6] = [
            CHECKPOINT,
            DUPLICATING,
            INCOMPLETE_HASH,
            NARROWED,
            NO_SYMMETRY,
            "symmetry of ",
        ];
        const ENDINGS: [&str; 4] = [
            ": none",
            ": none fairness",
            " at any moment",
            " without limit",
        ];
        let notes = self.assumed.iter().map(String::as_str);
        notes.filter(|note| {
            !BEGINNINGS.iter().any(|text| note.starts_with(text))
                && !ENDINGS.iter().any(|text| note.ends_with(text))
        })
    }

    /// Adds the assumptions that the bounds of 0 make, which no list of bounds prints.
    pub(crate) fn with_excluded_faults(mut self) -> Self {
        for (name, assumption) in FAULTS {
            if self
                .within
                .iter()
                .any(|one| one.name == name && one.limit == 0)
            {
                self.assumed.push(assumption.to_owned());
            }
        }
        self
    }
}
