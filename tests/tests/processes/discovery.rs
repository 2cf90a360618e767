//! Running clients learn the members, and outlive those that they were started with.

use std::time::Duration;

use quorate::NodeId;
use quorate_client::{ClientOptions, Credentials, Members};
use quorate_kv::proto::kv_client::KvClient;
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::simulated;
use quorate_tests::wait::{DEADLINE, eventually, until};

#[simulated]
async fn clients_of_all_services_outlive_their_only_endpoint() {
    let mut cluster = Cluster::start(Setup::default());
    cluster.leader().await;
    let only = || [cluster.client_address(1).to_owned()];
    let options = ClientOptions {
        timeout: DEADLINE,
        attempt_timeout: Duration::from_secs(2),
    };
    let kv_options = quorate_kv::ClientOptions {
        timeout: DEADLINE,
        ..Default::default()
    };
    let store = quorate_kv::Client::new(only(), kv_options).unwrap();
    let mut watch = store.watch("", "").await.unwrap();
    let registers = quorate_register::Client::new(only(), options).unwrap();
    registers.propose("job", "anna").await.unwrap();
    let feed = quorate_feed::Client::new(only(), options).unwrap();
    feed.publish("anna", ["first"]).await.unwrap();
    let stores = quorate_transactions::Client::new(only(), options).unwrap();
    assert_eq!(stores.list(NodeId(2)).await.unwrap(), []);

    // The clients do not show what they have learned. A witness that starts later learns it no sooner, and a second
    // witness leaves them another whole interval.
    for _ in 0..2 {
        let witness = Members::with_credentials(only(), Credentials::default(), KvClient::new);
        let witness = witness.unwrap().discovering();
        witness.mark_used();
        until("the members are learned", || witness.all().len() == 3).await;
    }
    cluster.signal(1, rustix::process::Signal::TERM);
    cluster.ended(1).await;
    cluster.retrying_client().put("key", "value").await.unwrap();
    assert_eq!(watch.next().await.unwrap().key, "key");
    assert_eq!(registers.read("job").await.unwrap().unwrap(), "anna");
    assert_ne!(
        feed.publish("anna", ["second"]).await.unwrap().member,
        NodeId(1)
    );
    assert_ne!(stores.new_id(None).await.unwrap().coordinator(), NodeId(1));
}

#[simulated(or_real_time)]
async fn an_address_that_leads_to_another_cluster_is_not_adopted() {
    let mut cluster = Cluster::start(Setup::default());
    cluster.leader().await;
    cluster.kill(3);
    let mut other = Cluster::create(Setup::default());
    let (own, announced) = (
        other.client_address(3).to_owned(),
        cluster.client_address(3),
    );
    for id in other.ids() {
        other.write_config(id, |config| config.replace(&own, announced));
        other.start_member(id);
    }
    eventually("the other cluster answers there", || cluster.status(3)).await;
    let endpoint = [cluster.client_address(1)];
    let members =
        Members::with_credentials(endpoint, Credentials::default(), KvClient::new).unwrap();
    eventually("member 2 is learned", || async {
        members.discover().await;
        (members.all().len() > 1).then_some(())
    })
    .await;
    let known: Vec<String> = members
        .all()
        .into_iter()
        .map(|(address, _)| address)
        .collect();
    assert_eq!(known, [1, 2].map(|id| cluster.client_address(id)));
}
