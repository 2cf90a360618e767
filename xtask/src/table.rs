//! `cargo xtask table TABLE.md`: puts the table that `quorate-checker check --report` wrote into its page.

use std::fs;
use std::path::Path;

/// The page of results.
const PAGE: &str = "docs/verification/results.md";
const BEGIN: &str = "<!-- checks: begin -->\n";
const END: &str = "<!-- checks: end -->";

/// Replaces the text between the page's markers with the contents of `table`.
pub(crate) fn update(root: &Path, table: &Path) -> Result<(), String> {
    let page = root.join(PAGE);
    let read = |path: &Path| {
        let text = fs::read_to_string(path);
        text.map_err(|error| format!("{}: {error}", path.display()))
    };
    let updated = between(&read(&page)?, &without_seconds(&read(table)?))?;
    fs::write(&page, updated).map_err(|error| format!("{}: {error}", page.display()))
}

/// Removes the last column but one. The manual takes its times only from `benches/figures.py`.
fn without_seconds(table: &str) -> String {
    let row = |line: &str| match line.rsplitn(4, '|').collect::<Vec<_>>()[..] {
        ["", verdict, _seconds, rest] => format!("{rest}|{verdict}|\n"),
        _ => format!("{line}\n"),
    };
    table.lines().map(row).collect()
}

fn between(text: &str, table: &str) -> Result<String, String> {
    let marks = || format!("{PAGE} has no {} … {END}", BEGIN.trim());
    let (head, rest) = text.split_once(BEGIN).ok_or_else(marks)?;
    let (_, tail) = rest.split_once(END).ok_or_else(marks)?;
    Ok(format!("{head}{BEGIN}{table}{END}{tail}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seconds_are_removed_from_rows_only() {
        let table = "|---|--:|---|\n| a \\| b | 68 | holds |\n\nA note.\n";
        let expected = "|---|---|\n| a \\| b | holds |\n\nA note.\n";
        assert_eq!(without_seconds(table), expected);
    }

    #[test]
    fn what_stands_between_the_marks_is_replaced() {
        let text = format!("a\n{BEGIN}old\n{END}\nb\n");
        let updated = between(&text, "| new |\n").unwrap();
        assert_eq!(updated, format!("a\n{BEGIN}| new |\n{END}\nb\n"));
        assert!(between("no marks", "").is_err());
    }
}
