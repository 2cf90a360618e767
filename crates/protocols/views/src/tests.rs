//! Repairs of groups whose members change from {1, 2, 3} to {1, 2, 4}.

use crate::{Command, Config, Output, Record, View, Views};
use quorate_broadcast::{self as broadcast, Broadcast};
use quorate_commit::{self as commit, Commit};
use quorate_machine::{Machine, NodeId, Piece, Remains, Repair};
use quorate_paxos::{self as paxos, Paxos};
use quorate_scripts::damage::{Logs, Run};
use std::collections::BTreeMap;

type Member = Views<Paxos<u8, u8>>;

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const N3: NodeId = NodeId(3);
const N4: NodeId = NodeId(4);

fn second_view() -> View {
    View::new(1, [N1, N2, N4])
}

/// Members 1 and 3 have decided key 0.
fn group(seed: u64) -> Run<Member> {
    let mut run = Run::new(4, seed, |id| {
        Config::new(id, [N1, N2, N3], move |view: &View| {
            paxos::Config::new(view.name(id), view.names()).after_changes(view.number)
        })
    });
    run.isolated.insert(N2);
    propose(&mut run, N1, 0, 0);
    run.isolated.clear();
    run
}

fn propose(run: &mut Run<Member>, id: NodeId, key: u8, value: u8) {
    let request = value.into();
    run.command(
        id,
        Command::Part(paxos::Command::Propose {
            request,
            key,
            value,
        }),
    );
    run.settle(2);
}

/// Completes the change, proposes other values, and checks that no key gets a second one.
fn contest(mut run: Run<Member>) {
    for id in run.ids() {
        run.command(id, Command::Enter(second_view()));
    }
    run.settle(2);
    for id in [N4, N2, N1] {
        (0..2).for_each(|key| propose(&mut run, id, key, 100));
    }
    let mut decisions = BTreeMap::new();
    for (_, output) in &run.outputs {
        if let Output::Part(paxos::Output::Learned { key, value }) = output {
            assert_eq!(decisions.entry(key).or_insert(value), &value, "key {key}");
        }
    }
}

#[test]
fn repair_finds_the_view_and_the_decisions_while_each_has_an_intact_copy() {
    let mut run = group(0);
    run.command(N1, Command::Enter(second_view()));
    run.settle(2);
    run.ids().into_iter().for_each(|id| run.compact(id, 0));
    run.isolated.insert(N1);
    propose(&mut run, N2, 1, 1);
    run.isolated.clear();
    for (case, logs) in run.each_damage().enumerate() {
        let is_damaged_on_all = |step| {
            let is_gap = |id| logs[id].get(step) == Some(&Piece::Gap);
            [N1, N2, N4].iter().all(is_gap)
        };
        // The first step of a compacted log has the view and the only record of key 0.
        let is_whole = !is_damaged_on_all(0);
        let mut run = run.clone();
        let failures = run.repair(logs.clone(), case % 2 == 0);
        assert_eq!(failures.is_empty(), is_whole, "{failures:?} from {logs:?}");
        if is_whole {
            assert!(
                run.ids()
                    .iter()
                    .all(|id| *run.machine(*id).view() == second_view())
            );
        }
        contest(run);
    }
}

#[test]
fn a_node_that_had_left_is_repaired_with_the_decisions_of_the_view_that_takes_it_back() {
    let mut run = group(0);
    run.command(N1, Command::Enter(second_view()));
    run.settle(2);
    run.isolated.insert(N3);
    run.command(N1, Command::Enter(View::new(2, [N1, N2, N3])));
    run.settle(2);
    let intact = run
        .ids()
        .into_iter()
        .map(|id| (id, run.stopped_log(id, &[])));
    let mut logs = Logs::<Member>::from_iter(intact);
    let left = Piece::Record(Record::Left(second_view()));
    logs.insert(N3, vec![Piece::Gap, left]);
    let Repair::Complete(records) = run.repaired(N3, &logs) else {
        panic!("all peers are intact");
    };
    assert!(
        matches!(records[..], [Record::Entered(_), Record::Part(_), ..]),
        "{records:?}"
    );
}

#[test]
fn damage_during_a_change_never_gives_a_key_a_second_value() {
    let mut completed = 0;
    for seed in 0..1000 {
        let mut run = group(seed);
        let (id, steps) = (run.draw_member(), run.draw(40));
        run.command(id, Command::Enter(second_view()));
        run.disturb(steps);
        if run.draw(2) == 0 {
            run.ids().into_iter().for_each(|id| run.compact(id, 0));
        }
        let mut logs = run.draw_damage();
        logs.retain(|_, _| run.draw(8) > 0);
        completed += usize::from(run.repair(logs, seed % 2 == 0).is_empty());
        contest(run);
    }
    assert!(completed > 100, "{completed}");
}

#[test]
fn a_member_that_had_stopped_in_a_lost_record_does_not_continue_in_the_old_view() {
    let mut run = group(0);
    run.isolated.insert(N1);
    run.command(N1, Command::Enter(second_view()));
    let stop = run.steps(N1).len() - 1;
    for outline_at in [stop - 1, stop] {
        let logs: Logs<Member> = [
            (N1, run.log(N1, &[stop], outline_at)),
            (N3, run.stopped_log(N3, &[])),
        ]
        .into();
        assert_eq!(run.repaired(N1, &logs), Repair::NeedsAll);
    }
}

#[test]
fn a_renamed_member_of_a_feed_keeps_its_messages_and_positions() {
    let mut run = Run::<Views<Broadcast<u8>>>::new(4, 0, |id| {
        Config::new(id, [N1, N2, N3], move |view: &View| {
            broadcast::Config::new(view.name(id), view.names()).after_changes(view.number)
        })
    });
    let publish = |run: &mut Run<Views<Broadcast<u8>>>, id: NodeId| {
        let payloads = vec![id.0 as u8];
        run.command(
            id,
            Command::Part(broadcast::Command::Broadcast { id: 0, payloads }),
        );
        run.settle(2);
    };
    publish(&mut run, N3);
    run.command(
        N1,
        Command::Enter(second_view().with_names([(N4, NodeId(9))])),
    );
    run.settle(2);
    run.compact(N4, 0);
    [N4, N1, N4]
        .into_iter()
        .for_each(|id| publish(&mut run, id));
    let deliveries = |run: &Run<Views<Broadcast<u8>>>| {
        let ledger = run.machine(N4).machine().unwrap().ledger();
        Vec::from_iter(
            ledger
                .unconsumed()
                .map(|delivery| (delivery.position, delivery.batch.clone())),
        )
    };
    let (before, mut kept) = (deliveries(&run), 0);
    for step in 0..=run.steps(N4).len() {
        let mut run = run.clone();
        let mut logs = Logs::<Views<_>>::from_iter(
            run.ids()
                .into_iter()
                .map(|id| (id, run.stopped_log(id, &[]))),
        );
        logs.insert(N4, run.stopped_log(N4, &[step]));
        assert_eq!(run.repair(logs, false), BTreeMap::new());
        let after = deliveries(&run);
        assert!(
            before
                .iter()
                .all(|(_, batch)| after.iter().any(|(_, other)| other == batch))
        );
        // The positions are new only after a gap in the compaction, or behind the outline.
        assert!(
            after == before || after[0].0 > before[before.len() - 1].0,
            "{after:?}"
        );
        kept += usize::from(after == before);
    }
    assert_eq!(kept, run.steps(N4).len() - 1);
}

#[test]
fn transactions_are_unsupported_without_waiting_for_absent_members() {
    let config = Config::<Commit<()>>::new(N1, [N1, N2], |view: &View| {
        commit::Config::new(N1, view.names())
    });
    let repair = |own, peer| Views::repair(&config, Remains::of(N1, own), vec![peer]);
    let used = || vec![Piece::Record(Record::Part(commit::Record::Epoch(1)))];
    let damaged = [used(), vec![Piece::Gap]].concat();
    assert_eq!(repair(damaged, Remains::absent(N2)), Repair::Unsupported);
    assert_eq!(
        repair(vec![Piece::Gap], Remains::of(N2, used())),
        Repair::Unsupported
    );
    let entered = Record::Entered(View::new(1, [N1, N2]));
    let unused = Remains::of(N2, vec![Piece::Record(entered.clone())]);
    assert_eq!(
        repair(vec![Piece::Gap], unused),
        Repair::Complete(vec![entered])
    );
}

#[test]
fn a_decision_of_the_old_view_is_lost_with_the_only_member_that_has_entered() {
    let mut run = group(0);
    run.isolated.extend([N2, N4]);
    run.command(N1, Command::Enter(second_view()));
    run.settle(2);
    run.compact(N1, 0);
    let mut logs = Logs::<Member>::from_iter(
        run.ids()
            .into_iter()
            .map(|id| (id, run.stopped_log(id, &[]))),
    );
    logs.insert(N1, run.stopped_log(N1, &[1]));
    let result = run.repaired(N1, &logs);
    assert!(matches!(result, Repair::Lost { .. }), "{result:?}");
}

#[test]
fn records_fetched_before_a_repair_do_not_bring_back_a_lost_message() {
    let all = [1, 2, 3, 4, 5].map(NodeId);
    let mut run: Run<Views<Broadcast<u8>>> = Run::new(5, 0, |id| {
        Config::new(id, all, move |view: &View| {
            broadcast::Config::new(view.name(id), view.names()).after_changes(view.number)
        })
    });
    let publish = |run: &mut Run<_>, payload: u8| {
        let (id, payloads) = (payload.into(), vec![payload]);
        let command = broadcast::Command::Broadcast { id, payloads };
        run.command(N1, Command::Part(command));
        run.settle(2);
    };
    run.isolated.insert(N1);
    publish(&mut run, 10);
    // Member 3 fetches that message, but two members are too few to enter the view.
    run.isolated = [N2, N4, NodeId(5)].into();
    run.command(N3, Command::Enter(View::new(1, all)));
    run.settle(2);
    assert!(run.machine(N3).sources[&N1].is_complete);

    let mut logs = Logs::<Views<Broadcast<u8>>>::from(all.map(|id| (id, run.stopped_log(id, &[]))));
    logs.insert(N1, vec![Piece::Gap]);
    assert!(run.repair(logs, false).is_empty());
    run.isolated = [N3].into();
    run.settle(2);
    publish(&mut run, 20);
    run.isolated.clear();
    run.settle(2);

    let deliveries = run.outputs.iter().filter_map(|(id, output)| match output {
        Output::Part(broadcast::Output::Delivered(delivery)) if *id == N3 => Some(delivery),
        _ => None,
    });
    let payloads = deliveries.flat_map(|delivery| delivery.batch.payloads.iter());
    assert_eq!(Vec::from_iter(payloads), [&20]);
}
