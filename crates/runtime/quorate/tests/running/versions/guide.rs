//! The tests of an upgrade that `docs/library/versions.md` and its reference page quote.

use super::new::{Command, Queue};
use super::old::Queue as Old;
#[cfg(feature = "check")]
use quorate::checking::{ReplicaScenario, check_in_test};
use quorate::testing::{Cluster, ClusterOptions, simulate};
use quorate::{GroupId, Replica, RequestError, Tuning};
use std::error::Error;

#[cfg(feature = "check")]
#[test]
fn upgrade_loses_no_job() {
    check_in_test(|| {
        let jobs = vec!["report".to_owned()];
        let push = |urgent| Command::Push {
            job: "mail".to_owned(),
            urgent,
        };
        ReplicaScenario::new(
            "version 2",
            Queue {
                jobs: jobs.clone(),
                pushed: None,
            },
        )
        .upgrading_from(Old { jobs })
        .terms(1)
        .client([push(false), push(true)])
        .always("no job is lost", |queue| {
            queue.jobs.contains(&"report".to_owned())
        })
    });
}

#[quorate_test_macros::uses_simulation]
#[test]
fn new_command_needs_all_members() {
    simulate(1, async || upgrade().await);
}

async fn upgrade() -> Result<(), Box<dyn Error>> {
    quorate_test_dir::reserve_descriptors();
    let (group, tuning) = (GroupId(1), Tuning::default);
    let mut cluster = Cluster::start_two_versions(
        ClusterOptions::new(3),
        move |node, _| Ok(Replica::start(node, group, tuning(), Old::default())?),
        move |node, _| Ok(Replica::start(node, group, tuning(), Queue::default())?),
    )
    .await?;
    for id in cluster.ids() {
        cluster.upgrade(id).await?;
        cluster.ready(id).await?;
        let cleared = cluster[id].as_new().apply(Command::Clear).await;
        match id.0 {
            3 => assert_eq!(cleared, Ok(0)),
            _ => assert!(matches!(cleared, Err(RequestError::NotInEffect(_)))),
        }
    }
    Ok(())
}
