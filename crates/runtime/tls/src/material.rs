//! The configurations of rustls, made of the files.

use crate::authority::AlsoAuthority;
use crate::files::Contents;
use crate::usage::{Usage, is_foreign};
use crate::{KeyPair, Policy, TlsError, Validity, policy};
use std::path::Path;
use std::sync::Arc;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::crypto::{CryptoProvider, aws_lc_rs};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{
    ClientConfig, Error, RootCertStore, ServerConfig, SupportedProtocolVersion,
};

/// The protocol that gRPC runs on, as TLS calls it.
const HTTP2: &[u8] = b"h2";
const HTTP1: &[u8] = b"http/1.1";

/// Members speak TLS 1.3 only; programs that others wrote may need 1.2.
const OWN_VERSIONS: &[&SupportedProtocolVersion] = &[&TLS13];
const WEB_VERSIONS: &[&SupportedProtocolVersion] = &[&TLS13, &TLS12];

type Own = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// The configurations of rustls.
pub(crate) struct Material {
    /// `None` without a certificate of one's own.
    pub(crate) server: Option<Arc<ServerConfig>>,
    /// `None` without a CA.
    pub(crate) client: Option<Arc<ClientConfig>>,
    /// Like `client`, for HTTP servers that others wrote.
    pub(crate) http_client: Option<Arc<ClientConfig>>,
    /// The certificate of one's own.
    pub(crate) own: Option<CertificateDer<'static>>,
    /// The certificates in the CA's file.
    pub(crate) cas: Vec<CertificateDer<'static>>,
    /// Whether the CA knows nothing of that certificate.
    pub(crate) is_foreign: bool,
    /// The reason why the other side would refuse that certificate, see [`Usage::defect`].
    pub(crate) defect: Option<TlsError>,
    pub(crate) validities: Vec<Validity>,
    /// The serial numbers of [`Policy::revocations`].
    pub(crate) revoked: Vec<Vec<u8>>,
}

impl Material {
    pub(crate) fn new(
        contents: &Contents,
        ca: Option<&Path>,
        own: Option<&KeyPair>,
        usage: Usage,
        policy: &Policy,
    ) -> Result<Self, TlsError> {
        let revoked = match (&contents.revocations, &policy.revocations) {
            (Some(lists), Some(file)) => policy::revoked(lists, file)?,
            _ => Vec::new(),
        };
        let mut validities = Vec::new();
        let (mut roots, mut cas) = (None, Vec::new());
        if let (Some(pem), Some(file)) = (&contents.ca, ca) {
            cas = certificates(pem, file)?;
            // One valid certificate is enough: while a CA is replaced, the file has both.
            validities.extend(Validity::latest(file, &cas));
            let mut store = RootCertStore::empty();
            for certificate in &cas {
                let added = store.add(certificate.clone());
                added.map_err(|error| TlsError::unusable(file, error))?;
            }
            roots = Some(Arc::new(store));
        }
        let mut identity = None;
        let mut defect = None;
        if let (Some(cert), Some(key), Some(files)) = (&contents.cert, &contents.key, own) {
            let chain = certificates(cert, &files.cert)?;
            // A chain is as good as its weakest part.
            let validity = Validity::earliest(&files.cert, &chain);
            let reason = usage.defect(&chain, roots.as_ref(), validity.as_ref());
            defect = reason.map(|reason| TlsError::unusable(&files.cert, reason));
            validities.extend(validity);
            identity = Some((chain, private_key(key, &files.key)?));
        }
        let mismatch = |error| match own {
            Some(own) => TlsError::unusable_pair(own, error),
            None => TlsError::unusable(ca.unwrap_or(Path::new("")), error),
        };
        let authorities = match policy.accepts_authority {
            true => cas.clone(),
            false => Vec::new(),
        };
        let server = identity
            .as_ref()
            .map(|own| server(own, roots.clone(), authorities, usage, policy));
        let both = identity.as_ref().zip(roots.as_ref());
        let is_foreign = both.is_some_and(|((chain, _), roots)| is_foreign(chain, roots));
        let [client, http_client] = [OWN_VERSIONS, WEB_VERSIONS]
            .map(|versions| Some(client(identity.as_ref(), roots.clone()?, versions)));
        let own = identity.and_then(|(chain, _)| chain.into_iter().next());
        Ok(Material {
            own,
            cas,
            is_foreign,
            server: server.transpose().map_err(mismatch)?,
            client: client.transpose().map_err(mismatch)?,
            http_client: http_client.transpose().map_err(mismatch)?,
            defect,
            validities,
            revoked,
        })
    }
}

fn certificates(pem: &[u8], file: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match certificates {
        Ok(certificates) if certificates.is_empty() => Err(TlsError::unusable(
            file,
            "it has no certificate in PEM (-----BEGIN CERTIFICATE-----)",
        )),
        Ok(certificates) => Ok(certificates),
        Err(error) => Err(TlsError::unusable(file, error)),
    }
}

fn private_key(pem: &[u8], file: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let key = PrivateKeyDer::from_pem_slice(pem);
    key.map_err(|_| {
        let missing = "it has no private key in PEM (-----BEGIN PRIVATE KEY-----); an encrypted one cannot be used";
        TlsError::unusable(file, missing)
    })
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

fn server(
    own: &Own,
    roots: Option<Arc<RootCertStore>>,
    authorities: Vec<CertificateDer<'static>>,
    usage: Usage,
    policy: &Policy,
) -> Result<Arc<ServerConfig>, Error> {
    let (versions, protocols) = match usage {
        Usage::WebServer => (WEB_VERSIONS, vec![HTTP2.to_vec(), HTTP1.to_vec()]),
        Usage::Member | Usage::Server | Usage::Client => (OWN_VERSIONS, vec![HTTP2.to_vec()]),
    };
    let mut versions = versions.to_vec();
    versions.retain(|version| match *version == &TLS12 {
        true => !policy.refuses_tls12,
        false => !policy.refuses_tls13 || usage != Usage::WebServer,
    });
    let builder =
        ServerConfig::builder_with_provider(policy.provider()).with_protocol_versions(&versions)?;
    let builder = match roots {
        None => builder.with_no_client_auth(),
        Some(roots) => {
            let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider()).build();
            let verifier = verifier.map_err(|error| Error::General(error.to_string()))?;
            builder.with_client_cert_verifier(Arc::new(AlsoAuthority {
                verifier,
                authorities,
            }))
        }
    };
    let (chain, key) = own;
    let mut config = builder.with_single_cert(chain.clone(), key.clone_key())?;
    config.alpn_protocols = protocols;
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    Ok(Arc::new(config))
}

fn client(
    own: Option<&Own>,
    roots: Arc<RootCertStore>,
    versions: &[&'static SupportedProtocolVersion],
) -> Result<Arc<ClientConfig>, Error> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(versions)?
        .with_root_certificates(roots);
    let mut config = match own {
        None => builder.with_no_client_auth(),
        Some((chain, key)) => builder.with_client_auth_cert(chain.clone(), key.clone_key())?,
    };
    config.alpn_protocols = vec![HTTP2.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}
