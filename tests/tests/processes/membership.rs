//! Members that come and go, by the commands of an operator.

use quorate_process::task;
use quorate_register as register;
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::load::{Load, all_there};
use quorate_tests::simulated;
use quorate_tests::wait::eventually;
use rustix::process::Signal;
use std::fs;
use std::time::Duration;

/// Runs `quorate member …` as an operator who knows the founders' addresses: its exit status, and what it says.
async fn member(cluster: &Cluster, line: &str) -> (Option<i32>, String) {
    let mut command = Cluster::quorate();
    command.env("QUORATE_ENDPOINTS", cluster.endpoints().join(","));
    command.arg("member").args(line.split(' '));
    let run = task::spawn_blocking(move || command.output());
    let output = run.await.unwrap().unwrap();
    let said = [output.stdout, output.stderr].concat();
    (
        output.status.code(),
        String::from_utf8_lossy(&said).into_owned(),
    )
}

async fn done(cluster: &Cluster, line: &str) {
    let (status, said) = member(cluster, line).await;
    assert_eq!(status, Some(0), "{line}: {said}");
}

async fn refused(cluster: &Cluster, line: &str, why: &str) {
    let (status, said) = member(cluster, line).await;
    assert_ne!(status, Some(0), "{line}");
    assert!(said.contains(why), "{line}: {said}");
}

/// Waits until `count` nodes have asked to become members.
async fn asked(cluster: &Cluster, count: usize) {
    eventually("nodes ask to become members", || async {
        let applicants = cluster.status(1).await?.applicants;
        (applicants.len() == count).then_some(())
    })
    .await;
}

/// The members, once member `id` says that there are so many.
async fn members(cluster: &Cluster, id: u32, count: usize) -> Vec<u32> {
    let what = format!("member {id} knows {count} members");
    eventually(&what, || async {
        let members = cluster.status(id).await?.members;
        let ids: Vec<u32> = members.iter().map(|member| member.id).collect();
        (ids.len() == count).then_some(ids)
    })
    .await
}

#[simulated]
async fn all_members_are_replaced_under_load() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    let options = register::ClientOptions::default();
    let registers = register::Client::new(cluster.endpoints(), options).unwrap();
    let first = registers.propose("first", "anna").await.unwrap();
    assert_eq!(first, register::Held::Proposed);
    let load = Load::start(&client, "load", 4);
    load.more(40).await;
    for old in 1..=3 {
        let new = cluster.join_member(&[1, 2, 3]);
        done(&cluster, &format!("replace {old} {new}")).await;
        assert_eq!(cluster.ended(old).await.code, Some(0), "it ends by itself");
        load.more(40).await;
    }
    let acknowledged = load.stop().await;
    assert_eq!(members(&cluster, 6, 3).await, [4, 5, 6]);
    all_there(&client, &acknowledged).await;
    // They know each other without those who have left.
    for id in 4..=6 {
        cluster.kill(id);
    }
    for id in 4..=6 {
        cluster.start_member(id);
    }
    all_there(&cluster.retrying_client(), &acknowledged).await;
    // None of them was there when the first register was decided.
    let options = register::ClientOptions::default();
    let registers = register::Client::new(cluster.endpoints(), options).unwrap();
    let first = registers.propose("first", "berta").await.unwrap();
    assert_eq!(first, register::Held::Other("anna".into()));
    let second = registers.propose("second", "berta").await.unwrap();
    assert_eq!(second, register::Held::Proposed);
    // Two of three at once: registers need a step for each. It is refused until the third one is connected again.
    eventually("two members leave", || async {
        let (status, _) = member(&cluster, "remove 4 5").await;
        (status == Some(0)).then_some(())
    })
    .await;
    assert_eq!(members(&cluster, 6, 1).await, [6]);
    let third = registers.propose("third", "carla").await.unwrap();
    assert_eq!(third, register::Held::Proposed);
    assert_eq!(registers.read("first").await.unwrap(), Some("anna".into()));
    cluster.finish().await;
}

#[simulated]
async fn an_operators_mistakes_are_refused() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    client.put("key", "value").await.unwrap();
    refused(&cluster, "remove 9", "there is no member 9").await;
    refused(&cluster, "remove 1 2 3", "no member would be left").await;
    refused(&cluster, "replace 3 3", "needs another number").await;
    let silent = "no node has asked to become member 4";
    refused(&cluster, "add 4 --timeout 0.5", silent).await;

    // The leader counts open connections, and those of a host without power stay open for a while.
    cluster.kill_process(3);
    eventually("the others miss member 3", || async {
        let misses = |id| cluster.log(id).contains("disconnected");
        (misses(1) && misses(2)).then_some(())
    })
    .await;
    let still = "after the change 1 of 2 members would answer, and 2 are needed";
    refused(&cluster, "remove 2", still).await;
    assert_eq!(cluster.join_member(&[2]), 4);
    done(&cluster, "add 4").await;
    done(&cluster, "add 4").await;
    done(&cluster, "remove 3 --force").await;
    done(&cluster, "remove 3").await;
    assert_eq!(members(&cluster, 4, 3).await, [1, 2, 4]);

    // The removed member comes back as it was, then with a new directory.
    cluster.start_member(3);
    assert_eq!(cluster.ended(3).await.code, Some(0));
    assert!(cluster.log(3).contains("member 3 was removed"));
    fs::remove_dir_all(cluster.data(3)).unwrap();
    cluster.start_member(3);
    assert_ne!(cluster.ended(3).await.code, Some(0));
    assert!(cluster.log(3).contains("start it with --join"));
    cluster.start_joining(3);
    done(&cluster, "add 3").await;
    let there = client.get("key").await.unwrap();
    assert_eq!(there.unwrap().value, "value");

    // A removed member may also come back with what it had.
    done(&cluster, "remove 4").await;
    assert_eq!(cluster.ended(4).await.code, Some(0));
    cluster.start_joining(4);
    done(&cluster, "add 4").await;

    // The feed goes on without a founder, and so does its other member.
    for removed in ["remove 2", "remove 3"] {
        let mut send = Cluster::quorate();
        send.env("QUORATE_ENDPOINTS", cluster.endpoints().join(","));
        send.args(["broadcast", "send", "hello"]);
        let sent = task::spawn_blocking(move || send.output()).await;
        assert!(sent.unwrap().unwrap().status.success());
        done(&cluster, removed).await;
    }
    cluster.finish().await;
}

/// Such a member has missed its removal from the feed, and forgets its messages when it learns of it.
#[simulated]
async fn a_member_that_joins_again_publishes_nothing_in_its_earlier_view() {
    let mut cluster = Cluster::start(Setup::default());
    cluster.retrying_client().put("key", "value").await.unwrap();
    cluster.kill_process(3);
    done(&cluster, "remove 3 --force").await;
    cluster.start_member(3);
    assert_eq!(cluster.ended(3).await.code, Some(0));
    // The news of the view is then slower than the client's retries.
    for id in [1, 2] {
        cluster
            .host(id)
            .delay(cluster.host(3), Duration::from_millis(300));
    }
    cluster.start_joining(3);
    let feed_at = |id| quorate_feed::Client::new([cluster.client_address(id)], Default::default());
    let (first, joining) = (feed_at(1).unwrap(), feed_at(3).unwrap());
    let publish = async { while joining.publish("anna", ["hello"]).await.is_err() {} };
    tokio::join!(publish, done(&cluster, "add 3"));
    eventually("the message spreads", || async {
        first.retained().await.ok()?.pop()
    })
    .await;
}

#[simulated]
async fn a_new_member_that_does_not_answer_is_given_up() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    client.put("key", "value").await.unwrap();
    let new = cluster.join_member(&[1, 2, 3]);
    asked(&cluster, 1).await;
    cluster.signal(new, Signal::STOP);
    let added = member(&cluster, "add 4");
    let given_up = async {
        members(&cluster, 1, 4).await;
        done(&cluster, "remove 4").await;
    };
    let ((status, said), ()) = tokio::join!(added, given_up);
    assert_ne!(status, Some(0));
    assert!(said.contains("the change was given up"), "{said}");
    client.put("key", "other").await.unwrap();
    // The stopped node may have read meanwhile that it had a seat.
    cluster.kill(new);
    cluster.start_joining(new);
    done(&cluster, "add 4").await;
    assert_eq!(members(&cluster, 4, 4).await, [1, 2, 3, 4]);
    cluster.finish().await;
}

/// A leader that is killed in the middle of a change leaves it to the next one.
#[simulated]
async fn a_change_survives_its_leader() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    let load = Load::start(&client, "load", 2);
    load.more(50).await;
    let new = [
        cluster.join_member(&[1, 2, 3]),
        cluster.join_member(&[1, 2, 3]),
    ];
    asked(&cluster, 2).await;
    let leader = cluster.leader().await;
    // Members that stand still keep the change from ending.
    for id in new {
        cluster.signal(id, Signal::STOP);
    }
    let changed = async { done(&cluster, "add 4 5").await };
    let killed = async {
        eventually("the change has begun", || async {
            (cluster.status(leader.id).await?.members.len() == 5).then_some(())
        })
        .await;
        for id in new {
            cluster.signal(id, Signal::CONT);
        }
        cluster.signal(leader.id, Signal::KILL);
    };
    tokio::join!(changed, killed);
    cluster.kill(leader.id);
    load.more(50).await;
    let acknowledged = load.stop().await;
    cluster.start_member(leader.id);
    assert_eq!(members(&cluster, leader.id, 5).await, [1, 2, 3, 4, 5]);
    all_there(&client, &acknowledged).await;
    cluster.finish().await;
}

/// A member that came later loses its disk, in a cluster in which the founder that its configuration names is gone.
#[simulated]
async fn a_later_member_returns_without_its_disk() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    client.put("key", "value").await.unwrap();
    let new = cluster.join_member(&[1, 2, 3]);
    done(&cluster, "replace 3 4").await;
    assert_eq!(cluster.ended(3).await.code, Some(0));
    client.put("other", "value").await.unwrap();
    cluster.kill(new);
    fs::remove_dir_all(cluster.data(new)).unwrap();
    let config = cluster.config(new).display().to_string();
    done(&cluster, &format!("restore --config {config}")).await;
    cluster.start_member(new);
    cluster.kill(1);
    for key in ["key", "other"] {
        let there = client.get(key).await.unwrap();
        assert_eq!(there.unwrap().value, "value");
    }
    cluster.finish().await;
}
