//! The standard output of the commands.

use std::io::{self, Write};

#[cfg(not(test))]
pub(crate) fn stdout() -> impl Write {
    io::stdout().lock()
}

/// The test harness captures only what `print!` writes. Tests of refuted protocols would otherwise look like failures.
#[cfg(test)]
pub(crate) fn stdout() -> impl Write {
    struct Captured;

    impl Write for Captured {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            print!("{}", String::from_utf8_lossy(bytes));
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    Captured
}
