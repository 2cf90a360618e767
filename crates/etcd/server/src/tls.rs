//! The TLS settings of the client ports and of the peer port.

use crate::Fatal;
use crate::flags::Flags;
use crate::url::Url;
use quorate::node::{KeyPair, PeerTls, Tls};
use quorate::protocol::transport::tls::{Policy, host};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

fn file(flags: &Flags, name: &str) -> Result<PathBuf, Fatal> {
    let missing = || format!("TLS needs --{name}");
    Ok(flags.optional(name).ok_or_else(missing)?.into())
}

pub(crate) fn key_pair(flags: &Flags, cert: &str, key: &str) -> Result<KeyPair, Fatal> {
    let (cert, key) = (file(flags, cert)?, file(flags, key)?);
    Ok(KeyPair { cert, key })
}

/// The restrictions for `side`, which is `client` or `peer`.
fn policy(flags: &Flags, side: &str) -> Policy {
    let mut policy = Policy::default();
    policy.revocations = flags
        .optional(&format!("{side}-crl-file"))
        .map(PathBuf::from);
    policy.common_names = flags.list(&format!("{side}-cert-allowed-cn"));
    policy.hosts = flags.list(&format!("{side}-cert-allowed-hostname"));
    policy
}

/// Members speak only TLS 1.3 with each other, so the versions and the cipher suites concern only clients.
fn client_policy(flags: &Flags) -> Result<Policy, Fatal> {
    let mut policy = policy(flags, "client");
    policy.accepts_authority = true;
    let is = |name, version| match flags.get(name) {
        given @ ("" | "TLS1.2" | "TLS1.3") => Ok(given == version),
        _ => Err(flags.invalid(name, "use TLS1.2 or TLS1.3")),
    };
    policy.refuses_tls12 = is("tls-min-version", "TLS1.3")?;
    policy.refuses_tls13 = is("tls-max-version", "TLS1.2")?;
    if policy.refuses_tls12 && policy.refuses_tls13 {
        return Err("--tls-min-version must not exceed --tls-max-version".into());
    }
    let (listed, supported) = (flags.list("cipher-suites"), Policy::tls12_suites());
    for name in &listed {
        // Go also has the names of two suites without their hash.
        let found = supported
            .iter()
            .find(|it| [it, it.trim_end_matches("_SHA256")].contains(&&name[..]));
        let suites = policy.tls12_suites.get_or_insert_default();
        match found {
            Some(suite) => suites.push((*suite).to_owned()),
            None if !name.starts_with("TLS_") => {
                return Err(flags.invalid("cipher-suites", format!("{name} is not a cipher suite")));
            }
            None if name.contains("_WITH_") => {
                tracing::warn!("the cipher suite {name} is not supported, and is left out")
            }
            // As in etcd, the suites of TLS 1.3 cannot be restricted.
            None => {}
        }
    }
    if policy.refuses_tls13 && policy.tls12_suites.as_ref().is_some_and(Vec::is_empty) {
        return Err(flags.invalid(
            "cipher-suites",
            format!("use one of {}", supported.join(", ")),
        ));
    }
    Ok(policy)
}

/// `urls` are those of all ports but the peer port.
pub(crate) fn for_clients(flags: &Flags, urls: &[Url], data: &Path) -> Result<Option<Tls>, Fatal> {
    let policy = client_policy(flags)?;
    let has_ca = flags.is_on("client-cert-auth")? || flags.optional("trusted-ca-file").is_some();
    if !urls.iter().any(|url| url.is_https) {
        return Ok(None);
    }
    let own = match flags.is_on("auto-tls")? && flags.optional("cert-file").is_none() {
        true => self_signed(&data.join("fixtures/client"), urls)?,
        false => key_pair(flags, "cert-file", "key-file")?,
    };
    let ca = has_ca.then(|| file(flags, "trusted-ca-file")).transpose()?;
    if ca.is_none() && (policy.revocations.is_some() || !policy.hosts.is_empty()) {
        return Err("a restriction of the clients' certificates needs --trusted-ca-file".into());
    }
    Ok(Some(Tls::of_web_server(own, ca)?.restricted(policy)?))
}

/// `urls` are those at which this member is reached. With `is_alone`, it begins as a cluster of one.
pub(crate) fn for_peers(
    flags: &Flags,
    urls: &[Url],
    data: &Path,
    is_alone: bool,
) -> Result<Option<PeerTls>, Fatal> {
    let has_cert = flags.optional("peer-cert-file").is_some();
    if !urls[0].is_https {
        if has_cert || flags.is_on("peer-client-cert-auth")? {
            tracing::warn!("members use no certificates, because the peer URL is not https");
        }
        return Ok(None);
    }
    for (name, same) in [
        ("peer-client-cert-file", "peer-cert-file"),
        ("peer-client-key-file", "peer-key-file"),
    ] {
        if flags
            .optional(name)
            .is_some_and(|file| file != flags.get(same))
        {
            return Err(flags.invalid(name, format!("members use --{same} in both directions")));
        }
    }
    let (own, ca) = match flags.is_on("peer-auto-tls")? && !has_cert {
        true => unauthenticated(&data.join("fixtures/peer"), urls)?,
        false => {
            let own = key_pair(flags, "peer-cert-file", "peer-key-file")?;
            // A member without a CA accepts no other one.
            let ca = file(flags, "peer-trusted-ca-file")
                .or_else(|why| is_alone.then(|| own.cert.clone()).ok_or(why))?;
            (own, ca)
        }
    };
    Ok(Some(PeerTls {
        tls: Tls::of_member(ca, own)?.restricted(policy(flags, "peer"))?,
        names: BTreeMap::new(),
    }))
}

fn parameters(urls: &[Url]) -> Result<CertificateParams, Fatal> {
    let hosts = urls
        .iter()
        .filter(|url| !url.is_unix)
        .map(|url| host(&url.address).to_owned());
    let mut parameters =
        CertificateParams::new(Vec::from_iter(hosts.chain(["localhost".to_owned()])))?;
    parameters
        .distinguished_name
        .push(DnType::CommonName, "quorate-etcd");
    Ok(parameters)
}

fn write(dir: &Path, name: &str, text: &str) -> Result<PathBuf, Fatal> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let mut file = tempfile::NamedTempFile::new_in(dir)?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    file.persist(dir.join(name))?;
    fs::File::open(dir)?.sync_all()?;
    Ok(dir.join(name))
}

/// The certificate of `--auto-tls`. It is kept, so that clients can pin it.
fn self_signed(dir: &Path, urls: &[Url]) -> Result<KeyPair, Fatal> {
    let (cert, key) = (dir.join("cert.pem"), dir.join("key.pem"));
    if !cert.exists() {
        let key = rcgen::KeyPair::generate()?;
        write(dir, "key.pem", &key.serialize_pem())?;
        write(dir, "cert.pem", &parameters(urls)?.self_signed(&key)?.pem())?;
    }
    Ok(KeyPair { cert, key })
}

/// The certificate and the CA of `--peer-auto-tls`, which encrypts but authenticates nobody. Each member signs its own
/// certificate with an authority whose key is public: its seed is all zeros.
fn unauthenticated(dir: &Path, urls: &[Url]) -> Result<(KeyPair, PathBuf), Fatal> {
    let seed = aws_lc_rs::signature::Ed25519KeyPair::from_seed_unchecked(&[0; 32])
        .map_err(|it| it.to_string())?;
    let seed = seed.to_pkcs8v1().map_err(|it| it.to_string())?;
    let (ca_key, key) = (
        rcgen::KeyPair::try_from(seed.as_ref())?,
        rcgen::KeyPair::generate()?,
    );
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority
        .distinguished_name
        .push(DnType::CommonName, "quorate-etcd --peer-auto-tls");
    let ca = write(dir, "ca.pem", &authority.self_signed(&ca_key)?.pem())?;
    let cert = parameters(urls)?.signed_by(&key, &Issuer::new(authority, ca_key))?;
    let (key, cert) = (
        write(dir, "key.pem", &key.serialize_pem())?,
        write(dir, "cert.pem", &cert.pem())?,
    );
    Ok((KeyPair { cert, key }, ca))
}
