//! Tests of two-phase commit: scripted scenarios, random sequences of events, and inherited transactions.

mod external;
mod golden;
mod random;
