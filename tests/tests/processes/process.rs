//! Members and the collector as processes: descriptors, encodings, permissions, durations and SIGHUP.

use quorate_certificates::{Authority, Issued};
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::collector::Collector;
use quorate_tests::http;
use quorate_tests::programs;
use quorate_tests::simulated;
use quorate_tests::spans;
use quorate_tests::wait::until;
use rustix::process::Signal;
use std::fs;
use std::io::Read;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// The exit status of a command, and all that it prints.
pub(crate) fn run(dir: &Path, line: &str) -> (i32, String) {
    let mut command = Cluster::quorate();
    let output = command.current_dir(dir).args(line.split(' ')).output();
    let output = output.unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat());
    (output.status.code().unwrap(), text.unwrap())
}

/// Writes a file as PowerShell's `>` does.
fn write_utf_16(path: &Path, text: &str) {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(path, bytes).unwrap();
}

fn tls_section(port: &str, Issued { cert, key }: &Issued) -> String {
    format!("[tls.{port}]\ncert = {cert:?}\nkey = {key:?}\n")
}

/// Opens idle connections until one is refused with status 503, and returns them. The tests with floods run in real time, for
/// the kernel's limit on descriptors.
fn flood(address: &str) -> Vec<TcpStream> {
    let mut idle: Vec<TcpStream> = Vec::new();
    while idle.len() < 600 {
        idle.push(TcpStream::connect(address).unwrap());
        idle[idle.len() - 1].set_nonblocking(true).unwrap();
        let is_refused = |mut stream: &TcpStream| {
            let mut start = [0; 12];
            stream.read(&mut start).is_ok() && start == *b"HTTP/1.1 503"
        };
        if idle.iter().any(is_refused) {
            return idle;
        }
        std::thread::sleep(std::time::Duration::from_millis(2));
    }
    panic!("{address} refuses no connection");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_on_one_port_of_a_collector_leaves_its_other_work_alone() {
    let mut collector = Collector::create("[assembly]\nquiet = \"300ms\"\n");
    collector.launch_under(&programs::with_open_files("128", "128"));
    collector.ready().await;
    let send = |trace| collector.send(&spans::request("shop", vec![spans::span(trace, 1, 0)]));

    let idle = flood(&collector.query);
    assert_eq!(send(1).unwrap(), 200);
    drop(idle);
    collector.ready().await;

    let _idle = [flood(&collector.grpc), flood(&collector.http)];
    // This client uses the connection that it already has.
    assert_eq!(send(2).unwrap(), 200);
    let page = http::agent()
        .get(format!("http://{}/", collector.query))
        .call();
    assert_eq!(page.unwrap().status(), 200);
    collector.sealed(&spans::hex(2)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_on_the_monitoring_port_of_a_member_leaves_its_clients_alone() {
    let mut cluster = Cluster::create(Setup::default());
    let [[metrics, _]] = cluster.more_addresses();
    cluster.write_config(1, |config| format!("metrics = \"{metrics}\"\n{config}"));
    for id in cluster.ids() {
        cluster.start_member_under(id, &programs::with_open_files("64", "64"));
    }
    cluster.retrying_client().put("a", "1").await.unwrap();
    let _idle = flood(&metrics);
    let endpoint = cluster.client_address(1);
    let get = format!("kv get a --any-member --timeout 1m --endpoints {endpoint}");
    assert_eq!(run(cluster.dir(), &get), (0, "1\n".to_owned()));
}

#[simulated(or_real_time)]
async fn files_in_utf_16_are_read_and_code_pages_are_named() {
    let mut cluster = Cluster::create(Setup::default());
    let dir = cluster.dir().to_owned();
    let config = fs::read_to_string(cluster.config(1)).unwrap();
    write_utf_16(&cluster.config(1), &config);
    for id in cluster.ids() {
        cluster.start_member(id);
    }
    let issued = Authority::new(&dir, "ca").issue("own", &["127.0.0.1"]);
    for file in [&issued.cert, &issued.key] {
        write_utf_16(file, &fs::read_to_string(file).unwrap());
    }
    let secured = config + &tls_section("clients", &issued);
    let endpoints = cluster.endpoints().join(",");
    let saga = format!("saga --endpoints {endpoints} --timeout 3m run order file");
    let spans = spans::request("shop", vec![spans::span(1, 1, 0)]);
    fs::write(dir.join("spans.pb"), spans).unwrap();
    for (text, line) in [
        (secured.as_str(), "node config check file"),
        (
            "[assembly]\nquiet = '1min'\n",
            "collector config check file",
        ),
        ("[[step]]\ndo = ['true']\nundo = []\n", &saga),
        (
            "# No patterns.\n",
            "trace root-cause --file spans.pb --patterns file",
        ),
    ] {
        write_utf_16(&dir.join("file"), text);
        let (status, output) = run(&dir, line);
        assert_eq!(status, 0, "{line}: {output}");
        fs::write(dir.join("file"), b"\n# gr\xf6\xdfer\n").unwrap();
        let (_, output) = run(&dir, line);
        assert!(
            output.contains("line 2 is not valid text: save as UTF-8"),
            "{line}: {output}"
        );
    }
    let (_, listed) = run(&dir, &format!("saga --endpoints {endpoints} --json list"));
    assert!(listed.contains(r#""status":"done""#), "{listed}");
}

#[simulated(or_real_time)]
fn checking_a_member_configuration_reads_its_certificates_and_writes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (_, example) = run(dir.path(), "node config print");
    let check = |text: String| {
        fs::write(dir.path().join("n1.toml"), text).unwrap();
        run(dir.path(), "node config check n1.toml")
    };
    assert_eq!(check(example.clone()).0, 0);
    let (status, output) = check(example.replace("id = 1", "id = 4"));
    assert!(status == 2 && output.contains("id: 4"), "{output}");
    let (status, output) = check(example + "[tls.clients]\ncert = 'no.crt'\nkey = 'no.key'");
    assert!(status == 2 && output.contains("no.crt"), "{output}");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
}

#[simulated(or_real_time)]
async fn other_users_cannot_enter_data_directories() {
    let mut cluster = Cluster::create(Setup::default());
    cluster.write_config(1, |config| match config.contains("event_log") {
        true => config,
        false => format!("event_log = {:?}\n{config}", cluster.events(1)),
    });
    cluster.start_member_under(1, &["sh", "-c", "umask 022; exec \"$@\"", "sh"]);
    cluster.says(1, "is ready").await;
    let collector = Collector::start().await;
    for dir in [cluster.data(1), cluster.events(1), collector.data()] {
        let mode = dir.metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700, "{}", dir.display());
    }
}

#[simulated(or_real_time)]
async fn configuration_queries_and_commands_accept_the_same_durations() {
    let collector = Collector::start().await;
    let (dir, from) = (collector.dir(), &collector.query);
    for (duration, is_valid) in [
        ("1h30m", true),
        ("1d", true),
        ("5min", true),
        ("0.5s", true),
        ("1x", false),
    ] {
        fs::write(
            dir.join("c.toml"),
            format!("[intake]\ntimeout = '{duration}'"),
        )
        .unwrap();
        for line in [
            "collector config check c.toml".to_owned(),
            format!("trace search --from http://{from} --min-duration {duration}"),
            format!("check --list --timeout {duration}"),
            format!("kv --timeout {duration} snapshot status none"),
        ] {
            let (status, output) = run(dir, &line);
            assert_eq!(status == 2, !is_valid, "{line}: {output}");
        }
        let path = format!("/api/quorate/search?minDuration={duration}");
        let (status, body) = collector.get(&path).unwrap();
        assert_eq!(status == 200, is_valid, "{path}: {body}");
    }
}

#[simulated(or_real_time)]
async fn sighup_reloads_certificates_and_stops_no_server() {
    let mut cluster = Cluster::create(Setup::default());
    let ca = Authority::new(cluster.dir(), "ca");
    let tls = tls_section("clients", &ca.issue("own", &["127.0.0.1"]));
    cluster.write_config(1, |config| config + &tls);
    cluster.start_member(1);
    cluster.says(1, "is ready").await;
    let mut collector = Collector::with(&tls).await;
    until("the collector is ready", || {
        collector.log_text().unwrap().contains("is ready")
    })
    .await;

    fs::write(cluster.dir().join("own.crt"), "no certificate").unwrap();
    cluster.signal(1, Signal::HUP);
    collector.signal(Signal::HUP);
    let warning = "changed TLS files cannot be used";
    cluster.says(1, warning).await;
    until(warning, || collector.log_text().unwrap().contains(warning)).await;

    cluster.signal(1, Signal::TERM);
    collector.signal(Signal::TERM);
    assert_eq!(cluster.ended(1).await.code, Some(0));
    assert_eq!(collector.ended().await.code, Some(0));
}
