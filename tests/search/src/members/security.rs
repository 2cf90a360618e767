//! TLS between the members, access rules, and the procedures of `docs/operations/security.md`.

use super::{Members, id};
use crate::world::Node;
use aws_lc_rs::digest::{SHA256, digest};
use fastrand::Rng;
use quorate_certificates::Authority;
use std::fs;
use std::time::{Duration, SystemTime};

/// The token of the operator and of all clients. Members without rules ignore it.
pub(super) const OPERATOR_TOKEN: &str = "operator-secret";

/// A certificate is valid for so long before and after its issue, whatever the faults do to the clocks.
const VALIDITY: Duration = Duration::from_secs(365 * 24 * 3600);

fn sha256(token: &str) -> String {
    let hash = digest(&SHA256, token.as_bytes());
    String::from_iter(hash.as_ref().iter().map(|byte| format!("{byte:02x}")))
}

impl Members {
    fn read_file(&self, name: &str) -> String {
        fs::read_to_string(self.world.directory().join(name)).expect("the file has been written")
    }

    /// Replaces a file in one step, because members may read it at any time.
    pub(super) fn replace_file(&self, name: &str, text: &str) {
        let [new, path] = ["new", name].map(|it| self.world.directory().join(it));
        let result = fs::write(&new, text).and_then(|()| fs::rename(new, path));
        result.expect("the test's host has no faults");
    }

    pub(super) fn set_up_security(&self) {
        self.replace_file("trusted.crt", &self.create_authority());
        self.replace_file("worker.token", "worker-secret");
        self.write_rules(&["worker-secret"]);
    }

    /// Returns the certificate of the new CA.
    fn create_authority(&self) -> String {
        self.operator().authority = Some(Authority::new(self.world.directory(), "ca"));
        self.read_file("ca.crt")
    }

    /// One file has the certificate and its key, so that they are replaced together.
    pub(super) fn issue_certificate(&self, node: Node) {
        let (name, now) = (format!("n{}", id(node)), SystemTime::now());
        if let Some(authority) = &self.operator().authority {
            authority.issue_valid("issued", &[&name], now - VALIDITY, now + VALIDITY);
            let both = self.read_file("issued.crt") + &self.read_file("issued.key");
            self.replace_file(&format!("{name}.pem"), &both);
        }
    }

    /// Writes access rules for the operator, and for saga workers with any of `worker_tokens`.
    fn write_rules(&self, worker_tokens: &[&str]) {
        let operator = sha256(OPERATOR_TOKEN);
        let workers = Vec::from_iter(worker_tokens.iter().copied().map(sha256));
        let rules = format!(
            "clients.operator = {{ token_sha256 = ['{operator}'], roles = ['admin'] }}\n\
             clients.worker = {{ token_sha256 = {workers:?}, write = ['saga/'] }}\n"
        );
        self.replace_file("access.toml", &rules);
    }

    /// Replaces the token of the saga workers, and then the CA. The half-done sagas must finish afterwards.
    pub(super) fn renew_credentials(&self, rng: &mut Rng) {
        let old = self.read_file("worker.token");
        let new = format!("{old}-next");
        self.write_rules(&[&old, &new]);
        self.workload.wait_until_token_is(&new, true);
        self.replace_file("worker.token", &new);
        self.write_rules(&[&new]);
        self.workload.wait_until_token_is(&old, false);

        self.world.note("a new CA issues all certificates");
        let (old, new) = (self.read_file("ca.crt"), self.create_authority());
        self.replace_file("trusted.crt", &(old + &new));
        self.world
            .nodes()
            .into_iter()
            .for_each(|node| self.issue_certificate(node));
        self.replace_file("trusted.crt", &new);
        // Only new connections use the new certificates.
        self.restart(self.world.any_node(rng));
    }
}
