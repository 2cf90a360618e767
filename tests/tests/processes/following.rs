//! Transactions and the feed follow the members: under load each acknowledged effect is there once, whoever comes and goes.

use quorate::NodeId;
use quorate_feed::From;
use quorate_process::task;
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::progress::Progress;
use quorate_tests::simulated;
use quorate_tests::wait::{DEADLINE, eventually};
use quorate_transactions::{Mode, Operation, Outcome, Share};
use rustix::process::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;

/// Runs `quorate` with these words as an operator who knows all members' addresses: whether it did it, and what it says.
async fn quorate(cluster: &Cluster, words: &[&str]) -> (bool, String) {
    let mut command = Cluster::quorate();
    command.env("QUORATE_ENDPOINTS", cluster.endpoints().join(","));
    command.args(words);
    let run = task::spawn_blocking(move || command.output());
    let output = run.await.unwrap().unwrap();
    let said = [output.stdout, output.stderr].concat();
    let said = String::from_utf8_lossy(&said).into_owned();
    (output.status.success(), said)
}

async fn done(cluster: &Cluster, words: &[&str]) {
    let (is_done, said) = quorate(cluster, words).await;
    assert!(is_done, "{words:?}: {said}");
}

fn stores(cluster: &Cluster) -> quorate_transactions::Client {
    let options = quorate_transactions::ClientOptions {
        timeout: Duration::from_secs(3),
        attempt_timeout: Duration::from_millis(500),
    };
    quorate_transactions::Client::new(cluster.endpoints(), options).unwrap()
}

/// What became of a mark that a transaction was to leave at each of its participants.
type Marks = BTreeMap<String, Option<bool>>;

/// Transactions and messages at work, one after the other.
struct Load {
    committed: Arc<Progress>,
    published: Arc<Progress>,
    runner: JoinHandle<Marks>,
    publisher: JoinHandle<(BTreeSet<String>, BTreeSet<String>)>,
}

impl Load {
    fn start(cluster: &Cluster, participants: [u32; 2]) -> Self {
        let (committed, published) = <(Arc<Progress>, Arc<Progress>)>::default();
        let options = quorate_feed::ClientOptions {
            timeout: DEADLINE,
            attempt_timeout: Duration::from_millis(500),
        };
        let feed = quorate_feed::Client::new(cluster.endpoints(), options).unwrap();
        let (stores, counted) = (stores(cluster), committed.clone());
        Load {
            runner: task::spawn(run(stores, participants, counted)),
            publisher: task::spawn(publish(feed, published.clone())),
            committed,
            published,
        }
    }

    /// Waits until `count` more transactions have committed, and so many more messages are published.
    async fn more(&self, count: usize) {
        tokio::join!(self.committed.more(count), self.published.more(count));
    }
}

async fn run(
    client: quorate_transactions::Client,
    participants: [u32; 2],
    committed: Arc<Progress>,
) -> Marks {
    let mut marks = Marks::new();
    for number in 0_u64.. {
        if !committed.proceed().await {
            break;
        }
        let mode = match number % 2 {
            0 => Mode::Blocking,
            _ => Mode::NonBlocking,
        };
        let mark = format!("mark/{number}");
        let shares = participants.map(|member| Share {
            member: NodeId(member),
            operations: vec![Operation::add(mark.clone(), 1)],
        });
        let Ok(id) = client.new_id(None).await else {
            continue; // nobody answers at the moment
        };
        let outcome = match client.run(id, &shares, mode).await {
            Ok(Outcome::Committed) => Some(true),
            Ok(Outcome::Aborted { .. }) => Some(false),
            Err(_) => None,
        };
        if outcome == Some(true) {
            committed.record();
        }
        marks.insert(mark, outcome);
    }
    marks
}

/// The messages that were acknowledged, and those of which it is not known.
async fn publish(
    client: quorate_feed::Client,
    published: Arc<Progress>,
) -> (BTreeSet<String>, BTreeSet<String>) {
    let (mut acknowledged, mut unknown) = (BTreeSet::new(), BTreeSet::new());
    for number in 0_u64.. {
        if !published.proceed().await {
            break;
        }
        let message = format!("message {number}");
        match client.publish("", [message.clone()]).await {
            Ok(_) => {
                published.record();
                acknowledged.insert(message);
            }
            Err(_) => {
                unknown.insert(message);
            }
        }
    }
    (acknowledged, unknown)
}

/// Waits until no member is in doubt about any transaction.
async fn nothing_is_open(cluster: &Cluster, members: usize) {
    let client = stores(cluster);
    eventually("no transaction is open", || async {
        let statuses = client.status().await.into_iter();
        let known = statuses.filter_map(|(_, answer)| answer.ok());
        let idle = known.filter(|status| status.in_doubt_total == 0);
        (idle.count() == members).then_some(())
    })
    .await;
}

#[simulated]
async fn each_acknowledged_effect_is_there_once_while_members_change() {
    let mut cluster = Cluster::start(Setup::default());
    let load = Load::start(&cluster, [2, 3]);
    load.more(10).await;
    assert_eq!(cluster.join_member(&[1, 2, 3]), 4);
    done(&cluster, &["member", "add", "4"]).await;
    load.more(10).await;
    done(&cluster, &["member", "remove", "1"]).await;
    assert_eq!(cluster.ended(1).await.code, Some(0), "it ends by itself");
    load.more(10).await;

    // The new member has a store, and is needed as long as that has keys.
    done(&cluster, &["txn", "deposit", "4/alice", "100"]).await;
    let (is_done, said) = quorate(&cluster, &["member", "remove", "4"]).await;
    assert!(!is_done && said.contains("member 4 has 1 key,"), "{said}");
    let moved = [
        "txn",
        "run",
        "4: expect alice 100; delete alice",
        "2: put alice 100",
    ];
    done(&cluster, &moved).await;

    // A dead member is replaced.
    cluster.kill(4);
    assert_eq!(cluster.join_member(&[2, 3]), 5);
    done(&cluster, &["member", "replace", "4", "5", "--force"]).await;
    load.more(10).await;
    load.committed.stop();
    load.published.stop();
    let (marks, (acknowledged, unknown)) =
        (load.runner.await.unwrap(), load.publisher.await.unwrap());
    nothing_is_open(&cluster, 3).await;

    let client = stores(&cluster);
    for member in [2, 3] {
        let items = client.list(NodeId(member)).await.unwrap().into_iter();
        let items: BTreeMap<_, _> = items.collect();
        for (mark, outcome) in &marks {
            let value = items.get(mark.as_bytes()).map(|value| &value[..]);
            match outcome {
                Some(true) => assert_eq!(value, Some(&b"1"[..]), "{mark} at member {member}"),
                Some(false) => assert_eq!(value, None, "{mark} at member {member}"),
                None => assert!(
                    value.is_none_or(|value| value == b"1"),
                    "{mark} at member {member}"
                ),
            }
        }
    }

    // The last member was not there when most messages were published, and has all of them.
    let options = quorate_feed::ClientOptions::default();
    let client = quorate_feed::Client::new([cluster.client_address(5)], options).unwrap();
    let mut reader = client.follow(From::Kept).await.unwrap();
    let mut read = BTreeSet::new();
    while !acknowledged.is_subset(&read) {
        let next = tokio::time::timeout(DEADLINE, reader.next()).await;
        let next = next.expect("all acknowledged messages are there").unwrap();
        let message = String::from_utf8(next.body.to_vec()).unwrap();
        assert!(
            acknowledged.contains(&message) || unknown.contains(&message),
            "{message:?} was not published"
        );
        assert!(read.insert(message.clone()), "{message:?} is there twice");
    }
    cluster.finish().await;
}

/// Both participants have voted, and their coordinator is gone before it has decided.
#[simulated]
async fn a_dead_coordinator_that_is_replaced_blocks_nothing() {
    let mut cluster = Cluster::start(Setup::default());
    let client = stores(&cluster);
    let in_doubt = async |member: u32| {
        let statuses = client.status().await.into_iter();
        let mut known = statuses.filter_map(|(_, answer)| answer.ok());
        let own = known.find(|status| status.id == member);
        own.map_or(0, |status| status.in_doubt_total)
    };
    let add_one = |key: &str| {
        [1, 2].map(|member| Share {
            member: NodeId(member),
            operations: vec![Operation::add(key.to_owned(), 1)],
        })
    };
    let mut number = 0;
    let mark = loop {
        number += 1;
        assert!(number < 30, "the participants are never both in doubt");
        // Member 2 cannot connect while it is stopped, and without a connection it would get no prepare request.
        eventually("member 3 reaches both participants", || async {
            let id = client.new_id(Some(NodeId(3))).await.ok()?;
            let outcome = client.run(id, &add_one("connected"), Mode::Blocking).await;
            matches!(outcome, Ok(Outcome::Committed)).then_some(())
        })
        .await;
        nothing_is_open(&cluster, 3).await;
        let mark = format!("mark/{number}");
        let shares = add_one(&mark);
        let id = eventually("member 3 gives an id", || async {
            client.new_id(Some(NodeId(3))).await.ok()
        })
        .await;
        cluster.signal(2, Signal::STOP);
        let running = {
            let client = client.clone();
            task::spawn(async move { client.run(id, &shares, Mode::Blocking).await })
        };
        // Or the coordinator has given up, because this took too long.
        eventually("member 1 has voted", || async {
            (in_doubt(1).await > 0 || running.is_finished()).then_some(())
        })
        .await;
        cluster.kill(3);
        running.abort();
        cluster.signal(2, Signal::CONT);
        // A participant that was not asked any more ends it.
        let both = eventually("both are in doubt, or none", || async {
            match (in_doubt(1).await, in_doubt(2).await) {
                (0, _) => Some(false),
                (_, 0) => None,
                _ => Some(true),
            }
        })
        .await;
        if both {
            break mark;
        }
        cluster.start_member(3);
    };
    eventually("the client lists only members that answer", || async {
        (client.members().await == [1, 2].map(NodeId)).then_some(())
    })
    .await;
    assert_eq!(cluster.join_member(&[1, 2]), 4);
    done(&cluster, &["member", "replace", "3", "4", "--force"]).await;
    nothing_is_open(&cluster, 3).await;
    for member in [1, 2] {
        let read = client.get(NodeId(member), mark.clone()).await.unwrap();
        assert_eq!(read.value.as_deref(), Some(&b"1"[..]), "all had voted yes");
    }
    cluster.finish().await;
}
