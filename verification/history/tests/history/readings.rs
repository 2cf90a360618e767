//! Files that can be read in several ways, and files that other checkers have misjudged.

use quorate_history::plan::{Plan, Request, Status};
use quorate_history::{Keys, Note, Order, Parsed, ReadOptions};

/// Returns `holds`, `fails`, or the reason why the file has no verdict.
fn status_with(text: &str, options: ReadOptions) -> String {
    let readings = match Parsed::readings(text, &options) {
        Ok(readings) => readings,
        Err(error) => return error.to_string(),
    };
    let plan = Plan::new(
        readings,
        Request {
            options,
            ..Request::default()
        },
    );
    plan.run();
    match plan.status(&plan.findings("panicked")) {
        Status::Holds => "holds".to_owned(),
        Status::Fails => "fails".to_owned(),
        Status::Unusable(why) => why,
    }
}

#[track_caller]
fn assert_status(text: &str, expected: &str) {
    let status = status_with(text, ReadOptions::default());
    let is_word = ["holds", "fails"].contains(&expected);
    assert!(
        status == expected || (!is_word && status.contains(expected)),
        "{text}: {status}"
    );
}

/// Returns the log of operations that follow each other. Each is `FUNCTION VALUE` or `FUNCTION VALUE => RESULT`.
fn log(operations: &[&str]) -> String {
    let events = operations.iter().map(|operation| {
        let (function, values) = operation.split_once(' ').unwrap();
        let (value, result) = values.split_once(" => ").unwrap_or((values, values));
        format!("0 :invoke :{function} {value}\n0 :ok :{function} {result}\n")
    });
    events.collect()
}

/// Returns a read of nil by process 1 and a write by `writer`, in the order of lines, with `field` set to `stamps`.
fn read_and_write(writer: u8, field: &str, stamps: [&str; 4]) -> String {
    let [a, b, c, d] = stamps.map(|it| format!(":{field} {it}"));
    format!(
        "{{:process 1 :type :invoke :f :read :value nil {a}}} {{:process 1 :type :ok :f :read :value nil {b}}}
         {{:process {writer} :type :invoke :f :write :value 1 {c}}} {{:process {writer} :type :ok :f :write :value 1 {d}}}"
    )
}

#[test]
fn times_and_indices_that_contradict_the_lines_are_checked_too() {
    for (field, stamps) in [
        ("time", ["50", "60", "10", "20"]),
        ("time", ["9.5", "10.25", "-1", "9.25"]),
        (
            "time",
            [r#""10:03""#, r#""10:04""#, r#""10:01""#, r#""10:02""#],
        ),
        ("index", ["2", "3", "0", "1"]),
    ] {
        let text = read_and_write(0, field, stamps);
        assert_status(&text, "holds with `--order lines`");
        assert_status(&text, &format!("violated with `--order {field}`"));
        assert!(
            Parsed::new(&text, None)
                .unwrap()
                .notes
                .iter()
                .any(Note::is_guess)
        );
    }
    // Jepsen's own times are often slightly out of order.
    assert_status(&read_and_write(0, "time", ["1", "4", "3", "5"]), "holds");
    assert_status(&read_and_write(0, "time", ["0"; 4]), "holds");
}

#[test]
fn an_order_in_which_the_events_do_not_pair_up_is_not_passed_over() {
    for text in [
        read_and_write(1, "time", ["1", "4", "2", "3"]),
        read_and_write(0, "time", ["5", "6", "1", "nil"]),
    ] {
        assert_status(&text, "choose an order with --order");
        let mut options = ReadOptions::default();
        options.order = Some(Order::Lines);
        assert_eq!(status_with(&text, options), "holds");
    }
}

#[test]
fn pairs_are_keys_only_if_the_file_shows_it_or_the_verdict_is_the_same() {
    let (first, second) = ("write [1 7]", "write [2 8]");
    assert_status(&log(&[first, second, "read [1 nil] => [1 7]"]), "holds");
    assert_status(&log(&[first, second, "read nil => [2 8]"]), "holds");
    assert_status(&log(&[first, second, "read nil => [2 7]"]), "fails");
    let stale = log(&[first, second, "read nil => [1 7]"]);
    assert_status(
        &stale,
        "violated with `--keys none`, holds with `--keys value`",
    );
    let mut options = ReadOptions::default();
    options.keys = Some(Keys::None);
    assert_eq!(status_with(&stale, options.clone()), "fails");
    assert!(status_with("r x 1", options).contains("only for Jepsen's formats"));
    assert_status(
        &log(&[first, "write 8", "read [1 nil] => [1 7]"]),
        "line 3: expected a value [KEY VALUE]",
    );
}

#[test]
fn keyed_operations_have_several_forms() {
    for (change, result) in [
        ("cas [1 7 8]", "8"),
        ("cas [1 [7 8]]", "8"),
        ("write [1 8] => nil", "8"),
        ("delete 1", "nil"),
        ("delete [1 nil]", "nil"),
    ] {
        for (result, expected) in [(result, "holds"), ("7", "fails")] {
            let read = format!("read [1 nil] => [1 {result}]");
            assert_status(&log(&["write [1 7]", change, &read]), expected);
        }
    }
}

#[test]
fn the_value_of_a_lock_may_be_its_name_or_its_owner() {
    assert_status(
        &log(&["acquire :a", "acquire :b"]),
        "holds with `--keys value`, violated with `--keys none`",
    );
    assert_status(&log(&["acquire nil => 1", "acquire nil => 2"]), "fails");
    assert_status(&log(&["acquire nil => false"]), "a lock that was refused");
}

#[test]
fn a_zero_that_nobody_wrote_may_be_the_initial_value() {
    for text in [&log(&["read nil => 0"]), "[x==0]", "w(1,0,1,1)\nr(2,0,1,2)"] {
        assert_status(
            text,
            "holds with `--initial 0`, violated with `--initial null`",
        );
    }
    assert_status(
        &log(&["read nil => 0", "read nil"]),
        "holds with `--initial 0 --ignore-nil-reads`",
    );
    assert_status(&log(&["write 1", "read nil => 0"]), "fails");
    assert_status("r(2,0,1,2)", "holds");
}

#[test]
fn an_empty_read_is_certainly_absent_only_among_appends() {
    let read = r#"get nil => """#;
    assert_status(&log(&[read, r#"append "a""#]), "holds");
    assert_status(
        &log(&[read, r#"put "a""#]),
        "holds with `--empty-reads absent`",
    );
    assert_status(
        &log(&[read, r#"put """#]),
        "holds with `--empty-reads absent`",
    );
    assert_status(&log(&["get nil", r#"put """#, read]), "holds");
    let mut options = ReadOptions::default();
    options.initial = Some("".into());
    assert_eq!(status_with(&log(&[read]), options), "holds");
}

#[test]
fn a_history_without_an_observation_does_not_hold() {
    for text in [
        &log(&["write 1"]),
        "w x 1",
        "0 :invoke :read nil\n0 :info :read nil",
    ] {
        assert_status(text, "nothing can be checked");
    }
    let mut options = ReadOptions::default();
    options.ignore_nil_reads = true;
    assert!(
        status_with(&log(&["write 1", "read nil"]), options).contains("nothing can be checked")
    );
}

#[test]
fn a_missing_invocation_may_be_the_cause_of_a_violation() {
    let read = log(&["read nil => 2"]);
    assert_status(&format!("1 :info :write 2\n{read}"), "events are missing");
    assert_status(&format!("0 :invoke :write 1\n{read}"), "fails");
    let named = r#"{:process "a" :type :info :f :write :value 2}
        {:process "b" :type :invoke :f :read} {:process "b" :type :ok :f :read :value 2}"#;
    assert_status(named, "events are missing");
}

#[test]
fn input_that_would_be_misread_is_refused() {
    for (text, expected) in [
        (
            log(&["write k 1", "read k 2"]).as_str(),
            "line 1: expected one value",
        ),
        (
            &log(&["append 2", "append 1", "read nil => #{1 2}"]),
            "sets are not supported",
        ),
        (
            "{:type :invoke :f :read} {:type :ok :f :read :result 5}",
            "the result of the read in `value`",
        ),
        (
            "{:type :ok :f :write :key 1 :value 1} {:type :ok :f :read :value nil}",
            "the field `key`",
        ),
    ] {
        assert_status(text, expected);
    }
}

#[test]
fn assumptions_about_fields_and_sessions_are_noted() {
    for (text, expected) in [
        (
            "{:process 0 :type :ok :f :read :value 1 :table 2 :node 3}",
            "skipped fields: 1 (first at line 1): node, table",
        ),
        ("{:type :ok :f :read :value 1}", "no event has a process"),
        (
            r#"{"session": 1, "start": 0, "end": 5, "steps": [["write", 1, 1]]}
               {"session": 1, "start": 5, "end": 9, "steps": [["read", 1, null]]}"#,
            "concurrent with it: 1 (first at line 2)",
        ),
    ] {
        let note = Parsed::new(text, None).unwrap().notes[0].to_string();
        assert!(note.contains(expected), "{note}");
    }
}

#[test]
fn anomalies_that_other_checkers_have_missed_are_found() {
    for operations in [
        // A value that nobody wrote: <https://github.com/jepsen-io/elle/issues/8>.
        &["txn [[:w :k 4]]", "txn [[:r :k nil]] => [[:r :k 5]]"][..],
        // Reads of later appends, invoked without a result: <https://github.com/jepsen-io/elle/issues/21>.
        &[
            "txn [[:r :a] [:append :b 3]] => [[:r :a [4]] [:append :b 3]]",
            "txn [[:append :a 4]]",
        ],
        &["txn [[:r :a] [:append :a 3]] => [[:r :a [3]] [:append :a 3]]"],
    ] {
        assert_status(&log(operations), "fails");
    }
}
