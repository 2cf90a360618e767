//! Members and clients that speak TLS, and members that listen elsewhere than where they are reached.

mod access;
mod exposure;

use quorate_certificates::{Authority, Purpose};
use quorate_kv::{Client, ClientOptions, KeyPair, Tls};
use quorate_process::task;
use quorate_tests::cluster::{Cluster, Ended, Setup};
use quorate_tests::http;
use quorate_tests::load::{Load, all_there};
use quorate_tests::simulated;
use quorate_tests::wait::{DEADLINE, eventually, until};
use std::fs;
use std::io::Write;
use std::path::Path;
use std::time::{Duration, SystemTime};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

/// The names in the certificate of member `id`: its own, and the address that clients connect to.
fn names(id: u32) -> [String; 2] {
    [format!("n{id}"), "127.0.0.1".to_owned()]
}

fn issue(ca: &Authority, id: u32) {
    let names = names(id);
    ca.issue(&format!("n{id}"), &[&names[0], &names[1]]);
}

/// A cluster whose members have the certificates `n1` to `n3` of `ca`, and use them for peers and clients.
fn secured() -> (Cluster, Authority) {
    secure(Cluster::create_founded(Setup::default()))
}

fn secure(mut cluster: Cluster) -> (Cluster, Authority) {
    cluster.defer_init();
    let ca = Authority::new(cluster.dir(), "ca");
    for id in cluster.ids() {
        issue(&ca, id);
        cluster.write_config(id, |config| with_tls(&cluster, config, &format!("n{id}")));
    }
    (cluster, ca)
}

/// The configuration of a member with the certificate `own`.
fn with_tls(cluster: &Cluster, config: String, own: &str) -> String {
    let mut config = config;
    for id in cluster.ids() {
        let member = format!("[members.{id}]\n");
        let named = format!("{member}certificate_name = \"n{id}\"\n");
        config = config.replace(&member, &named);
    }
    let path = |name: &str| format!("{:?}", cluster.dir().join(name).display().to_string());
    let (cert, key) = (path(&format!("{own}.crt")), path(&format!("{own}.key")));
    let pair = format!("cert = {cert}\nkey = {key}\n");
    format!(
        "{config}[tls.peers]\nca = {}\n{pair}[tls.clients]\n{pair}",
        path("ca.crt")
    )
}

fn client(cluster: &Cluster, ca: &Path) -> Client {
    let options = ClientOptions {
        timeout: DEADLINE,
        attempt_timeout: Duration::from_secs(5),
        ..ClientOptions::default()
    };
    let tls = Tls::of_client(ca.to_owned(), None).unwrap();
    Client::with_tls(cluster.endpoints(), options, Some(tls)).unwrap()
}

/// The exit status of a command, and all that it says.
fn run(endpoints: &str, words: &[&str]) -> (Option<i32>, String) {
    let mut command = Cluster::quorate();
    let command = command.args(words).args(["--endpoints", endpoints]);
    let output = command.output().unwrap();
    let said = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8(said).unwrap())
}

#[simulated]
async fn a_cluster_serves_by_tls_and_says_what_a_client_does_wrong() {
    let (mut cluster, ca) = secured();
    let other = Authority::new(cluster.dir(), "other");
    let [[metrics, _]] = cluster.more_addresses();
    // Member 1 wants to know its clients.
    cluster.write_config(1, |config| {
        let ca = ca.cert();
        let config = with_tls(&cluster, config, "n1");
        format!(
            "metrics = \"{metrics}\"\n{config}ca = {:?}\n",
            ca.display().to_string()
        )
    });
    for id in cluster.ids() {
        cluster.start_member(id);
    }
    let known = ca.issue("anna", &["anna"]);
    let own = KeyPair {
        cert: known.cert.clone(),
        key: known.key.clone(),
    };
    let tls = Tls::of_client(ca.cert(), Some(own)).unwrap();
    let options = ClientOptions {
        timeout: DEADLINE,
        ..ClientOptions::default()
    };
    let client = Client::with_tls(cluster.endpoints(), options, Some(tls)).unwrap();
    client.put("colour", "blue").await.unwrap();

    let path = |path: &Path| path.display().to_string();
    let (ca, other) = (path(&ca.cert()), path(&other.cert()));
    let (cert, key) = (path(&known.cert), path(&known.key));
    let all = cluster.endpoints().join(",");
    let get = ["kv", "get", "colour", "--timeout", "60"];
    let own = ["--tls-ca", &ca, "--tls-cert", &cert, "--tls-key", &key];
    let (code, said) = run(&all, &[&get[..], &own].concat());
    assert_eq!((code, said.trim()), (Some(0), "blue"));
    let bench = "bench kv --target quorate --clients 2 --operations 10 --warmup-seconds 0";
    let bench: Vec<_> = bench.split(' ').chain(own).collect();
    let (code, said) = run(&all, &bench);
    assert_eq!(code, Some(0), "{said}");

    let (one, two) = (cluster.client_address(1), cluster.client_address(2));
    let by_name = two.replace("127.0.0.1", "localhost");
    let get = ["kv", "get", "colour", "--timeout", "5"];
    for (address, words, expected) in [
        (two, &[][..], "this member speaks TLS here, not plain text"),
        (
            two,
            &["--tls-ca", &other],
            "its certificate is not from the CA",
        ),
        (
            &by_name,
            &["--cacert", &ca],
            "its certificate is for n2, 127.0.0.1, not for localhost",
        ),
        (
            one,
            &["--tls-ca", &ca],
            "it accepts only clients with a certificate of its CA",
        ),
    ] {
        let (code, said) = run(address, &[&get[..], words].concat());
        assert!(
            code == Some(3) && said.contains(expected),
            "{words:?}: {said}"
        );
    }
    let (code, said) = run(&format!("https://{two}"), &get);
    assert_eq!(code, Some(2), "{said}");
    assert!(said.contains("--tls-ca"), "{said}");

    let metrics = http::agent()
        .get(format!("http://{metrics}/metrics"))
        .call();
    let metrics = metrics.unwrap().body_mut().read_to_string().unwrap();
    let expiry = "quorate_certificate_expiry_timestamp_seconds{port=\"peers\",file=";
    assert!(metrics.contains(expiry), "{metrics}");
    cluster.finish().await;
}

#[simulated(or_real_time)]
async fn a_member_with_the_certificate_of_another_is_refused() {
    let (mut cluster, _ca) = secure(Cluster::create(Setup::default()));
    // A mistake: the member notices itself.
    cluster.write_config(3, |config| with_tls(&cluster, config, "n2"));
    cluster.start_member(3);
    assert_eq!(cluster.ended(3).await, Ended { code: Some(2) });
    let mistaken =
        "is not the certificate of member 3: its certificate is for n2, 127.0.0.1, not for n3";
    cluster.says(3, mistaken).await;

    // An attempt on purpose: the others notice.
    cluster.write_config(3, |config| {
        let config = with_tls(&cluster, config, "n2");
        let swapped = config.replace("name = \"n2\"", "name = \"other\"");
        swapped.replace("name = \"n3\"", "name = \"n2\"")
    });
    for id in cluster.ids() {
        cluster.start_member(id);
    }
    cluster
        .says(
            1,
            "waiting for member 3 (its certificate is for n2, 127.0.0.1, not for n3)",
        )
        .await;
    cluster
        .says(
            3,
            "n3 is refused: its certificate is for n2, 127.0.0.1, not for n3",
        )
        .await;
}

#[simulated(or_real_time)]
async fn an_outsider_is_no_member() {
    let (mut cluster, _ca) = secure(Cluster::create(Setup::default()));
    // Member 2 is without TLS, and member 3 has a certificate of another CA.
    cluster.write_config(2, |config| config);
    fs::create_dir(cluster.dir().join("made")).unwrap();
    let made = Authority::new(&cluster.dir().join("made"), "ca");
    issue(&made, 3);
    cluster.write_config(3, |config| {
        let config = with_tls(&cluster, config, "n3");
        config.replace("/n3.", "/made/n3.")
    });
    for id in cluster.ids() {
        cluster.start_member(id);
    }
    cluster
        .says(1, "member 2 (it speaks plain text, not TLS")
        .await;
    cluster
        .says(1, "member 3 (its certificate is not from the CA")
        .await;
    cluster
        .says(2, "this member speaks TLS here, not plain text")
        .await;
    cluster.says(3, "it does not know its CA").await;
}

/// Waits until every member has taken up changed files `count` times since its start.
async fn taken_up(cluster: &Cluster, count: usize) {
    for id in cluster.ids() {
        let what = format!("member {id} has taken up {count} changes");
        let changes = || {
            cluster
                .log(id)
                .matches("changed TLS files are in use")
                .count()
        };
        let is_taken_up = || {
            // A member finds the first change by itself, within ten seconds. A handshake makes it look at once.
            for address in [cluster.peer_address(id), cluster.client_address(id)] {
                if count > 1 {
                    std::net::TcpStream::connect(address)
                        .unwrap()
                        .write_all(&[22])
                        .unwrap();
                }
            }
            changes() >= count
        };
        until(&what, is_taken_up).await;
    }
}

#[simulated(or_real_time)]
async fn certificate_for_servers_only_is_refused_on_reload_by_the_check_and_at_the_start() {
    let (mut cluster, ca) = secured();
    for id in cluster.ids() {
        cluster.start_member(id);
    }
    let client = client(&cluster, &ca.cert());
    client.put("before", "1").await.unwrap();
    ca.issue_for("n1", &["n1", "127.0.0.1"], &[Purpose::ServerAuth]);
    cluster.signal(1, rustix::process::Signal::HUP);
    let reason = "lacks clientAuth";
    cluster.says(1, reason).await;
    // A majority needs a new connection from member 1 to member 3.
    cluster.kill(2);
    cluster.kill(3);
    cluster.start_member(3);
    client.put("after", "1").await.unwrap();

    cluster.kill(1);
    for words in [&["node", "config", "check"][..], &["node", "--config"]] {
        let mut command = Cluster::quorate();
        let refused = command.args(words).arg(cluster.config(1)).output().unwrap();
        let said = String::from_utf8_lossy(&refused.stderr);
        assert_eq!(refused.status.code(), Some(2), "{words:?}: {said}");
        assert!(said.contains("n1.crt") && said.contains(reason), "{said}");
    }
}

/// Replaces a file at once, so that nobody reads half of it.
fn replace(path: &Path, text: &[u8]) {
    let new = path.with_extension("new");
    fs::write(&new, text).unwrap();
    fs::rename(new, path).unwrap();
}

/// The whole way from one CA to the next, while members and clients are at work.
#[simulated]
async fn certificates_and_their_ca_are_replaced_under_load() {
    let (mut cluster, ca) = secured();
    for id in cluster.ids() {
        cluster.start_member(id);
    }
    let writer = client(&cluster, &ca.cert());
    let load = Load::start(&writer, "load", 4);
    load.more(30).await;

    let next = Authority::new(cluster.dir(), "next");
    let [old, new] = [ca.cert(), next.cert()].map(|file| fs::read(file).unwrap());
    replace(&ca.cert(), &[old, new.clone()].concat());
    taken_up(&cluster, 1).await;
    for id in cluster.ids() {
        issue(&next, id);
    }
    // The certificate is one change for peers and one for clients.
    taken_up(&cluster, 3).await;
    replace(&ca.cert(), &new);
    taken_up(&cluster, 4).await;
    load.more(30).await;

    // Every connection is made anew, with the certificates of the next CA alone.
    for id in cluster.ids() {
        cluster.kill(id);
        load.more(30).await;
        cluster.start_member(id);
        let reader = client(&cluster, &next.cert());
        reader.put("seen", id.to_string()).await.unwrap();
        let all = || async {
            let status = reader.status().await;
            status
                .iter()
                .all(|(_, answer)| answer.is_ok())
                .then_some(())
        };
        eventually("all members answer", all).await;
    }

    // A damaged file changes nothing.
    replace(&cluster.dir().join("n1.key"), b"no key");
    cluster
        .says(1, "n1.key: it has no private key in PEM")
        .await;
    load.more(30).await;
    let acknowledged = load.stop().await;
    all_there(&client(&cluster, &next.cert()), &acknowledged).await;
    cluster.finish().await;
}

/// Passes on what comes to `address`, as a router with a port mapping does.
async fn map_port(address: &str, to: String) {
    let listener = TcpListener::bind(address).await.unwrap();
    task::spawn_in_test(async move {
        while let Ok((mut outer, _)) = listener.accept().await {
            let to = to.clone();
            task::spawn_in_test(async move {
                // A member that does not run yet is tried again by the others.
                if let Ok(mut inner) = TcpStream::connect(to).await {
                    let _ = copy_bidirectional(&mut outer, &mut inner).await;
                }
            });
        }
    });
}

#[simulated]
async fn members_listen_elsewhere_than_where_they_are_reached() {
    let mut cluster = Cluster::create(Setup::default());
    let listening = cluster.more_addresses::<3>();
    for (id, [peer, client]) in cluster.ids().into_iter().zip(listening) {
        cluster.write_config(id, |config| {
            format!("listen_peer = \"{peer}\"\nlisten_client = \"{client}\"\n{config}")
        });
        map_port(cluster.peer_address(id), peer).await;
        map_port(cluster.client_address(id), client).await;
    }
    for id in cluster.ids() {
        cluster.start_member(id);
    }
    let client = cluster.retrying_client();
    client.put("colour", "blue").await.unwrap();
    // Members tell each other's addresses, and not where they listen.
    let status = cluster.status(1).await.unwrap();
    let named = status.members.into_iter().map(|member| member.address);
    assert_eq!(named.collect::<Vec<_>>(), cluster.endpoints());
    cluster.finish().await;
}

#[simulated]
async fn certificates_that_expire_are_findings_while_the_connections_stay_open() {
    const LIFETIME: Duration = Duration::from_secs(40);
    let mut cluster = Cluster::create(Setup::default());
    let (ca, now) = (Authority::new(cluster.dir(), "ca"), SystemTime::now());
    for id in cluster.ids() {
        let name = format!("n{id}");
        let names = [&name, "127.0.0.1"];
        ca.issue_valid(&name, &names, now - 100 * LIFETIME, now + LIFETIME);
        cluster.write_config(id, |config| {
            let secured = with_tls(&cluster, config, &name);
            secured.split("[tls.clients]").next().unwrap().to_owned()
        });
        cluster.start_member(id);
    }
    let status = || {
        run(
            &cluster.endpoints().join(","),
            &["cluster", "status", "--all"],
        )
    };
    until("all members count", || status().0 == Some(0)).await;
    let (_, said) = status();
    assert!(said.contains("n2.crt expires in 0 minutes"), "{said}");

    tokio::time::sleep(LIFETIME).await;
    let (code, said) = status();
    assert!(code == Some(3) && said.contains("has expired"), "{said}");
    let mut check = Cluster::quorate();
    check
        .args(["node", "config", "check"])
        .arg(cluster.config(1));
    let said = String::from_utf8(check.output().unwrap().stderr).unwrap();
    assert!(said.contains("expired"), "{said}");
    cluster.ids().into_iter().for_each(|id| issue(&ca, id));
    until("the new certificates are used", || status().0 == Some(0)).await;
    assert!(!status().1.contains("expire"));
}

#[simulated]
async fn a_leader_whose_certificate_expires_hands_over_to_one_that_new_clients_reach() {
    const LIFETIME: Duration = Duration::from_secs(40);
    let ((mut cluster, ca), now) = (secured(), SystemTime::now());
    ca.issue_valid("n1", &["n1", "127.0.0.1"], now - LIFETIME, now + LIFETIME);
    (1..=3).for_each(|id| cluster.start_member(id));
    let succeeds = |words: &str| {
        let line = format!("{words} --tls-ca {}", ca.cert().display());
        let words = Vec::from_iter(line.split(' '));
        run(&cluster.endpoints().join(","), &words).0 == Some(0)
    };
    until("member 1 leads", || succeeds("cluster hand-over --to 1")).await;
    tokio::time::sleep(LIFETIME).await;
    until("a new client writes", || succeeds("kv put a 1")).await;
}
