//! Pauses, and the reasons that a driver reports for taking no turns.

use super::toy::{Command, Output, Toy};
use super::{Disk, ME, Node, Wiretap, config, settle, soon};
use crate::{Standstill, spawn};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{advance, sleep};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn a_paused_driver_steps_nothing_and_loses_nothing() {
    let mut node = Node::start(Disk::default(), config());
    let (pause, is_requested) = watch::channel(false);
    let condition = node.handle.condition().clone();
    condition.pause_while(is_requested);
    node.submit([Command::Add(1), Command::Arm(1)]).await;
    assert_eq!(node.told(), [Output::Started(0)]);

    pause.send_replace(true);
    node.submit([Command::TellNow]).await;
    node.disk.sync();
    advance(SECOND).await;
    settle().await;
    assert_eq!(node.told(), []);
    assert_eq!(condition.standstill(), Some(Standstill::Paused(SECOND)));

    pause.send_replace(false);
    settle().await;
    assert_eq!(node.told(), [Output::Sum(1), Output::Sum(1), Output::Alarm]);
    assert_eq!(condition.standstill(), None);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_ends_a_pause_and_is_no_failure() {
    let mut node = Node::start(Disk::default(), config());
    let (pause, is_requested) = watch::channel(false);
    node.handle.condition().pause_while(is_requested);
    node.submit([Command::Add(1)]).await;
    pause.send_replace(true);
    node.submit([Command::TellNow]).await;
    node.disk.sync();
    settle().await;
    soon(node.handle.clone().shutdown()).await;
    assert_eq!(node.told(), [Output::Started(0), Output::Sum(1)]);
    assert_eq!(node.handle.condition().standstill(), None);
}

#[tokio::test]
async fn a_driver_that_stops_unasked_names_the_reason() {
    for reason in ["panicked", "refused", "durable"] {
        let node = Node::start(Disk::default(), config());
        node.disk.0.lock().unwrap().refuses = reason == "refused";
        match reason {
            "panicked" => node.submit([Command::Panic]).await,
            _ => node.submit([Command::Add(1)]).await,
        }
        node.disk.fail();
        soon(node.handle.stopped()).await;
        let standstill = node.handle.condition().standstill();
        let is_named = matches!(&standstill, Some(Standstill::Failed(why)) if why.contains(reason));
        assert!(is_named, "{standstill:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_turn_that_does_not_end_is_reported_until_it_ends() {
    let (release, released) = std::sync::mpsc::channel::<()>();
    let block = move |_| released.recv().unwrap_or(());
    let handle = spawn::<Toy>(config(), ME, Disk::automatic(), Wiretap::default(), block).unwrap();
    let until = async |is_long: bool| {
        while matches!(
            handle.condition().standstill(),
            Some(Standstill::LongTurn(_))
        ) != is_long
        {
            sleep(SECOND / 100).await;
        }
    };
    soon(until(true)).await;
    drop(release);
    soon(until(false)).await;
}
