//! Replicas with damaged logs repair them and continue. They converge, and lose only writes without an intact copy.

use super::{LWW, bytes, put};
use crate::{
    Actor, Command, Config, Dot, Gossip, Output, Policy, Record, Version, Write, invariants,
};
use bytes::Bytes;
use quorate_machine::{NodeId, Piece, Repair};
use quorate_scripts::damage::{Logs, Run};
use std::collections::{BTreeMap, BTreeSet};

type Group = Run<Gossip>;

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const N3: NodeId = NodeId(3);

fn group(size: u32, seed: u64, part_bytes: usize) -> Group {
    Run::new(size, seed, |id| Config {
        part_bytes,
        ..Config::new(id, (1..=size).map(NodeId), 0)
    })
}

/// Puts a value that no other write has.
fn write(run: &mut Group, id: NodeId, key: &str) {
    let time = run.outputs.len() as u64 + 1;
    let write = put(key, &time.to_string(), time);
    run.command(id, Command::Write { id: 0, write });
}

fn delete(run: &mut Group, id: NodeId, key: &str) {
    let write = Write::new(bytes(key), LWW.delete(), run.outputs.len() as u64 + 1);
    run.command(id, Command::Write { id: 0, write });
}

/// Lets the replicas converge, and returns all siblings of each key.
fn converged(mut run: Group) -> BTreeMap<Bytes, BTreeSet<Bytes>> {
    run.isolated.clear();
    run.settle(3);
    let first = run.machine(N1).store().data();
    for id in run.ids() {
        let data = run.machine(id).store().data();
        assert!(invariants::is_well_formed(data), "{data:?}");
        assert!(
            invariants::have_equal_values(first, data),
            "{first:?} and {data:?}"
        );
    }
    let values = first.list(&[], None).map(|(key, entry)| {
        let values = entry.live().filter_map(|version| version.content.value());
        (key.clone(), values.collect())
    });
    values.collect()
}

fn latest(values: BTreeMap<Bytes, BTreeSet<Bytes>>) -> BTreeMap<Bytes, Option<Bytes>> {
    let latest = |values: BTreeSet<Bytes>| {
        values
            .into_iter()
            .max_by_key(|value| (value.len(), value.clone()))
    };
    values
        .into_iter()
        .map(|(key, values)| (key, latest(values)))
        .collect()
}

/// The dots of the versions in intact records, apart from staged ones.
fn dots(logs: &Logs<Gossip>) -> BTreeSet<Dot> {
    let versions = logs.values().flatten().flat_map(|piece| match piece {
        Piece::Record(Record::Write { version, .. }) => vec![version],
        Piece::Record(Record::Merge { items, .. } | Record::Versions { items, .. }) => {
            items.iter().map(|item| &item.version).collect()
        }
        _ => Vec::new(),
    });
    versions.map(|version: &Version| version.dot).collect()
}

fn intact(run: &Group) -> Logs<Gossip> {
    run.ids()
        .into_iter()
        .map(|id| (id, run.stopped_log(id, &[])))
        .collect()
}

/// Repairs the first member, whose steps `damaged` are lost, from the intact logs of all others.
fn repair_with_all(run: &mut Group, damaged: &[usize]) {
    let mut logs = intact(run);
    logs.insert(N1, run.stopped_log(N1, damaged));
    assert_eq!(run.repair(logs, false), BTreeMap::new());
}

/// Deletes only the versions that the replica has.
fn delete_seen(run: &mut Group, id: NodeId, key: &str) {
    let write = Write::new(bytes(key), Policy::KeepSiblings.delete(), 100);
    run.command(id, Command::Write { id: 0, write });
}

fn step_with(run: &Group, id: NodeId, key: &str) -> usize {
    let holds = |step: &[Record]| format!("{step:?}").contains(&format!("b{key:?}"));
    run.steps(id).position(holds).unwrap()
}

/// Checks that the next write of each replica gets a dot that no earlier token has.
fn assert_dots_are_new(mut run: Group) {
    for id in run.ids() {
        let before = run.outputs.len();
        write(&mut run, id, "new");
        let dot = run.machine(id).store().data().get(b"new").versions()[0].dot;
        let has_dot = |(_, output): &(_, Output)| matches!(output, Output::Written { token, .. } if token.contains(dot));
        assert!(!run.outputs[..before].iter().any(has_dot), "{dot:?}");
    }
}

#[test]
fn repair_loses_nothing_while_each_write_has_an_intact_copy() {
    for is_compacted in [false, true] {
        let mut run = group(3, 0, 1);
        for (id, key) in [(N1, "a"), (N2, "b"), (N3, "deleted"), (N3, "a")] {
            write(&mut run, id, key);
            run.settle(1);
        }
        if is_compacted {
            run.ids().into_iter().for_each(|id| run.compact(id, 0));
        }
        run.isolated.insert(N1);
        write(&mut run, N1, "c");
        delete(&mut run, N2, "deleted");
        run.settle(1);
        let (expected, all) = (converged(run.clone()), dots(&intact(&run)));
        for (case, logs) in run.each_damage().enumerate() {
            let mut run = run.clone();
            assert_eq!(run.repair(logs.clone(), case % 2 == 0), BTreeMap::new());
            assert_dots_are_new(run.clone());
            let values = converged(run);
            assert!(
                dots(&logs) != all || values == expected,
                "{values:?} from {logs:#?}"
            );
        }
    }
}

#[test]
fn replicas_converge_after_random_damage() {
    for seed in 0..400 {
        let mut run = group(3, seed, [1, 100, 1000][seed as usize % 3]);
        for _ in 0..10 {
            let (id, key, steps) = (run.draw_member(), run.draw(4).to_string(), run.draw(24));
            match run.draw(4) {
                0 => delete(&mut run, id, &key),
                _ => write(&mut run, id, &key),
            }
            run.disturb(steps);
            match run.draw(8) {
                0 => run.compact(id, steps % 3),
                1 => run.settle(1),
                _ => {}
            }
        }
        let (expected, all) = (converged(run.clone()), run.draw_damage());
        let mut logs = all.clone();
        logs.retain(|_, _| run.draw(8) > 0);
        if (logs.keys()).any(|id| run.repaired(*id, &logs) == Repair::NeedsAll) {
            logs = all;
        }
        let is_whole = logs.len() == 3 && dots(&logs) == dots(&intact(&run));
        assert_eq!(run.repair(logs.clone(), seed % 2 == 0), BTreeMap::new());
        assert_dots_are_new(run.clone());
        let values = latest(converged(run));
        assert!(!is_whole || values == latest(expected), "seed {seed}");
    }
}

#[test]
fn a_replica_with_the_only_copies_loses_only_the_damaged_write() {
    for (size, is_compacted) in [(1, false), (1, true), (3, false), (3, true)] {
        let mut run = group(size, 0, 1);
        run.isolated.insert(N1);
        ["a", "deleted", "b", "c"]
            .into_iter()
            .for_each(|key| write(&mut run, N1, key));
        delete(&mut run, N1, "deleted");
        if is_compacted {
            run.compact(N1, 0);
        }
        let damaged = [step_with(&run, N1, "b")];
        repair_with_all(&mut run, &damaged);
        let vector = run.machine(N1).store().data().token();
        assert!(vector.count(Actor::new(N1, 0)) < 3, "{vector:?}");
        assert_eq!(Vec::from_iter(converged(run).into_keys()), ["a", "c"]);
    }
}

/// The rest of the log begins with the replica's first write, but the merge before that write is released.
#[test]
fn leftovers_of_a_compaction_do_not_pass_for_the_beginning_of_the_log() {
    let mut run = group(2, 0, 1);
    write(&mut run, N2, "a");
    write(&mut run, N2, "b");
    run.settle(1);
    run.isolated.insert(N1);
    delete_seen(&mut run, N1, "a");
    run.compact(N1, 1);
    for step in 2..run.steps(N1).len() {
        let mut run = run.clone();
        let damaged = Vec::from_iter(step..run.steps(N1).len());
        repair_with_all(&mut run, &damaged);
        assert_eq!(Vec::from_iter(converged(run).into_keys()), ["b"], "{step}");
    }
}

#[test]
fn a_repair_waits_for_a_member_that_may_have_deleted_a_key() {
    let mut run = group(3, 0, 1);
    run.isolated.insert(N3);
    write(&mut run, N1, "damaged");
    write(&mut run, N1, "deleted");
    run.settle(1);
    run.isolated.insert(N1);
    delete_seen(&mut run, N2, "deleted");
    let mut logs = intact(&run);
    logs.insert(N1, run.stopped_log(N1, &[step_with(&run, N1, "damaged")]));
    for (absent, waits) in [
        (&[N2, N3][..], true),
        (&[N2], true),
        (&[N3], false),
        (&[], false),
    ] {
        let (mut run, mut logs) = (run.clone(), logs.clone());
        logs.retain(|id, _| !absent.contains(id));
        let expected = waits.then_some((N1, Repair::NeedsAll));
        assert_eq!(run.repair(logs, false), BTreeMap::from_iter(expected));
        if !waits {
            assert_eq!(Vec::from_iter(converged(run).into_keys()), ["damaged"]);
        }
    }
}

#[test]
fn a_delete_holds_although_the_merge_of_its_value_is_lost() {
    let mut run = group(2, 0, 1);
    write(&mut run, N2, "deleted");
    run.settle(1);
    run.isolated.insert(N1);
    delete_seen(&mut run, N1, "deleted");
    let damaged = [step_with(&run, N1, "deleted")];
    repair_with_all(&mut run, &damaged);
    assert_eq!(converged(run), BTreeMap::new());
}

#[test]
fn a_repair_copies_no_value_whose_earlier_copy_was_deleted() {
    let mut run = group(2, 0, 1);
    for key in ["lost", "deleted"] {
        write(&mut run, N1, key);
        run.settle(1);
    }
    let damaged = |id| (id, run.stopped_log(id, &[step_with(&run, id, "lost")]));
    let mut logs = Logs::<Gossip>::from([N1, N2].map(damaged));
    let Repair::Complete(records) = run.repaired(N1, &logs) else {
        panic!("all members have answered")
    };
    run.isolated.insert(N2);
    run.restart(N1, records);
    delete_seen(&mut run, N1, "deleted");
    logs.insert(N1, run.stopped_log(N1, &[]));
    assert_eq!(run.repair(logs, false), BTreeMap::new());
    assert_eq!(converged(run), BTreeMap::new());
}
