//! The real program as a service: systemd, the limit on open files, and the questions of start scripts.

use quorate_etcd_core::pb;
use std::os::unix::net::UnixDatagram;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tonic::client::Grpc;
use tonic::transport::Endpoint;
use tonic::{Code, Request, Status};

struct Member(Child);

impl Drop for Member {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

async fn ask(url: &str, method: &str) -> Result<pb::AuthStatusResponse, Status> {
    let endpoint = Endpoint::new(url.to_owned()).unwrap();
    let mut grpc = Grpc::new(endpoint.connect().await.unwrap());
    grpc.ready().await.unwrap();
    let path = format!("/etcdserverpb.Auth/{method}").parse().unwrap();
    let codec = quorate::transport::SmallCodec::default();
    let response = grpc.unary(Request::new(pb::Empty {}), path, codec).await;
    response.map(tonic::Response::into_inner)
}

#[tokio::test]
async fn a_member_tells_systemd_raises_its_limit_and_says_that_it_has_no_users() {
    // The path of a socket is limited to about 100 bytes, which `TMPDIR` may exceed.
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    let manager = UnixDatagram::bind(dir.path().join("notify")).unwrap();
    manager
        .set_read_timeout(Some(Duration::from_secs(120)))
        .unwrap();
    let url = || format!("http://{}", quorate_process::ports::reserve().unwrap());
    let (client, peer) = (url(), url());
    let mut command = Command::new("prlimit");
    command.args(["--nofile=200:900", env!("CARGO_BIN_EXE_quorate-etcd")]);
    command.args(["--listen-client-urls", &client, "--listen-peer-urls", &peer]);
    command.env("NOTIFY_SOCKET", dir.path().join("notify"));
    let member = Member(
        command
            .current_dir(&dir)
            .stderr(Stdio::null())
            .spawn()
            .unwrap(),
    );

    let mut message = [0; 64];
    let length = manager.recv(&mut message).unwrap();
    assert_eq!(&message[..length], b"READY=1");
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", member.0.id())).unwrap();
    let files = limits
        .lines()
        .find_map(|it| it.strip_prefix("Max open files"));
    assert_eq!(files.unwrap().split_whitespace().next(), Some("900"));

    let status = ask(&client, "AuthStatus").await.unwrap();
    assert!(!status.enabled && status.header.is_some());
    let refusal = ask(&client, "Authenticate").await.unwrap_err();
    assert_eq!(refusal.code(), Code::FailedPrecondition);
    assert_eq!(
        refusal.message(),
        "etcdserver: authentication is not enabled"
    );
}
