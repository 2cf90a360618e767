//! The key-value store on each consensus protocol, and the boundaries between protocols.

use crate::backups::run;
use quorate_tests::chance;
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::consensus_suite;
use quorate_tests::simulated;
use quorate_tests::wait::eventually;
use serde_json::Value;
use std::fs;

consensus_suite!(raft, None);
consensus_suite!(
    multi_paxos,
    Some("multi-paxos"),
    #[ignore = "repeats a scenario; .ci/release runs it"]
    matrix
);
consensus_suite!(
    zab,
    Some("zab"),
    #[ignore = "repeats a scenario; .ci/release runs it"]
    matrix
);

fn on(consensus: &'static str) -> Setup {
    Setup {
        consensus: Some(consensus),
        ..Setup::default()
    }
}

/// Rewrites the configuration of member `id` from ZAB to `consensus`.
fn switch(cluster: &Cluster, id: u32, consensus: &str) {
    cluster.write_config(id, |config| {
        config.replace("\"zab\"", &format!("{consensus:?}"))
    });
}

/// Runs a command that must succeed, in the directory of `dir`, and returns its standard output.
fn done(cluster: &Cluster, dir: &Cluster, line: &str) -> String {
    let (code, output, errors) = run(cluster, dir, line);
    assert_eq!(code, 0, "{line}: {errors}");
    output
}

/// Runs a command that must fail with `status`, and with `words` in its message.
fn assert_refused(cluster: &Cluster, line: &str, status: i32, words: &str) {
    let (code, _, errors) = run(cluster, cluster, line);
    assert!(
        code == status && errors.contains(words),
        "{line}: {code}: {errors}"
    );
}

#[simulated]
async fn a_peer_or_a_directory_of_another_protocol_is_refused() {
    let mut cluster = Cluster::create(on("zab"));
    switch(&cluster, 3, "multi-paxos");
    cluster.defer_init();
    cluster
        .ids()
        .into_iter()
        .for_each(|id| cluster.start_member(id));
    cluster
        .says(
            1,
            "n1 uses the consensus protocol zab, but n3 uses multi-paxos",
        )
        .await;
    cluster
        .says(3, "n3 uses the consensus protocol multi-paxos, but")
        .await;
    // The member has taken part in nothing, so its directory may still change its protocol.
    cluster.kill(3);
    switch(&cluster, 3, "zab");
    cluster.start_member(3);
    cluster.init(&[]);
    let client = cluster.retrying_client();
    let written = client.put("key", "value").await.unwrap();
    cluster.caught_up(3, written.revision).await;

    cluster.kill(3);
    let node = "node --config member3.toml";
    for other in ["raft", "multi-paxos"] {
        switch(&cluster, 3, other);
        let words = format!(
            "was written by the consensus protocol zab, but this member is configured for {other}"
        );
        assert_refused(&cluster, node, 2, &words);
    }
    for file in ["consensus", "copies/consensus"] {
        fs::remove_file(cluster.data(3).join(file)).unwrap();
    }
    switch(&cluster, 3, "raft");
    assert_refused(
        &cluster,
        node,
        4,
        "the file that names the consensus protocol is missing",
    );

    fs::remove_dir_all(cluster.data(3)).unwrap();
    let save = "backup save file --config member3.toml";
    assert_refused(&cluster, save, 4, "has no records of the key-value store");
    let restore = "member restore --config member3.toml";
    assert_refused(
        &cluster,
        restore,
        2,
        // It names the member that has answered first.
        "uses the consensus protocol zab, but this member is configured for raft",
    );
    switch(&cluster, 3, "zab");
    done(&cluster, &cluster, restore);
    cluster.start_member(3);
    cluster.kill(1);
    assert_eq!(client.get("key").await.unwrap().unwrap().value, "value");
    cluster.finish().await;
}

#[simulated(or_real_time)]
async fn a_directory_of_raft_is_refused_by_other_protocols() {
    let mut cluster = Cluster::start(Setup {
        consensus: None,
        ..Setup::default()
    });
    let written = cluster.retrying_client().put("key", "value").await.unwrap();
    cluster.caught_up(1, written.revision).await;
    cluster.kill(1);
    cluster.write_config(1, |config| format!("consensus = \"zab\"\n{config}"));
    assert_refused(
        &cluster,
        "node --config member1.toml",
        2,
        "was written by the consensus protocol raft",
    );
    // The attempt has changed nothing.
    assert!(!cluster.data(1).join("consensus").exists());
    cluster.finish().await;
}

#[simulated]
async fn features_of_raft_are_refused_by_name_on_other_protocols() {
    for consensus in chance::share(["multi-paxos", "zab"], 0, 2) {
        let mut cluster = Cluster::start(Setup {
            event_log: true,
            ..on(consensus)
        });
        cluster.retrying_client().put("key", "value").await.unwrap();
        let status = eventually("the cluster works", || async {
            let (code, output, _) = run(&cluster, &cluster, "cluster status");
            (code == 0).then_some(output)
        });
        assert_eq!(status.await.matches(consensus).count(), 3);
        let lacks =
            |feature| format!("the consensus protocol {consensus} does not support {feature}");
        assert_refused(
            &cluster,
            "cluster hand-over",
            2,
            &lacks("leadership hand-over"),
        );
        for line in [
            "member add 4",
            "member remove 3",
            "member remove 3 --force",
            "member replace 3 4",
        ] {
            assert_refused(&cluster, line, 2, &lacks("membership changes"));
        }
        let request = quorate_kv::proto::ChangeMembersRequest {
            remove: vec![3],
            ..Default::default()
        };
        let refused = cluster
            .retrying_client()
            .change_members(&request)
            .await
            .unwrap_err();
        assert!(
            refused.to_string().contains(&lacks("membership changes")),
            "{refused}"
        );

        cluster.ids().into_iter().for_each(|id| cluster.kill(id));
        assert_refused(
            &cluster,
            "node --join --config member3.toml",
            2,
            &lacks("membership changes"),
        );
        done(&cluster, &cluster, "backup save file --config member3.toml");
        assert_refused(&cluster, "conform .", 2, &lacks("quorate conform"));
        let replayed = done(&cluster, &cluster, "replay .");
        assert_eq!(replayed.matches("key-value store").count(), 3, "{replayed}");
    }
}

#[simulated(or_real_time)]
async fn backups_move_keys_tokens_and_sagas_between_protocols() {
    let first = Cluster::start(on("raft"));
    let saga = "[[step]]\ndo = [\"true\"]\nundo = [\"true\"]\n";
    fs::write(first.dir().join("saga.toml"), saga.repeat(2)).unwrap();
    let mut last_token = 0;
    let protocols = ["raft", "multi-paxos", "zab", "raft"];
    for (number, consensus) in protocols.into_iter().enumerate() {
        let next = (number > 0).then(|| Cluster::start(on(consensus)));
        let cluster = next.as_ref().unwrap_or(&first);
        let client = cluster.retrying_client();
        cluster.leader().await;
        if number > 0 {
            done(cluster, &first, "backup restore backup --timeout 60");
        }
        client
            .put(format!("key/{number}"), consensus)
            .await
            .unwrap();
        let keys = client.range("key/", "key0", 0).await.unwrap().items;
        assert!(
            keys.iter()
                .map(|item| &item.value)
                .eq(&protocols[..=number])
        );

        let session =
            quorate_coordination::Session::open(&client, std::time::Duration::from_secs(60));
        let session = session.await.unwrap();
        let hold = session.lock("lock").await.unwrap();
        assert!(
            hold.token() > last_token,
            "fencing tokens grow from one cluster to the next"
        );
        last_token = hold.token();
        hold.release().await.unwrap();

        done(
            cluster,
            &first,
            &format!("saga run order{number} saga.toml --timeout 60"),
        );
        assert_eq!(
            quorate_coordination::saga::list(&client)
                .await
                .unwrap()
                .len(),
            number + 1
        );
        done(cluster, &first, "backup save backup --timeout 60");
    }
}

/// A benchmark measures real time.
#[test]
fn the_benchmark_reports_every_figure_for_every_protocol() {
    let dir = tempfile::tempdir().unwrap();
    let line = "bench consensus --clients 1,4 --operations 100 --warmup-seconds 0 --kills 1 --timeout-seconds 60 --data . \
                --json report.json --html report.html";
    let (status, output) = crate::process::run(dir.path(), line);
    assert_eq!(status, 0, "{output}");
    let report: Value =
        serde_json::from_slice(&fs::read(dir.path().join("report.json")).unwrap()).unwrap();
    let page = fs::read_to_string(dir.path().join("report.html")).unwrap();
    for (number, name) in ["raft", "multi-paxos", "zab"].into_iter().enumerate() {
        let series = &report["protocols"][number];
        assert_eq!(series["protocol"], name);
        assert!(series["median_outage_ms"].as_f64().unwrap() > 0.0);
        // A single client's command needs a message to a follower and its answer, and a sync on two members.
        for figure in ["messages_per_command", "syncs_per_command"] {
            assert!(
                series["levels"][0][figure].as_f64().unwrap() >= 1.9,
                "{series}"
            );
        }
        assert!(page.contains(&format!("{name}, 4 clients")) && output.contains(name));
    }
    assert_eq!(
        fs::read_dir(dir.path()).unwrap().count(),
        2,
        "the members' data is removed"
    );
}
