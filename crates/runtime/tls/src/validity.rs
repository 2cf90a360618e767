//! The validity of certificates, and the warning before they expire.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};
use tokio_rustls::rustls::pki_types::CertificateDer;
use x509_cert::Certificate;
use x509_cert::der::Decode;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The longest time ahead of expiry that is warned of.
const SOON_MAX: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The validity of the certificates in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Validity {
    pub file: PathBuf,
    /// The start of the validity period.
    pub not_before: SystemTime,
    /// The end of the validity period.
    pub not_after: SystemTime,
}

impl Validity {
    /// The validity of the certificate that expires first.
    pub(crate) fn earliest(file: &Path, certificates: &[CertificateDer<'_>]) -> Option<Self> {
        let all = certificates.iter().filter_map(|it| Self::of(file, it));
        all.min_by_key(|validity| validity.not_after)
    }

    /// The validity of the certificate that expires last.
    pub(crate) fn latest(file: &Path, certificates: &[CertificateDer<'_>]) -> Option<Self> {
        let all = certificates.iter().filter_map(|it| Self::of(file, it));
        all.max_by_key(|validity| validity.not_after)
    }

    pub(crate) fn has(&self, time: SystemTime) -> bool {
        (self.not_before..=self.not_after).contains(&time)
    }

    /// `None` for a certificate that only rustls can read.
    fn of(file: &Path, certificate: &CertificateDer<'_>) -> Option<Self> {
        let certificate = Certificate::from_der(certificate).ok()?;
        let validity = certificate.tbs_certificate().validity();
        Some(Validity {
            file: file.to_owned(),
            not_before: SystemTime::UNIX_EPOCH + validity.not_before.to_unix_duration(),
            not_after: SystemTime::UNIX_EPOCH + validity.not_after.to_unix_duration(),
        })
    }

    /// The warning at `now`, if the certificate has expired or soon will. Certificates that live for days are renewed
    /// with days to go, so *soon* is the last fifth of their time, and at most thirty days.
    fn reminder(&self, now: SystemTime) -> Option<String> {
        let file = self.file.display();
        let Ok(left) = self.not_after.duration_since(now) else {
            return Some(format!(
                "the certificate in {file} has expired, new connections fail: replace the file, no restart is needed"
            ));
        };
        let lifetime = self.not_after.duration_since(self.not_before);
        let soon = SOON_MAX.min(lifetime.unwrap_or_default() / 5);
        (left <= soon).then(|| {
            format!(
                "the certificate in {file} expires in {}: replace the file, no restart is needed",
                span(left)
            )
        })
    }
}

/// A certificate in use that needs to be replaced, with a description for the operator.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// The certificate expires soon.
    Soon(String),
    /// The certificate has expired.
    Past(String),
    /// Its replacement in the files cannot be used.
    Unusable(String),
}

impl Validity {
    pub(crate) fn expiry(&self, now: SystemTime) -> Option<Expiry> {
        let reminder = self.reminder(now)?;
        Some(match now > self.not_after {
            true => Expiry::Past(reminder),
            false => Expiry::Soon(reminder),
        })
    }
}

/// Warns once a day of each file.
#[derive(Default)]
pub(crate) struct Reminder(BTreeMap<PathBuf, (SystemTime, Instant)>);

impl Reminder {
    pub(crate) fn remind(&mut self, validities: &[Validity]) {
        for validity in validities {
            let Some(reminder) = validity.reminder(SystemTime::now()) else {
                continue;
            };
            let last = self.0.get(&validity.file);
            if last.is_none_or(|(of, when)| *of != validity.not_after || when.elapsed() >= DAY) {
                tracing::warn!("{reminder}");
                let reminded = (validity.not_after, Instant::now());
                self.0.insert(validity.file.clone(), reminded);
            }
        }
    }
}

/// A time as people say it, rounded down.
pub(crate) fn span(time: Duration) -> String {
    let minutes = time.as_secs() / 60;
    let (number, unit) = match minutes {
        0..120 => (minutes, "minute"),
        120..2880 => (minutes / 60, "hour"),
        _ => (minutes / 60 / 24, "day"),
    };
    let plural = if number == 1 { "" } else { "s" };
    format!("{number} {unit}{plural}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reminder(lifetime_days: u32, left: Duration) -> Option<String> {
        let not_after = SystemTime::UNIX_EPOCH + DAY * 20_000;
        let validity = Validity {
            file: "n1.crt".into(),
            not_before: not_after - DAY * lifetime_days,
            not_after,
        };
        validity.reminder(not_after - left)
    }

    #[test]
    fn a_warning_comes_ahead_of_expiry_in_proportion_to_the_lifetime() {
        assert_eq!(reminder(365, DAY * 31), None);
        let warning = reminder(365, DAY * 30).unwrap();
        assert!(warning.contains("n1.crt expires in 30 days"), "{warning}");
        assert_eq!(reminder(1, DAY / 4), None);
        let warning = reminder(1, DAY / 6).unwrap();
        assert!(warning.contains("expires in 4 hours"), "{warning}");
    }

    #[test]
    fn times_are_said_in_one_unit() {
        for (seconds, words) in [
            (59, "0 minutes"),
            (60, "1 minute"),
            (7200, "2 hours"),
            (172_800, "2 days"),
        ] {
            assert_eq!(span(Duration::from_secs(seconds)), words);
        }
    }
}
