//! Members of the real program find and repair damage in their logs and stores.

use crate::members::{Client, base64, eventually, kill, log, start};
use quorate::stored::Store;
use quorate::testing::simulate;
use quorate_etcd::disk::Disk;
use quorate_tests::uses_simulation;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::fs;
use std::path::Path;
use std::time::Duration;
use tokio::time::sleep;

const VALUE: &[u8] = b"a value that can be found on the disk";

/// Flips a bit of [`VALUE`] in each file below `path` that has it. Returns their number.
fn flip(path: &Path) -> usize {
    if path.is_dir() {
        return (fs::read_dir(path).unwrap())
            .map(|it| flip(&it.unwrap().path()))
            .sum();
    }
    let mut bytes = fs::read(path).unwrap();
    let Some(place) = bytes.windows(VALUE.len()).position(|part| part == VALUE) else {
        return 0;
    };
    bytes[place] ^= 1;
    fs::write(path, bytes).unwrap();
    1
}

/// Damages a value of a stopped member. The import of an image moves it from the journal to a file of its own first.
fn damage_store(member: &str) {
    let (mut disk, image) = (
        Disk::open(member.as_ref()).unwrap(),
        tempfile::tempdir().unwrap(),
    );
    Disk::export(&disk.reader().unwrap(), image.path()).unwrap();
    disk.import(image.path()).unwrap();
    drop(disk);
    assert_eq!(flip(&Path::new(member).join("store")), 1);
}

#[uses_simulation]
#[test]
fn a_member_repairs_its_damaged_log() {
    simulate(1, async || {
        let mut members = [1, 2, 3].map(|it| start(it, 3, &[]));
        Client(2, "").put("key", VALUE).await;
        sleep(Duration::from_secs(1)).await;
        kill(&mut members[1]);
        assert_eq!(flip("m2/log/segments/0000000000000001.raftlog".as_ref()), 1);

        members[1] = start(2, 3, &[]);
        Client(2, "").assert_has("key", VALUE).await;
        let repaired = "has repaired the damaged records of group 1 from member";
        assert!(log(2).contains(repaired), "{}", log(2));
        // The repaired member is one of a majority now.
        kill(&mut members[0]);
        sleep(Duration::from_secs(5)).await;
        Client(3, "").assert_has("key", VALUE).await;
        members[1..].iter_mut().for_each(kill);
    });
}

#[uses_simulation]
#[test]
fn a_member_that_waits_for_its_repair_stops_at_sigterm() {
    simulate(1, async || {
        let mut members = [1, 2, 3].map(|it| start(it, 3, &[]));
        Client(2, "").put("key", VALUE).await;
        sleep(Duration::from_secs(1)).await;
        members.iter_mut().for_each(kill);
        assert_eq!(flip("m2/log/segments/0000000000000001.raftlog".as_ref()), 1);

        members[1] = start(2, 3, &[]);
        eventually("it waits", async || log(2).contains("This member waits")).await;
        kill_process(Pid::from_child(&members[1]), Signal::TERM).unwrap();
        sleep(Duration::from_secs(1)).await;
        assert_eq!(members[1].try_wait().unwrap().unwrap().code(), Some(0));
    });
}

#[uses_simulation]
#[test]
fn a_member_refuses_a_damaged_identity_and_accepts_one_without_a_checksum() {
    simulate(1, async || {
        let (mut member, path) = (start(1, 1, &[]), "m1/identity.json");
        Client(1, "").put("key", VALUE).await;
        kill(&mut member);
        let intact = fs::read_to_string(path).unwrap();
        fs::write(path, intact.replace(":2380", ":2381")).unwrap();
        member = start(1, 1, &[]);
        eventually("the member exits", async || {
            member.try_wait().unwrap().is_some()
        })
        .await;
        assert!(
            log(1).contains("identity.json: the file is damaged"),
            "{}",
            log(1)
        );

        let mut older: serde_json::Map<_, _> = serde_json::from_str(&intact).unwrap();
        older.remove("crc32").unwrap();
        fs::write(path, json!(older).to_string()).unwrap();
        member = start(1, 1, &[]);
        Client(1, "").assert_has("key", VALUE).await;
        kill(&mut member);
    });
}

#[uses_simulation]
#[test]
fn a_damaged_value_that_nobody_reads_is_found_and_repaired() {
    simulate(1, async || {
        let (mut members, value) = ([1, 2, 3].map(|it| start(it, 3, &[])), VALUE.repeat(20));
        Client(2, "").put("key", &value).await;
        kill(&mut members[1]);
        damage_store("m2");
        members[1] = start(2, 3, &[]);
        eventually("the store is replaced", async || {
            log(2).contains("image imported")
        })
        .await;
        eventually("the member is ready", async || {
            Client(2, "").get("/readyz").await == "ok\n"
        })
        .await;
        Client(2, "").assert_has("key", &value).await;
        members.iter_mut().for_each(kill);
    });
}

#[uses_simulation]
#[test]
fn a_single_member_with_a_damaged_value_raises_the_alarm_and_serves_the_rest() {
    simulate(1, async || {
        let (mut member, client) = (start(1, 1, &[]), Client(1, ""));
        client.put("damaged", VALUE.repeat(20)).await;
        kill(&mut member);
        damage_store("m1");
        member = start(1, 1, &[]);

        let mut bystander = client.watch("other", 0).await;
        let canceled = client.watch("damaged", 2).await.json().await;
        assert!(
            canceled["result"]["cancel_reason"]
                .as_str()
                .unwrap()
                .contains("damaged"),
            "{canceled}"
        );
        assert_eq!(
            client
                .ask("kv/range", json!({ "key": base64("damaged") }))
                .await["code"],
            15
        );
        assert_eq!(
            client.get("/readyz").await,
            "[-]data_corruption failed: alarm activated: CORRUPT\n"
        );
        let alarms = client.call("maintenance/alarm", json!({})).await;
        assert_eq!(
            alarms["alarms"],
            json!([{ "memberID": "1", "alarm": "CORRUPT" }])
        );
        client.put("other", "new").await;
        assert_eq!(
            bystander.json().await["result"]["events"][0]["kv"]["value"],
            base64("new")
        );
        kill(&mut member);
    });
}

#[uses_simulation]
#[test]
fn a_foreign_file_in_the_store_is_named_and_is_not_damage() {
    simulate(1, async || {
        let mut member = start(1, 1, &[]);
        Client(1, "").put("key", VALUE).await;
        kill(&mut member);
        let refuses = |name: &str| {
            assert!(!start(1, 1, &[]).wait().unwrap().success());
            let why = format!("{name} does not belong to the store");
            assert!(log(1).contains(&why), "{}", log(1));
        };
        let (file, folder) = ("keyspaces/0/tables/.nfs0001", "keyspaces/1.bak");
        let store = Path::new("m1/store");
        fs::write(store.join(file), "").unwrap();
        refuses(file);
        fs::rename(store.join(file), store.join("keyspaces/0/tables/.DS_Store")).unwrap();
        fs::create_dir(store.join(folder)).unwrap();
        refuses(folder);
        fs::remove_dir(store.join(folder)).unwrap();
        member = start(1, 1, &[]);
        Client(1, "").assert_has("key", VALUE).await;
        kill(&mut member);
    });
}
