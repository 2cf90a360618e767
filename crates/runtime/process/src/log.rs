//! Messages on standard error, which can neither stop nor stall a server.
//!
//! `eprintln!` panics when the volume of a log file is full, and blocks while the reader of a pipe does not read. The functions
//! here ignore a failed write. After `start_queue`, they do not wait either: a thread writes the lines, and those that do not
//! fit into its queue are dropped and counted.

#[cfg(feature = "log")]
mod queue;

use std::fmt::Display;
use std::io::{self, Write};

#[cfg(feature = "log")]
pub use queue::{SpanLayer, init_tracing, start_queue};

/// Writes a line.
pub fn line(text: impl Display) {
    write(format!("{text}\n").as_bytes());
}

/// Writes the reason why the process exits. The queue is emptied first, so that the line is not dropped for lack of room.
///
/// Other threads may still run. Their events are no longer logged, so that the reason stays at the end of the log.
pub fn last_line(text: impl Display) {
    #[cfg(feature = "log")]
    queue::end_events();
    urgent_line(text);
}

fn urgent_line(text: impl Display) {
    flush();
    line(text);
    flush();
}

/// Waits until the queued lines are written, for at most two seconds. Call it before the process exits or replaces itself.
pub fn flush() {
    #[cfg(feature = "log")]
    queue::flush();
}

/// The number of lines that did not fit into the queue or could not be written; `None` in a process without a queue.
pub fn dropped_lines() -> Option<u64> {
    #[cfg(feature = "log")]
    return queue::dropped_lines();
    #[cfg(not(feature = "log"))]
    None
}

fn write(bytes: &[u8]) {
    #[cfg(feature = "log")]
    if queue::push(bytes) {
        return;
    }
    // There is no other place to report the failure.
    let _ = io::stderr().write_all(bytes);
}
