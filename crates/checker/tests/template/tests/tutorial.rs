//! The tutorial's protocol and its model compile with the dependencies of the starter crate.

#![allow(dead_code, unreachable_pub)]

#[path = "../../../../runtime/quorate/examples/primary_backup/model.rs"]
mod model;
#[path = "../../../../runtime/quorate/examples/primary_backup/register.rs"]
mod register;

use quorate::checking::{Checks, Settings, Verdict};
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
