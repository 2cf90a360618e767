//! Golden scripts of ZAB, and its wire format.

mod golden;
mod repairs;
mod steps;
mod versions;
mod wire;
