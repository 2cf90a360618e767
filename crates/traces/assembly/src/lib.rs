//! Assembly: from spans that arrive in any order, late, twice or never, to traces with a verdict on
//! whether they are complete.
//!
//! # When a trace is complete
//!
//! A trace is complete if it has a root, no parent is missing, and no new span arrived during the quiet window
//! ([`Config::quiet_ms`]). None of the three is enough alone. A trace with all its parents may be unfinished:
//! the next child may be in flight, and no span says how many there are. A quiet trace may be incomplete: a
//! parent ends, and is sent, after its children, and a slow service sends late.
//!
//! A quiet trace that lacks its root or a parent waits for more spans, until its deadline
//! ([`Config::deadline_ms`]); then it is sealed as incomplete, with the missing spans named. A trace that
//! is whole at its deadline gets one further quiet window, and is incomplete only if a span arrives in it.
//! That span begins the next revision, which has a quiet window of its own. When memory
//! is short the oldest traces are sealed early, as evicted. Whatever the verdict, **a span is never
//! dropped**: one that comes late opens its trace again, and a further revision is sealed, judged over
//! all stored and new spans.
//!
//! # From arrival to store
//!
//! ```text
//! log (durable) ──▶ Assembly::insert ──▶ open traces ──▶ due ──▶ judge ──▶ store ──▶ sealed
//!                                             ▲            what the store has ┘
//!                                             └── waits, refused, more came ◀──┘
//! ```
//!
//! The log holds accepted spans, the store holds sealed ones. A span is inserted when the log has it, and
//! leaves memory when the store has it. So crash recovery needs no bookkeeping: replay the whole log, and spans
//! that are already stored are deduplicated, at the latest when their trace is judged.
//!
//! # Parts
//!
//! - [`lifecycle`]: one open trace, as a pure state machine, and [`judge`]: the verdict. They know no
//!   clock and no threads.
//! - [`Assembly`]: the concurrent shell of production, checked with loom.
//! - [`machine`]: one node with log and store as a deterministic [`Machine`](quorate_machine::Machine) around
//!   the same lifecycle, for the model checker, and [`invariants`]: the properties to check, defined
//!   independently of the implementation.
//!
//! ```
//! use quorate_assembly::{Arrival, Assembly, Config, Judgement, Millis};
//! use quorate_trace::{SpanId, SpanKey, TraceId, Verdict};
//!
//! let assembly = Assembly::new(Config::default());
//! let trace = TraceId::new([7; 16]).unwrap();
//! let root = Arrival {
//!     trace,
//!     span: SpanKey {
//!         id: SpanId::new([1; 8]).unwrap(),
//!         content: 0x5eed, // a digest of what the span says
//!     },
//!     parent: None,
//!     bytes: 400,
//!     payload: "where its content is",
//! };
//! assembly.insert(Millis(0), vec![root]);
//! assert!(assembly.take_due(Millis(4_999), 10).is_empty());
//!
//! // After the quiet window (and a little for the accuracy of timers) it is judged.
//! for due in assembly.take_due(Millis(5_400), 10) {
//!     let stored = None; // what the store has of due.trace()
//!     let Judgement::Seal(sealing) = assembly.judge(due, stored) else {
//!         unreachable!("it has a root and misses nothing");
//!     };
//!     assert_eq!(sealing.completeness.verdict, Verdict::Complete);
//!     // store sealing.spans() durably, then:
//!     assembly.sealed(sealing);
//! }
//! assert!(assembly.open(&trace).is_none());
//! ```

mod config;
pub mod invariants;
pub mod judge;
pub mod lifecycle;
pub mod machine;
mod shard;
mod shards;
mod span;
mod sync;
mod tally;
mod wheel;

pub use config::Config;
pub use judge::Cause;
pub use lifecycle::Phase;
pub use shards::{Assembly, Due, Figures, Inserted, Judgement, OpenTrace, Sealing};
pub use span::{Arrival, Base, Millis, OpenSpan, Outline};
