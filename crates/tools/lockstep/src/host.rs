//! The functions that a simulated program calls to place threads on hosts, and inject faults.

use crate::request::{HostRequest, LinkRequest, Request};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::Duration;

/// The seed of the simulation in which this program runs, if it runs in one.
pub fn seed() -> Option<u64> {
    Request::Seed.try_send()?.ok()
}

/// Whether this program runs in a simulation.
pub fn is_simulated() -> bool {
    seed().is_some()
}

/// Replaces the lines that all programs find in `/etc/hosts`, after the one for `localhost`. There is no other DNS.
///
/// # Panics
///
/// Outside a simulation.
pub fn set_names(lines: &str) {
    Request::Names(lines.to_owned()).send();
}

/// Makes `pread` and `fadvise` subject to the faults of disks, in this process and in all that it starts from now on.
/// They are not by default, because each call that stops for the supervisor costs CPU time.
///
/// # Panics
///
/// Outside a simulation.
pub fn intercept_reads() {
    Request::InterceptReads.send();
}

/// A simulated machine, with its own disk, clocks and links.
///
/// A thread belongs to a host, and passes it on to the threads and processes that it starts. A socket belongs to the host
/// that has bound or connected it, whatever its address is, and a write to a file belongs to the host that makes it. Only
/// files below [`std::env::temp_dir`] are simulated.
///
/// # Panics
///
/// Outside a simulation, all methods panic, except [`Host::named`], [`Host::enter`] and [`Host::run`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Host(pub(crate) usize);

impl Host {
    /// The host on which the first program starts.
    pub const TEST: Host = Host(0);

    /// The host with this name, which is created at the first use.
    pub fn named(name: &str) -> Host {
        let number = Request::HostNamed(name.to_owned()).try_send();
        Host(number.and_then(Result::ok).unwrap_or(0) as usize)
    }

    /// Moves the calling thread to this host, and returns its previous one. This restores the host's power.
    pub fn enter(self) -> Host {
        let previous = Request::Host(self, HostRequest::Enter).try_send();
        Host(previous.and_then(Result::ok).unwrap_or(0) as usize)
    }

    /// Calls `action` on this host, for example to start a process there.
    pub fn run<T>(self, action: impl FnOnce() -> T) -> T {
        let previous = self.enter();
        let result = action();
        previous.enter();
        result
    }

    #[track_caller]
    fn ask(self, request: HostRequest) -> u64 {
        Request::Host(self, request).send()
    }

    #[track_caller]
    fn ask_link(self, to: Host, request: LinkRequest) -> u64 {
        Request::Link(self, to, request).send()
    }

    /// Whether a thread has entered the host since its last power failure.
    pub fn has_power(self) -> bool {
        self.ask(HostRequest::HasPower) != 0
    }

    /// The number of syncs of this host that had something to write.
    pub fn syncs(self) -> u64 {
        self.ask(HostRequest::Syncs)
    }

    /// Kills the processes that were started on this host. Its unsynced writes are lost, kept or torn at a sector, and
    /// unsynced changes of directories may be undone. Its peers' connections stay silent until the power is back.
    pub fn lose_power(self) {
        self.ask(HostRequest::LosePower);
    }

    /// Lets `calls` more writes, syncs and changes of directories succeed, and cuts the power before the next one. `None`
    /// cancels that.
    pub fn lose_power_after(self, calls: Option<u32>) {
        self.ask(HostRequest::LosePowerAfter(calls));
    }

    /// Copies a directory at one instant, for a host that consists of threads. With `loses_power`, the copy is what a power
    /// failure would leave, and the host's connections become silent. The threads and the original are not affected.
    pub fn copy_files(self, from: &Path, to: &Path, loses_power: bool) {
        let (from, to) = (from.to_owned(), to.to_owned());
        self.ask(HostRequest::CopyFiles {
            from,
            to,
            loses_power,
        });
    }

    /// Makes each sync take `delay` longer, also those that have begun. With [`Duration::MAX`] no sync returns.
    pub fn slow_disk(self, delay: Duration) {
        self.ask(HostRequest::SlowDisk(delay));
    }

    /// Makes all reads, writes, syncs and changes of directories wait, or lets them continue.
    pub fn stall_disk(self, is_stalled: bool) {
        self.ask(HostRequest::StallDisk(is_stalled));
    }

    /// Makes writes to a standard error that is a file fail with `ENOSPC`, or ends that. The file still gets the text, so that it
    /// can explain a failed test.
    pub fn fail_stderr(self, fails: bool) {
        self.ask(HostRequest::FailStderr(fails));
    }

    /// Makes writes to a standard error that is a file wait, as for a reader that hangs, or lets them continue.
    pub fn stall_stderr(self, is_stalled: bool) {
        self.ask(HostRequest::StallStderr(is_stalled));
    }

    /// Makes this host's reads of the sector at `offset` fail with `EIO`, until all its data is written again or cut off.
    /// Needs [`intercept_reads`] and an absolute path. Returns false if the file cannot be opened.
    pub fn make_unreadable(self, path: &Path, offset: u64) -> bool {
        self.ask(HostRequest::MakeUnreadable(path.to_owned(), offset)) != 0
    }

    /// Replaces up to 8 KiB of a file. Unlike a write from another host, this does not make the file's unsynced changes
    /// durable. Needs an absolute path. Returns false if the file cannot be written.
    pub fn corrupt(self, path: &Path, offset: u64, bytes: &[u8]) -> bool {
        self.ask(HostRequest::Corrupt(
            path.to_owned(),
            offset,
            bytes.to_vec(),
        )) != 0
    }

    /// Makes the next write to a file fail with `EIO`, or cancels that.
    pub fn fail_next_write(self, fails: bool) {
        self.ask(HostRequest::FailNextWrite(fails));
    }

    /// Makes the next sync of a changed file fail with `EIO`, or cancels that. As on Linux, the unsynced writes then count
    /// as clean: they can be read, later syncs succeed without them, and a power failure loses them. After
    /// [`intercept_reads`], so does dropping the cache.
    pub fn fail_next_sync(self, fails: bool) {
        self.ask(HostRequest::FailNextSync(fails));
    }

    /// Makes the next sync of a changed directory fail with `EIO`, or cancels that. The changes stay unsynced.
    pub fn fail_next_directory_sync(self, fails: bool) {
        self.ask(HostRequest::FailNextDirectorySync(fails));
    }

    /// Sets the free space of the disk, which later writes use up and deletions return. `None` removes the limit. A write that
    /// does not fit is short, and a full disk refuses new files and directories. The space that a file takes after its deletion is
    /// never returned.
    pub fn limit_disk(self, free_bytes: Option<u64>) {
        self.ask(HostRequest::LimitDisk(free_bytes));
    }

    /// The space that is left on the disk, as `statfs` reports it on this host.
    pub fn free_bytes(self) -> u64 {
        self.ask(HostRequest::FreeBytes)
    }

    /// Moves the wall clock, backwards if `milliseconds` is negative.
    pub fn jump_wall_clock(self, milliseconds: i64) {
        self.ask(HostRequest::JumpWallClock(milliseconds));
    }

    /// Moves all clocks forward, the monotonic one too. Timeouts expire accordingly.
    pub fn advance_clocks(self, time: Duration) {
        self.ask(HostRequest::AdvanceClocks(time));
    }

    /// Makes all clocks run fast by so many parts per million, or slow if the number is negative.
    pub fn drift_clocks(self, parts_per_million: i32) {
        self.ask(HostRequest::DriftClocks(parts_per_million));
    }

    /// Stops all threads of the host for `time`. Its monotonic clock stops too, but the wall clock and `CLOCK_BOOTTIME` do not.
    pub fn suspend(self, time: Duration) {
        self.ask(HostRequest::Suspend(time));
    }

    /// Stops one thread of the host for `time`, at one of the host's next system calls.
    pub fn hold_back_thread(self, time: Duration) {
        self.ask(HostRequest::HoldBackThread(time));
    }

    /// Cuts or heals the link to `to`, in this direction only. As with TCP, the bytes are held and arrive after the cut.
    pub fn cut(self, to: Host, is_cut: bool) {
        self.ask_link(to, LinkRequest::Cut(is_cut));
    }

    /// Adds `delay` to the latency of the link to `to`, in this direction only.
    pub fn delay(self, to: Host, delay: Duration) {
        self.ask_link(to, LinkRequest::Delay(delay));
    }

    /// Limits the rate that all connections share on the link to `to`, in this direction only.
    pub fn limit_rate(self, to: Host, bits_per_second: Option<u64>) {
        self.ask_link(to, LinkRequest::LimitRate(bits_per_second));
    }

    /// Drops larger packets on the link to `to`, as a wrong MTU does. A connection that sends one is stuck until this ends.
    pub fn drop_packets_above(self, to: Host, bytes: Option<usize>) {
        self.ask_link(to, LinkRequest::DropPacketsAbove(bytes));
    }

    /// Closes all connections between the two hosts, and discards the bytes in flight.
    pub fn reset_connections(self, other: Host) {
        self.ask_link(other, LinkRequest::ResetConnections);
    }

    /// The number of bytes that have arrived at `to` from this host.
    pub fn bytes_sent(self, to: Host) -> u64 {
        self.ask_link(to, LinkRequest::BytesSent)
    }

    /// The number of packets in which these bytes have arrived. A packet has the bytes that a thread has written to one
    /// connection without waiting, up to 64 KiB.
    pub fn packets_sent(self, to: Host) -> u64 {
        self.ask_link(to, LinkRequest::PacketsSent)
    }
}
