//! Ports beyond loopback, which open only with authentication or `plain_text`. The addresses belong to a simulation.

use super::with_tls;
use quorate::node::{Network, NodeError, RestoreError};
use quorate::{Node, NodeId, NodeOptions};
use quorate_certificates::{Authority, Issued};
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::collector::Collector;
use quorate_tests::{http, simulated};
use std::fs;
use std::path::Path;
use tempfile::TempDir;

fn beyond_loopback() -> Cluster {
    let addresses = [1, 2, 3].map(|id| [4001, 4002].map(|port| format!("10.0.0.{id}:{port}")));
    Cluster::create_at(Setup::default(), addresses)
}

/// Runs each of `commands` with the file `config`. All must refuse it for `reason`, and name both remedies.
fn assert_refused(commands: &[&str], config: &Path, reason: &str) {
    for words in commands {
        let mut command = Cluster::quorate();
        let output = command.args(words.split(' ')).arg(config).output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{words}: {said}");
        for part in [reason, "quorate certificates", "plain_text = true"] {
            assert!(said.contains(part), "{words}: {said}");
        }
    }
}

#[simulated]
async fn members_beyond_loopback_need_authentication_or_plain_text() {
    let mut cluster = beyond_loopback();
    let ca = Authority::new(cluster.dir(), "ca");
    let Issued { cert, key } = ca.issue("n1", &["n1"]);
    let rules = cluster.dir().join("rules.toml");
    fs::write(&rules, "[anonymous]").unwrap();
    let access = format!("[access]\nrules = {rules:?}\n");
    let clients = format!("[tls.clients]\ncert = {cert:?}\nkey = {key:?}\n");
    let open = fs::read_to_string(cluster.config(1)).unwrap();
    let encrypted = with_tls(&cluster, open.clone(), "n1");
    let of_peers = "the peer port 10.0.0.1:4001 needs [tls.peers]";
    let of_clients = "the port 10.0.0.1:4002 needs [tls.clients]";
    let on_all_addresses = format!("listen_peer = '[::]:4001'\n{open}");
    for (config, reason) in [
        (open.clone(), format!("{of_peers}; {of_clients}").as_str()),
        (format!("{open}{clients}{access}"), of_peers),
        (format!("{open}{access}"), of_clients),
        (encrypted.clone(), of_clients),
        (
            on_all_addresses.replace("10.0.0.1", "127.0.0.1"),
            "[::]:4001",
        ),
    ] {
        cluster.write_config(1, |_| config);
        let commands = [
            "node config check",
            "node --config",
            "node --join --config",
            "member restore --config",
        ];
        assert_refused(&commands, &cluster.config(1), reason);
        assert!(!cluster.data(1).exists());
    }

    for authentication in [access, format!("ca = {:?}\n", ca.cert())] {
        cluster.write_config(1, |_| format!("{encrypted}{authentication}"));
        let mut check = Cluster::quorate();
        let check = check.args(["node", "config", "check"]);
        let checked = check.arg(cluster.config(1)).output().unwrap();
        assert!(checked.status.success(), "{checked:?}");
    }

    for id in cluster.ids() {
        cluster.write_config(id, |config| format!("plain_text = true\n{config}"));
        cluster.start_member(id);
    }
    let client = cluster.retrying_client();
    client.put("colour", "blue").await.unwrap();
    cluster.finish().await;
}

#[simulated]
async fn metrics_on_loopback_are_not_served_under_a_public_name() {
    let mut cluster = Cluster::create(Setup::default());
    let [[address, _]] = cluster.more_addresses::<1>();
    cluster.write_config(1, |config| format!("metrics = {address:?}\n{config}"));
    for id in cluster.ids() {
        cluster.start_member(id);
    }
    cluster.says(1, "is ready").await;
    let get = |host: &str| {
        let request = http::agent().get(format!("http://{address}/metrics"));
        request.header("host", host).call().map(drop)
    };
    get("localhost").unwrap();
    let refused = get("page.example");
    let is_forbidden = matches!(refused, Err(ureq::Error::StatusCode(403)));
    assert!(is_forbidden, "{refused:?}");
    cluster.finish().await;
}

fn collector(query_host: &str, sections: &str) -> Collector {
    let otlp = |port| format!("10.0.0.1:{port}");
    let addresses = [otlp(4317), otlp(4318), format!("{query_host}:16686")];
    Collector::create_at(addresses, sections)
}

#[simulated]
async fn collectors_beyond_loopback_need_authentication_or_plain_text() {
    const NODE: &str = "[cluster]\npeer = '10.0.0.1:7401'\ncopies = 1\n";
    let dir = TempDir::new().unwrap();
    let [of_peers, of_clients] = ["peers", "clients"].map(|it| Authority::new(dir.path(), it));
    let Issued { cert, key } = of_peers.issue("node", &["10.0.0.1"]);
    let tls = |port: &str, ca: &Authority| {
        let ca = ca.cert();
        format!("[tls.{port}]\nca = {ca:?}\ncert = {cert:?}\nkey = {key:?}\n")
    };
    let secured = |ca| format!("{NODE}{}{}", tls("peers", &of_peers), tls("clients", ca));
    let one_ca = secured(&of_peers);
    for (query_host, sections, reason) in [
        ("0.0.0.0", "", "0.0.0.0:16686 needs [tls.query]"),
        ("127.0.0.1", NODE, "10.0.0.1:7401 needs [tls.peers]"),
        ("127.0.0.1", &one_ca, "whose clients could join"),
    ] {
        let refused = collector(query_host, sections);
        let commands = ["collector config check", "collector --config"];
        assert_refused(&commands, &refused.dir().join("collector.toml"), reason);
        assert!(!refused.data().exists());
    }

    // The OTLP ports are exempt.
    for sections in ["", &secured(&of_clients)] {
        collector("127.0.0.1", sections).run().await;
    }
    // The option applies to a file that would be refused without it.
    let mut trusting = collector("10.0.0.1", NODE);
    trusting.launch_under(&["sh", "-c", r#"exec "$0" "$@" --plain-text"#]);
    trusting.ready().await;
}

#[simulated]
async fn a_bare_node_beyond_loopback_needs_tls_or_plain_text() {
    let dir = TempDir::new().unwrap();
    let data = dir.path().join("data");
    let options = NodeOptions::new("test", NodeId(1), [(NodeId(1), "10.0.0.1:4001")], &data);
    let opened = Node::open(options.clone()).await.err();
    let refusal = opened.expect("the node is refused").to_string();
    assert!(refusal.contains("Network::plain_text"), "{refusal}");
    let restored = Node::restore(options.clone()).await.err();
    assert!(
        matches!(restored, Some(RestoreError::Node(NodeError::Listen { .. }))),
        "{restored:?}"
    );
    assert!(!data.exists());

    let mut network = Network::new();
    network.plain_text = true;
    let node = Node::open_in(options, network).await.unwrap();
    node.shutdown().await.unwrap();
}
