//! Every client command ends within its `--timeout` while the cluster cannot answer.

use std::collections::BTreeSet;
use std::fs;
use std::process::Stdio;
use std::time::{Duration, Instant};

use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::simulated;
use rustix::process::Signal;

use crate::backups::run;

/// This is shorter than the timeouts of single attempts, so a step with a limit of its own exceeds it.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The time for the start of a process, and for a last survey.
const ALLOWANCE: Duration = Duration::from_millis(350);

/// Commands with their arguments, in which `_` stands for a space within a word.
const LIMITED_BY_TIMEOUT: &[(&str, &str)] = &[
    ("backup restore", "saved"),
    ("backup save", "other"),
    ("barrier", "b --parties 2"),
    ("broadcast send", "a"),
    ("broadcast status", ""),
    ("cluster hand-over", ""),
    ("cluster init", ""),
    ("cluster status", "--all"),
    ("counter", "c"),
    ("elect", "e"),
    ("elect", "e --observe"),
    ("kv cas", "a --absent 1"),
    ("kv delete", "a"),
    ("kv get", "a"),
    ("kv put", "a 1"),
    ("kv range", ""),
    ("kv snapshot restore", "saved"),
    ("kv snapshot save", "keys"),
    ("kv space define", "s/ --kind ap"),
    ("kv space list", ""),
    ("kv space remove", "s/"),
    ("kv status", ""),
    ("kv txn", "--then get_a"),
    ("kv watch", ""),
    ("lock", "l"),
    ("member add", "4"),
    ("member remove", "3"),
    ("member replace", "3 4"),
    ("paxos propose", "a 1"),
    ("paxos read", "a"),
    ("paxos status", ""),
    ("saga list", ""),
    ("saga retry", "s"),
    ("saga run", "s saga.toml"),
    ("saga submit", "s saga.toml"),
    ("saga undo", "s"),
    ("txn clear", "1 n1.5000000000001.7"),
    ("txn deposit", "1/a 1"),
    ("txn get", "1/a"),
    ("txn id", ""),
    ("txn list", "1"),
    ("txn run", "1:delete_a"),
    ("txn status", ""),
    ("txn status", "1-1.0-1"),
    ("txn transfer", "--from 1/a --to 2/b 1"),
];

/// These follow the feed at any member that answers, so only a hung or starting cluster ends them.
const LIMITED_BY_PROGRESS: &[(&str, &str)] =
    &[("broadcast follow", ""), ("broadcast join", "--as anna")];

/// These run until they are stopped, or ask no member.
const UNLIMITED: &[&str] = &[
    "backup status",
    "kv snapshot status",
    "saga work",
    "txn path",
];

/// Adds the commands at and below `path` that have the clients' `--timeout`.
fn find_clients(path: &str, found: &mut BTreeSet<String>) {
    let mut help = Cluster::quorate();
    let help = help.args(path.split_whitespace()).arg("--help").output();
    let page = String::from_utf8(help.unwrap().stdout).unwrap();
    // The first page has its commands under several headings.
    let list = match path {
        "" => page.split("\nOptions:").next(),
        _ => (page.split_once("\nCommands:\n")).and_then(|(_, rest)| rest.split("\n\n").next()),
    };
    let Some(list) = list else {
        found.extend(
            page.contains("including all retries")
                .then(|| path.to_owned()),
        );
        return;
    };
    for line in list.lines().filter_map(|line| line.strip_prefix("  ")) {
        let name = line.split([' ', ',']).next().unwrap();
        if name.starts_with(char::is_lowercase) && !["help", "quorate"].contains(&name) {
            find_clients(format!("{path} {name}").trim(), found);
        }
    }
}

#[test]
fn every_client_command_is_listed() {
    let mut found = BTreeSet::new();
    find_clients("", &mut found);
    let limited = LIMITED_BY_TIMEOUT.iter().chain(LIMITED_BY_PROGRESS);
    let listed = limited.map(|(name, _)| name).chain(UNLIMITED);
    assert_eq!(found, listed.map(|name| (*name).to_owned()).collect());
}

/// Runs the commands in the directory of `files`, and fails if one exceeds its timeout or is invalid.
fn assert_in_time(state: &str, cluster: &Cluster, files: &Cluster, commands: &[(&str, &str)]) {
    let mut problems = Vec::new();
    for (name, arguments) in commands {
        let mut command = Cluster::quorate();
        command.env("QUORATE_ENDPOINTS", cluster.endpoints().join(","));
        command.args(name.split(' '));
        command.args(arguments.split_whitespace().map(|it| it.replace('_', " ")));
        command.args(["--timeout", &TIMEOUT.as_secs().to_string()]);
        command.current_dir(files.dir()).stdin(Stdio::null());
        let began = Instant::now();
        let output = command.output().unwrap();
        let (took, code) = (began.elapsed(), output.status.code());
        if took > TIMEOUT + ALLOWANCE || !matches!(code, Some(0 | 1 | 3)) {
            let errors = String::from_utf8_lossy(&output.stderr);
            problems.push(format!("{name}: {code:?} after {took:?}: {errors}"));
        }
    }
    assert!(problems.is_empty(), "{state}:\n{}", problems.join("\n"));
}

#[simulated]
async fn client_commands_end_within_their_timeout() {
    let cluster = Cluster::start(Setup::default());
    let (code, _, errors) = run(&cluster, &cluster, "backup save saved --timeout 60");
    assert_eq!(code, 0, "{errors}");
    let saga = "[[step]]\ndo = [\"true\"]\nundo = [\"true\"]\n";
    fs::write(cluster.dir().join("saga.toml"), saga).unwrap();
    let all = [LIMITED_BY_TIMEOUT, LIMITED_BY_PROGRESS].concat();

    cluster.all_links().cut(true);
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_in_time("no leader", &cluster, &cluster, LIMITED_BY_TIMEOUT);

    for id in cluster.ids() {
        cluster.signal(id, Signal::STOP);
    }
    assert_in_time("hung", &cluster, &cluster, &all);

    let mut starting = Cluster::create(Setup::default());
    starting.start_member(1);
    starting.says(1, "not founded yet").await;
    assert_in_time("starting", &starting, &cluster, &all);
}

#[simulated]
async fn one_hung_member_does_not_extend_a_timeout() {
    let cluster = Cluster::start(Setup::default());
    let (code, _, errors) = run(&cluster, &cluster, "txn deposit 2/a 5 --timeout 60");
    assert_eq!(code, 0, "{errors}");
    cluster.signal(1, Signal::STOP);
    cluster.retrying_client().put("a", "1").await.unwrap();
    let commands = [
        ("member remove", "1"),
        ("member remove", "2"),
        ("member replace", "2 4"),
        ("member add", "4"),
        ("cluster status", ""),
        ("kv status", ""),
        ("txn status", ""),
    ];
    assert_in_time("one hung member", &cluster, &cluster, &commands);

    let (_, value, errors) = run(&cluster, &cluster, "kv get a --timeout 2");
    assert_eq!(value.trim(), "1", "{errors}");

    let began = Instant::now();
    let (code, _, errors) = run(
        &cluster,
        &cluster,
        "backup save saved --timeout 2 --without transactions",
    );
    assert_eq!(code, 0, "{errors}");
    assert!(began.elapsed() < 2 * TIMEOUT, "{:?}", began.elapsed());

    let (_, balance, errors) = run(&cluster, &cluster, "txn get 2/a --timeout 1");
    assert_eq!(balance.trim(), "5", "{errors}");
    // The survey reaches member 3, which is no endpoint, while it waits for member 1.
    let endpoints = cluster.endpoints()[..2].join(",");
    let line = format!("cluster status --timeout 1 --endpoints {endpoints}");
    let (_, status, _) = run(&cluster, &cluster, &line);
    assert!(status.contains("2 of 3 members answer"), "{status}");
    let (code, _, errors) = run(&cluster, &cluster, "member remove 1 --force");
    assert_eq!(code, 0, "{errors}");
}

#[simulated]
async fn a_hung_leader_does_not_extend_the_timeout_of_a_removal() {
    let cluster = Cluster::start(Setup::default());
    cluster.retrying_client().put("a", "1").await.unwrap();
    let leader = cluster.leader().await.id;
    let [leaving, _] = cluster.others(leader).try_into().unwrap();
    cluster.signal(leader, Signal::STOP);
    let line = format!(
        "broadcast send a --endpoints {}",
        cluster.client_address(leaving)
    );
    run(&cluster, &cluster, &format!("{line} --timeout 0.1"));
    let began = Instant::now();
    let line = format!("member remove {leaving} --timeout 2");
    let (code, _, errors) = run(&cluster, &cluster, &line);
    let took = began.elapsed();
    assert!(
        code == 3 && took < 2 * TIMEOUT + ALLOWANCE,
        "{took:?}: {errors}"
    );
}
