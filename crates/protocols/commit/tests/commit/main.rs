//! Tests of two-phase commit: scripted scenarios, random sequences of events, inherited transactions, and a removed
//! coordinator.

mod external;
mod golden;
mod random;
mod removal;
