//! A member that has lost its data directory returns with what the others know.

use quorate_feed::From;
use quorate_register::{self as register, Held};
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::simulated;
use quorate_tests::wait::eventually;
use std::fs;

fn registers(cluster: &Cluster) -> register::Client {
    let options = register::ClientOptions {
        timeout: quorate_tests::wait::DEADLINE,
        ..register::ClientOptions::default()
    };
    register::Client::new(cluster.endpoints(), options).unwrap()
}

/// A client of the feed at one member.
fn feed(cluster: &Cluster, id: u32) -> quorate_feed::Client {
    let options = quorate_feed::ClientOptions {
        timeout: quorate_tests::wait::DEADLINE,
        ..quorate_feed::ClientOptions::default()
    };
    quorate_feed::Client::new([cluster.client_address(id)], options).unwrap()
}

/// What members 1 and 2 have acknowledged is known to 3 only by the restored 2, once 1 is gone.
#[simulated]
async fn what_a_lost_directory_had_acknowledged_is_there_again() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    client.put("before", "1").await.unwrap();
    let mut deposit = Cluster::quorate();
    deposit.env("QUORATE_ENDPOINTS", cluster.endpoints().join(","));
    let deposited = deposit.args(["txn", "deposit", "1/alice", "100"]).output();
    assert!(deposited.unwrap().status.success());
    cluster.kill(3);
    client.put("key", "value").await.unwrap();
    let decided = registers(&cluster).propose("winner", "anna").await.unwrap();
    assert_eq!(decided, Held::Proposed);
    let second = feed(&cluster, 2);
    second.publish("anna", ["before"]).await.unwrap();
    let mut follow = feed(&cluster, 1).follow(From::Kept).await.unwrap();
    assert_eq!(follow.next().await.unwrap().body, "before");
    cluster.kill(2);
    fs::remove_dir_all(cluster.data(2)).unwrap();

    let refused = cluster.restore(2);
    let said = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(3), "{said}");
    assert!(
        said.contains("member 3 does not: it cannot be reached"),
        "{said}"
    );

    cluster.start_member(3);
    let restored = eventually("member 3 answers", || async {
        let restored = cluster.restore(2);
        (restored.status.code() != Some(3)).then_some(restored)
    })
    .await;
    let said = String::from_utf8_lossy(&restored.stderr);
    assert!(restored.status.success(), "{said}");
    assert!(
        said.contains("transactions are lost on this member"),
        "{said}"
    );
    cluster.kill(1);
    cluster.start_member(2);
    let held = client.get("key").await.unwrap();
    assert_eq!(held.unwrap().value, "value");
    let decided = registers(&cluster)
        .propose("winner", "berta")
        .await
        .unwrap();
    assert_eq!(decided, Held::Other("anna".into()));
    // The restored member knows the number of its last message, and the others what came before the next one.
    second.publish("anna", ["after"]).await.unwrap();
    let mut follow = feed(&cluster, 3).follow(From::Kept).await.unwrap();
    for body in ["before", "after"] {
        assert_eq!(follow.next().await.unwrap().body, body);
    }

    let list = format!(
        "txn list 2 --timeout 1 --endpoints {}",
        cluster.client_address(2)
    );
    eventually("the member explains why it has no transactions", || async {
        let (status, output) = crate::process::run(cluster.dir(), &list);
        (status == 3 && output.contains("lost its store for transactions")).then_some(())
    })
    .await;

    let again = cluster.restore(2);
    assert_eq!(again.status.code(), Some(2), "it runs");
    cluster.finish().await;
}
