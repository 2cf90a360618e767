//! The assumptions on which the verdict "holds" rests, in a line for each engine.

use crate::{Engine, Run};
use quorate_model::note::Note;
use quorate_model::{Category, DAMAGE_REQUESTS, TIMER_RULE, Verdict};

/// The assumptions in one line. The tables and the report's configurations list all.
const LISTED_MAX: usize = 12;

/// The bounds on faults, each with the assumption that a limit of 0 makes.
const FAULTS: [(&str, Note); 2] = [
    ("crashes", Note::NoCrashes),
    ("duplications", Note::NoDuplicates),
];

/// The bounds on queues that every search of a protocol has.
const QUEUES: [&str; 3] = [
    "messages in flight",
    "unsynced batches a node",
    "waiting promises before a step",
];

/// A line for each engine, with the assumptions that all its configurations share; empty if there are none. Only the
/// configurations in which a property holds count. Each assumption names the method or bound that changes it, if any.
///
/// An example is ``assumed for liveness: no message is lost (`losses`); every crashed node restarts (`staying_down`)``.
pub fn assumptions(runs: &[Run]) -> String {
    let lines = [Engine::Safety, Engine::Liveness].map(|engine| line(runs, engine));
    lines
        .into_iter()
        .chain([simulated(runs)])
        .flatten()
        .collect()
}

/// The assumption with the method or bound that changes it in `engine`.
#[doc(hidden)]
pub fn with_remedy(note: &Note, engine: Engine) -> String {
    let remedy = match (note, engine) {
        (Note::Losses { .. }, _) => "`losses`",
        (Note::NoCrashes, Engine::Safety | Engine::Liveness) => "`crashes`",
        (Note::NoDuplicates, _) => "`duplications`",
        (Note::Restarts | Note::StayingDown { .. }, _) => "`staying_down`",
        (Note::NeverCrashing { .. }, _) => "`never_crashing`",
        (Note::DefaultDrift | Note::Drift { .. }, _) => "`drifting`",
        (Note::NoDurations, _) => "`timer_waits_for`",
        (Note::HeldBack { .. }, _) => "`fires`",
        (Note::FairScheduling | Note::RestartsExcept { .. }, _) => "`fair`",
        (Note::IntactDisks, Engine::Safety) => "`losing_disks`, `damaging_records`",
        (Note::NoLostDisks, Engine::Safety) => "`losing_disks`",
        (Note::NoDamagedRecords, Engine::Safety) => "`damaging_records`",
        (Note::BoundedQueues | Note::CutOff | Note::OverfullCutOff, _) => "--bound",
        _ => return note.to_string(),
    };
    format!("{note} ({remedy})")
}

/// The line for simulations. It also names the assumptions that only some of them make.
fn simulated(runs: &[Run]) -> Option<String> {
    let runs = runs.iter().filter(|run| run.engine == Engine::Simulation);
    let runs = Vec::from_iter(runs.filter(|run| run.has_claim()));
    let notes = Vec::from_iter(runs.iter().flat_map(|run| run.premises()));
    let mut parts = Vec::new();
    for note in &notes {
        let part = match (notes.iter().filter(|other| *other == note).count(), note) {
            (count, _) if count == runs.len() => with_remedy(note, Engine::Simulation),
            (_, Note::FaultsLeftOut { .. }) => {
                "the faults that are left out differ (--tables)".to_owned()
            }
            (count, _) => {
                let note = with_remedy(note, Engine::Simulation);
                format!("{note} in {count} of {} simulations", runs.len())
            }
        };
        if !parts.contains(&part) {
            parts.push(part);
        }
    }
    (!parts.is_empty()).then(|| format!("assumed for simulation: {}\n", parts.join("; ")))
}

fn line(runs: &[Run], engine: Engine) -> Option<String> {
    let runs = runs
        .iter()
        .filter(|run| run.engine == engine && run.has_claim());
    let runs = Vec::from_iter(runs);
    let each = Vec::from_iter(runs.iter().map(|run| run.summarised_premises()));
    let mut shared = Vec::new();
    for premise in each.iter().flatten() {
        let mut all = runs.iter().zip(&each);
        if !shared.contains(premise)
            && all
                .all(|(run, premises)| premises.contains(premise) || run.is_unaffected_by(premise))
        {
            shared.push(premise.clone());
        }
    }
    let mut all = each.iter().flatten();
    let has_others = all.any(|premise| !shared.contains(premise));
    // A run that allows fewer losses also assumes that there are no more than in any other run.
    let limits = each.iter().map(|premises| {
        let mut premises = premises.iter();
        premises.find_map(|premise| Some((premise.losses_max()?, premise)))
    });
    let weakest = limits
        .collect::<Option<Vec<_>>>()
        .into_iter()
        .flatten()
        .max_by_key(|(limit, _)| *limit);
    shared.extend(
        weakest
            .map(|(_, premise)| premise.clone())
            .filter(|one| !shared.contains(one)),
    );
    // Losses come first, because a protocol without any retry passes if there are none.
    shared.sort_by_key(|premise| (!premise.limits_losses(), is_of_every_search(premise)));
    let more = shared.len().saturating_sub(LISTED_MAX);
    shared.truncate(LISTED_MAX);
    let rest = match (more, has_others) {
        (0, false) => None,
        (0, true) if shared.is_empty() => Some("differs by configuration (--tables)".to_owned()),
        (0, true) => Some("more in some configurations (--tables)".to_owned()),
        (_, false) => Some(format!("and {more} more, which --tables lists")),
        (_, true) => Some("and more, which --tables lists".to_owned()),
    };
    let mut shared = Vec::from_iter(shared.iter().map(|note| with_remedy(note, engine)));
    shared.extend(rest);
    (!shared.is_empty()).then(|| format!("assumed for {}: {}\n", engine.text(), shared.join("; ")))
}

/// Whether every search makes this assumption, although only those to which it matters have the note.
fn is_of_every_search(premise: &Note) -> bool {
    matches!(
        premise,
        Note::OwnMessages | Note::NoDurations | Note::BoundedQueues
    )
}

impl Run {
    /// Whether some property holds. A counterexample or an example is true without any assumption.
    pub(crate) fn has_claim(&self) -> bool {
        self.findings
            .iter()
            .any(|one| one.verdict == Verdict::Holds)
    }

    /// The notes that restrict the verdict.
    pub(crate) fn premises(&self) -> impl Iterator<Item = Note> {
        self.notes().filter(Note::is_assumption)
    }

    /// The premises, with one for all that concern fairness, and only the cause of an absence of crashes.
    fn summarised_premises(&self) -> Vec<Note> {
        let (fair, mut others): (Vec<_>, Vec<_>) =
            self.premises().partition(|one| one.fairness().is_some());
        let may_crash = self
            .within
            .iter()
            .any(|one| one.name == "crashes" && one.limit > 0);
        others.retain(|note| !may_crash || *note != Note::NoCrashes);
        others.extend(fair.first().map(|_| Note::FairScheduling));
        others
    }

    pub(crate) fn has_note(&self, note: &Note) -> bool {
        self.assumed.contains(&note.to_string())
    }

    /// Adds `note`, unless the run has it.
    pub(crate) fn assume(&mut self, note: Note) {
        if !self.has_note(&note) {
            self.assumed.push(note.into());
        }
    }

    /// Whether a search lacks this assumption only because it has nothing to which it applies, or makes a stronger one.
    fn is_unaffected_by(&self, premise: &Note) -> bool {
        let lets_nodes_stay_down = |note| matches!(note, Note::StayingDown { .. });
        match premise {
            _ if is_of_every_search(premise) => true,
            Note::TooFewCrashes { .. } => !self.notes().any(lets_nodes_stay_down),
            Note::Restarts if self.engine == Engine::Safety => {
                !self.notes().any(lets_nodes_stay_down)
            }
            Note::Restarts | Note::NoCrashes => self.has_note(&Note::NoCrashes),
            Note::StayingDown { nodes: most } => self.notes().any(|note| match note {
                Note::NoCrashes | Note::Restarts => true,
                Note::StayingDown { nodes } => nodes <= *most,
                _ => false,
            }),
            Note::IntactDisks => self.coverage().count(Category::Step, "sync") == 0,
            _ => false,
        }
    }

    /// Adds the assumptions that no engine reports: those of the bounds of 0, and those that the coverage shows.
    pub(crate) fn with_implicit_assumptions(mut self) -> Self {
        for (name, assumption) in FAULTS {
            if self
                .within
                .iter()
                .any(|one| one.name == name && one.limit == 0)
            {
                self.assume(assumption);
            }
        }
        if matches!(self.engine, Engine::Safety | Engine::Liveness) {
            for note in self.assumptions_of_steps() {
                self.assume(note);
            }
        }
        self
    }

    /// The assumptions of a search about the disks, timers and queues that its steps have used.
    fn assumptions_of_steps(&self) -> Vec<Note> {
        let coverage = self.coverage();
        let has = |category, name| coverage.count(category, name) > 0;
        let mut notes = Vec::new();
        if has(Category::Step, "sync") {
            let loses = has(Category::Step, "lost disk");
            let damages = has(Category::Request, DAMAGE_REQUESTS[0]);
            let is_named =
                self.has_note(&Note::NoLostDisks) || self.has_note(&Note::NoDamagedRecords);
            if loses || damages || is_named {
                // A search with damage has its lost disks as damage to whole logs.
                notes.extend((!loses && !damages).then_some(Note::NoLostDisks));
                notes.extend((!damages).then_some(Note::NoDamagedRecords));
            } else {
                notes.push(Note::IntactDisks);
            }
        }
        notes.extend(has(Category::Step, "timer").then_some(Note::NoDurations));
        // A liveness search has notes of its own for the rest.
        if self.engine == Engine::Safety {
            let cuts = coverage.of(Category::CutOff);
            let held = Vec::from_iter(cuts.filter_map(|(bound, _)| bound.strip_prefix(TIMER_RULE)));
            if !self
                .notes()
                .any(|note| matches!(note, Note::TimersWait { .. }))
            {
                notes.extend(held.into_iter().map(Note::held_back));
            }
            let is_cut = QUEUES.iter().any(|bound| has(Category::CutOff, bound));
            notes.extend(is_cut.then_some(Note::BoundedQueues));
        }
        notes
    }
}
