//! The start of a server process: its ports, its limit on open files, and systemd.
//!
//! A library must not change its process unasked, so call these functions from `main`.

pub use quorate_process::descriptors::raise_open_files_limit;
pub use quorate_process::listen::bind;
pub use quorate_process::systemd::notify_ready;
