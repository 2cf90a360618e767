//! `quorate history check`, as a script sees it.

#![allow(clippy::unwrap_used, reason = "the helpers of tests may panic")]

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Stdio;

use quorate_tests::programs;
use quorate_tests::simulated;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

const STALE: &str = r#"{"session": "anna", "start": 0, "end": 10, "steps": [["write", "x", 1]]}
{"session": "anna", "start": 20, "end": 30, "steps": [["write", "x", 2]]}
{"session": "ben", "start": 25, "end": 28, "steps": [["read", "y", null]]}
{"session": "ben", "start": 40, "end": 50, "steps": [["read", "x", 1]]}"#;

/// Needs both an initial value and an ignored read.
const KNOSSOS: &str = "0 :invoke :read nil\n0 :ok :read 0\n0 :invoke :read nil\n0 :ok :read nil\n";

fn files() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    for (name, content) in [
        ("stale", STALE.as_bytes()),
        ("knossos", KNOSSOS.as_bytes()),
        ("untimed", b"w x 1\n=====\nr x 1\n".as_slice()),
        ("binary", b"\xff\xff".as_slice()),
    ] {
        fs::write(folder.path().join(name), content).unwrap();
    }
    folder
}

/// Asserts the exit status, and returns standard output followed by standard error.
fn check(folder: &TempDir, arguments: &str, status: i32) -> String {
    let mut command = programs::command(env!("CARGO_BIN_EXE_quorate"));
    command
        .current_dir(folder.path())
        .args(["history", "check"]);
    let output = command.args(arguments.split(' ')).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(status), "{arguments}: {text}");
    text
}

#[simulated(or_real_time)]
fn a_violation_is_printed_and_drawn() {
    let folder = files();
    let text = check(&folder, "stale --diagram stale.svg", 1);
    assert!(
        text.starts_with("stale: 4 operations\n  linearizable  violated\n"),
        "{text}"
    );
    assert!(
        text.contains("|- #3 read x = 1 -|") && !text.contains("Knossos"),
        "{text}"
    );
    let image = fs::read_to_string(folder.path().join("stale.svg")).unwrap();
    assert!(
        roxmltree::Document::parse(&image)
            .unwrap()
            .root_element()
            .has_tag_name("svg")
    );
    check(&folder, "stale --level sequential,causal", 0);
}

#[simulated(or_real_time)]
fn json_has_one_object_for_each_level() {
    let text = check(&files(), "stale --level all --json", 1);
    let objects: Vec<Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(objects.len(), 9);
    assert_eq!(objects[0]["violation"]["lines"], json!([1, 2, 4]));
    assert!(
        objects[1..].iter().all(|it| it["verdict"] == "holds"),
        "{text}"
    );
}

#[simulated(or_real_time)]
fn a_level_that_cannot_be_checked_is_an_error_only_if_it_was_named() {
    let folder = files();
    let text = check(&folder, "untimed", 0);
    assert!(
        text.contains("skipped: linearizability needs the start"),
        "{text}"
    );
    assert_eq!(text.matches("holds").count(), 8, "{text}");
    check(&folder, "untimed --level linearizable", 2);
    check(&folder, "untimed --level all", 2);
}

#[simulated(or_real_time)]
fn an_unreadable_file_does_not_hide_the_others() {
    let folder = files();
    let text = check(&folder, "binary stale", 2);
    assert!(
        text.contains("binary: line 1 is not valid text") && text.contains("violated"),
        "{text}"
    );
    check(&folder, "missing", 4);
    assert!(check(&folder, "stale --input-format awdit", 2).contains("stale: line 1: expected"));
}

#[simulated(or_real_time)]
fn the_assumptions_of_knossos_are_suggested_where_they_matter() {
    let folder = files();
    assert!(check(&folder, "knossos", 2).contains("--initial 0 --ignore-nil-reads"));
    fs::write(
        folder.path().join("lost"),
        "0 :invoke :write 1\n0 :ok :write 1\n0 :invoke :read nil\n0 :ok :read nil",
    )
    .unwrap();
    assert!(check(&folder, "lost", 1).contains("--initial 0 --ignore-nil-reads"));
    check(&folder, "knossos --initial 0", 1);
    check(&folder, "knossos --initial 0 --ignore-nil-reads", 0);
}

/// The test runs in real time, because computing takes no virtual time.
#[test]
fn a_check_that_reaches_its_limit_is_undecided() {
    let text = check(
        &files(),
        "stale --level sequential --timeout 0.000000001",
        1,
    );
    assert!(
        text.contains("undecided: the time limit was reached"),
        "{text}"
    );
}

#[simulated(or_real_time)]
fn a_damaged_history_does_not_pass() {
    let folder = files();
    let partly_timed = format!("{STALE}\n{{\"session\": 1, \"start\": 45, \"steps\": []}}");
    for (content, expected) in [
        (partly_timed.as_str(), "line 5: expected the field \"end\""),
        ("[]", "the history is empty"),
        ("0 :invoke :read nil\n0 :okk :read 1", "read as jepsen-log"),
        (
            "0 :invoke :read nil\n0 :fail :read nil",
            "nothing can be checked",
        ),
        (
            "0 :invoke :read nil\n0 :invoke :read nil\n0 :ok :read nil",
            "events are missing",
        ),
    ] {
        fs::write(folder.path().join("damaged"), content).unwrap();
        let text = check(&folder, "damaged", 2);
        assert!(text.contains(expected), "{text}");
    }
    for (arguments, expected) in [
        (
            "damaged --allow-gaps",
            "note: invocations without a completion",
        ),
        (
            "damaged --allow-gaps --json",
            "\"notes\":[\"invocations without",
        ),
        (
            "knossos --initial 0 --ignore-nil-reads",
            "ignored reads of nil: 1",
        ),
    ] {
        let text = check(&folder, arguments, 0);
        assert!(text.contains(expected), "{text}");
    }
}

#[simulated(or_real_time)]
fn a_diagram_is_written_only_in_the_format_of_its_name() {
    let folder = files();
    assert!(check(&folder, "stale --diagram x.png", 2).contains(".svg or .html"));
    assert!(!folder.path().join("x.png").exists());
    assert!(check(&folder, "untimed --diagram x.html", 0).contains("x.html was not written"));
}

#[simulated(or_real_time)]
fn readings_with_different_verdicts_need_an_option() {
    let folder = files();
    let joined = "{:process 1 :type :invoke :f :read :value nil :time 50}
        {:process 1 :type :ok :f :read :value nil :time 60}
        {:process 0 :type :invoke :f :write :value 1 :time 10}
        {:process 0 :type :ok :f :write :value 1 :time 20}";
    let pairs =
        "0 :invoke :write [1 7]\n0 :ok :write [1 7]\n0 :invoke :write [2 8]\n0 :ok :write [2 8]
        1 :invoke :read nil\n1 :ok :read [1 7]";
    let empty = "0 :invoke :get nil\n0 :ok :get \"\"";
    for (content, holds, violated) in [
        (joined, "--order lines", "--order time"),
        (pairs, "--keys value", "--keys none"),
        (empty, "--empty-reads absent", "--empty-reads value"),
    ] {
        fs::write(folder.path().join("open"), content).unwrap();
        let text = check(&folder, "open", 2);
        assert!(text.contains(&format!("holds with `{holds}`")), "{text}");
        assert!(
            text.contains(&format!("violated with `{violated}`")),
            "{text}"
        );
        assert_eq!(text.matches("\n  read as: ").count(), 2, "{text}");
        assert!(check(&folder, &format!("open {holds} --json"), 0).contains(holds));
        assert!(check(&folder, &format!("open {violated}"), 1).contains(violated));
    }
}

/// The test runs in real time, because a simulated thread keeps its turn while it computes.
#[test]
fn a_signal_leaves_a_result_for_every_file() {
    let folder = files();
    // These concurrent writes and reads fit in very many orders, and none of them explains the later reads.
    let concurrent = (0..120).map(|it| (0, ["write", "read"][it % 2], it / 4));
    let later = (0..60).map(|it| (2 * it + 2, "read", it % 30));
    let hard = concurrent.chain(later).enumerate().map(|(session, (start, step, value))| {
        json!({"session": session, "start": start, "end": start + 1, "steps": [[step, "x", value]]}).to_string()
    });
    fs::write(folder.path().join("hard"), hard.collect::<String>()).unwrap();
    for slow in ["hard", "-"] {
        let mut child = programs::command(env!("CARGO_BIN_EXE_quorate"))
            .current_dir(folder.path())
            .args(["history", "check", "--json", "stale", slow, "untimed"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut results = lines.map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
        assert_eq!(results.next().unwrap()["verdict"], "violated");
        kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
        for file in [slow, "untimed"] {
            let result = results.next().unwrap();
            assert_eq!(
                [&result["file"], &result["verdict"], &result["reason"]],
                [file, "undecided", "the check was interrupted by a signal"]
            );
        }
        assert_eq!(child.wait().unwrap().code(), Some(130));
    }
}
