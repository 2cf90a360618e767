//! Failures that users of other consensus libraries have reported: slow transfers, stuck stores and failed imports.

use crate::stored::list::Controls;
use crate::stored::{
    DEADLINE, GROUP, Protocol, RAFT, Replica, append, cluster, cluster_of, numbers, outrun, roles,
    short_log,
};
use quorate::NodeId;
use quorate::replica::{Reads, Term};
use quorate::stored::StoreOptions;
use quorate::task;
use quorate::testing::Cluster;
use quorate_test_macros::simulated;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

/// Options with which a stuck store is soon noticed, and commands wait once the log has about 60 of them.
fn impatient() -> StoreOptions {
    let mut options = short_log();
    options.log_bytes_max = 8 * options.log_bytes;
    options.tuning.max_waiting_bytes = 1024;
    options.stall_timeout = Duration::from_secs(4);
    options
}

/// Appends each number once at member `id`, and retries after any error.
async fn append_with_retries(cluster: &Cluster<Replica>, id: NodeId, numbers: Range<u64>) {
    let open = async || cluster[id].new_session().await.ok();
    let session = cluster.wait_for("a session is open", open).await.unwrap();
    for number in numbers {
        let write = async || {
            cluster[id]
                .apply_in(session, number + 1, number)
                .await
                .is_ok()
        };
        let written = cluster.wait_until("a command is answered", write);
        written.await.unwrap();
    }
}

/// Appends 60 numbers over two election timeouts, so that the leader checks its quorum meanwhile. Returns the next one.
async fn append_slowly(replica: &Replica, first: u64) -> u64 {
    for number in first..first + 60 {
        replica.apply(number).await.unwrap();
        sleep(replica.log().election_timeout() / 30).await;
    }
    first + 60
}

/// Crashes a follower, and lets the others cut their logs. Returns the follower and the next number.
async fn leave_behind(cluster: &mut Cluster<Replica>) -> (NodeId, u64) {
    let (_, behind) = roles(cluster).await;
    cluster.crash(behind).await.unwrap();
    (behind, outrun(cluster, 0).await)
}

/// Restarts a member that needs an image, and returns when its import has begun and is blocked.
async fn begin_import(cluster: &mut Cluster<Replica>, controls: &Controls, id: NodeId) {
    controls.imports_wait.store(true, Relaxed);
    cluster.restart(id).await.unwrap();
    let has_begun = async || controls.imports.load(Relaxed) > 0;
    let begun = cluster.wait_until("the import has begun", has_begun);
    begun.await.unwrap();
}

async fn make_leader(cluster: &Cluster<Replica>, id: NodeId) {
    let leads = async || {
        let leader = cluster.leader().await.unwrap();
        if leader != id {
            // After a refusal, the transfer is tried again.
            let _ = cluster[leader].as_leader().hand_over(Some(id)).await;
        }
        leader == id
    };
    cluster.wait_until("the member leads", leads).await.unwrap();
}

on_any_protocol!(one_image_is_enough_although_commands_continue);
async fn one_image_is_enough_although_commands_continue(protocol: Protocol) {
    let (mut cluster, controls) = cluster(protocol, short_log()).await;
    let (behind, next) = leave_behind(&mut cluster).await;
    begin_import(&mut cluster, &controls, behind).await;
    let next = append_slowly(&cluster[cluster.leader().await.unwrap()], next).await;
    controls.imports_wait.store(false, Relaxed);
    assert_eq!(numbers(&cluster, behind).await, Vec::from_iter(0..next));
    assert_eq!(cluster[behind].store_status().imported_images, 1);
    // The logs are cut again afterwards.
    outrun(&cluster, next).await;
}

#[simulated(flavor = "current_thread")]
async fn one_image_is_enough_although_the_leader_changes() {
    let (mut cluster, controls) = cluster(RAFT, short_log()).await;
    let (behind, next) = leave_behind(&mut cluster).await;
    let first = cluster.leader().await.unwrap();
    let second = cluster.running().find(|(id, _)| *id != first).unwrap().0;
    begin_import(&mut cluster, &controls, behind).await;
    // The result depends on whether the leader is replaced for another reason meanwhile.
    let _ = cluster[first].as_leader().hand_over(Some(behind)).await;
    assert_ne!(cluster.leader().await.unwrap(), behind);
    append(&cluster, first, next..next + 60).await;
    make_leader(&cluster, second).await;
    let next = append_slowly(&cluster[first], next + 60).await;
    controls.imports_wait.store(false, Relaxed);
    assert_eq!(numbers(&cluster, behind).await, Vec::from_iter(0..next));
    assert_eq!(cluster[behind].store_status().imported_images, 1);
}

#[simulated(flavor = "current_thread")]
async fn one_image_is_enough_for_a_new_member() {
    let (mut cluster, controls) = cluster(RAFT, short_log()).await;
    let next = outrun(&cluster, 0).await;
    let leader = cluster[cluster.leader().await.unwrap()].clone();
    controls.imports_wait.store(true, Relaxed);
    let write = async {
        while controls.imports.load(Relaxed) == 0 {
            sleep(Duration::from_millis(5)).await;
        }
        let next = append_slowly(&leader, next).await;
        controls.imports_wait.store(false, Relaxed);
        next
    };
    let added = timeout(DEADLINE, async {
        tokio::join!(cluster.add_member(), write)
    });
    let (new, next) = added.await.unwrap();
    let new = new.unwrap();
    assert_eq!(numbers(&cluster, new).await, Vec::from_iter(0..next));
    assert_eq!(cluster[new].store_status().imported_images, 1);
    outrun(&cluster, next).await;
}

#[simulated(flavor = "current_thread")]
async fn a_restored_member_needs_one_image_and_none_after_a_crash() {
    let (mut cluster, controls) = cluster(RAFT, short_log()).await;
    let next = outrun(&cluster, 0).await;
    let (leader, lost) = roles(&cluster).await;
    cluster.lose_disk(lost).await.unwrap();
    begin_import(&mut cluster, &controls, lost).await;
    // The member's first request to keep the log may not have reached the leader. It repeats the request meanwhile.
    sleep(cluster[leader].log().election_timeout()).await;
    append(&cluster, leader, next..next + 60).await;
    controls.imports_wait.store(false, Relaxed);
    assert_eq!(numbers(&cluster, lost).await, Vec::from_iter(0..next + 60));
    assert_eq!(controls.imports.load(Relaxed), 1);
    cluster.restart(lost).await.unwrap();
    assert_eq!(numbers(&cluster, lost).await, Vec::from_iter(0..next + 60));
    assert_eq!(controls.imports.load(Relaxed), 1);
}

#[simulated(flavor = "current_thread")]
async fn a_slow_export_is_not_repeated_for_two_members() {
    let (mut cluster, controls) = cluster_of(5, RAFT, short_log()).await;
    let leader = cluster.leader().await.unwrap();
    let followers = cluster.ids().into_iter().filter(|id| *id != leader);
    let behind: Vec<NodeId> = followers.take(2).collect();
    for id in &behind {
        cluster.crash(*id).await.unwrap();
    }
    let next = outrun(&cluster, 0).await;
    controls.blocked_exports.lock().extend(cluster.ids());
    for id in &behind {
        cluster.restart(*id).await.unwrap();
        let needs = async || cluster[*id].store_status().needed_image.is_some();
        let needed = cluster.wait_until("the member needs an image", needs);
        needed.await.unwrap();
    }
    let next = append_slowly(&cluster[leader], next).await;
    controls.blocked_exports.lock().clear();
    for id in behind {
        assert_eq!(numbers(&cluster, id).await, Vec::from_iter(0..next));
    }
    let exports = controls.exports.lock().clone();
    let sources = std::collections::BTreeSet::from_iter(&exports);
    assert_eq!(sources.len(), exports.len(), "{exports:?}");
}

/// Restarts a member that needs an image. Returns it, the source whose export is now blocked, and the next number.
async fn block_first_export(
    cluster: &mut Cluster<Replica>,
    controls: &Controls,
) -> (NodeId, NodeId, u64) {
    let (behind, next) = leave_behind(cluster).await;
    controls.blocked_exports.lock().extend(cluster.ids());
    cluster.restart(behind).await.unwrap();
    let first = async || controls.exports.lock().first().copied();
    let source = cluster
        .wait_for("an export has begun", first)
        .await
        .unwrap();
    controls.blocked_exports.lock().retain(|id| *id == source);
    (behind, source, next)
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn another_source_is_asked_while_an_export_is_stuck() {
    let mut options = short_log();
    options.stall_timeout = impatient().stall_timeout;
    let (mut cluster, controls) = cluster(RAFT, options).await;
    let (behind, _, next) = block_first_export(&mut cluster, &controls).await;
    assert_eq!(numbers(&cluster, behind).await, Vec::from_iter(0..next));
    controls.blocked_exports.lock().clear();
}

#[simulated(flavor = "current_thread")]
async fn another_source_is_asked_after_a_partition() {
    let (mut cluster, controls) = cluster(RAFT, short_log()).await;
    let (behind, source, next) = block_first_export(&mut cluster, &controls).await;
    cluster.isolate(source);
    controls.blocked_exports.lock().clear();
    assert_eq!(numbers(&cluster, behind).await, Vec::from_iter(0..next));
}

/// Starts a job at each member that reports its member, its term and the numbers that it sees.
fn start_jobs(cluster: &Cluster<Replica>) -> mpsc::UnboundedReceiver<(NodeId, Term, usize)> {
    let (started, jobs) = mpsc::unbounded_channel();
    for (id, replica) in cluster.running() {
        let shared = Arc::new((replica.clone(), started.clone()));
        task::spawn_in_test(replica.while_leader(move |term| {
            let shared = shared.clone();
            async move {
                let (replica, started) = &*shared;
                if let Ok(seen) = replica.query_local(|it| it.state.numbers.len()).await {
                    // An error means that the test has ended.
                    let _ = started.send((id, term, seen));
                }
            }
        }));
    }
    jobs
}

on_each_protocol!(a_leader_with_a_stuck_store_is_replaced);
async fn a_leader_with_a_stuck_store_is_replaced(protocol: Protocol) {
    replace_stuck_leader(protocol, impatient()).await;
}

#[simulated(flavor = "current_thread")]
async fn a_leader_with_a_lease_and_a_stuck_store_is_replaced() {
    let mut options = impatient();
    options.reads = Reads::Leased;
    replace_stuck_leader(RAFT, options).await;
}

async fn replace_stuck_leader(protocol: Protocol, options: StoreOptions) {
    let (cluster, controls) = cluster(protocol, options).await;
    let (stuck, follower) = roles(&cluster).await;
    controls.blocked.store(stuck.0.into(), Relaxed);
    append_with_retries(&cluster, follower, 0..30).await;
    let job = timeout(DEADLINE, start_jobs(&cluster).recv()).await;
    let (successor, _, seen) = job.unwrap().unwrap();
    assert_ne!(successor, stuck);
    assert_eq!(seen, 30);

    let why = cluster[stuck].query(|_| ()).await.unwrap_err().to_string();
    assert!(why.contains("one batch or sync has not ended"), "{why}");
    let stale = cluster[stuck].query_local(|it| it.state.numbers.len());
    assert_eq!(stale.await, Ok(0));
    controls.blocked.store(0, Relaxed);
    assert_eq!(numbers(&cluster, stuck).await, Vec::from_iter(0..30));
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_follower_with_a_stuck_store_does_not_block_commands() {
    let (cluster, controls) = cluster(RAFT, impatient()).await;
    let (leader, stuck) = roles(&cluster).await;
    controls.blocked.store(stuck.0.into(), Relaxed);
    append_with_retries(&cluster, leader, 0..300).await;
    controls.blocked.store(0, Relaxed);
    assert_eq!(numbers(&cluster, stuck).await, Vec::from_iter(0..300));
}

#[simulated(flavor = "current_thread")]
async fn a_read_that_delays_an_import_does_not_block_commands() {
    let (cluster, _) = cluster(RAFT, impatient()).await;
    let (leader, behind) = roles(&cluster).await;
    let ((began, has_begun), (end, ends)) = (oneshot::channel(), oneshot::channel::<()>());
    let replica = cluster[behind].clone();
    let read = task::spawn(async move {
        let read = replica.query_local(move |reader| {
            began.send(()).unwrap();
            // The test drops the sender.
            let _ = ends.blocking_recv();
            reader.state.numbers.len()
        });
        read.await
    });
    has_begun.await.unwrap();
    cluster.isolate(behind);
    append_with_retries(&cluster, leader, 0..100).await;
    cluster.heal_all();
    let says_why = async || {
        let ready = cluster[behind].ready(Duration::ZERO).await;
        ready.is_err_and(|why| why.to_string().contains("waits for its reads"))
    };
    let said = cluster.wait_until("the member says why", says_why);
    said.await.unwrap();
    append_with_retries(&cluster, leader, 100..300).await;
    drop(end);
    assert_eq!(read.await.unwrap(), Ok(0));
    assert_eq!(numbers(&cluster, behind).await, Vec::from_iter(0..300));
}

#[simulated(flavor = "current_thread")]
async fn a_job_starts_once_although_the_leader_changes_while_it_waits_for_the_store() {
    let (cluster, controls) = cluster(RAFT, StoreOptions::default()).await;
    let (leader, slow) = roles(&cluster).await;
    controls.blocked.store(slow.0.into(), Relaxed);
    append(&cluster, leader, 0..3).await;
    let mut jobs = start_jobs(&cluster);
    for id in [slow, leader, slow] {
        make_leader(&cluster, id).await;
    }
    let term = cluster[slow].status().term;
    controls.blocked.store(0, Relaxed);
    loop {
        let (id, started, seen) = timeout(DEADLINE, jobs.recv()).await.unwrap().unwrap();
        assert_eq!(seen, 3);
        assert!(id != slow || started >= term, "a job of an earlier term");
        if started >= term {
            break;
        }
    }
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn an_import_that_fails_after_it_took_effect_doubles_no_command() {
    let (mut cluster, controls) = cluster(RAFT, short_log()).await;
    let (behind, next) = leave_behind(&mut cluster).await;
    controls.imports_fail.store(true, Relaxed);
    cluster.restart(behind).await.unwrap();
    timeout(DEADLINE, cluster[behind].stopped()).await.unwrap();
    let fault = cluster[behind].store_status().fault.unwrap();
    assert!(fault.contains("failed to import an image"), "{fault}");
    controls.imports_fail.store(false, Relaxed);
    cluster.restart(behind).await.unwrap();
    assert_eq!(numbers(&cluster, behind).await, Vec::from_iter(0..next));
}

/// Runs `stop`, and checks that it waits for the blocked import.
async fn end_import_during<T>(controls: &Controls, stop: impl Future<Output = T>) -> T {
    let mut stop = std::pin::pin!(stop);
    let early = timeout(Duration::from_millis(1500), &mut stop).await;
    controls.imports_wait.store(false, Relaxed);
    assert!(early.is_err());
    timeout(DEADLINE, stop).await.unwrap()
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_shutdown_waits_for_an_import() {
    let (mut cluster, controls) = cluster(RAFT, short_log()).await;
    let (behind, next) = leave_behind(&mut cluster).await;
    begin_import(&mut cluster, &controls, behind).await;
    let stopped = end_import_during(&controls, cluster.stop(behind));
    stopped.await.unwrap();
    cluster.restart(behind).await.unwrap();
    assert_eq!(numbers(&cluster, behind).await, Vec::from_iter(0..next));
    assert_eq!(controls.imports.load(Relaxed), 1);
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn removing_a_group_waits_for_an_import_and_deletes_the_image() {
    let (mut cluster, controls) = cluster(RAFT, short_log()).await;
    let (behind, _) = leave_behind(&mut cluster).await;
    begin_import(&mut cluster, &controls, behind).await;
    let node = cluster.node(behind);
    let images = node.options().data.join("images-1");
    assert!(images.exists());
    let removed = end_import_during(&controls, node.remove_group(GROUP));
    removed.await.unwrap();
    assert_eq!(cluster[behind].store_status().fault, None);
    assert!(!images.exists());
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_failed_backup_leaves_no_files() {
    let (cluster, controls) = cluster_of(1, RAFT, StoreOptions::default()).await;
    let dir = tempfile::tempdir().unwrap();
    controls.exports_fail.store(true, Relaxed);
    let failed = cluster[NodeId(1)].backup(dir.path().join("backup")).await;
    assert!(failed.unwrap_err().to_string().contains("no space"));
    assert_eq!(dir.path().read_dir().unwrap().count(), 0);
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_backup_replaces_the_files_of_a_crashed_one_but_not_of_a_running_one() {
    let (cluster, controls) = cluster_of(1, RAFT, StoreOptions::default()).await;
    let (replica, dir) = (cluster[NodeId(1)].clone(), tempfile::tempdir().unwrap());
    let backup = dir.path().join("backup");
    std::fs::create_dir_all(dir.path().join("backup.partial/old")).unwrap();
    controls.blocked_exports.lock().insert(NodeId(1));
    let target = backup.clone();
    let first = task::spawn(async move { replica.backup(target).await });
    let has_begun = async || !controls.exports.lock().is_empty();
    let begun = cluster.wait_until("the export has begun", has_begun);
    begun.await.unwrap();
    let second = timeout(DEADLINE / 4, cluster[NodeId(1)].backup(&backup)).await;
    controls.blocked_exports.lock().clear();
    let why = second.unwrap().unwrap_err().to_string();
    assert!(why.contains("another backup"), "{why}");
    first.await.unwrap().unwrap();
    assert_eq!(backup.read_dir().unwrap().count(), 2);
}
