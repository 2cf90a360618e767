//! Members and a collector with access rules.

mod owners;

use bytes::Bytes;
use quorate_certificates::Authority;
use quorate_client::is_denied;
use quorate_coordination::Session;
use quorate_kv::proto::kv_client::KvClient;
use quorate_kv::proto::{self, claiming, command};
use quorate_kv::{Client, ClientOptions, Credentials, Token};
use quorate_process::task;
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::collector::Collector;
use quorate_tests::collector_cluster::SHORT_WINDOWS;
use quorate_tests::http;
use quorate_tests::programs;
use quorate_tests::simulated;
use quorate_tests::spans;
use quorate_tests::wait::{DEADLINE, eventually, until};
use rustix::process::Signal;
use std::fs;
use std::path::Path;
use tempfile::TempDir;
use tonic::client::Grpc;
use tonic::transport::Endpoint;
use tonic::{Code, Request};
use tonic_prost::ProstCodec;

type Channel = quorate_client::Channel;

/// The rules for a client whose token is `NAME-secret`, hashed as the manual describes.
fn listed(name: &str, rights: &str) -> String {
    let script = format!("printf %s {name}-secret | (sha256sum || shasum -a 256)");
    let output = programs::command("sh")
        .args(["-c", &script])
        .output()
        .unwrap();
    let hash = String::from_utf8_lossy(&output.stdout[..64]).into_owned();
    format!("[clients.{name}]\ntoken_sha256 = ['{hash}']\n{rights}\n")
}

fn token(name: &str) -> Token {
    Token::new(&format!("{name}-secret")).unwrap()
}

/// Replaces the rules in `dir`, and returns the section of a configuration that names them.
fn write_rules(dir: &Path, rules: &str) -> String {
    let (new, path) = (dir.join("access.new"), dir.join("access.toml"));
    fs::write(&new, rules).unwrap();
    fs::rename(new, &path).unwrap();
    format!("[access]\nrules = {path:?}\n")
}

/// A cluster that does not run yet. Anonymous clients may only ask for the status, as the harness does.
fn cluster_with(rules: &str, sections: &str) -> Cluster {
    let cluster = Cluster::create_founded(Setup::default());
    let access = write_rules(cluster.dir(), &format!("[anonymous]\n{rules}"));
    for id in cluster.ids() {
        cluster.write_config(id, |config| format!("{config}{access}{sections}"));
    }
    cluster
}

fn start(cluster: &mut Cluster) {
    cluster
        .ids()
        .into_iter()
        .for_each(|id| cluster.start_member(id));
}

fn client(cluster: &Cluster, name: &str) -> Client {
    let options = ClientOptions {
        timeout: DEADLINE,
        ..ClientOptions::default()
    };
    let credentials = Credentials::new(None, Some(token(name)));
    Client::with_credentials(cluster.endpoints(), options, credentials).unwrap()
}

fn channel(address: &str, name: Option<&str>) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    Channel::new(endpoint.connect_lazy(), name.map(token))
}

/// Runs `quorate` with the token of `name`, or with none if it is empty. Returns whether it succeeded, and its output.
fn run_as(name: &str, line: &str, variables: &[(&str, &str)]) -> (bool, String) {
    let mut command = Cluster::quorate();
    command
        .args(shlex::split(line).unwrap())
        .envs(variables.iter().copied());
    if !name.is_empty() {
        command.env("QUORATE_AUTH_TOKEN", format!("{name}-secret"));
    }
    let output = command.output().unwrap();
    let said = [output.stdout, output.stderr].concat();
    (
        output.status.success(),
        String::from_utf8_lossy(&said).into_owned(),
    )
}

/// The status, the header `www-authenticate` and the body of the answer to a GET.
fn get(address: &str, path: &str, authorization: Option<&str>) -> (u16, bool, String) {
    let mut request = http::agent().get(format!("http://{address}{path}"));
    if let Some(value) = authorization {
        request = request.header("authorization", value);
    }
    let request = request.config().http_status_as_error(false).build();
    let mut answer = request.call().unwrap();
    let asks = answer.headers().contains_key("www-authenticate");
    let body = answer.body_mut().read_to_string().unwrap();
    (answer.status().as_u16(), asks, body)
}

#[simulated]
async fn an_applications_certificate_does_not_remove_members() {
    let dir = TempDir::new().unwrap();
    let ca = Authority::new(dir.path(), "ca");
    let (own, ca_file) = (ca.issue("member", &["127.0.0.1"]), ca.cert());
    let (cert, key) = (own.cert, own.key);
    // The operator's certificate has only a common name, which rcgen chooses.
    let rules = "[clients.shop]\ncertificate_names = ['shop.example']\nwrite = ['shop/']\n\
                 [clients.operator]\ncertificate_names = ['rcgen self signed cert']\nroles = ['admin']\n";
    let tls = format!("[tls.clients]\ncert = {cert:?}\nkey = {key:?}\nca = {ca_file:?}\n");
    let mut cluster = cluster_with(rules, &tls);
    start(&mut cluster);
    let endpoints = cluster.endpoints().join(",");
    let run = |issued: &quorate_certificates::Issued, line: &str| {
        let (cert, key) = (&issued.cert, &issued.key);
        let tls = format!("--tls-ca {ca_file:?} --tls-cert {cert:?} --tls-key {key:?}");
        run_as(
            "",
            &format!("{line} {tls} --timeout 120 --endpoints {endpoints}"),
            &[],
        )
    };
    let (shop, operator) = (
        ca.issue("shop", &["shop.example"]),
        ca.issue("operator", &[]),
    );
    assert!(run(&shop, "kv put shop/a 1").0);
    eventually("all members work", || async {
        run(&shop, "cluster status").0.then_some(())
    })
    .await;

    // Without --force the command stops earlier, because it may not check the members' stores for data.
    let (succeeded, said) = run(&shop, "member remove 2 3 --force");
    assert!(
        !succeeded && said.contains("client shop lacks the role admin"),
        "{said}"
    );
    let (succeeded, said) = run(&operator, "member remove 3");
    assert!(succeeded, "{said}");
}

#[simulated]
async fn every_command_is_limited_to_the_rights_of_its_token() {
    let dir = TempDir::new().unwrap();
    let (steps, token_file) = (
        dir.path().join("steps.toml"),
        dir.path().join("worker.token"),
    );
    fs::write(&token_file, "worker-secret\n").unwrap();
    let participant = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", participant.local_addr().unwrap());
    let agrees = axum::Router::new().fallback(async || "");
    task::spawn_in_test(async { axum::serve(participant, agrees).await });
    fs::write(
        &steps,
        format!("[[step]]\ndo = '{url}/do'\nundo = '{url}/undo'"),
    )
    .unwrap();
    let rules = [
        listed(
            "shop",
            "write = ['shop/']\nread = ['config/']\nroles = ['submit-sagas', 'write-feed']",
        ),
        listed("other", "write = ['other/']"),
        listed("worker", "write = ['saga/']"),
    ];
    let worker = format!("[sagas]\nparticipants = ['{url}']\nauth_token_file = {token_file:?}\n");
    let mut cluster = cluster_with(&rules.concat(), &worker);
    start(&mut cluster);
    let shop = client(&cluster, "shop");
    shop.put("shop/a", "1").await.unwrap();
    let endpoints = cluster.endpoints().join(",");
    let run = |name, line: &str| run_as(name, line, &[("QUORATE_ENDPOINTS", &endpoints)]);

    // Each line succeeds for the shop, and is refused for the other client.
    let submit = format!("saga submit order {steps:?}");
    for (line, missing) in [
        ("kv put shop/b 1", "to write \"shop/b\""),
        ("kv get shop/a", "to read \"shop/a\""),
        (
            "kv range --prefix config/",
            "to read all keys from \"config/\"",
        ),
        ("kv delete shop/b", "to write \"shop/b\""),
        ("kv delete --prefix shop/b", "to write \"shop/b\""),
        ("counter shop/n --add 1", "\"shop/n\""),
        ("lock shop/lock -- true", "to write \"shop/lock\""),
        ("barrier shop/gate --parties 1", "to write \"shop/gate\""),
        ("paxos propose shop/r 1", "to write \"shop/r\""),
        ("paxos read shop/r", "to read \"shop/r\""),
        ("txn deposit 1/shop/t 5", "to write \"shop/t\""),
        ("txn get 1/shop/t", "to read \"shop/t\""),
        ("broadcast send --as shop hello", "the role write-feed"),
        (&submit, "the role submit-sagas"),
    ] {
        let (succeeded, said) = run("other", line);
        assert!(
            !succeeded && said.contains("client other lacks") && said.contains(missing),
            "{line}: {said}"
        );
        let (succeeded, said) = run("shop", line);
        assert!(succeeded, "{line}: {said}");
    }
    let whole_backup = format!("backup save {:?}", dir.path().join("backup"));
    let backup = format!("kv snapshot save {:?}", dir.path().join("backup"));
    for (name, line, expected) in [
        ("shop", "kv put config/a 1", "to write \"config/a\""),
        ("shop", "kv delete --prefix shop", "to write \"shop\""),
        ("shop", "kv range", "to read all keys from \"\""),
        ("shop", "kv watch --prefix other/", "to read"),
        ("shop", "kv delete saga/order", "to write \"saga/order\""),
        ("shop", &backup, "to read all keys"),
        (
            "shop",
            "kv cas saga/forged --absent junk",
            "to write \"saga/forged\"",
        ),
        ("shop", &whole_backup, "to read"),
        ("stranger", &whole_backup, "an unknown token"),
        ("shop", "member remove 3", "the role admin"),
        ("other", "broadcast follow", "the role read-feed"),
        ("stranger", "kv get shop/a", "an unknown token"),
        ("stranger", "cluster status", "an unknown token"),
        ("", "kv get shop/a", "without a token or a certificate"),
    ] {
        let (succeeded, said) = run(name, line);
        assert!(
            !succeeded && said.contains("access denied") && said.contains(expected),
            "{line}: {said}"
        );
        assert!(
            !said.contains("--force") && !said.contains("no member"),
            "{line}: {said}"
        );
    }
    let mut transaction = quorate_kv::Transaction::default();
    let key = Bytes::from("other/a");
    transaction.otherwise.push(quorate_kv::Step::Get { key });
    assert!(is_denied(&shop.transact(transaction).await.unwrap_err()));
    // A refusal does not affect the requests that share its stream.
    let (refused, written) = tokio::join!(shop.put("other/a", "1"), shop.put("shop/a", "2"));
    assert!(is_denied(&refused.unwrap_err()) && written.is_ok());

    eventually("a member's worker completes the saga", || async {
        let saga = quorate_coordination::saga::get(&shop, "order")
            .await
            .unwrap()?;
        saga.progress.next().err()
    })
    .await;
    write_rules(cluster.dir(), &rules[0]);
    let (succeeded, said) = run("", &format!("node config check {:?}", cluster.config(1)));
    assert!(
        !succeeded && said.contains("worker write = [\"saga/\"]"),
        "{said}"
    );
    assert!(
        cluster
            .ids()
            .iter()
            .all(|id| !cluster.log(*id).contains("-secret"))
    );
}

#[simulated(or_real_time)]
async fn levels_and_key_spaces_are_limited_to_the_rights_of_a_token() {
    use quorate_kv::spaces::{Kind, Settings};
    let rules = [
        listed("shop", "write = ['shop/']"),
        listed("other", "write = ['other/']"),
        listed("operator", "roles = ['admin']"),
    ];
    let mut cluster = cluster_with(&rules.concat(), "");
    start(&mut cluster);
    let (shop, operator) = (client(&cluster, "shop"), client(&cluster, "operator"));
    crate::levels::define(&operator, "shop/cart/", Kind::Ap, Settings::default()).await;
    let endpoints = cluster.endpoints().join(",");
    let variables = [("QUORATE_ENDPOINTS", endpoints.as_str())];
    let run = |name, line| run_as(name, &format!("kv {line} --timeout 120"), &variables);
    for (line, missing) in [
        ("put shop/cart/a 1 --level eventual", "to write"),
        ("get shop/cart/a --level eventual", "to read"),
        ("range --prefix shop/cart/ --level causal", "to read all"),
        ("delete shop/cart/a --level eventual", "to write"),
        ("range --prefix shop/ --level sequential", "to read all"),
    ] {
        let (succeeded, said) = run("other", line);
        let is_explained = said.contains("client other lacks") && said.contains(missing);
        assert!(!succeeded && is_explained, "{line}: {said}");
        let (succeeded, said) = run("shop", line);
        assert!(succeeded, "{line}: {said}");
    }
    // A long write has a call of its own.
    let long = async |client: Client| {
        let client = client.at(quorate_kv::Level::Eventual);
        client.put("shop/cart/long", vec![0; 100 << 10]).await
    };
    long(shop.clone()).await.unwrap();
    assert!(is_denied(
        &long(client(&cluster, "other")).await.unwrap_err()
    ));
    // A write that changes nothing makes a client with a level ask for the revision.
    let causal = shop.at(quorate_kv::Level::Causal);
    assert!(!causal.delete("shop/none").await.unwrap().existed);
    assert!(run("shop", "space list").1.contains("shop/cart/"));
    let removed = shop.remove_space("shop/cart/", true).await;
    assert!(is_denied(&removed.unwrap_err()));
    assert!(shop.export().await.is_err_and(|error| is_denied(&error)));
    assert!(is_denied(&shop.import(Vec::new()).await.unwrap_err()));
    let first = channel(cluster.client_address(1), Some("shop"));
    let refused = proto::levels_client::LevelsClient::new(first)
        .hand_over_writes(proto::HandOverWritesRequest::default())
        .await;
    assert_eq!(refused.unwrap_err().code(), Code::PermissionDenied);
    cluster.finish().await;
}

fn write_request(session: u64, kind: command::Kind) -> proto::WriteRequest {
    proto::WriteRequest {
        session,
        sequence: 1,
        command: Some(proto::Command { kind: Some(kind) }),
    }
}

#[simulated(or_real_time)]
async fn leases_and_sessions_belong_to_their_client() {
    let rules = [
        listed("shop", "write = ['shop/']"),
        listed("other", "write = ['other/']"),
    ];
    let mut cluster = cluster_with(&rules.concat(), "");
    start(&mut cluster);
    let (shop, other) = (client(&cluster, "shop"), client(&cluster, "other"));
    let session = Session::open(&shop, DEADLINE * 10).await.unwrap();
    let hold = session.lock("shop/lock").await.unwrap();
    assert!(is_denied(
        &other.keep_alive(session.lease()).await.unwrap_err()
    ));

    // The next leader has never seen the lease's owner.
    let first = cluster.leader().await;
    cluster.kill(first.id);
    assert!(is_denied(
        &other.keep_alive(session.lease()).await.unwrap_err()
    ));
    assert!(shop.keep_alive(session.lease()).await.unwrap());

    let put = |key: &'static str| {
        let (key, value) = (key.into(), Bytes::new());
        command::Kind::Put(proto::Put { key, value })
    };
    let close = command::Kind::Claiming(proto::Claiming {
        kind: Some(claiming::Kind::Close(session.lease().0)),
    });
    let codes = eventually("a leader answers the whole exchange", || async {
        let address = cluster.client_address(cluster.leader().await.id);
        let [mut shop, mut other] =
            ["shop", "other"].map(|name| KvClient::new(channel(address, Some(name))));
        let open = proto::OpenSessionRequest {};
        let of_shop = shop.open_session(open).await.ok()?.into_inner().session;
        let of_other = other.open_session(open).await.ok()?.into_inner().session;
        shop.write(write_request(of_shop, put("shop/a")))
            .await
            .ok()?;
        let borrowed = other.write(write_request(of_shop, put("other/a"))).await;
        let closed = other.write(write_request(of_other, close.clone())).await;
        let codes = [borrowed, closed].map(|answer| answer.err().map(|status| status.code()));
        (!codes.contains(&Some(Code::Unavailable))).then_some(codes)
    });
    assert_eq!(
        codes.await,
        [Some(Code::NotFound), Some(Code::PermissionDenied)]
    );
    hold.store().put("shop/fenced", "1").await.unwrap();
}

#[simulated]
async fn changed_rules_end_streams_and_leases_and_invalid_ones_are_ignored() {
    let mut cluster = cluster_with(&listed("shop", "write = ['shop/', 'kept/']"), "");
    let [[metrics, _]] = cluster.more_addresses();
    let config = fs::read_to_string(cluster.config(1)).unwrap();
    fs::write(
        cluster.config(1),
        format!("metrics = '{metrics}'\n{config}"),
    )
    .unwrap();
    start(&mut cluster);
    let shop = client(&cluster, "shop");
    let session = Session::open(&shop, DEADLINE * 10).await.unwrap();
    let _hold = session.lock("shop/lock").await.unwrap();
    let mut watch = shop.watch("shop/", "shop0").await.unwrap();

    write_rules(cluster.dir(), "[clients.shop]\ntoken = 'shop-secret'");
    cluster.signal(1, Signal::HUP);
    cluster.says(1, "the earlier ones stay in use").await;
    assert!(
        get(&metrics, "/metrics", None)
            .2
            .contains("quorate_access_rules_stale 1")
    );
    shop.put("shop/a", "1").await.unwrap();
    assert_eq!(watch.next().await.unwrap().key, "shop/a");

    write_rules(cluster.dir(), &listed("shop", "write = ['kept/']"));
    let ended = tokio::time::timeout(DEADLINE, watch.next()).await.unwrap();
    assert!(is_denied(&ended.unwrap_err()));
    for id in cluster.ids() {
        cluster.says(id, "changed access rules are in use").await;
    }
    assert!(is_denied(
        &shop.keep_alive(session.lease()).await.unwrap_err()
    ));
    shop.put("kept/a", "1").await.unwrap();

    let mut first = KvClient::new(channel(cluster.client_address(1), Some("shop")));
    let refused = first.hand_over(proto::HandOverRequest::default()).await;
    assert_eq!(refused.unwrap_err().code(), Code::PermissionDenied);
    let counted = get(&metrics, "/metrics", None).2;
    assert!(
        counted.contains("quorate_access_denied_total{right=\"admin\"} 1"),
        "{counted}"
    );
    cluster.says(1, "client shop lacks the role admin").await;
    assert!(!cluster.log(1).contains("shop-secret"));
    cluster.finish().await;
}

#[simulated(or_real_time)]
async fn every_denied_command_for_a_collector_exits_with_3() {
    let dir = TempDir::new().unwrap();
    let rules = write_rules(dir.path(), &listed("guest", ""));
    let [[peer, _]] = quorate_tests::process::free_addresses();
    let sections =
        format!("{rules}\n[cluster]\npeer = '{peer}'\ncopies = 1\n[region]\nname = 'eu'\n");
    let collector = Collector::with(&sections).await;
    let file = dir.path().join("spans.pb");
    fs::write(&file, spans::request("shop", vec![spans::span(0x71, 1, 0)])).unwrap();
    for line in [
        "collector status",
        "collector copies 2",
        "collector remove 1",
        "collector regions",
        "collector regions --compare",
        "trace get 71",
        "trace check 71",
        "trace root-cause 71",
        "trace export 71",
        "trace search",
        "trace incident --last 10m",
        &format!("trace import --to http://{} {file:?}", collector.http),
    ] {
        // Without a token the answer is 401, and with one that lacks the role 403.
        for token in ["", "guest-secret"] {
            let mut command = Cluster::quorate();
            command.args(shlex::split(line).unwrap());
            command.env("QUORATE_COLLECTOR", format!("http://{}", collector.query));
            let output = command.env("QUORATE_AUTH_TOKEN", token).output().unwrap();
            let said = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.code(), Some(3), "{line}: {said}");
            assert!(said.contains("access denied"), "{line}: {said}");
            assert!(!said.contains("has begun"), "{line}: {said}");
        }
    }
}

#[simulated(or_real_time)]
async fn the_collector_separates_sending_from_querying() {
    let dir = TempDir::new().unwrap();
    let rules = [
        listed("app", "roles = ['send-spans']"),
        listed("anna", "roles = ['query-traces']"),
    ];
    let collector = Collector::with(&write_rules(dir.path(), &rules.concat())).await;
    let file = dir.path().join("spans.pb");
    fs::write(&file, spans::request("shop", vec![spans::span(0x71, 1, 0)])).unwrap();
    let import = format!("trace import --to http://{} {file:?}", collector.http);
    let show = format!(
        "trace get --from http://{} {}",
        collector.query,
        spans::hex(0x71)
    );
    for (line, allowed, refused, role) in [
        (&import, "app", "anna", "send-spans"),
        (&show, "anna", "app", "query-traces"),
    ] {
        let (succeeded, said) = run_as(refused, line, &[]);
        assert!(
            !succeeded && said.contains(&format!("client {refused} lacks the role {role}")),
            "{said}"
        );
        eventually(line, || async {
            run_as(allowed, line, &[]).0.then_some(())
        })
        .await;
    }

    // A browser is asked for a password, and sends ":anna-secret".
    assert!(matches!(get(&collector.query, "/", None), (401, true, _)));
    let basic = Some("Basic OmFubmEtc2VjcmV0");
    for path in ["/", "/app.js", "/api/quorate/live"] {
        assert_eq!(get(&collector.query, path, basic).0, 200, "{path}");
    }
    let counted = get(&collector.query, "/metrics", basic).2;
    assert!(
        counted.contains("quorate_access_denied_total{right=\"send-spans\"} 1"),
        "{counted}"
    );

    write_rules(dir.path(), &rules[0]);
    until("the token is revoked", || {
        get(&collector.query, "/", basic).0 == 401
    })
    .await;
    write_rules(dir.path(), "[clients.a]");
    let check = format!(
        "collector config check {:?}",
        collector.dir().join("collector.toml")
    );
    let (succeeded, said) = run_as("", &check, &[]);
    assert!(!succeeded && said.contains("access.rules"), "{said}");
}

/// Whether the server refuses a gRPC call or a GET of `path` from a client without an identity.
async fn refuses_strangers(address: &str, path: &str) -> bool {
    if !path.split('/').nth(1).unwrap().contains('.') {
        return get(address, &path.replace(['{', '}'], ""), None).0 == 401;
    }
    let mut client = Grpc::new(channel(address, None));
    client.ready().await.unwrap();
    let path = path.replace(['{', '}', '*'], "").parse().unwrap();
    let codec = ProstCodec::<(), ()>::default();
    let answer = client.server_streaming(Request::new(()), path, codec).await;
    answer.is_err_and(|status| status.code() == Code::Unauthenticated)
}

/// A server with rules lists every method in its descriptors and every route of its router when it starts.
#[simulated(or_real_time)]
async fn every_method_and_route_has_a_rule() {
    const OPEN: [&str; 7] = [
        "/grpc.health.v1.Health/Check",
        "/grpc.health.v1.Health/Watch",
        "/healthz",
        "/readyz",
        "/readyz/caught-up",
        "/readyz/queries",
        "/tempo/ready",
    ];
    const VERBOSE: &str = "info,quorate_access=debug";
    let mut cluster = cluster_with("", "");
    let access = write_rules(cluster.dir(), &listed("anna", ""));
    cluster.set_variable(1, "QUORATE_LOG", VERBOSE.to_owned());
    cluster.start_member(1);
    let mut collector = Collector::create(&access);
    collector.launch_under(&["env", &format!("QUORATE_LOG={VERBOSE}")]);
    cluster.says(1, "is ready").await;
    collector.says("is ready").await;

    let member = (cluster.client_address(1), cluster.log(1));
    let queries = (&*collector.query, collector.log_text().unwrap());
    let mut paths = Vec::new();
    for (address, log) in [member, queries] {
        for (_, line) in log
            .lines()
            .filter_map(|line| line.split_once("access rule: "))
        {
            let (path, rule) = line.split_once(' ').unwrap();
            assert!(!rule.starts_with("has none"), "{path} lacks a rule");
            assert_eq!(
                refuses_strangers(address, path).await,
                !OPEN.contains(&path),
                "{line}"
            );
            paths.push(path.to_owned());
        }
    }
    for known in [
        "/quorate.kv.v1.Kv/ChangeMembers",
        "/quorate.register.v1.Registers/Read",
        "/quorate.feed.v1.Feed/Follow",
        "/quorate.transactions.v1.Transactions/Run",
        "/jaeger.storage.v2.TraceReader/GetTraces",
        "/api/quorate/traces/{id}",
    ] {
        assert!(
            paths.iter().any(|path| path == known),
            "{known} is not in {paths:?}"
        );
    }

    // The ports for spans have no router. They check the role before they look at any path but those of health checks.
    for address in [&collector.grpc, &collector.http] {
        for signal in [
            "trace.v1.TraceService",
            "metrics.v1.MetricsService",
            "logs.v1.LogsService",
        ] {
            let path = format!("/opentelemetry.proto.collector.{signal}/Export");
            assert!(refuses_strangers(address, &path).await, "{path}");
        }
        for path in ["/v1/traces", "/v1/metrics", "/v1/logs", "/unknown"] {
            let answer = collector.post(address, path, "application/json", b"{}");
            assert_eq!(answer.unwrap().0, 401, "{path}");
        }
        for path in ["/", "/healthz", "/readyz", "/grpc.health.v1.Health/Check"] {
            assert!(!refuses_strangers(address, path).await, "{path}");
        }
    }
}

#[simulated(or_real_time)]
async fn a_region_takes_traces_by_tls_only_from_a_peer_that_may_send_spans() {
    let dir = TempDir::new().unwrap();
    let authority = Authority::new(dir.path(), "ca");
    let ca = authority.cert();
    authority.issue("us", &["127.0.0.1"]);
    authority.issue("eu", &["eu"]);
    let pair = |name: &str| {
        let path = |extension: &str| dir.path().join(format!("{name}.{extension}"));
        format!(
            "ca = {ca:?}\ncert = {:?}\nkey = {:?}\n",
            path("crt"),
            path("key")
        )
    };
    let rules =
        listed("reader", "roles = ['query-traces']") + &listed("eu", "roles = ['send-spans']");
    let access = write_rules(dir.path(), &rules);
    let mut us = Collector::create(&format!(
        "{SHORT_WINDOWS}{access}[region]\nname = 'us'\n[tls.query]\n{}",
        pair("us")
    ));
    us.launch();

    let token_file = dir.path().join("token");
    fs::write(&token_file, "reader-secret").unwrap();
    let eu = Collector::with(&format!(
        "{SHORT_WINDOWS}[region]\nname = 'eu'\n[[region.peer]]\nname = 'us'\n\
         endpoints = ['https://{}']\ntoken_file = {token_file:?}\n{}",
        us.query,
        pair("eu")
    ))
    .await;
    let request = spans::request("shop", vec![spans::span(1, 1, 0)]);
    assert_eq!(eu.send(&request).unwrap(), 200);
    until("the sender reports the refusal", || {
        let status = eu.json("/api/quorate/regions").unwrap_or_default();
        status["nodes"][0]["outboxBytes"].as_u64() > Some(0)
            && status.to_string().contains("send-spans")
    })
    .await;

    let file = |name: &str| dir.path().join(name).display().to_string();
    let show = format!(
        "trace get {} --from https://{} --tls-ca {} --tls-cert {} --tls-key {}",
        spans::hex(1),
        us.query,
        file("ca.crt"),
        file("eu.crt"),
        file("eu.key")
    );
    assert!(!run_as("reader", &show, &[]).0);
    fs::write(&token_file, "eu-secret").unwrap();
    until("the trace has arrived", || run_as("reader", &show, &[]).0).await;
}
