//! Carries out the requests of simulated programs.

use super::calls::{Action, Call};
use super::world::{Host, World};
use super::{Result, SECOND, Time, filter};
use crate::request::{Answer, HostRequest, LinkRequest, PREFIX, Request};
use nix::libc;
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::time::Duration;

/// A thread is held back at one of so many next calls of its host.
const HOLD_BACK_CALLS: u32 = 32;

/// Ten years: longer than any run, and short enough for sums of times.
const LONGEST: Time = 3650 * 86_400 * SECOND;

fn nanoseconds(time: Duration) -> Time {
    time.as_nanos().min(LONGEST.into()) as Time
}

impl World<'_> {
    /// `readlink`, which may be a request.
    pub(super) fn control(&mut self, call: &Call) -> Result<Action> {
        let [path, buffer, length, ..] = call.entry.arguments;
        let path = self.memory().path(path);
        let Some(request) = path.as_os_str().as_bytes().strip_prefix(PREFIX.as_bytes()) else {
            return Ok(Action::Pass);
        };
        let result = self.carry_out(call, serde_json::from_slice(request)?);
        let answer: Answer = result.map_err(|error| error.to_string());
        let mut answer = serde_json::to_vec(&answer)?;
        answer.truncate(length as usize);
        if !self.thread().has_ended {
            self.memory().write(buffer, &answer)?;
        }
        // The thread's clocks may have changed, and it gets the new ones with its next turn.
        Ok(Action::Yield(answer.len() as i64))
    }

    fn carry_out(&mut self, call: &Call, request: Request) -> Result<u64> {
        match request {
            Request::Seed => return Ok(self.simulation.seed),
            Request::Finish => self.report.is_finished = true,
            Request::InterceptReads => {
                let arguments = filter::prepare_call(self.memory(), &filter::program_for_reads())?;
                match call.entry.execute_other(libc::SYS_seccomp, arguments)? {
                    0 => self.intercepts_reads = true,
                    result => return Err(format!("seccomp returns {result}").into()),
                }
            }
            Request::Names(lines) => self.names = lines,
            Request::HostNamed(name) => {
                let known = self.hosts.iter().skip(1).position(|it| it.name == name);
                if known.is_none() {
                    let host = Host::default();
                    self.hosts.push(Host { name, ..host });
                }
                return Ok(known.map_or(self.hosts.len() - 1, |index| index + 1) as u64);
            }
            Request::Host(host, request) => return self.change_host(host.0, request),
            Request::Link(from, to, request) => return Ok(self.change_link(from.0, to.0, request)),
        }
        Ok(0)
    }

    fn change_host(&mut self, number: usize, request: HostRequest) -> Result<u64> {
        let now = self.now;
        let host = self.hosts.get_mut(number).ok_or("there is no such host")?;
        let mut held_until = 0;
        match request {
            HostRequest::Enter => {
                self.network.restore_power(number, now);
                return Ok(std::mem::replace(&mut self.thread().host, number) as u64);
            }
            HostRequest::HasPower => return Ok(self.network.has_power(number).into()),
            HostRequest::Syncs => return Ok(host.device.syncs),
            HostRequest::FreeBytes => return Ok(host.device.space()[1]),
            HostRequest::LosePower => self.lose_power(number)?,
            HostRequest::LosePowerAfter(calls) => host.device.calls_until_power_failure = calls,
            HostRequest::CopyFiles {
                from,
                to,
                loses_power,
            } => {
                if loses_power {
                    self.network.lose_power(number, now);
                    self.report.power_failures += 1;
                }
                self.report.lost_changes += self.disk.copy(number, &from, &to, loses_power)?;
            }
            HostRequest::SlowDisk(delay) => host.device.sync_delay = nanoseconds(delay),
            HostRequest::FailNextWrite(fails) => host.device.fails_write = fails,
            HostRequest::FailNextSync(fails) => host.device.fails_sync = fails,
            HostRequest::FailNextDirectorySync(fails) => host.device.fails_directory_sync = fails,
            HostRequest::StallDisk(is_stalled) => host.device.is_stalled = is_stalled,
            HostRequest::FailStderr(fails) => host.device.fails_stderr = fails,
            HostRequest::StallStderr(stalls) => host.device.stalls_stderr = stalls,
            HostRequest::MakeUnreadable(..) if !self.intercepts_reads => {
                return Err("`intercept_reads` must be called first".into());
            }
            HostRequest::MakeUnreadable(path, offset) => {
                return Ok(host.device.add_bad_sector(&path, offset).is_ok().into());
            }
            HostRequest::Corrupt(path, offset, bytes) => {
                let file = File::options().write(true).open(path);
                return Ok(file
                    .and_then(|it| it.write_all_at(&bytes, offset))
                    .is_ok()
                    .into());
            }
            HostRequest::LimitDisk(free_bytes) => host.device.limit(free_bytes),
            HostRequest::JumpWallClock(milliseconds) => {
                host.clock.jump_wall(milliseconds.saturating_mul(1_000_000));
            }
            HostRequest::AdvanceClocks(time) => host.clock.advance(nanoseconds(time)),
            HostRequest::DriftClocks(parts_per_million) => host.clock.drift(now, parts_per_million),
            HostRequest::Suspend(time) => held_until = host.clock.suspend(now, nanoseconds(time)),
            HostRequest::HoldBackThread(time) => {
                host.hold_back = Some((self.dice.u32(..HOLD_BACK_CALLS), nanoseconds(time)));
            }
        }
        // The end of a wait may have moved.
        for thread in self.threads.iter_mut().filter(|it| it.host == number) {
            thread.held_until = thread.held_until.max(held_until);
            thread.wake(now);
        }
        Ok(0)
    }

    pub(super) fn lose_power(&mut self, host: usize) -> Result<()> {
        self.network.lose_power(host, self.now);
        let victims = self.processes.iter().filter(|(_, it)| it.host == host);
        for id in Vec::from_iter(victims.map(|(id, _)| *id)) {
            self.kill(id);
        }
        self.hosts[host].device.calls_until_power_failure = None;
        self.report.power_failures += 1;
        let (lost, freed) = self.disk.lose_power(host)?;
        self.report.lost_changes += lost;
        self.hosts[host].device.release(freed);
        Ok(())
    }

    fn change_link(&mut self, from: usize, to: usize, request: LinkRequest) -> u64 {
        let link = self.network.link(from, to);
        match request {
            LinkRequest::BytesSent => return link.bytes,
            LinkRequest::PacketsSent => return link.packets,
            LinkRequest::Cut(is_cut) => link.is_cut = is_cut,
            LinkRequest::Delay(delay) => link.delay = nanoseconds(delay),
            LinkRequest::LimitRate(bits_per_second) => link.bits_per_second = bits_per_second,
            LinkRequest::DropPacketsAbove(bytes) => link.largest_packet = bytes,
            LinkRequest::ResetConnections => self.network.reset(from, to),
        }
        self.network.revisit_all(self.now);
        0
    }
}
