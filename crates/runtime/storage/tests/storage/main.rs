//! The record log from outside: opening, failing disks, crashes, damage, group commit.
#![allow(clippy::unwrap_used)]

mod crashes;
mod damage;
mod failures;
mod grouping;
mod hints;
mod moving;
mod opening;
mod power;
mod releasing;
mod salvaging;
mod space;
mod support;
mod unrepaired;
mod zeros;
