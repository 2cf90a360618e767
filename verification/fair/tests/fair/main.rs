//! Compares the liveness checker with known verdicts and with a naive search.

mod crosscheck;
mod oracle;
mod random;
mod systems;
