//! The assumptions on which the verdict "holds" rests, in a line for each engine.

use crate::simulation::NOT_ENCODED;
use crate::{Engine, Run};
use quorate_model::{CHECKPOINT, DUPLICATING, INCOMPLETE_HASH, NARROWED, NO_SYMMETRY, Verdict};

/// The assumptions in one line. The tables and the report's configurations list all.
const LISTED_MAX: usize = 10;

/// The summary of all assumptions of weak or strong fairness.
const FAIR: &str = "scheduling is fair";

/// The bounds on faults, each with the assumption that a limit of 0 makes.
const FAULTS: [(&str, &str); 2] = [
    ("crashes", "no node crashes"),
    ("duplications", "no message is duplicated"),
];

/// A line for each engine, with the assumptions that all its configurations share; empty if there are none. Only the
/// configurations in which a property holds count.
///
/// An example is `assumed for liveness: no message is lost; scheduling is fair; more in some configurations (--tables)`.
pub fn assumptions(runs: &[Run]) -> String {
    let lines = [Engine::Safety, Engine::Liveness].map(|engine| line(runs, engine));
    lines
        .into_iter()
        .chain([unencoded(runs)])
        .flatten()
        .collect()
}

/// The line for the simulations that have not encoded their messages and records.
fn unencoded(runs: &[Run]) -> Option<String> {
    let runs = runs.iter().filter(|run| run.engine == Engine::Simulation);
    let runs = Vec::from_iter(runs.filter(|run| run.has_claim()));
    let plain = runs
        .iter()
        .filter(|run| run.assumed.iter().any(|note| note == NOT_ENCODED))
        .count();
    let share = match runs.len() {
        all if all == plain => String::new(),
        all => format!(" in {plain} of {all} simulations"),
    };
    (plain > 0).then(|| format!("assumed for simulation: {NOT_ENCODED}{share}\n"))
}

fn line(runs: &[Run], engine: Engine) -> Option<String> {
    let runs = runs
        .iter()
        .filter(|run| run.engine == engine && run.has_claim());
    let each = Vec::from_iter(runs.map(Run::summarised_premises));
    let mut shared = each.first()?.clone();
    shared.retain(|premise| each.iter().all(|premises| premises.contains(premise)));
    let mut all = each.iter().flatten();
    let has_others = all.any(|premise| !shared.contains(premise));
    // A run that allows fewer losses also assumes that there are no more than in any other run.
    let limits = each.iter().map(|premises| {
        let mut premises = premises.iter();
        premises.find_map(|premise| Some((losses_max(premise)?, *premise)))
    });
    let weakest = limits
        .collect::<Option<Vec<_>>>()
        .into_iter()
        .flatten()
        .max();
    shared.extend(
        weakest
            .map(|(_, premise)| premise)
            .filter(|one| !shared.contains(one)),
    );
    // Losses come first, because a protocol without any retry passes if there are none.
    shared.sort_by_key(|premise| !premise.ends_with(" lost"));
    let more = shared.len().saturating_sub(LISTED_MAX);
    shared.truncate(LISTED_MAX);
    let rest = match (more, has_others) {
        (0, false) => None,
        (0, true) if shared.is_empty() => Some("differs by configuration (--tables)".to_owned()),
        (0, true) => Some("more in some configurations (--tables)".to_owned()),
        (_, false) => Some(format!("and {more} more, which --tables lists")),
        (_, true) => Some("and more, which --tables lists".to_owned()),
    };
    shared.extend(rest.as_deref());
    (!shared.is_empty()).then(|| format!("assumed for {}: {}\n", engine.text(), shared.join("; ")))
}

/// The number of lost messages that `premise` allows, if it limits the losses of all messages.
fn losses_max(premise: &str) -> Option<u8> {
    if premise == "no message is lost" {
        return Some(0);
    }
    let (limit, rest) = premise.strip_prefix("at most ")?.split_once(' ')?;
    let is_of_all = matches!(rest, "message is lost" | "messages are lost");
    limit.parse().ok().filter(|_| is_of_all)
}

fn is_fairness(note: &str) -> bool {
    let kind = note.rsplit_once(": ").map_or("", |(_, kind)| kind);
    matches!(kind.split(' ').next(), Some("weak" | "strong"))
}

impl Run {
    /// Whether some property holds. A counterexample or an example is true without any assumption.
    pub(crate) fn has_claim(&self) -> bool {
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

    /// The premises, with one for all that concern fairness.
    fn summarised_premises(&self) -> Vec<&str> {
        let (fair, mut others): (Vec<_>, Vec<_>) =
            self.premises().partition(|one| is_fairness(one));
        others.extend(fair.first().map(|_| FAIR));
        others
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
