//! Playing a script, and comparing its transcript with the recorded one.

use crate::commands::Director;
use crate::{Result, Scripted};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Plays `script`, and returns it with a new transcript.
///
/// # Errors
///
/// The first line that is malformed or fails, with its number.
pub fn play<P: Scripted>(script: &str) -> Result<String> {
    let mut director = Director::<P>::new();
    let mut played = String::new();
    let lines = (1..).zip(script.lines());
    for (number, line) in lines.filter(|(_, line)| !line.starts_with("  ")) {
        played.extend([line, "\n"]);
        if let Some(command) = line.strip_prefix("> ") {
            let transcript = director.direct(command);
            let transcript =
                transcript.map_err(|error| format!("line {number}, `{command}`: {error}"))?;
            played.extend(transcript.iter().flat_map(|line| ["  ", line, "\n"]));
        } else if !line.is_empty() && !line.starts_with('#') {
            return Err(format!("line {number} begins with neither `#` nor `> `").into());
        }
    }
    Ok(played)
}

/// Plays `directory/name.txt` and compares its transcript, or rewrites it if `UPDATE_GOLDEN` is set.
///
/// # Panics
///
/// If the script cannot be read, fails, or has another transcript.
pub fn assert_transcript<P: Scripted>(directory: &str, name: &str) {
    let path = Path::new(directory).join(name).with_extension("txt");
    let script = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path:?}: {error}"));
    let played = play::<P>(&script).unwrap_or_else(|error| panic!("{path:?}: {error}"));
    let Some(difference) = difference(&script, &played) else {
        return;
    };
    assert!(
        std::env::var_os("UPDATE_GOLDEN").is_some(),
        "{path:?}, {difference}\nIf the change is intended, run the test with UPDATE_GOLDEN=1."
    );
    fs::write(&path, played).unwrap_or_else(|error| panic!("{path:?}: {error}"));
}

/// Describes the first line in which two transcripts differ.
fn difference(recorded: &str, played: &str) -> Option<String> {
    let (mut recorded, mut played) = (recorded.lines(), played.lines());
    let pairs = (1..).map(|number| (number, recorded.next(), played.next()));
    let mut pairs = pairs.take_while(|(_, was, is)| was.or(*is).is_some());
    let (number, was, is) = pairs.find(|(_, was, is)| was != is)?;
    let [was, is] = [was, is].map(|line| line.unwrap_or("(the end)"));
    Some(format!(
        "line {number}:\n  expected: {was}\n  happened: {is}"
    ))
}

/// Checks that the files in `directory` are exactly the scripts with these names.
///
/// # Panics
///
/// If they are not.
pub fn assert_listed(directory: &str, names: &[&str]) {
    let files = fs::read_dir(directory).unwrap_or_else(|error| panic!("{directory}: {error}"));
    let files =
        files.filter_map(|file| Some(file.ok()?.file_name().to_string_lossy().into_owned()));
    let listed = BTreeSet::from_iter(names.iter().map(|name| format!("{name}.txt")));
    let files = BTreeSet::from_iter(files);
    let odd = Vec::from_iter(files.symmetric_difference(&listed));
    assert!(
        odd.is_empty(),
        "not listed, or missing in {directory}: {odd:?}"
    );
}

#[cfg(test)]
mod tests {
    use super::difference;

    #[test]
    fn changed_missing_and_additional_lines_are_differences() {
        assert_eq!(difference("a\nb\n", "a\nb\n"), None);
        for (played, expected) in [
            ("a\nc\n", "line 2:\n  expected: b\n  happened: c"),
            ("a\n", "line 2:\n  expected: b\n  happened: (the end)"),
            ("a\nb\nc\n", "line 3:\n  expected: (the end)\n  happened: c"),
        ] {
            assert_eq!(difference("a\nb\n", played).as_deref(), Some(expected));
        }
    }
}
