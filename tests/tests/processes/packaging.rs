//! The Kubernetes manifests, the alert rules and the dashboard in `packaging`, against real processes.
//!
//! A pod is a process with a loopback address of its own. Its DNS is a file that is mounted over `/etc/hosts` for it alone.
//! That needs namespaces, so the tests of pods run in real time.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use quorate_tests::collector_cluster::CollectorCluster;
use quorate_tests::http;
use quorate_tests::process::Process;
use quorate_tests::programs;
use quorate_tests::simulated;
use quorate_tests::spans::{hex, request, span};
use quorate_tests::wait::until;
use quorate_tests::{binary, chance};
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::{self, ClientConfig, ClientConnection, RootCertStore};

const PODS: usize = 3;

const TOKEN: &str = "the-token-of-the-administrator-in-a-test";

/// The collectors' access rules as the manual has them, with the hash of [`TOKEN`].
const RULES: &str = "[anonymous]\nroles = ['send-spans']\n[clients.admin]\nroles = ['admin']\n\
                     token_sha256 = ['4faf260c34de0a74e9bef3fe714d56c89137731bbdb4253819fd7bc06cfd99a3']\n";

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(name)
}

fn read(name: &str) -> String {
    fs::read_to_string(path(name)).unwrap()
}

fn get(url: &str) -> Option<String> {
    http::agent()
        .get(url)
        .call()
        .ok()?
        .body_mut()
        .read_to_string()
        .ok()
}

/// The pods of a manifest's StatefulSet.
struct StatefulSet {
    manifest: String,
    pods: [Option<Process>; PODS],
    addresses: [String; PODS],
    starts: u32,
    /// The value of the optional ConfigMap that requests a restore.
    restore_pod: String,
    dir: TempDir,
}

impl StatefulSet {
    /// `None` if the system allows no mount namespaces.
    fn new(file: &str) -> Option<Self> {
        let dir = TempDir::new().unwrap();
        fs::write(dir.path().join("hosts"), "").unwrap();
        fs::write(dir.path().join("nsswitch.conf"), "hosts: files\n").unwrap();
        symlink(
            binary::quorate().canonicalize().unwrap(),
            dir.path().join("quorate"),
        )
        .unwrap();
        let set = StatefulSet {
            manifest: read(&format!("packaging/kubernetes/{file}")),
            pods: Default::default(),
            addresses: Default::default(),
            starts: 0,
            restore_pod: String::new(),
            dir,
        };
        if !set
            .in_pod("true")
            .status()
            .is_ok_and(|status| status.success())
        {
            let what = format!("the pods of {file}");
            quorate_skip::skip(
                &what,
                "a mount namespace needs user namespaces or CAP_SYS_ADMIN",
            );
            return None;
        }
        set.mount_secrets();
        Some(set)
    }

    /// Creates the Secret with the command in the manifest's comment.
    fn mount_secrets(&self) {
        let (arguments, _) = self
            .value("#   quorate certificates")
            .split_once(" |")
            .unwrap();
        let (config, options) = arguments.split_once(' ').unwrap();
        let config = path(&format!("packaging/kubernetes/{config}"));
        let script = format!("quorate certificates {config:?} {options}");
        let output = self.in_pod(&script).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let secret: Value = serde_json::from_slice(&output.stdout).unwrap();
        let name = secret["metadata"]["name"].as_str().unwrap();
        assert!(self.manifest.contains(&format!("{{secretName: {name},")));
        let [tls, access] = ["tls", "access"].map(|it| self.dir.path().join(it));
        for folder in [&tls, &access] {
            fs::create_dir(folder).unwrap();
        }
        for (file, text) in secret["stringData"].as_object().unwrap() {
            assert!(!file.starts_with("authority"));
            fs::write(tls.join(file), text.as_str().unwrap()).unwrap();
        }
        fs::write(access.join("access.toml"), RULES).unwrap();
        fs::write(access.join("admin.token"), TOKEN).unwrap();
    }

    /// Replaces the paths at which a pod has its Secrets.
    fn mounted(&self, text: &str) -> String {
        text.replace("/etc/quorate", self.dir.path().to_str().unwrap())
    }

    /// The body of a successful response. Only a request by TLS has the `token`.
    fn get(&self, url: &str, token: Option<&str>) -> Option<String> {
        let Some(rest) = url.strip_prefix("https://") else {
            return get(url);
        };
        let (address, path) = rest.split_once('/').unwrap();
        let ca = CertificateDer::from_pem_file(self.dir.path().join("tls/client-admin.ca.crt"));
        let mut roots = RootCertStore::empty();
        roots.add(ca.unwrap()).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ClientConfig::builder_with_provider(provider);
        let config = config.with_safe_default_protocol_versions().unwrap();
        let config = config.with_root_certificates(roots);
        let config = Arc::new(config.with_no_client_auth());
        let name = "quorate-collector-query".try_into().unwrap();
        let connection = ClientConnection::new(config, name).unwrap();
        let mut stream = rustls::StreamOwned::new(connection, TcpStream::connect(address).ok()?);
        let header = token.map(|it| format!("authorization: Bearer {it}\r\n"));
        let header = header.unwrap_or_default();
        let request = format!("GET /{path} HTTP/1.0\r\nhost: {address}\r\n{header}\r\n");
        stream.write_all(request.as_bytes()).ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).ok()?;
        let (head, body) = response.split_once("\r\n\r\n")?;
        (head.split(' ').nth(1) == Some("200")).then(|| body.to_owned())
    }

    /// Checks the first pod's configuration with the addresses that it has in a real pod, which are beyond loopback.
    fn check_configuration(&self, command: &str) {
        let file = self.volume(0).join(format!("{command}.toml"));
        let text = fs::read_to_string(file).unwrap();
        let real = text.replace(&self.addresses[0], "0.0.0.0");
        assert!(real != text && !real.contains("plain_text"));
        fs::write(self.dir.path().join("real.toml"), real).unwrap();
        let mut check = self.in_pod(&format!("quorate {command} config check real.toml"));
        let output = check.output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    /// The rest of the first line that follows `key`.
    fn value(&self, key: &str) -> &str {
        let (_, rest) = self.manifest.split_once(key).unwrap();
        rest.trim_start().lines().next().unwrap()
    }

    fn in_pod(&self, script: &str) -> Command {
        let mut command = programs::command("unshare");
        let mounts = "mount --bind hosts /etc/hosts; mount --bind nsswitch.conf /etc/nsswitch.conf";
        command.args(["--map-root-user", "--mount", "sh", "-ec"]);
        command.arg(format!("{mounts}; PATH=$PWD:$PATH\n{script}"));
        command
            .current_dir(self.dir.path())
            .env("RESOLV_MULTI", "on");
        let variables = self.manifest.lines().filter_map(|line| {
            let variable = line.trim().strip_prefix("- {name: ")?.strip_suffix('}')?;
            variable.split_once(", value: ")
        });
        for (name, value) in variables {
            command.env(name, self.mounted(value.trim_matches('"')));
        }
        command
    }

    fn name(&self, pod: usize) -> String {
        format!(
            "{}-{pod}",
            self.value("kind: StatefulSet\nmetadata:\n  name:")
        )
    }

    /// The container's command as a shell script.
    fn script(&self) -> String {
        let (_, rest) = self.manifest.split_once("- |\n").unwrap();
        let lines = rest.lines().map(str::trim);
        self.mounted(&Vec::from_iter(lines.take_while(|line| *line != "env:")).join("\n"))
    }

    /// Starts a pod at an address that none has had before.
    fn start(&mut self, pod: usize) {
        self.starts += 1;
        let [.., high, low] = self.dir.path().as_os_str().as_encoded_bytes() else {
            unreachable!("a temporary directory has a random name");
        };
        self.addresses[pod] = format!("127.{high}.{low}.{}", self.starts);
        let service = self.value("serviceName:");
        let known = (0..PODS).filter(|pod| !self.addresses[*pod].is_empty());
        let line = |pod| {
            format!(
                "{} {}.{service} {service}\n",
                self.addresses[pod],
                self.name(pod)
            )
        };
        fs::write(
            self.dir.path().join("hosts"),
            known.map(line).collect::<Vec<String>>().concat(),
        )
        .unwrap();
        let (name, volume) = (self.name(pod), self.volume(pod));
        fs::create_dir_all(&volume).unwrap();
        let script = self
            .script()
            .replace("0.0.0.0", &self.addresses[pod])
            .replace("/var/lib/quorate", volume.to_str().unwrap());
        let mut command = self.in_pod(&script);
        let log = self.dir.path().join(format!("{name}.log"));
        command.env("RESTORE_POD", &self.restore_pod);
        self.pods[pod] = Some(Process::start(command.env("POD_NAME", name), &log));
    }

    async fn stop(&mut self, pod: usize) {
        let process = self.pods[pod].take().unwrap();
        process.signal(Signal::TERM);
        assert_eq!(process.ended().await.code, Some(0));
    }

    fn volume(&self, pod: usize) -> PathBuf {
        self.dir.path().join(self.name(pod))
    }

    fn url(&self, pod: usize, port_name: &str, path: &str) -> String {
        let port = self.value(&format!("{{name: {port_name}, containerPort:"));
        let scheme = if port_name == "query" {
            "https"
        } else {
            "http"
        };
        format!(
            "{scheme}://{}:{}{path}",
            self.addresses[pod],
            port.trim_end_matches('}')
        )
    }

    /// Waits until a probe of the manifest succeeds.
    async fn passes(&self, pod: usize, probe: &str) {
        let target = self.value(probe).strip_prefix("httpGet: {path: ").unwrap();
        let (path, port) = target.trim_end_matches('}').split_once(", port: ").unwrap();
        let secured = port.strip_suffix(", scheme: HTTPS");
        let url = self.url(pod, secured.unwrap_or(port), path);
        assert_eq!(secured.is_some(), url.starts_with("https:"));
        until(&format!("{url} answers"), || self.get(&url, None).is_some()).await;
    }

    async fn all_ready(&self) {
        for pod in 0..PODS {
            self.passes(pod, "readinessProbe:").await;
        }
    }

    /// Starts the first pod long before the others. Its liveness probe must not end it meanwhile.
    async fn roll_out(&mut self) {
        self.start(0);
        self.passes(0, "livenessProbe:").await;
        (1..PODS).for_each(|pod| self.start(pod));
    }

    /// Restarts the last pod, or at a larger scale each pod in turn, and then all at once.
    async fn restart(&mut self) {
        for pod in chance::share((0..PODS).rev(), 0, PODS) {
            self.stop(pod).await;
            self.start(pod);
            self.all_ready().await;
        }
        self.pods = Default::default();
        (0..PODS).for_each(|pod| self.start(pod));
        self.all_ready().await;
    }
}

impl Drop for StatefulSet {
    fn drop(&mut self) {
        for pod in (0..PODS).filter(|_| std::thread::panicking()) {
            let log = self.dir.path().join(format!("{}.log", self.name(pod)));
            println!("{}", fs::read_to_string(log).unwrap_or_default());
        }
    }
}

#[tokio::test]
async fn the_collectors_of_the_manifest_keep_their_traces_through_new_addresses_and_a_lost_volume()
{
    let Some(mut set) = StatefulSet::new("collector.yaml") else {
        return;
    };
    set.roll_out().await;
    set.all_ready().await;
    set.check_configuration("collector");
    let spans = request("shop", (1..21).map(|trace| span(trace, 1, 0)).collect());
    let url = set.url(0, "otlp-http", "/v1/traces");
    let send = || {
        http::agent()
            .post(&url)
            .content_type("application/x-protobuf")
            .send(&spans[..])
    };
    until("the spans are acknowledged", || send().is_ok()).await;
    set.restart().await;
    let ids_if_settled = |set: &StatefulSet| {
        let status = set.get(&set.url(1, "query", "/api/quorate/cluster"), Some(TOKEN))?;
        let status: Value = serde_json::from_str(&status).unwrap();
        let nodes = status["nodes"].as_array()?.iter();
        (status["settled"] == true)
            .then(|| Vec::from_iter(nodes.filter_map(|node| node["id"].as_u64())))
    };
    until("the cluster has settled", || {
        ids_if_settled(&set) == Some(vec![1, 2, 3])
    })
    .await;
    set.pods[0] = None;
    fs::remove_dir_all(set.volume(0)).unwrap();
    set.start(0);
    until("the first node is replaced", || {
        ids_if_settled(&set) == Some(vec![2, 3, 4])
    })
    .await;
    let url = |trace| set.url(0, "query", &format!("/api/quorate/traces/{}", hex(trace)));
    let is_found = |trace| set.get(&url(trace), Some(TOKEN)).is_some();
    until("all traces are found", || (1..21).all(is_found)).await;
    assert_eq!(set.get(&url(1), None), None);
    // A real pod reaches its own collector at the address in its environment.
    let from = "--from https://quorate-collector-0.quorate-collector-peers:16686";
    let status = set
        .in_pod(&format!("quorate collector status {from}"))
        .output();
    assert!(String::from_utf8_lossy(&status.unwrap().stdout).contains("quorate-collector-2"));
}

#[tokio::test]
async fn the_members_of_the_manifest_keep_their_keys_through_new_addresses_and_a_lost_volume() {
    let Some(mut set) = StatefulSet::new("members.yaml") else {
        return;
    };
    set.roll_out().await;
    // A real pod reaches its own member at the default endpoint.
    let init = set.value("#   kubectl exec quorate-0 --");
    let init = format!("{init} --endpoints quorate-0.quorate:7201");
    let founded = set.in_pod(&init).output().unwrap();
    assert!(founded.status.success(), "{founded:?}");
    set.all_ready().await;
    set.check_configuration("node");
    let kv = |set: &StatefulSet, arguments: &str| {
        let mut command = set.in_pod(&format!("quorate kv {arguments}"));
        let endpoints = "quorate-0.quorate:7201,quorate-1.quorate:7201,quorate-2.quorate:7201";
        command
            .env("QUORATE_ENDPOINTS", endpoints)
            .output()
            .unwrap()
    };
    until("a key is written", || {
        kv(&set, "put colour blue").status.success()
    })
    .await;
    set.pods[0] = None;
    fs::remove_dir_all(set.volume(0)).unwrap();
    set.start(0);
    assert_ne!(set.pods[0].take().unwrap().ended().await.code, Some(0));
    // The request stays in place for the later restarts.
    set.restore_pod = set.name(0);
    set.start(0);
    set.all_ready().await;
    set.restart().await;
    until("the key is read", || {
        kv(&set, "get colour").stdout.starts_with(b"blue")
    })
    .await;
}

#[simulated]
async fn every_metric_of_the_alerts_and_the_dashboard_exists() {
    let (_member, _collector, [member, _]) = crate::monitoring::servers().await;
    let cluster = CollectorCluster::with(1, "", "copies = 1\nmode = \"ap\"\n").await;
    // Only a process with TLS has this one, and the tests of TLS check it.
    let mut served = "# TYPE quorate_certificate_expiry_timestamp_seconds gauge\n".to_owned();
    for address in [&member, &cluster.nodes[0].query] {
        served += &get(&format!("http://{address}/metrics")).unwrap();
    }
    let named =
        read("packaging/monitoring/alerts.yaml") + &read("packaging/monitoring/dashboard.json");
    let words = named.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let names = Vec::from_iter(words.filter(|word| word.starts_with("quorate_")));
    assert!(names.len() > 30);
    for name in names {
        let family = name.strip_suffix("_bucket").unwrap_or(name);
        assert!(served.contains(&format!("# TYPE {family} ")), "{name}");
    }
}

#[test]
fn pods_start_together_because_none_is_ready_alone() {
    for manifest in ["collector.yaml", "members.yaml"] {
        let text = read(&format!("packaging/kubernetes/{manifest}"));
        assert!(
            text.contains("\n  podManagementPolicy: Parallel\n"),
            "{manifest}"
        );
        assert!(
            text.contains("\n  publishNotReadyAddresses: true\n"),
            "{manifest}"
        );
    }
}

#[test]
fn every_alert_has_a_test_and_links_to_its_section_of_the_runbook() {
    let rules = read("packaging/monitoring/alerts.yaml");
    let tests = read("packaging/monitoring/alerts.test.yaml");
    let runbook = read("docs/operations/runbook.md");
    let alerts = Vec::from_iter(rules.split("- alert: ").skip(1));
    assert_eq!(alerts.len(), runbook.matches("\n### ").count());
    for alert in alerts {
        let name = alert.lines().next().unwrap();
        assert!(
            alert.contains(&format!("runbook.md#{}\n", name.to_lowercase())),
            "{name}"
        );
        assert!(runbook.contains(&format!("\n### {name}\n")), "{name}");
        assert!(tests.contains(&format!("alertname: {name}\n")), "{name}");
    }
}

#[test]
#[ignore = "needs Prometheus's promtool on the path"]
fn promtool_passes_the_tests_of_the_alerts() {
    let mut promtool = programs::command("promtool");
    promtool
        .args(["test", "rules"])
        .arg(path("packaging/monitoring/alerts.test.yaml"));
    let output = promtool.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}
