//! Faults at random under load, for as long as one wants. The test runs in real time, to check the simulator's assumptions
//! against the kernel's TCP and disks, and to measure memory.
//!
//! `QUORATE_TEST_SCALE=60 cargo test --test processes -- --ignored --nocapture endurance` takes an hour. All faults together need
//! root, `ip`, `strace` and libfaketime; a member is stopped in place of one that is not possible, which is reported as a skip.
//! `QUORATE_TEST_CONSENSUS=zab` chooses another protocol than Raft, without leases and membership changes.

use quorate_kv::{Client, ClientOptions, Step, TRANSACTION_PARTS_MAX, Transaction};
use quorate_skip::skip;
use quorate_tests::chance;
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::faketime::Clock;
use quorate_tests::history::{Recording, key};
use quorate_tests::linearizability::check;
use quorate_tests::load::{Items, Load, all_there};
use quorate_tests::namespaces::Namespaces;
use quorate_tests::process::Process;
use quorate_tests::wait::DEADLINE;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rustix::process::Signal;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How long faults happen before the history is judged.
const ROUND: Duration = Duration::from_secs(55);

/// Keys of a history.
const KEYS: usize = 5;

/// Writers whose keys stay for two rounds, so that snapshots have a state and lost disks are missed.
const WRITERS: usize = 2;

/// The memory of a member, however long the test runs.
const MEMORY_MIB_MAX: u64 = 400;

/// What may happen to a member, and how often.
const FAULTS: [(&str, u32); 14] = [
    ("killed", 6),
    ("stopped", 4),
    ("cut off", 3),
    ("deaf", 2),
    ("on a bad line", 2),
    ("on a slow link", 3),
    ("restarted", 3),
    ("with a log that is cut short", 3),
    ("without its disk", 2),
    ("removed and added again", 2),
    ("killed with all others", 1),
    ("restarted with all others in turn", 1),
    ("on a slow disk", 2),
    ("with a clock that jumps", 2),
];

fn is_raft() -> bool {
    matches!(Setup::default().consensus, None | Some("raft"))
}

fn clients(cluster: &Cluster) -> Vec<Client> {
    let patient = ClientOptions {
        timeout: DEADLINE,
        attempt_timeout: Duration::from_millis(500),
        ..ClientOptions::default()
    };
    let hasty = ClientOptions {
        timeout: Duration::from_millis(400),
        attempt_timeout: Duration::from_millis(200),
        ..patient
    };
    let options = [patient, patient, patient, hasty];
    options.map(|options| cluster.client(options)).into()
}

fn draw(dice: &mut StdRng) -> &'static str {
    let all = FAULTS.iter().map(|(_, weight)| weight).sum();
    let mut left = dice.random_range(0..all);
    for (fault, weight) in FAULTS {
        if left < weight {
            return fault;
        }
        left -= weight;
    }
    unreachable!("less than the sum of all weights")
}

/// The wall clocks of the members; none if libfaketime is missing.
fn install_clocks(cluster: &mut Cluster) -> Vec<Clock> {
    let clocks = cluster.ids().into_iter().map_while(|id| {
        let file = cluster.dir().join(format!("clock{id}"));
        let clock = Clock::new_or_skip(&file, "clock jumps (members are paused instead)")?;
        for (name, value) in clock.variables() {
            cluster.set_variable(id, name, value);
        }
        Some(clock)
    });
    clocks.collect()
}

/// Delays every sync of member `id` until the result is dropped. Returns once `strace` has attached.
fn slow_down(cluster: &Cluster, id: u32, delay: Duration) -> Option<Process> {
    let skipped = "a slow disk (the member is paused instead)";
    let pid = cluster.pid(id).expect("the member is running");
    if Command::new("strace").arg("--version").output().is_err() {
        skip(skipped, "strace is not installed");
        return None;
    }
    let inject = format!("--inject=fdatasync:delay_enter={}", delay.as_micros());
    let mut strace = Command::new("strace");
    strace.args(["--follow-forks", "--trace=fdatasync", &inject]);
    strace.arg(format!("--attach={pid}"));
    let log = cluster.dir().join("strace.log");
    let strace = Process::start(&mut strace, &log);
    let began = Instant::now();
    while !is_traced(pid) {
        if !strace.runs() {
            let log = fs::read_to_string(&log).unwrap_or_default();
            let why = log.lines().last().unwrap_or_default();
            skip(skipped, format!("strace cannot attach: {why}"));
            return None;
        }
        assert!(began.elapsed() < DEADLINE, "strace does not attach");
        std::thread::sleep(Duration::from_millis(1));
    }
    Some(strace)
}

fn is_traced(pid: u32) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status"));
    let status = status.expect("the process exists");
    !status.contains("TracerPid:\t0")
}

async fn stop(cluster: &mut Cluster, id: u32) {
    cluster.signal(id, Signal::TERM);
    // The signal itself ends a process that has hardly begun.
    let code = cluster.ended(id).await.code;
    assert!(matches!(code, None | Some(0)), "member {id}: {code:?}");
}

async fn restart(cluster: &mut Cluster, id: u32) {
    stop(cluster, id).await;
    cluster.start_member(id);
}

/// Replaces the data directory of member `id`, which is down, and starts the member.
async fn restore(cluster: &mut Cluster, id: u32) {
    fs::remove_dir_all(cluster.data(id)).unwrap();
    let config = cluster.config(id).display().to_string();
    operate(cluster, id, &["restore", "--config", &config]).await;
    cluster.start_member(id);
}

/// Cuts up to `bytes` of written data off the newest file of the log in `data`.
fn cut_log(data: &Path, bytes: usize) {
    let files = fs::read_dir(data.join("segments")).unwrap();
    let files = files.map(|entry| entry.unwrap().path());
    let logs = files.filter(|path| path.extension().is_some_and(|it| it == "raftlog"));
    let newest = logs.max().unwrap();
    // The file is allocated ahead, with zeros.
    let last = fs::read(&newest)
        .unwrap()
        .iter()
        .rposition(|byte| *byte != 0);
    let length = last.unwrap_or(0).saturating_sub(bytes);
    let file = fs::File::options().write(true).open(newest).unwrap();
    file.set_len(length as u64).unwrap();
}

/// One member has a misfortune, for a while.
async fn misfortune(
    cluster: &mut Cluster,
    clocks: &mut [Clock],
    dice: &mut StdRng,
) -> &'static str {
    let fault = draw(dice);
    let id = dice.random_range(1..=3);
    let other = cluster.others(id)[dice.random_range(0..2)];
    let while_it_lasts = sleep(Duration::from_millis(dice.random_range(50..3_000)));
    match (fault, cluster.network()) {
        ("cut off", Some(network)) => {
            network.isolate(id, true);
            while_it_lasts.await;
            network.isolate(id, false);
        }
        ("deaf", Some(network)) => {
            network.deafen(id, other, true);
            while_it_lasts.await;
            network.deafen(id, other, false);
        }
        ("on a bad line", Some(network)) => {
            network.spoil(id, true);
            while_it_lasts.await;
            network.spoil(id, false);
        }
        ("on a slow link", Some(network)) => {
            network.limit(id, Some(dice.random_range(1_000..8_000)));
            let value = vec![0; dice.random_range(64 << 10..=1 << 20)];
            let client = cluster.retrying_client();
            client.put("long", value).await.unwrap();
            while_it_lasts.await;
            network.limit(id, None);
        }
        ("killed with all others", _) => {
            for id in cluster.ids() {
                cluster.kill(id);
            }
            for id in cluster.ids() {
                cluster.start_member(id);
            }
        }
        ("restarted", _) => restart(cluster, id).await,
        ("restarted with all others in turn", _) => {
            for id in cluster.ids() {
                restart(cluster, id).await;
                cluster.caught_up(id, cluster.applied().await).await;
            }
        }
        ("on a slow disk", _)
            if let Some(_slow) = slow_down(
                cluster,
                id,
                Duration::from_millis(dice.random_range(20..1_500)),
            ) =>
        {
            while_it_lasts.await;
        }
        ("with a clock that jumps", _) if let Some(clock) = clocks.get_mut(id as usize - 1) => {
            clock.jump(dice.random_range(-100..=100));
        }
        ("without its disk", _) => {
            cluster.kill(id);
            restore(cluster, id).await;
        }
        ("with a log that is cut short", _) => {
            // The member has acknowledged the end of its log.
            cluster.caught_up(id, cluster.applied().await).await;
            stop(cluster, id).await;
            cut_log(&cluster.data(id), dice.random_range(4 << 10..64 << 10));
            let logged = cluster.log(id).len();
            cluster.start_member(id);
            // The member answers only after it has repaired its log from the others.
            cluster.caught_up(id, cluster.applied().await).await;
            let said = &cluster.log(id)[logged..];
            assert!(said.contains("has found damage in its log"), "{said}");
        }
        ("removed and added again", _) if is_raft() => {
            let number = id.to_string();
            operate(cluster, id, &["remove", &number]).await;
            cluster.ended(id).await;
            if dice.random() {
                fs::remove_dir_all(cluster.data(id)).unwrap();
            }
            while_it_lasts.await;
            cluster.start_joining(id);
            operate(cluster, id, &["add", &number]).await;
        }
        ("killed", _) => {
            cluster.kill(id);
            while_it_lasts.await;
            cluster.start_member(id);
        }
        _ => {
            cluster.signal(id, Signal::STOP);
            while_it_lasts.await;
            cluster.signal(id, Signal::CONT);
            return "stopped";
        }
    }
    fault
}

/// Runs `quorate member …` where member `id` is; again if the others were not ready yet.
async fn operate(cluster: &mut Cluster, id: u32, arguments: &[&str]) {
    let began = Instant::now();
    loop {
        let mut command = cluster.quorate_at(id);
        command.env("QUORATE_ENDPOINTS", cluster.endpoints().join(","));
        let done = command.arg("member").args(arguments).output().unwrap();
        if done.status.success() {
            return;
        }
        let said = String::from_utf8_lossy(&done.stderr);
        if said.contains("the change was given up") {
            // A new member that has been too slow, and has heard so.
            cluster.ended(id).await;
            cluster.start_joining(id);
        }
        assert!(began.elapsed() < DEADLINE, "{said}");
        sleep(Duration::from_millis(200)).await;
    }
}

async fn delete_all(client: &Client, items: Items) {
    for keys in Vec::from_iter(items.into_keys()).chunks(TRANSACTION_PARTS_MAX) {
        let deletions = Transaction {
            then: keys
                .iter()
                .cloned()
                .map(|key| Step::Delete { key })
                .collect(),
            ..Transaction::default()
        };
        client.transact(deletions).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes QUORATE_TEST_SCALE minutes"]
async fn endurance() {
    let mut dice = StdRng::seed_from_u64(chance::seed());
    let skipped = "broken, lossy and slow links (members are paused instead)";
    let mut cluster = match Namespaces::create(skipped) {
        Some(network) => Cluster::create_in(Setup::default(), network),
        None => Cluster::create(Setup::default()),
    };
    let mut clocks = install_clocks(&mut cluster);
    if !Path::new("/proc/self/status").exists() {
        skip("the limit on memory", "there is no /proc");
    }
    for id in cluster.ids() {
        // Leaders with a lease and without one take turns.
        let config = fs::read_to_string(cluster.config(id)).unwrap();
        let has_lease = id < 3 && is_raft();
        cluster.write_config(id, |_| format!("{config}lease_reads = {has_lease}\n"));
        cluster.start_member(id);
    }
    let client = cluster.retrying_client();
    let mut earlier = Items::new();
    for round in 1..=chance::scale() {
        let began = Instant::now();
        // The keys of a round replace those of an earlier one, so memory has no reason to grow.
        let load = Load::start(&client, &format!("load/{round}"), WRITERS);
        let recording = Recording::start(clients(&cluster), KEYS);
        let mut happened = Vec::new();
        while began.elapsed() < ROUND {
            let before = recording.operations();
            happened.push(misfortune(&mut cluster, &mut clocks, &mut dice).await);
            // Faults overlap only in what follows from them, so that there is always a majority soon.
            recording.more(100).await;
            println!(
                "{:6.1} s: {}, {} operations",
                began.elapsed().as_secs_f64(),
                happened.last().unwrap(),
                recording.operations() - before
            );
        }
        let history = recording.stop().await;
        check(&history).unwrap_or_else(|wrong| panic!("{wrong}"));
        let acknowledged = load.stop().await;
        all_there(&client, &earlier).await;
        all_there(&client, &acknowledged).await;
        delete_all(&client, std::mem::replace(&mut earlier, acknowledged)).await;
        for number in 0..KEYS {
            client.delete(key(number)).await.unwrap();
        }
        let memory: Vec<_> = cluster
            .ids()
            .into_iter()
            .map(|id| cluster.memory_mib(id))
            .collect();
        assert!(
            memory.iter().all(|mib| *mib < Some(MEMORY_MIB_MAX)),
            "{memory:?}"
        );
        let unknown = history.iter().filter(|one| one.returned.is_none()).count();
        println!(
            "round {round}: {} faults, {} operations, {unknown} with an unknown outcome, all linearizable; {} keys \
             written; MiB of memory: {memory:?}",
            happened.len(),
            history.len(),
            earlier.len(),
        );
    }
    let applied = cluster.applied().await;
    for id in cluster.ids() {
        cluster.caught_up(id, applied).await;
    }
    cluster.finish().await;
}
