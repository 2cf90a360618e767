//! Rolling upgrades.

use super::{
    Cluster, GROUP, IDS, KINDS, Kind, Member, OnDisk, Protocol, RAFT, Service, cluster, cut_logs,
    new, push, queue, upgrade, urgent, wait_for_version_2,
};
use quorate::replica::Observer;
use quorate::stored::{Salvage, StoreOptions, StoredReplica};
use quorate::{NodeId, RequestError};
use quorate_test_macros::simulated;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const ONE: NodeId = IDS[0];

async fn assert_refused(cluster: &Cluster, command: new::Command) {
    let answer = cluster[ONE].as_new().apply(command).await;
    let Err(error @ RequestError::NotInEffect(why)) = answer else {
        panic!("{answer:?}");
    };
    assert_eq!((why.needed, why.in_effect), (2, 1));
    assert!(error.is_retryable() && !error.may_take_effect());
}

#[derive(Clone, Copy)]
enum Step {
    Upgrade(u32),
    Downgrade(u32),
    LosePower(&'static [u32]),
}

impl Step {
    async fn take(self, cluster: &mut Cluster) {
        sleep(Duration::from_millis(rand::random_range(0..600))).await;
        match self {
            Step::Upgrade(id) => cluster.upgrade(NodeId(id)).await.unwrap(),
            Step::Downgrade(id) => cluster.downgrade(NodeId(id)).await.unwrap(),
            Step::LosePower(ids) => {
                for id in ids {
                    cluster.lose_power(NodeId(*id)).await.unwrap();
                }
                for id in ids {
                    cluster.restart(NodeId(*id)).await.unwrap();
                }
            }
        }
    }
}

/// Clients that write to all members.
#[derive(Default)]
struct Load {
    sent: usize,
    acknowledged: Vec<String>,
}

impl Load {
    async fn write(&mut self, members: &[Member], count: usize) {
        for member in members.iter().cycle().take(count) {
            self.sent += 1;
            let job = format!("job {}", self.sent);
            let pushed = timeout(Duration::from_millis(300), push(member, job.clone())).await;
            self.acknowledged
                .extend(matches!(pushed, Ok(Ok(_))).then_some(job));
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Writes during each step, and afterwards until all members serve.
    async fn during(&mut self, cluster: &mut Cluster, steps: &[Step]) {
        let members = |cluster: &Cluster| IDS.map(|id| cluster[id].clone());
        for step in steps {
            let before = members(cluster);
            tokio::join!(step.take(cluster), self.write(&before, 9));
        }
        for id in IDS {
            cluster.ready(id).await.unwrap();
        }
        self.write(&members(cluster), 3).await;
    }
}

on_any_protocol!(upgrade_under_load_and_power_failures_loses_no_write);
async fn upgrade_under_load_and_power_failures_loses_no_write(protocol: Protocol) {
    use Step::{Downgrade, LosePower, Upgrade};
    for kind in KINDS {
        let (mut cluster, mut load) = (cluster(protocol, kind).await, Load::default());
        load.during(&mut cluster, &[]).await;
        for steps in [
            &[Upgrade(1), LosePower(&[2])][..],
            &[Upgrade(2), LosePower(&[1, 2, 3])],
            &[Downgrade(2)],
            &[Upgrade(3)],
        ] {
            load.during(&mut cluster, steps).await;
        }
        // Each member has run version 2, but never all at once.
        assert_refused(&cluster, new::Command::Clear).await;
        // The power fails at about the time of the change.
        let leader: &[_] = [&[1], &[2], &[3]][rand::random_range(0..3)];
        let steps = [Upgrade(2), LosePower(leader), LosePower(&[1, 2, 3])];
        load.during(&mut cluster, &steps).await;
        wait_for_version_2(&cluster).await;
        cluster[ONE].as_new().apply(urgent()).await.unwrap();
        load.during(&mut cluster, &[LosePower(&[1, 2, 3])]).await;

        let found = queue(&cluster, ONE).await;
        let count = |job: &str| found.jobs.iter().filter(|it| *it == job).count();
        assert!(load.acknowledged.len() > 20, "{:?}", load.acknowledged);
        for job in &load.acknowledged {
            assert_eq!(count(job), 1, "{kind:?}: {job}");
        }
        assert_eq!(found.jobs[0], "urgent");
        match kind {
            Kind::InMemory => assert_eq!(found.pushed, Some(found.jobs.len() as u64)),
            Kind::OnDisk => assert_eq!(count("migration 2"), 1),
        }
        for id in IDS {
            assert_eq!(queue(&cluster, id).await, found, "{kind:?}");
        }
    }
}

#[simulated(flavor = "current_thread")]
async fn new_command_and_new_field_are_refused_while_all_members_serve() {
    for kind in KINDS {
        let mut cluster = cluster(RAFT, kind).await;
        upgrade(&mut cluster, &[ONE]).await;
        assert_refused(&cluster, new::Command::Clear).await;
        assert_refused(&cluster, urgent()).await;
        // Each version reads the other's command, with and without the new field.
        for (length, id) in (1..).zip(IDS) {
            assert_eq!(push(&cluster[id], id.to_string()).await, Ok(length));
        }

        // The checksums of the old majority differ from this member's, and must not count against it.
        let old = cluster[IDS[1]].as_old();
        let rounds = old.comparison().rounds;
        let is_compared = async || old.comparison().rounds > rounds;
        cluster
            .wait_until("a round ends", is_compared)
            .await
            .unwrap();
        sleep(Duration::from_secs(1)).await;
        assert_eq!(old.comparison().describe(), None);
        assert_eq!(cluster[ONE].as_new().comparison().describe(), None);
        if let Service::OnDisk(replica) = cluster[ONE].as_new() {
            assert_eq!(replica.store_status().imported_images, 0);
        }

        upgrade(&mut cluster, &IDS[1..]).await;
        cluster[ONE].as_new().apply(urgent()).await.unwrap();
        for id in IDS {
            assert_eq!(queue(&cluster, id).await.jobs[0], "urgent");
        }
    }
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn each_program_loads_the_snapshot_of_the_other_before_the_change() {
    let mut cluster = cluster(RAFT, Kind::InMemory).await;
    upgrade(&mut cluster, &[ONE]).await;
    cut_logs(&cluster, Kind::InMemory).await;
    cluster.downgrade(ONE).await.unwrap();
    upgrade(&mut cluster, &[IDS[1]]).await;
    cluster.ready(ONE).await.unwrap();
    let (old, new) = (
        cluster[ONE].as_old().queue().await,
        queue(&cluster, IDS[1]).await,
    );
    assert!(old.unwrap().jobs == new.jobs && !new.jobs.is_empty());
    assert_eq!(new.pushed, None);
}

#[simulated(flavor = "current_thread")]
async fn member_that_is_down_holds_the_change_back_until_it_is_removed() {
    let mut cluster = cluster(RAFT, Kind::InMemory).await;
    upgrade(&mut cluster, &IDS[..2]).await;
    cluster.crash(IDS[2]).await.unwrap();
    cluster.leader().await.unwrap();
    assert_refused(&cluster, new::Command::Clear).await;
    let observer = Observer::start(cluster.observer_options(GROUP), new::Queue::default()).unwrap();
    let refused = observer.apply(urgent()).await.map_err(RequestError::from);
    assert!(matches!(refused, Err(RequestError::NotInEffect(_))));

    cluster.remove_member(IDS[2]).await.unwrap();
    assert_eq!(cluster[ONE].as_new().apply(urgent()).await, Ok(1));
    assert_eq!(observer.apply(urgent()).await, Ok(2));
    assert_eq!(observer.state().unwrap().0.pushed, Some(2));
}

#[simulated(flavor = "current_thread")]
async fn new_group_migrates_at_once_and_its_backups_do_not_migrate_again() {
    let start = async |members, options: StoreOptions| {
        let cluster = quorate::testing::Cluster::start(members, move |node, dir| {
            let store = OnDisk::<new::Queue>::open(dir)?;
            Ok(StoredReplica::start(node, GROUP, options.clone(), store)?)
        });
        let cluster = cluster.await.unwrap();
        cluster.ready(ONE).await.unwrap();
        cluster
    };
    let mut first = start(3, StoreOptions::default()).await;
    assert_eq!(first[ONE].apply(urgent()).await, Ok(2));
    let dir = tempfile::tempdir().unwrap();
    let [saved, salvaged] = ["saved", "salvaged"].map(|name| dir.path().join(name));
    first[ONE].backup(&saved).await.unwrap();
    // The store has not been synced, so only the log has the change.
    first.crash(ONE).await.unwrap();
    let store = first.dir(ONE);
    let salvage = Salvage::new(store.with_file_name("node"), GROUP, store);
    salvage.run(OnDisk::<new::Queue>::open, &salvaged).unwrap();
    drop(first);
    for (members, backup) in [(3, saved), (1, salvaged)] {
        let mut options = StoreOptions::default();
        options.backup = Some(backup);
        let second = start(members, options).await;
        assert_eq!(second[ONE].apply(urgent()).await, Ok(3));
    }
}
