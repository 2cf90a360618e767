//! The real program as a service: systemd, the limit on open files, a full disk, and the questions of start scripts.

use crate::grpc::call;
use prost::Message;
use quorate_etcd_core::pb;
use std::fs;
use std::os::unix::net::UnixDatagram;
use std::process::{Child, Stdio};
use std::time::Duration;
use tonic::{Code, Status};

struct Member(Child);

impl Drop for Member {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

async fn ask(url: &str, method: &str) -> Result<pb::AuthStatusResponse, Status> {
    let response = call(url, &format!("/etcdserverpb.Auth/{method}"), Vec::new()).await?;
    Ok(Message::decode(&response[..]).unwrap())
}

#[tokio::test]
async fn a_member_tells_systemd_raises_its_limit_and_says_that_it_has_no_users() {
    if !quorate_skip::has_file("/proc/self/limits", "a member as a service") {
        return;
    }
    // The path of a socket is limited to about 100 bytes, which `TMPDIR` may exceed.
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    let manager = UnixDatagram::bind(dir.path().join("notify")).unwrap();
    manager
        .set_read_timeout(Some(Duration::from_secs(120)))
        .unwrap();
    let url = || format!("http://{}", quorate_process::ports::reserve().unwrap());
    let (client, peer) = (url(), url());
    let [shell, limits @ ..] = crate::programs::with_open_files("100", "250");
    let mut command = crate::programs::command(shell);
    command.args(limits).arg(env!("CARGO_BIN_EXE_quorate-etcd"));
    let socket = format!("unix://{}", dir.path().join("clients").display());
    let clients = format!("{client},{socket}");
    command.args([
        "--listen-client-urls",
        &clients,
        "--listen-peer-urls",
        &peer,
    ]);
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
    let limits = fs::read_to_string(format!("/proc/{}/limits", member.0.id())).unwrap();
    let files = limits
        .lines()
        .find_map(|it| it.strip_prefix("Max open files"));
    assert_eq!(files.unwrap().split_whitespace().next(), Some("250"));

    for url in [&client, &socket] {
        let status = ask(url, "AuthStatus").await.unwrap();
        assert!(!status.enabled && status.header.is_some());
    }
    let refusal = ask(&client, "Authenticate").await.unwrap_err();
    assert_eq!(refusal.code(), Code::FailedPrecondition);
    assert_eq!(
        refusal.message(),
        "etcdserver: authentication is not enabled"
    );
}

/// This is not simulated, so that the store has its usual number of threads.
#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "fills a file system of 300 MiB"]
async fn matrix_a_defragmentation_survives_a_full_disk_and_fails_no_request() {
    let dir = tempfile::tempdir().unwrap();
    let on_own_disk = |program: &str| {
        let mount = r#"mount -t tmpfs -o size=300m none "$0" && cd "$0" && exec "$@""#;
        let mut command = crate::programs::command("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-c", mount]);
        command.arg(dir.path()).arg(program).stderr(Stdio::null());
        command
    };
    if !on_own_disk("true").status().is_ok_and(|it| it.success()) {
        return quorate_skip::skip(
            "a defragmentation on a full disk",
            "no tmpfs can be mounted",
        );
    }
    let url = || format!("http://{}", quorate_process::ports::reserve().unwrap());
    let (client, peer) = (url(), url());
    let mut command = on_own_disk(env!("CARGO_BIN_EXE_quorate-etcd"));
    command.args(["--listen-client-urls", &client, "--listen-peer-urls", &peer]);
    let member = Member(command.spawn().unwrap());
    let put = async |key: String, bytes: usize| {
        let put = pb::PutRequest {
            key: key.into(),
            value: vec![0; bytes].into(),
            ..Default::default()
        };
        call(&client, "/etcdserverpb.KV/Put", put.encode_to_vec()).await
    };
    let until_a_put_succeeds = async || {
        let succeeded = async {
            while put("small".to_owned(), 1).await.is_err() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        let limited = tokio::time::timeout(Duration::from_secs(120), succeeded);
        limited.await.expect("the member takes puts");
    };
    until_a_put_succeeds().await;
    // Half of the values in each file are overwritten, so the others have to be copied.
    let mut latest = Vec::new();
    for key in (0..20).flat_map(|it| [format!("kept{it}"), "overwritten".to_owned()]) {
        latest = put(key, 1_000_000).await.unwrap();
    }
    let header = pb::PutResponse::decode(&latest[..]).unwrap().header;
    let (revision, physical) = (header.unwrap().revision, true);
    let compaction = pb::CompactionRequest { revision, physical }.encode_to_vec();
    let compacted = call(&client, "/etcdserverpb.KV/Compact", compaction);
    compacted.await.unwrap();
    let defragment = || call(&client, "/etcdserverpb.Maintenance/Defragment", Vec::new());

    // A flush that meets the full disk would stop the member. The compaction has begun the last one.
    let flushed = async {
        loop {
            let status = call(&client, "/etcdserverpb.Maintenance/Status", Vec::new()).await;
            let status = pb::StatusResponse::decode(&status.unwrap()[..]).unwrap();
            if status.db_size >= 40_000_000 {
                break;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let limited = tokio::time::timeout(Duration::from_secs(120), flushed);
    limited.await.expect("all values are flushed");
    let filler = format!("/proc/{}/cwd/filler", member.0.id());
    let file = fs::File::create(&filler).unwrap();
    let disk = rustix::fs::fstatvfs(&file).unwrap();
    let bytes = disk.f_bavail * disk.f_frsize - (9 << 20);
    rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, bytes).unwrap();
    let refusal = defragment().await.unwrap_err();
    assert!(refusal.message().contains("No space"), "{refusal}");
    file.set_len(0).unwrap();
    until_a_put_succeeds().await;

    let puts = async {
        loop {
            put("small".to_owned(), 1).await.unwrap();
        }
    };
    tokio::select! {
        defragmented = defragment() => drop(defragmented.unwrap()),
        () = puts => {}
    }
    let range = pb::RangeRequest {
        key: "kept0".into(),
        ..Default::default()
    };
    let found = call(&client, "/etcdserverpb.KV/Range", range.encode_to_vec()).await;
    let found = pb::RangeResponse::decode(&found.unwrap()[..]).unwrap();
    assert!(found.kvs[0].value == vec![0; 1_000_000]);
}
