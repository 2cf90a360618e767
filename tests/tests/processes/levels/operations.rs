//! Key spaces as an operator meets them: refusals, conflicts, limits, metrics, backups and membership changes.

use super::{client_at, define};
use quorate_kv::spaces::{Conflicts, Kind, Quorum, Settings};
use quorate_kv::{ClientError, Context, Level, VALUE_BYTES_MAX};
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::http;
use quorate_tests::simulated;
use quorate_tests::wait::{DEADLINE, eventually};
use rustix::process::Signal;
use serde_json::Value;
use std::time::Duration;

/// Runs `quorate` in the cluster's directory. Returns the exit status, standard output and standard error.
pub(super) fn run(cluster: &Cluster, line: &str) -> (i32, String, String) {
    crate::backups::run(cluster, cluster, line)
}

/// The output of a command that must succeed.
pub(super) fn done(cluster: &Cluster, line: &str) -> String {
    let (code, out, errors) = run(cluster, &format!("{line} --timeout 120"));
    assert_eq!(code, 0, "{line}: {errors}");
    out.trim_end().to_owned()
}

pub(super) fn refused(cluster: &Cluster, line: &str, reason: &str) {
    let (code, _, errors) = run(cluster, line);
    assert!(code > 0 && errors.contains(reason), "{line}: {errors}");
}

pub(super) fn with_conflicts(conflicts: Conflicts) -> Settings {
    let mut settings = Settings::default();
    settings.conflicts = Some(conflicts);
    settings
}

/// Writes `key` at member `id`, without waiting for another one.
async fn put(cluster: &Cluster, id: u32, key: &'static str, value: &'static str) {
    let client = client_at(cluster, id, DEADLINE).at(Level::Eventual);
    client.put(key, value).await.unwrap();
}

/// Waits until member `id` has exactly these `values` of `key`.
async fn has(cluster: &Cluster, id: u32, key: &'static str, values: &[&str]) {
    let client = client_at(cluster, id, DEADLINE).at(Level::Eventual);
    eventually(&format!("member {id} has {key} = {values:?}"), || async {
        let found = client.entry(key).await.unwrap().entries;
        let found = found.iter().flat_map(|entry| &entry.values);
        found.eq(values).then_some(())
    })
    .await;
}

#[simulated]
async fn impossible_levels_and_contradictory_spaces_are_refused_with_the_reason() {
    let cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    define(&client, "cart/", Kind::Ap, Settings::default()).await;
    done(&cluster, "kv put user/anna 1");
    done(&cluster, "kv put cart/anna tea --level eventual");
    let no_order = "no linearizable or sequential level";
    for (line, reason) in [
        // Without --level, these make the same calls as released clients.
        ("get cart/anna", no_order),
        ("put cart/anna milk", no_order),
        ("range --prefix cart/", no_order),
        ("get cart/anna --level linearizable", no_order),
        ("put cart/anna milk --level sequential", no_order),
        ("cas cart/anna --absent 1 --level causal", "one order"),
        ("put cart/anna 1 --ttl 9 --level causal", "times to live"),
        ("delete --prefix cart/", "cannot be deleted atomically"),
        ("watch --prefix cart/", "cannot be watched"),
        ("get user/anna --level strong", "is not a level"),
        ("watch --level causal", "--level applies only to"),
        ("space define a/ --kind ap --quorum all", "has no quorum"),
        ("space define a/ --kind cp --max-lag 9", "no maximum lag"),
        ("space define a/ --kind ap --max-lag 0", "not available"),
        ("space define a/ --kind cp --quorum 1", "not a majority"),
        ("space define a/ --kind cp --quorum 4", "never be reached"),
        ("space define a/ --kind single-site", "of one member"),
        ("space define cart/b --kind ap", "would overlap"),
        ("space define cart/ --kind cp", "remove the space first"),
        ("space define user/ --kind ap", "must begin empty"),
        ("space define saga/ --kind ap", "built-in service"),
        ("space define s --kind ap", "built-in service"),
        ("space define saga/a --kind ap", "built-in service"),
        ("space remove cart/", "--delete-keys"),
        ("space remove cart", "no such key space"),
        (
            "put cart/anna 1 --level causal --context x",
            "not a context",
        ),
    ] {
        refused(&cluster, &format!("kv {line}"), reason);
    }
    assert_eq!(done(&cluster, "kv space list").lines().count(), 1);

    // A range that is wider than an AP space says that it lacks its keys.
    let (code, out, errors) = run(&cluster, "kv range");
    assert!(code == 0 && out.contains("user/anna") && !out.contains("cart/"));
    assert!(errors.contains("key space cart/ are left out"), "{errors}");
    let all = client.at(Level::Eventual).entries("", "", 0).await.unwrap();
    assert_eq!(all.left_out[0].prefix, "cart/");

    // The keys of a removed space do not return with its prefix, and a client notices the new write path.
    done(&cluster, "kv space remove cart/ --delete-keys");
    let causal = client.at(Level::Causal);
    assert!(causal.put("cart/ben", "1").await.unwrap().revision > 0);
    causal.delete("cart/ben").await.unwrap();
    done(&cluster, "kv space define cart/ --kind ap");
    assert_eq!(causal.put("cart/ben", "2").await.unwrap().revision, 0);
    assert_eq!(causal.get("cart/anna").await.unwrap(), None);
    cluster.finish().await;
}

#[simulated]
async fn commands_keep_a_session_and_each_policy_resolves_a_partitions_conflicts() {
    let cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    for (prefix, conflicts) in [
        ("last/", Conflicts::LastWriterWins),
        ("fields/", Conflicts::MergeFields),
        ("all/", Conflicts::Siblings),
    ] {
        define(&client, prefix, Kind::Ap, with_conflicts(conflicts)).await;
    }
    put(&cluster, 1, "fields/k", r#"{"a":0,"b":0}"#).await;
    has(&cluster, 3, "fields/k", &[r#"{"a":0,"b":0}"#]).await;
    refused(&cluster, "kv put fields/k 7 --level eventual", "JSON");

    cluster.partition(3, true);
    for (id, value, object) in [(1, "1", r#"{"a":1,"b":0}"#), (3, "3", r#"{"a":0,"b":3}"#)] {
        put(&cluster, id, "last/k", value).await;
        put(&cluster, id, "all/k", value).await;
        put(&cluster, id, "fields/k", object).await;
    }
    let at = |id| format!("--endpoints {}", cluster.client_address(id));
    let in_session = "--level causal --session anna";
    done(
        &cluster,
        &format!("kv put last/own 1 {in_session} {}", at(1)),
    );
    let own = format!("kv get last/own {}", at(3));
    assert_eq!(run(&cluster, &format!("{own} --level eventual")).0, 1);
    // The isolated member refuses, and the command finds one that has the session's write.
    assert_eq!(done(&cluster, &format!("{own} {in_session}")), "1");

    cluster.all_links().cut(false);
    for id in cluster.ids() {
        has(&cluster, id, "last/k", &["3"]).await;
        has(&cluster, id, "fields/k", &[r#"{"a":1,"b":3}"#]).await;
        has(&cluster, id, "all/k", &["1", "3"]).await;
    }
    let larger = |one: &[u8], other: &[u8]| one.max(other).to_vec();
    let merging = client.at(Level::Eventual).merging_with(larger);
    assert_eq!(merging.get("all/k").await.unwrap().unwrap().value, "3");
    let read = done(&cluster, "kv get all/k --level eventual --json");
    let read: Value = serde_json::from_str(&read).unwrap();
    assert_eq!(read["siblings"][1]["value"], "3");
    put(&cluster, 1, "all/k", "later").await;
    let context = read["context"].as_str().unwrap();
    let replace = format!("kv put all/k 1+3 --level eventual --context {context}");
    done(&cluster, &replace);
    has(&cluster, 3, "all/k", &["later", "1+3"]).await;

    let page = "kv range --prefix last/ --level causal --session anna --limit 1";
    assert!(done(&cluster, page).ends_with("last/k  3"));
    assert!(done(&cluster, &format!("{page} --after last/k")).ends_with("last/own  1"));
    done(&cluster, &format!("kv delete last/k {in_session}"));
    has(&cluster, 3, "last/k", &[]).await;

    let other = Cluster::start(Setup::default());
    other.leader().await;
    let (code, _, errors) =
        crate::backups::run(&other, &cluster, &format!("kv get k {in_session}"));
    assert!(code > 0 && errors.contains("another cluster"), "{errors}");
    cluster.finish().await;
}

#[simulated]
async fn the_maximum_lag_and_the_limits_refuse_writes_and_show_in_metrics() {
    let mut cluster = Cluster::create(Setup::default());
    let [[metrics, _]] = cluster.more_addresses();
    cluster.write_config(1, |config| format!("metrics = \"{metrics}\"\n{config}"));
    for id in cluster.ids() {
        cluster.start_member(id);
    }
    let reports = async |line: &str| {
        eventually(line, || async {
            let answer = http::agent()
                .get(format!("http://{metrics}/metrics"))
                .call();
            let text = answer.unwrap().body_mut().read_to_string().unwrap();
            text.lines().any(|it| it == line).then_some(())
        })
        .await;
    };
    let (client, mut bounded) = (cluster.retrying_client(), Settings::default());
    bounded.max_lag = Some(2);
    define(&client, "lag/", Kind::Ap, bounded).await;
    define(
        &client,
        "all/",
        Kind::Ap,
        with_conflicts(Conflicts::Siblings),
    )
    .await;
    reports("quorate_kv_spaces{kind=\"ap\"} 2").await;

    cluster.partition(1, true);
    put(&cluster, 1, "lag/a", "1").await;
    put(&cluster, 1, "lag/b", "2").await;
    let hasty = client_at(&cluster, 1, Duration::from_secs(1)).at(Level::Eventual);
    let lagging = eventually("the member answers", || async {
        let error = hasty.put("lag/c", "3").await.unwrap_err().to_string();
        (!error.contains("no answer within")).then_some(error)
    });
    let lagging = lagging.await;
    assert!(lagging.contains("lag"), "{lagging}");
    reports("quorate_kv_ap_lag_writes{peer=\"2\"} 2").await;
    reports("quorate_kv_ap_unreplicated_writes 2").await;
    cluster.all_links().cut(false);
    put(&cluster, 1, "lag/c", "3").await;
    reports("quorate_kv_ap_keys 3").await;

    let client = client_at(&cluster, 1, DEADLINE).at(Level::Eventual);
    let too_long = client.put("all/k", vec![0; VALUE_BYTES_MAX + 1]).await;
    assert!(matches!(too_long, Err(ClientError::Invalid(_))));
    let adding = client.replacing(Context::default());
    for sibling in 0..32 {
        adding.put("all/k", sibling.to_string()).await.unwrap();
    }
    let error = adding.put("all/k", "32").await.unwrap_err().to_string();
    assert!(error.contains("siblings"), "{error}");

    // The keys of a removed space are freed on every member.
    client.remove_space("all/", true).await.unwrap();
    reports("quorate_kv_ap_keys 3").await;
    cluster.finish().await;
}

#[simulated]
async fn a_full_disk_refuses_available_writes_but_not_reads_or_deletes() {
    let cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    define(&client, "cart/", Kind::Ap, Settings::default()).await;
    put(&cluster, 1, "cart/a", "1").await;
    cluster.host(1).limit_disk(Some(0));
    let client = client_at(&cluster, 1, Duration::from_secs(3)).at(Level::Eventual);
    let refusal = eventually("the write is refused", || async {
        client.put("cart/b", "2").await.err()
    });
    assert!(refusal.await.to_string().contains("is nearly full"));
    has(&cluster, 1, "cart/a", &["1"]).await;
    assert!(client.delete("cart/a").await.unwrap().existed);
    cluster.host(1).limit_disk(None);
    cluster.finish().await;
}

#[simulated]
async fn a_quorum_of_all_needs_every_member_on_each_consensus_protocol() {
    for consensus in ["raft", "multi-paxos", "zab"] {
        let mut cluster = Cluster::start(Setup {
            consensus: Some(consensus),
            ..Setup::default()
        });
        let (client, mut all) = (cluster.retrying_client(), Settings::default());
        all.quorum = Some(Quorum::All);
        define(&client, "bank/", Kind::Cp, all).await;
        client.put("bank/anna", "1").await.unwrap();
        for id in cluster.ids() {
            let local = client_at(&cluster, id, DEADLINE).at(Level::Eventual);
            assert!(local.get("bank/anna").await.unwrap().is_some());
        }
        all.timeout = Some(Duration::from_millis(300));
        define(&client, "bank/", Kind::Cp, all).await;
        cluster.kill(cluster.leader().await.id % 3 + 1);
        client.put("other", "1").await.unwrap();
        // These end by the space's timeout, not by the client's.
        let write = client.at(Level::Linearizable);
        assert!(write.put("bank/anna", "2").await.is_err());
        refused(&cluster, "kv put bank/anna 3 --timeout 3600", "quorum");
        cluster.finish().await;
    }
}

#[simulated]
async fn backups_have_the_spaces_and_their_siblings() {
    let mut old = Cluster::start(Setup::default());
    let client = old.retrying_client();
    define(
        &client,
        "cart/",
        Kind::Ap,
        with_conflicts(Conflicts::Siblings),
    )
    .await;
    done(&old, "kv space define bank/ --kind cp --quorum all");
    done(&old, "kv put bank/anna 100");
    old.partition(3, true);
    put(&old, 1, "cart/anna", "tea").await;
    put(&old, 3, "cart/anna", "cake").await;
    let majority = [1, 2].map(|id| old.client_address(id)).join(",");
    let partial = format!("backup save partial --timeout 120 --endpoints {majority}");
    let (code, _, errors) = run(&old, &partial);
    assert!(code == 1 && errors.contains("not reached: 1"), "{errors}");
    let keys = format!("kv snapshot save keys --timeout 120 --endpoints {majority}");
    let (code, _, errors) = run(&old, &keys);
    assert!(code == 1 && errors.contains("'ap-spaces'"), "{errors}");
    old.all_links().cut(false);
    eventually("a backup reaches all members", || async {
        let saved = done(
            &old,
            "backup save running --json --without absent-members --without transactions",
        );
        let saved: Value = serde_json::from_str(&saved).unwrap();
        (saved["unreached_members"] == 0).then(|| assert_eq!(saved["available_values"], 2))
    })
    .await;
    has(&old, 3, "cart/anna", &["tea", "cake"]).await;
    let spaces = done(&old, "kv space list");
    old.kill(1);
    old.kill(2);
    old.signal(3, Signal::TERM);
    old.ended(3).await;
    let config = old.config(3).display().to_string();
    done(&old, &format!("backup save survivor --config {config}"));

    for file in ["running", "survivor"] {
        let new = Cluster::start(Setup::default());
        // A space that is not in the file is a conflict.
        define(
            &new.retrying_client(),
            "bank/",
            Kind::Ap,
            Settings::default(),
        )
        .await;
        let restore = format!("backup restore {}", old.dir().join(file).display());
        refused(&new, &restore, "the key space bank/ differs");
        done(&new, &format!("{restore} --replace"));
        has(&new, 2, "cart/anna", &["tea", "cake"]).await;
        // A restore can be repeated, until a client changes a value.
        done(&new, &restore);
        assert_eq!(done(&new, "kv space list"), spaces);
        assert_eq!(done(&new, "kv get bank/anna"), "100");
        put(&new, 2, "cart/anna", "milk").await;
        refused(&new, &restore, "cart/anna");
        new.finish().await;
    }
}

#[simulated]
async fn a_member_is_not_removed_while_only_it_has_a_write() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    define(&client, "cart/", Kind::Ap, Settings::default()).await;
    cluster.partition(3, true);
    put(&cluster, 3, "cart/anna", "tea").await;
    client.put("key", "1").await.unwrap();
    refused(&cluster, "member remove 3", "1 writes in AP key spaces");
    cluster.all_links().cut(false);
    eventually("the member is removed", || async {
        (run(&cluster, "member remove 3").0 == 0).then_some(())
    })
    .await;
    cluster.kill(3);
    has(&cluster, 1, "cart/anna", &["tea"]).await;
    cluster.finish().await;
}

#[simulated]
async fn available_keys_survive_a_lost_disk_and_the_replacement_of_all_members() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    define(&client, "cart/", Kind::Ap, Settings::default()).await;
    put(&cluster, 2, "cart/anna", "tea").await;
    has(&cluster, 1, "cart/anna", &["tea"]).await;
    cluster.kill(2);
    std::fs::remove_dir_all(cluster.data(2)).unwrap();
    assert!(cluster.restore(2).status.success());
    cluster.start_member(2);
    has(&cluster, 2, "cart/anna", &["tea"]).await;
    // The new disk does not reuse the numbers of the lost one's writes.
    put(&cluster, 2, "cart/ben", "cake").await;

    done(&cluster, "kv space define bank/ --kind cp --quorum 3");
    refused(&cluster, "member remove 3", "change the key space");
    done(&cluster, "kv space remove bank/");
    done(&cluster, "member remove 2 3");
    done(&cluster, "kv space define site/ --kind single-site");
    done(&cluster, "kv put site/a 1");
    let new = cluster.join_member(&[1]);
    refused(&cluster, "member add 4 --timeout 120", "single-site");
    done(&cluster, "member replace 1 4");
    cluster.kill(1);
    has(&cluster, new, "cart/anna", &["tea"]).await;
    has(&cluster, new, "cart/ben", &["cake"]).await;
    has(&cluster, new, "site/a", &["1"]).await;
    put(&cluster, new, "cart/carla", "milk").await;
}
