//! Tests of the repair of damaged logs. After a repair, no key may be decided with a second value.

use quorate_machine::{Machine, NodeId, Piece, Remains, Repair};
use quorate_paxos::{Command, Config, Output, Paxos, Record};
use quorate_scripts::damage::{Logs, Run};
use std::collections::{BTreeMap, BTreeSet};

type Member = Paxos<u64, u64>;
type Group = Run<Member>;

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const N3: NodeId = NodeId(3);

fn group(size: u32, seed: u64) -> Group {
    Run::new(size, seed, |id| Config::new(id, (1..=size).map(NodeId)))
}

fn propose(run: &mut Group, id: NodeId, key: u64, value: u64) {
    let request = value;
    run.command(
        id,
        Command::Propose {
            request,
            key,
            value,
        },
    );
}

/// Makes node `id` propose a value for each of `keys`, while the `absent` members are cut off from the network.
fn decide(run: &mut Group, id: NodeId, keys: impl IntoIterator<Item = u64>, absent: &[NodeId]) {
    run.isolated = absent.iter().copied().collect();
    for key in keys {
        propose(run, id, key, key);
        run.settle(1);
    }
    run.isolated.clear();
}

/// Returns the decided value of each key, and asserts that no two members have learned different values for a key.
fn decisions(run: &Group) -> BTreeMap<u64, u64> {
    let mut decisions = BTreeMap::new();
    for (id, output) in &run.outputs {
        if let Output::Learned { key, value } = output {
            let first = decisions.entry(*key).or_insert(*value);
            assert_eq!(first, value, "{id} has a second value for key {key}");
        }
    }
    decisions
}

/// Isolates each member in turn, and checks that the other members cannot decide a second value for any key.
fn propose_conflicting_values(run: &Group, keys: u64) {
    for absent in run.ids() {
        let mut run = run.clone();
        run.isolated.insert(absent);
        let working = Vec::from_iter(
            run.ids()
                .into_iter()
                .filter(|id| !run.isolated.contains(id)),
        );
        for id in working {
            (0..keys).for_each(|key| propose(&mut run, id, key, 1000));
            run.settle(2);
        }
        decisions(&run);
    }
}

fn has_value(logs: &Logs<Member>, wanted: u64) -> bool {
    logs.values().flatten().any(|piece| {
        matches!(piece, Piece::Record(Record::Accepted { key, .. } | Record::Decided { key, .. }) if *key == wanted)
    })
}

#[test]
fn repair_is_complete_exactly_while_each_decision_has_an_intact_copy() {
    let mut run = group(3, 0);
    decide(&mut run, N1, [0], &[]);
    decide(&mut run, N2, [1], &[N3]);
    decide(&mut run, N3, [2], &[N1]);
    run.ids().into_iter().for_each(|id| run.compact(id, 0));
    decide(&mut run, N1, [3], &[N2]);
    let mut losses = 0;
    for (case, logs) in run.each_damage().enumerate() {
        let (mut run, is_whole) = (run.clone(), (0..4).all(|key| has_value(&logs, key)));
        let failures = run.repair(logs.clone(), case % 2 == 0);
        assert_eq!(failures.is_empty(), is_whole, "{failures:?} from {logs:?}");
        losses += usize::from(!is_whole);
        propose_conflicting_values(&run, 4);
    }
    assert!(losses > 0);
}

#[test]
fn random_damage_never_gives_a_key_a_second_value() {
    let mut completed = 0;
    for seed in 0..1000 {
        let mut run = group([3, 3, 3, 5][seed as usize % 4], seed);
        for value in 0..6 {
            let (id, key, steps) = (run.draw_member(), run.draw(3) as u64, run.draw(14));
            propose(&mut run, id, key, value);
            run.isolated = BTreeSet::from([run.draw_member()]);
            run.disturb(steps);
            if run.draw(3) == 0 {
                run.settle(1);
                run.compact(id, steps % 3);
            }
        }
        run.isolated.clear();
        let mut logs = run.draw_damage();
        logs.retain(|_, _| run.draw(8) > 0);
        let damaged = logs
            .values()
            .filter(|log| log.contains(&Piece::Gap))
            .count();
        let failures = run.repair(logs, seed % 3 == 0);
        completed += usize::from(damaged > 1 && failures.is_empty());
        run.disturb(20);
        propose_conflicting_values(&run, 3);
    }
    assert!(completed > 100, "{completed}");
}

#[test]
fn repair_finds_long_gaps_of_members_that_also_missed_many_decisions() {
    let mut run = group(3, 0);
    for (keys, proposer, absent) in [(0..200, N2, N1), (200..400, N3, N2), (400..600, N1, N3)] {
        decide(
            &mut run,
            proposer,
            keys.map(|key| key * 7 % 1009),
            &[absent],
        );
    }
    // Damage each member's log so that it loses all three records (promise, acceptance and decision) of 50 keys. Each
    // lost key is still in the log of one other member.
    let damage = [(N1, 150..300), (N2, 150..300), (N3, 360..510)];
    let logs = damage.map(|(id, steps)| (id, run.stopped_log(id, &Vec::from_iter(steps))));
    assert_eq!(run.repair(logs.into(), false), BTreeMap::new());
    for id in run.ids() {
        assert_eq!(run.machine(id).state().instances.len(), 600);
    }
}

#[test]
fn repair_needs_an_absent_member_only_for_a_lost_promise() {
    let mut run = group(3, 0);
    decide(&mut run, N2, [0], &[]);
    run.command(N3, Command::Read { request: 1, key: 1 });
    run.settle(1);
    let promise = run.steps(N1).len() - 1;
    for step in 0..=promise {
        let logs = [
            (N1, run.stopped_log(N1, &[step])),
            (N2, run.stopped_log(N2, &[])),
        ];
        let result = run.repaired(N1, &logs.into());
        assert_eq!(result == Repair::NeedsAll, step == promise, "{result:?}");
        assert_eq!(matches!(result, Repair::Complete(_)), step != promise);
    }
}

#[test]
fn early_repair_keeps_its_own_promises_and_copies_no_others() {
    let mut run = group(3, 0);
    decide(&mut run, N2, [0], &[]);
    for (reader, key, absent) in [(N1, 1, N2), (N2, 2, N1)] {
        run.isolated = BTreeSet::from([absent]);
        run.command(reader, Command::Read { request: key, key });
        run.settle(1);
    }
    let logs = [
        (N1, run.stopped_log(N1, &[0])),
        (N2, run.stopped_log(N2, &[])),
    ];
    let Repair::Complete(records) = run.repaired(N1, &logs.into()) else {
        panic!("only a record of a decided key is lost");
    };
    let promised = records.iter().filter_map(|record| match record {
        Record::Promised { key, .. } => Some(*key),
        _ => None,
    });
    assert_eq!(BTreeSet::from_iter(promised), BTreeSet::from([1]));
}

#[test]
fn a_loss_names_the_key_and_keeps_the_other_decisions() {
    let mut run = group(1, 0);
    decide(&mut run, N1, [7, 8], &[]);
    let own = Remains::of(N1, run.stopped_log(N1, &[4, 5]));
    let what = "decisions that only the damaged records held, possibly for 8".to_owned();
    let Repair::Lost { what: actual, rest } =
        Member::repair(&Config::new(N1, [N1]), own, Vec::new())
    else {
        panic!("the only copy is lost");
    };
    assert_eq!(
        (actual, &rest[0]),
        (what, &Record::Decided { key: 7, value: 7 })
    );
}
