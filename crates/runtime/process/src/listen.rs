//! Opens the ports of servers.
//!
//! The address `0.0.0.0` means every address of the host, also those of IPv6, as it does for etcd and other programs in Go.
//! Charts and compose files rely on that, and a pod may have no other address.

use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{self, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4};
use tokio::net::TcpListener;

/// The kernel lowers this number of waiting connections to its own limit.
const BACKLOG: i32 = 4096;

/// Listens on `address`, which has the form `host:port`. With the host `0.0.0.0`, the port also accepts connections over IPv6
/// if the system has it.
///
/// # Errors
///
/// If the address is invalid, in use, or not one of this host.
pub async fn bind(address: &str) -> io::Result<TcpListener> {
    match dual_stack(address) {
        Some(listener) => TcpListener::from_std(listener),
        None => TcpListener::bind(address).await,
    }
}

/// Like [`bind`], for a listener that will be cloned. Resolving a name blocks, but the listener does not.
///
/// # Errors
///
/// As for [`bind`].
pub fn bind_std(address: &str) -> io::Result<net::TcpListener> {
    let listener = dual_stack(address).map_or_else(|| net::TcpListener::bind(address), Ok)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// One socket for both versions of IP. After any failure the caller tries IPv4 alone, and reports the error of that attempt.
fn dual_stack(address: &str) -> Option<net::TcpListener> {
    let address = address.parse::<SocketAddrV4>().ok();
    let port = address
        .filter(|it| *it.ip() == Ipv4Addr::UNSPECIFIED)?
        .port();
    let listen = || {
        let socket = Socket::new(Domain::IPV6, Type::STREAM, None)?;
        socket.set_only_v6(false)?;
        socket.set_reuse_address(true)?;
        socket.set_nonblocking(true)?;
        socket.bind(&SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)).into())?;
        socket.listen(BACKLOG)?;
        io::Result::Ok(socket.into())
    };
    listen()
        .inspect_err(|error| tracing::debug!(port, %error, "cannot listen on IPv6"))
        .ok()
}
