//! `quorate demo` and `quorate replay`, as a user runs them.

use quorate_kv::ClientOptions;
use quorate_lockstep::is_simulated;
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::load::Load;
use quorate_tests::{Host, simulated};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// The demo with its files in `dir`.
fn demo(dir: &Path) -> Command {
    let mut demo = Cluster::interruptible_quorate();
    demo.arg("demo").env("TMPDIR", dir).stdin(Stdio::null());
    demo
}

/// Limits the number of requests in a demo whose clients work without a pause for some seconds.
fn slow_disks() {
    if is_simulated() {
        Host::TEST.slow_disk(Duration::from_millis(25));
    }
}

/// That no file and no process of a demo is left.
fn all_gone(dir: &Path, said: &str) {
    let left: Vec<_> = fs::read_dir(dir).unwrap().collect();
    assert!(left.is_empty(), "{left:?}");
    let mut pids = Vec::new();
    for after in said.split("process ").skip(1) {
        pids.push(after.split(',').next().unwrap());
    }
    assert!(pids.len() >= 3, "{said}");
    for pid in pids {
        let pid = Pid::from_raw(pid.parse().unwrap()).unwrap();
        assert!(test_kill_process(pid).is_err(), "process {pid} is left");
    }
}

/// Runs the demo of `protocol`, which must tell of `events` in this order, end well and leave nothing.
fn tells(protocol: &str, events: &[&str]) {
    let dir = TempDir::new().unwrap();
    let Output {
        status,
        stdout,
        stderr,
    } = demo(dir.path()).arg(protocol).output().unwrap();
    let (said, warned) = (
        String::from_utf8(stdout).unwrap(),
        String::from_utf8_lossy(&stderr),
    );
    assert_eq!(status.code(), Some(0), "{said}{warned}");
    let mut rest = said.as_str();
    for event in events {
        let (_, after) = rest
            .split_once(event)
            .unwrap_or_else(|| panic!("{event}: {said}"));
        rest = after;
    }
    all_gone(dir.path(), &said);
}

#[simulated]
fn the_demo_of_traces_shows_the_write_that_meets_an_election() {
    let events = [
        "majority (quorate)",
        "kill -9 of member",
        "calls that have found no leader",
        "apply (quorate)",
        "The trace of the write that met the election: http://",
    ];
    tells("trace", &events);
}

#[simulated]
fn the_demo_of_traces_ignores_the_users_export_and_can_be_replayed() {
    let dir = TempDir::new().unwrap();
    let mut command = demo(dir.path());
    command.env("OTEL_EXPORTER_OTLP_COMPRESSION", "zstd");
    let output = command.args(["trace", "--keep"]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let said = String::from_utf8(output.stdout).unwrap();
    let after = |words| said.lines().filter_map(move |it| it.strip_prefix(words));
    let replay = Cluster::quorate()
        .arg("replay")
        .args(after("quorate replay "))
        .output()
        .unwrap();
    for pid in after("kill ")
        .flat_map(|it| it.split([' ', ';']))
        .flat_map(str::parse)
    {
        kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
    }
    assert!(replay.status.success(), "{replay:?}");
}

#[simulated]
fn the_demo_tells_its_story_and_cleans_up() {
    store_demo_tells("kv", "on raft", "is elected (term ");
}

#[simulated]
#[ignore = "repeats a scenario; .ci/release runs it"]
fn matrix_demo_of_multi_paxos_tells_its_story_and_cleans_up() {
    store_demo_tells("multi-paxos", "on multi-paxos", "is elected (ballot ");
}

#[simulated]
#[ignore = "repeats a scenario; .ci/release runs it"]
fn matrix_demo_of_zab_tells_its_story_and_cleans_up() {
    store_demo_tells("zab", "on zab", "is elected (epoch ");
}

fn store_demo_tells(demo: &str, protocol: &str, election: &str) {
    slow_disks();
    tells(
        demo,
        &[
            protocol,
            "member 1 starts",
            election,
            "get greeting: hello",
            "kill -9 of member ",
            "has taken over after ",
            "writes are acknowledged again; the pause lasted ",
            " acknowledged writes are there",
            "starts again on the disk it left",
            "has caught up to entry ",
            "every effect is the same",
            "the members are stopped",
        ],
    );
}

#[simulated]
fn the_demo_of_the_collector_tells_its_story_and_cleans_up() {
    tells(
        "collector",
        &[
            "each span gets two copies",
            "kill -9 of node ",
            "spans are acknowledged again; the pause lasted ",
            "has copied the traces that it missed",
            "its data directory is deleted",
            "every trace has two copies again",
            " acknowledged spans are there, each once",
            "the nodes are stopped",
        ],
    );
}

#[simulated]
fn the_demo_of_a_partition_shows_each_level_and_cleans_up() {
    tells(
        "partition",
        &[
            "the network is cut between member ",
            "linearizable      no answer        no answer        refused          refused",
            "sequential        no answer        100              refused          refused",
            "causal            no answer        100              no answer        tea",
            "eventual          100              100              tea              tea",
            "at level causal: acknowledged after ",
            "is still cut off: cart/anna = tea+cake",
            "both concurrent values of cart/anna: tea+milk | tea+cake",
            "every effect is the same",
        ],
    );
}

#[simulated]
fn the_demo_of_registers_tells_its_story_and_cleans_up() {
    slow_disks();
    tells(
        "paxos",
        &[
            "nobody leads",
            "it holds anna, for ever",
            "too late, it holds anna",
            "kill -9 of member 2",
            "starts again on the disk it left",
            "both were told the same",
            "all three members say the same of all ",
            "kill -9 of all three members",
            "all three members say the same of all ",
            "every effect is the same",
            "the members are stopped",
        ],
    );
}

#[simulated]
fn the_demo_of_transactions_tells_its_story_and_cleans_up() {
    slow_disks();
    tells(
        "txn",
        &[
            "three members, each with a store of its own",
            "committed after ",
            "aborted, member 1: anna is ",
            "BLOCKING",
            "kill -9 of member 3",
            "is open, for member 3 may have committed it or not",
            "is locked by transaction 3-",
            "starts again on the disk it left",
            "altogether, as before",
            "NON-BLOCKING",
            "kill -9 of member 3",
            "a majority has decided",
            "transfers continue: ",
            "altogether, as before",
            "nothing is in doubt",
            "every effect is the same",
            "the members are stopped",
        ],
    );
}

#[simulated]
fn the_demo_of_a_chat_tells_its_story_and_cleans_up() {
    slow_disks();
    tells(
        "broadcast",
        &[
            "member 1 starts, for anna",
            "it sits on the roof",
            "each answers the one before",
            "kill -9 of member 2",
            "starts again on the disk it left",
            "berta has read what she missed",
            "none is missing, none came twice",
            "each after all that its author had read before",
            "every effect is the same",
            "the members are stopped",
        ],
    );
}

/// The test runs in real time, because the demo signals a process group.
#[test]
fn the_demo_of_a_lock_shows_the_refused_write_and_cleans_up() {
    tells(
        "lock",
        &[
            "SIGSTOP",
            "Berta holds the lock",
            "SIGCONT",
            "the write is refused",
            "not held",
        ],
    );
}

#[simulated]
fn an_interrupted_demo_cleans_up() {
    let dir = TempDir::new().unwrap();
    let mut demo = demo(dir.path()).stdout(Stdio::piped()).spawn().unwrap();
    let mut said = String::new();
    let mut lines = BufReader::new(demo.stdout.take().unwrap());
    while !said.contains("clients write") {
        assert_ne!(lines.read_line(&mut said).unwrap(), 0, "{said}");
    }
    let pid = Pid::from_raw(demo.id().try_into().unwrap()).unwrap();
    kill_process(pid, Signal::INT).unwrap();
    assert_eq!(demo.wait().unwrap().code(), Some(130));
    all_gone(dir.path(), &said);
}

#[simulated]
async fn recorded_lives_replay_from_the_command_line() {
    let mut cluster = Cluster::start(Setup {
        event_log: true,
        ..Setup::default()
    });
    let client = cluster.client(ClientOptions::default());
    let load = Load::start(&client, "load", 4);
    load.more(30).await;
    let leader = cluster.leader().await;
    cluster.kill(leader.id);
    cluster.start_member(leader.id);
    load.more(30).await;
    load.stop().await;
    for id in cluster.ids() {
        cluster.kill(id);
    }

    let replay = |arguments: &[&Path]| {
        let output = Cluster::quorate()
            .arg("replay")
            .args(arguments)
            .output()
            .unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code(), said)
    };
    let (code, said) = replay(&[cluster.dir()]);
    assert_eq!(code, Some(0), "{said}");
    for id in cluster.ids() {
        let starts = if id == leader.id { 2 } else { 1 };
        let line = format!("member {id}, key-value store: {starts} starts");
        assert!(said.contains(&line), "{said}");
    }
    let same = said.matches("every effect is the same").count();
    assert_eq!(same, said.lines().count(), "{said}");

    // The second start without the first.
    let config = cluster.config(leader.id);
    let config = [Path::new("--config"), &config];
    let second = cluster
        .events(leader.id)
        .join(format!("n{}-g1-000002.jsonl", leader.id));
    let (code, said) = replay(&[config[0], config[1], &second]);
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("durable records"), "{said}");

    let nowhere = cluster.dir().join("nowhere");
    let (code, said) = replay(&[config[0], config[1], &nowhere]);
    assert_eq!(code, Some(4), "{said}");
    assert!(said.contains("nowhere"), "{said}");
    let stranger = cluster.config(leader.id);
    let (code, said) = replay(&[config[0], config[1], &stranger]);
    assert_eq!(code, Some(2), "{said}");
    assert!(said.contains("not an event log"), "{said}");
    assert_eq!(replay(&[&nowhere]).0, Some(2));
}

#[simulated]
fn a_reader_that_has_seen_enough_is_no_error() {
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let mut list = Cluster::quorate();
    let list = list.args(["check", "--list"]).stdout(writer);
    let ended = list.output().expect("it runs");
    assert_eq!(ended.status.code(), Some(141));
    assert_eq!(String::from_utf8_lossy(&ended.stderr), "");
}
