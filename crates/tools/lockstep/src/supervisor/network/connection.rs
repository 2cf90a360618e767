//! One TCP connection: the bytes in flight in each direction.

use super::Conditions;
use crate::supervisor::poller::Watched;
use crate::supervisor::trace::Trace;
use crate::supervisor::{MICROSECOND, NEVER, SECOND, Time};
use rustix::event::PollFlags;
use rustix::io::Errno;
use rustix::net::{self, RecvFlags, SendFlags, Shutdown};
use std::collections::VecDeque;
use std::net::SocketAddrV4;
use std::ops::Range;

/// The latency of a healthy link.
const LATENCY: Range<Time> = 20 * MICROSECOND..300 * MICROSECOND;

/// The sender is held up when so many bytes are in flight.
const WINDOW_BYTES: usize = 1 << 20;

/// The connections of a link with a limited rate take turns with so many bytes.
const PACKET_BYTES: usize = 4096;

/// Bytes that were read together. Without bytes, the end of the stream.
struct Chunk {
    arrives_at: Time,
    bytes: Vec<u8>,
    delivered: usize,
}

/// One program's side, and the bytes that it has sent.
#[derive(Default)]
struct Side {
    /// `None` before the connection is established, and after a power failure.
    socket: Option<Watched>,
    host: usize,
    is_readable: bool,
    /// Whether the program has closed its side for writing.
    has_hung_up: bool,
    /// Whether the end of its stream has been read.
    has_finished: bool,
    /// Whether the other side's buffer is full.
    is_blocked: bool,
    chunks: VecDeque<Chunk>,
    bytes_in_flight: usize,
    /// The bytes for which time on a link with a limited rate has been reserved.
    credit: usize,
}

pub(super) struct Connection {
    /// The side that has connected, and the one that has accepted.
    sides: [Side; 2],
    pub(super) from: SocketAddrV4,
    pub(super) to: SocketAddrV4,
    /// The bytes that keep the first side from being writable while the connection is pending.
    pub(super) filler_bytes: usize,
    /// Whether the first side has closed its socket while the connection was pending.
    pub(super) is_abandoned: bool,
    /// Whether the supervisor has done something to a program's socket.
    pub(super) has_changed: bool,
    pub(super) due_at: Time,
}

impl Connection {
    pub(super) fn new(socket: Watched, host: usize, from: SocketAddrV4, to: SocketAddrV4) -> Self {
        let mut sides = <[Side; 2]>::default();
        (sides[0].socket, sides[0].host, sides[1].host) = (Some(socket), host, host);
        Connection {
            sides,
            from,
            to,
            filler_bytes: 0,
            is_abandoned: false,
            has_changed: false,
            due_at: NEVER,
        }
    }

    pub(super) fn establish(&mut self, socket: Watched, host: usize) {
        (self.sides[1].socket, self.sides[1].host) = (Some(socket), host);
        let mut filler = vec![0; std::mem::take(&mut self.filler_bytes)];
        if let Some(near) = self.sides[0].socket.as_ref().filter(|_| !filler.is_empty()) {
            // The bytes are there, so one call reads them all.
            let _ = net::recv(&near.fd, &mut filler[..], RecvFlags::empty());
        }
        self.has_changed = true;
    }

    pub(super) fn is_pending(&self) -> bool {
        self.filler_bytes > 0
    }

    pub(super) fn hosts(&self) -> [usize; 2] {
        self.sides.each_ref().map(|side| side.host)
    }

    /// Returns whether the connection has something to do.
    pub(super) fn notice(&mut self, side: usize, events: PollFlags) -> bool {
        let is_readable = events.intersects(PollFlags::IN | PollFlags::HUP | PollFlags::ERR);
        self.sides[side].is_readable |= is_readable;
        self.sides[side].has_hung_up |= events.contains(PollFlags::RDHUP);
        if self.is_pending() {
            self.is_abandoned |= events.contains(PollFlags::HUP);
            return self.is_abandoned;
        }
        is_readable || self.sides[1 - side].is_blocked
    }

    /// Makes the side of `host` vanish without a word. Returns whether a side is left.
    pub(super) fn lose_power(&mut self, host: usize) -> bool {
        for side in self.sides.iter_mut().filter(|side| side.host == host) {
            *side = Side {
                host,
                ..Side::default()
            };
        }
        self.sides.iter().any(|side| side.socket.is_some())
    }

    /// Reads and delivers what it can. Returns when it has more to do, or `None` if the connection has ended.
    pub(super) fn relay(
        &mut self,
        now: Time,
        conditions: &mut Conditions,
        trace: &mut Trace,
    ) -> Option<Time> {
        let mut next = NEVER;
        for direction in 0..2 {
            let [first, second] = &mut self.sides;
            let (sender, receiver) = match direction {
                0 => (first, &*second),
                _ => (second, &*first),
            };
            self.has_changed |= sender.read(receiver.host, now, conditions, trace);
            let before = (sender.bytes_in_flight, sender.chunks.len());
            next = next.min(sender.deliver(receiver, now, conditions)?);
            if before != (sender.bytes_in_flight, sender.chunks.len()) {
                self.has_changed = true;
                // The window has opened.
                next = if sender.is_readable { now } else { next };
            }
        }
        let is_done = |side: &Side| side.has_finished && side.chunks.is_empty();
        (!self.sides.iter().all(is_done)).then_some(next)
    }
}

impl Side {
    /// Reads what the program has sent. Returns whether there was anything.
    fn read(
        &mut self,
        to: usize,
        now: Time,
        conditions: &mut Conditions,
        trace: &mut Trace,
    ) -> bool {
        let before = self.chunks.len();
        while let Some(socket) = &self.socket
            && self.is_readable
            && self.bytes_in_flight < WINDOW_BYTES
        {
            let length = match net::recv(&socket.fd, &mut conditions.buffer[..], RecvFlags::empty())
            {
                result if self.has_finished || result == Err(Errno::AGAIN) => {
                    self.is_readable = false;
                    break;
                }
                result => result.map_or(0, |(length, _)| length),
            };
            let link = conditions.links.entry((self.host, to)).or_default();
            let bytes = conditions.buffer[..length].to_vec();
            trace.add(&bytes);
            self.chunks.push_back(Chunk {
                arrives_at: now + link.delay + conditions.dice.u64(LATENCY),
                bytes,
                delivered: 0,
            });
            self.bytes_in_flight += length;
            self.has_finished = length == 0;
            // A short read has emptied the socket, so another one could only find the end of the stream.
            self.is_readable = self.has_hung_up || length == conditions.buffer.len();
        }
        self.chunks.len() > before
    }

    /// Delivers the bytes that are due. Returns when more will be, or `None` for a reset.
    fn deliver(&mut self, receiver: &Side, now: Time, conditions: &mut Conditions) -> Option<Time> {
        self.is_blocked = false;
        while let Some(chunk) = self.chunks.front_mut() {
            let link = conditions
                .links
                .entry((self.host, receiver.host))
                .or_default();
            let mut rest = &chunk.bytes[chunk.delivered..];
            if link.is_cut || link.largest_packet.is_some_and(|most| rest.len() > most) {
                break;
            }
            if chunk.arrives_at > now {
                return Some(chunk.arrives_at);
            }
            let Some(socket) = &receiver.socket else {
                // A host that has started again does not know the connection, and resets it.
                return conditions
                    .without_power
                    .contains(&receiver.host)
                    .then_some(NEVER);
            };
            if rest.is_empty() {
                // This fails only if the receiver has closed its socket.
                let _ = net::shutdown(&socket.fd, Shutdown::Write);
                self.chunks.clear();
                break;
            }
            if let Some(rate) = link.bits_per_second {
                if self.credit == 0 {
                    self.credit = rest.len().min(PACKET_BYTES);
                    link.free_at =
                        link.free_at.max(now) + 8 * self.credit as u64 * SECOND / rate.max(1);
                    chunk.arrives_at = link.free_at;
                    continue;
                }
                rest = &rest[..rest.len().min(self.credit)];
            }
            match net::send(&socket.fd, rest, SendFlags::NOSIGNAL) {
                Ok(length) => {
                    chunk.delivered += length;
                    link.bytes += length as u64;
                    link.packets += 1;
                    self.bytes_in_flight -= length;
                    self.credit = self.credit.saturating_sub(length);
                    if chunk.delivered == chunk.bytes.len() {
                        self.chunks.pop_front();
                    }
                }
                Err(Errno::AGAIN) => {
                    self.is_blocked = true;
                    break;
                }
                // The receiver has closed its socket. The connection ends once its last bytes have arrived.
                Err(_) => {
                    self.chunks.clear();
                    (self.bytes_in_flight, self.has_finished) = (0, true);
                    self.is_readable = false;
                }
            }
        }
        Some(NEVER)
    }
}
