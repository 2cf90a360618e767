//! The ports of a collector: on both addresses of this host, with health and metrics.

// What helpers of tests unwrap fails the test, as it should.
#![allow(clippy::unwrap_used)]

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use quorate_collector::{Collector, Settings};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

async fn start() -> (Collector, TempDir, bool) {
    let dir = TempDir::new().unwrap();
    let has_ipv6 = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).await.is_ok();
    let [grpc, http, query] = [(); 3].map(|()| quorate_process::ports::reserve().unwrap().port());
    let mut config = Settings::default();
    config.data.dir = dir.path().join("data");
    config.listen.grpc.set_port(grpc);
    config.listen.http.set_port(http);
    config.listen.query.set_port(query);
    (Collector::start_with(config).await.unwrap(), dir, has_ipv6)
}

/// The answer to a GET request, with its head.
async fn get(address: SocketAddr, path: &str, headers: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

#[tokio::test(flavor = "multi_thread")]
async fn every_port_is_there_on_both_addresses_of_this_host() {
    let (collector, _dir, has_ipv6) = start().await;
    if !has_ipv6 {
        quorate_skip::skip("the ports on ::1", "this host has no IPv6 loopback address");
    }
    let addresses = collector.addresses();
    for address in [addresses.grpc, addresses.http, addresses.query] {
        assert_eq!(address.ip(), Ipv4Addr::LOCALHOST);
        let mut both = vec![address];
        if has_ipv6 {
            both.push((Ipv6Addr::LOCALHOST, address.port()).into());
        }
        for address in both {
            let answer = get(address, "/readyz", "").await;
            assert!(answer.starts_with("HTTP/1.1 200"), "{address}: {answer}");
            assert!(answer.ends_with("ready\n"), "{address}: {answer}");
        }
    }
    assert_eq!(collector.stop().await, Ok(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_are_in_the_format_that_is_asked_for() {
    let (collector, _dir, _) = start().await;
    let query = collector.addresses().query;
    // As Prometheus asks.
    let accept = "Accept: application/openmetrics-text;version=1.0.0;q=0.6,text/plain;q=0.4\r\n";
    let answer = get(query, "/metrics", accept).await;
    let content_type = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    assert!(answer.contains(content_type), "{answer}");
    assert!(
        answer.contains("# TYPE quorate_requests counter"),
        "{answer}"
    );
    assert!(answer.ends_with("\n# EOF\n"), "{answer}");

    let answer = get(query, "/metrics", "").await;
    assert!(
        answer.contains("content-type: text/plain; version=0.0.4"),
        "{answer}"
    );
    assert!(!answer.contains("# EOF"), "{answer}");
    assert_eq!(collector.stop().await, Ok(0));
}
