//! Tests in which members repair their damaged logs and continue. The tests check that every message with an intact copy
//! is recovered. They also check that each sequence number and each delivery position identifies only one message.

use crate::{Broadcast, Command, Config, Ledger, Output};
use quorate_machine::{Machine, NodeId, Piece, Repair};
use quorate_scripts::damage::{Logs, Run};
use std::collections::{BTreeMap, BTreeSet};

type Member = Broadcast<u64>;
type Group = Run<Member>;

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const N3: NodeId = NodeId(3);

fn group(size: u32, seed: u64) -> Group {
    Run::new(size, seed, |id| Config::new(id, (1..=size).map(NodeId)))
}

fn publish(run: &mut Group, id: NodeId, payload: u64) {
    let payloads = vec![payload];
    run.command(
        id,
        Command::Broadcast {
            id: payload,
            payloads,
        },
    );
}

fn publish_in_turn(run: &mut Group, messages: &[(NodeId, u64)]) {
    for (id, payload) in messages {
        publish(run, *id, *payload);
        run.settle(1);
    }
}

/// Returns the payloads that each member has delivered. Asserts that a sender uses each sequence number for only one
/// payload, and that a member delivers only one payload at each position.
fn delivered(run: &Group) -> BTreeMap<NodeId, BTreeSet<u64>> {
    let (mut numbers, mut positions) = (BTreeMap::new(), BTreeMap::new());
    let mut delivered = BTreeMap::<_, BTreeSet<_>>::new();
    for (id, output) in &run.outputs {
        let Output::Delivered(delivery) = output else {
            continue;
        };
        for message in delivery.messages() {
            let (number, payload) = ((message.sender, message.sequence), *message.payload);
            assert_eq!(
                *numbers.entry(number).or_insert(payload),
                payload,
                "number {number:?}"
            );
            let position = (*id, message.position);
            assert_eq!(
                *positions.entry(position).or_insert(payload),
                payload,
                "position {position:?}"
            );
            delivered.entry(*id).or_default().insert(payload);
        }
    }
    delivered
}

/// Lets each member broadcast one more message, and checks that every member then has delivered every accepted message.
fn finish(mut run: Group) {
    let last = Vec::from_iter(run.ids().into_iter().map(|id| (id, 1000 + u64::from(id.0))));
    publish_in_turn(&mut run, &last);
    run.settle(3);
    let accepted = run.outputs.iter().filter_map(|(_, output)| match output {
        Output::Accepted { id, .. } => Some(*id),
        _ => None,
    });
    let accepted = BTreeSet::from_iter(accepted);
    assert!(last.iter().all(|(_, payload)| accepted.contains(payload)));
    for (id, delivered) in delivered(&run) {
        assert_eq!(delivered, accepted, "{id}");
        assert_eq!(
            run.machine(id).ledger().delivered(),
            run.machine(N1).ledger().received()
        );
    }
}

fn payloads(logs: &Logs<Member>) -> BTreeSet<u64> {
    let records = logs.values().flatten().filter_map(|piece| match piece {
        Piece::Record(record) => Some(record),
        _ => None,
    });
    let batches = records.flat_map(|record| &record.batches);
    batches.flat_map(|batch| batch.payloads.to_vec()).collect()
}

fn unconsumed(ledger: &Ledger<u64>) -> Vec<(u64, u64)> {
    let messages = ledger.unconsumed().flat_map(|delivery| delivery.messages());
    messages
        .map(|message| (message.position, *message.payload))
        .collect()
}

#[test]
fn repair_keeps_messages_and_positions_while_each_message_has_an_intact_copy() {
    let mut run = group(3, 0);
    publish_in_turn(&mut run, &[(N1, 0), (N2, 1), (N3, 2)]);
    run.isolated.insert(N1);
    publish_in_turn(&mut run, &[(N1, 3), (N2, 4), (N1, 5)]);
    run.isolated.clear();
    let mut losses = 0;
    for (case, logs) in run.each_damage().enumerate() {
        let (mut repaired, is_whole) = (run.clone(), payloads(&logs).len() == 6);
        let failures = repaired.repair(logs.clone(), case % 2 == 0);
        assert_eq!(failures.is_empty(), is_whole, "{failures:?} from {logs:?}");
        losses += usize::from(!is_whole);
        if is_whole {
            for id in run.ids() {
                let [before, after] =
                    [&run, &repaired].map(|run| unconsumed(run.machine(id).ledger()));
                assert_eq!(before, after, "{id} of {logs:?}");
            }
            finish(repaired);
        }
    }
    assert!(losses > 0);
}

#[test]
fn random_damage_loses_no_message_that_has_an_intact_copy() {
    let mut completed = 0;
    for seed in 0..700 {
        let mut run = group(3, seed);
        publish_in_turn(&mut run, &[(N1, 100), (N2, 101), (N3, 102)]);
        for payload in 0..8 {
            let (id, steps) = (run.draw_member(), run.draw(24));
            publish(&mut run, id, payload);
            run.disturb(steps);
            let position = run.draw(3 + payload as usize) as u64;
            match run.draw(8) {
                0 => run.compact(id, steps % 3),
                1 | 2 => run.command(id, Command::Consumed { position }),
                3 => run.settle(1),
                _ => {}
            }
        }
        let intact = Logs::<Member>::from_iter(
            run.ids()
                .into_iter()
                .map(|id| (id, run.stopped_log(id, &[]))),
        );
        let mut logs = run.draw_damage();
        if payloads(&logs) != payloads(&intact) {
            continue;
        }
        logs.retain(|_, _| run.draw(8) > 0);
        let failures = run.repair(logs.clone(), seed % 2 == 0);
        assert!(
            failures
                .values()
                .all(|failure| *failure == Repair::NeedsAll),
            "seed {seed}: {failures:?}"
        );
        if failures.is_empty() {
            completed += 1;
            finish(run);
        }
    }
    assert!(completed > 200, "{completed}");
}

#[test]
fn repair_needs_an_absent_member_only_if_the_outline_does_not_cover_the_gap() {
    let mut run = group(3, 0);
    publish_in_turn(&mut run, &[(N1, 0), (N2, 1), (N3, 2)]);
    let steps = run.steps(N1).len();
    for step in 0..=steps {
        let logs = [
            (N1, run.stopped_log(N1, &[step])),
            (N2, run.stopped_log(N2, &[])),
        ];
        let result = run.repaired(N1, &logs.into());
        assert_eq!(result == Repair::NeedsAll, step == steps, "{result:?}");
        assert_eq!(matches!(result, Repair::Complete(_)), step != steps);
    }
}

#[test]
fn a_message_without_a_copy_is_reported_unless_it_was_consumed() {
    let mut run = group(1, 0);
    publish_in_turn(&mut run, &[(N1, 10), (N1, 11), (N1, 12), (N1, 13)]);
    let holds_second =
        |step: &[crate::Record<u64>]| step[0].batches.iter().any(|batch| batch.first == 2);
    let damaged = [run.steps(N1).position(holds_second).unwrap()];
    let logs = [(N1, run.stopped_log(N1, &damaged))].into();
    let result = run.repaired(N1, &logs);
    assert!(
        matches!(&result, Repair::Lost { what, .. } if what.starts_with("messages 2 to 2 of member 1")),
        "{result:?}"
    );

    run.command(N1, Command::Consumed { position: 2 });
    run.settle(1);
    let logs = [(N1, run.stopped_log(N1, &damaged))].into();
    assert_eq!(run.repair(logs, false), BTreeMap::new());
    let kept = unconsumed(run.machine(N1).ledger());
    assert_eq!(
        Vec::from_iter(kept.iter().map(|(_, payload)| *payload)),
        [12, 13]
    );
    finish(run);
}

#[test]
fn a_restored_member_without_messages_keeps_its_position_in_a_compaction() {
    let (mut run, nothing) = (group(2, 0), Ledger::default());
    run.restart(
        N1,
        Member::restore(&Config::new(N1, [N1, N2]), &nothing, &nothing).unwrap(),
    );
    let before = run.machine(N1).clone();
    run.compact(N1, 0);
    let records = run.steps(N1).flatten().cloned().collect();
    run.restart(N1, records);
    assert_eq!(*run.machine(N1), before);
}
