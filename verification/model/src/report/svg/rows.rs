//! The text at the left of a diagram: a headline for each step, and rows below it.

use crate::report::trace::{ApplicationLine, Effect, TraceStep, What};

/// The characters that fit in a headline, and in a row below it.
const CHARACTERS_MAX: usize = 78;
const SMALL_CHARACTERS_MAX: usize = 88;
const EFFECTS_SHOWN_MAX: usize = 8;
/// The rows of one effect.
const EFFECT_ROWS_MAX: usize = 2;
/// The rows of a headline, and of what a node is after the step.
const ROWS_MAX: usize = 4;

/// A row below a step.
pub(super) struct Row {
    pub(super) class: &'static str,
    pub(super) text: String,
    /// The whole text that this row is a part of.
    pub(super) whole: String,
    /// Whether the row continues the one above.
    pub(super) continues: bool,
    /// The answer to clients that begins in this row.
    pub(super) answer: Option<String>,
}

/// The numbered step, in rows: the first stands beside the step's symbol, the others below.
pub(super) fn headline(number: usize, step: &TraceStep) -> Vec<String> {
    let whole = format!("{number}. {}", step.timed());
    match step.what {
        What::Request { .. } if step.application.is_some() => wrapped(&whole, CHARACTERS_MAX),
        _ => folded(&whole, CHARACTERS_MAX, ROWS_MAX),
    }
}

/// The rows below the first row of a step: the rest of its headline, what the node does, and what it is then.
pub(super) fn below(number: usize, step: &TraceStep) -> Vec<Row> {
    let whole = step.timed();
    let rest = headline(number, step).into_iter().skip(1);
    let mut rows: Vec<Row> = rest
        .map(|text| Row {
            class: "effect now",
            text,
            whole: whole.clone(),
            continues: true,
            answer: None,
        })
        .collect();
    match step.application {
        Some(_) => rows.extend(application(step)),
        None => rows.extend(effects(step)),
    }
    if let Some(now) = &step.now {
        let class = match step.application {
            Some(_) => "effect",
            None => "effect now",
        };
        let now = format!("now: {now}");
        rows.extend(block(
            class,
            &now,
            folded(&now, SMALL_CHARACTERS_MAX, ROWS_MAX),
            None,
        ));
    }
    rows
}

/// What the step is to the author of the application that the nodes carry, with nothing cut.
fn application(step: &TraceStep) -> Vec<Row> {
    let lines = step.application_lines();
    let rows = lines.iter().flat_map(|line| {
        let answer = match line {
            // The arrow leads to the clients: its label is the answer alone.
            ApplicationLine::Answer(text) => {
                let answer = text.split_once(": ").map_or(*text, |(_, answer)| answer);
                Some(answer.to_owned())
            }
            ApplicationLine::Told(_) => None,
        };
        let text = line.text();
        block(
            "effect now",
            text,
            wrapped(text, SMALL_CHARACTERS_MAX),
            answer,
        )
    });
    rows.collect()
}

fn effects(step: &TraceStep) -> Vec<Row> {
    let shown = step.effects.iter().enumerate().take(EFFECTS_SHOWN_MAX);
    let shown = shown.flat_map(|(place, effect)| {
        let answer = match effect {
            Effect::Told(output) if !step.notices.contains(&place) => Some(output.clone()),
            _ => None,
        };
        let text = effect.to_string();
        let rows = folded(&text, SMALL_CHARACTERS_MAX, EFFECT_ROWS_MAX);
        block("effect", &text, rows, answer)
    });
    let mut rows: Vec<Row> = shown.collect();
    let rest = step.effects.iter().skip(EFFECTS_SHOWN_MAX);
    let rest: Vec<String> = rest.map(Effect::to_string).collect();
    if !rest.is_empty() {
        let text = format!("and {} more", rest.len());
        rows.extend(block("effect", &rest.join("\n"), vec![text], None));
    }
    rows
}

/// A text in rows, of which the first has the answer.
fn block(
    class: &'static str,
    whole: &str,
    rows: Vec<String>,
    mut answer: Option<String>,
) -> Vec<Row> {
    let rows = rows.into_iter().enumerate();
    let rows = rows.map(|(place, text)| Row {
        class,
        text,
        whole: whole.to_owned(),
        continues: place > 0,
        answer: answer.take(),
    });
    rows.collect()
}

/// `text` in at most so many rows of `characters_max`; the last ends in “…” if something is missing.
fn folded(text: &str, characters_max: usize, rows_max: usize) -> Vec<String> {
    let mut rows = wrapped(text, characters_max);
    let is_cut = rows.len() > rows_max;
    rows.truncate(rows_max);
    if is_cut && let Some(last) = rows.last_mut() {
        last.push_str(" …");
    }
    rows.iter().map(|row| cut(row, characters_max)).collect()
}

/// Breaks `text` into lines of at most `width` characters. A longer word is not broken.
pub(super) fn wrapped(text: &str, width: usize) -> Vec<String> {
    let options = textwrap::Options::new(width)
        .break_words(false)
        .word_splitter(textwrap::WordSplitter::NoHyphenation);
    let lines = text.lines().flat_map(|line| textwrap::wrap(line, &options));
    lines.map(String::from).collect()
}

/// `text` in one line that fits.
pub(super) fn shortened(text: &str) -> String {
    cut(text, CHARACTERS_MAX)
}

fn cut(text: &str, characters_max: usize) -> String {
    if text.chars().count() <= characters_max {
        return text.to_owned();
    }
    let kept: String = text.chars().take(characters_max - 1).collect();
    format!("{kept}…")
}
