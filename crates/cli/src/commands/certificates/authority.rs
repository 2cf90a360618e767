//! The two certificate authorities of a cluster, and the certificates that they issue.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData,
};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use x509_cert::Certificate;
use x509_cert::der::{Decode, Encode};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use quorate::protocol::transport::tls::common_name;
use quorate_tool_support::Failure;

use super::cluster::Owner;
use super::directory::{Directory, Files};

/// The folder of the authorities.
pub(super) const AUTHORITY: &str = "authority";

/// The file in that folder that names their cluster.
const OWNER: &str = "cluster.toml";

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Twice the longest validity of a certificate.
const AUTHORITY_DAYS: u16 = 7300;

/// The purpose of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    /// A member or collector towards the others, to which it is both a server and a client.
    Peer,
    /// A member or collector towards clients. It cannot act as a client.
    Server,
    /// A client. It cannot act as a server.
    Client,
}

impl Role {
    fn stem(self) -> &'static str {
        match self {
            Role::Peer => "peer",
            Role::Server => "server",
            Role::Client => "client",
        }
    }

    pub(super) fn certificate_file(self) -> String {
        format!("{}.crt", self.stem())
    }

    pub(super) fn key_file(self) -> String {
        format!("{}.key", self.stem())
    }

    pub(super) fn ca_file(self) -> &'static str {
        match self {
            Role::Peer => "peer-ca.crt",
            Role::Server | Role::Client => "ca.crt",
        }
    }

    fn purposes(self) -> Vec<ExtendedKeyUsagePurpose> {
        use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
        match self {
            Role::Peer => vec![ServerAuth, ClientAuth],
            Role::Server => vec![ServerAuth],
            Role::Client => vec![ClientAuth],
        }
    }
}

/// The holder of a certificate.
pub(super) struct Subject<'a> {
    pub(super) role: Role,
    /// The common name, by which access rules identify a client.
    pub(super) name: &'a str,
    pub(super) hosts: &'a BTreeSet<String>,
}

/// Peers have an authority of their own, so that no client's certificate is accepted at a peer port.
pub(super) struct Authorities {
    peers: Authority,
    clients: Authority,
}

impl Authorities {
    /// New authorities, and the files of their folder.
    pub(super) fn create(owner: &Owner) -> Result<(Self, Files), Failure> {
        let mut files = Files::from([(OWNER.to_owned(), toml::to_string(owner).map_err(fault)?)]);
        let authorities = Authorities {
            peers: Authority::create("peers", &mut files)?,
            clients: Authority::create("clients", &mut files)?,
        };
        Ok((authorities, files))
    }

    /// Reads the authorities, which must be those of `owner`.
    pub(super) fn read(directory: &Directory, owner: &Owner) -> Result<Self, Failure> {
        let recorded: Owner = toml::from_str(&directory.read(AUTHORITY, OWNER)?)
            .map_err(|error| unusable(directory, AUTHORITY, OWNER, error))?;
        if !recorded.may_be(owner) {
            let why = format!(
                "these authorities belong to {recorded}, not to {owner}: give each cluster its own directory with --dir"
            );
            return Err(unusable(directory, AUTHORITY, OWNER, why));
        }
        Ok(Authorities {
            peers: Authority::read(directory, "peers")?,
            clients: Authority::read(directory, "clients")?,
        })
    }

    pub(super) fn of(&self, role: Role) -> &Authority {
        match role {
            Role::Peer => &self.peers,
            Role::Server | Role::Client => &self.clients,
        }
    }
}

pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
    not_after: SystemTime,
}

impl Authority {
    fn create(stem: &str, files: &mut Files) -> Result<Self, Failure> {
        // The old and the new authority are in one file while they are exchanged, so their names differ.
        let name = format!("Quorate {stem} CA {:08x}", rand::random::<u32>());
        let (key, params) = (new_key()?, Self::params(&name));
        let pem = params.self_signed(&key).map_err(fault)?.pem();
        files.insert(format!("{stem}.key"), key.serialize_pem());
        files.insert(format!("{stem}.crt"), pem.clone());
        Ok(Authority {
            not_after: params.not_after.into(),
            issuer: Issuer::new(params, key),
            pem,
        })
    }

    fn read(directory: &Directory, stem: &str) -> Result<Self, Failure> {
        let file = format!("{stem}.crt");
        let key = read_key(directory, AUTHORITY, &format!("{stem}.key"))?;
        let (der, certificate) = read_certificate(directory, AUTHORITY, &file)?;
        let certificate = certificate.tbs_certificate();
        let public_key = certificate.subject_public_key_info().to_der().ok();
        // The issuer's name is rebuilt from the common name, which is right only for an authority from `create`.
        let name = common_name(&der).filter(|name| name.starts_with("Quorate "));
        let Some(name) = name.filter(|_| public_key == Some(key.subject_public_key_info())) else {
            let why = format!("it is not the certificate that this command created for {stem}.key");
            return Err(unusable(directory, AUTHORITY, &file, why));
        };
        Ok(Authority {
            issuer: Issuer::new(Self::params(&name), key),
            pem: directory.read(AUTHORITY, &file)?,
            not_after: SystemTime::UNIX_EPOCH + certificate.validity().not_after.to_unix_duration(),
        })
    }

    fn params(name: &str) -> CertificateParams {
        let mut params = params(name, AUTHORITY_DAYS);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params
    }

    /// The authority's own certificate.
    pub(super) fn pem(&self) -> &str {
        &self.pem
    }

    /// Checks that the CA `file` of a folder has this authority, so that a renewed certificate will be accepted.
    pub(super) fn check_trusted(
        &self,
        directory: &Directory,
        folder: &str,
        file: &str,
    ) -> Result<(), Failure> {
        let own = CertificateDer::from_pem_slice(self.pem.as_bytes()).ok();
        let text = directory.read(folder, file)?;
        if CertificateDer::pem_slice_iter(text.as_bytes()).any(|it| it.ok() == own) {
            return Ok(());
        }
        let why = format!(
            "it lacks the CA in the folder {AUTHORITY}: put the earlier folder back, or add the new CA to all CA files first"
        );
        Err(unusable(directory, folder, file, why))
    }

    /// Returns a certificate for `key`, in PEM.
    pub(super) fn sign(
        &self,
        subject: &Subject<'_>,
        key: &KeyPair,
        days: u16,
    ) -> Result<String, Failure> {
        let is_reachable = |host: &str| match host.parse::<IpAddr>() {
            Ok(address) => !address.is_unspecified(),
            Err(_) => ServerName::try_from(host).is_ok(),
        };
        if let Some(host) = subject.hosts.iter().find(|host| !is_reachable(host)) {
            return Err(Failure::usage(format!(
                "{host:?} is not the DNS name or the IP address of a host"
            )));
        }
        // A client's name is never cut. That of a server is only a label, and may exceed the limit of a common name.
        let name = String::from_iter(subject.name.chars().take(super::CLIENT_NAME_BYTES_MAX));
        let mut params = params(&name, days);
        if SystemTime::from(params.not_after) > self.not_after {
            let left = self.not_after.duration_since(SystemTime::now());
            return Err(Failure::usage(format!(
                "the authority is valid for only {} more days: lower --days, or create new authorities with --dir",
                left.unwrap_or_default().as_secs() / DAY.as_secs()
            )));
        }
        let hosts = Vec::from_iter(subject.hosts.iter().cloned());
        params.subject_alt_names = CertificateParams::new(hosts)
            .map_err(fault)?
            .subject_alt_names;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = subject.role.purposes();
        // Python's strict verification requires this extension.
        params.use_authority_key_identifier_extension = true;
        Ok(params.signed_by(key, &self.issuer).map_err(fault)?.pem())
    }
}

fn params(name: &str, days: u16) -> CertificateParams {
    let (mut params, now) = (CertificateParams::default(), SystemTime::now());
    params.distinguished_name.push(DnType::CommonName, name);
    // The clock of another machine may be behind.
    params.not_before = (now - DAY).into();
    params.not_after = (now + DAY * u32::from(days)).into();
    // rcgen would derive the number from the key, which a renewal keeps. Browsers refuse two certificates with one number.
    params.serial_number = Some(rand::random::<[u8; 16]>().to_vec().into());
    params
}

/// A key for ECDSA with P-256, which all TLS libraries and browsers support.
pub(super) fn new_key() -> Result<KeyPair, Failure> {
    KeyPair::generate().map_err(fault)
}

pub(super) fn read_key(
    directory: &Directory,
    folder: &str,
    file: &str,
) -> Result<KeyPair, Failure> {
    KeyPair::from_pem(&directory.read(folder, file)?).map_err(|_| {
        unusable(
            directory,
            folder,
            file,
            "it has no usable private key in PEM",
        )
    })
}

/// The hosts for which a certificate is valid.
pub(super) fn read_hosts(
    directory: &Directory,
    folder: &str,
    file: &str,
) -> Result<BTreeSet<String>, Failure> {
    let (_, certificate) = read_certificate(directory, folder, file)?;
    let names = certificate
        .tbs_certificate()
        .get_extension::<SubjectAltName>();
    let names = names.map_err(|error| unusable(directory, folder, file, error))?;
    let host = |name| match name {
        GeneralName::DnsName(name) => Some(name.to_string()),
        GeneralName::IpAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes.as_bytes()).map(IpAddr::from);
            let v6 = <[u8; 16]>::try_from(bytes.as_bytes()).map(IpAddr::from);
            Some(v4.or(v6).ok()?.to_string())
        }
        _ => None,
    };
    let names = names.into_iter().flat_map(|(_, names)| names.0);
    Ok(names.filter_map(host).collect())
}

fn read_certificate(
    directory: &Directory,
    folder: &str,
    file: &str,
) -> Result<(CertificateDer<'static>, Certificate), Failure> {
    let der = CertificateDer::from_pem_slice(directory.read(folder, file)?.as_bytes()).ok();
    let parsed = der.as_ref().and_then(|der| Certificate::from_der(der).ok());
    der.zip(parsed)
        .ok_or_else(|| unusable(directory, folder, file, "it has no certificate in PEM"))
}

fn unusable(directory: &Directory, folder: &str, file: &str, why: impl Display) -> Failure {
    Failure::usage(format!("{}: {why}", directory.path(folder, file).display()))
}

fn fault(error: impl Display) -> Failure {
    Failure::fault(format!("creating a certificate: {error}"))
}
