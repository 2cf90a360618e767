//! Loom tests of the state that threads share in production: the interleavings of a few threads at their locks, atomics
//! and wakers, with every memory ordering that the language allows.
//!
//! The protocols' machines are checked elsewhere, one event after another. The code around them in production is shared
//! between threads, and is checked here: the same source, compiled with `cfg(loom)` so that its `sync` module takes
//! loom's locks and atomics instead of the real ones.
//!
//! ```text
//! RUSTFLAGS="--cfg loom" cargo test -p quorate-concurrency --target-dir target/loom
//! ```
//!
//! Without that flag there is nothing here to test. The tests are in `tests/`:
//!
//! | file | source | concurrent parties |
//! |---|---|---|
//! | `assembly.rs` | `crates/traces/assembly`, its shards | threads that insert, seal, evict and read |
//! | `pairs.rs` | the same, with two shards and timers that expire | every two of its operations |
//! | `batch.rs` | `crates/runtime/handoff`, `Batch` | callers that submit commands, the driver's task, its stop |
//! | `inbox.rs` | `crates/runtime/handoff`, `Budget` | connections that bring messages, the driver's task |
//! | `stepping.rs` | `crates/runtime/handoff`, `Syncs`, `Signals`, `Bell`; `crates/machine`, `Gate` | the driver's task, the thread that syncs, a shutdown |
//! | `outbox.rs` | `crates/runtime/handoff`, `Outbox` | drivers that send, an old and a new connection, a shutdown |
//!
//! Each test must be able to fail: `mutants/` has, as patches, the classical mistakes, and each says which test finds
//! it. The tests also keep "get, then insert" as a known-bad design: a separate map that must lose a span.

#[cfg(loom)]
use loom::model::Builder;

/// Runs `test` in every interleaving.
#[cfg(loom)]
pub fn explore(test: impl Fn() + Send + Sync + 'static) {
    Builder::new().check(test);
}

/// Runs `test` in every interleaving with at most `preemptions` preemptions, not counting switches where a thread has
/// to wait anyway. This takes seconds instead of hours. Two preemptions find every mutant in `mutants/`.
#[cfg(loom)]
pub fn explore_up_to(preemptions: usize, test: impl Fn() + Send + Sync + 'static) {
    let mut builder = Builder::new();
    builder.preemption_bound = Some(preemptions);
    builder.check(test);
}
