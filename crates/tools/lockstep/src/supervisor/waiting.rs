//! The calls that wait for time, for a futex or for several descriptors.

use super::calls::{Action, Call, fail};
use super::poller::is_ready;
use super::world::{Thread, Wait, World};
use super::{MILLISECOND, NEVER, Result, SECOND, Time};
use nix::libc;
use rustix::event::PollFlags;

/// A thread that has woken another one loses its turn once in so many times.
const YIELD_ONE_IN: u32 = 4;

/// The interval at which a thread tries again to lock a file.
const LOCK_RETRY: Time = 5 * MILLISECOND;

/// A timeout of `poll`, where a negative number means none.
fn milliseconds(argument: u64) -> Option<Time> {
    Some(Time::try_from(argument as i32).ok()? * MILLISECOND)
}

impl World<'_> {
    /// Waits until `timeout` after the call's first attempt. Returns `None` once that time has come.
    pub(super) fn wait(
        &self,
        call: &mut Call,
        timeout: Option<Time>,
        wait: Wait,
    ) -> Option<Action> {
        let now = self.clock().monotonic(self.now);
        let first = timeout.map_or(NEVER, |timeout| now.saturating_add(timeout));
        let deadline = *call.deadline.get_or_insert(first);
        (now < deadline).then(|| Action::Wait(wait, self.clock().when(deadline)))
    }

    fn time_until(&self, clock: i32, time: Option<Time>) -> Option<Time> {
        Some(time?.saturating_sub(self.clock().read(clock, self.now)))
    }

    pub(super) fn sleep(
        &mut self,
        call: &mut Call,
        clock: i32,
        flags: i32,
        time: u64,
        remainder: u64,
    ) -> Result<Action> {
        let mut timeout = self.memory().timespec(time)?;
        let is_absolute = flags & libc::TIMER_ABSTIME != 0;
        if is_absolute {
            timeout = self.time_until(clock, timeout);
        }
        let action = self.wait(call, timeout, Wait::Time);
        if self.thread().has_signal && !is_absolute {
            let left = self.time_until(libc::CLOCK_MONOTONIC, call.deadline);
            let left = left.unwrap_or(0);
            self.fill(remainder, &[left / SECOND, left % SECOND], 0)?;
        }
        Ok(action.unwrap_or(Action::Return(0)))
    }

    pub(super) fn futex(&mut self, call: &mut Call) -> Result<Action> {
        let [address, operation, value, time, ..] = call.entry.arguments;
        let (operation, value) = (operation as i32, value as u32);
        let timeout = match operation & libc::FUTEX_CMD_MASK {
            libc::FUTEX_WAKE | libc::FUTEX_WAKE_BITSET => return Ok(self.wake(address, value)),
            libc::FUTEX_WAIT | libc::FUTEX_WAIT_BITSET if call.is_woken => {
                return Ok(Action::Return(0));
            }
            libc::FUTEX_WAIT => self.memory().timespec(time)?,
            libc::FUTEX_WAIT_BITSET => {
                let clock = match operation & libc::FUTEX_CLOCK_REALTIME {
                    0 => libc::CLOCK_MONOTONIC,
                    _ => libc::CLOCK_REALTIME,
                };
                self.time_until(clock, self.memory().timespec(time)?)
            }
            other => return Err(format!("the futex operation {other} is not supported").into()),
        };
        if !call.has_waited && self.memory().half_word(address)? != value {
            return fail(libc::EAGAIN);
        }
        let wait = Wait::Futex {
            address,
            value,
            since: self.now,
        };
        let action = self.wait(call, timeout, wait);
        action.map_or(fail(libc::ETIMEDOUT), Ok)
    }

    /// Wakes the threads that have waited longest for a futex.
    fn wake(&mut self, futex: u64, most: u32) -> Action {
        let (process, now) = (self.thread().process, self.now);
        let waiting = self.threads.iter_mut().filter_map(|it| match it.wait {
            Wait::Futex { address, since, .. } if address == futex && it.process == process => {
                Some((since, it))
            }
            _ => None,
        });
        let mut waiting = Vec::from_iter(waiting);
        waiting.sort_by_key(|(since, _)| *since);
        waiting.truncate(most as usize);
        let count = waiting.len() as i64;
        for (_, thread) in waiting {
            end_futex_wait(thread, now);
        }
        match count > 0 && self.dice.u32(..YIELD_ONE_IN) == 0 {
            true => Action::Yield(count),
            false => Action::Return(count),
        }
    }

    /// The kernel clears the id of a thread that has ended, for which `pthread_join` waits.
    pub(super) fn wake_joining_threads(&mut self, process: u64) {
        let memory = &self.processes[&process].memory;
        for thread in self.threads.iter_mut().filter(|it| it.process == process) {
            if let Wait::Futex { address, value, .. } = thread.wait
                && value != 0
                && memory.half_word(address).is_ok_and(|now| now == 0)
            {
                end_futex_wait(thread, self.now);
            }
        }
    }

    pub(super) fn epoll_wait(&mut self, call: &mut Call) -> Result<Action> {
        let [fd, _, _, timeout, ..] = call.entry.arguments;
        let timeout = milliseconds(timeout);
        let Some(epoll) = self.epoll(fd as i32)?.filter(|_| timeout != Some(0)) else {
            return Ok(Action::Pass);
        };
        // Most waits end with their timeout, and then the kernel need not be asked again.
        let may_be_ready = std::mem::take(&mut call.is_woken) || !call.has_waited;
        if may_be_ready && is_ready(&epoll.fd, PollFlags::IN)? {
            return Ok(Action::Pass);
        }
        let action = self.wait(call, timeout, Wait::Descriptors(vec![epoll]));
        Ok(action.unwrap_or(Action::Return(0)))
    }

    pub(super) fn poll(&mut self, call: &mut Call) -> Result<Action> {
        let [list, count, timeout, ..] = call.entry.arguments;
        let timeout = match call.entry.number {
            libc::SYS_poll => milliseconds(timeout),
            _ => self.memory().timespec(timeout)?,
        };
        if timeout == Some(0) {
            return Ok(Action::Pass);
        }
        let mut watched = Vec::new();
        // A `pollfd` has a descriptor of four bytes, the requested events and the returned ones.
        for address in (0..count).map(|index| list + 8 * index) {
            let item = self.memory().word(address)?;
            self.memory().write(address + 6, &[0; 2])?;
            let events = PollFlags::from_bits_truncate((item >> 32) as u16);
            if item as i32 >= 0 {
                match self.duplicate(item as i32)? {
                    Some(fd) if !is_ready(&fd, events)? => watched.extend(self.watch(fd, events)),
                    _ => return Ok(Action::Pass),
                }
            }
        }
        let action = self.wait(call, timeout, Wait::Descriptors(watched));
        Ok(action.unwrap_or(Action::Return(0)))
    }

    /// Tries to lock a file with an argument that does not block, and tries again later if the program wanted to wait.
    pub(super) fn lock_file(&mut self, call: &Call, index: usize, value: u64) -> Result<Action> {
        if call.entry.arguments[index] == value {
            return Ok(Action::Pass);
        }
        let result = call.execute_with(index, value)?;
        Ok(match -result as i32 {
            libc::EAGAIN | libc::EACCES => Action::Retry(Wait::Time, self.now + LOCK_RETRY),
            _ => Action::Return(result),
        })
    }
}

fn end_futex_wait(thread: &mut Thread, now: Time) {
    thread.wait = Wait::Time;
    thread.wake(now);
    if let Some(call) = &mut thread.call {
        call.is_woken = true;
    }
}
