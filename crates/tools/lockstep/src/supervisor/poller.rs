//! One epoll instance that reports changes of all descriptors for which threads or connections wait.

use super::Result;
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;
use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;

const NO_WAIT: Option<&Timespec> = Some(&Timespec {
    tv_sec: 0,
    tv_nsec: 0,
});

/// Identifies a watched descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Token {
    /// A descriptor of a program, by a number of its own.
    Descriptor(u64),
    /// The supervisor's socket for one side of a connection.
    Connection(u64, usize),
}

#[derive(Clone)]
pub(super) struct Poller(Rc<OwnedFd>);

/// A descriptor that is watched until it is dropped.
pub(super) struct Watched {
    pub(super) fd: OwnedFd,
    pub(super) token: Token,
    poller: Poller,
}

impl Poller {
    pub(super) fn new() -> Result<Self> {
        Ok(Poller(Rc::new(epoll::create(CreateFlags::CLOEXEC)?)))
    }

    pub(super) fn watch(&self, fd: OwnedFd, token: Token, events: PollFlags) -> Result<Watched> {
        let data = match token {
            Token::Descriptor(number) => number << 2 | 2,
            Token::Connection(number, side) => number << 2 | side as u64,
        };
        let flags = EventFlags::from_bits_truncate(events.bits().into()) | EventFlags::ET;
        epoll::add(&self.0, &fd, EventData::new_u64(data), flags)?;
        let poller = self.clone();
        Ok(Watched { fd, token, poller })
    }

    /// The descriptors that have changed since the last call, sorted so that the kernel's order does not matter.
    pub(super) fn changes(&self) -> Result<Vec<(Token, PollFlags)>> {
        let mut changes = Vec::new();
        loop {
            let mut events = Vec::with_capacity(32);
            epoll::wait(&self.0, spare_capacity(&mut events), NO_WAIT)?;
            changes.extend(events.iter().map(|event| {
                let (data, flags) = (event.data.u64(), event.flags);
                let token = match data & 3 {
                    2 => Token::Descriptor(data >> 2),
                    side => Token::Connection(data >> 2, side as usize),
                };
                (token, PollFlags::from_bits_truncate(flags.bits() as u16))
            }));
            if events.len() < events.capacity() {
                changes.sort_by_key(|(token, _)| *token);
                return Ok(changes);
            }
        }
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        // Closing is not enough, because the program has the same open file.
        let _ = epoll::delete(&self.poller.0, &self.fd);
    }
}

/// Whether a call that waits for `events` would return at once.
pub(super) fn is_ready(fd: impl AsFd, events: PollFlags) -> Result<bool> {
    Ok(retry_on_intr(|| poll(&mut [PollFd::new(&fd, events)], NO_WAIT))? > 0)
}
