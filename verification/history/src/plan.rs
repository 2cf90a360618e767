//! The checks that a file needs, and the one place that turns their results into verdicts.
//!
//! A [`Plan`] has an empty slot for each level and each reading of the file. A level holds only if every one of its
//! slots says so. A check that ends early, for whatever reason, leaves a slot that is empty or undecided.
//!
//! This module serves `quorate history check`, and its messages name the options of that command.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::OnceLock;

use crate::format::NoteKind;
use crate::{
    CheckError, EmptyReads, Keys, Level, Limits, Note, Order, Parsed, ReadOptions, Value, Verdict,
    Violation, check_within,
};

/// The values of `--order`.
pub const ORDERS: &[(&str, Order)] = &[
    ("lines", Order::Lines),
    ("index", Order::Index),
    ("time", Order::Time),
];

/// The values of `--keys`.
pub const KEYS: &[(&str, Keys)] = &[
    ("none", Keys::None),
    ("field", Keys::Field),
    ("value", Keys::Value),
];

/// The values of `--empty-reads`.
pub const EMPTY_READS: &[(&str, EmptyReads)] =
    &[("absent", EmptyReads::Absent), ("value", EmptyReads::Value)];

const KNOSSOS_NOTE: &str = "the history is linearizable under the assumptions of Knossos's examples: --initial 0 --ignore-nil-reads";

/// What to check. Without any level, that is linearizability for a history with times, and otherwise every level.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// The levels that are requested by name.
    pub levels: Vec<Level>,
    /// Whether all levels are requested.
    pub all: bool,
    /// Whether missing events are acceptable.
    pub allow_gaps: bool,
    /// The choices that the user has made.
    pub options: ReadOptions,
    /// The limits for each level and reading.
    pub limits: Limits,
}

/// The result for one level over all readings.
#[derive(Clone, Debug)]
pub enum Finding<'a> {
    /// The level holds in every reading.
    Holds,
    /// Every reading violates the level. This is the violation of the first.
    Violated(&'a Violation),
    /// A check ended early, or did not run.
    Undecided(String),
    /// The readings have different verdicts.
    Ambiguous(String),
    /// The verdict may be due to damage to the file.
    Damaged(String),
    /// The history lacks what the level needs.
    Skipped(String),
}

impl<'a> Finding<'a> {
    /// Returns the violation, if the level is violated.
    pub fn violation(&self) -> Option<&'a Violation> {
        match self {
            Finding::Violated(violation) => Some(violation),
            _ => None,
        }
    }

    /// Returns the verdict in a word, and the reason if there is no decision.
    pub fn summary(&self) -> (&'static str, Option<&str>) {
        match self {
            Finding::Holds => ("holds", None),
            Finding::Violated(_) => ("violated", None),
            Finding::Undecided(why) | Finding::Ambiguous(why) | Finding::Damaged(why) => {
                ("undecided", Some(why))
            }
            Finding::Skipped(why) => ("skipped", Some(why)),
        }
    }
}

/// The result for a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    /// Every requested level holds.
    Holds,
    /// A level is violated or undecided.
    Fails,
    /// The file has no verdict until it is repaired, or until the options change.
    Unusable(String),
}

type Checked = Result<Verdict, CheckError>;

/// The checks of one file. One thread may [run](Plan::run) them while another asks for the findings so far.
pub struct Plan {
    request: Request,
    readings: Vec<Parsed>,
    /// For each level, a slot for each reading.
    slots: Vec<(Level, Vec<OnceLock<Checked>>)>,
    vanishes_as_in_knossos: OnceLock<bool>,
}

impl Plan {
    /// Plans the checks for the [readings](Parsed::readings) of one file.
    ///
    /// # Panics
    ///
    /// If there is no reading.
    pub fn new(readings: Vec<Parsed>, request: Request) -> Self {
        let is_default = request.levels.is_empty();
        let is_all = request.all || (is_default && !readings[0].history.is_timed());
        let levels = Level::ALL.iter().copied().filter(|level| {
            is_all
                || request.levels.contains(level)
                || (is_default && *level == Level::Linearizable)
        });
        let slots = levels.map(|level| (level, readings.iter().map(|_| OnceLock::new()).collect()));
        Plan {
            slots: slots.collect(),
            request,
            readings,
            vanishes_as_in_knossos: OnceLock::new(),
        }
    }

    /// Returns the most likely reading.
    pub fn first_reading(&self) -> &Parsed {
        &self.readings[0]
    }

    /// Runs every check.
    pub fn run(&self) {
        self.run_with(|reading, level| check_within(&reading.history, level, &self.request.limits));
        let first = self.first_reading();
        let is_open = self.request.options.initial.is_none() && !first.options.ignore_nil_reads;
        if let Some(violation) = weakest_violation(&self.findings("")).filter(|_| is_open) {
            let vanishes =
                || violation.vanishes_as_in_knossos(&first.history, &self.request.limits);
            self.vanishes_as_in_knossos.get_or_init(vanishes);
        }
    }

    /// A check that panics leaves its slot empty, and does not prevent the others.
    pub(crate) fn run_with(&self, check: impl Fn(&Parsed, Level) -> Checked) {
        for (level, slots) in &self.slots {
            for (reading, slot) in self.readings.iter().zip(slots) {
                if let Ok(checked) = catch_unwind(AssertUnwindSafe(|| check(reading, *level))) {
                    slot.get_or_init(|| checked);
                }
            }
        }
    }

    /// Returns a finding for each planned level. `ending` is the reason that is given for a check without a result.
    pub fn findings(&self, ending: &str) -> Vec<(Level, Finding<'_>)> {
        let slots = self.slots.iter();
        let findings = slots.map(|(level, slots)| {
            let pairs = self.readings.iter().zip(slots);
            let each = pairs.map(|(reading, slot)| self.finding(reading, slot.get(), ending));
            (*level, self.combine(each.collect()))
        });
        findings.collect()
    }

    fn finding<'a>(
        &self,
        reading: &Parsed,
        checked: Option<&'a Checked>,
        ending: &str,
    ) -> Finding<'a> {
        let violation = match checked {
            None => return Finding::Undecided(ending.to_owned()),
            Some(Ok(Verdict::Undecided(limit))) => return Finding::Undecided(limit.to_string()),
            Some(Err(error @ CheckError::EndsBeforeStart { .. })) => {
                return Finding::Damaged(error.to_string());
            }
            Some(Err(error)) => return Finding::Skipped(error.to_string()),
            Some(Ok(Verdict::Violated(violation))) => Some(&**violation),
            Some(Ok(Verdict::Holds)) => None,
        };
        let damage = |note: &Note| match note.kind {
            NoteKind::NoReads => Some(format!("nothing can be checked, because {note}")),
            NoteKind::Disordered => Some(format!("{note}; choose an order with --order")),
            // A missing completion only weakens the check, but a missing invocation may be the cause of a violation.
            NoteKind::LostCompletion if violation.is_some() => None,
            _ if note.is_gap() && !self.request.allow_gaps => Some(format!(
                "events are missing; {note}. Use --allow-gaps to accept this"
            )),
            _ => None,
        };
        match reading.notes.iter().find_map(damage) {
            Some(why) => Finding::Damaged(why),
            None => violation.map_or(Finding::Holds, Finding::Violated),
        }
    }

    /// Combines the findings of all readings for one level.
    fn combine<'a>(&self, mut each: Vec<Finding<'a>>) -> Finding<'a> {
        let kind = std::mem::discriminant;
        if each.iter().all(|it| kind(it) == kind(&each[0])) {
            return each.swap_remove(0);
        }
        let all: Vec<Vec<String>> = self.readings.iter().map(|it| flags(&it.options)).collect();
        let describe = |(finding, own): (&Finding<'_>, &Vec<String>)| {
            let differing = own
                .iter()
                .filter(|flag| all.iter().any(|it| !it.contains(flag)));
            let flags = differing.map(String::as_str).collect::<Vec<_>>().join(" ");
            match finding.summary() {
                (word, None) => format!("{word} with `{flags}`"),
                (word, Some(why)) => format!("{word} with `{flags}` ({why})"),
            }
        };
        let list = each
            .iter()
            .zip(&all)
            .map(describe)
            .collect::<Vec<_>>()
            .join(", ");
        let completed: Vec<_> = each
            .iter()
            .filter(|it| !matches!(it, Finding::Undecided(_)))
            .collect();
        match completed.iter().all(|it| kind(it) == kind(completed[0])) {
            true => {
                Finding::Undecided(format!("not every reading of the file was decided: {list}"))
            }
            false => Finding::Ambiguous(format!(
                "the verdict depends on how the file is read: {list}"
            )),
        }
    }

    /// Returns the result for the file, given its [findings](Plan::findings).
    pub fn status(&self, findings: &[(Level, Finding<'_>)]) -> Status {
        let (mut fails, mut obstacle) = (false, None);
        for (level, finding) in findings {
            let message = |why| format!("cannot check {level}: {why}");
            match finding {
                Finding::Holds => {}
                Finding::Violated(_) | Finding::Undecided(_) => fails = true,
                Finding::Ambiguous(why) => return Status::Unusable(message(why)),
                Finding::Skipped(why) if self.request.levels.contains(level) => {
                    return Status::Unusable(message(why));
                }
                // By default, a history without any times is not expected to show linearizability.
                Finding::Skipped(_) if *level == Level::Linearizable && !self.request.all => {}
                Finding::Skipped(why) | Finding::Damaged(why) => {
                    obstacle = obstacle.or(Some(message(why)));
                }
            }
        }
        match (fails, obstacle) {
            (true, _) => Status::Fails,
            (false, Some(why)) => Status::Unusable(why),
            (false, None) => Status::Holds,
        }
    }

    /// Returns, for each reading that is checked, the options that select it.
    pub fn readings(&self) -> Vec<String> {
        self.readings
            .iter()
            .map(|it| flags(&it.options).join(" "))
            .collect()
    }

    /// Returns the notes on the first reading.
    pub fn notes(&self) -> Vec<String> {
        let notes = self.first_reading().notes.iter().map(Note::to_string);
        let hint = self.vanishes_as_in_knossos.get().filter(|&&it| it);
        notes.chain(hint.map(|_| KNOSSOS_NOTE.to_owned())).collect()
    }
}

/// Returns the violation of the weakest level, which is the most specific one.
pub fn weakest_violation<'a>(findings: &[(Level, Finding<'a>)]) -> Option<&'a Violation> {
    findings.iter().rev().find_map(|(_, it)| it.violation())
}

fn flags(options: &ReadOptions) -> Vec<String> {
    fn flag<T: PartialEq>(name: &str, names: &[(&str, T)], choice: Option<T>) -> Option<String> {
        let (value, _) = names.iter().find(|it| Some(&it.1) == choice.as_ref())?;
        Some(format!("--{name} {value}"))
    }
    let initial = |value: &Value| match value {
        Value::Text(_) | Value::List(_) => format!("--initial '{value}'"),
        _ => format!("--initial {value}"),
    };
    let flags = [
        options.format.map(|it| format!("--input-format {it}")),
        flag("order", ORDERS, options.order),
        flag("keys", KEYS, options.keys),
        flag("empty-reads", EMPTY_READS, options.empty_reads),
        options.initial.as_ref().map(initial),
        options
            .ignore_nil_reads
            .then(|| "--ignore-nil-reads".to_owned()),
    ];
    flags.into_iter().flatten().collect()
}
