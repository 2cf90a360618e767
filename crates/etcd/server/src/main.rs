//! The program `quorate-etcd`. See `docs/etcd/README.md`.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // The allocator asks for huge pages, which add half to the resident memory. The server also works with them.
    quorate::process::disable_huge_pages();
    match quorate_etcd::main() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("quorate-etcd: {error}");
            ExitCode::FAILURE
        }
    }
}
