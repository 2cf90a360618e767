//! The listeners. They are bound first at startup, on both IPv4 and IPv6 loopback where that applies.
//!
//! `localhost` resolves to `127.0.0.1` or `::1`, depending on the client's runtime and the hosts file. A server that
//! listens on only one refuses half of its clients. So a port that listens on the first also listens on the second.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsFd;

use tokio::net::TcpListener;

use crate::config::Listen;
use crate::server::{Addresses, StartError};

/// The listeners of all ports.
pub(crate) struct Listeners {
    pub(crate) grpc: Port,
    pub(crate) http: Port,
    pub(crate) query: Port,
}

impl Listeners {
    pub(crate) async fn bind(listen: &Listen) -> Result<Self, StartError> {
        let mut listeners = Listeners {
            grpc: Port::bind(listen.grpc).await?,
            http: Port::bind(listen.http).await?,
            query: Port::bind(listen.query).await?,
        };
        // After all that was asked for, which may be an address of this kind.
        for port in [
            &mut listeners.grpc,
            &mut listeners.http,
            &mut listeners.query,
        ] {
            port.bind_ipv6().await;
        }
        Ok(listeners)
    }

    pub(crate) fn addresses(&self) -> Addresses {
        Addresses {
            grpc: self.grpc.address,
            http: self.http.address,
            query: self.query.address,
        }
    }
}

/// The listeners of one port.
pub(crate) struct Port {
    address: SocketAddr,
    listener: TcpListener,
    ipv6: Option<TcpListener>,
}

impl Port {
    async fn bind(address: SocketAddr) -> Result<Self, StartError> {
        let refused = |source| StartError::Listen { address, source };
        let listener = quorate_process::listen::bind(&address.to_string())
            .await
            .map_err(refused)?;
        let mut bound = address;
        bound.set_port(listener.local_addr().map_err(refused)?.port());
        Ok(Port {
            address: bound,
            listener,
            ipv6: None,
        })
    }

    /// Listens on `::1` as well if the address has `127.0.0.1`.
    async fn bind_ipv6(&mut self) {
        if self.address.ip() != Ipv4Addr::LOCALHOST {
            return;
        }
        let address = SocketAddr::from((Ipv6Addr::LOCALHOST, self.address.port()));
        match TcpListener::bind(address).await {
            Ok(listener) => self.ipv6 = Some(listener),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => tracing::warn!(
                "another program listens on {address}: clients that resolve localhost to ::1 reach that program"
            ),
            // A host without IPv6.
            Err(error) => {
                tracing::debug!(%address, %error, "cannot listen on the IPv6 loopback address")
            }
        }
    }

    /// Further handles of the same sockets.
    pub(crate) fn duplicates(&self) -> io::Result<Vec<std::net::TcpListener>> {
        let listeners = [&self.listener].into_iter().chain(&self.ipv6);
        listeners
            .map(|it| Ok(it.as_fd().try_clone_to_owned()?.into()))
            .collect()
    }

    pub(crate) fn into_listeners(self) -> impl Iterator<Item = TcpListener> {
        [self.listener].into_iter().chain(self.ipv6)
    }
}
