//! Members whose disks return other bytes than were written. They repair themselves, without an operator.

mod everywhere;
mod filled;
mod intact;
mod memory;

pub(super) use filled::flip;

use filled::{Filled, ON_DISK};
use quorate_kv::ClientOptions;
use quorate_tests::chance;
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::process::flush_disks;
use quorate_tests::simulated;
use quorate_tests::wait::{eventually, until};
use rustix::process::Signal;
use std::fs;
use std::process::Child;
use std::time::Duration;
use tokio::time::sleep;

const PROTOCOLS: [&str; 3] = ["raft", "multi-paxos", "zab"];

/// The time within which a running member finds damage in a small log, and heals a replicated group.
const HEALING_TIME: Duration = Duration::from_secs(16);

/// The leader and one follower acknowledge a put while the third member is down. The follower's copy is then damaged.
async fn damage_the_last_write(
    consensus: &'static str,
    crash: impl AsyncFn(&mut Cluster, [u32; 2]),
) {
    let mut it = Filled::start(consensus).await;
    let leader = it.cluster.leader().await.id;
    let [holder, absent] = it.cluster.others(leader).try_into().unwrap();
    it.cluster.kill_process(absent);
    it.put("last", "the last write").await;
    crash(&mut it.cluster, [leader, holder]).await;
    flip(&it.cluster.data(holder), "the last write");

    it.start_members(&[holder, absent]);
    let client = it.cluster.client(ClientOptions {
        timeout: Duration::from_secs(5),
        ..ClientOptions::default()
    });
    let read = client.get("last").await;
    assert!(read.is_err(), "no running member has the write: {read:?}");
    let waits = format!("their repair needs member {leader}");
    it.cluster.says(holder, &waits).await;
    it.start_members(&[leader]);
    it.assert_complete().await;
}

#[simulated]
async fn a_damaged_last_write_waits_for_the_member_with_its_other_copy() {
    for consensus in chance::share(PROTOCOLS, 1, 3) {
        damage_the_last_write(consensus, async |cluster, ids| {
            sleep(Duration::from_secs(1)).await;
            ids.into_iter().for_each(|id| cluster.kill_process(id));
        })
        .await;
    }
}

async fn damage_after_a_power_failure(consensus: &'static str) {
    damage_the_last_write(consensus, async |cluster, ids| {
        ids.into_iter().for_each(|id| cluster.lose_power(id));
    })
    .await;
}

#[simulated]
async fn a_last_write_that_is_damaged_directly_after_a_power_failure_is_not_taken_for_torn() {
    damage_after_a_power_failure("raft").await;
}

async fn repair_different_records(consensus: &'static str, damaged: &[u32]) {
    let mut it = Filled::start(consensus).await;
    it.stop_members(&[1, 2, 3]).await;
    for id in damaged {
        for service in ON_DISK {
            flip(&it.cluster.data(*id), &format!("{service} {id}"));
        }
    }
    it.start_members(&[1, 2, 3]);
    it.assert_complete().await;
    for id in damaged {
        it.assert_reports(&format!(
            "member {id} has repaired the damaged records of group 1 from member"
        ));
    }
    // The repaired log must not have put all entries under one checksum.
    it.stop_members(&[1, 2, 3]).await;
    for id in damaged {
        flip(&it.cluster.data(*id), &format!("value {}", id % 3 + 1));
    }
    it.start_members(&[1, 2, 3]);
    it.assert_complete().await;
}

#[simulated]
async fn different_records_are_repaired_on_two_members_and_on_all_three() {
    repair_different_records("zab", &[2, 3]).await;
    repair_different_records("raft", &[1, 2, 3]).await;
}

async fn repair_without_a_member(consensus: &'static str) {
    let mut it = Filled::start(consensus).await;
    it.stop_members(&[1, 2]).await;
    flip(&it.cluster.data(2), "value 2");
    it.start_members(&[2]);
    it.put("after", "a write that needs member 2").await;
    it.assert_has_everything(2).await;
}

#[simulated]
async fn a_damaged_member_recovers_while_another_is_down_for_good() {
    repair_without_a_member("zab").await;
}

/// Starts to replace member 3, and returns once the change waits for the new member 4, which is stopped.
async fn begin_replacement(it: &mut Filled) -> Child {
    it.cluster.join_member(&[1, 2, 3]);
    let cluster = &it.cluster;
    eventually("the new member asks to join", || async {
        cluster.status(1).await?.applicants.pop()
    })
    .await;
    cluster.signal(4, Signal::STOP);
    let mut replace = Cluster::quorate();
    replace.env("QUORATE_ENDPOINTS", cluster.endpoints()[..3].join(","));
    let replacing = replace
        .args(["member", "replace", "3", "4", "--force"])
        .spawn();
    eventually("the change has begun", || async {
        (cluster.status(1).await?.members.len() == 4).then_some(())
    })
    .await;
    replacing.unwrap()
}

/// A change may need the damaged member, so a repair must not wait for its end as a restore does.
#[simulated]
async fn a_member_is_repaired_during_a_change_of_the_members() {
    let mut it = Filled::start("raft").await;
    let mut replacing = begin_replacement(&mut it).await;
    it.stop_members(&[2]).await;
    for service in ON_DISK {
        flip(&it.cluster.data(2), &format!("{service} 2"));
    }
    it.start_members(&[2]);
    it.assert_has_everything(2).await;
    assert!(replacing.try_wait().unwrap().is_none(), "the change waits");
    it.cluster.signal(4, Signal::CONT);
    assert!(replacing.wait().unwrap().success());
    assert_eq!(it.cluster.ended(3).await.code, Some(0));
    it.assert_has_everything(2).await;
}

/// The registers and the feed pass to new members only with the records of two old ones. Member 2 stops after it has been
/// counted, and the command is interrupted too.
#[simulated]
async fn a_replacement_ends_without_a_stopped_member_which_is_repaired_afterwards() {
    let mut it = Filled::start("raft").await;
    let mut replacing = begin_replacement(&mut it).await;
    replacing.kill().unwrap();
    replacing.wait().unwrap();
    it.stop_members(&[2]).await;
    it.cluster.signal(4, Signal::CONT);
    assert_eq!(it.cluster.ended(3).await.code, Some(0));
    let decided = it.registers(4).propose("1", "another").await.unwrap();
    assert!(format!("{decided:?}").contains("decision 1"), "{decided:?}");
    it.registers(1).propose("new", "value").await.unwrap();
    assert_eq!(it.feed(4).retained().await.unwrap().len(), 3);

    for service in ON_DISK {
        flip(&it.cluster.data(2), &format!("{service} 2"));
    }
    it.start_members(&[2]);
    it.assert_has_everything(2).await;
}

/// No disk has an intact copy of these records, so only the members' memories can have repaired them.
async fn heal_from_memory(consensus: &'static str) {
    let mut it = Filled::start(consensus).await;
    for id in it.cluster.ids() {
        for service in ON_DISK {
            flip(&it.cluster.data(id), &format!("{service} 2"));
        }
    }
    sleep(HEALING_TIME).await;
    it.assert_reports("member 2 has repaired the damaged records of group 1 from its memory");
    for id in it.cluster.ids() {
        it.cluster.lose_power(id);
    }
    it.start_members(&[1, 2, 3]);
    it.assert_complete().await;
}

#[simulated]
async fn running_members_find_damage_and_heal_it_from_memory() {
    heal_from_memory("multi-paxos").await;
}

#[simulated]
async fn a_restore_reads_around_the_damage_of_a_member_which_then_reports_it() {
    let mut it = Filled::start("raft").await;
    flip(&it.cluster.data(2), "value 2");
    it.cluster.kill_process(3);
    fs::remove_dir_all(it.cluster.data(3)).unwrap();
    let restored = it.cluster.restore(3);
    assert!(restored.status.success(), "{restored:?}");
    let (_, status) = it.run("cluster status");
    let findings = [
        "member 2 has damaged records of group 1",
        "member 2 has repaired the damaged records of group 1",
    ];
    assert!(findings.iter().any(|it| status.contains(it)), "{status}");
    it.start_members(&[3]);
    it.without_transactions = Some(3);
    it.assert_complete().await;
}

#[simulated]
async fn only_damage_to_their_own_records_costs_a_member_its_transactions() {
    let mut it = Filled::start("raft").await;
    for (text, without_transactions) in [("value 2", None), ("account-of-2", Some(2))] {
        it.stop_members(&[2]).await;
        flip(&it.cluster.data(2), text);
        it.start_members(&[2]);
        it.without_transactions = without_transactions;
        it.has_given_up = without_transactions;
        it.assert_complete().await;
    }
    it.assert_reports("member 2 takes no part in group 5: its records were damaged");
    let (code, said) = it.run("txn get 2/account-of-2 --timeout 1");
    assert!(code > 1, "a lost key must not read as absent: {said}");
}

#[simulated]
async fn members_without_any_intact_copy_name_the_entries_and_a_backup_saves_the_rest() {
    for consensus in chance::share(PROTOCOLS, 0, 3) {
        let mut it = Filled::start(consensus).await;
        it.stop_members(&[1, 2, 3]).await;
        for id in it.cluster.ids() {
            flip(&it.cluster.data(id), "value 2");
        }
        it.start_members(&[1, 2, 3]);
        for id in it.cluster.ids() {
            assert_eq!(it.cluster.ended(id).await.code, Some(4));
            let log = it.cluster.log(id);
            let last = log.lines().last().unwrap();
            let (_, lost) = last
                .split_once("no member has an intact copy of")
                .expect(last);
            let (entries, advice) = lost.split_once(". ").expect(last);
            assert!(entries.contains(char::is_numeric), "{last}");
            assert!(
                advice.contains("backup save FILE --config CONFIG"),
                "{last}"
            );
        }
        let (code, said) = it.run("backup save rest --config member1.toml");
        assert!(code == 1 && said.contains("damaged-records"), "{said}");
        let saved = fs::read(it.cluster.dir().join("rest")).unwrap();
        let saved = String::from_utf8_lossy(&saved);
        for text in ["value 1", "value 3", "decision 2", "message 2", "item 2"] {
            assert!(saved.contains(text), "{consensus}: {text} is not saved");
        }
        assert!(!saved.contains("alue 2"), "the damaged value is saved");
    }
}

#[simulated]
#[ignore = "repeats a scenario; .ci/release runs it"]
async fn matrix_of_repairs_and_protocols() {
    for consensus in PROTOCOLS {
        damage_after_a_power_failure(consensus).await;
        repair_different_records(consensus, &[2, 3]).await;
        repair_different_records(consensus, &[1, 2, 3]).await;
        repair_without_a_member(consensus).await;
        heal_from_memory(consensus).await;
    }
}

/// Cuts the power at every `step`-th disk call of a start that salvages the log and repairs four groups.
async fn interrupt_repairs(consensus: &'static str, step: usize) {
    let mut it = Filled::start(consensus).await;
    let (host, data) = (it.cluster.host(2), it.cluster.data(2));
    for calls in (rand::random_range(0..step as u32)..).step_by(step) {
        println!("{consensus}: the power fails after {calls} disk calls");
        it.stop_members(&[2]).await;
        for service in ON_DISK {
            flip(&data, &format!("{service} 2"));
        }
        flush_disks();
        let starts = |cluster: &Cluster| cluster.log(2).matches("is ready").count();
        let before = starts(&it.cluster);
        host.lose_power_after(Some(calls));
        it.start_members(&[2]);
        let has_ended = || !host.has_power() || starts(&it.cluster) > before;
        until("the start ends", has_ended).await;
        host.lose_power_after(None);
        let is_last = host.has_power();
        it.cluster.lose_power(2);
        it.start_members(&[2]);
        it.assert_has_everything(2).await;
        for leftover in ["damaged", "salvage", "salvage.new", "segments.damaged"] {
            assert!(!data.join(leftover).exists(), "{leftover} is left");
        }
        if is_last {
            assert!(calls > 50, "the start has repaired nothing");
            break;
        }
    }
    it.assert_complete().await;
}

#[simulated]
async fn power_failures_during_a_repair_lose_nothing() {
    interrupt_repairs("raft", 61).await;
}

#[simulated]
#[ignore = "takes minutes"]
async fn a_power_failure_at_each_disk_call_of_a_repair_loses_nothing() {
    for consensus in PROTOCOLS {
        interrupt_repairs(consensus, 1).await;
    }
}

fn setup(consensus: &'static str) -> Setup {
    Setup {
        consensus: Some(consensus),
        ..Setup::default()
    }
}
