//! A port for HTTP, in plain text or with TLS.

use std::io;
use std::pin::Pin;
use std::sync::Arc;

use axum::Router;
use axum::http::Extensions;
use quorate_access::CertificateNames;
use quorate_process::http::{self, Connection, Handshake};
use quorate_process::pages::Hosts;
use quorate_tls::Tls;
use tokio::net::TcpListener;

/// Serves `routes`, over TLS if `tls` is set, until the future is dropped.
pub fn serve_http(
    listener: TcpListener,
    tls: Option<Tls>,
    hosts: Hosts,
    routes: Router,
) -> Pin<Box<dyn Future<Output = io::Result<()>> + Send>> {
    let serving = http::serve(listener, tls.map(handshake), hosts, routes);
    Box::pin(async { match serving.await {} })
}

fn handshake(tls: Tls) -> Handshake {
    Arc::new(move |stream| {
        let tls = tls.clone();
        Box::pin(async move {
            let secured = tls.accept_http(stream).await?;
            let mut extensions = Extensions::new();
            if let Some([own, ..]) = secured.get_ref().1.peer_certificates() {
                extensions.insert(CertificateNames::of(own));
            }
            Some((Box::new(secured) as Box<dyn Connection>, extensions))
        })
    })
}
