//! Requests that a member must refuse, because an answer would be wrong or would lose data.

use super::operations::{done, refused, run, with_conflicts};
use super::{client_at, define};
use quorate_kv::client::refusals;
use quorate_kv::spaces::{Conflicts, Kind, Quorum, Settings};
use quorate_kv::{Client, ClientError, Level};
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::simulated;
use quorate_tests::wait::{DEADLINE, eventually};
use std::time::Duration;

const SHORT: Duration = Duration::from_millis(500);

fn quorum_of_all() -> Settings {
    let mut all = Settings::default();
    all.quorum = Some(Quorum::All);
    all
}

/// Checks that a read of `key` and of all keys is never answered, and is refused because the member is behind.
async fn refuses_reads(client: &Client, key: &'static str) {
    eventually("the member refuses", || async {
        let errors = [
            client.get(key).await.unwrap_err(),
            client.range("", "", 0).await.unwrap_err(),
        ];
        let is_behind = |error| refusals(error).concat().contains("not caught up");
        errors.iter().all(is_behind).then_some(())
    })
    .await;
}

async fn restart_in_a_minority(consensus: &'static str) {
    let mut cluster = Cluster::start(Setup {
        consensus: Some(consensus),
        ..Setup::default()
    });
    let client = cluster.retrying_client();
    define(&client, "bank/", Kind::Cp, quorum_of_all()).await;
    define(&client, "cart/", Kind::Ap, Settings::default()).await;
    client.put("bank/anna", "100").await.unwrap();
    let patient = client_at(&cluster, 2, DEADLINE).at(Level::Eventual);
    patient.put("cart/anna", "tea").await.unwrap();
    for id in cluster.ids() {
        cluster.kill(id);
    }

    cluster.start_member(2);
    let patient = client_at(&cluster, 2, DEADLINE).at(Level::Eventual);
    assert_eq!(
        patient.get("cart/anna").await.unwrap().unwrap().value,
        "tea"
    );
    patient.put("cart/ben", "cake").await.unwrap();
    assert_eq!(
        patient
            .range("cart/", "cart0", 0)
            .await
            .unwrap()
            .items
            .len(),
        2
    );
    let hasty = client_at(&cluster, 2, SHORT).at(Level::Eventual);
    refuses_reads(&hasty, "bank/anna").await;
    let in_session = hasty.in_session_of(client.session_token());
    refuses_reads(&in_session.at(Level::Sequential), "bank/anna").await;

    // Without its copy of the definitions, the member does not take an AP key for a missing ordered one.
    cluster.kill(2);
    std::fs::remove_file(cluster.data(2).join("key-spaces")).unwrap();
    cluster.start_member(2);
    let hasty = client_at(&cluster, 2, SHORT).at(Level::Eventual);
    eventually("the member answers or refuses", || async {
        match hasty.get("cart/anna").await {
            // Multi-Paxos recovers the definitions from its own log.
            Ok(item) => {
                assert_eq!(item.unwrap().value, "tea");
                Some(())
            }
            Err(error) => (!refusals(&error).is_empty()).then_some(()),
        }
    })
    .await;

    cluster.start_member(1);
    let patient = client_at(&cluster, 2, DEADLINE).at(Level::Eventual);
    assert_eq!(
        patient.get("bank/anna").await.unwrap().unwrap().value,
        "100"
    );
    assert_eq!(
        patient.get("cart/ben").await.unwrap().unwrap().value,
        "cake"
    );
    cluster.finish().await;
}

#[simulated]
async fn a_raft_member_restarted_in_a_minority_serves_only_ap_spaces() {
    restart_in_a_minority("raft").await;
}

#[simulated]
async fn a_zab_member_restarted_in_a_minority_serves_only_ap_spaces() {
    restart_in_a_minority("zab").await;
}

#[simulated]
async fn a_multi_paxos_member_restarted_in_a_minority_serves_only_ap_spaces() {
    restart_in_a_minority("multi-paxos").await;
}

#[simulated]
async fn a_context_replaces_only_keys_that_its_read_covered() {
    let cluster = Cluster::start(Setup::default());
    let siblings = with_conflicts(Conflicts::Siblings);
    define(&cluster.retrying_client(), "cart/", Kind::Ap, siblings).await;
    let client = client_at(&cluster, 1, DEADLINE).at(Level::Causal);
    for key in ["cart/a", "cart/b", "cart/c"] {
        client.put(key, "old").await.unwrap();
    }
    let key = client.entry("cart/b").await.unwrap();
    let range = client.entries("cart/b", "cart/c", 0).await.unwrap();
    let page = client.entries("cart/b", "cart0", 1).await.unwrap();
    for read in [key, range, page] {
        let replacing = client.replacing(read.context.unwrap());
        for other in ["cart/a", "cart/c"] {
            for written in [
                replacing.put(other, "new").await,
                replacing.delete(other).await,
            ] {
                assert!(
                    matches!(written, Err(ClientError::Invalid(why)) if why.contains("another key"))
                );
            }
            assert_eq!(client.get(other).await.unwrap().unwrap().value, "old");
        }
        replacing.put("cart/b", "new").await.unwrap();
    }
    let values = client
        .entry("cart/b")
        .await
        .unwrap()
        .entries
        .remove(0)
        .values;
    assert!(!values.is_empty() && values.iter().all(|value| value == "new"));

    let (code, _, errors) = run(&cluster, "kv space define cart/ --kind ap --timeout 120");
    assert!(
        code == 0 && errors.contains("they were: ap, conflicts siblings"),
        "{errors}"
    );
    cluster.finish().await;
}

#[simulated(or_real_time)]
async fn a_write_that_is_refused_until_a_timeout_reports_the_reason_and_no_effect() {
    let mut cluster = Cluster::start(Setup::default());
    let (client, mut all, mut bounded) = (
        cluster.retrying_client(),
        quorum_of_all(),
        Settings::default(),
    );
    (all.timeout, bounded.max_lag) = (Some(Duration::from_secs(1)), Some(1));
    define(&client, "bank/", Kind::Cp, all).await;
    define(&client, "cart/", Kind::Ap, bounded).await;
    cluster.kill(cluster.leader().await.id % 3 + 1);
    // A write has an unknown outcome until the leader notices the lost connection, and whenever its answer is late.
    let reports = async |line: &str, reason: &str| {
        eventually(line, || async {
            let (code, _, errors) = run(&cluster, line);
            let is_refused = errors.starts_with("quorate: the write was refused without effect");
            (code == 3 && is_refused && errors.contains(reason)).then_some(())
        })
        .await;
    };
    for write in [
        "put bank/a 1",
        "put bank/a 1 --level causal --session s",
        "cas bank/a --absent 1",
        "delete bank/a",
    ] {
        reports(
            &format!("kv {write} --timeout 3600"),
            "only 2 are connected",
        )
        .await;
    }
    reports("kv put cart/a 1 --level eventual --timeout 1", "lag").await;

    std::fs::write(cluster.dir().join("notes"), "text").unwrap();
    refused(&cluster, "kv get k --session notes", "not a session token");
    done(&cluster, "kv put other 1");
    cluster.finish().await;
}
