//! Sagas run by worker processes against an HTTP participant, while workers and members fail.
//!
//! `QUORATE_TEST_SCALE=100` runs more than 1 000 sagas.

pub(super) mod requests;
mod waits;

use axum::extract::State;
use axum::{Json, Router, routing};
use http::StatusCode;
use parking_lot::Mutex;
use quorate_coordination::saga::{End, Part, StoredSaga, begin, list};
use quorate_kv::Client;
use quorate_process::task;
use quorate_tests::chance;
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::nemesis::{FAULTS, Nemesis};
use quorate_tests::process::Process;
use quorate_tests::simulated;
use quorate_tests::wait::{eventually, until};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::time::sleep;

const SAGAS: usize = 10;
const STEPS: usize = 3;

/// A participant that fails now and then, loses answers, and receives some requests very late.
struct Shop {
    dice: StdRng,
    parts: BTreeMap<String, Part>,
    /// The effects of each saga, in their order.
    effects: BTreeMap<String, Vec<String>>,
    /// Requests that arrive again after all sagas have ended, when no step is refused any more.
    late: Vec<Value>,
    requests: usize,
    /// Answers are held back from this request on, so that a fault finds sagas under way.
    stall_at: usize,
    refunds_fail: bool,
}

impl Shop {
    /// Starts the server, and returns its URL.
    async fn serve(seed: u64) -> (Arc<Mutex<Shop>>, String) {
        let shop = Arc::new(Mutex::new(Shop {
            dice: StdRng::seed_from_u64(seed),
            parts: BTreeMap::new(),
            effects: BTreeMap::new(),
            late: Vec::new(),
            requests: 0,
            stall_at: usize::MAX,
            refunds_fail: false,
        }));
        let handler = async |State(shop): State<Arc<Mutex<Shop>>>, Json(request): Json<Value>| {
            let status = shop.lock().receive(&request);
            until("the participant answers", || !shop.lock().is_stalled()).await;
            status
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let router = Router::new().route("/", routing::post(handler));
        task::spawn_in_test(axum::serve(listener, router.with_state(shop.clone())).into_future());
        (shop, url)
    }

    fn is_stalled(&self) -> bool {
        self.requests >= self.stall_at
    }

    fn receive(&mut self, request: &Value) -> StatusCode {
        self.requests += 1;
        self.late.push(request.clone());
        let flaky = request["input"]["flaky"] == true;
        let refuses = match request["action"] == "do" {
            true => request["input"]["refuse"] == true,
            false => self.refunds_fail || (flaky && self.dice.random_bool(0.05)),
        };
        if refuses {
            // After a change of worker, 409 would be retried before it counts as a refusal.
            return StatusCode::UNPROCESSABLE_ENTITY;
        }
        if flaky && self.dice.random_bool(0.05) {
            return StatusCode::SERVICE_UNAVAILABLE;
        }
        let status = self.apply(request);
        match flaky && self.dice.random_bool(0.05) {
            true => StatusCode::GATEWAY_TIMEOUT,
            false => status,
        }
    }

    fn apply(&mut self, request: &Value) -> StatusCode {
        let [key, action] = ["key", "action"].map(|field| request[field].as_str().unwrap());
        let part = self.parts.entry(key.to_owned()).or_default();
        let takes_effect = if action == "do" {
            part.ask()
        } else {
            part.undo()
        };
        if takes_effect {
            let (saga, step) = key.rsplit_once('/').unwrap();
            self.effects
                .entry(saga.to_owned())
                .or_default()
                .push(format!("{action} {step}"));
        }
        match action == "do" && !part.is_done() {
            true => StatusCode::CONFLICT,
            false => StatusCode::OK,
        }
    }
}

fn quorate(cluster: &Cluster) -> std::process::Command {
    let mut command = Cluster::quorate();
    command
        .env("QUORATE_ENDPOINTS", cluster.endpoints().join(","))
        .arg("saga");
    command
}

/// Waits until a saga has ended or needs an operator.
async fn settled(store: &Client, name: &str) -> StoredSaga {
    eventually("the saga ends", || async {
        let item = store.get(format!("saga/{name}")).await.ok()??;
        let kept: StoredSaga = serde_json::from_slice(&item.value).unwrap();
        if kept.progress.next().is_err() || kept.stuck.is_some() {
            return Some(kept);
        }
        sleep(Duration::from_millis(200)).await;
        None
    })
    .await
}

/// The step of a saga that is refused; none for half of the sagas.
fn refused_step(saga: usize) -> Option<usize> {
    Some(saga % (2 * STEPS)).filter(|step| *step < STEPS)
}

#[simulated]
async fn every_saga_is_completed_or_compensated_under_faults() {
    let mut dice = StdRng::seed_from_u64(chance::seed());
    let mut nemesis = Nemesis::start();
    let store = nemesis.cluster.retrying_client();
    let (shop, url) = Shop::serve(dice.random()).await;
    let (mut work, log) = (
        quorate(&nemesis.cluster),
        nemesis.cluster.dir().join("workers.log"),
    );
    work.args(["work", "--ttl", "3", "--attempts", "100"]);
    let mut workers = vec![Process::start(&mut work, &log)];

    let faults = FAULTS.len() + chance::scale() / 4;
    let batch = (SAGAS * chance::scale()).div_ceil(faults);
    for round in 0..faults {
        let requests = shop.lock().requests;
        // Every saga makes at least two requests.
        shop.lock().stall_at = requests + dice.random_range(1..=2 * batch);
        let sagas = round * batch..(round + 1) * batch;
        for saga in sagas.clone() {
            let input = |step| json!({ "flaky": true, "refuse": refused_step(saga) == Some(step) });
            let steps = (0..STEPS)
                .map(|step| json!({ "do": url, "undo": url, "input": input(step) }).to_string());
            assert!(
                begin(&store, &saga.to_string(), steps.collect())
                    .await
                    .unwrap()
            );
        }
        until("sagas are under way", || shop.lock().is_stalled()).await;
        // All workers fail. One that was paused resumes when its successor has finished its sagas.
        match round % 2 {
            0 => workers[0].signal(Signal::STOP),
            _ => workers.clear(),
        }
        workers.push(Process::start(&mut work, &log));
        let progress = async {
            shop.lock().stall_at = usize::MAX;
            for saga in sagas {
                settled(&store, &saga.to_string()).await;
            }
        };
        nemesis.during_fault(&mut dice, progress).await;
        workers[0].signal(Signal::CONT);
    }
    drop(workers);
    let sagas = list(&store).await.unwrap();
    nemesis.cluster.finish().await;

    assert_eq!(sagas.len(), faults * batch);
    let mut shop = shop.lock();
    for request in std::mem::take(&mut shop.late) {
        shop.apply(&request);
    }
    for (name, kept) in &sagas {
        let refused = refused_step(name.parse().unwrap());
        assert_eq!(
            kept.progress.next(),
            Err(refused.map_or(End::Done, |_| End::Undone)),
            "saga {name}"
        );
        let done = (0..refused.unwrap_or(STEPS)).map(|step| format!("do {step}"));
        let undone = (0..refused.unwrap_or(0))
            .rev()
            .map(|step| format!("undo {step}"));
        let effects = shop.effects.remove(name).unwrap_or_default();
        assert_eq!(effects, Vec::from_iter(done.chain(undone)), "saga {name}");
    }
    eprintln!(
        "{} sagas, {} requests, {faults} faults of members and of workers",
        sagas.len(),
        shop.requests
    );
}

#[simulated(or_real_time)]
async fn another_member_continues_the_saga_of_one_that_is_killed() {
    let (shop, url) = Shop::serve(0).await;
    let (unlisted, unlisted_url) = Shop::serve(0).await;
    let mut cluster = Cluster::create(Setup::default());
    let as_worker = |text| format!("{text}\n[sagas]\nparticipants = ['{url}']\nttl_seconds = 3\n");
    cluster.write_config(1, as_worker);
    for id in cluster.ids() {
        cluster.start_member(id);
    }
    let store = cluster.retrying_client();
    let steps = |url| vec![json!({ "do": url, "undo": url }).to_string(); STEPS];
    shop.lock().stall_at = 2;
    for (name, url) in [("elsewhere", &unlisted_url), ("order", &url)] {
        begin(&store, name, steps(url)).await.unwrap();
    }
    until("member 1 is at the second step", || {
        shop.lock().is_stalled()
    })
    .await;
    // A saga that no worker can lock does not stop the others.
    let too_long = "a".repeat(1020);
    assert!(begin(&store, &too_long, steps(&url)).await.is_err());
    let order = store.get("saga/order").await.unwrap().unwrap();
    store
        .put(format!("saga/{too_long}"), order.value)
        .await
        .unwrap();
    cluster.kill(1);
    cluster.kill(2);
    cluster.write_config(2, as_worker);
    cluster.start_member(2);
    shop.lock().stall_at = usize::MAX;

    assert_eq!(
        settled(&store, "order").await.progress.next(),
        Err(End::Done)
    );
    assert_eq!(shop.lock().effects["order"], ["do 0", "do 1", "do 2"]);
    begin(&store, "next", steps(&url)).await.unwrap();
    assert_eq!(
        settled(&store, "next").await.progress.next(),
        Err(End::Done)
    );
    assert_eq!(unlisted.lock().requests, 0);
    cluster.start_member(1);
    cluster.caught_up(1, cluster.applied().await).await;
    cluster.finish().await;
}

#[simulated]
async fn a_compensation_that_keeps_failing_waits_for_an_operator() {
    let cluster = Cluster::start(Setup::default());
    cluster.leader().await;
    let store = cluster.retrying_client();
    let (shop, url) = Shop::serve(0).await;
    shop.lock().refunds_fail = true;
    let step = |refuse| {
        format!("[[step]]\ndo = '{url}'\nundo = '{url}'\ninput = {{ refuse = {refuse} }}\n")
    };
    let (file, log) = (
        cluster.dir().join("order.toml"),
        cluster.dir().join("worker.log"),
    );
    fs::write(&file, step(false) + &step(true)).unwrap();
    begin(
        &store,
        "foreign",
        vec!["a step for a participant in Rust".to_owned()],
    )
    .await
    .unwrap();
    assert!(
        quorate(&cluster)
            .args(["submit", "order"])
            .arg(file)
            .status()
            .unwrap()
            .success()
    );
    let worker = Process::start(quorate(&cluster).args(["work", "--attempts", "2"]), &log);

    let why = settled(&store, "order").await.stuck.unwrap();
    assert!(
        why.starts_with("step 1 cannot be undone") && why.contains("422"),
        "{why}"
    );
    assert_eq!(shop.lock().effects["order"], ["do 0"]);
    shop.lock().refunds_fail = false;
    let retried = quorate(&cluster).args(["retry", "order"]).output().unwrap();
    assert_eq!(retried.stdout, b"order  undone\n");
    assert_eq!(shop.lock().effects["order"], ["do 0", "undo 0"]);
    let (_, foreign) = list(&store).await.unwrap().remove(0);
    assert_eq!(
        foreign.stuck, None,
        "the worker leaves sagas of other participants alone"
    );
    worker.signal(Signal::TERM);
    assert_eq!(worker.ended().await.code, Some(130));
    cluster.finish().await;
}

#[simulated(or_real_time)]
async fn the_command_line_undoes_what_was_done_before_a_step_that_fails() {
    let cluster = Cluster::start(Setup::default());
    cluster.leader().await;
    let log = cluster.dir().join("log");
    let file = cluster.dir().join("saga.toml");
    let quorate = |words: &[&str]| {
        let output = Cluster::quorate()
            .args(words)
            .env("QUORATE_ENDPOINTS", cluster.endpoints().join(","))
            .output()
            .unwrap();
        (
            output.status.code(),
            String::from_utf8(output.stdout).unwrap(),
        )
    };
    let step = |name: &str, status: i32| {
        let says = |what: &str, status| {
            let program = format!("echo {what} {name} >> {}; exit {status}", log.display());
            format!("[\"sh\", \"-c\", \"{program}\"]")
        };
        format!(
            "[[step]]\ndo = {}\nundo = {}\n",
            says("do", status),
            says("undo", 0)
        )
    };
    fs::write(&file, step("a", 0) + &step("b", 1) + &step("c", 0)).unwrap();
    let file = file.to_str().unwrap();
    assert_eq!(
        quorate(&["saga", "run", "order", file]),
        (Some(1), "order  undone\n".to_owned())
    );
    assert_eq!(
        fs::read_to_string(&log).unwrap(),
        "do a\ndo b\nundo b\nundo a\n"
    );
    assert_eq!(
        quorate(&["saga", "run", "order", file]).0,
        Some(2),
        "there is one already"
    );
    assert_eq!(quorate(&["kv", "put", "saga/other", "no saga"]).0, Some(0));
    assert_eq!(
        quorate(&["saga", "list"]),
        (Some(0), "order  undone\n".to_owned())
    );
    assert_eq!(quorate(&["saga", "run", "", file]).0, Some(2));

    // A program that cannot be started has refused nothing.
    fs::write(file, "[[step]]\ndo = ['./missing']\nundo = ['true']\n").unwrap();
    let (status, said) = quorate(&["saga", "run", "typo", file, "--attempts", "1"]);
    assert!(status == Some(3) && said.contains("./missing"), "{said}");
    assert_eq!(
        quorate(&["saga", "undo", "typo"]).0,
        Some(2),
        "stored programs need consent"
    );
    assert_eq!(quorate(&["saga", "retry", "typo", "--detach"]).0, Some(0));
    assert!(
        quorate(&["saga", "list"])
            .1
            .ends_with("typo  0 of 1 steps are done\n")
    );
    assert_eq!(
        quorate(&["saga", "undo", "typo", "--run-programs"]).0,
        Some(0)
    );
    cluster.finish().await;
}
