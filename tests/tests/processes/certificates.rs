//! `quorate certificates`, and clusters that use nothing but its folders and the lines that it prints.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use quorate::protocol::transport::tls::{CertificateDer, check_name};
use quorate_kv::{Client, ClientOptions, KeyPair, Tls};
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::collector_cluster::{CollectorCluster, SHORT_WINDOWS};
use quorate_tests::load::{Load, all_there};
use quorate_tests::wait::{DEADLINE, until};
use quorate_tests::{binary, programs, simulated, spans};
use tempfile::TempDir;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tonic::transport::Endpoint;

/// Three members beyond loopback and without TLS, which would refuse to start. They never run.
const MEMBERS: &str = "cluster = 'production'\nid = 1\ndata = 'data'\n[members]\n\
    1 = { peer = '10.0.0.1:7101', client = 'one.example:7201' }\n\
    2 = { peer = '10.0.0.2:7101', client = '10.0.0.2:7201' }\n\
    3 = { peer = '[fd00::3]:7101', client = '[fd00::3]:7201' }\n";

const TAKEN_UP: &str = "changed TLS files are in use";

/// The directory in which an operator runs commands.
struct Operator(TempDir);

impl Operator {
    fn new() -> Self {
        Operator(TempDir::new().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("certificates").join(name)
    }

    /// Runs `quorate`, with the variables of the first line of `printed` that exports some.
    fn run(&self, printed: &str, arguments: &str) -> Output {
        let exports = printed.lines().find_map(|it| it.strip_prefix("export "));
        let exports = shlex::split(exports.unwrap_or_default()).unwrap();
        let mut command = programs::command(binary::quorate().canonicalize().unwrap());
        command.envs(exports.iter().map(|it| it.split_once('=').unwrap()));
        command.current_dir(self.0.path());
        command.args(arguments.split_whitespace()).output().unwrap()
    }

    fn attempt(&self, config: &str, options: &str) -> Output {
        fs::write(self.0.path().join("config.toml"), config).unwrap();
        self.run("", &format!("certificates config.toml {options}"))
    }

    /// Returns what the command prints.
    fn issue(&self, config: &str, options: &str) -> String {
        let output = self.attempt(config, options);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Checks that the command is refused with `reason`, and changes nothing.
    fn refused(&self, config: &str, options: &str, reason: &str) {
        let before = (self.path("").exists(), self.files());
        let output = self.attempt(config, options);
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{options}: {said}");
        assert!(said.contains(reason), "{options}: {said}");
        assert_eq!((self.path("").exists(), self.files()), before);
    }

    /// The contents of all files, by `FOLDER/FILE`.
    fn files(&self) -> BTreeMap<String, String> {
        let entries = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten();
        let files = entries(self.path("")).flat_map(|folder| entries(folder.path()));
        let read = |file: fs::DirEntry| {
            let path = file.path();
            let name = path.strip_prefix(self.path("")).unwrap().display();
            (name.to_string(), fs::read_to_string(&path).unwrap())
        };
        files.map(read).collect()
    }

    fn is_for(&self, file: &str, host: &str) -> bool {
        let certificate = CertificateDer::from_pem_file(self.path(file)).unwrap();
        check_name(&certificate, host).is_ok()
    }

    /// The printed sections, for a server whose folder stays where it is.
    fn sections(&self, printed: &str, folder: &str) -> String {
        let lines = printed.lines().filter(|it| !it.starts_with("export "));
        let folder = self.path(folder).display().to_string();
        let text = String::from_iter(lines.map(|line| format!("{line}\n")));
        text.replace("/etc/quorate/tls", &folder)
            .replace("/etc/quorate/collector-tls", &folder)
    }

    fn tls(&self, ca: &str, own: &str) -> Tls {
        let [cert, key] = ["crt", "key"].map(|extension| self.path(&format!("{own}.{extension}")));
        Tls::of_client(self.path(ca), Some(KeyPair { cert, key })).unwrap()
    }

    /// Checks that the peer port of the server in `folder` accepts only a certificate for peers.
    async fn assert_only_peers_connect(&self, folder: &str, address: &str, name: &str) {
        let connect = async |own: &str| {
            let tls = self.tls(&format!("{folder}/peer-ca.crt"), own);
            let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
            let channel = tls.connect(endpoint, Some(name), DEADLINE).await;
            channel.map(drop).map_err(|error| format!("{error:?}"))
        };
        assert_eq!(connect(&format!("{folder}/peer")).await, Ok(()));
        let error = connect("client-admin/client").await.unwrap_err();
        assert!(error.contains("it does not know its CA"), "{error}");
    }
}

fn with_certificate_names(config: &str) -> String {
    (1..=4).fold(config.to_owned(), |config, id| {
        let member = format!("[members.{id}]\n");
        config.replace(&member, &format!("{member}certificate_name = \"n{id}\"\n"))
    })
}

#[simulated]
async fn members_start_renew_under_load_and_grow_with_the_folders() {
    let (operator, mut cluster) = (Operator::new(), Cluster::create(Setup::default()));
    cluster.defer_init();
    let plain = with_certificate_names(&fs::read_to_string(cluster.config(1)).unwrap());
    let printed = operator.issue(&plain, "");
    let shop = operator.issue(&plain, "--client shop");
    let rules = cluster.dir().join("access.toml");
    let text = "[clients.operator]\ncertificate_names = ['admin']\nroles = ['admin']\n\
                [clients.shop]\ncertificate_names = ['shop']\nwrite = ['shop/']\n";
    fs::write(&rules, text).unwrap();
    let configure = |cluster: &Cluster, id: u32| {
        let sections = operator.sections(&printed, &format!("member-{id}"));
        let access = format!("[access]\nrules = {rules:?}\n");
        cluster.write_config(id, |it| with_certificate_names(&it) + &sections + &access);
    };
    for id in cluster.ids() {
        configure(&cluster, id);
        cluster.start_member(id);
    }
    let endpoints = cluster.endpoints().join(",");
    let status = |exports: &str, command: &str| {
        let output = operator.run(exports, &format!("{command} --endpoints {endpoints}"));
        println!("{command}: {output:?}");
        output.status.code()
    };
    assert_eq!(status(&printed, "cluster init --timeout 60"), Some(0));
    assert_eq!(
        status(&shop, "kv put shop/colour blue --timeout 60"),
        Some(0)
    );
    assert_eq!(status(&shop, "kv put colour blue"), Some(3));
    operator
        .assert_only_peers_connect("member-2", cluster.peer_address(1), "n1")
        .await;

    let options = ClientOptions {
        timeout: DEADLINE,
        attempt_timeout: Duration::from_secs(5),
        ..ClientOptions::default()
    };
    let tls = operator.tls("client-admin/ca.crt", "client-admin/client");
    let client = Client::with_tls(cluster.endpoints(), options, Some(tls)).unwrap();
    let load = Load::start(&client, "load", 1);
    load.more(10).await;
    operator.issue(&plain, "--renew all --days 700");
    for id in cluster.ids() {
        cluster.signal(id, rustix::process::Signal::HUP);
        // One change is for peers, and one for clients.
        let changes = || cluster.log(id).matches(TAKEN_UP).count();
        until("both certificates are in use", || changes() == 2).await;
        assert!(!cluster.log(id).contains("cannot be used"));
    }
    load.more(10).await;
    let acknowledged = load.stop().await;

    // The new member's connections are the first with the renewed certificates. Its own files do not exist yet.
    cluster.add_founder();
    configure(&cluster, 4);
    operator.issue(&fs::read_to_string(cluster.config(4)).unwrap(), "");
    cluster.start_joining(4);
    assert_eq!(status(&printed, "member add 4 --timeout 60"), Some(0));
    until("all four members are well", || {
        status(&printed, "cluster status --all") == Some(0)
    })
    .await;
    all_there(&client, &acknowledged).await;
    cluster.finish().await;
}

#[simulated]
async fn collectors_start_renew_and_grow_with_the_folders() {
    const FOLDER: &str = "collector-127.0.0.1";
    let operator = Operator::new();
    let mut cluster = CollectorCluster::create(3, SHORT_WINDOWS, "copies = 2\n");
    let plain = fs::read_to_string(cluster.nodes[1].dir().join("collector.toml")).unwrap();
    let printed = operator.issue(&plain, "");
    for node in 0..3 {
        cluster.configure(node, |it| it + &operator.sections(&printed, FOLDER));
    }
    for node in &mut cluster.nodes[..2] {
        node.launch_under(&["env", "QUORATE_LOG=info"]);
    }
    let send = async |cluster: &CollectorCluster, trace| {
        let request = spans::request("shop", vec![spans::span(trace, 1, 0)]);
        let is_accepted = || matches!(cluster.nodes[0].send(&request), Ok(200));
        until("a span has both copies", is_accepted).await;
    };
    send(&cluster, 1).await;
    operator
        .assert_only_peers_connect(FOLDER, &cluster.peers[0], "127.0.0.1")
        .await;

    operator.issue(&plain, "--renew all");
    for node in &cluster.nodes[..2] {
        node.signal(rustix::process::Signal::HUP);
        node.says(TAKEN_UP).await;
    }
    send(&cluster, 2).await;
    // The third node has only the renewed certificates.
    cluster.launch(2);
    let search = format!("trace search --from https://{}", cluster.nodes[2].query);
    until("the third node finds both traces", || {
        let found = String::from_utf8(operator.run(&printed, &search).stdout).unwrap();
        [1, 2].iter().all(|it| found.contains(&spans::hex(*it)))
    })
    .await;
    assert!(
        !cluster.nodes[0]
            .log_text()
            .unwrap()
            .contains("cannot be used")
    );
    let ca = operator.path("client-admin/ca.crt");
    let anonymous = operator.run("", &format!("{search} --tls-ca {}", ca.display()));
    assert_eq!(anonymous.status.code(), Some(3));
}

#[test]
fn keys_are_private_and_never_replaced() {
    let operator = Operator::new();
    operator.issue(MEMBERS, "--host all.example");
    let first = operator.files();
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    for (name, text) in &first {
        let path = operator.path(name);
        assert_eq!((mode(&path), mode(path.parent().unwrap())), (0o600, 0o700));
        let copies = first.values().filter(|other| *other == text).count();
        assert!(!name.ends_with(".key") || copies == 1, "{name}");
    }
    assert_ne!(first["member-1/ca.crt"], first["member-1/peer-ca.crt"]);
    assert_eq!(
        operator.issue(MEMBERS, "--client admin --host all.example"),
        ""
    );
    assert_eq!(operator.files(), first);

    let changed = || {
        let files = operator.files().into_iter();
        Vec::from_iter(files.filter_map(|(name, text)| (first[&name] != text).then_some(name)))
    };
    operator.issue(MEMBERS, "--renew member-3");
    assert_eq!(changed(), ["member-3/peer.crt", "member-3/server.crt"]);
    operator.issue(MEMBERS, "--renew all");
    assert_eq!(changed().len(), 7);
    assert!(changed().iter().all(|name| !name.ends_with(".key")));
    for (file, host, is_valid) in [
        ("member-1/server.crt", "all.example", true),
        ("member-1/server.crt", "one.example", true),
        ("member-1/server.crt", "127.0.0.1", true),
        ("member-3/peer.crt", "fd00::3", true),
        ("member-1/peer.crt", "10.0.0.1", true),
        ("member-1/peer.crt", "all.example", false),
        ("member-1/peer.crt", "127.0.0.1", false),
    ] {
        assert_eq!(operator.is_for(file, host), is_valid, "{file}: {host}");
    }
}

#[test]
fn a_refusal_gives_the_remedy_and_changes_nothing() {
    let operator = Operator::new();
    let shared = MEMBERS.replace("10.0.0.2:7101", "10.0.0.1:7102");
    let everywhere = MEMBERS.replace("one.example", "0.0.0.0");
    let peers = "[tls.peers]\nca = 'a'\ncert = 'b'\nkey = 'c'\n";
    for (config, options, reason) in [
        (MEMBERS, "--renew all", "has no certificates"),
        (MEMBERS, "--client ../shop", "letters, digits"),
        (MEMBERS, "--node c1", "--node is for collectors"),
        (&shared, "", "certificate_name = \"n2\""),
        (&everywhere, "", "\"0.0.0.0\" is not the DNS name"),
        ("", "--node ../c1", "is not the DNS name"),
        ("[package]\n", "", "unknown field"),
        ("[listen]\nquery = '0.0.0.0:16686'\n", "", "with --host"),
        (peers, "--host all.example", "with --node"),
    ] {
        operator.refused(config, options, reason);
    }

    operator.issue(MEMBERS, "");
    let moved = MEMBERS.replace("10.0.0.2", "10.0.0.9");
    let other = MEMBERS.replace("production", "staging");
    for (config, options, reason) in [
        (moved.as_str(), "--client shop", "--renew member-2"),
        (MEMBERS, "--host all.example", "--renew all"),
        (
            MEMBERS,
            "--renew authority",
            "has only client-admin, member-1",
        ),
        (&other, "", "its own directory"),
        ("", "--node 10.0.0.1", "its own directory"),
    ] {
        operator.refused(config, options, reason);
    }
    operator.issue(&moved, "--renew member-2");
    assert!(operator.is_for("member-2/peer.crt", "10.0.0.9"));

    let key = |name: &str| operator.path(&format!("authority/{name}.key"));
    fs::copy(key("clients"), key("peers")).unwrap();
    operator.refused(MEMBERS, "--renew all", "created for peers.key");
    fs::remove_dir_all(operator.path("authority")).unwrap();
    operator.refused(MEMBERS, "--client shop", "put that back");
}

#[test]
fn the_same_command_completes_the_work_after_a_failure() {
    let operator = Operator::new();
    // A killed command has left a key, and a file is in the way of a folder.
    fs::create_dir_all(operator.path(".incomplete")).unwrap();
    fs::write(operator.path(".incomplete/peers.key"), "half").unwrap();
    fs::write(operator.path("member-2"), "").unwrap();
    assert_eq!(operator.attempt(MEMBERS, "").status.code(), Some(4));
    assert!(!operator.path(".incomplete").exists());
    let before = operator.files();
    assert!(before.contains_key("member-1/peer.key"));

    fs::remove_file(operator.path("member-2")).unwrap();
    assert!(operator.issue(MEMBERS, "").contains("[tls.peers]"));
    let after = operator.files();
    assert!(before.iter().all(|(name, text)| after[name] == *text));
    assert_eq!(
        after["member-3/peer-ca.crt"],
        before["member-1/peer-ca.crt"]
    );
}

#[test]
fn collectors_that_the_configuration_does_not_list_get_folders_and_renewals() {
    let operator = Operator::new();
    let printed = operator.issue("[listen]\nquery = '0.0.0.0:16686'\n", "--host c1");
    assert!(printed.contains("[tls.query]") && !printed.contains("[tls.peers]"));
    assert!(operator.is_for("collector/server.crt", "c1"));
    assert!(operator.issue("", "--node c1,C2").contains("[tls.peers]"));
    let before = operator.files();
    operator.issue("", "--renew all");
    let file = "collector-c2/peer.crt";
    assert!(operator.files()[file] != before[file] && operator.is_for(file, "c2"));
    assert!(operator.files().keys().eq(before.keys()));
}

#[test]
fn a_later_member_gets_the_hosts_that_all_others_have() {
    let operator = Operator::new();
    operator.issue(MEMBERS, "--host all.example");
    let fourth = "4 = { peer = '10.0.0.4:7101', client = '10.0.0.4:7201' }";
    operator.issue(&format!("{MEMBERS}{fourth}"), "");
    assert!(operator.is_for("member-4/server.crt", "all.example"));
    assert!(!operator.is_for("member-4/server.crt", "one.example"));
    assert!(!operator.is_for("member-4/peer.crt", "all.example"));
}

#[test]
fn a_folder_is_renewed_only_by_an_authority_that_it_trusts() {
    let [operator, other] = [Operator::new(), Operator::new()];
    operator.issue(MEMBERS, "");
    other.issue(MEMBERS, "");
    for file in ["authority/clients.crt", "authority/clients.key"] {
        fs::copy(other.path(file), operator.path(file)).unwrap();
    }
    operator.refused(MEMBERS, "--renew member-1", "lacks the CA");
    let both = [&operator, &other].map(|it| it.files()["member-1/ca.crt"].clone());
    fs::write(operator.path("member-1/ca.crt"), both.concat()).unwrap();
    operator.issue(MEMBERS, "--renew member-1");
}
