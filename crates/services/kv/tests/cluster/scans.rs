//! A range of several pages shows one revision.

use crate::support::Cluster;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use bytes::Bytes;
use quorate::node::serve_clients;
use quorate_kv::client::Scan;
use quorate_kv::{Client, ClientOptions, Step, Transaction, VALUE_BYTES_MAX};
use quorate_process::task;
use quorate_test_macros::simulated;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::net::TcpListener;
use tonic::Status;

/// Twelve keys of 1 MiB, which are four pages and more than a connection holds.
async fn fill(client: &Client) {
    for number in 10..22 {
        let value = vec![b'x'; VALUE_BYTES_MAX];
        client.put(format!("m{number}"), value).await.unwrap();
    }
    set_ends(client, 0).await;
}

/// Replaces the keys at both ends of the range by those of `round`, in one transaction.
async fn set_ends(client: &Client, round: u32) {
    let steps = |side: &str| {
        let key = |round| Bytes::from(format!("{side}{round}"));
        let (old, value) = (key(round.wrapping_sub(1)), Bytes::new());
        [
            Step::Delete { key: old },
            Step::Put {
                key: key(round),
                value,
            },
        ]
    };
    let transaction = Transaction {
        then: [steps("a"), steps("z")].concat(),
        ..Transaction::default()
    };
    client.transact(transaction).await.unwrap();
}

/// The keys of the remaining pages, and whether the range has more.
async fn rest(mut scan: Scan) -> (Vec<Bytes>, bool) {
    let (mut keys, mut more) = (Vec::new(), false);
    while let Some(page) = scan.next().await.unwrap() {
        keys.extend(page.items.into_iter().map(|item| item.key));
        more = page.more;
    }
    (keys, more)
}

#[simulated(flavor = "current_thread")]
async fn a_scan_ignores_later_writes_and_fails_after_a_long_pause() {
    let cluster = Cluster::start_alone().await;
    let client = cluster.client().await;
    fill(&client).await;
    let scan = client.scan("", "", 0).await.unwrap();
    set_ends(&client, 1).await;
    let (keys, more) = rest(scan).await;
    assert_eq!((keys.len(), more), (14, false));
    assert_eq!([&keys[0], &keys[13]], ["a0", "z0"]);
    for (limit, has_more) in [(2, true), (13, true), (14, false)] {
        let (keys, more) = rest(client.scan("", "", limit).await.unwrap()).await;
        assert_eq!((keys.len(), more), (limit as usize, has_more));
    }

    let mut paused = client.scan("", "", 0).await.unwrap();
    tokio::time::sleep(Duration::from_secs(90)).await;
    let error = loop {
        match paused.next().await {
            Ok(page) => assert!(page.is_some(), "the scan has ended without an error"),
            Err(error) => break error,
        }
    };
    assert!(error.to_string().contains("incomplete"), "{error}");
    cluster.stop().await;
}

/// The member here lacks `Scan`, as one of release 0.9 does, and a transaction precedes each page.
#[simulated(flavor = "current_thread")]
async fn pages_of_an_earlier_release_are_joined_at_one_revision() {
    let cluster = Cluster::start_alone().await;
    let writer = cluster.client().await;
    fill(&writer).await;
    let rounds = Arc::new(AtomicU32::new(0));
    let counted = rounds.clone();
    let interfere = move |request: Request, next: Next| {
        let (writer, rounds) = (writer.clone(), counted.clone());
        async move {
            match request.uri().path() {
                "/quorate.kv.v1.Kv/Scan" => return Status::unimplemented("").into_http(),
                "/quorate.kv.v1.Kv/Range" => {
                    set_ends(&writer, rounds.fetch_add(1, Ordering::SeqCst) + 1).await;
                }
                _ => {}
            }
            next.run(request).await
        }
    };
    let routes = quorate_kv::routes(cluster.leader().await.replica.clone());
    let routes = routes.into_axum_router().layer(from_fn(interfere));
    let address = quorate_process::ports::reserve().unwrap();
    let listener = TcpListener::bind(address).await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    task::spawn_in_test(serve_clients(
        routes.into(),
        listener,
        std::future::pending(),
    ));

    let options = ClientOptions::default();
    let client = Client::without_discovery([address], options, Default::default()).unwrap();
    for (limit, count, last) in [(0, 14, None), (9, 9, Some("m17"))] {
        let (keys, more) = rest(client.scan("", "", limit).await.unwrap()).await;
        let round = rounds.load(Ordering::SeqCst);
        let last = last.map_or(format!("z{round}"), str::to_owned);
        assert_eq!((keys.len(), more), (count, limit > 0));
        assert_eq!([&keys[0], &keys[count - 1]], [&format!("a{round}"), &last]);
    }
    cluster.stop().await;
}
