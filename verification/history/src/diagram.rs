//! Draws a violation as one row for each session, with time running to the right.
//!
//! Time is not to scale: the layout keeps only the order of starts and ends, and makes each bar wide enough for its
//! label.

mod page;

use std::collections::{BTreeMap, HashMap};

use crate::{Operation, Outcome, Violation};

pub(crate) use page::{html, svg};

/// The width in characters beyond which the text diagram shows only the numbers of operations.
const TEXT_WIDTH_MAX: usize = 110;

/// The length in characters at which a label is cut. The list below the diagram has the whole operation.
const LABEL_LENGTH_MAX: usize = 48;

/// The number of operations beyond which no diagram is drawn.
const OPERATIONS_MAX: usize = 200;

/// A relation between two operations of a violation, which are given by their indices.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrow {
    pub(crate) from: usize,
    pub(crate) to: usize,
    /// False if the arrow only shows that `to` reads from `from`.
    pub(crate) is_in_cycle: bool,
}

/// An operation's place, in rows and characters.
struct Bar {
    row: usize,
    left: usize,
    right: usize,
    label: String,
    outcome: Outcome,
}

struct Layout {
    rows: Vec<String>,
    bars: Vec<Bar>,
    width: usize,
}

impl Layout {
    /// Returns `None` if there are too many operations.
    fn new(violation: &Violation, label: impl Fn(String, &Operation) -> String) -> Option<Self> {
        let operations = &violation.shown;
        if operations.len() > OPERATIONS_MAX {
            return None;
        }
        let spans = spans(violation);
        let mut bars: Vec<Bar> = (operations.iter().enumerate())
            .map(|(index, it)| Bar {
                row: 0,
                left: 0,
                right: 0,
                label: label(violation.number(index), it),
                outcome: it.outcome,
            })
            .collect();
        // At equal times, starts come first, because such operations are concurrent.
        let events = spans.iter().enumerate();
        let mut events: Vec<_> = events
            .flat_map(|(index, it)| [(it.0, false, index), (it.1, true, index)])
            .collect();
        events.sort_unstable();
        let (mut column, mut previous) = (0, None);
        for (time, is_end, index) in events {
            if previous
                .replace((time, is_end))
                .is_some_and(|it| it != (time, is_end))
            {
                column += 2;
            }
            let bar = &mut bars[index];
            if is_end {
                column = column.max(bar.left + bar.label.chars().count() + 5);
                bar.right = column;
            } else {
                bar.left = column;
            }
        }
        // A session gets a further row where its operations overlap, as after a timeout.
        let mut sessions: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for (index, operation) in operations.iter().enumerate() {
            sessions.entry(&operation.session).or_default().push(index);
        }
        let mut rows = Vec::new();
        for (session, indices) in sessions {
            let mut ends: Vec<usize> = Vec::new();
            for index in indices {
                let bar = &mut bars[index];
                let free = ends
                    .iter()
                    .position(|&end| end < bar.left)
                    .unwrap_or(ends.len());
                ends.resize(ends.len().max(free + 1), 0);
                (ends[free], bar.row) = (bar.right, rows.len() + free);
            }
            rows.extend(
                ends.iter()
                    .map(|_| format!("session {}", shorten(session.to_name()))),
            );
        }
        Some(Layout {
            rows,
            bars,
            width: column + 1,
        })
    }
}

/// Returns each operation's start and end. Without times, an operation follows its session's and those it reads from.
fn spans(violation: &Violation) -> Vec<(u64, u64)> {
    let operations = &violation.shown;
    let recorded = operations.iter().map(|it| match it.outcome {
        Outcome::Unknown => Some((it.start?, u64::MAX)),
        _ => it.start.zip(it.end),
    });
    if let Some(spans) = recorded.collect() {
        return spans;
    }
    let mut last = HashMap::new();
    let in_session: Vec<_> = (operations.iter().enumerate())
        .filter_map(|(index, it)| Some((last.insert(&it.session, index)?, index)))
        .collect();
    let reads = violation
        .arrows
        .iter()
        .filter(|it| !it.is_in_cycle)
        .map(|it| (it.from, it.to));
    let layers = |pairs: &[(usize, usize)]| {
        let mut layers = vec![0_u64; operations.len()];
        let is_settled = (0..=operations.len()).any(|_| {
            let before = layers.clone();
            pairs
                .iter()
                .for_each(|&(from, to)| layers[to] = layers[to].max(layers[from] + 1));
            layers == before
        });
        is_settled.then_some(layers)
    };
    let both: Vec<_> = in_session.iter().copied().chain(reads).collect();
    // Sessions and reads may form a cycle, but sessions alone do not.
    let layers = layers(&both)
        .or_else(|| layers(&in_session))
        .unwrap_or_default();
    layers
        .into_iter()
        .map(|layer| (2 * layer, 2 * layer + 1))
        .collect()
}

/// Limits `text` to `length_max` characters, of which the last three are dots if it was longer.
pub(crate) fn cut(text: String, length_max: usize) -> String {
    match text.chars().count() > length_max {
        true => text
            .chars()
            .take(length_max - 3)
            .chain("...".chars())
            .collect(),
        false => text,
    }
}

fn shorten(text: String) -> String {
    cut(text, LABEL_LENGTH_MAX)
}

fn full_label(number: String, operation: &Operation) -> String {
    shorten(format!("{number} {operation}"))
}

fn omission() -> String {
    format!("The diagram is omitted for more than {OPERATIONS_MAX} operations.")
}

/// Returns the diagram as lines of text. A bar that ends in `>` has an unknown outcome.
pub(crate) fn text(violation: &Violation) -> String {
    let full = Layout::new(violation, full_label).filter(|layout| layout.width <= TEXT_WIDTH_MAX);
    let Some(layout) = full.or_else(|| Layout::new(violation, |number, _| number)) else {
        return format!("  {}\n", omission());
    };
    let mut rows = vec![vec![' '; layout.width]; layout.rows.len()];
    for bar in &layout.bars {
        let end = if bar.outcome == Outcome::Unknown {
            '>'
        } else {
            '|'
        };
        let (label, width) = (format!(" {} ", bar.label), bar.right - bar.left - 1);
        let drawn = format!("|{label:-^width$}{end}");
        rows[bar.row].splice(bar.left..=bar.right, drawn.chars());
    }
    let margin = layout
        .rows
        .iter()
        .map(|it| it.chars().count())
        .max()
        .unwrap_or(0);
    let lines = layout.rows.iter().zip(rows);
    lines
        .map(|(name, row)| format!("  {name:margin$}  {}\n", String::from_iter(row).trim_end()))
        .collect()
}
