//! Other users of the machine and web pages get no access to a node.

use crate::{open, reserve_peers};
use quorate::node::{KeyPair, Tls, serve_clients_with};
use quorate::{NodeId, task};
use quorate_certificates::{Authority, Issued};
use quorate_test_macros::simulated;
use std::fs::{self, Permissions};
use std::future::{pending, poll_fn};
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;
use tokio::net::TcpListener;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::Request;
use tonic::service::Routes;
use tonic::transport::Endpoint;

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_start_closes_the_readable_files_of_an_earlier_release() {
    let (dir, peers) = (tempfile::tempdir().unwrap(), reserve_peers(1));
    let node = open(NodeId(1), &peers, dir.path()).await.unwrap();
    node.shutdown().await.unwrap();
    let data = dir.path().join(NodeId(1).to_string());
    let files = [
        ("key-spaces", 0o644, 0o600),
        ("contradicted-4-a.txt", 0o644, 0o600),
        ("contradicted-4-b.txt", 0o640, 0o640),
        ("restore-notes.txt", 0o644, 0o644),
    ];
    for (name, before, _) in files {
        fs::write(data.join(name), "text").unwrap();
        fs::set_permissions(data.join(name), Permissions::from_mode(before)).unwrap();
    }
    let node = open(NodeId(1), &peers, dir.path()).await.unwrap();
    for (name, _, after) in files {
        let mode = fs::metadata(data.join(name)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, after, "{name}");
    }
    node.shutdown().await.unwrap();
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_port_for_grpc_with_tls_refuses_the_posts_of_pages() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ca");
    let Issued { cert, key } = ca.issue("server", &["127.0.0.1"]);
    let tls = Some(Tls::of_server(KeyPair { cert, key }, None).unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let serving = serve_clients_with(Routes::default(), listener, tls, false, None, pending());
    task::spawn_in_test(serving);

    let client = Tls::of_client(ca.cert(), None).unwrap();
    let endpoint = Endpoint::from_shared(url).unwrap();
    let mut channel = client.connect_lazy(endpoint, None, Duration::from_secs(20));
    for (name, value, expected) in [
        ("content-type", "application/grpc", 200),
        ("origin", "https://page.example", 403),
    ] {
        let request = Request::post("/test.Service/Method").header(name, value);
        let request = request.body(Body::default()).unwrap();
        poll_fn(|cx| channel.poll_ready(cx)).await.unwrap();
        let response = channel.call(request).await.unwrap();
        assert_eq!(response.status().as_u16(), expected, "{name}");
    }
}
