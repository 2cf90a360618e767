//! Input that a check would not cover is refused, or is reported in a note.

use quorate_history::{Format, Note, ParseError, Parsed};

const WRITE: &str = "0 :invoke :write 1\n0 :ok :write 1\n";
const READ: &str = "1 :invoke :read nil\n1 :ok :read 1\n";

fn assert_refused(text: &str, expected: &str) {
    let error = Parsed::new(text, None).expect_err(text).to_string();
    assert!(error.starts_with(expected), "{text}: {error}");
}

#[test]
fn a_file_without_operations_is_refused_in_every_format() {
    for (format, text) in [
        (Format::Json, "[]"),
        (Format::Json, r#"{"initial": 0}"#),
        (Format::JepsenEdn, "() ; nothing"),
        (
            Format::JepsenEdn,
            "{:process :nemesis :type :info :f :start}",
        ),
        (Format::JepsenJson, "[]"),
        (Format::JepsenLog, ":nemesis :info :start nil"),
        (Format::Awdit, "-----\n====="),
        (Format::Plume, "\n"),
        (Format::DbcopJson, r#"{"data": [[], []]}"#),
        (Format::DbcopText, "// nothing\n---"),
    ] {
        assert_eq!(
            Parsed::new(text, Some(format)).unwrap_err(),
            ParseError::Empty,
            "{text}"
        );
    }
}

#[test]
fn times_are_required_of_all_operations_or_none() {
    let timed = r#"{"session": 1, "start": 0, "end": 1, "steps": []}"#;
    for (fields, missing) in [
        (r#""start": 2"#, "end"),
        (r#""start": 2, "end": null"#, "end"),
        (r#""end": 2"#, "start"),
        (r#""outcome": "ok""#, "start"),
        (r#""outcome": "unknown""#, "start"),
    ] {
        let text = format!("{timed}\n{{\"session\": 2, \"steps\": [], {fields}}}");
        assert_refused(&text, &format!("line 2: expected the field \"{missing}\""));
    }
}

#[test]
fn a_damaged_event_in_a_log_is_refused() {
    for event in [
        "0 :okk :write 1",
        "0 ok :write 1",
        "0 :ok write 1",
        "0 :ok",
        "O :ok :write 1",
        ":ok :write 1",
        "0 :ok :write 1 INFO jepsen.util - 1 :invoke :read nil",
        ":nemesis :info :start nil 0 :ok :write 1",
    ] {
        for prefix in ["", "INFO  jepsen.util - "] {
            let text = format!("0 :invoke :write 1\n{prefix}{event}\n{READ}");
            assert_refused(&text, "line 2: expected one event");
        }
    }
    assert_refused("0 :invoke :write", "line 1: expected a value");
}

#[test]
fn a_completion_must_match_its_invocation() {
    for (invoked, completed) in [
        (":f :write :value 1", ":f :read :value 2"),
        (":f :write :value 1", ":f :write :value 2"),
        (":f :get :key 1", ":f :get :key 2 :value 1"),
        (":f :read :value [1 nil]", ":f :read :value [2 1]"),
        (":f :txn :value [[:r 1 nil]]", ":f :txn :value []"),
        (":value [[:w 1 1]]", ":value [[:w 1 1] [:r 2 5]]"),
    ] {
        let text = format!("{{:type :invoke {invoked}}}\n{{:type :ok {completed}}}");
        assert_refused(
            &text,
            "line 2: the completion does not match the invocation at line 1",
        );
    }
    assert_refused(
        "{:type :invoke :f :read :process 0}\n{:type :ok :f :read :proces 0}",
        "line 2: expected a process",
    );
}

#[test]
fn a_repeated_field_is_refused() {
    for text in [
        r#"{"session": 1, "steps": [["read", 1, 1]], "steps": []}"#,
        r#"{"initial": 1} {"initial": 2}"#,
        "{:type :ok :f :read :value 1 :value nil}",
        r#"{"type": "ok", "f": "read", "type": "fail"}"#,
        r#"{"data": [], "data": []}"#,
    ] {
        let error = Parsed::new(text, None).unwrap_err();
        assert!(
            matches!(error, ParseError::RepeatedField { .. }),
            "{text}: {error}"
        );
    }
    let access = r#"{"variable": 0, "version": 1}"#;
    for fields in [
        format!(r#""events": [{{"Read": {access}, "Write": {access}}}]"#),
        format!(r#""events": [], "events": [{{"Read": {access}}}]"#),
    ] {
        let text = format!(r#"[[{{{fields}, "committed": true}}]]"#);
        assert_refused(&text, "line 1: expected arrays of transactions");
    }
}

#[test]
fn skipped_input_and_missing_events_are_noted() {
    let notes = |text: &str| Parsed::new(text, None).expect(text).notes;
    assert_eq!(notes(&format!("{WRITE}\n{READ}")), []);
    for (lines, expected, is_gap) in [
        (
            "Worker 0 starting\n{:process 0 :type :ok :f :read}",
            "not events: 2 (first at line 3)",
            false,
        ),
        (":nemesis :info :start nil", "nemesis: 1", false),
        (
            "2 :invoke :read nil\n2 :ok :read 1 2",
            "after the value: 1",
            false,
        ),
        (
            "2 :invoke :read nil\n2 :ok :read \"\"",
            "shown as null: 1",
            false,
        ),
        (
            "2 :invoke :read nil\n2 :fail :read nil",
            "failed operations",
            false,
        ),
        (
            "2 :invoke :read nil\n2 :info :read nil",
            "unknown outcome",
            false,
        ),
        (
            "2 :invoke :txn []\n2 :ok :txn []",
            "without steps: 1",
            false,
        ),
        ("2 :invoke :read nil", "end of the file: 1", false),
        (
            "1 :invoke :read nil",
            "next of their process: 1 (first at line 3)",
            true,
        ),
        ("2 :ok :read 1", "without an invocation: 1", true),
        ("2 :info :write 2", "without an invocation: 1", true),
    ] {
        let notes = notes(&format!("{WRITE}{lines}\n{READ}"));
        assert!(
            notes[0].to_string().contains(expected),
            "{lines}: {notes:?}"
        );
        assert_eq!(notes.iter().any(Note::is_gap), is_gap, "{lines}");
    }
    for text in [WRITE, "w x 1", "w(1,1,1,1)", "[x:=1]"] {
        assert!(
            notes(text)[0]
                .to_string()
                .starts_with("no successful operation reads")
        );
    }
}

#[test]
fn markdown_is_not_taken_for_edn() {
    assert_eq!(Format::detect("# Quorate\n\nText."), None);
}
