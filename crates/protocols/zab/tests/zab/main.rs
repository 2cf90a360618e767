//! Golden scripts of ZAB, and its wire format.

mod golden;
mod wire;
