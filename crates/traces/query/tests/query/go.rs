//! Patterns and strings mean what they mean to Go's `regexp` and `strconv`, which Tempo uses. `go/oracle.go` gives Go's answers.

use std::io::{Seek, Write};
use std::process::Command;
use std::sync::OnceLock;

use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree;
use proptest::test_runner::{Config, TestRunner};
use quorate_query::engine::Matcher;
use quorate_trace::wire::Batch;
use serde_json::{Value, json};

use crate::double::otlp;
use crate::equivalence::scaled;
use crate::nodes::scan;

/// Go's answers; `None` if Go is not installed.
fn ask_go(questions: impl Iterator<Item = Value>) -> Option<Vec<Value>> {
    // With an empty build cache, concurrent runs would each compile Go's standard library.
    static COMPILED: OnceLock<()> = OnceLock::new();
    let mut input = tempfile::tempfile().unwrap();
    let questions = Value::from_iter(questions).to_string();
    input.write_all(questions.as_bytes()).unwrap();
    input.rewind().unwrap();
    let oracle = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/go/oracle.go");
    let mut go = Command::new("go");
    go.args(["run", oracle]).stdin(input);
    let mut first = None;
    COMPILED.get_or_init(|| first = Some(go.output()));
    let Ok(output) = first.unwrap_or_else(|| go.output()) else {
        quorate_skip::skip("the comparison with Go", "go is not installed");
        return None;
    };
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    Some(serde_json::from_slice(&output.stdout).unwrap())
}

/// Texts from a fixed seed. `PROPTEST_CASES` asks for more of them.
fn generate(texts: impl Strategy<Value = String>) -> Vec<String> {
    let mut runner = TestRunner::deterministic();
    let text = |_| texts.new_tree(&mut runner).unwrap().current();
    (0..Config::default().cases * scaled(2, 8))
        .map(text)
        .collect()
}

/// Up to `most` of the pieces, which spaces separate.
fn joined(pieces: &'static str, most: usize) -> impl Strategy<Value = String> {
    let piece = select(Vec::from_iter(pieces.split_ascii_whitespace()));
    prop::collection::vec(piece, 1..=most).prop_map(|pieces| pieces.concat())
}

fn span_named(name: &str) -> Batch {
    scan(otlp(1, &[("shop", name, 1, 1, 0, 0, 1, json!({}))]))
}

fn matches(matcher: &Matcher, trace: &Batch) -> bool {
    matcher.matches(&[trace.span(0)])
}

#[test]
fn patterns_match_what_they_match_in_go() {
    const PIECES: &str = r"a a k K é 1 - . . .* ^ $ | | * + ? *? ( ) (?: (a|k) (?i) (?i: (?-i) (?m) (?-s) (?U) (?) (?i-)
        (?P<n> (?<n> (?= { } {2} {1,} {0,1} {,1} {01} {2,1} {1,2,3} {1001} {id} [ ] [^ \ \w \W \d \D \s \S \b \B \A \z
        \< \> \- \_ \Q \E \x61 \x{e9} \x{d800} \x{} \141 \0 \1 \n \v \e \pL \p{Lu} \PN \p{^Greek} \p{Nope} \p{Any} \p{Cs} # & ~";
    const MEMBERS: &str = r"a k K é 1 - - -- ^ [ ] & && ~~ . a-z A-Z 0-9 \w \W \d \S \b \n \] \x{d800} \x{10ffff}
        \p{Ll} \P{Lu} [:alpha:] [:^upper:] [:space:] [:nope:] [: :]";
    const CHARACTERS: &str = "akK\u{212a}éλ1٣-<{]&\n\x0b ";
    let class = || joined(MEMBERS, 4).prop_map(|members| format!("[{members}]"));
    let framed = (joined(PIECES, 1), class(), joined(PIECES, 1));
    let mut patterns = generate(prop_oneof![
        4 => joined(PIECES, 5),
        1 => class(),
        1 => class().prop_map(|class| format!("(?i){class}+")),
        1 => framed.prop_map(|(before, class, after)| before + &class + &after),
    ]);
    let reported = [
        "GET /users/{id}",
        "a)|(.*",
        r"[\w-.]+",
        ".{0,1000}",
        r"\pL{1,20}",
        "",
        "a k",
    ];
    patterns.extend(reported.map(str::to_owned));
    let mut values = vec![String::new(), "a\nk".to_owned(), "aaa".to_owned()];
    for one in CHARACTERS.chars() {
        values.extend([
            format!("{one}"),
            format!("a{one}"),
            format!("{one}k"),
            format!("{one}{one}"),
        ]);
    }
    // A pattern that consists of literals matches its own text.
    let own = |pattern: &str| [pattern.to_owned(), pattern.replace('\\', "")];
    let questions = patterns.iter().map(
        |pattern| json!({"pattern": pattern, "values": ([&values[..], &own(pattern)].concat())}),
    );
    let Some(answers) = ask_go(questions) else {
        return;
    };
    let traces: Vec<_> = values.iter().map(|value| span_named(value)).collect();
    let (mut refused, mut matching) = (0, 0);
    for (pattern, expected) in patterns.iter().zip(answers) {
        let own = own(pattern).map(|value| span_named(&value));
        let found = Matcher::new(&format!("{{ name =~ `{pattern}` }}")).map(|matcher| {
            let all = traces.iter().chain(&own);
            let found = all.filter(|trace| matches(&matcher, trace));
            Vec::from_iter(found.map(|trace| trace.span(0).name))
        });
        assert_eq!(json!(found.as_ref().ok()), expected, "{pattern}: {found:?}");
        refused += usize::from(expected.is_null());
        matching += usize::from(!expected[0].is_null());
    }
    assert!(refused > patterns.len() / scaled(16, 10), "{refused}");
    assert!(matching > patterns.len() / scaled(6, 4), "{matching}");
}

#[test]
fn strings_that_go_accepts_have_the_same_content() {
    const PIECES: &str = r#"a é 0 7 f u ' \ \\ \" \a \b \f \n \r \t \v \x \x4 \x41 \xc3\xa9 \xff \1 \101 \303\251 \400
        \u00e9 \u003c \u00e \ud83d \U0001F600 \U00110000 \x+1"#;
    let mut literals = generate(joined(PIECES, 4).prop_map(|text| format!("\"{text}\"")));
    literals.push("`a\r\n\\n`".to_owned());
    let Some(answers) = ask_go(literals.iter().map(|literal| json!({ "literal": literal }))) else {
        return;
    };
    let mut accepted = 0;
    for (literal, bytes) in literals.iter().zip(answers) {
        let matcher = Matcher::new(&format!("{{ name = {literal} }}"));
        if let Ok(bytes) = serde_json::from_value::<Vec<u8>>(bytes) {
            let trace = span_named(&String::from_utf8_lossy(&bytes));
            assert!(matcher.is_ok_and(|one| matches(&one, &trace)), "{literal}");
            accepted += 1;
        }
    }
    assert!(accepted > literals.len() / scaled(6, 4), "{accepted}");
}

#[test]
fn strings_may_have_surrogate_pairs_and_the_escapes_of_patterns() {
    let matcher = Matcher::new(r#"{ name =~ "\ud83d\ude00\d\." }"#).unwrap();
    assert!(matches(&matcher, &span_named("😀1.")));
    for literal in [r"\ud83d", r"\u00e", r"\xg0", r"\400"] {
        let error = Matcher::new(&format!("{{ name = \"{literal}\" }}")).unwrap_err();
        assert!(error.to_string().contains(literal), "{error}");
    }
}
