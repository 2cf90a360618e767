//! Golden scripts and random runs of Paxos.

mod golden;
mod random;
mod repairs;
