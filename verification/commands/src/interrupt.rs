//! SIGINT and SIGTERM, which end a command early but with its results.

use crate::{Failure, Outcome};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Signals within this time are one request: `timeout` signals both its child and its process group.
const SAME_REQUEST: Duration = Duration::from_millis(250);

/// A flag that the first signal sets; a later one ends the process at once.
pub(crate) fn on_interrupt() -> Result<Arc<AtomicBool>, Failure> {
    let flag = Arc::new(AtomicBool::new(false));
    let set = Arc::clone(&flag);
    let signals = Signals::new([SIGINT, SIGTERM]);
    let mut signals = signals.map_err(Failure::local("waiting for signals"))?;
    std::thread::spawn(move || {
        let mut first = None;
        for _ in signals.forever() {
            if first.get_or_insert_with(Instant::now).elapsed() > SAME_REQUEST {
                std::process::exit(Outcome::Interrupted as i32);
            }
            if !set.swap(true, Ordering::Relaxed) && io::stderr().is_terminal() {
                eprintln!("\nstopping; interrupt again to stop at once");
            }
        }
    });
    Ok(flag)
}
