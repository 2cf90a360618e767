//! Several keys at once.

use crate::support::Cluster;
use bytes::Bytes;
use quorate_kv::{Compare, Done, Expected, Step, Transaction};
use quorate_process::task::SpawnBoxed;
use tokio::task::JoinSet;

fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Step {
    let (key, value) = (key.into(), value.into());
    Step::Put { key, value }
}

/// Money moves between accounts by several clients at once. Readers see the sum unchanged, and watchers every change, those
/// of one revision together.
#[tokio::test]
async fn a_transaction_takes_effect_at_once() {
    const EACH: u64 = 100;
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let accounts = ["a", "b", "c"];
    let open = Transaction {
        then: accounts.map(|key| put(key, EACH.to_string())).to_vec(),
        ..Transaction::default()
    };
    let opened = client.transact(open).await.unwrap();
    let mut watch = client
        .watch_after("", "", opened.revision - 1)
        .await
        .unwrap();
    let read = Transaction {
        then: accounts.map(|key| Step::Get { key: key.into() }).to_vec(),
        ..Transaction::default()
    };
    let mut movers = JoinSet::new();
    for mover in 0..3 {
        let (client, read) = (client.clone(), read.clone());
        movers.spawn_boxed(async move {
            let mut moved = 0;
            while moved < 20 {
                let seen = client.transact(read.clone()).await.unwrap();
                let items = seen.steps.into_iter().map(|step| match step {
                    Done::Got(Some(item)) => item,
                    other => panic!("{other:?}"),
                });
                let items: Vec<_> = items.collect();
                let held = |at: usize| -> u64 {
                    let text = std::str::from_utf8(&items[at].value).unwrap();
                    text.parse().unwrap()
                };
                assert_eq!(held(0) + held(1) + held(2), 3 * EACH);
                let (from, to) = (mover, (mover + 1) % 3);
                let same = |at: usize| Compare {
                    key: items[at].key.clone(),
                    expected: Expected::Revision(items[at].revision),
                    negated: false,
                };
                let transfer = Transaction {
                    compare: vec![same(from), same(to)],
                    then: vec![
                        put(items[from].key.clone(), (held(from) - 1).to_string()),
                        put(items[to].key.clone(), (held(to) + 1).to_string()),
                    ],
                    ..Transaction::default()
                };
                moved += u64::from(client.transact(transfer).await.unwrap().matched);
            }
        });
    }
    while let Some(done) = movers.join_next().await {
        done.unwrap();
    }
    let (mut revisions, mut whole) = (Vec::new(), 0);
    for _ in 0..3 + 3 * 20 * 2 {
        let revision = watch.next().await.unwrap().revision;
        whole += usize::from(watch.revision() == Some(revision));
        revisions.push(revision);
    }
    assert!(revisions.is_sorted());
    revisions.dedup();
    assert_eq!((revisions.len(), whole), (61, 61));
    cluster.stop().await;
}
