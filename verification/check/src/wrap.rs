//! Breaking long lines for a terminal.

/// The columns of a line, unless it has a longer name.
const WIDTH: usize = 100;

/// The start of a line that continues the previous one.
const INDENT: &str = "    ";

/// The places at which a line may break, best first. A name in backticks can contain a comma. A colon is not among them, because
/// a script that selects the lines with a label, such as `assumed for safety:`, would get only the label.
const SEPARATORS: [&str; 3] = ["; ", "`, ", " "];

/// `text` with its long lines broken, between clauses and names if possible.
pub fn wrapped(text: &str) -> String {
    let lines = text.lines().map(|line| pieces(line, &SEPARATORS));
    lines.map(filled).collect()
}

/// Splits `text` after the first of the `separators`, and each piece that is still too long after the others.
fn pieces(text: &str, separators: &[&str]) -> Vec<String> {
    let is_short = text.chars().count() <= WIDTH - INDENT.len();
    match separators.split_first() {
        Some((separator, weaker)) if !is_short => {
            let parts = text.split_inclusive(separator);
            parts.flat_map(|part| pieces(part, weaker)).collect()
        }
        _ => vec![text.trim_end().to_owned()],
    }
}

/// The `pieces` with spaces between them, in as few lines as possible.
pub(crate) fn filled(pieces: Vec<String>) -> String {
    let (mut text, mut column) = (String::new(), 0);
    for piece in pieces {
        let length = piece.chars().count();
        if column > 0 && column + 1 + length > WIDTH {
            text = text + "\n" + INDENT;
            column = INDENT.len();
        } else if column > 0 {
            text.push(' ');
            column += 1;
        }
        text += &piece;
        column += length;
    }
    text + "\n"
}
