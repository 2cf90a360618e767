//! A service that uses rustls with `ring`, beside Quorate's AWS-LC. It first uses each crate of Quorate that configures TLS
//! for an embedder, and then rustls itself. With the argument `--install`, it begins with the manual's remedy.
//!
//! `lib/check.py` builds it outside the workspace, because the second provider would change every test's rustls.

use quorate_certificates::Authority;
use quorate_otlp::{Export, Options};
use quorate_tls::{KeyPair, Tls};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use tonic::transport::Endpoint;

type Outcome = Result<(), Box<dyn Error>>;

/// The first frame of an HTTP/2 server: empty settings.
const GREETING: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome {
    let installs = std::env::args().any(|argument| argument == "--install");
    if installs {
        rustls::crypto::ring::default_provider()
            .install_default()
            .unwrap();
    }

    let ca = Authority::new(Path::new("."), "ca");
    let issued = ca.issue("member", &["127.0.0.1"]);
    let (cert, key) = (issued.cert, issued.key);
    let own = KeyPair { cert, key };
    connect_members(Tls::of_member(ca.cert(), own.clone())?).await?;
    start_exports()?;
    assert_eq!(CryptoProvider::get_default().is_some(), installs);
    println!("Quorate's TLS works");

    connect_own_client(&ca.cert(), Tls::of_server(own, None)?).await?;
    println!("the service's TLS works");
    Ok(())
}

async fn connect_members(member: Tls) -> Outcome {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let endpoint = Endpoint::from_shared(format!("http://{}", listener.local_addr()?))?;
    let connect = async {
        let channel = member.connect(endpoint, None, Duration::from_secs(60));
        drop(channel.await?);
        Outcome::Ok(())
    };
    tokio::try_join!(greet(&listener, &member), connect).map(drop)
}

/// An export configures TLS when it starts. The variables name an `https` endpoint; without spans, no connection is made.
fn start_exports() -> Outcome {
    let mut options = Options::new("ring-service");
    Export::start(options.clone())?;
    options.grpc_endpoint = Some(std::env::var("OTEL_EXPORTER_OTLP_ENDPOINT")?);
    Export::start(options)?;
    Ok(())
}

async fn connect_own_client(ca: &Path, server: Tls) -> Outcome {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca)?)?;
    // This call needs the process's default provider.
    let builder = ClientConfig::builder();
    let config = builder.with_root_certificates(roots).with_no_client_auth();

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let connect = async {
        let stream = TcpStream::connect(listener.local_addr()?).await?;
        let connector = TlsConnector::from(Arc::new(config));
        let mut stream = connector.connect("127.0.0.1".try_into()?, stream).await?;
        let mut greeting = [1; GREETING.len()];
        stream.read_exact(&mut greeting).await?;
        assert_eq!(greeting, GREETING);
        Outcome::Ok(())
    };
    tokio::try_join!(greet(&listener, &server), connect).map(drop)
}

async fn greet(listener: &TcpListener, server: &Tls) -> Outcome {
    let mut stream = server.accept(listener.accept().await?.0).await?;
    stream.write_all(&GREETING).await?;
    // Wait until the client has closed the connection, which it may do without a TLS alert.
    let _ = stream.read_to_end(&mut Vec::new()).await;
    Ok(())
}
