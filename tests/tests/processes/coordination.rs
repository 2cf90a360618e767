//! Locks, elections, barriers and counters, from the library and from the command line.

mod clocks;
mod programs;
mod recipes;
mod terminal;
mod waits;

use quorate_coordination::{LockRequest, Observer, Session};
use quorate_kv::client::is_not_held;
use quorate_kv::proto::Seen;
use quorate_kv::proto::await_request::Subject;
use quorate_kv::proto::await_response::Kind;
use quorate_kv::{Client, ClientOptions, Guard, WriteOptions};
use quorate_process::task;
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::simulated;
use quorate_tests::wait::{eventually, until};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Duration;

/// A time to live that outlasts every test.
const TTL: Duration = Duration::from_secs(60);

fn store(cluster: &Cluster) -> Client {
    let patient = ClientOptions {
        timeout: Duration::from_secs(30),
        ..ClientOptions::default()
    };
    Client::new(cluster.endpoints(), patient).unwrap()
}

/// Returns once one client waits for the lock `name`.
async fn waits_in_queue(store: &Client, name: &'static str) {
    eventually("a client waits", || async {
        let seen = Seen {
            name: name.into(),
            now: true,
            ..Seen::default()
        };
        let holding = store.wait(Subject::Holding(seen)).await.ok()?;
        matches!(holding, Kind::Holding(holding) if holding.waiting == 1).then_some(())
    })
    .await;
}

#[simulated]
async fn a_holder_that_was_paused_changes_nothing_when_it_wakes_up() {
    let cluster = Cluster::start(Setup::default());
    cluster.leader().await;
    let store = store(&cluster);
    let mut holder = Cluster::quorate()
        .args([
            "lock",
            "deploy",
            "--ttl",
            "1",
            "--json",
            "--endpoints",
            &cluster.endpoints().join(","),
        ])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    BufReader::new(holder.stdout.as_mut().unwrap())
        .read_line(&mut line)
        .unwrap();
    let held: serde_json::Value = serde_json::from_str(&line).unwrap();
    let token = held["token"].as_u64().unwrap();
    let pid = Pid::from_child(&holder);
    kill_process(pid, Signal::STOP).unwrap();

    let session = Session::open(&store, TTL).await.unwrap();
    let hold = session.lock("deploy").await.unwrap();
    assert!(hold.token() > token);
    hold.store().put("version", "8").await.unwrap();
    let of_the_paused = store.on(WriteOptions {
        guard: Some(Guard {
            lock: "deploy".into(),
            token,
        }),
        lease: None,
    });
    let refused = of_the_paused.put("version", "7").await.unwrap_err();
    assert!(is_not_held(&refused), "{refused}");
    assert_eq!(store.get("version").await.unwrap().unwrap().value, "8");

    kill_process(pid, Signal::CONT).unwrap();
    let status = task::spawn_blocking(move || holder.wait()).await.unwrap();
    assert_eq!(status.unwrap().code(), Some(3));
    cluster.finish().await;
}

#[simulated(or_real_time)]
async fn an_office_goes_to_the_next_and_observers_see_it() {
    let cluster = Cluster::start(Setup::default());
    cluster.leader().await;
    let store = store(&cluster);
    let first = Session::open(&store, TTL).await.unwrap();
    let second = Session::open(&store, TTL).await.unwrap();
    let mut observer = Observer::new(&store, "office");
    assert_eq!(observer.next().await.unwrap(), None);
    let anna = first
        .hold(LockRequest::exclusive("office").with_value("anna"))
        .await
        .unwrap()
        .unwrap();
    let seen = observer.next().await.unwrap().unwrap();
    assert_eq!((&seen.value[..], seen.epoch), (&b"anna"[..], anna.token()));
    let refused = LockRequest::exclusive("office").within(Duration::ZERO);
    assert!(second.hold(refused).await.unwrap().is_none());
    let late = LockRequest::exclusive("office").within(Duration::from_millis(200));
    assert!(second.hold(late).await.unwrap().is_none());
    anna.proclaim("anna, again").await.unwrap();
    assert_eq!(observer.next().await.unwrap().unwrap().value, "anna, again");

    let waiting = {
        let second = second.clone();
        task::spawn(async move {
            second
                .hold(LockRequest::exclusive("office").with_value("berta"))
                .await
        })
    };
    first.close().await.unwrap();
    assert!(!anna.is_held());
    let berta = waiting.await.unwrap().unwrap().unwrap();
    let seen = loop {
        // Between the two nobody may have been seen.
        if let Some(seen) = observer.next().await.unwrap() {
            break seen;
        }
    };
    assert_eq!(
        (&seen.value[..], seen.epoch),
        (&b"berta"[..], berta.token())
    );
    assert!(berta.token() > anna.token());
    cluster.finish().await;
}

#[simulated]
async fn the_command_line_holds_a_lock_while_a_program_runs() {
    let cluster = Cluster::start(Setup::default());
    cluster.leader().await;
    let quorate = |words: &[&str]| {
        let output = Cluster::quorate()
            .args(words)
            .env("QUORATE_ENDPOINTS", cluster.endpoints().join(","))
            .output()
            .unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code(), said.trim().to_owned())
    };
    let program = "\"$0\" kv put key value; exit 7";
    let binary = Cluster::quorate()
        .get_program()
        .to_str()
        .unwrap()
        .to_owned();
    let (code, said) = quorate(&["lock", "it", "--", "sh", "-c", program, &binary]);
    assert_eq!(
        (code, said.split(',').next()),
        (Some(7), Some("created")),
        "{said}"
    );
    // It was given back, and with it the right to write.
    let (code, said) = quorate(&["kv", "put", "key", "other", "--lock", "it", "--token", "1"]);
    assert_eq!(code, Some(1), "{said}");
    // Nor does one that ends early keep it until its time is up.
    let (code, _) = quorate(&["lock", "it", "--ttl", "600", "--", "/no/such/program"]);
    assert_eq!(code, Some(4));
    let (code, said) = quorate(&["lock", "it", "--", "true"]);
    assert_eq!((code, &said[..]), (Some(0), ""));
    let (code, said) = quorate(&["barrier", "it", "--parties", "2", "--within", "0.1"]);
    assert_eq!((code, &said[..]), (Some(1), "broken"));
    let (code, said) = quorate(&["lock", "it", "--permits", "2", "--", "true"]);
    assert_eq!((code, &said[..]), (Some(0), ""));
    // One that is told to end while it waits leaves the queue.
    let store = store(&cluster);
    let session = Session::open(&store, TTL).await.unwrap();
    let hold = session.lock("it").await.unwrap();
    let mut waits = Cluster::quorate()
        .args([
            "lock",
            "it",
            "--ttl",
            "600",
            "--endpoints",
            &cluster.endpoints().join(","),
        ])
        .spawn()
        .unwrap();
    waits_in_queue(&store, "it").await;
    kill_process(Pid::from_child(&waits), Signal::TERM).unwrap();
    assert_eq!(waits.wait().unwrap().code(), Some(130));
    hold.release().await.unwrap();
    let (code, said) = quorate(&["lock", "it", "--", "true"]);
    assert_eq!((code, &said[..]), (Some(0), ""));
    let (code, _) = quorate(&["kv", "put", "gone", "soon", "--ttl", "1"]);
    assert_eq!(code, Some(0));
    until("the key has ended", || {
        quorate(&["kv", "get", "gone"]).0 == Some(1)
    })
    .await;
    cluster.finish().await;
}

#[simulated]
async fn transactions_and_counters_refuse_an_earlier_holder() {
    let mut cluster = Cluster::start(Setup::default());
    let endpoints = cluster.endpoints().join(",");
    let expect = |line: &str, code: i32, text: &str| {
        let binary = quorate_tests::binary::quorate().to_str().unwrap();
        let words = line
            .split(' ')
            .map(|word| if word == "quorate" { binary } else { word });
        let output = Cluster::quorate()
            .args(words)
            .env("QUORATE_ENDPOINTS", &endpoints)
            .output()
            .unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            output.status.code() == Some(code) && said.contains(text),
            "{line}: {}: {said}",
            output.status
        );
    };
    cluster.leader().await;
    expect(
        "txn deposit 1/anna 100 --lock bank --token 9000000000000000",
        0,
        "committed",
    );
    // A read waits until the transaction has released its keys.
    expect("txn get 1/anna", 0, "100");
    expect(
        "txn deposit 1/anna 100 --lock bank --token 9000000000000000",
        0,
        "committed",
    );
    expect("txn get 1/anna", 0, "200");
    cluster.kill(1);
    cluster.start_member(1);
    expect("txn get 1/anna --timeout 60", 0, "200");
    let outdated = "of lock bank is outdated: the highest is 9000000000000000";
    expect(
        "txn transfer --from 1/anna --to 2/berta 1 --lock bank --token 999",
        1,
        outdated,
    );
    expect("txn get 2/berta", 1, "");
    // The tokens of this cluster start at the microseconds since 1970, which is far lower.
    expect("lock bank -- quorate txn deposit 1/anna 1", 1, outdated);
    expect(
        "lock bank --permits 2 -- quorate txn deposit 1/anna 1",
        0,
        "committed",
    );

    expect("lock bank -- quorate counter builds --add -7", 0, "-7");
    expect(
        "counter builds --add 1 --lock bank --token 1",
        1,
        "not held",
    );
    expect(&format!("counter builds --add {}", i64::MIN), 1, "overflow");
    expect("counter builds", 0, "-7");
    expect("kv put builds many", 0, "");
    expect("counter builds --add 1", 1, "not a 64-bit integer");
    cluster.finish().await;
}
