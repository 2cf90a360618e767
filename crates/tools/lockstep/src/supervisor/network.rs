//! Addresses and links.
//!
//! The supervisor holds the other end of each program's socket, and relays the bytes of each [`Connection`] when the link
//! allows it. The kernel's Unix sockets have no timers, so they behave the same in each run.

mod connection;

use super::poller::{Poller, Token};
use super::trace::Trace;
use super::{MILLISECOND, NEVER, Result, Time};
use connection::Connection;
use fastrand::Rng;
use rustix::event::PollFlags;
use rustix::io::Errno;
use rustix::net::sockopt::{socket_send_buffer_size, socket_type};
use rustix::net::{self, AddressFamily, SendFlags, SocketAddrAny, SocketAddrUnix};
use rustix::net::{SocketFlags, SocketType};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::RangeInclusive;
use std::os::fd::OwnedFd;

/// The beginning of all names of simulated sockets.
const PREFIX: &str = "quorate-lockstep/";

/// The ports of sockets that ask for none, as on Linux.
const EPHEMERAL_PORTS: RangeInclusive<u16> = 32_768..=60_999;

/// The interval at which a connection is tried while its link is cut.
const CONNECT_RETRY: Time = 200 * MILLISECOND;

const EVENTS: PollFlags = PollFlags::IN.union(PollFlags::OUT).union(PollFlags::RDHUP);

/// One direction between two hosts.
#[derive(Default)]
pub(super) struct Link {
    pub(super) is_cut: bool,
    pub(super) delay: Time,
    pub(super) bits_per_second: Option<u64>,
    pub(super) largest_packet: Option<usize>,
    /// The bytes that have arrived, and their packets.
    pub(super) bytes: u64,
    pub(super) packets: u64,
    /// When the packets that the link has taken will have passed it.
    free_at: Time,
}

/// The state of the network that a connection uses.
struct Conditions {
    links: BTreeMap<(usize, usize), Link>,
    without_power: BTreeSet<usize>,
    dice: Rng,
    buffer: Vec<u8>,
}

pub(super) enum Connecting {
    Established,
    Refused,
    /// The other host cannot be reached, or its queue of connections is full.
    Pending,
}

pub(super) struct Network {
    /// Keeps the names of concurrent simulations apart.
    prefix: String,
    poller: Poller,
    conditions: Conditions,
    /// The host that has last bound each TCP address.
    owners: BTreeMap<SocketAddrV4, usize>,
    last_port: u16,
    last_number: u64,
    connections: BTreeMap<u64, Connection>,
    /// When each connection has something to do.
    due: BTreeSet<(Time, u64)>,
}

/// The IPv4 address for which a socket's name stands.
pub(super) fn address_in(name: Option<SocketAddrAny>) -> Option<SocketAddrV4> {
    let name = SocketAddrUnix::try_from(name?).ok()?;
    let name = str::from_utf8(name.abstract_name()?).ok()?;
    name.strip_prefix(PREFIX)?.rsplit('/').next()?.parse().ok()
}

fn wildcard(address: SocketAddrV4) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, address.port())
}

fn stream_socket(name: &SocketAddrUnix) -> rustix::io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    net::bind(&socket, name)?;
    Ok(socket)
}

impl Network {
    pub(super) fn new(poller: Poller, dice: Rng) -> Self {
        Network {
            prefix: format!("{PREFIX}{:016x}", fastrand::u64(..)),
            poller,
            conditions: Conditions {
                links: BTreeMap::new(),
                without_power: BTreeSet::new(),
                dice,
                buffer: vec![0; 1 << 16],
            },
            owners: BTreeMap::new(),
            last_port: *EPHEMERAL_PORTS.end(),
            last_number: 0,
            connections: BTreeMap::new(),
            due: BTreeSet::new(),
        }
    }

    fn name(&self, space: &str, address: SocketAddrV4) -> rustix::io::Result<SocketAddrUnix> {
        let name = format!("{}/{space}/{address}", self.prefix);
        SocketAddrUnix::new_abstract_name(name.as_bytes())
    }

    pub(super) fn bind(
        &mut self,
        socket: &OwnedFd,
        mut address: SocketAddrV4,
        host: usize,
    ) -> rustix::io::Result<SocketAddrV4> {
        let is_tcp = socket_type(socket)? == SocketType::STREAM;
        let (space, is_any) = (if is_tcp { "tcp" } else { "udp" }, address.port() == 0);
        for _ in EPHEMERAL_PORTS {
            if is_any {
                let next = Some(self.last_port + 1).filter(|it| EPHEMERAL_PORTS.contains(it));
                self.last_port = next.unwrap_or(*EPHEMERAL_PORTS.start());
                address.set_port(self.last_port);
            }
            match net::bind(socket, &self.name(space, address)?) {
                Err(Errno::ADDRINUSE) if is_any => continue,
                result => result?,
            }
            self.owners.extend(is_tcp.then_some((address, host)));
            return Ok(address);
        }
        Err(Errno::ADDRINUSE)
    }

    fn local_address(&mut self, socket: &OwnedFd, host: usize) -> rustix::io::Result<SocketAddrV4> {
        match address_in(net::getsockname(socket).ok()) {
            Some(address) => Ok(address),
            None => self.bind(socket, SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0), host),
        }
    }

    /// The name of the socket that receives datagrams for `address`. The sender gets an address if it has none.
    pub(super) fn datagram_target(
        &mut self,
        sender: &OwnedFd,
        host: usize,
        address: SocketAddrV4,
    ) -> rustix::io::Result<SocketAddrUnix> {
        self.local_address(sender, host)?;
        let probe = net::socket(AddressFamily::UNIX, SocketType::DGRAM, None)?;
        let exact = self.name("udp", address)?;
        match net::connect(&probe, &exact) {
            Err(Errno::CONNREFUSED) => self.name("udp", wildcard(address)),
            _ => Ok(exact),
        }
    }

    /// Connects a program's socket to the supervisor, and the supervisor to the listener at `to`.
    pub(super) fn connect(
        &mut self,
        socket: &OwnedFd,
        host: usize,
        to: SocketAddrV4,
        now: Time,
    ) -> Result<Connecting> {
        let from = self.local_address(socket, host)?;
        self.last_number += 1;
        let number = self.last_number;
        let far = match self.reach(number, host, from, to) {
            Err(Errno::CONNREFUSED) => return Ok(Connecting::Refused),
            far => far?,
        };
        // The names of the supervisor's sockets give each program the address of its peer.
        let name = self.name(&format!("{number}/to"), to)?;
        let listener = stream_socket(&name)?;
        net::listen(&listener, 1)?;
        net::connect(socket, &name)?;
        let near = net::accept_with(&listener, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)?;
        let near = (self.poller).watch(near, Token::Connection(number, 0), EVENTS)?;
        let mut connection = Connection::new(near, host, from, to);
        let progress = if let Some((far, owner)) = far {
            let far = (self.poller).watch(far, Token::Connection(number, 1), EVENTS)?;
            connection.establish(far, owner);
            Connecting::Established
        } else {
            // A program waits until its socket is writable. A Unix socket is not while a quarter of its buffer is in use.
            let filler = vec![0; socket_send_buffer_size(socket)? / 3];
            connection.filler_bytes = net::send(socket, &filler, SendFlags::DONTWAIT)?;
            Connecting::Pending
        };
        self.connections.insert(number, connection);
        self.schedule(number, now);
        Ok(progress)
    }

    /// Connects to the listener at `to`, and returns the socket and the listener's host. `None` means that nothing answers.
    fn reach(
        &mut self,
        number: u64,
        host: usize,
        from: SocketAddrV4,
        to: SocketAddrV4,
    ) -> rustix::io::Result<Option<(OwnedFd, usize)>> {
        for address in [to, wildcard(to)] {
            let Some(&owner) = self.owners.get(&address) else {
                continue;
            };
            let is_cut = self.link(host, owner).is_cut || self.link(owner, host).is_cut;
            if is_cut || !self.has_power(owner) || !self.has_power(host) {
                return Ok(None);
            }
            let socket = stream_socket(&self.name(&format!("{number}/from"), from)?)?;
            match net::connect(&socket, &self.name("tcp", address)?) {
                Err(Errno::CONNREFUSED) => {}
                Err(Errno::AGAIN) => return Ok(None),
                result => return result.map(|()| Some((socket, owner))),
            }
        }
        Err(Errno::CONNREFUSED)
    }

    pub(super) fn link(&mut self, from: usize, to: usize) -> &mut Link {
        self.conditions.links.entry((from, to)).or_default()
    }

    pub(super) fn has_power(&self, host: usize) -> bool {
        !self.conditions.without_power.contains(&host)
    }

    pub(super) fn lose_power(&mut self, host: usize, now: Time) {
        self.conditions.without_power.insert(host);
        self.connections.retain(|_, it| it.lose_power(host));
        self.revisit_all(now);
    }

    pub(super) fn restore_power(&mut self, host: usize, now: Time) {
        if self.conditions.without_power.remove(&host) {
            self.revisit_all(now);
        }
    }

    pub(super) fn reset(&mut self, one: usize, other: usize) {
        let is_between = |it: &Connection| [[one, other], [other, one]].contains(&it.hosts());
        self.connections.retain(|_, it| !is_between(it));
    }

    /// Makes all connections look at their links again.
    pub(super) fn revisit_all(&mut self, now: Time) {
        for number in Vec::from_iter(self.connections.keys().copied()) {
            self.schedule(number, now);
        }
    }

    fn schedule(&mut self, number: u64, time: Time) {
        if let Some(connection) = self.connections.get_mut(&number) {
            self.due.remove(&(connection.due_at, number));
            connection.due_at = time;
            self.due.extend((time != NEVER).then_some((time, number)));
        }
    }

    /// Takes note that a program has written to, read from or closed its side of a connection.
    pub(super) fn notice(&mut self, number: u64, side: usize, events: PollFlags, now: Time) {
        let connection = self.connections.get_mut(&number);
        if connection.is_some_and(|it| it.notice(side, events)) {
            self.schedule(number, now);
        }
    }

    pub(super) fn next_time(&self) -> Time {
        self.due.first().map_or(NEVER, |(time, _)| *time)
    }

    /// Does all that is due, and returns whether a program can notice that.
    pub(super) fn deliver(&mut self, now: Time, trace: &mut Trace) -> Result<bool> {
        let mut is_noticeable = false;
        while self.next_time() <= now
            && let Some((_, number)) = self.due.pop_first()
        {
            let Some(mut connection) = self.connections.remove(&number) else {
                continue;
            };
            let next = match connection.is_pending() {
                true => self.try_again(number, &mut connection, now)?,
                false => connection.relay(now, &mut self.conditions, trace),
            };
            is_noticeable |= std::mem::take(&mut connection.has_changed) || next.is_none();
            if let Some(next) = next {
                self.connections.insert(number, connection);
                self.schedule(number, next);
            }
        }
        Ok(is_noticeable)
    }

    /// Returns when a pending connection is due again, or `None` if it has ended.
    fn try_again(&mut self, number: u64, it: &mut Connection, now: Time) -> Result<Option<Time>> {
        match self.reach(number, it.hosts()[0], it.from, it.to) {
            _ if it.is_abandoned => Ok(None),
            Ok(None) => Ok(Some(now + CONNECT_RETRY)),
            Ok(Some((far, owner))) => {
                let far = (self.poller).watch(far, Token::Connection(number, 1), EVENTS)?;
                it.establish(far, owner);
                Ok(Some(now))
            }
            Err(Errno::CONNREFUSED) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}
