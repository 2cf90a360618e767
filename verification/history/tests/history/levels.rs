//! Textbook histories, their reports, and the histories that a level cannot be checked on.

use quorate_history::Level::*;
use quorate_history::{CheckError, History, Level, Operation, Step, Value, Violation, check};

/// Parses sessions that are separated by `|`, transactions by `;` and steps by `,`. Keys begin at 0.
fn history(text: &str) -> History {
    let text = text
        .replace('|', "\n=====\n")
        .replace(';', "\n-----\n")
        .replace(',', "\n");
    let mut history = History::parse(&text).unwrap();
    history.initial = 0.into();
    history
}

fn violated(text: &str) -> Vec<Level> {
    let levels = Level::ALL[1..].iter().copied();
    levels
        .filter(|&level| check(&history(text), level).unwrap().is_violated())
        .collect()
}

#[test]
fn each_anomaly_violates_exactly_its_levels() {
    let cases: &[(&str, &[Level])] = &[
        ("w x 1; w x 2 | r x 1; r x 2", &[]),
        ("w x 1; r y 0 | w y 1; r x 0", &[Sequential]),
        ("r x 0, w x 1 | r x 0, w x 2", &[Sequential]),
        (
            "w x 1 | r x 1; w y 1 | r y 1; w z 1 | r z 1; r x 0",
            &[Sequential, Causal],
        ),
        (
            "w x 1 | w x 2 | r x 1; r x 2 | r x 2; r x 1",
            &[Sequential, Causal, MonotonicReads],
        ),
        (
            "w x 1, w y 1 | r x 0, r y 1",
            &[Sequential, Causal, ReadAtomic],
        ),
        (
            "w x 1, w y 1 | r y 1, r x 0",
            &[
                Sequential,
                Causal,
                ReadAtomic,
                ReadCommitted,
                MonotonicReads,
            ],
        ),
        (
            "w x 1; r x 0",
            &[Sequential, Causal, ReadAtomic, ReadYourWrites],
        ),
        (
            "w x 1 | r x 1; r x 0",
            &[Sequential, Causal, MonotonicReads],
        ),
        (
            "w x 1; w y 1 | r y 1; r x 0",
            &[Sequential, Causal, MonotonicWrites],
        ),
        (
            "w x 1; w x 2 | r x 2; r x 1",
            &[Sequential, Causal, MonotonicReads, MonotonicWrites],
        ),
        (
            "w x 1 | r x 1; w y 1 | r y 1; r x 0",
            &[Sequential, Causal, WritesFollowReads],
        ),
        ("w x 1, w x 2 | r x 1", &Level::ALL[1..]),
        ("r x 7", &Level::ALL[1..]),
    ];
    for (text, expected) in cases {
        assert_eq!(violated(text), *expected, "{text}");
    }
}

#[test]
fn a_stale_read_is_reported_without_the_other_operations() {
    let history = History::from_iter([
        Operation::new("anna", [Step::write("x", 1)]).between(0, 10),
        Operation::new("ben", [Step::read("x", 1)]).between(5, 15),
        Operation::new("carl", [Step::write("y", 7)]).unknown_since(12),
        Operation::new("anna", [Step::cas("x", 1, 2)]).between(20, 30),
        Operation::new("ben", [Step::read("y", 7), Step::read("x", 1)]).between(40, 50),
        Operation::new("anna", [Step::read("x", 2)]).between(45, 60),
    ]);
    let verdict = check(&history, Linearizable).unwrap();
    assert_eq!(verdict.violation().unwrap().origins(), [0, 3, 4]);
    let expected = "\
linearizable is violated by 3 operations:

  session anna  |- #1 write x = 1 -| |- #2 cas x from 1 to 2 -|
  session ben                                                   |- #3* read x = 1 -|

  #1  write x = 1  (session anna, operation 0)
  #2  cas x from 1 to 2  (session anna, operation 3)
  #3* read x = 1  (session ben, operation 4)
      recorded as: read y = 7; read x = 1
  * Steps that do not matter are left out.

  These requirements form a cycle:
  - #1 precedes #2, because it ended before #2 started.
  - #2 precedes #1, because both write x, and #3 reads it from #1 although #2 precedes #3.";
    assert_eq!(verdict.to_string(), expected);
}

#[test]
fn a_read_of_a_failed_write_names_that_write() {
    let history = History::from_iter([
        Operation::new(0, [Step::write("x", 1)])
            .between(0, 1)
            .failed(),
        Operation::new(1, [Step::read("x", 1)]).between(2, 3),
    ]);
    for &level in Level::ALL {
        let report = check(&history, level).unwrap().to_string();
        assert!(
            report.ends_with("#2 reads x = 1, but #1 failed and so had no effect."),
            "{report}"
        );
    }
}

#[test]
fn an_unknown_write_happens_late_or_never_but_once() {
    let holds =
        |values: &[Option<u64>]| {
            let mut history = History::from_iter([
                Operation::new(0, [Step::write("x", 7)]).unknown_since(0),
                Operation::new(0, [Step::write("x", 1)]).between(1, 2),
            ]);
            let reads = (3..).step_by(2).zip(values);
            history.extend(reads.map(|(at, &value)| {
                Operation::new(0, [Step::read("x", value)]).between(at, at + 1)
            }));
            [Linearizable, Sequential, Causal].map(|level| check(&history, level).unwrap().holds())
        };
    assert_eq!(holds(&[Some(1), Some(1)]), [true; 3]);
    assert_eq!(holds(&[Some(1), Some(7)]), [true; 3]);
    assert_eq!(holds(&[Some(1), Some(7), Some(1)]), [false; 3]);
}

#[test]
fn markup_in_values_is_escaped_in_the_page() {
    let history = History::from_iter([Operation::new(
        "<b>",
        [Step::read("a&b", "</svg><script>\u{1b}")],
    )]);
    let verdict = check(&history, Causal).unwrap();
    assert!(!verdict.to_string().contains('\u{1b}'));
    let html = verdict.violation().unwrap().to_html();
    let page = roxmltree::Document::parse(html.strip_prefix("<!DOCTYPE html>").unwrap()).unwrap();
    assert!(
        !page
            .descendants()
            .any(|node| node.has_tag_name("script") || node.has_tag_name("b"))
    );
    assert_eq!(
        page.descendants()
            .filter(|node| node.attribute("class") == Some("ok"))
            .count(),
        1
    );
}

#[test]
fn linearizability_needs_times() {
    let error = check(&history("w x 1"), Linearizable).unwrap_err();
    assert_eq!(
        error,
        CheckError::MissingTime {
            operation: 0,
            line: Some(1)
        }
    );
    let reversed = History::from_iter([Operation::new(0, [Step::write("x", 1)]).between(2, 1)]);
    assert_eq!(
        check(&reversed, Causal).unwrap_err().to_string(),
        "operation 0 ends before it starts"
    );
}

#[test]
fn a_repeated_value_is_an_error_only_if_the_verdict_depends_on_it() {
    let causal = |text: &str| check(&history(&format!("w z 1 | w z 1 | r z 1 | {text}")), Causal);
    assert!(causal("w x 1 | r x 1").unwrap().holds());
    assert!(causal("w x 1; r x 0").unwrap().is_violated());
    let error = causal("w x 1; r y 0 | w y 1; r x 0")
        .unwrap_err()
        .to_string();
    assert!(
        error.starts_with("the operation at line 5 reads z = 1, which several writes can explain"),
        "{error}"
    );
}

#[test]
fn steps_that_hide_the_order_of_versions_are_errors() {
    let causal = |steps: [Step; 2]| {
        let mut history = history("w x 1; r y 0 | w y 1; r x 0");
        history.extend(steps.map(|step| Operation::new("other", [step])));
        check(&history, Causal).unwrap_err()
    };
    let error = causal([Step::write("z", 1), Step::mismatch("z", 2)]);
    assert!(
        matches!(error, CheckError::UnknownValue { operation: 5, .. }),
        "{error}"
    );
    let error = causal([Step::write("z", "a"), Step::append("z", "b")]);
    assert_eq!(
        error,
        CheckError::WrittenAndAppended {
            key: Value::from("z")
        }
    );
}

/// Returns the violation of three operations that follow each other.
fn report(first: Step, second: Step, last: &[Step], level: Level) -> Violation {
    let history = History::from_iter([
        Operation::new("a", [first]).between(0, 1),
        Operation::new("a", [second]).between(2, 3),
        Operation::new("a", last.to_vec()).between(4, 5),
    ]);
    check(&history, level).unwrap().violation().unwrap().clone()
}

#[test]
fn an_operation_without_some_steps_is_marked_and_shown_as_recorded() {
    let write = |value: u32| Step::write("k", value);
    let last = [Step::write("j", 1), Step::read("k", 1)];
    let violation = report(write(1), write(2), &last, Linearizable);
    for report in [violation.to_string(), violation.to_html()] {
        assert!(
            report.contains("recorded as: write j = 1; read k = 1"),
            "{report}"
        );
    }
    for report in [violation.to_string(), violation.to_svg()] {
        assert!(
            report.contains("* read k") && report.contains("are left out"),
            "{report}"
        );
    }
    let whole = report(write(1), write(2), &last[1..], Linearizable);
    assert!(!whole.to_string().contains('*'));
}

#[test]
fn a_read_of_a_list_is_shown_whole_with_the_element_that_it_lacks() {
    let (number, text) = (
        |it: u32| Step::append("k", it),
        |it: &str| Step::append("k", it),
    );
    for (first, second, read, reason) in [
        (number(5), number(8), Step::read("k", vec![5]), "lacks 8"),
        (text("x"), text("y"), Step::read("k", "x"), r#"lacks "y""#),
        (
            number(5),
            number(8),
            Step::read("k", vec![5, 8, 9]),
            "reads k = [5, 8, 9], but no operation wrote 9",
        ),
    ] {
        for level in [Linearizable, Sequential, Causal, ReadYourWrites] {
            let violation = report(
                first.clone(),
                second.clone(),
                std::slice::from_ref(&read),
                level,
            );
            assert!(violation.reasons().concat().contains(reason), "{violation}");
            for report in [
                violation.to_string(),
                violation.to_svg(),
                violation.to_html(),
            ] {
                assert!(report.contains(&read.to_string()), "{report}");
                assert!(
                    !report.contains("null") && !report.contains("initial"),
                    "{report}"
                );
            }
        }
    }
}

#[test]
fn a_stale_read_of_a_delete_is_not_called_unwritten() {
    let steps = [
        Step::write("k", Value::Nil),
        Step::write("k", 1),
        Step::read("k", Value::Nil),
    ];
    let timed = (0..)
        .zip(steps)
        .map(|(at, step)| Operation::new(0, [step]).between(2 * at, 2 * at + 1));
    let mut history: History = timed.collect();
    history.initial = 0.into();
    let verdict = check(&history, Linearizable).unwrap();
    assert_eq!(verdict.violation().unwrap().origins(), [0, 1, 2]);
}

#[test]
fn an_append_to_one_key_does_not_change_the_values_of_another() {
    let steps = [
        Step::append("list", 1),
        Step::write("k", ""),
        Step::read("k", Value::Nil),
    ];
    let history: History = steps
        .into_iter()
        .map(|it| Operation::new(0, [it]))
        .collect();
    assert!(check(&history, Sequential).unwrap().is_violated());
}
