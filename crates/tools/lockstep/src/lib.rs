//! Runs unchanged programs deterministically, in virtual time, with simulated links and disks.
//!
//! This crate is internal. Users reach it through `quorate::testing::simulate`.
//!
//! A supervisor traces a program, and all programs that it starts, with `ptrace`. One thread of them all runs at a time,
//! until its next system call that involves time, chance, a socket or a file. The seed chooses which thread continues. When
//! all threads wait, the clock jumps to the earliest deadline. So the same seed gives the same run.
//!
//! - Outside: [`simulate`] runs the calling test again under the supervisor, and [`Simulation`] runs any program.
//! - Inside: each thread belongs to a [`Host`], whose methods inject faults.
//!
//! The supervisor needs Linux on x86-64, but neither root nor namespaces. [`unavailable`] says whether it can start.
//!
//! # One thread at a time
//!
//! A seccomp filter stops a thread at those calls. The supervisor answers the call itself, or lets the kernel execute it when it
//! would not block. When a thread waits, and before one in 24 calls, the seed chooses the next one. Each call takes 10 µs of
//! virtual time, and computing takes none.
//!
//! | source | treatment |
//! |---|---|
//! | locks, channels, joins | The supervisor implements `futex`. |
//! | clocks | The vDSO's `clock_gettime` is replaced by a copy from a page that the supervisor writes before each turn. Each host has an offset and a rate. |
//! | random numbers | `getrandom`, `read` of `/dev/urandom` and the kernel's bytes for a new program come from the seed. Addresses are not randomised, and the stack does not move with the size of the environment. AWS-LC is kept from using RDRAND and the processor's jitter. |
//! | TCP | A socket is really a Unix socket, which has no timers. The supervisor holds its other end, and relays the bytes when the link allows it. |
//! | files | They are real, on tmpfs. The supervisor records how to undo each change until it is synced. |
//! | processes | `fork`, `exec`, signals and `wait` are the kernel's, so shells and tools such as `cp` run inside. A process sees a virtual id for itself. |
//! | other tests | The supervisor's thread has its own table of descriptors. Otherwise a child of another test would keep a simulated socket open until its `exec`. |
//! | the machine | Every program sees two cores, a fixed amount of memory, no cgroup, and the test's own `/etc/hosts`. |
//!
//! A *host* is a property of a thread, which its children inherit. So the members of a `testing::Cluster` are hosts although they share a
//! process, and all hosts can use loopback addresses. A test injects a fault with a `readlink` of a path that only the supervisor knows.
//!
//! # Faults
//!
//! | kind | faults |
//! |---|---|
//! | power | Unsynced changes are lost, at once or at the n-th change of the disk. A sync covers only what was written before it began. Peers' connections stay silent, and end when a peer sends to the host after it is back. |
//! | disk | A slow sync, a stalled disk, a full disk with short writes, changed bytes, and `EIO` from a read, a write or a sync. After a failed sync the pages count as clean, as on Linux, and a power failure or dropping the cache loses them unless they were written again and synced. A power failure does not return the space of lost writes to a full disk. Tests delete or replace files themselves. |
//! | link | In each direction: a delay, a limited rate, a cut that holds the bytes, and the loss of large packets only. Connections can be broken off; a reader then sees the end of the stream, not `ECONNRESET`. |
//! | clock | Jumps of the wall clock or of all clocks, drift, and a suspension during which only the monotonic clock stops. |
//! | process | `SIGKILL`, `SIGSTOP`, `SIGTERM`, and one thread that is held back, which stands for a long computation or a busy machine. |
//!
//! # Leaks fail loudly
//!
//! - The filter has a list of harmless calls. Any other call stops, and one that the supervisor does not know ends the run with its name.
//! - A watchdog ends the run if a thread keeps its turn for two minutes of real time, and prints its backtrace.
//! - The trace is a hash of each step's time, thread and call, and of all bytes sent. A repeated run fails at the first step that differs.
//!
//! The filter cannot see instructions such as `RDTSC`. Inode numbers, modification times and the ids of child processes are real. A program whose
//! behaviour depends on these is found only by a repetition.
//!
//! # Why system calls
//!
//! The alternatives leave code out. The price of working on system calls is two context switches for each stopped call.
//!
//! | alternative | why not |
//! |---|---|
//! | turmoil, madsim | Each thread and blocking call needs a second, simulated form. Storage engines, commands and users' libraries stay outside. madsim replaces tonic, so HTTP/2 is not run. |
//! | Shadow | It is driven by a configuration file, not by a test, and passes `fsync` through. |
//! | a preloaded library | Its calls are cheaper. But it needs unsafe code and a build of its own, and it silently misses the calls that rustix and the C library make directly. |

mod availability;
mod cores;
mod host;
mod request;
mod simulation;
#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
mod supervisor;
mod test;

pub use availability::unavailable;
pub use host::{Host, intercept_reads, is_simulated, seed, set_names};
pub use simulation::{Report, Simulation};
pub use test::{simulate, simulate_async, use_real_time};

/// Whether the supervisor is built for this system. It may still be [`unavailable`].
pub const IS_SUPPORTED: bool = cfg!(all(
    target_os = "linux",
    target_arch = "x86_64",
    target_env = "gnu"
));
