//! A cluster that exports its spans, with a client of each service, for the tables of waits and failures.

use super::{exporting_members, variables};
use crate::levels::{client_at, define};
use quorate::NodeId;
use quorate_coordination::Session;
use quorate_coordination::saga::{self, Caller};
use quorate_kv::spaces::{Kind, Quorum, Settings};
use quorate_kv::{Client, Level};
use quorate_tests::cluster::Cluster;
use quorate_tests::collector::Collector;
use quorate_tests::wait::{DEADLINE, eventually};
use quorate_transactions::{Mode, Operation, Outcome, Share};
use std::pin::Pin;
use std::time::Duration;

/// Injects a fault, makes a request in a new trace, and returns the id of that trace. It runs when its row is reached.
pub(super) type Case<'a> = Pin<Box<dyn Future<Output = String> + 'a>>;

pub(super) fn case<'a>(run: impl Future<Output = String> + 'a) -> Case<'a> {
    Box::pin(run)
}

/// The keys in the AP space, and in the CP space whose quorum is all members.
pub(super) const AVAILABLE: &str = "ap/secret";
pub(super) const AT_ALL: &str = "all/secret";

/// The clients that are bound to one member use the leader, except for those that say otherwise.
pub(super) struct Services {
    pub(super) cluster: Cluster,
    pub(super) leader: u32,
    pub(super) near: u32,
    /// The follower whose links and disk get the faults of one member.
    pub(super) far: u32,
    pub(super) store: Client,
    pub(super) at_far: Client,
    pub(super) registers: quorate_register::Client,
    pub(super) transactions: quorate_transactions::Client,
    pub(super) feed: quorate_feed::Client,
    pub(super) sessions: [Session; 2],
}

impl Services {
    pub(super) async fn start(collector: &Collector) -> Self {
        let cluster = exporting_members(&variables(&collector.grpc, "grpc"));
        let leader = cluster.leader().await.id;
        let (near, far) = (cluster.others(leader)[0], cluster.others(leader)[1]);
        let store = client_at(&cluster, leader, DEADLINE);
        define(&store, "ap/", Kind::Ap, Settings::default()).await;
        let mut all = Settings::default();
        (all.quorum, all.timeout) = (Some(Quorum::All), Some(Duration::from_secs(1)));
        define(&store, "all/", Kind::Cp, all).await;
        let options = quorate_client::ClientOptions {
            timeout: DEADLINE,
            attempt_timeout: DEADLINE,
        };
        let at_leader = || [cluster.client_address(leader)];
        let open = async || Session::open(&store, DEADLINE).await.unwrap();
        let services = Services {
            at_far: client_at(&cluster, far, DEADLINE),
            registers: quorate_register::Client::new(at_leader(), options).unwrap(),
            transactions: quorate_transactions::Client::new(cluster.endpoints(), options).unwrap(),
            feed: quorate_feed::Client::new(at_leader(), options).unwrap(),
            sessions: [open().await, open().await],
            store,
            cluster,
            leader,
            near,
            far,
        };
        // The first requests of a client connect, and fetch the definitions of the key spaces.
        let commit = || async { (services.add().await == Outcome::Committed).then_some(()) };
        eventually("the members are connected", commit).await;
        services
            .after_write(AVAILABLE)
            .await
            .get(AVAILABLE)
            .await
            .unwrap();
        services.feed.publish("secret", ["secret"]).await.unwrap();
        services
    }

    /// Ends all faults, and lets the members catch up.
    pub(super) async fn heal(&self) {
        self.cluster.all_links().cut(false);
        self.cluster.all_links().delay(Duration::ZERO);
        self.slow_disks(&self.cluster.ids(), Duration::ZERO);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    pub(super) fn slow_disks(&self, ids: &[u32], delay: Duration) {
        for id in ids {
            self.cluster.host(*id).slow_disk(delay);
        }
    }

    /// Delays the messages of member `id` in each direction.
    pub(super) fn slow_links(&self, id: u32, delay: Duration) {
        self.cluster
            .links(id, &self.cluster.others(id))
            .delay(delay);
    }

    /// Writes `key` at the leader. Returns a client of the far member whose session depends on that write.
    pub(super) async fn after_write(&self, key: &'static str) -> Client {
        let writer = self.store.at(Level::Causal);
        writer.put(key, "secret").await.unwrap();
        (self.at_far.at(Level::Causal)).in_session_of(writer.session_token())
    }

    /// Runs a transaction of the two followers, which the leader coordinates.
    pub(super) async fn transact(&self, near: Operation, far: Operation) -> Outcome {
        let shares = [(self.near, near), (self.far, far)].map(|(id, operation)| Share {
            member: NodeId(id),
            operations: vec![operation],
        });
        let id = self.transactions.new_id(Some(NodeId(self.leader))).await;
        let run = self.transactions.run(id.unwrap(), &shares, Mode::Blocking);
        run.await.unwrap()
    }

    pub(super) async fn add(&self) -> Outcome {
        let add = || Operation::add("secret", 1);
        self.transact(add(), add()).await
    }

    /// Runs a saga of one step, with at most four attempts that each take at most `timeout`.
    pub(super) async fn saga(&self, url: &str, timeout: Duration) {
        self.saga_of(&format!("{url:?}"), timeout).await;
    }

    /// Like [`Services::saga`], for an action in TOML.
    pub(super) async fn saga_of(&self, action: &str, timeout: Duration) {
        let steps = saga::parse_steps(&format!("[[step]]\ndo = {action}\nundo = []\n")).unwrap();
        let (name, caller) = (
            format!("secret-{}", rand::random::<u64>()),
            Caller::new(4, timeout, None).limited_to(&saga::Allowed::All),
        );
        let run = saga::run(&self.sessions[0], &name, steps, &caller);
        run.await.unwrap().unwrap();
    }
}
