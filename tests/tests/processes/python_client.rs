//! The Python client in `examples/python`, generated from the store's `.proto` files, against a real cluster.
//!
//! The test needs Python's gRPC library from PyPI, so it runs in real time, and only when asked for:
//!
//! ```text
//! cargo test -p quorate-cli --test processes python_client -- --ignored
//! ```

use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::programs;
use tempfile::TempDir;

const EXPECTED_OUTPUT: &str = "\
get: blue
swap blue for green: True
swap blue for red: False
watch: python/colour = green
";

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(path)
}

/// Runs a command that must succeed, and returns its standard output.
pub(crate) fn run(command: &mut Command) -> String {
    let output = command.output().expect("the command can be run");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?} failed:\n{errors}");
    String::from_utf8(output.stdout).unwrap()
}

/// A virtual environment with the example's requirements and the generated modules.
pub(crate) struct Example {
    folder: TempDir,
}

impl Example {
    pub(crate) fn install() -> Self {
        let example = Example {
            folder: TempDir::new().unwrap(),
        };
        let folder = example.folder.path();
        run(programs::command("python3")
            .args(["-m", "venv"])
            .arg(folder));
        run(example
            .python()
            .args(["-m", "pip", "install", "--quiet", "--requirement"])
            .arg(in_repository("examples/python/requirements.txt")));
        run(example
            .python()
            .args(["-m", "grpc_tools.protoc", "--proto_path"])
            .arg(in_repository("crates/services/kv/proto"))
            .args(["--python_out=.", "--grpc_python_out=."])
            .args(["kv.proto", "claims.proto"]));
        // Python searches the script's directory first. A copy cannot import stale modules from the checkout.
        let script = in_repository("examples/python/client.py");
        std::fs::copy(script, folder.join("client.py")).unwrap();
        example
    }

    pub(crate) fn python(&self) -> Command {
        let mut command = programs::command(self.folder.path().join("bin/python"));
        command.current_dir(self.folder.path());
        command
    }

    /// Runs the client with the addresses of `members`, in that order.
    fn run(&self, cluster: &Cluster, members: &[u32]) -> String {
        let endpoints = members.iter().map(|id| cluster.client_address(*id));
        run(self.python().arg("client.py").args(endpoints))
    }
}

#[tokio::test]
#[ignore = "needs PyPI"]
async fn follows_redirects_and_skips_a_dead_member() {
    let example = Example::install();
    let mut cluster = Cluster::start(Setup::default());
    let leader = cluster.leader().await.id;
    let followers = cluster.others(leader);

    // Given only a follower, the client can reach the leader only through the redirect.
    assert_eq!(example.run(&cluster, &followers[..1]), EXPECTED_OUTPUT);
    let stored = cluster
        .retrying_client()
        .get("python/colour")
        .await
        .unwrap();
    assert_eq!(&stored.unwrap().value[..], b"green");

    // The followers redirect to the dead leader until they have elected a new one.
    cluster.kill(leader);
    let members = [followers[0], leader, followers[1]];
    assert_eq!(example.run(&cluster, &members), EXPECTED_OUTPUT);
    cluster.finish().await;
}
