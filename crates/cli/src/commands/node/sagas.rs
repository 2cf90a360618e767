//! The part `[sagas]` of a configuration: the member is a worker, and continues the sagas of clients and members that crash.

use std::path::PathBuf;
use std::time::Duration;

use quorate_coordination::saga::{End, RunResult};
use quorate_kv::{Client, ClientOptions, KeyPair, Tls};
use serde::Deserialize;

use crate::commands::saga::steps::{ATTEMPTS, Allowed, Caller, Origin};
use crate::commands::saga::worker::{CONCURRENCY, CONCURRENCY_MAX, Worker};
use crate::outcome::Failure;

const SECONDS_MAX: u32 = 86_400;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Sagas {
    participants: Vec<Origin>,
    concurrency: u16,
    attempts: u32,
    timeout_seconds: u32,
    ttl_seconds: u32,
    participant_tls: Option<ClientFiles>,
    cluster_tls: Option<ClientFiles>,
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
            concurrency: CONCURRENCY,
            attempts: ATTEMPTS,
            timeout_seconds: 30,
            ttl_seconds: 10,
            participant_tls: None,
            cluster_tls: None,
        }
    }
}

impl Sagas {
    pub(super) fn check(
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
                CONCURRENCY_MAX.into(),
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

    /// A worker that reaches the cluster at `endpoints`. It never runs programs.
    pub(super) fn worker(&self, endpoints: Vec<String>) -> Result<Worker, Failure> {
        let cluster = open("cluster_tls", self.cluster_tls.as_ref())?;
        let participants = open("participant_tls", self.participant_tls.as_ref())?;
        let timeout = Duration::from_secs(self.timeout_seconds.into());
        Ok(Worker {
            store: Client::with_tls(endpoints, ClientOptions::default(), cluster)?,
            caller: Caller::new(self.attempts, timeout, participants),
            allowed: Allowed::Origins(self.participants.clone().into()),
            ttl: Duration::from_secs(self.ttl_seconds.into()),
            concurrency: self.concurrency,
            report: |name, stands| {
                match stands {
                    RunResult::Stuck(why) => {
                        tracing::warn!("saga {name} waits for `quorate saga retry --detach`: {why}")
                    }
                    RunResult::Ended(End::Undone) => tracing::info!("saga {name} is undone"),
                    _ => tracing::info!("saga {name} is done"),
                }
                Ok(())
            },
        })
    }
}

fn open(name: &str, files: Option<&ClientFiles>) -> Result<Option<Tls>, Failure> {
    let Some(ClientFiles { ca, cert, key }) = files else {
        return Ok(None);
    };
    if cert.is_some() != key.is_some() {
        return Err(Failure::usage(format!(
            "sagas.{name}: cert and key belong together"
        )));
    }
    let own = cert
        .clone()
        .zip(key.clone())
        .map(|(cert, key)| KeyPair { cert, key });
    Tls::of_client(ca.clone(), own)
        .map(Some)
        .map_err(|error| Failure::usage(format!("sagas.{name}: {error}")))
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
