//! The program of the search for faults.

use std::env;
use std::process::ExitCode;

fn main() -> ExitCode {
    quorate_search::main(&Vec::from_iter(env::args().skip(1)), &[])
}
