//! Members that are behind, restored or new fetch an image.

use crate::stored::{DEADLINE, Protocol, RAFT, append, cluster, numbers, outrun, roles, short_log};
use quorate::replica::{NotReady, Outcome};
use quorate_test_macros::simulated;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

on_each_protocol!(
    a_member_that_is_behind_gets_an_image_with_the_answers,
    or_real_time
);
async fn a_member_that_is_behind_gets_an_image_with_the_answers(protocol: Protocol) {
    let (mut cluster, _) = cluster(protocol, short_log()).await;
    let (leader, behind) = roles(&cluster).await;
    cluster.crash(behind).await.unwrap();
    let session = cluster[leader].new_session().await.unwrap();
    cluster[leader].apply_in(session, 1, 0).await.unwrap();
    let next = outrun(&cluster, 1).await;
    cluster.restart(behind).await.unwrap();
    cluster[behind].ready(DEADLINE).await.unwrap();
    assert_eq!(cluster[behind].store_status().imported_images, 1);
    assert_eq!(
        cluster[behind].apply_in(session, 1, 0).await,
        Ok(Outcome::Repeated(1))
    );

    // The member is needed for a majority now.
    cluster.crash(leader).await.unwrap();
    cluster.leader().await.unwrap();
    append(&cluster, behind, next..next + 1).await;
    assert_eq!(numbers(&cluster, behind).await, Vec::from_iter(0..=next));
    for (id, _) in cluster.running() {
        let images = cluster.node(id).options().data.join("images-1");
        let are_deleted = async || images.read_dir().map_or(0, Iterator::count) == 0;
        cluster
            .wait_until("the images are deleted", are_deleted)
            .await
            .unwrap();
    }
}

on_any_protocol!(a_restored_member_is_not_ready_before_its_import);
async fn a_restored_member_is_not_ready_before_its_import(protocol: Protocol) {
    let (mut cluster, controls) = cluster(protocol, short_log()).await;
    let next = outrun(&cluster, 0).await;
    let (_, lost) = roles(&cluster).await;
    cluster.lose_disk(lost).await.unwrap();
    controls.imports_wait.store(true, Relaxed);
    cluster.restart(lost).await.unwrap();
    let waiting = cluster[lost].ready(Duration::from_secs(2)).await;
    let status = cluster[lost].status();
    controls.imports_wait.store(false, Relaxed);
    assert!(
        matches!(waiting, Err(NotReady::StoreBehind { .. })),
        "{waiting:?}"
    );
    assert_eq!(status.leader, None, "it takes no part without the data");
    assert_eq!(numbers(&cluster, lost).await, Vec::from_iter(0..next));
}

#[simulated(flavor = "current_thread")]
async fn a_transfer_resumes_after_a_crash_and_a_damaged_image_is_fetched_again() {
    const PADDING: u64 = 8 << 20;
    for is_damaged in [false, true] {
        let (mut cluster, controls) = cluster(RAFT, short_log()).await;
        let (_, behind) = roles(&cluster).await;
        cluster.crash(behind).await.unwrap();
        let next = outrun(&cluster, 0).await;
        controls.padding_bytes.store(PADDING, Relaxed);
        controls.imports_wait.store(true, Relaxed);
        cluster.restart(behind).await.unwrap();
        let has_fetched = async || cluster[behind].store_status().fetched_bytes > PADDING;
        cluster
            .wait_until("the image is fetched", has_fetched)
            .await
            .unwrap();
        cluster.crash(behind).await.unwrap();

        // Cut off the second half, as if the crash had come earlier.
        let dirs = cluster.dir(behind).parent().unwrap().read_dir().unwrap();
        let mut paths = dirs.map(|dir| dir.unwrap().path().join("images-1/fetched/files/padding"));
        let half = vec![u8::from(is_damaged); PADDING as usize / 2];
        std::fs::write(paths.find(|path| path.exists()).unwrap(), half).unwrap();
        controls.imports_wait.store(false, Relaxed);
        cluster.restart(behind).await.unwrap();
        assert_eq!(numbers(&cluster, behind).await, Vec::from_iter(0..next));
        let fetched = cluster[behind].store_status().fetched_bytes;
        match is_damaged {
            false => assert_eq!(fetched, PADDING / 2),
            true => assert!(fetched > PADDING * 3 / 2, "{fetched}"),
        }
    }
}

on_any_protocol!(
    a_member_that_cannot_get_an_image_does_not_block_commands,
    or_real_time
);
async fn a_member_that_cannot_get_an_image_does_not_block_commands(protocol: Protocol) {
    let mut options = short_log();
    options.log_bytes_max = 8 * options.log_bytes;
    let (mut cluster, controls) = cluster(protocol, options).await;
    let (leader, behind) = roles(&cluster).await;
    cluster.crash(behind).await.unwrap();
    let next = outrun(&cluster, 0).await;
    controls.exports_fail.store(true, Relaxed);
    cluster.restart(behind).await.unwrap();
    let says_why = async || {
        let ready = cluster[behind].ready(Duration::ZERO).await;
        ready.is_err_and(|why| why.to_string().contains("no space for an image"))
    };
    cluster
        .wait_until("the member says why", says_why)
        .await
        .unwrap();
    append(&cluster, leader, next..next + 200).await;
    controls.exports_fail.store(false, Relaxed);
    assert_eq!(
        numbers(&cluster, behind).await,
        Vec::from_iter(0..next + 200)
    );
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_new_member_votes_only_after_its_import() {
    let (mut cluster, controls) = cluster(RAFT, short_log()).await;
    let next = outrun(&cluster, 0).await;
    let leader = cluster[cluster.leader().await.unwrap()].clone();
    controls.imports_wait.store(true, Relaxed);
    let watch = async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        let voters = leader.log().voters().len();
        controls.imports_wait.store(false, Relaxed);
        voters
    };
    let (new, voters) = tokio::join!(cluster.add_member(), watch);
    assert_eq!(voters, 3);
    assert_eq!(
        numbers(&cluster, new.unwrap()).await,
        Vec::from_iter(0..next)
    );
}
