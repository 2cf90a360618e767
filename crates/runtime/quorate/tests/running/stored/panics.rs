//! Panics in a store that changes its state in place.

use crate::stored::list::{Controls, POISON, Undo};
use crate::stored::rejection::{poison, restart_with};
use crate::stored::{DEADLINE, RAFT, Replica, append, cluster_with, numbers};
use quorate::NodeId;
use quorate::replica::NotReady;
use quorate::stored::StoreOptions;
use quorate::testing::Cluster;
use quorate_process::task;
use quorate_test_macros::simulated;
use std::sync::{Arc, mpsc};
use tokio::sync::oneshot;
use tokio::time::timeout;

const ID: NodeId = NodeId(1);

/// One member with the numbers 0 and 1, at which the poison panics.
async fn with_two_numbers(undo: Undo) -> (Cluster<Replica>, Arc<Controls>) {
    let controls = Controls {
        undo: Some(undo),
        poison_panics: true,
        ..Controls::default()
    };
    let (cluster, controls) = cluster_with(controls, 1, RAFT, StoreOptions::default()).await;
    append(&cluster, ID, 0..2).await;
    controls.poisoned.lock().insert(ID);
    (cluster, controls)
}

#[simulated(flavor = "current_thread")]
async fn rejected_command_that_has_panicked_leaves_no_change() {
    let (mut cluster, controls) = with_two_numbers(Undo::Restores).await;
    let (_, index) = poison(&cluster).await;
    let fault = format!(
        "the store panicked: division by zero (command at index {})",
        index.0
    );
    assert_eq!(cluster[ID].store_status().fault, Some(fault));
    assert!(cluster[ID].store_error().is_none());
    restart_with(&mut cluster, &controls, &[ID], index).await;
    assert_eq!(numbers(&cluster, ID).await, [0, 1]);
}

#[simulated(flavor = "current_thread")]
async fn store_that_panics_in_the_undo_of_an_attempt_is_not_used_again() {
    let (mut cluster, controls) = with_two_numbers(Undo::Panics).await;
    let (_, index) = poison(&cluster).await;
    restart_with(&mut cluster, &controls, &[ID], index).await;
    timeout(DEADLINE, cluster[ID].stopped()).await.unwrap();
    let fault = cluster[ID].store_status().fault.unwrap();
    assert!(fault.contains("the undo log is empty"), "{fault}");

    // A sync at this shutdown would save the poison. The promise spares the next start another attempt.
    cluster.stop(ID).await.unwrap();
    cluster.restart(ID).await.unwrap();
    assert_eq!(numbers(&cluster, ID).await, [0, 1]);
}

#[simulated(flavor = "current_thread")]
async fn read_that_overlaps_a_panic_of_the_store_fails() {
    let (cluster, _) = with_two_numbers(Undo::Panics).await;
    let ((began, has_begun), (resume, resumed)) = (oneshot::channel(), mpsc::channel());
    let replica = cluster[ID].clone();
    let read = task::spawn(async move {
        let read = replica.query_local(move |reader| {
            began.send(()).unwrap();
            resumed.recv().unwrap();
            reader.state.numbers.clone()
        });
        read.await
    });
    has_begun.await.unwrap();
    cluster[ID].apply(POISON).await.unwrap_err();
    let has_failed = async || cluster[ID].store_status().fault;
    let fault = cluster.wait_for("a fault", has_failed).await.unwrap();
    resume.send(()).unwrap();
    assert_eq!(
        read.await.unwrap(),
        Err(NotReady::StoreFailed(fault).into())
    );
}
