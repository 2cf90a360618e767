//! The command line: `check`, `explore` and `simulate`, each with `--help`.

use std::process::ExitCode;

fn main() -> ExitCode {
    quorate::checking::command_line(my_protocol::checks)
}
