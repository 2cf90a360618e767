//! Integration tests of Paxos: scripted scenarios, random events, and repairs of damaged logs.

mod golden;
mod random;
mod repairs;
