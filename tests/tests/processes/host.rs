//! Members and collectors on their host: systemd, the limit on open files, IPv6, and clients that give up their calls.
//!
//! These tests run in real time, because the simulation has neither Unix datagrams nor IPv6.

use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::collector::Collector;
use quorate_tests::http;
use quorate_tests::namespaces::Namespaces;
use quorate_tests::programs;
use rustix::process::Signal;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

const READ_TIMEOUT: Duration = Duration::from_secs(120);

const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Begins and cancels 150 calls while the server is frozen. Returns whether it answers a ping that follows them.
fn survives_abandoned_calls(address: &str, signal: impl Fn(Signal)) -> bool {
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    let mut bytes = [preface, frame(SETTINGS, 0, 0, &[])].concat();
    for stream in (1..300).step_by(2) {
        // The headers are POST, http and "/" from HPACK's static table, and the reason is CANCEL.
        bytes.extend(frame(HEADERS, 4, stream, b"\x83\x86\x84"));
        bytes.extend(frame(RST_STREAM, 0, stream, &[0, 0, 0, 8]));
    }
    bytes.extend(frame(PING, 0, 0, &[0; 8]));
    signal(Signal::STOP);
    let mut connection = TcpStream::connect(address).unwrap();
    connection.write_all(&bytes).unwrap();
    signal(Signal::CONT);
    connection.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
    let mut head = [0; 9];
    while connection.read_exact(&mut head).is_ok() && head[3] != GOAWAY {
        if head[3..5] == [PING, 1] {
            return true;
        }
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        connection
            .read_exact(&mut vec![0; length as usize])
            .unwrap();
    }
    false
}

/// Calls `start` with a command that runs a server as systemd would, and waits until that server says that it is ready.
fn start_as_service(start: impl FnOnce(&[&str])) {
    // The path of a socket is limited to about 100 bytes, which `TMPDIR` may exceed.
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    let path = dir.path().join("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    manager.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
    let variable = format!("NOTIFY_SOCKET={}", path.display());
    start(
        &[
            &["env", &variable][..],
            &programs::with_open_files("100", "250"),
        ]
        .concat(),
    );
    let mut message = [0; 64];
    // A signal interrupts a read with a timeout, even if its handler asks for a restart.
    let length = loop {
        match manager.recv(&mut message) {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            result => break result.unwrap(),
        }
    };
    assert_eq!(&message[..length], b"READY=1");
}

fn assert_has_raised_its_limit(metrics: &str) {
    let mut answer = http::agent()
        .get(format!("http://{metrics}/metrics"))
        .call()
        .unwrap();
    let text = answer.body_mut().read_to_string().unwrap();
    let limit = text
        .lines()
        .find_map(|it| it.strip_prefix("process_max_fds "));
    assert_eq!(limit.unwrap().parse(), Ok(250.0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_tells_systemd_raises_its_limit_and_outlasts_abandoned_calls() {
    let mut cluster = Cluster::create(Setup::default());
    let [[metrics, _]] = cluster.more_addresses();
    cluster.write_config(1, |config| format!("metrics = \"{metrics}\"\n{config}"));
    start_as_service(|outer| cluster.start_member_under(1, outer));
    assert_has_raised_its_limit(&metrics);
    for port in [cluster.client_address(1), cluster.peer_address(1), &metrics] {
        assert!(
            survives_abandoned_calls(port, |it| cluster.signal(1, it)),
            "{port}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_collector_tells_systemd_raises_its_limit_and_outlasts_abandoned_calls() {
    let mut collector = Collector::create("");
    start_as_service(|outer| collector.launch_under(outer));
    assert_has_raised_its_limit(&collector.query);
    for port in [&collector.grpc, &collector.query] {
        assert!(
            survives_abandoned_calls(port, |it| collector.signal(it)),
            "{port}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_unspecified_address_takes_clients_over_ipv4_and_ipv6() {
    if !quorate_skip::has_file("/proc/net/if_inet6", "clients over IPv6") {
        return;
    }
    let Some(network) = Namespaces::create("a member that listens on all addresses") else {
        return;
    };
    let mut cluster = Cluster::create_in(Setup::default(), network);
    let listen =
        "listen_peer = \"0.0.0.0:4001\"\nlisten_client = \"0.0.0.0:4002\"\nplain_text = true\n";
    for id in cluster.ids() {
        cluster.write_config(id, |config| format!("{listen}{config}"));
        cluster.start_member(id);
    }
    cluster.retrying_client().put("a", "1").await.unwrap();
    let mut get = cluster.quorate_at(1);
    get.args("kv get a --any-member --timeout 1m --endpoints [::1]:4002".split(' '));
    let output = get.output().unwrap();
    assert_eq!(output.stdout, b"1\n", "{output:?}");
}
