//! A cluster that is upgraded to a version 2 with a mistake.

use super::faulty::{self, Faulty, MIGRATED_AT, REJECT};
use super::{GROUP, IDS, KINDS, Kind, RAFT, Release, Service, old, urgent};
use quorate::node::{Finding, StoppedMember};
use quorate::protocol::raft::Raft;
use quorate::replica::SalvageError;
use quorate::stored::Ordered;
use quorate::testing::{ClusterError, ClusterOptions, Program};
use quorate::{NodeId, Replica, RequestError};
use quorate_test_macros::simulated;
use std::time::Duration;
use tokio::time::sleep;

type Cluster = quorate::testing::Cluster<Program<Service<old::Queue>, Service<Faulty>>>;

const ONE: NodeId = IDS[0];

/// Three members of version 1 that have these jobs.
async fn with_jobs(kind: Kind, jobs: &[&str]) -> Cluster {
    quorate_test_dir::reserve_descriptors();
    let cluster = Cluster::start_two_versions(
        ClusterOptions::new(3),
        move |node, dir| RAFT.0(node, dir, kind),
        move |node, dir| Service::start::<Raft<Faulty>, Raft<Ordered>>(node, dir, kind),
    );
    let cluster = cluster.await.unwrap();
    cluster.ready(ONE).await.unwrap();
    for job in jobs {
        let push = old::Queue::push((*job).to_owned());
        cluster[ONE].as_old().apply(push).await.unwrap();
    }
    cluster
}

async fn upgrade_all(cluster: &mut Cluster) {
    for id in IDS {
        cluster.upgrade(id).await.unwrap();
        cluster.ready(id).await.unwrap();
    }
}

fn failure(cluster: &Cluster, id: NodeId) -> Option<Finding> {
    let findings = match cluster[id].as_new() {
        Service::InMemory(replica) => replica.findings(),
        Service::OnDisk(replica) => replica.findings(),
    };
    findings
        .into_iter()
        .find(|it| it.kind == "migration_failed")
}

async fn first_store_fault(cluster: &Cluster) -> String {
    let fault = |id| match cluster[id].as_new() {
        Service::OnDisk(replica) => replica.store_status().fault,
        Service::InMemory(_) => None,
    };
    let find = async || IDS.into_iter().find_map(fault);
    cluster.wait_for("a fault", find).await.unwrap()
}

async fn assert_serves_version_1(cluster: &Cluster, reason: &str) {
    let find = async || IDS.into_iter().find_map(|id| failure(cluster, id));
    let finding = cluster.wait_for("a finding", find).await.unwrap();
    assert!(finding.message.contains(reason), "{finding}");
    // The leader has time for further attempts.
    sleep(Duration::from_secs(12)).await;
    for id in IDS {
        let service = cluster[id].as_new();
        service.apply(Faulty::push(id.to_string())).await.unwrap();
        assert_eq!(service.version().await, Ok(1));
    }
    let refused = cluster[ONE].as_new().apply(urgent()).await;
    assert!(
        matches!(refused, Err(RequestError::NotInEffect(_))),
        "{refused:?}"
    );
}

#[simulated(flavor = "current_thread")]
async fn failed_migration_leaves_version_1_serving_and_the_way_back_open() {
    for (kind, mistake, reason) in [
        (Kind::InMemory, faulty::PANICS, "a job has no owner"),
        (Kind::OnDisk, faulty::PANICS, "a job has no owner"),
        (Kind::OnDisk, faulty::STORE_FAILS, "no such column"),
        (Kind::OnDisk, faulty::STORE_REFUSES, "was refused"),
    ] {
        let mut cluster = with_jobs(kind, &[mistake]).await;
        upgrade_all(&mut cluster).await;
        assert_serves_version_1(&cluster, reason).await;
        assert!(IDS.into_iter().all(|id| failure(&cluster, id).is_some()));
        for id in IDS {
            cluster.downgrade(id).await.unwrap();
            cluster.ready(id).await.unwrap();
        }
        assert_eq!(cluster[ONE].as_old().queue().await.unwrap().jobs.len(), 4);
    }
}

#[simulated(flavor = "current_thread")]
async fn store_that_panics_in_the_undo_of_a_trial_stops_and_keeps_its_data() {
    let mut cluster = with_jobs(Kind::OnDisk, &[faulty::UNDO_PANICS]).await;
    for id in IDS {
        cluster.upgrade(id).await.unwrap();
    }
    let fault = first_store_fault(&cluster).await;
    assert_eq!(fault, "the store panicked: the undo log is empty");
    for id in IDS {
        cluster.downgrade(id).await.unwrap();
    }
    for id in IDS {
        cluster.ready(id).await.unwrap();
        assert_eq!(cluster[id].as_old().queue().await.unwrap().jobs.len(), 1);
    }
}

#[simulated(flavor = "current_thread")]
async fn version_changes_once_a_command_has_corrected_the_data() {
    for kind in KINDS {
        let mut cluster = with_jobs(kind, &[faulty::PANICS]).await;
        upgrade_all(&mut cluster).await;
        let has_failed = async || failure(&cluster, ONE).is_some();
        cluster.wait_until("a finding", has_failed).await.unwrap();
        let repair = Faulty::push(faulty::REPAIR.to_owned());
        cluster[ONE].as_new().apply(repair).await.unwrap();
        for id in IDS {
            let has_changed = async || cluster[id].as_new().version().await == Ok(2);
            cluster.wait_until("a change", has_changed).await.unwrap();
            assert_eq!(failure(&cluster, id), None);
        }
        // The trials have had no effect.
        let jobs = cluster[ONE].as_new().queue().await.unwrap().0.jobs;
        assert_eq!(jobs.len(), if kind == Kind::OnDisk { 2 } else { 1 });
    }
}

#[simulated(flavor = "current_thread")]
async fn leader_tries_the_migration_although_all_members_have_promised() {
    let mut cluster = with_jobs(Kind::InMemory, &[faulty::PANICS]).await;
    for id in IDS {
        let data = cluster.dir(id).with_file_name("node");
        std::fs::write(data.join("version-1"), "2\n").unwrap();
    }
    upgrade_all(&mut cluster).await;
    assert_serves_version_1(&cluster, "a job has no owner").await;
}

#[simulated(flavor = "current_thread")]
async fn rejected_change_is_not_proposed_again() {
    let mut cluster = with_jobs(Kind::OnDisk, &[faulty::COMMIT_FAILS]).await;
    for id in IDS {
        cluster.upgrade(id).await.unwrap();
    }
    first_store_fault(&cluster).await;

    *REJECT.lock() = *MIGRATED_AT.lock();
    for id in IDS {
        cluster.restart(id).await.unwrap();
    }
    assert_serves_version_1(&cluster, "still runs with the option `reject`").await;
}

#[simulated(flavor = "current_thread")]
async fn cluster_refuses_a_program_that_replays_the_log_under_a_new_rule() {
    let mut cluster = with_jobs(Kind::InMemory, &[faulty::EARLY_RULE; 2]).await;
    cluster.upgrade(ONE).await.unwrap();
    let error = cluster.ready(ONE).await.unwrap_err();
    assert!(
        matches!(error, ClusterError::ProgramsDiffer { new: ONE, .. }),
        "{error}"
    );
}

#[simulated(flavor = "current_thread")]
async fn salvage_refuses_a_state_that_a_new_group_would_migrate_again() {
    let mut cluster = with_jobs(Kind::InMemory, &[faulty::MIGRATES_AGAIN]).await;
    let data = |cluster: &Cluster| cluster.dir(ONE).with_file_name("node");
    // A newer program reads a state of version 1 without migrating it.
    cluster.stop(ONE).await.unwrap();
    let (state, _) = Replica::salvage(&data(&cluster), GROUP, Faulty::default()).unwrap();
    assert_eq!((state.0.jobs.len(), state.0.pushed), (1, None));

    upgrade_all(&mut cluster).await;
    cluster[ONE].as_new().apply(urgent()).await.unwrap();
    cluster.stop(ONE).await.unwrap();
    let data = data(&cluster);
    let error = Replica::salvage(&data, GROUP, Faulty::default()).unwrap_err();
    assert!(
        matches!(error, SalvageError::MigratesAgain { version: 2, .. }),
        "{error}"
    );
    let error = Replica::salvage(&data, GROUP, old::Queue::default()).unwrap_err();
    assert!(matches!(error, SalvageError::Unreadable(_)), "{error}");
    let stopped = StoppedMember::open(&data).unwrap();
    let read = stopped.state_with_version::<Raft<Faulty>, _>(GROUP, Faulty::default());
    let (state, _, version) = read.unwrap();
    assert_eq!((state.0.pushed, version), (Some(2), 2));
}
