//! A real S3 server on loopback: SeaweedFS, which must be on the `PATH` as `weed`.

use crate::process::{Process, free_addresses};
use crate::programs;
use quorate_skip::skip;
use serde_json::json;
use std::fs;
use tempfile::TempDir;

/// The only bucket.
pub const BUCKET: &str = "traces";

const ACCESS_KEY: &str = "quorate";
const SECRET_KEY: &str = "only-for-this-test";

/// The flags for the server's ports. It would otherwise use fixed ones.
const PORTS: [&str; 8] = [
    "s3.port",
    "filer.port",
    "master.port",
    "volume.port",
    "s3.port.grpc",
    "filer.port.grpc",
    "master.port.grpc",
    "volume.port.grpc",
];

/// A server with an empty [`BUCKET`]. It is killed when it is dropped.
pub struct S3 {
    _process: Process,
    ports: Vec<String>,
    _dir: TempDir,
}

impl S3 {
    /// Starts a server, which may also take writes without a signature. `None` if SeaweedFS is not installed.
    pub async fn start(takes_unsigned: bool) -> Option<Self> {
        if programs::command("weed").arg("version").output().is_err() {
            skip("S3", "`weed` of SeaweedFS is not on the PATH");
            return None;
        }
        let dir = TempDir::new().expect("a temporary directory");
        let mut identities = vec![json!({
            "name": "test",
            "credentials": [{"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}],
            "actions": ["Read", "Write", "List"],
        })];
        if takes_unsigned {
            identities.push(json!({"name": "anonymous", "actions": ["Write"]}));
        }
        let identity = json!({"identities": identities});
        fs::write(dir.path().join("s3.json"), identity.to_string()).expect("a file is written");
        let addresses = free_addresses::<4>().into_iter().flatten();
        let ports: Vec<String> = addresses.map(|it| it.replace("127.0.0.1:", "")).collect();
        let mut command = programs::command("weed");
        command.current_dir(dir.path()).arg("server");
        command.args([
            "-dir=.",
            "-ip=127.0.0.1",
            "-master.peers=none",
            "-master.telemetry=false",
        ]);
        command.args([
            "-master.volumeSizeLimitMB=64",
            "-volume.max=32",
            "-volume.minFreeSpace=0",
        ]);
        command.args(["-s3", "-s3.config=s3.json", "-s3.port.iceberg=0"]);
        command.args(["-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock"]);
        command.args(
            PORTS
                .iter()
                .zip(&ports)
                .map(|(flag, port)| format!("-{flag}={port}")),
        );
        let process = Process::start(&mut command, &dir.path().join("log"));
        let bucket = format!("http://127.0.0.1:{}/buckets/{BUCKET}/", ports[1]);
        process
            .until("the bucket is created", || {
                crate::http::agent().post(&bucket).send_empty().is_ok()
            })
            .await;
        let s3 = format!("127.0.0.1:{}", ports[0]);
        process
            .until("S3 listens", || std::net::TcpStream::connect(&s3).is_ok())
            .await;
        Some(S3 {
            _process: process,
            ports,
            _dir: dir,
        })
    }

    /// The environment of a client, which makes it use this server and no other source of credentials.
    pub fn variables(&self) -> [(&'static str, String); 6] {
        [
            (
                "AWS_ENDPOINT_URL",
                format!("http://127.0.0.1:{}", self.ports[0]),
            ),
            ("AWS_ALLOW_HTTP", "true".to_owned()),
            ("AWS_REGION", "us-east-1".to_owned()),
            ("AWS_ACCESS_KEY_ID", ACCESS_KEY.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", SECRET_KEY.to_owned()),
            ("AWS_EC2_METADATA_DISABLED", "true".to_owned()),
        ]
    }
}

impl Drop for S3 {
    fn drop(&mut self) {
        // No flag moves these sockets, and a killed server leaves them behind.
        for (flag, port) in PORTS.iter().zip(&self.ports) {
            if let Some(part) = flag.strip_suffix(".port.grpc") {
                let _ = fs::remove_file(format!("/tmp/seaweedfs-{part}-grpc-{port}.sock"));
            }
        }
    }
}
