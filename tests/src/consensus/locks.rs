//! Client processes pass one lock around, while they and the members are killed, paused and partitioned.
//!
//! Each holder reads a number, and writes its successor with its token. The revisions of the store say in which order it accepted
//! these writes. `QUORATE_TEST_SCALE=200` makes more than 10 000 hand-overs.

use crate::chance;
use crate::cluster::Setup;
use crate::nemesis::{FAULTS, Nemesis};
use crate::process::Process;
use crate::programs;
use crate::wait::{deadline, eventually, until};
use bytes::Bytes;
use quorate_coordination::{Counter, Error, Session};
use quorate_kv::client::{is_not_held, key_after};
use quorate_kv::{Client, ClientOptions, Step, Transaction};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rustix::process::Signal;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};
use tokio::time::sleep;

const HAND_OVERS: usize = 50;
const HOLDERS: usize = 4;
const TTL: Duration = Duration::from_secs(2);

/// The variable with a holder's marker file. The holder that renames the empty file `pause` to it waits before its write until the file
/// has content, and removes the file after the write. The test stops that holder in the meantime.
const MARKER: &str = "QUORATE_TEST_MARKER";

/// The client process of [`hand_over_under_faults`]. Returns at once in any other process.
pub async fn holder() {
    let Some(marker) = env::var_os(MARKER).map(PathBuf::from) else {
        return;
    };
    let options = ClientOptions {
        // Shorter than the deadline of the test, which then shows what each member answered.
        timeout: deadline() / 2,
        attempt_timeout: Duration::from_millis(500),
        ..ClientOptions::default()
    };
    let store = Client::new(env::var("QUORATE_ENDPOINTS").unwrap().split(','), options).unwrap();
    loop {
        let Err(error) = hold_in_turn(&store, &marker).await;
        assert!(matches!(error, Error::SessionOver), "{error}");
    }
}

async fn hold_in_turn(store: &Client, marker: &Path) -> Result<Infallible, Error> {
    let session = Session::open(store, TTL).await?;
    loop {
        let hold = session.lock("lock").await?;
        let value = Bytes::from((Counter::new(store, "number").get().await? + 1).to_string());
        let pauses = fs::rename(marker.with_file_name("pause"), marker).is_ok();
        if pauses {
            until("the pause ends", || !fs::read(marker).unwrap().is_empty()).await;
        }
        sleep(Duration::from_millis(50)).await;
        let keys = ["number".to_owned(), format!("token/{:020}", hold.token())];
        let then = keys
            .map(|key| Step::Put {
                key: key.into(),
                value: value.clone(),
            })
            .into();
        match hold
            .store()
            .transact(Transaction {
                then,
                ..Transaction::default()
            })
            .await
        {
            Err(error) if is_not_held(&error) => eprintln!("refused"),
            written => drop(written?),
        }
        if pauses {
            fs::remove_file(marker).unwrap();
        }
        hold.release().await?;
    }
}

/// Waits for so many further writes.
async fn hand_overs(number: &Counter, count: usize) {
    let target = number.get().await.unwrap() + count as i64;
    eventually("the lock is handed over", || async {
        sleep(Duration::from_millis(100)).await;
        (number.get().await.ok()? >= target).then_some(())
    })
    .await;
}

/// Checks that the store accepted writes in the order of their tokens and lost no update. Returns their number.
async fn check_history(store: &Client) -> usize {
    let (mut start, mut count, mut revision) = (Bytes::from("token/"), 0, 0);
    loop {
        let page = store.range(start.clone(), "token0", 0).await.unwrap();
        for item in page.items {
            count += 1;
            assert!(
                item.revision > revision,
                "an older token was accepted after {item:?}"
            );
            assert_eq!(item.value, count.to_string(), "a lost update: {item:?}");
            (start, revision) = (key_after(&item.key), item.revision);
        }
        if !page.more {
            return count;
        }
    }
}

/// The store accepts no older token after a newer one. `module` is the path of a module of the running test program that
/// has an ignored test `holder`, which calls [`holder`].
pub async fn hand_over_under_faults(setup: Setup, module: &str) {
    // The names of tests do not include their crate.
    let (_, module) = module.split_once("::").expect("the suite is a module");
    let holder_test = format!("{module}::holder");
    let mut dice = StdRng::seed_from_u64(chance::seed());
    let mut nemesis = Nemesis::start_with(setup);
    let (dir, endpoints) = (
        nemesis.cluster.dir().to_owned(),
        nemesis.cluster.endpoints().join(","),
    );
    let store = nemesis.cluster.retrying_client();
    let number = Counter::new(&store, "number");
    let marker = |holder: usize| dir.join(format!("paused{holder}"));
    let log = || fs::read_to_string(dir.join("holders.log")).unwrap();
    let start = |holder| {
        let mut command = programs::command(env::current_exe().unwrap());
        command.args([holder_test.as_str(), "--exact", "--ignored", "--nocapture"]);
        command
            .env(MARKER, marker(holder))
            .env("QUORATE_ENDPOINTS", &endpoints);
        Process::start(&mut command, &dir.join("holders.log"))
    };
    let mut holders: Vec<Process> = (0..HOLDERS).map(start).collect();
    hand_overs(&number, 1).await;

    let (wanted, faults) = (
        HAND_OVERS * chance::scale(),
        FAULTS.len() + chance::scale() / 4,
    );
    for _ in 0..faults {
        let progress = async {
            fs::write(dir.join("pause"), "").unwrap();
            let paused = eventually("a holder pauses", || async {
                (0..HOLDERS).find(|holder| marker(*holder).exists())
            })
            .await;
            holders[paused].signal(Signal::STOP);
            hand_overs(&number, wanted.div_ceil(faults)).await;
            fs::write(marker(paused), "resume").unwrap();
            holders[paused].signal(Signal::CONT);
            let has_written = || {
                assert!(holders[paused].runs(), "the holder has exited: {}", log());
                !marker(paused).exists()
            };
            until("the paused holder writes", has_written).await;
        };
        nemesis.during_fault(&mut dice, progress).await;
        let killed = dice.random_range(0..HOLDERS);
        holders[killed] = start(killed);
    }
    drop(holders);

    let accepted = check_history(&store).await;
    let log = log();
    let refused = log.matches("refused").count();
    eprintln!("{accepted} writes accepted, {refused} refused, {faults} faults of members");
    assert!(
        accepted >= wanted && refused >= faults && !log.contains("panicked"),
        "{log}"
    );
    nemesis.cluster.finish().await;
}
