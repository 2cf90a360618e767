//! The calls on sockets. An IPv4 socket is really a Unix socket, whose abstract name contains its address.

use super::Result;
use super::calls::{Action, Call, fail};
use super::network::{Connecting, address_in};
use super::world::World;
use nix::libc;
use rustix::event::PollFlags;
use rustix::io::Errno;
use rustix::net::sockopt::{socket_error, socket_type};
use rustix::net::{self, RecvFlags, SendFlags, SocketType};
use std::net::SocketAddrV4;
use std::os::fd::OwnedFd;

fn outcome(result: rustix::io::Result<impl Sized>) -> Result<Action> {
    fail(result.err().map_or(0, Errno::raw_os_error))
}

impl World<'_> {
    pub(super) fn socket(&mut self, call: &Call) -> Result<Action> {
        let [family, kind, ..] = call.entry.arguments;
        match family as i32 {
            libc::AF_UNIX => Ok(Action::Pass),
            libc::AF_INET => {
                let arguments = [libc::AF_UNIX as u64, kind, 0, 0, 0, 0];
                call.entry.execute(arguments).map(Action::Return)
            }
            _ => fail(libc::EAFNOSUPPORT),
        }
    }

    /// The call's socket and the address in its argument `index`, if that is an IPv4 address.
    fn socket_and_address(
        &mut self,
        call: &Call,
        index: usize,
    ) -> Result<Option<(OwnedFd, SocketAddrV4)>> {
        let bytes = self.memory().up_to(call.entry.arguments[index], 8);
        // A `sockaddr_in` begins with the family, which is 2, the port and the IP address.
        let [2, 0, high, low, a, b, c, d] = bytes[..] else {
            return Ok(None);
        };
        let address = SocketAddrV4::new([a, b, c, d].into(), u16::from_be_bytes([high, low]));
        let socket = self.duplicate(call.entry.arguments[0] as i32)?;
        Ok(socket.map(|socket| (socket, address)))
    }

    fn write_address(&self, address: SocketAddrV4, buffer: u64, length: u64) -> Result<()> {
        if buffer == 0 {
            return Ok(());
        }
        let (port, ip) = (address.port().to_be_bytes(), address.ip().octets());
        let mut bytes = [&[2, 0][..], &port, &ip, &[0; 8]].concat();
        bytes.truncate(self.memory().half_word(length)? as usize);
        self.memory().write(buffer, &bytes)?;
        self.memory().write(length, &16_u32.to_ne_bytes())
    }

    pub(super) fn bind(&mut self, call: &Call) -> Result<Action> {
        let Some((socket, address)) = self.socket_and_address(call, 1)? else {
            return Ok(Action::Pass);
        };
        let host = self.host_number();
        outcome(self.network.bind(&socket, address, host))
    }

    pub(super) fn connect(&mut self, call: &mut Call) -> Result<Action> {
        let Some((socket, address)) = self.socket_and_address(call, 1)? else {
            return Ok(Action::Pass);
        };
        let (host, now) = (self.host_number(), self.now);
        if socket_type(&socket) == Ok(SocketType::DGRAM) {
            let name = self.network.datagram_target(&socket, host, address);
            return outcome(name.and_then(|name| net::connect(&socket, &name)));
        }
        if net::getpeername(&socket).is_err() {
            match self.network.connect(&socket, host, address, now)? {
                Connecting::Established => return Ok(Action::Return(0)),
                Connecting::Refused => return fail(libc::ECONNREFUSED),
                Connecting::Pending => {}
            }
        }
        match self.wait_if_blocking(call, PollFlags::OUT)? {
            Some(action) => Ok(action),
            None if call.has_waited => outcome(socket_error(&socket)?.or(Err(Errno::CONNREFUSED))),
            None => fail(libc::EINPROGRESS),
        }
    }

    /// The call's socket, if it stands for an IPv4 socket that has an address.
    fn simulated_socket(&mut self, call: &Call) -> Result<Option<(OwnedFd, SocketAddrV4)>> {
        let socket = self.duplicate(call.entry.arguments[0] as i32)?;
        let local = |socket: &OwnedFd| address_in(net::getsockname(socket).ok());
        Ok(socket.and_then(|socket| local(&socket).map(|address| (socket, address))))
    }

    pub(super) fn accept(&mut self, call: &Call) -> Result<Action> {
        if self.simulated_socket(call)?.is_none() {
            return Ok(Action::Pass);
        }
        let [_, buffer, length, ..] = call.entry.arguments;
        let result = call.execute_with(1, 0)?;
        if result >= 0
            && let Some(socket) = self.duplicate(result as i32)?
            && let Some(peer) = address_in(net::getpeername(&socket)?)
        {
            self.write_address(peer, buffer, length)?;
        }
        Ok(Action::Return(result))
    }

    pub(super) fn socket_name(&mut self, call: &Call) -> Result<Action> {
        let Some((socket, local)) = self.simulated_socket(call)? else {
            return Ok(Action::Pass);
        };
        let address = match call.entry.number {
            libc::SYS_getsockname => Some(local),
            _ => address_in(net::getpeername(&socket).ok().flatten()),
        };
        let (Some(address), [_, buffer, length, ..]) = (address, call.entry.arguments) else {
            return fail(libc::ENOTCONN);
        };
        self.write_address(address, buffer, length)?;
        Ok(Action::Return(0))
    }

    /// The options of IP and TCP have no effect, and read as 0.
    pub(super) fn socket_option(&mut self, call: &Call) -> Result<Action> {
        let [_, level, option, value, ..] = call.entry.arguments;
        if level as i32 == libc::SOL_SOCKET && option as i32 != libc::SO_REUSEPORT {
            return Ok(Action::Pass);
        }
        if call.entry.number == libc::SYS_getsockopt {
            self.memory().write(value, &[0; 4])?;
        }
        Ok(Action::Return(0))
    }

    /// A datagram arrives at once, or is dropped if there is no receiver or no room.
    pub(super) fn send_to(&mut self, call: &mut Call) -> Result<Action> {
        let Some((socket, address)) = self.socket_and_address(call, 4)? else {
            return self.write(call);
        };
        let ([_, buffer, length, ..], host) = (call.entry.arguments, self.host_number());
        let bytes = self.memory().up_to(buffer, length as usize);
        self.trace.add(&bytes);
        let name = self.network.datagram_target(&socket, host, address);
        let _ = name.and_then(|name| net::sendto(&socket, &bytes, SendFlags::DONTWAIT, &name));
        Ok(Action::Return(length as i64))
    }

    pub(super) fn receive_from(&mut self, call: &mut Call) -> Result<Action> {
        let [_, _, _, flags, buffer, length] = call.entry.arguments;
        if flags as i32 & libc::MSG_DONTWAIT == 0
            && let Some(action) = self.wait_if_blocking(call, PollFlags::IN)?
        {
            return Ok(action);
        }
        let Some((socket, _)) = self.simulated_socket(call)? else {
            return Ok(Action::Pass);
        };
        let next = net::recvfrom(&socket, &mut [0_u8], RecvFlags::PEEK | RecvFlags::DONTWAIT);
        if let Some(sender) = address_in(next.ok().and_then(|(.., sender)| sender)) {
            self.write_address(sender, buffer, length)?;
        }
        call.execute_with(4, 0).map(Action::Return)
    }
}
