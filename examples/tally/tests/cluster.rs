//! The example as three processes with TLS: its own state machine beside the built-in services.

#[path = "../src/main.rs"]
#[expect(dead_code, reason = "the other code runs in the processes")]
mod program;

use bytes::Bytes;
use http::Request;
use quorate::RequestError;
use quorate_admin::{Cluster, MembershipChange};
use quorate_certificates::Authority;
use quorate_http_client::HttpClient;
use quorate_kv::{Client, ClientOptions, Tls};
use quorate_server::{Config, Server, Start};
use quorate_tests::process::{Process, free_addresses};
use quorate_tests::wait::{DEADLINE, eventually};
use rustix::process::Signal;
use std::process::Command;
use tempfile::TempDir;

/// Addresses and certificates for four members.
struct Members {
    dir: TempDir,
    /// The peer and client address of each member.
    addresses: [[String; 2]; 4],
    monitoring: [String; 4],
    tls: Tls,
}

impl Members {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let ca = Authority::new(dir.path(), "ca");
        for id in 1..=4 {
            ca.issue(&format!("n{id}"), &[&format!("n{id}"), "127.0.0.1"]);
        }
        let [a, b, c, d, [m1, m2], [m3, m4]] = free_addresses();
        Members {
            tls: Tls::of_client(ca.cert(), None).unwrap(),
            addresses: [a, b, c, d],
            monitoring: [m1, m2, m3, m4],
            dir,
        }
    }

    fn start(&self, id: usize, how: Option<&str>) -> Process {
        let dir = self.dir.path().display();
        let files = format!("cert = '{dir}/n{id}.crt'\nkey = '{dir}/n{id}.key'");
        let mut config = format!(
            "cluster = 'tally'\nid = {id}\ndata = '{dir}/d{id}'\nmetrics = '{}'\n\
             [tls.peers]\nca = '{dir}/ca.crt'\n{files}\n[tls.clients]\n{files}\n",
            self.monitoring[id - 1]
        );
        for (id, [peer, client]) in (1..=id.max(3)).zip(&self.addresses) {
            config += &format!(
                "[members.{id}]\npeer = '{peer}'\nclient = '{client}'\ncertificate_name = 'n{id}'\n"
            );
        }
        let path = self.dir.path().join(format!("n{id}.toml"));
        std::fs::write(&path, config).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_tally"));
        command.arg(&path).args(how);
        Process::start(&mut command, &path.with_extension("log"))
    }

    /// Restores a member as `quorate member restore` does, which must report the group that it lacks.
    async fn restore_without_the_sum(&self, id: usize) {
        let config = Config::read(self.dir.path().join(format!("n{id}.toml"))).unwrap();
        let server = Server::open_with(config, Start::Restore).await.unwrap();
        let error = server.close().await.unwrap_err().to_string();
        assert!(error.contains("group 100"), "{error}");
    }

    fn endpoints(&self) -> Vec<String> {
        let clients = self.addresses.iter().map(|[_, client]| client.clone());
        clients.collect()
    }

    /// The body of a successful answer from the monitoring port of a member.
    async fn monitor(&self, id: usize, path: &str) -> Option<String> {
        let request = Request::get(format!("http://{}{path}", self.monitoring[id - 1]));
        text(HttpClient::new(DEADLINE), request).await
    }

    async fn wait_until_ready(&self, id: usize, process: &Process) {
        process
            .eventually("the member is ready", || self.monitor(id, "/readyz"))
            .await;
    }

    async fn add(&self, id: usize, amount: u64) -> Option<u64> {
        let client = HttpClient::secured(DEADLINE, self.tls.of_http_client().await?);
        let address = &self.addresses[id - 1][1];
        let request = Request::post(format!("https://{address}/add/{amount}"));
        text(client, request).await?.trim().parse().ok()
    }

    async fn sum(&self, id: usize) -> u64 {
        eventually("the sum is answered", || self.add(id, 0)).await
    }
}

async fn text(client: HttpClient, request: http::request::Builder) -> Option<String> {
    let answer = client.send(request.body(Bytes::new()).ok()?).await.ok()?;
    let body = String::from_utf8_lossy(&answer.body).into_owned();
    answer.status.is_success().then_some(body)
}

#[tokio::test]
async fn the_sum_survives_a_crash_a_lost_disk_and_a_replaced_member() {
    let members = Members::new();
    let [first, second, third] = [1, 2, 3].map(|id| members.start(id, None));
    let cluster = Cluster::new(members.endpoints(), Some(members.tls.clone()));
    assert_eq!(cluster.init(&[], DEADLINE).await, Ok(true));
    for (id, process) in (1..).zip([&first, &second, &third]) {
        members.wait_until_ready(id, process).await;
    }
    assert_eq!(members.add(1, 5).await, Some(5));
    assert_eq!(members.add(2, 7).await, Some(12));

    let options = ClientOptions {
        timeout: DEADLINE,
        ..ClientOptions::default()
    };
    let tls = Some(members.tls.clone());
    let store = Client::with_tls(members.endpoints(), options, tls).unwrap();
    store.put("key", "value").await.unwrap();
    let metrics = members.monitor(3, "/metrics").await.unwrap();
    for line in ["tally_voters 3", "quorate_raft_has_leader 1"] {
        assert!(metrics.lines().any(|one| one == line), "{metrics}");
    }
    assert!(metrics.contains("quorate_certificate_expiry_timestamp_seconds{"));

    let client = HttpClient::secured(DEADLINE, members.tls.of_http_client().await.unwrap());
    let mistyped = Request::post(format!("https://{}/ad/1", members.addresses[0][1]));
    assert_eq!(text(client, mistyped).await, None);

    drop(third);
    assert_eq!(members.sum(1).await, 12);
    std::fs::remove_dir_all(members.dir.path().join("d3")).unwrap();
    members.restore_without_the_sum(3).await;
    assert_eq!(members.start(3, None).ended().await.code, Some(1));
    std::fs::remove_dir_all(members.dir.path().join("d3")).unwrap();
    let third = members.start(3, Some("restore"));
    assert_eq!(members.sum(3).await, 12);

    let fourth = members.start(4, Some("join"));
    let replace = MembershipChange::new([4], [1]);
    let voters = replace.apply(&cluster, DEADLINE, drop).await.unwrap();
    assert_eq!(voters, [2, 3, 4]);
    assert_eq!(first.ended().await.code, Some(0));

    // Members 3 and 4 are a majority of the sum's group only if that group has changed too.
    second.signal(Signal::TERM);
    assert_eq!(second.ended().await.code, Some(0));
    assert_eq!(members.sum(4).await, 12);
    assert_eq!(store.get("key").await.unwrap().unwrap().value, "value");
    // Without a majority, the request exceeds its timeout.
    drop(fourth);
    let client = HttpClient::secured(DEADLINE, members.tls.of_http_client().await.unwrap());
    let request = Request::post(format!("https://{}/add/1", members.addresses[2][1]));
    let request = request.header("grpc-timeout", "100m").body(Bytes::new());
    assert_eq!(client.send(request.unwrap()).await.unwrap().status, 504);
    drop(third);
}

#[test]
fn an_addition_that_may_take_effect_does_not_invite_a_retry() {
    assert_eq!(program::status(&RequestError::Unknown(None)), 504);
    assert_eq!(program::status(&RequestError::ResponseLost), 504);
    assert_eq!(program::status(&RequestError::Busy), 503);
    assert_eq!(program::status(&RequestError::Stopped), 503);
}
