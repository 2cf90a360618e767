//! The sagas that wait for a worker.

use quorate_coordination::internals::Offers;
use quorate_coordination::saga::{PREFIX, Pending, StoredSaga};
use quorate_kv::client::{Client, ClientOptions, Event};
use quorate_saga::Saga;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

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

#[test]
fn the_first_offer_ignores_the_participants_of_later_ones() {
    let (mut offers, now) = (Offers::default(), Instant::now());
    for number in 0..1000 {
        let due = now + Duration::from_secs(number);
        offers.insert(&(number.to_string(), false), due, format!("saga {number}"));
    }
    let mut asked = 0;
    let first = offers.first(|participant| {
        asked += 1;
        participant != "0"
    });
    assert_eq!((&*first.unwrap().1, asked), ("saga 1", 2));
}

#[test]
fn queues_take_turns_and_end_with_their_last_saga() {
    let (mut offers, start) = (Offers::default(), Instant::now());
    let at = |seconds| start + Duration::from_secs(seconds);
    let [retries, new] = [true, false].map(|waits| (String::new(), waits));
    let sagas = [(&retries, 0, "a"), (&retries, 1, "b"), (&new, 2, "c")];
    for (queue, due, name) in sagas {
        offers.insert(queue, at(due), name.to_owned());
    }
    for (queue, due, name) in [sagas[0], sagas[2], sagas[1]] {
        assert_eq!(offers.first(|_| true).unwrap().1, name);
        offers.remove(queue, at(due), name.to_owned());
        offers.end_turn(queue, at(3));
    }
    assert_eq!(offers.first(|_| true), None);
}
