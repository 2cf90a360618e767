//! A recorded feed: publishers that answer what they read, members that are killed and cut off, and everything in an
//! order in which causes come first.

use quorate_feed::{Client, ClientOptions, Follow, From};
use quorate_process::task;
use quorate_tests::chance;
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::feed::{Heard, Said, check};
use quorate_tests::simulated;
use quorate_tests::wait::{DEADLINE, eventually, until};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::moves::{succeeds, works};

/// At each member.
const PUBLISHERS: usize = 2;
/// Messages at once, at most.
const BATCH: u64 = 40;
/// The number of published messages, for each unit of `QUORATE_TEST_SCALE`.
const MESSAGES: usize = 6_000;
/// The number of faults of members, for each unit of `QUORATE_TEST_SCALE`.
const FAULTS: usize = 5;
/// Messages by which publishers may be ahead of the slowest reader: half of what members keep for readers, of which
/// none may miss any.
const LEAD: usize = 8_000;

/// One who reads at a member, and answers.
struct Publisher {
    read: Arc<Mutex<Vec<Heard>>>,
    reading: JoinHandle<()>,
    /// How many messages it has published.
    speaking: JoinHandle<u64>,
}

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    published: AtomicUsize,
    /// Publishers wait once they have published so many messages, because computing takes no virtual time.
    allowed: AtomicUsize,
    /// How much each reader has read.
    heard: Vec<AtomicUsize>,
}

impl Shared {
    fn is_far_ahead(&self) -> bool {
        let heard = self.heard.iter().map(|heard| heard.load(Ordering::Relaxed));
        let slowest = heard.min().unwrap_or_default();
        let allowed = self.allowed.load(Ordering::Relaxed);
        self.published.load(Ordering::Relaxed) >= allowed.min(slowest + LEAD)
    }
}

impl Publisher {
    async fn start(
        cluster: &Cluster,
        id: u32,
        number: usize,
        seed: u64,
        shared: &Arc<Shared>,
    ) -> Self {
        let options = ClientOptions {
            timeout: DEADLINE,
            attempt_timeout: Duration::from_millis(500),
        };
        let client = Client::new([cluster.client_address(id)], options).unwrap();
        let follow = client.follow(From::Kept).await.unwrap();
        let read = Arc::default();
        let dice = StdRng::seed_from_u64(seed ^ (number as u64 + 1));
        Publisher {
            reading: task::spawn(reading(follow, number, Arc::clone(&read), shared.clone())),
            speaking: task::spawn(speaking(
                client,
                number,
                dice,
                Arc::clone(&read),
                shared.clone(),
            )),
            read,
        }
    }

    fn count(&self) -> usize {
        self.read.lock().unwrap().len()
    }
}

async fn reading(
    mut follow: Follow,
    reader: usize,
    read: Arc<Mutex<Vec<Heard>>>,
    shared: Arc<Shared>,
) {
    loop {
        let message = follow
            .next()
            .await
            .unwrap_or_else(|error| panic!("a reader: {error}"));
        let said = Said::parse(&message.body).expect("what was said can be read");
        read.lock().unwrap().push(Heard {
            member: message.sender.0,
            sequence: message.sequence,
            said,
        });
        shared.heard[reader].fetch_add(1, Ordering::Relaxed);
    }
}

/// Publishes a few messages whenever there is something new to answer.
async fn speaking(
    client: Client,
    publisher: usize,
    mut dice: StdRng,
    read: Arc<Mutex<Vec<Heard>>>,
    shared: Arc<Shared>,
) -> u64 {
    let (mut published, mut answered) = (0, 0);
    while !shared.stop.load(Ordering::Relaxed) {
        let count = read.lock().unwrap().len();
        if count == answered && published > 0 || shared.is_far_ahead() {
            sleep(Duration::from_millis(20)).await;
            continue;
        }
        answered = count;
        let more = dice.random_range(1..=BATCH);
        let said = (published..published + more).map(|number| Said {
            publisher,
            number,
            read: count,
        });
        let bodies: Vec<String> = said.map(|said| said.body()).collect();
        let done = client.publish("", bodies).await;
        done.unwrap_or_else(|error| panic!("publisher {publisher}: {error}"));
        published += more;
        shared.published.fetch_add(more as usize, Ordering::Relaxed);
    }
    published
}

/// What happens to members, in fault number `fault`. The first three are one of each kind.
async fn misfortune(cluster: &mut Cluster, dice: &mut StdRng, fault: usize) -> &'static str {
    let id = dice.random_range(1..=3);
    let a_while = Duration::from_millis(dice.random_range(50..800));
    let kind = match fault {
        1..=3 => fault - 1,
        _ => dice.random_range(0..3),
    };
    // Only the simulation has partitions.
    let kinds = if quorate_lockstep::is_simulated() {
        3
    } else {
        2
    };
    match kind % kinds {
        0 => {
            cluster.kill(id);
            sleep(a_while).await;
            cluster.start_member(id);
            "kill"
        }
        1 => {
            // All of them at once: what nobody else has is on the disk of its sender.
            for id in cluster.ids() {
                cluster.kill(id);
            }
            for id in cluster.ids() {
                cluster.start_member(id);
            }
            "kill of all"
        }
        _ => {
            // Clients still reach the member, which continues alone.
            cluster.partition(id, true);
            sleep(a_while).await;
            cluster.partition(id, false);
            "partition"
        }
    }
}

#[simulated(or_real_time)]
async fn a_recorded_feed_is_causal_while_members_are_killed_and_cut_off() {
    let (seed, scale) = (chance::seed(), chance::scale());
    let mut dice = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::start(Setup::default());
    let readers = PUBLISHERS * cluster.ids().len();
    let shared = Arc::new(Shared {
        heard: (0..readers).map(|_| AtomicUsize::new(0)).collect(),
        ..Shared::default()
    });
    let mut publishers = Vec::new();
    for number in 0..readers {
        let id = (number / PUBLISHERS) as u32 + 1;
        publishers.push(Publisher::start(&cluster, id, number, seed, &shared).await);
    }

    let began = Instant::now();
    let (messages, faults) = (MESSAGES * scale, FAULTS * scale);
    let published = || shared.published.load(Ordering::Relaxed);
    let mut happened: Vec<&str> = Vec::new();
    for fault in 1..=faults {
        // Half of a round's messages are published during its fault.
        let target = messages * (2 * fault - 1) / (2 * faults);
        shared
            .allowed
            .store(messages * fault / faults, Ordering::Relaxed);
        until("messages are published", || published() >= target).await;
        happened.push(misfortune(&mut cluster, &mut dice, fault).await);
    }
    until("all messages are published", || published() >= messages).await;
    shared.stop.store(true, Ordering::Relaxed);
    let mut counts = Vec::new();
    for publisher in &mut publishers {
        counts.push((&mut publisher.speaking).await.unwrap());
    }
    let all: u64 = counts.iter().sum();
    let last = eventually("everybody is told everything", || async {
        let running = publishers
            .iter()
            .all(|publisher| !publisher.reading.is_finished());
        assert!(running, "a reader has ended early");
        let told = publishers.iter().map(Publisher::count);
        told.into_iter()
            .all(|count| count as u64 >= all)
            .then_some(Instant::now())
    })
    .await;
    let readers: Vec<Vec<Heard>> = publishers
        .iter()
        .map(|publisher| publisher.read.lock().unwrap().clone())
        .collect();
    for publisher in &publishers {
        publisher.reading.abort();
    }
    println!(
        "{all} messages, {} deliveries to readers, in {:?}; {happened:?}",
        readers.iter().map(Vec::len).sum::<usize>(),
        last - began
    );
    check(&readers, &counts).unwrap_or_else(|wrong| panic!("{wrong}"));
    cluster.finish().await;
}

/// The manual's procedure for a lost disk. After `member restore` instead, this reader would skip "second".
#[simulated]
async fn a_saved_clock_stays_valid_if_a_lost_member_is_removed_and_added() {
    let mut cluster = Cluster::start(Setup {
        consensus: None,
        ..Setup::default()
    });
    let endpoints = cluster.endpoints();
    let at = |id: usize| {
        let options = ClientOptions {
            timeout: DEADLINE,
            ..ClientOptions::default()
        };
        Client::new([&endpoints[id - 1]], options).unwrap()
    };
    works(&endpoints).await;
    (1..=2).for_each(|id| cluster.kill(id));
    let client = at(3);
    client.publish("", ["lost"]).await.unwrap();
    let saved = client.seen();
    cluster.kill(3);
    std::fs::remove_dir_all(cluster.data(3)).unwrap();
    (1..=2).for_each(|id| cluster.start_member(id));

    succeeds(&endpoints, "member remove 3 --force").await;
    cluster.start_joining(3);
    succeeds(&endpoints, "member add 3").await;
    works(&endpoints).await;
    at(3).publish("", ["second", "third"]).await.unwrap();
    let mut reader = at(1).follow(From::After(saved)).await.unwrap();
    assert_eq!(reader.next().await.unwrap().body, "second");
}
