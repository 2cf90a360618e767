//! Leadership events and leader-only jobs on running replicas.

use crate::service::inventory::Inventory;
use crate::service::{Protocol, RAFT, cluster, receive};
use parking_lot::Mutex;
use quorate::NodeId;
use quorate::replica::{LeadershipEvent, Term};
use quorate::task;
use quorate::testing::Cluster;
use quorate_test_dir::DataDir;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

on_each_protocol!(
    deposed_leader_reports_the_loss_and_its_successor,
    or_real_time
);
async fn deposed_leader_reports_the_loss_and_its_successor(protocol: Protocol) {
    let mut cluster = cluster(protocol).await;
    let (first, term, mut events) = loop {
        let leader = cluster.leader().await.unwrap();
        let mut events = cluster[leader].leadership_events();
        if let Some(LeadershipEvent::Gained { term }) = events.recv().await {
            break (leader, term, events);
        }
    };
    cluster.isolate(first);
    assert_eq!(events.recv().await, Some(LeadershipEvent::Lost { term }));
    cluster.leader().await.unwrap();
    cluster.heal_all();
    loop {
        match events.recv().await.unwrap() {
            LeadershipEvent::Following { leader, term: new } => {
                assert!(leader != first && new > term);
                break;
            }
            // A slow machine can cause a further election.
            LeadershipEvent::Gained { term: new } => {
                assert!(new > term);
                break;
            }
            event => assert_eq!(event, LeadershipEvent::NoLeader),
        }
    }
    cluster.crash(first).await.unwrap();
    while events.recv().await.is_some() {}
}

/// The jobs that run, each with its term and the state that it saw first.
type Jobs = Arc<Mutex<BTreeMap<NodeId, (Term, Inventory)>>>;

struct Registered(Jobs, NodeId);

impl Drop for Registered {
    fn drop(&mut self) {
        self.0.lock().remove(&self.1);
    }
}

on_any_protocol!(
    job_moves_with_the_leadership_and_sees_earlier_commands,
    or_real_time
);
async fn job_moves_with_the_leadership_and_sees_earlier_commands(protocol: Protocol) {
    quorate_test_dir::reserve_descriptors();
    let jobs = Jobs::default();
    let registry = jobs.clone();
    let mut cluster = Cluster::start(3, move |node, _| {
        let (shop, jobs) = (protocol(node)?, registry.clone());
        let own = shop.clone();
        task::spawn_in_test(shop.while_leader(move |term| {
            let (shop, jobs) = (own.clone(), jobs.clone());
            async move {
                let (state, _) = shop.state().await.unwrap();
                jobs.lock().insert(shop.id(), (term, state));
                let _registered = Registered(jobs, shop.id());
                std::future::pending::<()>().await;
            }
        }));
        Ok(shop)
    })
    .await
    .unwrap();
    let only_job_except = |except: Option<NodeId>| {
        let jobs = jobs.lock().clone();
        let is_only = |(id, _): &(NodeId, _)| jobs.len() == 1 && Some(*id) != except;
        jobs.clone().pop_first().filter(is_only)
    };

    let job = cluster.wait_for("a job runs", async || only_job_except(None));
    let (writer, (first_term, _)) = job.await.unwrap();
    cluster[writer].apply(receive(5)).await.unwrap();
    let first = cluster.leader().await.unwrap();
    cluster.isolate(first);
    let job = cluster.wait_for("the job has moved", async || only_job_except(Some(first)));
    let (second, (second_term, state)) = job.await.unwrap();
    assert!(second_term > first_term);
    assert_eq!(state.stock["apples"], 5);

    cluster.stop(second).await.unwrap();
    assert!(!jobs.lock().contains_key(&second));
}

#[quorate_test_macros::simulated(flavor = "current_thread")]
async fn a_job_that_panics_starts_again_in_the_same_term() {
    let cluster = cluster(RAFT).await;
    let terms = Arc::<Mutex<Vec<Term>>>::default();
    let (leader, started) = (cluster.leader().await.unwrap(), terms.clone());
    task::spawn_in_test(cluster[leader].while_leader(move |term| {
        started.lock().push(term);
        let fails = started.lock().len() < 3;
        async move {
            if fails {
                std::panic::resume_unwind(Box::new("the job has a bug"));
            }
        }
    }));
    sleep(Duration::from_secs(15)).await;
    assert_eq!(*terms.lock(), [cluster[leader].status().term; 3]);
}

fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        let copy = to.join(path.file_name().unwrap());
        match path.is_dir() {
            true => copy_dir(&path, &copy),
            false => fs::write(copy, fs::read(path).unwrap()).unwrap(),
        }
    }
}

on_each_protocol!(tokens_increase_after_each_return_to_the_same_copies);
async fn tokens_increase_after_each_return_to_the_same_copies(protocol: Protocol) {
    quorate_test_dir::reserve_descriptors();
    let tokens = Arc::<Mutex<Vec<Term>>>::default();
    let issued = tokens.clone();
    let mut cluster = Cluster::start(3, move |node, _| {
        let (shop, issued) = (protocol(node)?, issued.clone());
        task::spawn_in_test(shop.while_leader(move |token| {
            issued.lock().push(token);
            async {}
        }));
        Ok(shop)
    })
    .await
    .unwrap();
    let (ids, copies) = (cluster.ids(), DataDir::new().unwrap());
    let name = cluster.node(ids[0]).options().data.file_name();
    let name = name.unwrap().to_owned();
    let copy = |id: NodeId| copies.path().join(id.0.to_string());
    let mut highest = Term(0);
    for round in 0..3 {
        for &id in &ids {
            cluster.stop(id).await.unwrap();
            let data = cluster.dir(id).with_file_name(&name);
            if round == 0 {
                copy_dir(&data, &copy(id));
                continue;
            }
            fs::remove_dir_all(&data).unwrap();
            copy_dir(&copy(id), &data);
            fs::write(data.join("accept-older-copy"), "").unwrap();
        }
        sleep(Duration::from_secs(30)).await;
        tokens.lock().clear();
        cluster.restart(ids[0]).await.unwrap();
        cluster.restart(ids[1]).await.unwrap();
        let has_job = async || !tokens.lock().is_empty();
        cluster.wait_until("a job runs", has_job).await.unwrap();

        // The last member is accepted with a higher term than the leader's.
        sleep(Duration::from_secs(5)).await;
        cluster.restart(ids[2]).await.unwrap();
        let writes = async || cluster[ids[2]].apply(receive(1)).await.is_ok();
        cluster.wait_until("it writes", writes).await.unwrap();
        let tokens = tokens.lock();
        assert!(
            tokens.is_sorted() && tokens[0] > highest,
            "{tokens:?} follow {highest:?}"
        );
        highest = tokens[tokens.len() - 1];
    }
}
