//! The trace collector: takes spans from any OpenTelemetry SDK, assembles traces, says what is wrong with
//! them, keeps them, and answers questions about them. One process, one data directory.
//!
//! # The way of a span
//!
//! ```text
//!  OTLP ─▶ scan ─▶ log ─▶ assembly ─▶ judge ─▶ analyse ─▶ sample ─▶ exports ─▶ store ─▶ queries
//!            │      │                   │                                        │
//!      refused   answered          waits for more                     the log is released
//! ```
//!
//! - A request is scanned once, where it lies, and written to the log as it is. Its client is answered
//!   when it is durable; then its spans enter assembly. `pipeline.rs`
//! - Sealers take traces whose time has come, and bring them to the store. `seal.rs`
//! - When all spans of a request are in the store, the log may forget it. `positions.rs`
//! - Spans that stay open for long are appended again, so that they do not keep the log behind them. `compact.rs`
//!
//! # After a crash
//!
//! The log holds what was accepted and may not be in the store yet; all of it is offered to assembly again.
//! What the store has already collapses with it. There is nothing else to recover. It is read request by request, within
//! the limit on memory. `recover.rs`
//!
//! # When there is too much
//!
//! Memory for open traces has a limit, which follows that of the container. Above three quarters of it the oldest
//! traces are sealed early; they are amended when more of them comes. At all of it requests are refused, with a hint when
//! to come back, until sealing has caught up: a slow disk slows clients down, it loses nothing. When the file system is
//! nearly full the oldest traces make room; if that is not enough, requests are refused as well.
//!
//! Exports never hold anything up. What their queues have no room for is read from the store later. `export.rs`

mod calls;
mod compact;
mod config;
mod disk;
mod export;
mod held;
mod http_port;
mod listen;
mod memory;
mod metrics;
mod observe;
mod operation;
mod pipeline;
mod positions;
mod prepare;
mod recover;
mod requests;
mod retention;
mod seal;
mod server;
mod source;
mod summary;
mod telemetry;
mod text;

pub use config::{
    Acknowledge, Archive, Assembly, Config, ConfigError, DOCUMENTED, Data, Forward,
    ForwardProtocol, Intake, Listen, Sampling, ServerTls, Store, Telemetry, Tls,
};
pub use http_port::serve_http;
pub use server::{Addresses, Collector, StartError, Starting};
pub use text::decode as decode_text;
