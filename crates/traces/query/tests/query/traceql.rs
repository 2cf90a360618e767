//! The syntax and the meaning of TraceQL on single traces, and a seeded fuzz test of its parser.

use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use quorate_query::engine::Matcher;
use serde_json::json;

use crate::double::{Double, Sketch, otlp};
use crate::equivalence::scaled;
use crate::nodes::{call, scan};

fn matches(q: &str, spans: &[Sketch<'_>]) -> bool {
    let matcher = Matcher::new(q).unwrap_or_else(|error| panic!("{q}: {error}"));
    matcher.matches(&scan(otlp(1, spans)).spans().collect::<Vec<_>>())
}

#[test]
fn expressions_have_tempos_precedence_and_types() {
    let attributes = json!({"attributes": [
        {"key": "n", "value": {"intValue": "7"}},
        {"key": "a-b", "value": {"doubleValue": 0.5}},
        {"key": "with \"space\"", "value": {"stringValue": "one\ntwo"}},
    ]});
    let trace = [("shop", "GET /", 2, 1, 0, 0, 1_500, attributes)];
    for (q, expected) in [
        ("{ .n + 1 * 2 = 9 }", true),
        ("{ (.n + 1) * 2 = 16 }", true),
        ("{ .n - 1 - 1 = 5 && .n -1 = 6 }", true),
        ("{ 2 ^ 3 ^ 2 = 512 && -.n = -7 }", true),
        ("{ .n / 2 = 3 && .n / 2.0 = 3.5 && .n % 4 = 3 }", true),
        ("{ .a-b = .5 && .a-b < .n && .a-b = 5e-1 }", true),
        (
            "{ duration = 1s + 500ms && duration > 2 * 700ms && duration < 1m30s }",
            true,
        ),
        ("{ .n / 0 = 0 || .n / 0 != 0 }", false),
        ("{ .n * maxInt > 0 }", false),
        ("{ .missing + 1 != 0 || .missing != 1 }", false),
        ("{ true || true && false }", false),
        (r#"{ span."with \"space\"" =~ "one.two" }"#, true),
        ("// comment\n{ .n /* seven */ = 7 }", true),
        ("{ nil = .missing && nil != .n }", true),
        ("count() = 1 | { .n = 7 }", true),
        ("{} | sum(.n) + min(.a-b) = 7.5", true),
        ("{} | 2 < max(.missing)", false),
    ] {
        assert_eq!(matches(q, &trace), expected, "{q}");
    }
}

#[test]
fn odd_traces_have_a_structure_too() {
    let span = |name, id, parent, end| ("shop", name, 1, id, parent, 0, end, json!({}));
    let orphans = [span("a", 2, 9, 5), span("b", 3, 2, 5), span("c", 4, 3, 5)];
    assert!(matches(
        "{name=`a`} >> {name=`c` && nestedSetLeft = 0}",
        &orphans
    ));
    let cycle = [span("a", 1, 2, 5), span("b", 2, 1, 5)];
    assert!(matches("{} | count() = 2", &cycle));
    assert!(!matches("{} >> {}", &cycle));
    let mut unfinished = span("a", 1, 0, 0);
    unfinished.7 = json!({"endTimeUnixNano": "0"});
    assert!(matches(
        "{} | count() = 1 | {duration = 5ms}",
        &[unfinished, span("a", 1, 0, 5)]
    ));
    let deep: Vec<_> = (1..=3_000).map(|id| span("a", id, id - 1, 5)).collect();
    assert!(matches(
        "{nestedSetParent < 0} >> {} | count() = 2999",
        &deep
    ));
}

#[test]
fn invalid_queries_are_refused() {
    for q in [
        "true",
        "{ 1 + 1 }",
        "{ status }",
        "{ .a == 4 }",
        "{ span. }",
        "{ 1 + `a` = 2 }",
        "{ .a = 1 / 0 }",
        "{ parent.a = 1 }",
        "{ .a = 5xs }",
        "{} + {}",
        "{} >= {}",
        "3 > 2",
        "{} | by()",
        "{} | topk(1)",
        "{} | max() > 1",
        "{} with(extrapolate=1)",
        "{} with(",
        "{} | rate() | topk(0)",
        "{} | rate() + 5",
        "({} | rate()) >> {}",
        "{} | rate() | rate()",
        "{} | quantile_over_time(duration, 2)",
        "{} | compare({}) | topk(1)",
        "{} | compare({}, 0)",
        "{} | compare({}, 1, 5, 4)",
        "({} | rate()) > ({} | rate())",
    ] {
        let error = Matcher::new(q).unwrap_err().to_string();
        assert!(!error.contains("query_range"), "{q} is taken for metrics");
    }
}

#[test]
fn operands_that_can_never_match_are_explained() {
    for (q, explanation) in [
        (r#"{ duration > "100ms" }"#, "a duration without quotes"),
        (
            r#"{ "100ms" = traceDuration }"#,
            "a duration without quotes",
        ),
        ("{ status = 2 }", "one of error, ok, unset"),
        ("{ kind != error }", "one of server, client"),
        (r#"{ status = "ERROR" }"#, "one of error, ok, unset"),
        ("{ name > 5 }", "a string in quotes"),
        ("{ duration = name }", "different types"),
        ("{ name + 1 = 2 }", "must be numbers"),
        ("{} | avg(name) > 1", "must be a number"),
        ("{} | sum_over_time(status)", "not a number"),
    ] {
        let error = Matcher::new(q).unwrap_err().to_string();
        assert!(error.contains(explanation), "{q}: {error}");
    }
    let trace = [("shop", "404", 2, 1, 0, 0, 5, json!({}))];
    let q = r#"{ name = 404 && status = "unset" && span:childCount = "0" }"#;
    assert!(matches(q, &trace));
}

#[test]
fn the_largest_queries_do_not_overflow_the_stack() {
    let trace = [("shop", "a", 1, 1, 0, 0, 5, json!({}))];
    for (start, repeated, end) in [
        ("{ duration", " + duration", " > 0 }"),
        ("{}", " !> {}", ""),
        ("{} | count()", " + count()", " > 0"),
    ] {
        assert!(matches(
            &format!("{start}{}{end}", repeated.repeat(500)),
            &trace
        ));
        assert!(Matcher::new(&format!("{start}{}{end}", repeated.repeat(50_000))).is_err());
    }
    for opening in ["(", "{(", "{!", "{-", "{2^", "by("] {
        let (first, rest) = opening.split_at(usize::from(opening.starts_with('{')));
        assert!(Matcher::new(&format!("{first}{}", rest.repeat(50_000))).is_err());
    }
}

/// Valid queries are damaged at random. The server must answer or refuse each result.
#[test]
fn damaged_queries_are_answered_or_refused() {
    const PIECES: &[&str] = &[
        "",
        "",
        "{",
        "}",
        "(",
        ")",
        "|",
        "||",
        "&&",
        "!",
        "&",
        ">",
        "<",
        "~",
        "=",
        ",",
        ".",
        ":",
        "-",
        "+",
        "*",
        "/",
        "^",
        "%",
        "\"",
        "`",
        "\\",
        " ",
        "\n",
        "/*",
        "//",
        "é",
        "\u{0}",
        "0",
        "1e999",
        "1e-",
        "nil",
        "minInt",
        "9223372036854775807",
        "292y",
        "span.",
        "duration",
        "by(name)",
        "| count() > 1",
        "| rate()",
        "| topk(1)",
        "with(exemplars=1)",
        " * ({} | rate())",
    ];
    let lines = include_str!("../grafana/queries.txt").lines();
    let valid: Vec<_> = lines.filter(|line| line.starts_with(['{', '('])).collect();
    let edit = (any::<Index>(), 0..4usize, select(PIECES));
    let queries = (select(valid), prop::collection::vec(edit, 1..4)).prop_map(|(q, edits)| {
        let mut q: Vec<char> = q.chars().collect();
        for (at, removed, piece) in edits {
            let at = at.index(q.len() + 1);
            q.splice(at..q.len().min(at + removed), piece.chars());
        }
        String::from_iter(q)
    });
    let config = Config {
        cases: Config::default().cases * scaled(3, 6),
        failure_persistence: None,
        ..Config::default()
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let router = Double::new().router();
    let answered = std::cell::Cell::new(0);
    let rng = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let result = TestRunner::new_with_rng(config, rng).run(&queries, |q| {
        for path in ["search", "metrics/query", "v2/search/tag/name/values"] {
            let parameters = [("q", &*q), ("start", "1"), ("end", "1800000000")];
            let answer =
                runtime.block_on(call(&router, &format!("/tempo/api/{path}"), &parameters));
            prop_assert!(
                [200, 400].contains(&answer.status.as_u16()),
                "{}",
                answer.text()
            );
            answered.set(answered.get() + u32::from(answer.status == 200));
        }
        Ok(())
    });
    result.unwrap_or_else(|error| panic!("{error}"));
    assert!(answered.get() > scaled(50, 100), "{answered:?}");
}
