//! The part `[sagas]` of a configuration: the member is a worker, and continues the sagas of clients and members that crash.

use std::path::PathBuf;
use std::time::Duration;

use quorate_access::{Access, CertificateNames, Right};
use quorate_coordination::saga::{Allowed, Caller, NO_ATTEMPT_LIMIT, Origin, Worker};
use quorate_kv::{Client, ClientOptions, Credentials, KeyPair, Tls, Token};
use serde::Deserialize;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;

use crate::Error;

const SECONDS_MAX: u32 = 86_400;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Sagas {
    participants: Vec<Origin>,
    concurrency: u16,
    attempts: u32,
    timeout_seconds: u32,
    ttl_seconds: u32,
    participant_tls: Option<ClientFiles>,
    cluster_tls: Option<ClientFiles>,
    auth_token_file: Option<PathBuf>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ClientFiles {
    ca: PathBuf,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
}

impl Default for Sagas {
    fn default() -> Self {
        Sagas {
            participants: Vec::new(),
            concurrency: Worker::CONCURRENCY,
            attempts: NO_ATTEMPT_LIMIT,
            timeout_seconds: 30,
            ttl_seconds: 10,
            participant_tls: None,
            cluster_tls: None,
            auth_token_file: None,
        }
    }
}

impl Sagas {
    pub(crate) fn check(
        &self,
        clients_use_tls: bool,
        clients_need_certificates: bool,
    ) -> Result<(), String> {
        if self.participants.is_empty() {
            return Err("sagas.participants: list the services that this member may call, such as \"http://payments:8080\"".into());
        }
        if self.participants.iter().any(Origin::is_https) && self.participant_tls.is_none() {
            return Err("sagas.participant_tls: a CA is needed for https:// participants".into());
        }
        if clients_use_tls != self.cluster_tls.is_some() {
            return Err("sagas.cluster_tls and [tls.clients] belong together: the worker is a client of the cluster".into());
        }
        if clients_need_certificates
            && self
                .cluster_tls
                .as_ref()
                .is_some_and(|files| files.cert.is_none())
        {
            return Err(
                "sagas.cluster_tls: cert and key are needed, as [tls.clients] has a CA".into(),
            );
        }
        for (key, value, most) in [
            (
                "concurrency",
                self.concurrency.into(),
                Worker::CONCURRENCY_MAX.into(),
            ),
            ("attempts", self.attempts, u32::MAX),
            ("timeout_seconds", self.timeout_seconds, SECONDS_MAX),
            ("ttl_seconds", self.ttl_seconds, SECONDS_MAX),
        ] {
            if !(1..=most).contains(&value) {
                return Err(format!("sagas.{key}: from 1 to {most}"));
            }
        }
        Ok(())
    }

    /// Checks that the rules let the worker run sagas. It is a client like any other, of whichever member leads.
    pub(crate) fn check_rights(
        &self,
        access: &Access,
        uses_certificate: bool,
    ) -> Result<(), Error> {
        let token = self.token()?;
        let names = self.certificate_names().filter(|_| uses_certificate);
        let header = token.as_ref().map(Token::header);
        let worker = quorate_access::Caller::new(access, header, names.unwrap_or_default(), None);
        if worker.has(&Right::Write("saga/".into())) {
            return Ok(());
        }
        self.check_files()?;
        Err(Error::Config(
            "sagas: the access rules must give this member's worker write = [\"saga/\"]; it is identified by \
             sagas.auth_token_file, or by the certificate in sagas.cluster_tls if [tls.clients] has a CA"
                .to_owned(),
        ))
    }

    fn certificate_names(&self) -> Option<CertificateNames> {
        let pem = quorate_process::text::read(self.cluster_tls.as_ref()?.cert.as_ref()?).ok()?;
        let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
        Some(CertificateNames::of(&certificate))
    }

    fn token(&self) -> Result<Option<Token>, Error> {
        let token = self.auth_token_file.as_ref().map(Token::follow).transpose();
        token.map_err(|error| Error::Config(format!("sagas.auth_token_file: {error}")))
    }

    pub(crate) fn check_files(&self) -> Result<(), Error> {
        self.token()?;
        open("cluster_tls", self.cluster_tls.as_ref())?;
        open("participant_tls", self.participant_tls.as_ref()).map(drop)
    }

    /// A worker that reaches the cluster at `endpoints`. It never runs programs.
    pub(crate) fn worker(&self, endpoints: Vec<String>) -> Result<Worker, Error> {
        let cluster = open("cluster_tls", self.cluster_tls.as_ref())?;
        let participants = open("participant_tls", self.participant_tls.as_ref())?;
        let timeout = Duration::from_secs(self.timeout_seconds.into());
        let credentials = Credentials::new(cluster, self.token()?);
        let connect = move || {
            Client::with_credentials(&endpoints, ClientOptions::default(), credentials.clone())
        };
        let store = connect().map_err(|error| Error::Config(format!("sagas: {error}")))?;
        let caller = Caller::new(self.attempts, timeout, participants);
        let allowed = Allowed::Origins(self.participants.clone().into());
        let ttl = Duration::from_secs(self.ttl_seconds.into());
        let worker = Worker::new(store, caller.limited_to(&allowed), ttl, self.concurrency);
        Ok(worker.reconnecting_by(connect))
    }
}

fn open(name: &str, files: Option<&ClientFiles>) -> Result<Option<Tls>, Error> {
    let Some(ClientFiles { ca, cert, key }) = files else {
        return Ok(None);
    };
    if cert.is_some() != key.is_some() {
        return Err(Error::Config(format!(
            "sagas.{name}: cert and key belong together"
        )));
    }
    let own = cert
        .clone()
        .zip(key.clone())
        .map(|(cert, key)| KeyPair { cert, key });
    Tls::of_client(ca.clone(), own)
        .map(Some)
        .map_err(|error| Error::Config(format!("sagas.{name}: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_that_could_not_work_is_refused_by_its_key() {
        let check = |text: &str, tls| toml::from_str::<Sagas>(text).unwrap().check(tls, tls);
        assert_eq!(check("participants = ['http://a']", false), Ok(()));
        for (text, tls, key) in [
            (
                "participants = ['http://a']\ncluster_tls.ca = 'ca'",
                true,
                "sagas.cluster_tls: cert",
            ),
            ("", false, "sagas.participants"),
            (
                "participants = ['https://a']",
                false,
                "sagas.participant_tls",
            ),
            ("participants = ['http://a']", true, "sagas.cluster_tls"),
            (
                "participants = ['http://a']\nconcurrency = 0",
                false,
                "sagas.concurrency",
            ),
        ] {
            assert!(check(text, tls).unwrap_err().starts_with(key), "{text}");
        }
    }
}
