//! Sagas that wait to retry: what is stored about them, and what must survive their release.

use super::requests::{Scene, participant};
use super::{quorate, settled};
use crate::backups;
use quorate_coordination::Session;
use quorate_coordination::saga::{
    self, End, Next, Participants, RunResult, StepResult, StoredSaga, begin, is_new,
};
use quorate_kv::backup::{HALF_RESTORED, RESTORING};
use quorate_lockstep::Host;
use quorate_tests::process::{Process, host_of};
use quorate_tests::simulated;
use quorate_tests::wait::{eventually, until};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::time::sleep;

const HOUR_MS: i64 = 3_600_000;

impl Scene {
    fn host(&self, worker: &str) -> Host {
        host_of(&self.cluster.dir().join(worker))
    }

    /// Starts a worker on a host of its own. Its session is rarely renewed.
    fn worker_on(&self, host: &str, options: &str) -> Process {
        let mut command = quorate(&self.cluster);
        command.args(["work", "--ttl", "20000"]);
        command.args(options.split_whitespace());
        Process::start(&mut command, &self.cluster.dir().join(host))
    }

    fn listed(&self, name: &str) -> Value {
        let mut list = quorate(&self.cluster);
        let output = list.args(["list", "--json"]).output().unwrap();
        let lines = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
        let mut lines = lines.map(Result::unwrap);
        lines.find(|line| line["saga"] == name).unwrap()
    }

    async fn until_waiting(&self, name: &str) {
        let store = self.cluster.retrying_client();
        eventually("the wait is stored", || async {
            let item = store.get(format!("saga/{name}")).await.ok()??;
            let stored: Value = serde_json::from_slice(&item.value).unwrap();
            stored.get("waiting").map(drop)
        })
        .await;
    }

    async fn settled(&self, name: &str) -> StoredSaga {
        settled(&self.cluster.retrying_client(), name).await
    }

    async fn end_of(&self, name: &str) -> End {
        let saga = self.settled(name).await;
        saga.progress.next().expect_err("the saga is not stuck")
    }

    /// The whole seconds between the requests to one path.
    fn pauses(&self, responses: &str) -> Vec<u64> {
        let requests = self.requests.lock();
        let times = Vec::from_iter(requests.iter().filter(|it| it.0 == responses));
        Vec::from_iter(times.windows(2).map(|it| (it[1].2 - it[0].2).as_secs()))
    }

    /// A stored saga of one step that has begun, as release 0.8 writes it.
    fn record(&self, responses: &str, at: &str) -> Value {
        let url = format!("http://{}/{responses}", self.address);
        let steps = [json!({ "do": url, "undo": url }).to_string()];
        let progress = json!({ "steps": 1, "at": { at: 0 } });
        json!({ "steps": steps, "progress": progress, "stuck": null, "started": true })
    }

    /// A stored saga whose pause of 50 minutes ended long ago.
    fn due_record(&self, responses: &str, history: Value) -> Value {
        let mut record = self.record(responses, "Doing");
        record["waiting"] = json!({
            "why": "", "since_ms": 0, "until_ms": 0, "pause_ms": 3_000_000, "history": history
        });
        record
    }

    async fn session(&self) -> Session {
        let store = self.cluster.retrying_client();
        let session = Session::open(&store, Duration::from_secs(600));
        session.await.unwrap()
    }

    async fn put(&self, name: &str, record: &Value) {
        let (store, key) = (self.cluster.retrying_client(), format!("saga/{name}"));
        store.put(key, record.to_string()).await.unwrap();
    }
}

async fn stop(worker: Process) {
    worker.signal(Signal::TERM);
    worker.ended().await;
}

#[simulated]
async fn more_waiting_sagas_than_a_worker_can_hold_do_not_block_a_healthy_one() {
    let scene = Scene::start().await;
    let store = scene.cluster.retrying_client();
    let step = json!({ "do": format!("http://{}/503+3000", scene.address), "undo": [] });
    for number in 0..500 {
        let name = number.to_string();
        assert!(begin(&store, &name, vec![step.to_string()]).await.unwrap());
    }
    let _worker = scene.worker_on("a", "");
    until("all have failed", || scene.requests.lock().len() == 500).await;
    scene.submit("healthy", "200").await;
    assert_eq!(scene.end_of("healthy").await, End::Done);
}

#[simulated]
async fn a_wait_is_listed_and_obeyed_after_a_restart() {
    let mut scene = Scene::start().await;
    let responses = "503+15,429+3000";
    scene.submit("order", responses).await;
    let worker = scene.worker_on("a", "");
    scene.until_waiting("order").await;
    let first = scene.listed("order")["waiting"].clone();
    let text = |field: &str| first[field].as_str().unwrap();
    let [since, until_then] = ["since", "until"].map(text);
    let time = |text| humantime::parse_rfc3339(text).unwrap();
    assert_eq!(time(since) + Duration::from_secs(15), time(until_then));

    stop(worker).await;
    for id in scene.cluster.ids() {
        scene.cluster.kill(id);
        scene.cluster.start_member(id);
    }
    scene.cluster.leader().await;
    let _worker = scene.worker_on("a", "");
    let url = format!("http://{}", scene.address);
    let line = format!(
        "order  0 of 1 steps are done, waiting since {since} until {until_then}: {url}: 503 Service Unavailable\n"
    );
    assert!(scene.command("list").1.starts_with(&line));

    until("it is retried", || {
        scene.listed("order")["waiting"] != first
    })
    .await;
    assert!(matches!(scene.pauses(responses)[..], [15 | 16]));
    let second = scene.listed("order");
    assert_eq!(second["waiting"]["since"], since);
    assert_eq!(
        second["waiting"]["why"],
        format!("{url}: 429 Too Many Requests")
    );
    assert_eq!(
        (&second["status"], &second["why"]),
        (&json!("doing"), &Value::Null)
    );
}

#[simulated]
async fn limits_and_unanswered_requests_survive_a_restart() {
    let scene = Scene::start().await;
    let sagas = [
        ("attempts", "503,503,429+6,503"),
        ("hour", "429+6,429+3595,200"),
        ("may-be-running", "504,429+6,409"),
    ];
    let worker = scene.worker_on("a", "--attempts 3");
    for (name, responses) in sagas {
        scene.submit(name, responses).await;
    }
    for (name, _) in sagas {
        scene.until_waiting(name).await;
    }
    stop(worker).await;
    let _worker = scene.worker_on("b", "--attempts 3");
    for ((name, responses), retries) in sagas.into_iter().zip([3, 1, 3]) {
        assert!(scene.settled(name).await.stuck.is_some(), "{name}");
        assert_eq!(scene.pauses(responses).len(), retries, "{name}");
    }
}

#[simulated]
async fn a_conflict_after_a_release_is_retried_but_soon_a_refusal() {
    let scene = Scene::start().await;
    // A worker that has stopped may have sent a request since the wait was stored.
    scene.submit("running", "429+6,409,200").await;
    let refused = "503,503,503,503,503,409";
    scene.submit("refused", refused).await;
    let _worker = scene.worker_on("a", "--attempts 1000");
    assert_eq!(scene.end_of("running").await, End::Done);
    until("conflicts last", || scene.pauses(refused).len() >= 11).await;
    assert_eq!(scene.end_of("refused").await, End::Undone);
    assert_eq!(scene.pauses(refused).len(), 12);
}

#[simulated]
async fn wrong_clocks_neither_stretch_a_pause_nor_use_up_the_hour() {
    let scene = Scene::start().await;
    scene.host("ahead").jump_wall_clock(2 * HOUR_MS);
    scene.host("behind").jump_wall_clock(-2 * HOUR_MS);
    let responses = "429+6,429+6,429+6,429+6,200";
    let first = scene.worker_on("right", "");
    scene.submit("order", responses).await;
    scene.until_waiting("order").await;
    stop(first).await;
    let _behind = scene.worker_on("behind", "");
    until("it is retried", || !scene.pauses(responses).is_empty()).await;
    sleep(Duration::from_secs(1)).await;
    let _ahead = scene.worker_on("ahead", "");
    // A worker that starts with its clock ahead makes one attempt early. Both then see each other's writes.
    assert_eq!(scene.end_of("order").await, End::Done);
    assert!(matches!(
        scene.pauses(responses)[..],
        [6 | 7, 1 | 2, 6 | 7, 6 | 7]
    ));
}

#[simulated]
async fn the_time_for_which_a_worker_is_late_counts_towards_the_hour() {
    let scene = Scene::start().await;
    scene.submit("order", "503,429+6,503").await;
    let _worker = scene.worker_on("a", "");
    scene.until_waiting("order").await;
    sleep(Duration::from_secs(1)).await;
    scene.host("a").advance_clocks(Duration::from_secs(3600));
    assert!(scene.settled("order").await.stuck.is_some());
}

#[simulated]
async fn undo_and_retry_end_a_pause_and_a_compensation_stays_overdue() {
    let scene = Scene::start().await;
    let _worker = scene.worker_on("a", "");
    scene.submit("unwanted", "429+3000").await;
    scene.until_waiting("unwanted").await;
    assert_eq!(scene.command("undo unwanted --detach").0, 0);
    assert_eq!(scene.end_of("unwanted").await, End::Undone);
    scene.submit("order", "429+3000,200").await;
    scene.until_waiting("order").await;
    assert_eq!(scene.command("retry order --ttl 60").0, 0);

    let mut record = scene.record("429+1000,503+1000,200", "Undoing");
    record["overdue"] = json!("since yesterday");
    scene.put("late", &record).await;
    for status in ["429 Too", "503 Service"] {
        let waits = || scene.listed("late")["waiting"].to_string().contains(status);
        until("the wait is stored", waits).await;
        assert_eq!(scene.listed("late")["why"], "since yesterday");
        assert_eq!(scene.command("retry late --detach").0, 0);
    }
    assert_eq!(scene.end_of("late").await, End::Undone);
    assert_eq!(scene.listed("late").get("waiting"), None);
}

#[simulated]
async fn run_stores_its_waits_and_keeps_its_saga() {
    let scene = Scene::start().await;
    let _worker = scene.worker_on("a", "");
    let file = scene.cluster.dir().join("saga.toml");
    // A saga that has never been released has no doubt about a conflict.
    std::fs::write(&file, format!("[[step]]\n{}", scene.step("429+6,409,200"))).unwrap();
    let mut run = quorate(&scene.cluster);
    run.args(["run", "order"]).arg(file);
    let run = Process::start(&mut run, &scene.cluster.dir().join("run"));
    until("a request arrives", || !scene.requests.lock().is_empty()).await;
    scene.until_waiting("order").await;
    assert_eq!(run.ended().await.code, Some(1));
    assert_eq!(scene.end_of("order").await, End::Undone);
    assert_eq!(scene.pauses("429+6,409,200"), [6]);
}

#[simulated]
async fn waiting_sagas_cause_log_entries_only_for_their_attempts() {
    let scene = Scene::start().await;
    let _workers = ["a", "b", "c"].map(|host| scene.worker_on(host, ""));
    let entries_and_requests = async || {
        sleep(Duration::from_secs(7)).await;
        let before = (scene.cluster.applied().await, scene.requests.lock().len());
        sleep(Duration::from_secs(7)).await;
        let entries = scene.cluster.applied().await - before.0;
        (entries, (scene.requests.lock().len() - before.1) as u64)
    };
    let (idle, _) = entries_and_requests().await;
    for number in 0..10 {
        scene.submit(&format!("long-{number}"), "429+3000").await;
    }
    let (entries, _) = entries_and_requests().await;
    assert!(entries <= idle + 3, "{entries} entries, {idle} when idle");

    for number in 0..10 {
        scene.submit(&format!("short-{number}"), "429+1").await;
    }
    let (entries, requests) = entries_and_requests().await;
    assert!((10..=30).contains(&requests), "{requests} requests");
    assert!(entries <= idle + 4 * requests, "{entries} for {requests}");
}

#[simulated]
async fn retries_that_hang_take_turns_with_new_sagas() {
    let scene = Scene::start().await;
    for number in 0..8 {
        let responses = format!("429+6,never,never,20{number}");
        scene.submit(&number.to_string(), &responses).await;
    }
    let _worker = scene.worker_on("a", "--concurrency 1 --participant-timeout 6");
    until("a retry hangs", || scene.requests.lock().len() > 8).await;
    sleep(Duration::from_secs(2)).await;
    scene.submit("healthy", "200").await;
    assert_eq!(scene.end_of("healthy").await, End::Done);
    let position = scene.requests.lock().iter().position(|it| it.0 == "200");
    assert!(position <= Some(10), "{position:?}");
}

#[simulated]
async fn a_worker_that_was_busy_obeys_the_wait_that_another_has_stored() {
    let scene = Scene::start().await;
    let (other, hanging) = participant().await;
    let step = json!({ "do": format!("http://{other}/never,200"), "undo": [] });
    let store = scene.cluster.retrying_client();
    assert!(begin(&store, "slow", vec![step.to_string()]).await.unwrap());
    let _busy = scene.worker_on("a", "--concurrency 1 --participant-timeout 5");
    until("a request hangs", || !hanging.lock().is_empty()).await;
    scene.submit("order", "429+3000").await;
    let _free = scene.worker_on("b", &format!("--participants http://{}", scene.address));
    scene.until_waiting("order").await;
    assert_eq!(scene.end_of("slow").await, End::Done);
    assert_eq!(scene.requests.lock().len(), 1);
}

#[simulated]
async fn a_wait_that_cannot_be_stored_or_is_absurd_stops_no_saga() {
    let scene = Scene::start().await;
    let _worker = scene.worker_on("a", "");
    let mut full = scene.record("429+6,200", "Doing");
    let padding = " ".repeat((1 << 20) - full.to_string().len());
    full["steps"][0] = json!(full["steps"][0].as_str().unwrap().to_owned() + &padding);
    scene.put("full", &full).await;
    until("it is retried", || scene.requests.lock().len() == 2).await;
    assert_eq!(scene.end_of("full").await, End::Done);

    let (most, mut absurd) = (u64::MAX, scene.record("409", "Doing"));
    assert!(is_new(absurd.to_string().as_bytes()));
    let history = json!({ "elapsed_ms": most, "failed": u32::MAX, "conflicts": u32::MAX });
    absurd["waiting"] = json!({
        "why": "", "since_ms": most, "until_ms": most, "pause_ms": most, "history": history
    });
    assert!(!is_new(absurd.to_string().as_bytes()));
    scene.put("absurd", &absurd).await;
    assert_eq!(
        scene.listed("absurd")["waiting"]["until"],
        "9999-12-31T23:59:59Z"
    );
    assert_eq!(scene.command("retry absurd --detach").0, 0);
    let undoes = || scene.listed("absurd")["status"] == "undoing";
    until("the conflict is a refusal", undoes).await;
}

/// A participant during whose requests an operator asks for a retry.
struct Interrupted(Session, AtomicU32);

impl Participants for Interrupted {
    async fn ask(&self, _: &str, _: &str, _: Next) -> StepResult {
        self.1.fetch_add(1, Ordering::Relaxed);
        saga::resubmit(&self.0, "order", false).await.unwrap();
        StepResult::Done
    }
}

#[simulated]
async fn a_retry_during_an_attempt_does_not_discard_its_reply() {
    let scene = Scene::start().await;
    scene.put("order", &scene.due_record("", json!({}))).await;
    let participant = Interrupted(scene.session().await, AtomicU32::new(0));
    let result = saga::carry_out(&participant.0, "order", &participant).await;
    assert_eq!(result.unwrap(), RunResult::Ended(End::Done));
    assert_eq!(participant.1.into_inner(), 1);
}

#[simulated]
async fn failures_under_another_limit_use_no_attempts() {
    let scene = Scene::start().await;
    let record = scene.due_record("409,503", json!({ "failed": 20 }));
    scene.put("order", &record).await;
    assert_eq!(scene.command("retry order --attempts 3 --ttl 60").0, 3);
    assert_eq!(scene.pauses("409,503").len(), 2);
}

#[simulated]
async fn a_restore_neither_uses_up_the_hour_nor_repeats_a_pause() {
    let scene = Scene::start().await;
    let store = scene.cluster.retrying_client();
    let put = async |status| {
        let history = json!({ "failed": 1, "first_failed_ms": 0 });
        let record = scene.due_record(&format!("503,{status}"), history);
        scene.put(status, &record).await;
    };
    store.put(RESTORING, HALF_RESTORED).await.unwrap();
    // One saga waits for the restore, one for a slot, and one is not offered.
    let names = ["200", "201", "203", "204"];
    for name in &names[..3] {
        put(name).await;
    }
    let _worker = scene.worker_on("a", "--concurrency 1");
    sleep(Duration::from_secs(2)).await;
    scene.host("a").advance_clocks(Duration::from_secs(3600));
    put(names[3]).await;
    store.delete(RESTORING).await.unwrap();
    for name in names {
        assert_eq!(scene.end_of(name).await, End::Done);
    }
}

#[simulated]
async fn a_short_retry_after_is_stretched_to_a_tenth_of_the_time_waited() {
    let scene = Scene::start().await;
    let history = json!({ "elapsed_ms": 100_000, "first_postponed_ms": 0 });
    let mut record = scene.due_record("503+1,200", history);
    record["waiting"]["pause_ms"] = json!(0);
    scene.put("order", &record).await;
    assert_eq!(scene.command("retry order --ttl 60").0, 0);
    assert_eq!(scene.pauses("503+1,200"), [10]);
}

struct Indiscreet;

impl Participants for Indiscreet {
    async fn ask(&self, _: &str, _: &str, _: Next) -> StepResult {
        StepResult::Later("postgres://user:secret@db is down".into())
    }
}

#[simulated]
async fn credentials_are_not_stored_with_a_wait() {
    let scene = Scene::start().await;
    let session = scene.session().await;
    tokio::select! {
        result = saga::run(&session, "order", vec![String::new()], &Indiscreet) => panic!("{result:?}"),
        () = scene.until_waiting("order") => {}
    }
    let item = scene.cluster.retrying_client().get("saga/order").await;
    let stored: Value = serde_json::from_slice(&item.unwrap().unwrap().value).unwrap();
    assert_eq!(stored["waiting"]["why"], "postgres://***@db is down");
}

#[simulated]
async fn retry_ends_the_pause_of_a_holder_that_keeps_its_saga() {
    let scene = Scene::start().await;
    let file = scene.cluster.dir().join("saga.toml");
    std::fs::write(&file, format!("[[step]]\n{}", scene.step("429+20,200"))).unwrap();
    let mut run = quorate(&scene.cluster);
    run.args(["run", "order"]).arg(file);
    let _run = Process::start(&mut run, &scene.cluster.dir().join("run"));
    scene.until_waiting("order").await;
    assert_eq!(scene.command("retry order --ttl 60").0, 0);
    assert!(matches!(scene.pauses("429+20,200")[..], [..=6]));
}

#[simulated]
async fn a_restore_can_be_repeated_while_its_sagas_only_wait() {
    let scene = Scene::start().await;
    let backup = |verb| {
        let line = format!("backup {verb} monday --timeout 120");
        backups::run(&scene.cluster, &scene.cluster, &line)
    };
    scene.submit("order", "429+3000,200").await;
    assert_eq!(backup("save").0, 0);
    let _worker = scene.worker_on("a", "");
    scene.until_waiting("order").await;
    let (code, _, errors) = backup("restore");
    assert_eq!(code, 0, "{errors}");

    assert_eq!(scene.command("retry order --detach").0, 0);
    assert_eq!(scene.end_of("order").await, End::Done);
    assert!(backup("restore").2.contains("--replace"));
}
