//! Members whose copies, access rules or positions differ from the others'.

use crate::backups::run;
use crate::levels::define;
use crate::lost_writes::{copy_running, put_back};
use crate::monitoring::scrape;
use quorate_kv::client::refusals;
use quorate_kv::spaces::{Kind, Settings};
use quorate_kv::{Client, ClientOptions, Credentials, Level};
use quorate_process::task;
use quorate_tests::chance;
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::http;
use quorate_tests::process::move_data;
use quorate_tests::simulated;
use quorate_tests::wait::{DEADLINE, eventually, until};
use rustix::process::Signal;
use serde_json::Value;
use std::time::Duration;

fn start(consensus: &'static str) -> Cluster {
    Cluster::start(Setup {
        consensus: Some(consensus),
        ..Setup::default()
    })
}

/// A client that asks only these members, and the leader if they name it.
fn client_of(cluster: &Cluster, ids: &[u32], timeout: Duration) -> Client {
    let options = ClientOptions {
        timeout,
        attempt_timeout: Duration::from_millis(500),
        ..ClientOptions::default()
    };
    let addresses = ids.iter().map(|id| cluster.client_address(*id));
    Client::without_discovery(addresses, options, Credentials::new(None, None)).unwrap()
}

/// Waits until the output of `cluster status` contains `words`, and returns its exit status.
async fn status_says(cluster: &Cluster, words: &str) -> i32 {
    eventually(words, || async {
        let (code, said, _) = run(cluster, cluster, "cluster status");
        said.contains(words).then_some(code)
    })
    .await
}

async fn restore(cluster: &mut Cluster, id: u32) {
    cluster.kill(id);
    std::fs::remove_dir_all(cluster.data(id)).unwrap();
    assert!(cluster.restore(id).status.success());
    cluster.start_member(id);
    let works = || run(cluster, cluster, "cluster status --all").0 == 0;
    until("all members work", works).await;
}

/// Makes the members 2 and 3 forget 40 writes that member 1 has applied. `halt` takes member 1 out of the cluster.
async fn lose_writes(cluster: &mut Cluster, halt: impl FnOnce(&mut Cluster)) {
    let written = cluster.retrying_client().put("key", "early").await.unwrap();
    cluster.caught_up(2, written.revision).await;
    cluster.caught_up(3, written.revision).await;
    let copy = copy_running(cluster, 2);
    cluster.kill(3);
    let client = client_of(cluster, &[1, 2], DEADLINE);
    for number in 0..40 {
        let written = client.put(format!("lost/{number}"), "").await.unwrap();
        cluster.caught_up(1, written.revision).await;
    }
    let term = eventually("member 1 answers", || cluster.status(1))
        .await
        .term;
    halt(cluster);
    cluster.kill(2);
    put_back(cluster, 2, &copy);
    cluster.start_member(2);
    cluster.start_member(3);
    // The others have forgotten the term of member 1 too, and must get beyond it.
    while let leader = cluster.leader().await
        && leader.term <= term
    {
        cluster.kill(leader.id);
        cluster.start_member(leader.id);
    }
    let client = client_of(cluster, &[2, 3], DEADLINE);
    client.put("key", "new").await.unwrap();
}

/// Returns false if member 1 has won an election instead, and so has brought the lost writes back.
async fn stops_when_it_is_ahead(consensus: &'static str) -> bool {
    let mut cluster = start(consensus);
    lose_writes(&mut cluster, |it| it.signal(1, Signal::STOP)).await;
    cluster.signal(1, Signal::CONT);
    let client = client_of(&cluster, &[2], Duration::from_millis(500)).at(Level::Eventual);
    let has_stopped = eventually("member 1 stops", || async {
        match cluster.log(1).contains("has lost acknowledged writes") {
            true => Some(true),
            false => client.get("lost/39").await.ok()?.map(|_| false),
        }
    });
    let has_stopped = has_stopped.await;
    if has_stopped {
        assert_eq!(cluster.ended(1).await.code, Some(4));
        cluster.finish().await;
    }
    has_stopped
}

#[simulated]
async fn a_member_that_has_applied_more_than_its_leader_has_stops() {
    for consensus in chance::share(["raft", "multi-paxos", "zab"], 0, 3) {
        eventually(consensus, || async {
            stops_when_it_is_ahead(consensus).await.then_some(())
        })
        .await;
    }
}

#[simulated]
async fn a_multi_paxos_member_with_other_values_in_its_slots_is_named_and_answers_no_reads() {
    let mut cluster = start("multi-paxos");
    lose_writes(&mut cluster, |it| it.kill(1)).await;
    let client = client_of(&cluster, &[2, 3], DEADLINE);
    for number in 0..60 {
        client.put("key", number.to_string()).await.unwrap();
    }
    cluster.start_member(1);
    let named = "key-value store: the copy of member 1 differs from the majority";
    assert_eq!(status_says(&cluster, named).await, 3);
    cluster.says(1, "differs from the majority").await;
    let hasty = client_of(&cluster, &[1], Duration::from_millis(500)).at(Level::Eventual);
    assert!(hasty.get("lost/0").await.is_err());
    // This is a refusal if member 1 leads, and a warning otherwise.
    until("a backup names the difference", || {
        let (_, _, errors) = run(&cluster, &cluster, "backup save file --timeout 3");
        errors.contains("differs from the majority")
    })
    .await;
    restore(&mut cluster, 1).await;
    cluster.finish().await;
}

#[simulated]
async fn a_member_that_has_reused_a_dot_is_named_until_it_is_restored() {
    let mut cluster = Cluster::create(Setup::default());
    let [[metrics, _]] = cluster.more_addresses();
    cluster.write_config(3, |config| format!("metrics = \"{metrics}\"\n{config}"));
    for id in cluster.ids() {
        cluster.start_member(id);
    }
    let client = cluster.retrying_client();
    define(&client, "cart/", Kind::Ap, Settings::default()).await;
    let at = |cluster: &Cluster, id| client_of(cluster, &[id], DEADLINE).at(Level::Eventual);
    at(&cluster, 3).put("cart/first", "").await.unwrap();
    let copy = copy_running(&cluster, 3);
    at(&cluster, 3).put("cart/forgotten", "").await.unwrap();
    for other in [1, 2].map(|id| at(&cluster, id)) {
        let get = || async { other.get("cart/forgotten").await.unwrap() };
        eventually("the write has spread", get).await;
    }
    for id in cluster.ids() {
        cluster.kill(id);
    }
    put_back(&cluster, 3, &copy);
    cluster.start_member(3);
    eventually("member 3 answers", || cluster.status(3)).await;
    at(&cluster, 3).put("cart/reused", "").await.unwrap();
    cluster.start_member(1);
    cluster.start_member(2);

    let named = "AP key spaces: the copy of member 3 differs from the majority";
    assert_eq!(status_says(&cluster, named).await, 3);
    let metric = "quorate_data_minority{data=\"AP key spaces\",member=\"3\"} 1";
    until(metric, || scrape(&metrics, "*/*").1.contains(metric)).await;
    let ready = http::agent().get(format!("http://{metrics}/readyz")).call();
    assert!(matches!(ready, Err(ureq::Error::StatusCode(503))));
    let hasty = client_of(&cluster, &[3], Duration::from_millis(500)).at(Level::Eventual);
    let refuses = || async {
        let error = hasty.get("cart/forgotten").await.err()?;
        let why = refusals(&error).concat();
        why.contains("differs from the majority").then_some(())
    };
    eventually("member 3 refuses reads", refuses).await;

    // No other member may copy the wrong keys. Member 2 keeps its directory, because the refusal changes nothing.
    cluster.says(1, "member 3 differs from the majority").await;
    cluster.kill(2);
    let aside = cluster.dir().join("aside");
    move_data(&cluster.data(2), &aside);
    let refused = cluster.restore(2);
    let errors = String::from_utf8(refused.stderr).unwrap();
    assert!(
        !refused.status.success() && errors.contains("could copy wrong data"),
        "{errors}"
    );
    std::fs::remove_dir_all(cluster.data(2)).unwrap();
    move_data(&aside, &cluster.data(2));
    // Without member 2 no majority agrees, so member 3 must learn the finding from member 1.
    cluster.kill(3);
    cluster.start_member(3);
    eventually("member 3 refuses reads after a restart", refuses).await;
    cluster.start_member(2);
    cluster.join_member(&[1]);
    let (_, _, errors) = run(&cluster, &cluster, "member add 4 --timeout 60");
    assert!(errors.contains("while copies differ"), "{errors}");
    cluster.kill(4);

    restore(&mut cluster, 3).await;
    let restored = at(&cluster, 3).get("cart/forgotten").await.unwrap();
    assert!(restored.is_some());
    cluster.finish().await;
}

/// The least number of comparisons of any data on any member.
fn comparisons(cluster: &Cluster) -> u64 {
    let (_, said, _) = run(cluster, cluster, "cluster status --json");
    let lines = said.lines().take(3);
    let members = lines.map(|line| serde_json::from_str::<Value>(line).unwrap());
    let least = |member: Value| {
        let all = member["data"].as_array()?.iter();
        all.filter_map(|data| data["comparisons"].as_u64()).min()
    };
    members.map(least).min().flatten().unwrap_or(0)
}

/// Member 3 loads a snapshot of leases, spaces and sessions, while the others have applied every entry.
async fn equal_copies_agree_while_clients_write(consensus: &'static str) {
    let mut cluster = start(consensus);
    let client = cluster.retrying_client();
    define(&client, "cart/", Kind::Ap, Settings::default()).await;
    cluster.kill(3);
    for line in [
        "put lease 1 --ttl 600",
        "put gone/a 1",
        "delete --prefix gone/",
    ] {
        let (code, _, errors) = run(&cluster, &cluster, &format!("kv {line} --timeout 120"));
        assert_eq!(code, 0, "{line}: {errors}");
    }
    let has_snapshot = |id| cluster.log(id).contains("snapshot saved");
    while !has_snapshot(1) || !has_snapshot(2) {
        client.put("large", vec![0; 1 << 20]).await.unwrap();
    }
    cluster.start_member(3);
    cluster.says(3, "snapshot loaded").await;

    for line in ["paxos propose day anna", "broadcast send hello"] {
        assert_eq!(run(&cluster, &cluster, line).0, 0, "{line}");
    }

    let available = [1, 2].map(|id| client_of(&cluster, &[id], DEADLINE).at(Level::Eventual));
    let writing = task::spawn(async move {
        for number in 0_usize.. {
            let (key, at) = (format!("cart/{}", number % 7), &available[number % 2]);
            let _ = tokio::join!(client.put("key", key.clone()), at.put(key, "value"));
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
    let before = comparisons(&cluster);
    eventually("all members have compared all data", || async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        (comparisons(&cluster) > before).then_some(())
    })
    .await;
    writing.abort();
    for id in cluster.ids() {
        assert!(!cluster.log(id).contains("differ"), "member {id}");
    }
    cluster.finish().await;
}

#[simulated(or_real_time)]
async fn equal_copies_agree_with_raft() {
    equal_copies_agree_while_clients_write("raft").await;
}

#[simulated]
#[ignore = "repeats a scenario; .ci/release runs it"]
async fn matrix_equal_copies_agree_with_multi_paxos() {
    equal_copies_agree_while_clients_write("multi-paxos").await;
}

#[simulated]
#[ignore = "repeats a scenario; .ci/release runs it"]
async fn matrix_equal_copies_agree_with_zab() {
    equal_copies_agree_while_clients_write("zab").await;
}

#[simulated(or_real_time)]
async fn different_access_rules_are_a_warning() {
    let mut cluster = Cluster::create_founded(Setup::default());
    let dir = cluster.dir().to_owned();
    let path = |id| dir.join(format!("rules{id}.toml"));
    let rules = |id, prefix| format!("# Member {id}\n[anonymous]\nread = ['{prefix}']\n");
    for (id, prefix) in [(1, "a/"), (2, "a/"), (3, "b/")] {
        std::fs::write(path(id), rules(id, prefix)).unwrap();
        let section = format!("[access]\nrules = {:?}\n", path(id));
        cluster.write_config(id, |config| config + &section);
        cluster.start_member(id);
    }
    let said = eventually("the cluster works", || async {
        let (code, said, _) = run(&cluster, &cluster, "cluster status");
        (code == 0 && said.contains("3 of 3")).then_some(said)
    })
    .await;
    let warning = "warning: the members have different access rules";
    let is_named = said.contains(" on members 1, 2") && said.contains(" on member 3");
    assert!(said.contains(warning) && is_named, "{said}");

    std::fs::write(path(3), rules(3, "a/")).unwrap();
    until("the warning ends", || {
        let (code, said, _) = run(&cluster, &cluster, "cluster status");
        code == 0 && said.contains("3 of 3") && !said.contains("warning")
    })
    .await;
    cluster.finish().await;
}
