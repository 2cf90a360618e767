//! The verdicts on recorded runs with crashes, planted bugs and incomplete logs.

mod cluster;

use self::cluster::{Bug, Cluster, GROUP, Message, Output, READ, Register};
use super::*;
use quorate_machine::{Event, NodeId};
use quorate_model::{Seen, State};
use std::sync::atomic::{AtomicUsize, Ordering};

type Registers = Scenario<Register>;

const KEPT: &str = "a stored number is on both disks";
const LINEARIZABLE: &str = "linearizable";

fn bare(bug: Bug) -> Registers {
    Scenario::new("two nodes", 2, move |me, _| (me, bug))
}

fn kept(bug: Bug) -> Registers {
    bare(bug).always(KEPT, |state| {
        state.clients().outputs().all(|output| match output {
            Output::Stored(number) => state.nodes().all(|node| node.durable() >= number),
            Output::Read(_) => true,
        })
    })
}

fn is_linearizable(state: &State<Registers>) -> bool {
    let execute = |highest: &mut u64, command: &u64| {
        *highest = *command.max(highest);
        match *command {
            READ => Output::Read(*highest),
            number => Output::Stored(number),
        }
    };
    let answers = |command: &u64, output: &Output| match output {
        Output::Read(_) => *command == READ,
        Output::Stored(number) => number == command,
    };
    state.clients().is_linearizable(0, execute, answers)
}

fn writes(bug: Bug, count: u64) -> Cluster {
    let mut cluster = Cluster::new(bug);
    (1..=count).for_each(|number| cluster.request(0, number));
    cluster
}

fn judge(cluster: &Cluster, scenario: Registers) -> Judgement {
    let recording = Recording::new(scenario, GROUP);
    recording.judge(&[&cluster.directory]).unwrap()
}

#[track_caller]
fn assert_says(judgement: &Judgement, parts: &[&str]) {
    let text = judgement.to_string();
    for part in parts {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
}

/// Asserts that the run has no verdict at all, for `reason`.
#[track_caller]
fn assert_undecided(judgement: &Judgement, reason: &str) {
    assert_says(
        judgement,
        &[reason, "\nundecided", "violated: 0, holding: 0"],
    );
    assert!(!judgement.passed());
}

fn without_last_lines(text: &str, count: usize) -> String {
    let lines = Vec::from_iter(text.split_inclusive('\n'));
    lines[..lines.len() - count].concat()
}

#[test]
fn a_good_run_passes_through_kills_and_compactions() {
    let mut cluster = writes(Bug::None, 3);
    cluster.nodes[1].step(Event::Command(4));
    cluster.restart(1);
    cluster.nodes[1].step(Event::Command(5));
    cluster.nodes[1].sync_unnoticed();
    cluster.restart(1);
    cluster.request(1, 6);
    cluster.nodes[0].compact();
    cluster.restart(0);
    cluster.request(0, 7);
    cluster.edit(1, 2, |text| format!("{text}{{\"step\":{{\"ind"));
    let scenario = kept(Bug::None)
        .always("the lost record is on no disk", |state| {
            state.disks().all(|disk| disk != Some(&4))
        })
        .whenever(
            "a crash keeps the unnoticed record",
            |state| state.disks().any(|disk| disk == Some(&5)),
            |state| state.spent().crashes >= 2,
        )
        .always("no state is in the middle of a step", |state| {
            let mut running = state.nodes().filter_map(|node| node.up());
            running.all(|up| up.own().len() == 0)
        });
    let judgement = judge(&cluster, scenario);
    assert_says(&judgement, &["crashes: 3", "holding: 5, not judged: 0"]);
    assert!(judgement.passed());
}

#[test]
fn a_run_without_requests_is_undecided() {
    let judgement = judge(&writes(Bug::None, 0), kept(Bug::None));
    assert_says(&judgement, &["undecided, because no node has received"]);
    assert!(!judgement.passed());
}

#[test]
fn a_planted_bug_is_named_with_its_last_steps() {
    let bug = Bug::Forgets(50);
    let judgement = judge(&writes(bug, 100), kept(bug));
    assert!(judgement.violated().eq([KEPT]) && !judgement.passed());
    let last = "n2 → n1: Claimed(50)  [sent in";
    assert_says(&judgement, &[last, "outputs: Stored(50)\n\nfailed"]);
    assert_says(&judgement, &["now: Register(49) → Register(50)"]);
    let run = judgement.excerpt.unwrap().run;
    assert_eq!((run.steps.len(), run.violates.as_str()), (30, KEPT));
    assert!(run.steps[29].1.contains(&"n2 disk = 49".to_owned()));
}

#[test]
fn a_message_that_does_not_wait_for_the_disk_is_found() {
    let judgement = judge(&writes(Bug::Hurries, 1), kept(Bug::Hurries));
    assert!(judgement.violated().eq([BACKED, KEPT]), "{judgement}");
    assert_says(
        &judgement,
        &["n2 sends Copied(1) to n1, but its disk has 0"],
    );
}

#[test]
fn checks_of_steps_are_judged() {
    let scenario = || {
        bare(Bug::None).each_step(|_, _, after| match after.0 < 3 {
            true => Ok(()),
            false => Err("numbers are small"),
        })
    };
    assert!(judge(&writes(Bug::None, 2), scenario()).passed());
    let judgement = judge(&writes(Bug::None, 3), scenario());
    assert!(judgement.violated().eq(["numbers are small"]));
}

#[test]
fn a_long_history_is_evaluated_at_intervals_and_the_exact_step_is_found() {
    let sampled = |bug| {
        let mut recording = Recording::new(kept(bug), GROUP);
        (recording.effort.initial, recording.effort.per_step) = (0, 1);
        recording
    };
    let good = writes(Bug::None, 100);
    let judgement = sampled(Bug::None).judge(&[&good.directory]).unwrap();
    assert!(judgement.not_judged().eq([KEPT]) && !judgement.passed());
    assert_says(&judgement, &["were skipped", "\nundecided"]);
    let dense = sampled(Bug::None).in_every_state();
    assert_says(
        &dense.judge(&[&good.directory]).unwrap(),
        &["holds: a stored"],
    );
    // Another property that holds does not make up for the skipped states.
    let mut short = sampled(Bug::None);
    short.scenario = short.scenario.always("cheap", |_| true);
    short.effort.last = 0;
    let judgement = short.judge(&[&good.directory]).unwrap();
    assert_says(&judgement, &["holds: cheap", "were skipped", "\nundecided"]);

    // Later reads keep the property false.
    let bug = Bug::Forgets(100);
    let mut bad = writes(bug, 100);
    (0..500).for_each(|_| bad.request(0, READ));
    let judgement = sampled(bug).judge(&[&bad.directory]).unwrap();
    assert_eq!(judgement.to_string(), judge(&bad, kept(bug)).to_string());
    assert!(judgement.violated().eq([KEPT]));
}

#[test]
fn a_property_is_not_judged_if_it_reads_on_another_thread_in_every_call() {
    fn messages_elsewhere(state: &State<Registers>) -> usize {
        std::thread::scope(|it| it.spawn(|| state.network().len()).join().unwrap())
    }
    let calls = AtomicUsize::new(0);
    let scenario = bare(Bug::None)
        .always("elsewhere", |state| {
            state.nodes().count() == 2 && messages_elsewhere(state) == 0
        })
        // This thread stands for another check of the same test program.
        .always("disturbed", move |state| {
            if calls.fetch_add(1, Ordering::Relaxed).is_multiple_of(3) {
                messages_elsewhere(state);
            }
            state.nodes().count() == 2
        });
    let judgement = judge(&writes(Bug::None, 2), scenario);
    assert_says(&judgement, &["not judged: elsewhere", "holds: disturbed"]);
}

#[test]
fn a_property_is_not_judged_if_another_thread_evaluates_it_or_reads_its_history() {
    fn elsewhere(function: impl FnOnce() -> bool + Send) -> bool {
        std::thread::scope(|it| it.spawn(function).join().unwrap())
    }
    let inner = bare(Bug::None).always("quiet", |state| state.network().len() == 0);
    let scenario = bare(Bug::None)
        .always("nested", move |state| {
            let quiet = inner.properties().pop().unwrap();
            state.nodes().count() == 2 && elsewhere(|| quiet.is_true(state, &inner))
        })
        .always("order", |state| {
            let history = state.clients();
            elsewhere(|| history.seen().len() < 100)
        });
    let judgement = judge(&writes(Bug::None, 2), scenario);
    assert_says(&judgement, &["not judged: nested", "not judged: order"]);
}

#[test]
fn properties_that_logs_cannot_decide_are_not_judged() {
    let scenario = kept(Bug::None)
        .always("quiet", |state| state.network().len() == 0)
        .no_deadlock(|_| false)
        .sometimes("never", |_| false)
        .eventually("live", |_| false)
        .every_request_answered(|_, _| false)
        .whenever("vacuous", |_| false, |_| false)
        .always("one client", |state| {
            let mut seen = state.clients().seen().iter();
            seen.all(|seen| !matches!(seen, Seen::Asked { client: 1.., .. }))
        });
    let judgement = judge(&writes(Bug::None, 2), scenario);
    let parts = [
        "quiet\n  logs do not show which messages",
        "never\n  one run need not",
        "live\n  a finite run",
        "every request is answered\n  a finite run",
        "vacuous\n  its premise",
        "one client\n  it depends on the numbers of clients",
        "passed; violated: 0, holding: 2, not judged: 7",
    ];
    assert_says(&judgement, &parts);
}

#[test]
fn a_history_that_forgets_by_client_is_not_judged() {
    let mut cluster = Cluster::new(Bug::None);
    (1..=2).for_each(|number| cluster.nodes[0].step(Event::Command(number)));
    cluster.request(0, READ);
    let client = |seen: &Seen<Register>| match seen {
        Seen::Asked { client, .. } => Some(*client),
        Seen::Told { .. } => None,
    };
    let scenario = bare(Bug::None)
        .forget(move |history| {
            // A request replaces the earlier one of its client.
            let latest = history.pop().unwrap();
            history.retain(|seen| client(seen).is_none() || client(seen) != client(&latest));
            history.push(latest);
        })
        .always("an answer has a request", move |state| {
            let requests = state.clients().seen().iter().filter_map(client);
            requests.count() >= state.clients().outputs().count()
        });
    cluster.request(0, READ);
    assert_says(&judge(&cluster, scenario), &["the numbers of clients"]);
}

#[test]
fn a_property_that_panics_is_undecided() {
    let scenario = kept(Bug::None).always("panics", |_| panic!("too many"));
    let judgement = judge(&writes(Bug::None, 1), scenario);
    assert_says(&judgement, &["panicked: too many", "\nundecided"]);
}

#[test]
fn linearizability_is_judged_only_if_the_logs_prove_the_order() {
    let scenario = |bug| bare(bug).always(LINEARIZABLE, is_linearizable);
    let mut cluster = writes(Bug::None, 2);
    cluster.request(0, READ);
    assert!(judge(&cluster, scenario(Bug::None)).passed());
    cluster.request(1, READ);
    let judgement = judge(&cluster, scenario(Bug::None));
    assert_says(&judgement, &["depends on real time", "\nundecided"]);

    // The read of n2 is stale, and messages prove that it came after the write of 7.
    let bug = Bug::Forgets(7);
    let mut cluster = Cluster::new(bug);
    [7, 1].into_iter().for_each(|n| cluster.request(0, n));
    cluster.request(1, READ);
    // This request may precede the end of the write of 1, so the history has no proved order.
    let judgement = judge(&cluster, scenario(bug));
    assert_says(
        &judgement,
        &["false in one order", "Read(1)", "\nundecided"],
    );
    assert!(judgement.not_judged().eq([LINEARIZABLE]));
}

#[test]
fn a_violation_in_every_order_of_the_history_is_reported() {
    let mut cluster = Cluster::new(Bug::None);
    (0..2).for_each(|place| cluster.request(place, READ));
    let scenario = bare(Bug::None)
        .always("one request", |state| state.clients().seen().len() <= 2)
        .always("n1 answers first", |state| {
            let mut told = state.clients().seen().iter();
            let first = told.find(|seen| matches!(seen, Seen::Told { .. }));
            first.is_none_or(|seen| matches!(seen, Seen::Told { node, .. } if node.0 == 1))
        });
    let judgement = judge(&cluster, scenario);
    assert!(judgement.violated().eq(["one request"]), "{judgement}");
    assert!(judgement.not_judged().eq(["n1 answers first"]));
}

#[test]
fn the_order_of_outputs_of_different_nodes_is_not_judged() {
    let mut cluster = Cluster::new(Bug::None);
    cluster.request(1, READ);
    cluster.request(0, 1);
    let scenario = bare(Bug::None).always("the read is first", |state| {
        let first = state.clients().outputs().next();
        first.is_none_or(|output| *output == Output::Read(0))
    });
    assert_says(&judge(&cluster, scenario), &["depends on real time"]);
}

#[test]
fn assumptions_about_time_withhold_a_violation() {
    let bug = Bug::Forgets(1);
    let mut cluster = writes(bug, 1);
    let judgement = judge(&cluster, kept(bug).drifting(10));
    assert_says(&judgement, &["drift of clocks", "\nundecided"]);
    let waiting = || kept(bug).client_fn(|_, _| None);
    assert!(judge(&cluster, waiting()).violated().eq([KEPT]));
    cluster.request(1, READ);
    let judgement = judge(&cluster, waiting());
    assert_says(&judgement, &["false in one order", "\nundecided"]);
}

#[test]
fn on_ordered_links_a_repeated_message_is_not_taken_for_a_lost_one() {
    // n1 sends 1, 2, and after some reads 1 again.
    let receiving = |numbers: [u64; 2]| {
        let mut cluster = Cluster::new(Bug::None);
        for command in [1, 2].into_iter().chain([READ; 10]).chain([1]) {
            cluster.nodes[0].step(Event::Command(command));
            cluster.nodes[0].sync();
        }
        for number in numbers {
            let (from, message) = (NodeId(1), Message::Copy(number));
            cluster.nodes[1].step(Event::Receive { from, message });
        }
        cluster
    };
    let scenario = || {
        bare(Bug::None).always("no message overtakes another", |state| {
            let n2 = state.nodes().last().and_then(|node| node.up());
            n2.is_none_or(|up| up.unsynced.len() < 2) || state.clients().outputs().count() == 10
        })
    };
    let cluster = receiving([2, 1]);
    assert_eq!(judge(&cluster, scenario()).violated().count(), 1);
    let judgement = judge(&cluster, scenario().ordered());
    assert!(judgement.passed(), "{judgement}");
    let judgement = judge(&receiving([2, 2]), scenario().ordered());
    assert_undecided(&judgement, "has arrived out of order");
}

#[test]
fn a_recording_that_has_ended_before_its_node_is_not_judged() {
    let mut cluster = writes(Bug::None, 1);
    cluster.nodes[0].step(Event::Command(2));
    cluster.nodes[0].sync();
    // The log ends within a step, but the node has not crashed there.
    cluster.edit(1, 1, |text| without_last_lines(text, 1));
    std::fs::write(cluster.log(1, 1).with_extension("truncated"), "").unwrap();
    // A restart with a higher limit does not close the gap.
    cluster.restart(0);
    let scenario = kept(Bug::None).always("all run", |state| state.machines().count() == 2);
    assert_undecided(&judge(&cluster, scenario), "n1 has stopped recording");
}

#[test]
fn a_missing_log_is_not_judged() {
    let mut cluster = writes(Bug::None, 1);
    cluster.restart(1);
    cluster.restart(1);
    let remove = |starts: &[u32]| {
        (starts.iter()).for_each(|start| std::fs::remove_file(cluster.log(2, *start)).unwrap());
        judge(&cluster, kept(Bug::None))
    };
    assert_undecided(&remove(&[2]), "the log of start 2 of n2 is missing");
    assert_undecided(&remove(&[1, 3]), "the logs of n2 are missing");
}

#[test]
fn a_lost_tail_is_not_judged_but_an_earlier_violation_is() {
    let mut cluster = writes(Bug::None, 3);
    cluster.edit(2, 1, |text| without_last_lines(text, 1));
    let reason = "n1 receives a message that the logs of n2 lack";
    assert_undecided(&judge(&cluster, kept(Bug::None)), reason);
    cluster.edit(2, 1, |text| without_last_lines(text, 1));
    cluster.restart(1);
    let reason = "n2 has started with a disk that its earlier logs do not explain";
    assert_undecided(&judge(&cluster, kept(Bug::None)), reason);

    let bug = Bug::Forgets(1);
    let cluster = writes(bug, 3);
    cluster.edit(2, 1, |text| without_last_lines(text, 1));
    assert!(judge(&cluster, kept(bug)).violated().eq([KEPT]));
}

#[test]
fn a_log_that_ends_within_a_step_ends_in_a_crash() {
    let mut cluster = writes(Bug::None, 1);
    cluster.nodes[0].step(Event::Command(2));
    cluster.nodes[0].sync();
    cluster.edit(1, 1, |text| without_last_lines(text, 1));
    let judgement = judge(&cluster, kept(Bug::None));
    assert_says(&judgement, &["crashes: 1", "\npassed"]);
}

#[test]
fn a_recording_that_began_late_is_not_judged() {
    let mut cluster = Cluster::on_disks(Bug::None, &[1]);
    cluster.request(0, 2);
    let reason = "the recording of n1 began when its disk already had 1 records";
    assert_undecided(&judge(&cluster, kept(Bug::None)), reason);
}

#[test]
fn another_build_has_no_verdict_even_before_the_difference() {
    let scenario = kept(Bug::Forgets(3)).always("small", |state| state.machines().all(|m| m.0 < 2));
    let judgement = judge(&writes(Bug::None, 3), scenario);
    assert_undecided(&judgement, "differs from the recorded one");
    assert_says(&judgement, &["Copy(3)", "replayed: "]);

    let cluster = writes(Bug::None, 1);
    cluster.edit(1, 1, |text| text.replace("\"sample\":\"", "\"sample\":\"0"));
    assert_says(&judge(&cluster, kept(Bug::None)), &["cannot be compared"]);
    cluster.edit(1, 1, |text| format!("{text}\0\0\n"));
    assert_undecided(&judge(&cluster, kept(Bug::None)), "are damaged");
}

#[test]
fn logs_of_another_cluster_are_refused() {
    let cluster = writes(Bug::None, 1);
    let directory = cluster.directory.path();
    let error = |scenario, group, directories: &[&Path]| {
        let result = Recording::<Register>::new(scenario, group).judge(directories);
        result.unwrap_err().to_string()
    };
    let one_node = Scenario::new("one node", 1, |me, _| (me, Bug::None));
    assert!(error(one_node, GROUP, &[directory]).contains("is a log of n2"));
    assert!(error(bare(Bug::None), GroupId(2), &[directory]).contains("no event log of group"));
    assert!(error(bare(Bug::None), GROUP, &[directory; 2]).contains("given twice"));
    assert!(error(bare(Bug::None), GROUP, &[&directory.join("none")]).starts_with("reading "));
}
