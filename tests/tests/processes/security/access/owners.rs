//! Ids that belong to a client, and clients whose rights or tokens change while they run.

use super::*;
use quorate_coordination::saga;
use quorate_transactions::proto as transactions;

#[simulated(or_real_time)]
async fn the_next_leader_knows_the_owners_of_sessions_and_leases() {
    // Equal rights, so that only the ownership tells the two apart.
    let rules = ["shop", "other"].map(|name| listed(name, "write = ['shop/']"));
    let mut cluster = cluster_with(&rules.concat(), "");
    start(&mut cluster);
    let (shop, other) = (client(&cluster, "shop"), client(&cluster, "other"));
    // This succeeds once the leader has the versions of all members, and so stores owners.
    eventually("all members are connected", || async {
        shop.delete_prefix("shop/").await.ok()
    })
    .await;
    let (lease, _) = shop.open_lease(DEADLINE * 10).await.unwrap().unwrap();
    // The code of the answer, or the revision of the write.
    let put = async |cluster: &Cluster, name, session| {
        let address = cluster.client_address(cluster.leader().await.id);
        let mut kv = KvClient::new(channel(address, Some(name)));
        let (key, value) = ("shop/a".into(), name.to_owned().into());
        let request = write_request(session, command::Kind::Put(proto::Put { key, value }));
        match kv.write(request).await {
            Ok(written) => Some(Ok(written.into_inner().revision)),
            Err(status) => (status.code() == Code::NotFound).then_some(Err(status.code())),
        }
    };
    let session = eventually("a session is opened", || async {
        let address = cluster.client_address(cluster.leader().await.id);
        let mut kv = KvClient::new(channel(address, Some("shop")));
        let opened = kv.open_session(proto::OpenSessionRequest {}).await;
        Some(opened.ok()?.into_inner().session)
    })
    .await;
    let first = eventually("the write", || put(&cluster, "shop", session)).await;
    assert!(first.is_ok());

    cluster.kill(cluster.leader().await.id);
    let taken = eventually("an answer", || put(&cluster, "other", session)).await;
    assert_eq!(taken, Err(Code::NotFound));
    let repeated = eventually("an answer", || put(&cluster, "shop", session)).await;
    assert_eq!(repeated, first);
    assert!(is_denied(&other.keep_alive(lease).await.unwrap_err()));
    assert!(shop.keep_alive(lease).await.unwrap());
}

#[simulated]
async fn a_session_from_before_owners_were_stored_is_replaced_without_a_denial() {
    let mut cluster = Cluster::start(Setup::default());
    let at_leader = async |cluster: &Cluster| {
        let address = cluster.client_address(cluster.leader().await.id);
        KvClient::new(channel(address, Some("shop")))
    };
    let mut kv = at_leader(&cluster).await;
    let opened = kv.open_session(proto::OpenSessionRequest {}).await;
    let session = opened.unwrap().into_inner().session;
    let rules = write_rules(
        cluster.dir(),
        &format!("[anonymous]\n{}", listed("shop", "write = ['shop/']")),
    );
    for id in cluster.ids() {
        cluster.kill(id);
        cluster.write_config(id, |config| config + &rules);
    }
    start(&mut cluster);
    // The first session under the rules makes the leader store owners.
    let shop = client(&cluster, "shop");
    eventually("all members are connected", || async {
        shop.delete_prefix("shop/").await.ok()
    })
    .await;
    let (key, value) = ("shop/a".into(), "1".into());
    let request = write_request(session, command::Kind::Put(proto::Put { key, value }));
    let refusal = at_leader(&cluster).await.write(request).await.unwrap_err();
    assert_eq!(refusal.code(), Code::NotFound);
    for id in cluster.ids() {
        assert!(!cluster.log(id).contains("denied"), "{}", cluster.log(id));
    }
}

#[simulated(or_real_time)]
async fn only_its_client_gets_the_outcome_of_a_transaction() {
    let rules = ["shop", "other"].map(|name| listed(name, &format!("write = ['{name}/']")));
    let mut cluster = cluster_with(&rules.concat(), "");
    start(&mut cluster);
    cluster.leader().await;
    let stub = |name| {
        let channel = channel(cluster.client_address(1), Some(name));
        transactions::transactions_client::TransactionsClient::new(channel)
    };
    let id = eventually("an id", || async {
        let new = stub("shop").new_id(transactions::NewIdRequest {}).await;
        Some(new.ok()?.into_inner().id)
    })
    .await;
    let run = async |name: &'static str| {
        let operation = transactions::Operation {
            key: format!("{name}/a").into(),
            kind: Some(transactions::operation::Kind::Add(1)),
        };
        let (member, operations) = (1, vec![operation]);
        let shares = vec![transactions::Share { member, operations }];
        let mode = 0;
        stub(name)
            .run(transactions::RunRequest { id, shares, mode })
            .await
    };
    let outcome = async |name| {
        stub(name)
            .outcome(transactions::OutcomeRequest { id })
            .await
    };
    eventually("the transaction ends", || async { run("shop").await.ok() }).await;
    outcome("shop").await.unwrap();
    let refusals = [run("other").await.err(), outcome("other").await.err()];
    for refusal in refusals {
        assert_eq!(refusal.unwrap().code(), Code::PermissionDenied);
    }
}

#[simulated(or_real_time)]
async fn a_lock_whose_right_is_revoked_is_reported_as_denied() {
    let mut cluster = cluster_with(&listed("shop", "write = ['shop/']"), "");
    start(&mut cluster);
    let (rules, revoked) = (cluster.dir().join("access.toml"), cluster.dir().join("new"));
    fs::write(&revoked, listed("shop", "write = ['other/']")).unwrap();
    let endpoints = cluster.endpoints().join(",");
    let program = format!("sh -c 'mv {revoked:?} {rules:?}; exec sleep 600'");
    let line = format!("lock shop/l --ttl 8 --timeout 120 --endpoints {endpoints} -- {program}");
    let (succeeded, said) = run_as("shop", &line, &[]);
    let expected = "has ended: access denied: client shop lacks the right to write \"shop/l\"";
    assert!(!succeeded && said.contains(expected), "{said}");
}

#[simulated]
async fn a_denied_worker_shows_in_the_status_until_its_token_is_replaced() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("worker.token");
    fs::write(&file, "old-secret").unwrap();
    let rules = |worker| {
        ["shop", worker]
            .map(|name| listed(name, "write = ['saga/']"))
            .concat()
    };
    let worker =
        format!("[sagas]\nparticipants = ['http://127.0.0.1:1']\nauth_token_file = {file:?}\n");
    let mut cluster = cluster_with(&rules("old"), &worker);
    start(&mut cluster);
    let line = format!(
        "cluster status --endpoints {}",
        cluster.endpoints().join(",")
    );
    let status = || run_as("shop", &line, &[]);
    until("the cluster works", || status().0).await;

    write_rules(cluster.dir(), &rules("new"));
    until("the status names the worker", || {
        let (works, said) = status();
        !works && said.contains("runs no sagas: access denied")
    })
    .await;
    for id in cluster.ids() {
        cluster.says(id, "changed access rules are in use").await;
    }
    fs::write(&file, "new-secret").unwrap();
    until("the cluster works again", || status().0).await;
    // A worker marks a saga as started before it calls the participant.
    let shop = client(&cluster, "shop");
    let steps = "[[step]]\ndo = 'http://127.0.0.1:1/do'\nundo = 'http://127.0.0.1:1/undo'";
    let steps = saga::parse_steps(steps).unwrap();
    assert!(saga::begin(&shop, "order", steps).await.unwrap());
    eventually("a worker starts the saga", || async {
        let item = shop.get("saga/order").await.unwrap()?;
        let text = String::from_utf8_lossy(&item.value);
        text.contains("\"started\":true").then_some(())
    })
    .await;
}
