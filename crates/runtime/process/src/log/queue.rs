//! The bounded queue between a server's threads and its standard error.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::error::Error;
use std::io::{self, IsTerminal, Write};
use std::panic::PanicHookInfo;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use crate::spans::TARGET;
use tracing::Level;
use tracing_appender::non_blocking::{NonBlocking, NonBlockingBuilder};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry};

/// The capacity of the queue.
const LINES_MAX: usize = 4096;

/// A longer message takes several places, so the queue holds at most 16 MiB.
const LINE_BYTES_MAX: usize = 4096;

const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

static QUEUE: OnceLock<NonBlocking> = OnceLock::new();

static HAVE_EVENTS_ENDED: AtomicBool = AtomicBool::new(false);

static COUNTS: Mutex<Counts> = Mutex::new(Counts {
    offered: 0,
    taken: 0,
    failed: 0,
    stalled_at: None,
});

/// Notified when `Counts::taken` rises.
static TAKEN: Condvar = Condvar::new();

/// Numbers of lines since the start.
struct Counts {
    /// Includes the lines that did not fit.
    offered: u64,
    /// The lines whose write has ended, with or without success.
    taken: u64,
    failed: u64,
    /// The value of `taken` when a flush last timed out.
    stalled_at: Option<u64>,
}

fn counts() -> MutexGuard<'static, Counts> {
    COUNTS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Sends the `tracing` events that pass `filter` to standard error. Only `spans` gets [Quorate's spans](crate::spans), and
/// nothing else: an event could contain a key.
///
/// # Errors
///
/// If the process has a subscriber already.
pub fn init_tracing(
    filter: EnvFilter,
    spans: Option<SpanLayer>,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let filter = filter.add_directive(format!("{TARGET}=off").parse()?);
    let events = tracing_subscriber::fmt::layer()
        .with_writer(|| Events)
        .with_ansi(io::stderr().is_terminal())
        .with_filter(filter);
    let layers = match spans {
        Some(spans) => {
            let only_ours = Targets::new().with_target(TARGET, Level::DEBUG);
            events.and_then(spans.with_filter(only_ours)).boxed()
        }
        None => events.boxed(),
    };
    Ok(Registry::default().with(layers).try_init()?)
}

/// A layer that exports spans.
pub type SpanLayer = Box<dyn Layer<Registry> + Send + Sync>;

/// Passes all later lines, events and panic messages through the queue. A server calls this at its start.
pub fn start_queue() {
    QUEUE.get_or_init(|| {
        let (queue, guard) = NonBlockingBuilder::default()
            .buffered_lines_limit(LINES_MAX)
            .thread_name("stderr")
            .finish(Sink { reported: 0 });
        // Dropping the guard would stop the thread, and print to standard output if the queue is full.
        std::mem::forget(guard);
        std::panic::set_hook(Box::new(report_panic));
        queue
    });
}

/// Replaces the standard hook, which would block on a stalled standard error.
fn report_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let name = thread.name().unwrap_or("<unnamed>");
    let backtrace = Backtrace::capture();
    // The panic may end the process.
    super::urgent_line(match backtrace.status() {
        BacktraceStatus::Captured => format!("thread '{name}' {panic}\n{backtrace}"),
        _ => format!("thread '{name}' {panic}"),
    });
}

/// Returns `false` if the process has no queue.
pub(super) fn push(bytes: &[u8]) -> bool {
    let Some(mut queue) = QUEUE.get().cloned() else {
        return false;
    };
    // The lock keeps the parts of a message together. No holder of it waits for standard error.
    let mut counts = counts();
    for part in bytes.chunks(LINE_BYTES_MAX) {
        counts.offered += 1;
        // A full queue counts the line and reports no error.
        let _ = queue.write_all(part);
    }
    true
}

pub(super) fn end_events() {
    HAVE_EVENTS_ENDED.store(true, Ordering::SeqCst);
}

pub(super) fn flush() {
    let Some(queue) = QUEUE.get() else { return };
    let counts = counts();
    if counts.stalled_at == Some(counts.taken) {
        return;
    }
    let queued = counts.offered - rejected(queue);
    let waited = TAKEN.wait_timeout_while(counts, FLUSH_TIMEOUT, |counts| counts.taken < queued);
    let (mut counts, wait) = waited.unwrap_or_else(PoisonError::into_inner);
    if wait.timed_out() {
        counts.stalled_at = Some(counts.taken);
    }
}

pub(super) fn dropped_lines() -> Option<u64> {
    Some(rejected(QUEUE.get()?) + counts().failed)
}

/// The number of lines that did not fit.
fn rejected(queue: &NonBlocking) -> u64 {
    queue.error_counter().dropped_lines() as u64
}

/// The writer of the subscriber. It never fails, because the subscriber would report that with `eprintln!`.
struct Events;

impl Write for Events {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        if !HAVE_EVENTS_ENDED.load(Ordering::SeqCst) {
            super::write(event);
        }
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The writer on the queue's thread.
struct Sink {
    /// The number of dropped lines that the log has reported.
    reported: u64,
}

impl Write for Sink {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let dropped = dropped_lines().unwrap_or(0);
        if dropped > self.reported {
            let lines = dropped - self.reported;
            let notice =
                format!("quorate: standard error was full or too slow; lines dropped: {lines}\n");
            if io::stderr().write_all(notice.as_bytes()).is_ok() {
                self.reported = dropped;
            }
        }
        let written = io::stderr().write_all(line);
        let mut counts = counts();
        counts.taken += 1;
        counts.failed += u64::from(written.is_err());
        TAKEN.notify_all();
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_event_follows_the_reason_for_an_exit() {
        let (queue, _guard) = NonBlockingBuilder::default().finish(Sink { reported: 0 });
        QUEUE.set(queue).unwrap();
        Events.write_all(b"an event\n").unwrap();
        super::super::last_line("the reason");
        Events.write_all(b"a later event\n").unwrap();
        assert_eq!(counts().offered, 2);
    }
}
