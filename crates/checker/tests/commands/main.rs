//! The program, as scripts, browsers and people at a keyboard see it.

// What helpers of tests unwrap fails the test, as it should.
#![allow(clippy::unwrap_used)]

mod actors;
mod check;
mod checkpoint;
mod explore;
mod lassos;
mod new;
mod playgrounds;
mod prove;
mod simulate;
mod stateright_page;
