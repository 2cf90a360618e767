//! The lines of standard input that `join` publishes. They are bytes, and a long one takes no more memory than a message.

use quorate_feed::BODY_BYTES_MAX;
use std::io::{self, BufRead, Read};
use tokio::sync::mpsc;

/// Lines that were typed and wait to be published.
const LINES_AHEAD: usize = 64;

/// A line that is not empty.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Line {
    /// The line without its ending.
    Message(Vec<u8>),
    /// The number of a line that does not fit into a message, counted from 1.
    TooLong(u64),
}

/// Reads on a thread of its own: a read that waits for a person cannot be cancelled, and must not keep the process.
pub(super) fn lines() -> mpsc::Receiver<io::Result<Line>> {
    let (sender, typed) = mpsc::channel(LINES_AHEAD);
    std::thread::spawn(move || {
        let send = |line| sender.blocking_send(Ok(line)).is_ok();
        if let Err(error) = read(io::stdin().lock(), send) {
            let _ = sender.blocking_send(Err(error));
        }
    });
    typed
}

/// Passes each line to `accept`, until that returns false.
fn read(mut input: impl BufRead, mut accept: impl FnMut(Line) -> bool) -> io::Result<()> {
    let bytes_max = (BODY_BYTES_MAX + "\r\n".len()) as u64;
    for number in 1.. {
        let mut bytes = Vec::new();
        if (&mut input).take(bytes_max).read_until(b'\n', &mut bytes)? == 0 {
            break;
        }
        let has_ended = bytes.pop_if(|last| *last == b'\n').is_some();
        bytes.pop_if(|last| has_ended && *last == b'\r');
        let is_long = bytes.len() > BODY_BYTES_MAX;
        let line = match is_long {
            true => Line::TooLong(number),
            false if bytes.is_empty() => continue,
            false => Line::Message(bytes),
        };
        if !accept(line) {
            break;
        }
        if is_long && !has_ended {
            input.skip_until(b'\n')?;
        }
    }
    Ok(())
}
