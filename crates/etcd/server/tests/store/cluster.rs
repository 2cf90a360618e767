//! Clusters of the real program: learners, events at followers, and rights.

use crate::members::{Client, base64, eventually, kill, log, start, url};
use quorate::testing::simulate;
use quorate_tests::uses_simulation;
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep};

#[uses_simulation]
#[test]
fn a_learner_has_no_vote_until_it_is_promoted_with_its_store() {
    simulate(1, async || {
        let (mut first, voter, learner) = (start(1, 1, &[]), Client(1, ""), Client(2, ""));
        voter.put("key", "first").await;
        let added = voter
            .call(
                "cluster/member/add",
                json!({ "peerURLs": [url(2, 2380)], "isLearner": true }),
            )
            .await;
        let join = || start(2, 2, &["--initial-cluster-state=existing"]);
        // A start without the flag leaves the log of a founder, at which a promotion would fail.
        assert!(!start(2, 2, &[]).wait().unwrap().success());
        assert!(
            log(2).contains("--initial-cluster-state=existing"),
            "{}",
            log(2)
        );
        assert!(!join().wait().unwrap().success());
        assert!(log(2).contains("needs an empty directory"), "{}", log(2));
        std::fs::remove_dir_all("m2").unwrap();
        let (mut second, id) = (join(), json!({ "ID": added["member"]["ID"] }));
        let local = learner
            .call(
                "kv/range",
                json!({ "key": base64("key"), "serializable": true }),
            )
            .await;
        assert_eq!(local["kvs"][0]["value"], base64("first"));
        let refused = learner.ask("kv/put", json!({ "key": base64("key") })).await;
        assert_eq!(
            refused["message"],
            "etcdserver: rpc not supported for learner"
        );

        sleep(Duration::from_secs(3)).await;
        kill(&mut second);
        sleep(Duration::from_secs(3)).await;
        voter.put("key", "second").await;
        assert_eq!(
            voter.ask("cluster/member/promote", id.clone()).await["code"],
            9
        );

        second = join();
        assert_eq!(
            learner.call("maintenance/status", json!({})).await["isLearner"],
            true
        );
        voter.call("cluster/member/promote", id).await;
        learner.assert_has("key", "second").await;
        assert!(!log(2).contains("image imported"), "{}", log(2));
        kill(&mut second);
        assert_eq!(
            voter.ask("kv/put", json!({ "key": base64("key") })).await["code"],
            14
        );
        kill(&mut first);
    });
}

#[uses_simulation]
#[test]
fn a_user_is_added_after_a_restart_without_a_member() {
    simulate(1, async || {
        let mut members = [1, 2, 3].map(|member| start(member, 3, &[]));
        for member in 1..=3 {
            Client(member, "").put("key", "value").await;
        }
        members.iter_mut().for_each(kill);
        let mut members = [1, 2].map(|member| start(member, 3, &[]));
        Client(1, "").put("key", "value").await;
        let user = json!({ "name": "app", "password": "secret" });
        Client(1, "").call("auth/user/add", user).await;
        members.iter_mut().for_each(kill);
    });
}

/// The clock is that of the simulation.
#[uses_simulation]
#[test]
fn an_event_at_a_follower_does_not_wait_for_the_next_heartbeat() {
    simulate(1, async || {
        let mut members = [1, 2, 3].map(|it| {
            start(
                it,
                3,
                &["--heartbeat-interval=400", "--election-timeout=2000"],
            )
        });
        let leader = Client(1, "").leader().await;
        let mut watch = Client(leader % 3 + 1, "").watch("key", 0).await;
        // The concurrent writes of the start can make the leader measure its disk. It announces no commit until its next heartbeat.
        sleep(Duration::from_millis(500)).await;
        for _ in 0..5 {
            sleep(Duration::from_millis(130)).await;
            Client(leader, "").put("key", "").await;
            let answered = Instant::now();
            watch.json().await;
            assert!(
                answered.elapsed() < Duration::from_millis(40),
                "{:?}",
                answered.elapsed()
            );
        }
        members.iter_mut().for_each(kill);
    });
}

#[uses_simulation]
#[test]
fn a_token_works_at_every_member_and_after_a_restart_until_its_right_is_revoked() {
    simulate(1, async || {
        let (mut members, anybody) = ([1, 2, 3].map(|it| start(it, 3, &[])), Client(1, ""));
        let permission =
            json!({ "permType": "READWRITE", "key": base64("own"), "range_end": base64("own0") });
        for name in ["root", "anna"] {
            anybody
                .call(
                    "auth/user/add",
                    json!({ "name": name, "password": "secret" }),
                )
                .await;
            anybody.call("auth/role/add", json!({ "name": name })).await;
            anybody
                .call(
                    "auth/role/grant",
                    json!({ "name": name, "perm": permission }),
                )
                .await;
            anybody
                .call("auth/user/grant", json!({ "user": name, "role": name }))
                .await;
        }
        anybody.call("auth/enable", json!({})).await;
        let log_in = async |name, password| {
            anybody
                .ask(
                    "auth/authenticate",
                    json!({ "name": name, "password": password }),
                )
                .await
        };
        assert_eq!(log_in("anna", "wrong").await["code"], 3);
        let (root, anna) = (
            log_in("root", "secret").await,
            log_in("anna", "secret").await,
        );
        let (root, anna) = (
            root["token"].as_str().unwrap(),
            anna["token"].as_str().unwrap(),
        );
        Client(2, anna).put("own", "value").await;

        members.iter_mut().for_each(kill);
        members = [1, 2, 3].map(|it| start(it, 3, &[]));
        Client(3, anna).assert_has("own", "value").await;
        let refusal = async |token, key| {
            Client(3, token)
                .ask("kv/put", json!({ "key": base64(key) }))
                .await["message"]
                .clone()
        };
        assert_eq!(refusal("", "own").await, "etcdserver: user name is empty");
        assert_eq!(
            refusal(&anna[1..], "own").await,
            "etcdserver: invalid auth token"
        );
        assert_eq!(
            refusal(anna, "other").await,
            "etcdserver: permission denied"
        );

        let mut watch = Client(2, anna).watch("own", 0).await;
        let lock = json!({ "name": base64("own") });
        Client(1, root).call("lock/lock", lock.clone()).await;
        let has_contenders = async |count| {
            let range = json!({ "key": base64("own/"), "range_end": base64("own0") });
            Client(1, root).call("kv/range", range).await["count"] == count
        };
        let revoke = async {
            eventually("anna waits", async || has_contenders("2").await).await;
            let role = json!({ "name": "anna", "role": "anna" });
            Client(1, root).call("auth/user/revoke", role).await
        };
        let (waited, _) = tokio::join!(Client(2, anna).ask("lock/lock", lock), revoke);
        assert_eq!(waited["message"], "etcdserver: permission denied");
        eventually("her key is withdrawn", async || has_contenders("1").await).await;
        Client(1, root).put("own", "hidden").await;
        assert_eq!(watch.json().await["result"]["canceled"], true);
        assert_eq!(refusal(anna, "own").await, "etcdserver: permission denied");
        eventually("all members are ready", async || {
            Client(2, "").get("/readyz").await == "ok\n"
        })
        .await;
        members.iter_mut().for_each(kill);
    });
}

#[uses_simulation]
#[test]
fn enabling_authentication_lets_watchers_resume_and_is_logged() {
    simulate(1, async || {
        let (mut member, anybody) = (start(1, 1, &[]), Client(1, ""));
        let root = json!({ "name": "root", "password": "secret" });
        anybody.call("auth/user/add", root.clone()).await;
        anybody
            .call("auth/user/grant", json!({ "user": "root", "role": "root" }))
            .await;
        let mut token = String::new();
        // The first watcher has no token, and the second one has an outdated token.
        for revision in [2, 3] {
            let mut watch = Client(1, &token).watch("key", 0).await;
            anybody.call("auth/enable", json!({})).await;
            let login = anybody.call("auth/authenticate", root.clone()).await;
            token = login["token"].as_str().unwrap().to_owned();
            let client = Client(1, &token);
            client.put("key", "value").await;
            assert_eq!(watch.json().await["error"]["code"], 14);
            let event = client.watch("key", revision).await.json().await;
            assert_eq!(event["result"]["events"][0]["kv"]["value"], base64("value"));

            let create = json!({ "create_request": { "key": base64("key") } });
            assert_eq!(
                anybody.ask("watch", create).await["result"]["canceled"],
                true
            );
            client.call("auth/disable", json!({})).await;
        }
        let log = log(1);
        assert!(
            log.contains(r#"disabled authentication caller="root""#),
            "{log}"
        );
        assert!(
            log.contains(r#"added the user "root""#) && !log.contains("secret"),
            "{log}"
        );
        kill(&mut member);
    });
}

#[uses_simulation]
#[test]
fn an_observer_gets_each_value_of_the_leader_and_the_refusal_of_a_stranger() {
    simulate(1, async || {
        let (mut member, client) = (start(1, 1, &[]), Client(1, ""));
        let election = json!({ "name": base64("job") });
        client.put("job/1", "first").await;
        let path = "/v3/election/observe";
        let mut observer = client.open("POST", path, election.clone()).await;
        assert_eq!(
            observer.json().await["result"]["kv"]["value"],
            base64("first")
        );
        client.put("job/1", "second").await;
        assert_eq!(
            observer.json().await["result"]["kv"]["value"],
            base64("second")
        );

        let root = json!({ "name": "root", "password": "secret" });
        client.call("auth/user/add", root).await;
        let role = json!({ "user": "root", "role": "root" });
        client.call("auth/user/grant", role).await;
        client.call("auth/enable", json!({})).await;
        let refusal = client.ask("election/observe", election).await;
        assert_eq!(
            refusal["error"]["message"],
            "etcdserver: user name is empty"
        );
        kill(&mut member);
    });
}

#[uses_simulation]
#[test]
fn a_member_that_has_missed_a_replacement_forms_a_majority_with_the_new_member() {
    simulate(1, async || {
        let [mut first, mut second, mut third] = [1, 2, 3].map(|it| start(it, 3, &[]));
        let client = Client(3, "");
        Client(2, "").put("key", "old").await;
        kill(&mut second);
        sleep(Duration::from_secs(10)).await;
        let new = json!({ "peerURLs": [url(4, 2380)] });
        client.call("cluster/member/add", new).await;
        let mut fourth = start(4, 4, &["--initial-cluster-state=existing"]);
        Client(4, "").put("key", "new").await;
        sleep(Duration::from_secs(10)).await;
        let removed = json!({ "ID": 1 });
        client.call("cluster/member/remove", removed).await;
        sleep(Duration::from_secs(10)).await;
        kill(&mut first);
        kill(&mut third);

        second = start(2, 3, &[]);
        Client(2, "").assert_has("key", "new").await;
        kill(&mut second);
        kill(&mut fourth);
    });
}

#[uses_simulation]
#[test]
fn a_key_that_is_given_instead_of_its_file_is_not_logged() {
    simulate(1, async || {
        for (separator, named) in [(',', "priv-key"), (' ', "sign-method")] {
            let flag = format!("--auth-token=jwt,sign-method=HS256{separator}priv-key=s3cret");
            assert!(!start(1, 1, &[&flag]).wait().unwrap().success());
            let log = log(1);
            assert!(log.contains(named) && !log.contains("s3cret"), "{log}");
        }
    });
}
