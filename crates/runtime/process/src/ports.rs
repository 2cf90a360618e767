//! Loopback ports for local clusters and tests, which must know their addresses before anything listens on them.
//!
//! A port that was free a moment ago can be taken by the time a node starts or restarts. So ports are reserved in blocks,
//! until the process exits. The lock of a block is a UDP socket on its first port: the kernel gives it to one process only,
//! and the TCP ports stay available.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use tokio::net::TcpSocket;

/// Above Quorate's default ports, and below those that the system assigns to outgoing connections and to port 0.
const PORTS: Range<u16> = 23_040..32_768;

/// The number of ports in a block.
const BLOCK: u16 = 32;

/// Returns a free address of 127.0.0.1 that no other call returns, in any process, while this process runs.
///
/// # Errors
///
/// If no port is free.
pub fn reserve() -> io::Result<SocketAddr> {
    static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut unused = UNUSED.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        if let Some(port) = unused.next() {
            return Ok(loopback(port));
        }
        *unused = reserve_range(BLOCK)?;
        // The first port has the lock, so it would not work for UDP.
        unused.next();
    }
}

/// Reserves `count` consecutive TCP ports of 127.0.0.1 until this process exits.
///
/// # Errors
///
/// If there are not that many consecutive free ports.
pub fn reserve_range(count: u16) -> io::Result<Range<u16>> {
    let starts = PORTS.start..=PORTS.end.saturating_sub(count);
    let starts: Vec<u16> = starts.step_by(BLOCK.into()).collect();
    // A random start makes it unlikely that clients of an earlier process reach the servers of this one.
    let skipped = RandomState::new().hash_one(()) as usize % starts.len().max(1);
    let mut error = io::Error::from(io::ErrorKind::AddrInUse);
    for &start in starts.iter().cycle().skip(skipped).take(starts.len()) {
        match lock(start..start + count) {
            Ok(locks) => {
                std::mem::forget(locks);
                return Ok(start..start + count);
            }
            Err(refusal) => error = refusal,
        }
    }
    Err(error)
}

/// Locks the blocks of `ports`, unless one is locked or a port is in use.
fn lock(ports: Range<u16>) -> io::Result<Vec<UdpSocket>> {
    let blocks = ports.clone().step_by(BLOCK.into());
    let locks = blocks.map(|port| UdpSocket::bind(loopback(port)));
    let locks = locks.collect::<io::Result<_>>()?;
    for port in ports {
        // The probe does not listen. A child that another thread is just starting shares it until `exec`, and a listener
        // would block the port for that time.
        let probe = TcpSocket::new_v4()?;
        probe.set_reuseaddr(true)?;
        probe.bind(loopback(port))?;
    }
    Ok(locks)
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    #[test]
    fn threads_get_different_usable_addresses() {
        let hundred = || Vec::from_iter((0..100).map(|_| reserve().unwrap()));
        let threads = [(); 4].map(|()| thread::spawn(hundred));
        let all = threads.into_iter().flat_map(|one| one.join().unwrap());
        let all: BTreeSet<SocketAddr> = all.collect();
        assert_eq!(all.len(), 400);
        for address in all {
            TcpListener::bind(address).unwrap();
            UdpSocket::bind(address).unwrap();
        }
    }

    /// `lock` has no state in the process, so another process would get the same answers.
    #[test]
    fn every_block_of_a_range_stays_locked() {
        let ports = reserve_range(2 * BLOCK + 1).unwrap();
        for start in ports.step_by(BLOCK.into()) {
            let error = lock(start..start + 1).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
        }
    }

    #[test]
    fn a_port_with_a_listener_is_not_reserved() {
        let address = reserve().unwrap();
        let _listener = TcpListener::bind(address).unwrap();
        assert!(lock(address.port()..address.port() + 1).is_err());
    }

    #[test]
    fn too_many_ports_are_an_error() {
        assert!(reserve_range(u16::MAX).is_err());
    }
}
