//! The program `quorate-etcd`. See `docs/etcd/README.md`.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    match quorate_etcd::main() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("quorate-etcd: {error}");
            ExitCode::FAILURE
        }
    }
}
