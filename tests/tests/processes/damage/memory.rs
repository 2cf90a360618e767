//! The memory of a restore, which runs where the member does and so has its limit.

use crate::backups::run;
use quorate_tests::binary;
use quorate_tests::cluster::Cluster;
use quorate_tests::programs;

const LIMIT_MIB: u64 = 256;

/// Runs its arguments as a command, and prints that command's peak memory in KiB.
const MEASURE: &str = "import resource, subprocess, sys
subprocess.run(sys.argv[1:], check=True, stdout=sys.stderr)
print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)";

/// This test runs in real time, because the allocator returns memory on timers of its own.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs python3, and writes 200 MB"]
async fn a_restore_from_four_members_stays_within_the_memory_limit() {
    let mut cluster = Cluster::start(super::setup("raft"));
    cluster.leader().await;
    for _ in 0..2 {
        let id = cluster.join_member(&cluster.ids());
        let (code, _, errors) = run(
            &cluster,
            &cluster,
            &format!("member add {id} --timeout 120"),
        );
        assert_eq!(code, 0, "{errors}");
    }
    // Members with this limit refuse further writes at about this size.
    let client = cluster.retrying_client();
    for key in 0..36 {
        let value = vec![key; 1_000_000];
        client.put(key.to_string(), value).await.unwrap();
    }
    cluster.kill(5);
    std::fs::remove_dir_all(cluster.data(5)).unwrap();

    let mut restore = programs::command("python3");
    restore.args(["-c", MEASURE]).arg(binary::quorate());
    restore
        .args(["member", "restore", "--config"])
        .arg(cluster.config(5));
    let output = restore.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let peak_kib: u64 = String::from_utf8_lossy(&output.stdout)
        .trim()
        .parse()
        .unwrap();
    println!("the restore has needed {} MiB", peak_kib >> 10);
    assert!(peak_kib >> 10 <= LIMIT_MIB);
    cluster.start_member(5);
    cluster.caught_up(5, cluster.applied().await).await;
    cluster.finish().await;
}
