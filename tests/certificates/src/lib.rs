//! Certificate authorities and certificates that tests make for themselves, as PEM files.

pub use rcgen::ExtendedKeyUsagePurpose as Purpose;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// A certificate with its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Issued {
    /// The certificate's file.
    pub cert: PathBuf,
    /// The key's file.
    pub key: PathBuf,
}

/// A certificate authority with a directory for what it issues.
pub struct Authority {
    dir: PathBuf,
    name: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// A new one. Its certificate is in `dir/name.crt`.
    pub fn new(dir: &Path, name: &str) -> Self {
        let key = KeyPair::generate().expect("a key can be made");
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let certificate = params.self_signed(&key).expect("a CA signs itself");
        let authority = Authority {
            dir: dir.to_owned(),
            name: name.to_owned(),
            issuer: Issuer::new(params, key),
        };
        replace(&authority.cert(), &certificate.pem());
        authority
    }

    /// The file of its certificate.
    pub fn cert(&self) -> PathBuf {
        self.dir.join(format!("{}.crt", self.name))
    }

    /// Issues a certificate for `names`, DNS names or IP addresses, which is valid for a year. It is in `file.crt`, its key
    /// in `file.key`; earlier ones of that name are replaced.
    pub fn issue(&self, file: &str, names: &[&str]) -> Issued {
        let now = SystemTime::now();
        self.issue_valid(file, names, now - DAY, now + 365 * DAY)
    }

    /// [`Authority::issue`] with a validity of its own.
    pub fn issue_valid(
        &self,
        file: &str,
        names: &[&str],
        not_before: SystemTime,
        not_after: SystemTime,
    ) -> Issued {
        let mut params = params(names);
        params.not_before = not_before.into();
        params.not_after = not_after.into();
        self.sign(file, &params)
    }

    /// [`Authority::issue`] with an extended key usage that allows only `purposes`.
    pub fn issue_for(&self, file: &str, names: &[&str], purposes: &[Purpose]) -> Issued {
        let mut params = params(names);
        params.extended_key_usages = purposes.to_vec();
        self.sign(file, &params)
    }

    /// [`Authority::issue`] for a certificate that is marked as a CA, as `openssl req -x509` does by default.
    pub fn issue_as_ca(&self, file: &str, names: &[&str]) -> Issued {
        let mut params = params(names);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        self.sign(file, &params)
    }

    fn sign(&self, file: &str, params: &CertificateParams) -> Issued {
        let key = KeyPair::generate().expect("a key can be made");
        let certificate = params.signed_by(&key, &self.issuer);
        let certificate = certificate.expect("a CA signs certificates");
        let issued = Issued {
            cert: self.dir.join(format!("{file}.crt")),
            key: self.dir.join(format!("{file}.key")),
        };
        replace(&issued.key, &key.serialize_pem());
        replace(&issued.cert, &certificate.pem());
        issued
    }
}

fn params(names: &[&str]) -> CertificateParams {
    let names: Vec<String> = names.iter().map(ToString::to_string).collect();
    CertificateParams::new(names).expect("the names of a test are names")
}

/// Writes a file that readers see whole.
fn replace(path: &Path, text: &str) {
    let new = path.with_extension("new");
    fs::write(&new, text).expect("a file can be written");
    fs::rename(&new, path).expect("a file can be renamed");
}
