//! Commands that wait either end or report it when the cluster stops answering.

use super::programs::Scene;
use quorate_tests::process::Process;
use quorate_tests::simulated;
use quorate_tests::wait::until;
use rustix::process::Signal;
use std::fs::{self, File};

/// Starts a command, and waits until its standard output contains `text`.
async fn reader(scene: &Scene, words: &str, text: &str) -> Process {
    let name = words.split(' ').next().unwrap();
    let path = scene.0.dir().join(format!("{name}.out"));
    File::create(&path).unwrap();
    let mut command = scene.env();
    command.args(["sh", "-c", &format!("exec \"$0\" {words} >{name}.out")]);
    let process = scene.spawn(command.arg(quorate_tests::binary::quorate()), name);
    until(words, || fs::read_to_string(&path).unwrap().contains(text)).await;
    process
}

#[simulated]
async fn waiting_commands_end_or_warn_without_a_majority() {
    let mut scene = Scene::start().await;
    let _holder = reader(&scene, "lock it --ttl 600", "token").await;
    let observer = reader(&scene, "elect it --observe --timeout 3", "epoch").await;
    let spawn = |name, words| scene.spawn(scene.quorate(words).env("QUORATE_LOG", "warn"), name);
    let waiter = spawn("waiter", "lock it --ttl 600 --timeout 3");
    let party = spawn("party", "barrier b --parties 2 --ttl 600 --timeout 3");
    let worker = spawn("worker", "saga work --ttl 3 --timeout 3");

    super::waits_in_queue(&super::store(&scene.0), "it").await;
    scene.0.kill(1);
    scene.0.signal(2, Signal::STOP);

    assert_eq!(observer.ended().await.code, Some(3));
    until("the waiter warns", || {
        scene.log("waiter").contains("does not answer")
    })
    .await;
    until("the worker warns", || {
        scene.log("worker").contains("sagas wait")
    })
    .await;
    // A party that had no session yet ends instead.
    until("the party warns", || {
        scene.log("party").contains("does not answer") || !party.runs()
    })
    .await;
    assert!(waiter.runs() && worker.runs());
}
