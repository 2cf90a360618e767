//! The tutorial's protocol and its model compile with the dependencies of the starter crate.

#![allow(dead_code, unreachable_pub)]

#[path = "../../../../runtime/quorate/examples/primary_backup/model.rs"]
mod model;
#[path = "../../../../runtime/quorate/examples/primary_backup/register.rs"]
mod register;

use quorate::{BytesMut, Wire};
use register::Command;

#[test]
fn a_command_survives_its_encoding() {
    let mut bytes = BytesMut::new();
    Command::Write(5).encode(&mut bytes);
    assert_eq!(Command::decode(bytes.freeze()).unwrap(), Command::Write(5));
}
