//! Logical clocks, compared with the causal order of random histories.

mod causal_histories;
mod happens_before;
