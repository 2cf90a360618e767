//! The key-value store in a file, and from there in another cluster.

use quorate_kv::client::key_after;
use quorate_kv::{Client, Item};
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::simulated;
use quorate_tests::wait::eventually;
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};

const MIB: usize = 1 << 20;

fn snapshot(cluster: &Cluster, words: &[&str], file: &Path) -> Command {
    let mut command = Cluster::quorate();
    command
        .args(["kv", "snapshot"])
        .args(words)
        .arg(file)
        .arg("--json")
        .env("QUORATE_ENDPOINTS", cluster.endpoints().join(","));
    command
}

/// The exit status and standard error of a command.
fn refused(mut command: Command) -> (i32, String) {
    let Output { status, stderr, .. } = command.output().unwrap();
    (status.code().unwrap(), String::from_utf8(stderr).unwrap())
}

/// What a command prints that succeeds.
fn done(mut command: Command) -> Value {
    let output = command.stderr(Stdio::inherit()).output().unwrap();
    assert_eq!(output.status.code(), Some(0));
    serde_json::from_slice(&output.stdout).unwrap()
}

/// All keys and values.
async fn contents(client: &Client) -> Vec<[Vec<u8>; 2]> {
    let (mut all, mut start) = (Vec::new(), Vec::new().into());
    loop {
        let page = client.range(start, "", 0).await.unwrap();
        let both = |item: &Item| [item.key.to_vec(), item.value.to_vec()];
        all.extend(page.items.iter().map(both));
        match page.items.last() {
            Some(last) if page.more => start = key_after(&last.key),
            _ => return all,
        }
    }
}

#[simulated]
async fn what_was_saved_is_restored_in_another_cluster() {
    let cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    // More than a message holds, in few and in many keys.
    for key in 0..6_u8 {
        let value = vec![key; MIB];
        client.put(vec![0xff, key], value).await.unwrap();
    }
    let mut last = 0;
    for key in 0..300 {
        let key = format!("small/{key}");
        last = client.put(key, "1").await.unwrap().revision;
    }
    let saved = contents(&client).await;
    let file = cluster.dir().join("backup");
    fs::write(&file, "an earlier one").unwrap();
    let summary = done(snapshot(&cluster, &["save"], &file));
    assert_eq!(summary["keys"], 306);
    assert!(summary["revision"].as_u64().unwrap() >= last, "{summary}");
    client.delete("small/0").await.unwrap();
    client.put("later", "1").await.unwrap();
    assert_eq!(done(snapshot(&cluster, &["status"], &file)), summary);

    let other = Cluster::start(Setup::default());
    let restored = other.retrying_client();
    let mut damaged = fs::read(&file).unwrap();
    let damaged_file = cluster.dir().join("damaged");
    for (change, why) in [("bit", "damaged"), ("end", "cut off after 305 of 306 keys")] {
        match change {
            "bit" => damaged[MIB] ^= 1,
            _ => damaged.truncate(damaged.len() - 5),
        }
        fs::write(&damaged_file, &damaged).unwrap();
        for words in ["status", "restore"] {
            let (code, errors) = refused(snapshot(&other, &[words], &damaged_file));
            assert!(code == 4 && errors.contains(why), "{words}: {errors}");
        }
    }
    assert!(contents(&restored).await.is_empty());

    // Killed in the middle, or after it.
    let mut interrupted = snapshot(&other, &["restore"], &file).spawn().unwrap();
    restored_some(&restored).await;
    interrupted.kill().unwrap();
    interrupted.wait().unwrap();
    done(snapshot(&other, &["restore"], &file));
    assert_eq!(contents(&restored).await, saved);
    let again = done(snapshot(&other, &["restore"], &file));
    assert_eq!(
        (&again["written"], &again["deleted"]),
        (&0.into(), &0.into())
    );

    // The first cluster has gone on, and is not set back by mistake.
    let (code, errors) = refused(snapshot(&cluster, &["restore"], &file));
    assert!(code == 1 && errors.contains("--replace"), "{errors}");
    assert!(errors.contains("the key later"), "{errors}");
    let replaced = done(snapshot(&cluster, &["restore", "--replace"], &file));
    let changes = (&replaced["written"], &replaced["deleted"]);
    assert_eq!(changes, (&1.into(), &1.into()));
    assert_eq!(contents(&client).await, saved);
    cluster.finish().await;
    other.finish().await;
}

#[simulated(or_real_time)]
async fn what_one_member_has_survives_the_disks_of_the_others() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    let mut last = 0;
    for key in 0..50 {
        last = client.put(format!("{key}"), "1").await.unwrap().revision;
    }
    let saved = contents(&client).await;
    cluster.caught_up(3, last).await;
    let file = cluster.dir().join("rest");
    let config = cluster.config(3);
    let words = ["save", "--config", config.to_str().unwrap()];
    let (code, errors) = refused(snapshot(&cluster, &words, &file));
    assert!(code != 0 && errors.contains("in use"), "{errors}");
    // A member may apply an entry before its own sync, so a power failure could take the last key from member 3.
    for id in cluster.ids() {
        cluster.kill_process(id);
    }
    for id in [1, 2] {
        fs::remove_dir_all(cluster.data(id)).unwrap();
    }
    let summary = done(snapshot(&cluster, &words, &file));
    assert_eq!(summary["keys"], 50);

    let other = Cluster::start(Setup::default());
    done(snapshot(&other, &["restore"], &file));
    assert_eq!(contents(&other.retrying_client()).await, saved);
    other.finish().await;
}

async fn restored_some(client: &Client) {
    eventually("a key is restored", || async {
        let first = client.range("", "", 1).await.unwrap();
        (!first.items.is_empty()).then_some(())
    })
    .await;
}

#[simulated]
async fn a_snapshot_that_cannot_be_saved_leaves_the_last_one() {
    let mut cluster = Cluster::start(Setup::default());
    cluster.retrying_client().put("a", "1").await.unwrap();
    let file = cluster.dir().join("backup");
    done(snapshot(&cluster, &["save"], &file));
    let before = fs::read(&file).unwrap();
    cluster.kill(1);
    cluster.kill(2);
    let (code, errors) = refused(snapshot(&cluster, &["save", "--timeout", "1"], &file));
    let lack = "no leader: 1 of 3 members answers";
    assert!(code == 3 && errors.contains(lack), "{errors}");
    assert_eq!(fs::read(&file).unwrap(), before);
    let files = fs::read_dir(cluster.dir()).unwrap();
    let mut names = files.map(|file| file.unwrap().file_name());
    assert!(!names.any(|name| name.to_string_lossy().ends_with(".part")));
    cluster.finish().await;
}
