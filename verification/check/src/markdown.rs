//! The table of properties for a README.

use crate::conclusion::narrowed;
use crate::matrix::{Row, counted, rows};
use crate::{Engine, Outputs, Run};
use std::fmt::{self, Display};

/// Runs as Markdown: a list of what was [covered](crate::covered()), and a table. Each property that must hold has a
/// row; a protocol's reached `sometimes` properties share one row, and so do its detected mutants.
#[derive(Clone, Copy, Debug)]
pub struct Markdown<'a>(
    /// The runs.
    pub &'a [Run],
);

impl Display for Markdown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let covered = crate::covered(self.0);
        for line in covered.lines() {
            writeln!(f, "- {line}")?;
        }
        if !covered.is_empty() {
            writeln!(f)?;
        }
        let all = rows(self.0);
        let (reached, others): (Vec<_>, Vec<_>) = all.into_iter().partition(Row::is_reached);
        let is_bug = |row: &Row<'_>| row.engine == Engine::SeededBugs && row.passed();
        let (bugs, others): (Vec<_>, Vec<_>) = others.into_iter().partition(is_bug);
        writeln!(
            f,
            "| protocol | property | engine | looked at | seconds | verdict |"
        )?;
        writeln!(f, "|---|---|---|--:|--:|---|")?;
        let mut protocols: Vec<&str> = self.0.iter().map(|run| run.protocol.as_str()).collect();
        protocols.dedup();
        for protocol in protocols {
            for row in others.iter().filter(|row| row.protocol == protocol) {
                let (property, verdict) = (cell(row.property), cell(&row.verdict()));
                line(f, row, &property, &verdict)?;
            }
            let together = [
                (&reached, "states", " that must be reached", "found"),
                (&bugs, "mutants", "", "each is found"),
            ];
            for (all, unit, which, verdict) in together {
                let of = all.iter().filter(|row| row.protocol == protocol);
                let of: Vec<_> = of.collect();
                if let Some(largest) = of.iter().max_by_key(|row| row.size) {
                    let what = counted(of.len() as u64, unit) + which;
                    line(f, largest, &what, verdict)?;
                }
            }
        }
        for line in narrowed(self.0) {
            writeln!(f, "\n{line}")?;
        }
        Ok(())
    }
}

impl Outputs<'_> {
    /// The [`Markdown`] of the runs, and a table of the checks that were left out.
    pub(crate) fn markdown(&self) -> String {
        let mut text = Markdown(self.runs).to_string();
        if !self.left_out.is_empty() {
            text += "\n| protocol | left out | engine | reason |\n|---|---|---|---|\n";
        }
        for check in &self.left_out {
            let (part, reason) = (cell(&check.part), cell(&check.reason));
            let (protocol, engine) = (&check.protocol, check.engine.text());
            text += &format!("| {protocol} | {part} | {engine} | {reason} |\n");
        }
        text
    }
}

fn line(f: &mut fmt::Formatter<'_>, row: &Row<'_>, property: &str, verdict: &str) -> fmt::Result {
    writeln!(
        f,
        "| {} | {property} | {} | {} | {:.0} | {verdict} |",
        row.protocol,
        row.engine.text(),
        row.looked_at(),
        row.seconds,
    )
}

/// `text` within a cell.
fn cell(text: &str) -> String {
    text.replace('|', "\\|")
}
