//! The result that the manual states for omnipaxos 0.2.0.

use std::process::Command;

/// Release 0.2.1, which only corrects the index from which a follower is synchronised, passes these seeds.
#[test]
fn decided_logs_diverge_within_sixty_steps() {
    let output = Command::new(env!("CARGO_BIN_EXE_existing-crates-earlier"))
        .args(["simulate", "omnipaxos", "--seed", "0", "--runs", "20"])
        .current_dir(env!("CARGO_TARGET_TMPDIR"))
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("decided logs agree ("), "{text}");
    assert!(text.contains(" 1. ") && !text.contains(" 61. "), "{text}");
}
