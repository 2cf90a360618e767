//! A server process: its ports, its open files, its memory, and systemd.
//!
//! A library must not change its process unasked, so call these functions from `main`.

pub use quorate_process::descriptors::{open as open_files, raise_open_files_limit};
pub use quorate_process::listen::bind;
pub use quorate_process::memory::{disable_huge_pages, resident_bytes};
pub use quorate_process::pages::{ForeignPage, Hosts, PageGuard};
pub use quorate_process::systemd::notify_ready;
