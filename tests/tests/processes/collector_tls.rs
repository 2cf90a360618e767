//! A collector whose ports speak TLS.

use prost::Message;
use quorate_certificates::{Authority, Issued};
use quorate_kv::Tls;
use quorate_tests::binary;
use quorate_tests::collector::Collector;
use quorate_tests::programs;
use quorate_tests::simulated;
use quorate_tests::spans::{self, TraceNumber};
use quorate_tests::wait::{DEADLINE, eventually};
use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::client::Grpc;
use tonic::transport::Endpoint;
use tonic_prost::ProstCodec;

/// A request or an answer of OTLP, as far as this test reads it.
#[derive(Clone, PartialEq, Message)]
struct Export {
    #[prost(bytes = "vec", repeated, tag = "1")]
    resource_spans: Vec<Vec<u8>>,
}

fn section(port: &str, Issued { cert, key }: &Issued) -> String {
    format!("[tls.{port}]\ncert = {cert:?}\nkey = {key:?}\n")
}

/// The exit status of `quorate trace` with these arguments, and all that it says.
fn trace(arguments: &[&str], more: &[&Path]) -> (Option<i32>, String) {
    let mut command = programs::command(binary::quorate());
    let output = command.arg("trace").args(arguments).args(more).output();
    let output = output.unwrap();
    let said = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8(said).unwrap())
}

async fn send(collector: &Collector, ca: &Path, request: &[u8]) -> Result<(), String> {
    let tls = Tls::of_client(ca.to_owned(), None).unwrap();
    let endpoint = Endpoint::from_shared(format!("http://{}", collector.grpc)).unwrap();
    let channel = tls.connect(endpoint, None, DEADLINE).await;
    let mut client = Grpc::new(channel.map_err(|error| format!("{error:?}"))?);
    client.ready().await.unwrap();
    let path = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
    let codec = ProstCodec::<Export, Export>::default();
    let request = tonic::Request::new(Export::decode(request).unwrap());
    let sent = client.unary(request, path.parse().unwrap(), codec).await;
    sent.map(drop).map_err(|status| status.to_string())
}

#[simulated(or_real_time)]
async fn spans_and_queries_go_by_tls() {
    let dir = TempDir::new().unwrap();
    let ca = Authority::new(dir.path(), "ca");
    let own = ca.issue("collector", &["127.0.0.1"]);
    let (clients, query) = (section("clients", &own), section("query", &own));
    let known = format!("ca = {:?}\n", ca.cert());
    let assembly = "[assembly]\nquiet = \"300ms\"\n";
    let mut collector = Collector::create(&format!("{assembly}{clients}{query}{known}"));
    collector.launch();

    let [first, second]: [TraceNumber; 2] = [0x71, 0x72];
    let request = |trace| spans::request("shop", vec![spans::span(trace, 1, 0)]);
    let file = dir.path().join("spans.pb");
    fs::write(&file, request(first)).unwrap();
    let to = format!("https://{}", collector.http);
    eventually("spans are sent over HTTP", || async {
        let (status, _) = trace(&["import", "--to", &to, "--tls-ca"], &[&ca.cert(), &file]);
        (status == Some(0)).then_some(())
    })
    .await;
    send(&collector, &ca.cert(), &request(second))
        .await
        .unwrap();

    let from = format!("https://{}", collector.query);
    let search = ["search", "--from", &from, "--tls-ca"];
    let (status, said) = trace(&search, &[&ca.cert()]);
    assert_eq!(status, Some(3), "without a certificate: {said}");
    let Issued { cert, key } = ca.issue("anna", &["anna"]);
    eventually("both traces are found", || async {
        let (_, said) = trace(
            &search,
            &[
                &ca.cert(),
                Path::new("--tls-cert"),
                &cert,
                Path::new("--tls-key"),
                &key,
            ],
        );
        let found = [first, second].map(spans::hex);
        found.iter().all(|id| said.contains(id)).then_some(())
    })
    .await;

    // What a client in plain text gets can be read by people.
    for address in [&collector.http, &collector.query] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream
            .write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n")
            .await
            .unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 400 "), "{answer}");
        assert!(answer.contains("use https://"), "{answer}");
    }

    // Files that were replaced are used without a restart.
    let other = Authority::new(dir.path(), "other");
    other.issue("collector", &["127.0.0.1"]);
    eventually("the new certificate is used", || async {
        send(&collector, &other.cert(), &request(second)).await.ok()
    })
    .await;
}

#[simulated(or_real_time)]
fn files_that_cannot_be_used_are_refused_by_the_check() {
    let dir = TempDir::new().unwrap();
    let ca = Authority::new(dir.path(), "ca");
    let one = ca.issue("one", &["127.0.0.1"]);
    let other = ca.issue("other", &["127.0.0.1"]);
    let mixed = Issued {
        key: other.key,
        ..one
    };
    let file = dir.path().join("collector.toml");
    fs::write(&file, section("clients", &mixed)).unwrap();
    let mut command = programs::command(binary::quorate());
    let checked = command.args(["collector", "config", "check"]).arg(&file);
    let checked = checked.output().unwrap();
    let said = String::from_utf8_lossy(&checked.stderr).into_owned();
    assert_eq!(checked.status.code(), Some(2), "{said}");
    assert!(said.contains("tls.clients: the key in"), "{said}");
}

#[simulated(or_real_time)]
fn the_check_warns_of_each_expired_certificate() {
    const DAY: Duration = Duration::from_secs(86_400);
    let (dir, now) = (TempDir::new().unwrap(), SystemTime::now());
    let authority = Authority::new(dir.path(), "ca");
    let expired = authority.issue_valid("old", &["127.0.0.1"], now - 9 * DAY, now - DAY);
    let valid = authority.issue("new", &["127.0.0.1"]);
    let (ca, file) = (authority.cert(), dir.path().join("collector.toml"));
    for start in [
        "[tls.clients]",
        "[tls.query]",
        "[cluster]\npeer = '127.0.0.1:7000'\n[tls.peers]",
        "[region]\nname = 'a'\n[[region.peer]]\nname = 'b'\nendpoints = ['https://127.0.0.1:7001']",
    ] {
        for (Issued { cert, key }, warnings) in [(&expired, 1), (&valid, 0)] {
            let text = format!("{start}\nca = {ca:?}\ncert = {cert:?}\nkey = {key:?}\n");
            fs::write(&file, text).unwrap();
            let mut command = programs::command(binary::quorate());
            let checked = command.args(["collector", "config", "check"]).arg(&file);
            let checked = checked.output().unwrap();
            let said = String::from_utf8(checked.stderr).unwrap();
            assert!(checked.status.success(), "{start}: {said}");
            assert_eq!(
                said.matches("has expired").count(),
                warnings,
                "{start}: {said}"
            );
        }
    }
}

#[simulated]
async fn a_certificate_that_expires_is_a_finding() {
    const LIFETIME: Duration = Duration::from_secs(30);
    let (dir, now) = (TempDir::new().unwrap(), SystemTime::now());
    let ca = Authority::new(dir.path(), "ca");
    let own = ca.issue_valid("own", &["127.0.0.1"], now - 100 * LIFETIME, now + LIFETIME);
    let collector = Collector::with(&section("clients", &own)).await;
    let findings = || collector.json("/api/quorate/findings").unwrap().to_string();
    assert!(
        findings().contains("certificate_expiring"),
        "{}",
        findings()
    );
    tokio::time::sleep(LIFETIME).await;
    assert!(findings().contains("certificate_expired"), "{}", findings());
}

#[simulated]
async fn a_renewal_that_cannot_be_used_is_a_finding_until_it_is_corrected() {
    let (dir, now) = (TempDir::new().unwrap(), SystemTime::now());
    let (ca, day) = (Authority::new(dir.path(), "ca"), Duration::from_hours(24));
    let own = ca.issue_valid("own", &["127.0.0.1"], now - day, now + 300 * day);
    let collector = Collector::with(&section("clients", &own)).await;
    let findings = || collector.json("/api/quorate/findings").unwrap().to_string();
    let certificate = std::fs::read(&own.cert).unwrap();
    for (length, is_found) in [(100, true), (certificate.len(), false)] {
        std::fs::write(&own.cert, &certificate[..length]).unwrap();
        tokio::time::sleep(Duration::from_secs(20)).await;
        let findings = findings();
        assert_eq!(
            findings.contains("certificate_unusable"),
            is_found,
            "{findings}"
        );
    }
}
