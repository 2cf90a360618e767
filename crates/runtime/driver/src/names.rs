//! Comparison of `Debug` texts that were written by different versions of a program.
//!
//! Event logs of format 1 have effects as text, with the names that types, fields and variants had then. A name may
//! have changed since; a value must not. Texts do not say which word is which: `Yes` and `No` are variants, and
//! differ as much as 1 and 2. So words are names if one replaces the other wherever it occurs in a file, and nothing else does:
//!
//! - Words without digits are compared so, place by place. The place of a word is the path of the words around it, as in
//!   `Effects`, `promises`, `Output`, `role`: another type may keep the name.
//! - Everything else must be equal: numbers, words with digits (`n1`, `i47`), strings, punctuation, and the words that
//!   Rust itself uses for values, such as `true` and `None`.
//!
//! How long a timer runs, such as `100..=200`, is tuned from version to version, and not compared.
//!
//! A value that is a word, and occurs once in a file, can thus pass for a name. The replay's report counts the names
//! that have changed.

use std::collections::{BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};

/// Words that no version of a program renames.
const FIXED: [&str; 6] = ["true", "false", "None", "Some", "Ok", "Err"];

/// The names in the texts of a file that were compared so far.
#[derive(Debug, Default)]
pub(crate) struct Names {
    /// Hash of today's name, by the hash of a place and the recorded name there.
    today: HashMap<u64, u64>,
    /// Hash of the recorded name, by the hash of a place and today's name there.
    recorded: HashMap<u64, u64>,
    /// Recorded names with today's, where they differ; of all files.
    renamed: BTreeSet<(String, String)>,
}

impl Names {
    /// Goes on with a file that another version may have written.
    pub(crate) fn next_file(&mut self) {
        self.today.clear();
        self.recorded.clear();
    }

    /// The recorded text if more than names differ, with today's names up to the first such difference.
    pub(crate) fn difference(&mut self, recorded: &str, today: &str) -> Option<String> {
        let (mut recorded, mut rest) = (Tokens(recorded), Tokens(today));
        let mut place = Place::default();
        loop {
            let (from, same) = (recorded.0, &today[..today.len() - rest.0.len()]);
            match (recorded.next(), rest.next()) {
                (None, None) => return None,
                (Some(one), Some(other)) if is_name(one) && is_name(other) => {
                    if !self.pair(place.here, one, other) {
                        // Equal words differ from an earlier step, where one of them stood for another.
                        let note = if one == other { "<not so before>" } else { "" };
                        return Some(format!("{same}{one}{note}{}", recorded.0));
                    }
                    place.latest = hash(&(place.here, other));
                }
                (Some(one), Some(other)) if one == other => place.pass(other),
                (Some(one), Some(other)) if is_range(one) && is_range(other) => {}
                _ => return Some(format!("{same}{from}")),
            }
        }
    }

    /// Number of names that differ.
    pub(crate) fn renamed(&self) -> u64 {
        self.renamed.len() as u64
    }

    /// Whether one name has stood for the other at this place so far.
    fn pair(&mut self, place: u64, recorded: &str, today: &str) -> bool {
        let (was, is) = (hash(&recorded), hash(&today));
        let agrees = *self.today.entry(hash(&(place, was))).or_insert(is) == is
            && *self.recorded.entry(hash(&(place, is))).or_insert(was) == was;
        if agrees && recorded != today {
            self.renamed.insert((recorded.into(), today.into()));
        }
        agrees
    }
}

/// The position of a token in a text: the hash of the path to it.
#[derive(Default)]
struct Place {
    here: u64,
    /// The innermost open bracket's.
    bracket: u64,
    /// Those of the brackets around it.
    outer: Vec<u64>,
    /// The latest name's own: the place of what follows it in brackets or after a colon.
    latest: u64,
}

impl Place {
    /// Goes on after `token`, which is no name.
    fn pass(&mut self, token: &str) {
        match token {
            "(" | "[" | "{" => {
                self.outer.push(self.bracket);
                self.bracket = self.latest;
                self.here = self.latest;
            }
            ":" => self.here = self.latest,
            "," | ")" | "]" | "}" => {
                if token != "," {
                    self.bracket = self.outer.pop().unwrap_or_default();
                }
                self.here = self.bracket;
                self.latest = self.bracket;
            }
            _ => {}
        }
    }
}

fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn is_name(token: &str) -> bool {
    token.starts_with(in_word) && !token.contains(char::is_numeric) && !FIXED.contains(&token)
}

/// Whether the token is the ticks of a timer.
fn is_range(token: &str) -> bool {
    token.starts_with(|first: char| first.is_ascii_digit()) && token.contains("..=")
}

fn in_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// The words, literals and other characters of a text.
struct Tokens<'a>(&'a str);

impl<'a> Iterator for Tokens<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        let text = self.0;
        let first = text.chars().next()?;
        let length = match first {
            '"' => literal(text, '"').unwrap_or(text.len()),
            // An apostrophe in a text of a type's own is not the start of a character.
            '\'' => literal(text, '\'')
                .filter(|length| {
                    text[..*length].chars().count() == 3 || text[1..].starts_with('\\')
                })
                .unwrap_or(1),
            first if in_word(first) => {
                let word = |text: &str| text.find(|c| !in_word(c)).unwrap_or(text.len());
                let length = word(text);
                match text[length..].strip_prefix("..=") {
                    Some(end) if first.is_ascii_digit() => length + 3 + word(end),
                    _ => length,
                }
            }
            first => first.len_utf8(),
        };
        let (token, rest) = text.split_at(length);
        self.0 = rest;
        Some(token)
    }
}

/// The length of the literal at the start of `text`, with both quotes.
fn literal(text: &str, quote: char) -> Option<usize> {
    let mut escaped = false;
    for (at, character) in text.char_indices().skip(1) {
        if character == quote && !escaped {
            return Some(at + 1);
        }
        escaped = character == '\\' && !escaped;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn same(pairs: &[(&str, &str)]) -> Vec<bool> {
        let mut names = Names::default();
        let pairs = pairs.iter();
        let same = |(one, other): &(&str, &str)| names.difference(one, other).is_none();
        pairs.map(same).collect()
    }

    #[test]
    fn renamed_types_fields_and_variants_are_the_same() {
        let mut names = Names::default();
        let recorded = "Effects { promises: [(1, Output(Became { term: t1, role: Leader }))] }";
        let today = "Effects { promises: [(1, Output(Changed { epoch: t1, role: Chief }))] }";
        for _ in 0..2 {
            assert_eq!(names.difference(recorded, today), None);
        }
        assert_eq!(names.renamed(), 3);
        // Another type still has a field and a variant of these names.
        let other = "Effects { records: [Vote { term: t1, role: Leader }] }";
        assert_eq!(names.difference(other, other), None);
        // The next file was written after the change.
        names.next_file();
        assert_eq!(names.difference(today, today), None);
    }

    #[test]
    fn a_difference_is_shown_behind_todays_names() {
        let mut names = Names::default();
        let shown = names.difference("Sum { old: A, all: 1 }", "Sum { new: A, all: 2 }");
        assert_eq!(shown.as_deref(), Some("Sum { new: A, all: 1 }"));
        assert_eq!(names.difference("Vote(Yes)", "Vote(No)"), None);
        let shown = names.difference("Vote(No)", "Vote(No)");
        assert_eq!(shown.as_deref(), Some("Vote(No<not so before>)"));
    }

    #[test]
    fn ticks_of_timers_are_not_compared() {
        let (one, other) = ("[Arm(Election, 50..=100)]", "[Arm(Election, 150..=300)]");
        assert_eq!(same(&[(one, other)]), [true]);
        assert_eq!(same(&[("[1, 2..=3]", "[2, 2..=3]")]), [false]);
    }

    #[test]
    fn values_are_not_names() {
        for (one, other) in [
            ("Sum(1)", "Sum(2)"),
            ("to: n1", "to: n2"),
            ("open: true", "open: false"),
            ("Some(x)", "None"),
            (r#"Key("one")"#, r#"Key("two")"#),
            (r#"Key("a\"b")"#, r#"Key("a\"c")"#),
            ("Letter('a')", "Letter('b')"),
            (r"Letter('\'')", r"Letter('\n')"),
            ("[A]", "[A, A]"),
            ("A", "A(1)"),
        ] {
            assert_eq!(same(&[(one, other)]), [false], "{one} and {other}");
        }
    }

    /// A variant without fields is a value, too.
    #[test]
    fn a_word_that_replaces_another_only_sometimes_is_a_value() {
        let (yes, no) = ("Voted { vote: Yes }", "Voted { vote: No }");
        assert_eq!(same(&[(yes, yes), (yes, no)]), [true, false]);
        assert_eq!(same(&[(no, no), (yes, no)]), [true, false]);
        assert_eq!(same(&[(yes, no), (no, no)]), [true, false]);
    }

    #[test]
    fn texts_of_a_types_own_may_have_anything_in_them() {
        for text in ["the node's log, i3@t1: \"", "'", "(]}}", "é'é'é", "\"\\"] {
            assert_eq!(same(&[(text, text)]), [true], "{text}");
        }
    }
}
