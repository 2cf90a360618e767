//! `inventory failover`, with real processes. No test depends on how long a step takes, or on which member leads.

use std::io::{BufRead, BufReader, Read};
use std::process::{Command, Stdio};

/// Returns whether the process exists. Small containers have `kill` only as a command of the shell.
fn kill(signal: &str, pid: &str) -> bool {
    let script = format!("kill -{signal} {pid}");
    let output = Command::new("sh").args(["-c", &script]).output();
    output.unwrap().status.success()
}

/// Calls `disturb` with the process ids of the command and its members, and asserts that the command leaves nothing behind.
/// Returns its exit code, and its output after the start of the members.
fn run(disturb: fn(&str, &[String])) -> (Option<i32>, String) {
    let directory = tempfile::tempdir().unwrap();
    let (reader, writer) = std::io::pipe().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_inventory"))
        .arg("failover")
        .current_dir(&directory)
        .env("TMPDIR", directory.path())
        .stdin(Stdio::null())
        .stdout(writer.try_clone().unwrap())
        .stderr(writer)
        .spawn()
        .unwrap();
    let mut reader = BufReader::new(reader);
    let members = Vec::from_iter(reader.by_ref().lines().take(3).map(|line| {
        let line = line.unwrap();
        let (_, rest) = line.split_once(" is process ").expect(&line);
        rest.split(' ').next().unwrap().to_owned()
    }));
    disturb(&command.id().to_string(), &members);
    let code = command.wait().unwrap().code();
    assert!(!members.iter().any(|pid| kill("0", pid)), "{members:?}");
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    (code, std::io::read_to_string(reader).unwrap())
}

#[test]
fn orders_survive_the_leader_and_continue() {
    let (code, output) = run(|_, _| {});
    assert_eq!(code, Some(0), "{output}");
    let (_, after) = output.split_once("SIGKILL").expect(&output);
    let answers = after.lines().filter_map(|line| line.split(": ").nth(1));
    assert_eq!(
        Vec::from_iter(answers).join(" "),
        "InStock(9) InStock(9) Fulfilled InStock(8) InStock(8)"
    );
}

#[test]
fn signals_and_failures_leave_nothing_behind() {
    let disturbances: [fn(&str, &[String]); 4] = [
        |command, _| _ = kill("INT", command),
        |command, _| _ = kill("TERM", command),
        |command, _| _ = kill("HUP", command),
        |_, members| _ = kill("KILL", &members[0]),
    ];
    for disturb in disturbances {
        let (code, output) = run(disturb);
        // On a busy machine, the command may finish before the signal.
        let has_finished = output.contains("no order was lost");
        assert_eq!(code, Some(i32::from(!has_finished)), "{output}");
    }
}
