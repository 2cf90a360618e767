//! The coverage of the completed rounds, as two tables in Markdown.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::data::{self, Data};
use super::procedures::{self, Procedure};
use super::{Circumstance, PROTOCOLS};

/// The effect of a procedure on a kind of data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Kept,
    /// The data was changed or destroyed, and is again as it was saved.
    Restored,
    /// The command was refused until the operator had moved the data.
    Moved,
    /// The data is lost, as the manual admits and the command has said.
    Lost,
}

#[derive(Default)]
pub(super) struct Coverage {
    /// The kinds of data that existed when this round's procedure began; none if the protocol lacks the procedure.
    round: BTreeMap<Data, Outcome>,
    outcomes: BTreeMap<(Procedure, Data), BTreeSet<Outcome>>,
    /// The circumstance of each round, and whether the procedure was refused as unsupported.
    rounds: BTreeMap<(Procedure, &'static str), (Vec<Circumstance>, bool)>,
}

impl Coverage {
    pub(super) fn begin_round(&mut self, kinds: Vec<Data>) {
        self.round = kinds.into_iter().map(|it| (it, Outcome::Kept)).collect();
    }

    pub(super) fn record(&mut self, data: Data, outcome: Outcome) {
        self.round.entry(data).and_modify(|it| *it = outcome);
    }

    pub(super) fn record_unsupported(&mut self) {
        self.round.clear();
    }

    pub(super) fn end_round(
        &mut self,
        procedure: Procedure,
        consensus: &'static str,
        circumstance: Circumstance,
    ) {
        let (rounds, is_unsupported) = self.rounds.entry((procedure, consensus)).or_default();
        rounds.push(circumstance);
        *is_unsupported = self.round.is_empty();
        for (data, outcome) in std::mem::take(&mut self.round) {
            let outcomes = self.outcomes.entry((procedure, data)).or_default();
            outcomes.insert(outcome);
        }
    }
}

/// Writes a table with a row for each procedure.
fn table<C: Copy + fmt::Debug>(
    f: &mut fmt::Formatter<'_>,
    columns: &[C],
    cell: impl Fn(Procedure, C) -> Option<String>,
) -> fmt::Result {
    let names = String::from_iter(columns.iter().map(|it| format!(" {it:?} |")));
    writeln!(f, "\n| procedure |{}", names.replace('"', ""))?;
    writeln!(f, "|---|{}", "---|".repeat(columns.len()))?;
    for procedure in procedures::ALL {
        write!(f, "| {procedure:?} |")?;
        for column in columns {
            let text = cell(procedure, *column);
            write!(f, " {} |", text.as_deref().unwrap_or("not covered"))?;
        }
        writeln!(f)?;
    }
    Ok(())
}

fn names<T: fmt::Debug>(items: &BTreeSet<T>) -> String {
    Vec::from_iter(items.iter().map(|it| format!("{it:?}"))).join(", ")
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        table(f, &data::ALL, |procedure, data| {
            Some(names(self.outcomes.get(&(procedure, data))?).to_lowercase())
        })?;
        table(f, &PROTOCOLS, |procedure, consensus| {
            let (rounds, is_unsupported) = self.rounds.get(&(procedure, consensus))?;
            let result = if *is_unsupported { "refused" } else { "done" };
            let circumstances = names(&rounds.iter().collect());
            Some(format!("{} {result}: {circumstances}", rounds.len()))
        })
    }
}
