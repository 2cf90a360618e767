//! The cache of the certificate and key files.

use crate::error::check_name;
use crate::material::Material;
use crate::usage::Usage;
use crate::{KeyPair, Policy, TlsError};
use parking_lot::Mutex;
use quorate_process::task;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

/// The greatest age of the files' contents that a new connection uses.
const FRESH_FOR: Duration = Duration::from_secs(1);

/// The contents of the files.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Contents {
    pub(crate) ca: Option<Vec<u8>>,
    pub(crate) cert: Option<Vec<u8>>,
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) revocations: Option<Vec<u8>>,
}

/// The names of the files, and the configurations made of them.
pub(crate) struct Latest {
    pub(crate) ca: Option<PathBuf>,
    pub(crate) own: Option<KeyPair>,
    pub(crate) usage: Usage,
    pub(crate) policy: Policy,
    material: Mutex<Arc<Material>>,
    checked: Mutex<Instant>,
    /// The contents that were read last, usable or not. Locked while files are read.
    seen: Mutex<Result<Contents, TlsError>>,
    /// The time from which on they are valid, if it is yet to come.
    valid_from: Mutex<Option<SystemTime>>,
    /// Why the contents that were read last are not in use.
    pub(crate) refusal: Mutex<Option<TlsError>>,
    /// The name that the own certificate has to be for.
    pub(crate) name: OnceLock<String>,
    /// The time of the last warning about a handshake.
    pub(crate) warned: Mutex<Option<Instant>>,
}

impl Latest {
    /// Blocks on the disk.
    pub(crate) fn open(
        ca: Option<PathBuf>,
        own: Option<KeyPair>,
        usage: Usage,
        policy: Policy,
    ) -> Result<Self, TlsError> {
        let contents = read(ca.as_deref(), own.as_ref(), &policy)?;
        let material = Material::new(&contents, ca.as_deref(), own.as_ref(), usage, &policy)?;
        match &material.defect {
            // A server may not ask for a client's certificate at all.
            Some(defect) if usage == Usage::Client => tracing::warn!("{defect}"),
            Some(defect) => return Err(defect.clone()),
            None => {}
        }
        warn_if_foreign(&material, own.as_ref(), usage);
        Ok(Latest {
            ca,
            own,
            usage,
            policy,
            material: Mutex::new(Arc::new(material)),
            checked: Mutex::new(Instant::now()),
            seen: Mutex::new(Ok(contents)),
            valid_from: Mutex::default(),
            refusal: Mutex::default(),
            name: OnceLock::new(),
            warned: Mutex::default(),
        })
    }

    /// The configurations in use, without a look at the files.
    pub(crate) fn get(&self) -> Arc<Material> {
        self.material.lock().clone()
    }

    /// The configurations by the files as they are now, or were a second ago.
    pub(crate) async fn fresh(self: &Arc<Self>) -> Arc<Material> {
        let due = {
            let mut checked = self.checked.lock();
            let due = checked.elapsed() >= FRESH_FOR;
            if due {
                *checked = Instant::now();
            }
            due
        };
        if due {
            // Files may be on a network: reading them must not hold up the heartbeats of this thread.
            let latest = self.clone();
            let read = task::spawn_blocking(move || latest.refresh());
            // An error means that the runtime stops.
            let _ = read.await;
        }
        self.get()
    }

    /// Reads the files; what cannot be used is reported once, and changes nothing.
    pub(crate) fn refresh(&self) {
        let mut seen = self.seen.lock();
        let (ca, own) = (self.ca.as_deref(), self.own.as_ref());
        let read = read(ca, own, &self.policy);
        let now = SystemTime::now();
        let valid_from = self.valid_from.lock().take_if(|from| *from <= now);
        if *seen == read && valid_from.is_none() {
            return;
        }
        let made = match &read {
            Ok(contents) => Material::new(contents, ca, own, self.usage, &self.policy),
            Err(error) => Err(error.clone()),
        };
        let made = made.and_then(|material| self.succeeds(material, now));
        *seen = read;
        *self.refusal.lock() = made.as_ref().err().cloned();
        match made {
            Ok(material) => {
                warn_if_foreign(&material, own, self.usage);
                *self.material.lock() = Arc::new(material);
                tracing::info!("changed TLS files are in use for new connections");
            }
            Err(error) => {
                tracing::warn!(
                    "changed TLS files cannot be used, the earlier ones stay in use: {error}"
                );
            }
        }
    }

    /// Returns `new`, unless the other side would refuse its certificate and accepts the one in use.
    fn succeeds(&self, new: Material, now: SystemTime) -> Result<Material, TlsError> {
        let Some(KeyPair { cert, .. }) = &self.own else {
            return Ok(new);
        };
        let own = |material: &Material| {
            let mut all = material.validities.iter();
            all.find(|validity| validity.file == *cert).cloned()
        };
        if let Some(validity) = own(&new)
            && !validity.has(now)
            && own(&self.get()).is_none_or(|earlier| earlier.has(now))
        {
            let is_early = now < validity.not_before;
            *self.valid_from.lock() = is_early.then_some(validity.not_before);
            let why = match is_early {
                true => "the certificate is not valid yet",
                false => "the certificate has expired",
            };
            return Err(TlsError::unusable(cert, why));
        }
        let earlier = self.get();
        if let (Some(defect), None) = (&new.defect, &earlier.defect) {
            return Err(defect.clone());
        }
        if new.is_foreign && !earlier.is_foreign && new.own != earlier.own {
            let why = "the certificate is of an unknown CA: add that CA to everybody's CA file first, or restart if this is intended";
            return Err(TlsError::unusable(cert, why));
        }
        if let (Some(name), Some(certificate)) = (self.name.get(), &new.own) {
            check_name(certificate, name).map_err(|error| TlsError::unusable(cert, error))?;
        }
        Ok(new)
    }
}

/// This is no error, because the peers' CA files may have more CAs while one is replaced.
fn warn_if_foreign(material: &Material, own: Option<&KeyPair>, usage: Usage) {
    if let (Usage::Member, true, Some(own)) = (usage, material.is_foreign, own) {
        tracing::warn!(
            "{}: no CA in this member's CA file has issued the certificate, or an intermediate CA is missing \
             after it: members with the same CA file refuse this member",
            own.cert.display()
        );
    }
}

fn read(ca: Option<&Path>, own: Option<&KeyPair>, policy: &Policy) -> Result<Contents, TlsError> {
    let read_bytes = |path: &Path| {
        fs::read(path).map_err(|error| TlsError::Unreadable {
            file: path.to_owned(),
            reason: error.to_string(),
        })
    };
    let read = |path: &Path| {
        let bytes = read_bytes(path)?;
        // PEM permits any bytes between its sections, so a file that is not text is left to its parser.
        Ok(quorate_process::text::decode(&bytes).map_or(bytes, String::into_bytes))
    };
    Ok(Contents {
        ca: ca.map(read).transpose()?,
        cert: own.map(|own| read(&own.cert)).transpose()?,
        key: own.map(|own| read(&own.key)).transpose()?,
        revocations: policy.revocations.as_deref().map(read_bytes).transpose()?,
    })
}
