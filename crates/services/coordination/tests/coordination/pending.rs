//! The sagas that wait for a worker.

use quorate_coordination::saga::{PREFIX, Pending, StoredSaga};
use quorate_kv::client::{Client, ClientOptions, Event};
use quorate_saga::Saga;
use std::time::Duration;
use tokio::sync::mpsc;

#[tokio::test]
async fn a_backlog_that_others_have_finished_is_not_offered() {
    let (sender, changes) = mpsc::channel(64);
    // The store is never asked.
    let store = Client::new(["127.0.0.1:1"], ClientOptions::default()).unwrap();
    let mut pending = Pending::with_changes(store, changes);
    let kept = StoredSaga {
        steps: vec![String::new()],
        progress: Saga::new(1),
        stuck: None,
    };
    for number in 0..12 {
        pending.update(number.to_string(), kept.clone(), None, |_| Duration::ZERO);
    }
    for revision in 0..10 {
        let key = format!("{PREFIX}{revision}").into();
        sender
            .send(Ok(Event {
                revision,
                key,
                value: None,
            }))
            .await
            .unwrap();
    }
    pending.skip("10");
    assert_eq!(pending.next().await.unwrap().0, "11");
    assert_eq!(pending.offer_count(), 1, "it is offered again later");
}
