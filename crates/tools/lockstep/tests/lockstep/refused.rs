//! Tests on a machine that refuses one of the supervisor's system calls, as containers do.

use quorate_lockstep::{is_simulated, simulate};
use quorate_test_macros::{simulated, uses_simulation};
use std::process::Command;
use std::{env, fs};

#[simulated]
#[ignore = "a process of other tests"]
fn ours_with_faults() {
    assert!(is_simulated());
}

#[simulated]
#[should_panic(expected = "a planned failure")]
#[ignore = "a process of other tests"]
fn ours_with_a_panic() {
    assert!(!is_simulated(), "a planned failure");
}

#[simulated(or_real_time)]
#[ignore = "a process of other tests"]
async fn ours_without_faults() {
    eprintln!("simulated: {}", is_simulated());
}

#[test]
#[ignore = "a process of other tests"]
fn of_a_user() {
    simulate(1, || {});
}

/// Runs the tests above whose names begin with `prefix`, while `call` fails. Returns their output and their list of skips.
fn run_without(call: &str, prefix: &str, strict: &str) -> (String, String) {
    // The system's temporary directory may forbid programs.
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    fs::write(dir.path().join("refuse.c"), include_str!("refuse.c")).unwrap();
    let mut cc = Command::new("cc");
    cc.args([&format!("-DCALL=SYS_{call}"), "refuse.c"]);
    assert!(cc.current_dir(&dir).status().unwrap().success());

    let list = dir.path().join("skips");
    let mut tests = Command::new(dir.path().join("a.out"));
    tests.arg(env::current_exe().unwrap());
    tests.args(["--ignored", "--show-output", &format!("refused::{prefix}")]);
    tests.env("QUORATE_TEST_STRICT", strict);
    let output = tests.env("QUORATE_TEST_SKIPS", &list).output().unwrap();
    let output = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output, fs::read_to_string(list).unwrap_or_default())
}

#[uses_simulation]
#[test]
fn each_refused_call_gives_one_notice_with_the_remedy() {
    for call in ["personality", "unshare", "ptrace", "pidfd_getfd"] {
        let (output, list) = run_without(call, "ours", "0");
        for once in [
            "ok. 3 passed",
            "simulated: false",
            "SKIPPED",
            "seccomp=unconfined",
        ] {
            assert_eq!(output.matches(once).count(), 1, "{call}, {once}: {output}");
        }
        assert_eq!(list.lines().count(), 3, "{list}");
    }
}

#[uses_simulation]
#[test]
fn nothing_is_skipped_if_the_supervisor_does_not_need_the_call() {
    let (output, list) = run_without("reboot", "ours", "1");
    assert!(output.contains("ok. 3 passed"), "{output}");
    assert!(output.contains("simulated: true"), "{output}");
    assert_eq!(list, "");
}

#[uses_simulation]
#[test]
fn strict_mode_and_a_users_test_fail() {
    for (prefix, strict, result) in [
        ("ours", "1", " 0 passed; 3 failed"),
        ("of_a_user", "0", " 1 failed"),
    ] {
        let (output, _) = run_without("personality", prefix, strict);
        assert!(output.contains(result), "{output}");
        assert!(output.contains("seccomp=unconfined"), "{output}");
    }
}
