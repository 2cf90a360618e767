//! Golden scripts of ZAB, and its wire format.

mod golden;
mod repairs;
mod versions;
mod wire;
