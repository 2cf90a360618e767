//! Disks with less, or something else, on them than was written.

use quorate::protocol::storage::without_zeros_ahead;
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::load::{Load, all_there};
use quorate_tests::process::flush_disks;
use quorate_tests::simulated;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The newest file of the record log in a data directory.
fn newest_segment(data: &Path) -> PathBuf {
    let entries = fs::read_dir(data.join("segments")).unwrap();
    let files = entries.map(|entry| entry.unwrap().path());
    let segments = files.filter(|path| path.extension().is_some_and(|name| name == "raftlog"));
    segments.max().unwrap()
}

/// The write that this test tears was acknowledged, and a leader that remembers that would stop the member. So all members
/// are killed, once they all have everything.
#[simulated(or_real_time)]
async fn a_torn_tail_is_cut_off_and_fetched_again() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    let load = Load::start(&client, "load", 4);
    load.more(40).await;
    let mut acknowledged = load.stop().await;
    let applied = cluster.applied().await;
    for id in cluster.ids() {
        cluster.caught_up(id, applied).await;
    }
    for id in cluster.ids() {
        cluster.kill_process(id);
    }
    flush_disks();
    // Of one member the end of the last write is missing; of another there is a piece of one more.
    let segment = |id| newest_segment(&cluster.data(id));
    let open = |path| fs::File::options().write(true).open(path).unwrap();
    let rounds = |id| without_zeros_ahead(&fs::read(segment(id)).unwrap()).to_vec();
    let length = rounds(1).len() as u64;
    open(segment(1)).set_len(length - 5).unwrap();
    // After a real torn write, this file would not name that write as durable.
    fs::remove_file(cluster.data(1).join("log-end")).unwrap();
    // Its header names several sectors. A write within one sector cannot be torn, so the log would take it for damage.
    let piece = [&(2048_u64 << 8).to_be_bytes()[..], &[1; 42]].concat();
    let end = rounds(2).len() as u64;
    open(segment(2)).write_all_at(&piece, end).unwrap();

    for id in cluster.ids() {
        cluster.start_member(id);
    }
    let load = Load::start(&client, "more", 4);
    load.more(40).await;
    acknowledged.append(&mut load.stop().await);
    let applied = cluster.applied().await;
    for id in cluster.ids() {
        cluster.caught_up(id, applied).await;
    }
    for id in [1, 2] {
        let log = cluster.log(id);
        assert!(log.contains("discarding an incomplete write"), "{log}");
    }
    // The third member has only zeros after its last write.
    let log = cluster.log(3);
    assert!(
        !log.contains("incomplete write") && !log.contains("Truncating"),
        "{log}"
    );
    // The member that had lost something is one of a majority now.
    cluster.kill(3);
    all_there(&client, &acknowledged).await;
    cluster.finish().await;
}

#[simulated]
async fn a_flipped_bit_is_repaired_under_load_and_its_file_is_named() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    let leader = cluster.leader().await;
    let follower = cluster.others(leader.id)[0];
    let needle = "a value that can be found on the disk";
    client.put("needle", needle).await.unwrap();
    let load = Load::start(&client, "load", 4);
    load.more(40).await;
    cluster.kill_process(follower);
    crate::damage::flip(&cluster.data(follower), needle);
    let segment = newest_segment(&cluster.data(follower));

    cluster.start_member(follower);
    let repaired = "has repaired the damaged records of group 1";
    cluster.says(follower, repaired).await;
    let log = cluster.log(follower);
    assert!(log.contains(segment.to_str().unwrap()), "{log}");
    // The repaired member is one of a majority now.
    cluster.kill(leader.id);
    load.more(40).await;
    let acknowledged = load.stop().await;
    all_there(&client, &acknowledged).await;
    assert_eq!(client.get("needle").await.unwrap().unwrap().value, needle);
    cluster.finish().await;
}

#[simulated(or_real_time)]
async fn a_second_process_on_a_data_directory_is_refused() {
    let cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    client.put("key", "value").await.unwrap();

    // Addresses of its own, so that nothing but the directory is in its way.
    let other = Cluster::create(Setup::default());
    let path = |cluster: &Cluster| cluster.data(1).display().to_string();
    other.write_config(1, |config| config.replace(&path(&other), &path(&cluster)));
    let mut other = other;
    other.start_member(1);
    assert_eq!(other.ended(1).await.code, Some(4));
    let log = other.log(1);
    let expected = format!(
        "the data directory {} is in use by process ",
        path(&cluster)
    );
    assert!(log.contains(&expected), "{log}");

    client.put("key", "another").await.unwrap();
    cluster.finish().await;
}
