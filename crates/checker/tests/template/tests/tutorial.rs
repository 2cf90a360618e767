//! The tutorial's protocol and its model compile with the dependencies of the starter crate.

#![allow(dead_code, unreachable_pub)]

#[path = "../../../../runtime/quorate/examples/primary_backup/model.rs"]
mod model;
#[path = "../../../../runtime/quorate/examples/primary_backup/register.rs"]
mod register;

use quorate::checking::{Checks, Settings, Table, Verdict};
use quorate::{BytesMut, Wire};
use register::Command;

#[test]
fn a_command_survives_its_encoding() {
    let mut bytes = BytesMut::new();
    Command::Write(5).encode(&mut bytes);
    assert_eq!(Command::decode(bytes.freeze()).unwrap(), Command::Write(5));
}

#[test]
fn a_node_that_stays_down_stops_the_starter_crate_and_the_tutorial() {
    let checks = Checks::new("staying down")
        .liveness(my_protocol::two_nodes(1).staying_down(1))
        .liveness(model::progress(3).staying_down(1));
    let runs = checks.run(&Settings::default()).unwrap();
    let verdicts = runs[..2].iter().map(|run| run.findings[0].verdict);
    assert_eq!(Vec::from_iter(verdicts), [Verdict::Violated; 2]);
}

#[test]
fn the_tutorial_shows_the_counterexample_that_the_checker_prints() {
    let settings = Settings {
        threads: 1,
        ..Settings::default()
    };
    let checks = Checks::new("primary-backup").safety(model::scenario(2));
    let printed = Table(&checks.run(&settings).unwrap()).to_string();
    let page = std::fs::read_to_string("../../../../docs/checker/tutorial.md").unwrap();
    let (_, shown) = page.split_once("```text\n...\n").unwrap();
    let (shown, _) = shown.split_once("...\n").unwrap();
    assert!(shown.starts_with("violated: "), "{shown}");
    assert!(printed.contains(shown), "{printed}");
}
