//! The data directory of a stopped member: `save`, `--force-new-cluster`, and etcd's view of it.

use crate::members::{Client, base64, kill, log, start, url};
use bytes::Buf;
use quorate::testing::simulate;
use quorate_etcd_core::bolt;
use quorate_lockstep::Host;
use quorate_tests::uses_simulation;
use serde_json::json;
use std::fs;
use std::process::Output;

fn attempt(line: &str) -> Output {
    let mut command = crate::programs::command(env!("CARGO_BIN_EXE_quorate-etcd"));
    command.env("QUORATE_STORE_THREADS", "1");
    command.args(line.split(' ')).output().unwrap()
}

/// Runs a command that must succeed, and returns its output and its warnings.
fn run(line: &str) -> (String, String) {
    let output = attempt(line);
    assert!(output.status.success(), "{line}: {output:?}");
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (text(output.stdout), text(output.stderr))
}

/// Leaves member 1 with one key in its store, and with two more keys and a learner only in its log.
async fn lose_unsynced_writes() {
    let (mut member, client) = (start(1, 1, &[]), Client(1, ""));
    client.put("stored", "").await;
    kill(&mut member);
    let [store, synced] = ["m1/store", "synced"].map(|it| std::path::absolute(it).unwrap());
    Host::TEST.copy_files(&store, &synced, false);
    member = start(1, 1, &[]);
    client.put("logged", "").await;
    client.put("last", "value").await;
    let learner = json!({ "peerURLs": [url(2, 2380)], "isLearner": true });
    client.call("cluster/member/add", learner).await;
    kill(&mut member);
    fs::remove_dir_all(&store).unwrap();
    fs::rename(synced, store).unwrap();
}

#[uses_simulation]
#[test]
fn save_includes_the_log_or_fails() {
    simulate(1, async || {
        lose_unsynced_writes().await;
        let (output, warnings) = run("save all --data-dir m1");
        assert_eq!((&*output, &*warnings), ("saved revision 4 (keys: 3)\n", ""));
        let for_etcd_3_6 = b"storageVersion3.6.0";
        let file = fs::read("all").unwrap();
        assert!(
            file.windows(for_etcd_3_6.len())
                .any(|it| it == for_etcd_3_6)
        );

        fs::remove_dir_all("m1/log").unwrap();
        assert_eq!(attempt("save few --data-dir m1").status.code(), Some(1));
        let (output, warnings) = run("save some --data-dir m1 --allow-incomplete");
        assert_eq!(output, "saved revision 2 (keys: 1)\n");
        assert!(
            warnings.contains("may lack acknowledged writes"),
            "{warnings}"
        );
    });
}

/// Writes some revisions, and returns the first and the last one.
async fn write_revisions() -> [i64; 2] {
    let mut revisions = Vec::new();
    for _ in 0..3 {
        let put = Client(1, "")
            .call("kv/put", json!({ "key": base64("key") }))
            .await;
        revisions.push(put["header"]["revision"].as_str().unwrap().parse().unwrap());
    }
    [revisions[0], revisions[2]]
}

#[uses_simulation]
#[test]
fn each_restore_of_a_file_issues_higher_revisions_and_compacts_the_earlier_ones() {
    simulate(1, async || {
        let mut member = start(1, 1, &[]);
        Client(1, "").put("key", "saved").await;
        kill(&mut member);
        run("save file --data-dir m1");
        member = start(1, 1, &[]);
        let [_, mut seen] = write_revisions().await;
        for _ in 0..2 {
            kill(&mut member);
            fs::remove_dir_all("m1").unwrap();
            run("restore file --data-dir m1");
            member = start(1, 1, &[]);
            Client(1, "").assert_has("key", "saved").await;
            let [first, last] = write_revisions().await;
            assert!(first > seen, "{first} follows {seen}");
            let past = json!({ "key": base64("key"), "revision": seen });
            let (status, _) = Client(1, "").send("POST", "/v3/kv/range", "", past).await;
            assert_eq!(status, 400);
            seen = last;
        }
        kill(&mut member);
        member = start(1, 1, &[]);
        assert_eq!(write_revisions().await[0], seen + 1);
        kill(&mut member);
        member = start(1, 1, &["--force-new-cluster"]);
        assert!(write_revisions().await[0] > seen + 100);
        kill(&mut member);
    });
}

/// The restored keys are in no log, so the new member needs an image.
#[uses_simulation]
#[test]
fn a_member_that_joins_a_restored_cluster_gets_its_keys_and_neither_logs_an_error() {
    simulate(1, async || {
        let (mut first, client) = (start(1, 1, &[]), Client(1, ""));
        client.put("key", "saved").await;
        kill(&mut first);
        run("save file --data-dir m1");
        fs::remove_dir_all("m1").unwrap();
        run("restore file --data-dir m1");

        first = start(1, 1, &[]);
        let new = json!({ "peerURLs": [url(2, 2380)] });
        client.call("cluster/member/add", new).await;
        let mut second = start(2, 2, &["--initial-cluster-state=existing"]);
        Client(2, "").assert_has("key", "saved").await;
        for log in [log(1), log(2)] {
            assert!(log.contains(" INFO ") && !log.contains(" ERROR "), "{log}");
        }
        kill(&mut first);
        kill(&mut second);
    });
}

#[uses_simulation]
#[test]
fn a_forced_cluster_forgets_a_learner_that_only_the_log_has() {
    simulate(1, async || {
        lose_unsynced_writes().await;
        let (mut member, client) = (start(1, 1, &["--force-new-cluster"]), Client(1, ""));
        client.assert_has("last", "value").await;
        assert!(write_revisions().await[0] > 1_000_000_000);
        let list = client.call("cluster/member/list", json!({})).await;
        assert_eq!(list["members"].as_array().unwrap().len(), 1, "{list}");
        kill(&mut member);
    });
}

#[uses_simulation]
#[test]
fn etcd_cannot_create_its_files_in_a_data_directory() {
    simulate(1, async || {
        let start_etcd = |dir| fs::create_dir_all(format!("{dir}/member/snap"));
        let (mut member, client) = (start(1, 1, &[]), Client(1, ""));
        client.put("key", "value").await;
        kill(&mut member);
        assert!(start_etcd("m1").is_err());

        // Releases up to 0.5 leave the directory unprotected.
        fs::remove_file("m1/member").unwrap();
        start_etcd("m1").unwrap();
        assert!(!start(1, 1, &[]).wait().unwrap().success());
        assert!(log(1).contains("data of both"), "{}", log(1));
        assert!(run("save file --data-dir m1").0.contains("keys: 1"));
        run("restore file --data-dir restored");
        assert!(start_etcd("restored").is_err());

        fs::rename("m1/member", "of-etcd").unwrap();
        member = start(1, 1, &[]);
        client.assert_has("key", "value").await;
        kill(&mut member);
        assert!(start_etcd("m1").is_err());
    });
}

#[uses_simulation]
#[test]
fn a_file_that_earlier_releases_misread_does_not_leave_their_data_behind() {
    simulate(1, async || {
        let mut member = start(1, 1, &["--data-dir=default.etcd"]);
        Client(1, "").put("key", "value").await;
        kill(&mut member);
        let urls = format!(
            "listen-client-urls: {}\nlisten-peer-urls: {}\n",
            url(1, 2379),
            url(1, 2380)
        );
        let start_with = |bytes: Vec<u8>| {
            fs::write("etcd.yml", bytes).unwrap();
            start(1, 1, &["--config-file=etcd.yml"])
        };
        for first in ["\u{feff}data-dir: new", "Data-Dir: new", "NAME: new"] {
            let mut refused = start_with(format!("{first}\n{urls}").into());
            assert!(!refused.wait().unwrap().success());
            assert!(log(1).contains("may have used default.etcd"), "{}", log(1));
        }
        fs::rename("default.etcd", "new").unwrap();
        let text = format!("\u{feff}data-dir: new\n{urls}");
        member = start_with(text.encode_utf16().flat_map(u16::to_le_bytes).collect());
        Client(1, "").assert_has("key", "value").await;
        kill(&mut member);
    });
}

/// The file has the empty record that `etcdutl snapshot restore --bump-revision` writes, and that later snapshots of etcd keep.
#[uses_simulation]
#[test]
fn a_raised_revision_is_saved_and_restored_as_an_empty_record() {
    simulate(1, async || {
        let mut member = start(1, 1, &[]);
        Client(1, "").put("key", "value").await;
        kill(&mut member);
        run("save first --data-dir m1");
        run("restore first --data-dir raised --bump-revision 1000");
        run("save second --data-dir raised");
        let mut file = bolt::Reader::open(fs::File::open("second").unwrap()).unwrap();
        let mut records = Vec::new();
        let mut add = |mut position: &[u8], value: &[u8]| {
            records.push((position.get_i64(), value.is_empty()));
            Ok(())
        };
        file.each("key", &mut add).unwrap();
        assert_eq!(records, [(2, false), (1002, true)]);
        let (output, notes) = run("restore second --data-dir again");
        assert!(notes.contains("raises the revision"), "{notes}");
        assert_eq!(output, "restored revision 1002 (keys: 1, leases: 0)\n");
    });
}

#[uses_simulation]
#[test]
fn a_learner_that_is_forced_names_the_command_that_rescues_its_data() {
    simulate(1, async || {
        let (mut first, client) = (start(1, 1, &[]), Client(1, ""));
        client.put("key", "value").await;
        let learner = json!({ "peerURLs": [url(2, 2380)], "isLearner": true });
        client.call("cluster/member/add", learner).await;
        let mut second = start(2, 2, &["--initial-cluster-state=existing"]);
        Client(2, "").call("maintenance/status", json!({})).await;
        kill(&mut first);
        kill(&mut second);
        second = start(2, 2, &["--force-new-cluster"]);
        assert!(!second.wait().unwrap().success());
        assert!(log(2).contains("use `quorate-etcd save`"), "{}", log(2));
        assert!(run("save file --data-dir m2").0.contains("keys: 1"));
    });
}

#[uses_simulation]
#[test]
fn unusual_values_that_etcd_accepts_do_not_prevent_the_start() {
    simulate(1, async || {
        for (retention, warns) in [("1h", true), ("0s", false), ("5000000000", false)] {
            let flags = [
                "--log-level=INFO",
                "--watch-progress-notify-interval=-1ns",
                "--auto-compaction-mode=revision",
                "--auto-compaction-retention",
                retention,
            ];
            let mut member = start(1, 1, &flags);
            Client(1, "").put("key", "value").await;
            assert_eq!(log(1).contains("nothing is compacted"), warns);
            kill(&mut member);
        }
    });
}

#[uses_simulation]
#[test]
fn the_first_put_after_the_deletion_of_the_directory_is_not_acknowledged() {
    simulate(1, async || {
        let (mut member, client) = (start(1, 1, &[]), Client(1, ""));
        client.put("key", "kept").await;
        fs::remove_dir_all("m1").unwrap();
        let put = json!({ "key": base64("other") });
        let (status, _) = client.send("POST", "/v3/kv/put", "", put).await;
        assert_ne!(status, 200);
        client.assert_has("key", "kept").await;
        kill(&mut member);
    });
}
