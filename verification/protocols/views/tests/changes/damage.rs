//! The registers and the feed in the model checker, with records that are damaged and repaired.

use quorate_broadcast::{self as broadcast, Broadcast, invariants::dropped_too_early};
use quorate_machine::{Machine, NodeId};
use quorate_model::{Bounds, Options, Repairs, Scenario, Seen, check};
use quorate_paxos::{self as paxos, Paxos, invariants::one_value_a_key};
use quorate_views::{Command, Config, Output, View, Views};

/// A group whose first members each get one of `commands`.
fn group<M: Machine>(
    nodes: u32,
    within: fn(NodeId, Vec<NodeId>) -> M::Config,
    commands: &[M::Command],
) -> Scenario<Views<M>> {
    let config = move |id, nodes: &[NodeId]| {
        Config::new(id, nodes.to_vec(), move |view: &View| {
            within(id, view.names())
        })
    };
    let bounds = Bounds {
        crashes: 0,
        duplications: 0,
        in_flight: 1,
        unsynced: 1,
        ..Bounds::default()
    };
    let scenario = Scenario::new("damage", nodes, config)
        .bounds(bounds)
        .promises(4);
    (1..)
        .map(NodeId)
        .zip(commands.to_vec())
        .fold(scenario, |scenario, (home, command)| {
            scenario.client_fn(move |client, node| {
                (node == home && client.request().is_none()).then(|| Command::Part(command.clone()))
            })
        })
}

/// Keeps the requests, and each output that `is_needed` once, in an order that does not depend on the run.
fn forget<M: Machine>(seen: &mut Vec<Seen<M>>, is_needed: fn(&M::Output) -> bool) {
    seen.retain(|one| !matches!(one, Seen::Told { output, .. } if !is_needed(output)));
    seen.sort_by_cached_key(|one| format!("{one:?}"));
    seen.dedup();
}

fn assert_passes<M: Machine>(scenario: Scenario<M>) {
    let report = check(
        scenario,
        Options {
            threads: 1,
            ..Options::default()
        },
    )
    .expect("a search");
    let failed = report
        .properties
        .iter()
        .filter(|property| !property.verdict.is_as_it_should_be());
    assert!(report.passed(), "{:?}", Vec::from_iter(failed));
}

#[test]
fn a_register_has_one_value_after_damage() {
    let propose = |value: u8| paxos::Command::Propose {
        request: value.into(),
        key: 0,
        value,
    };
    let within = |id, members| paxos::Config {
        doublings_max: 0,
        ..paxos::Config::new(id, members)
    };
    let registers = group::<Paxos<u8, u8>>(2, within, &[1, 2].map(propose))
        .damaging_records(1, Repairs::FromIntactPeers)
        .forget(|seen| {
            forget(seen, |output| {
                matches!(output, Output::Part(paxos::Output::Learned { .. }))
            })
        })
        .bound("rounds", 1, |state| {
            let machines = state.machines().filter_map(Views::machine);
            let mut attempts = machines.flat_map(|paxos| paxos.attempts().values());
            attempts.all(|attempt| attempt.ballot().is_none_or(|ballot| ballot.round <= 1))
        })
        .always_because("a register has one value", |state| {
            one_value_a_key(state.clients().outputs().filter_map(|output| match output {
                Output::Part(paxos::Output::Learned { key, value }) => Some((*key, *value)),
                _ => None,
            }))
        });
    assert_passes(registers);
}

#[test]
fn the_feed_keeps_the_messages_that_a_member_lacks_after_damage() {
    let publish = |payload: u8| broadcast::Command::Broadcast {
        id: payload.into(),
        payloads: vec![payload],
    };
    let feed = group::<Broadcast<u8>>(2, broadcast::Config::new, &[publish(1)])
        .damaging_records(2, Repairs::Optionally)
        .forget(|seen| forget(seen, |_| false))
        .always(
            "a member can supply the messages that another one lacks",
            |state| {
                let ledgers = || {
                    state
                        .machines()
                        .filter_map(Views::machine)
                        .map(Broadcast::ledger)
                };
                ledgers().all(|has| ledgers().all(|lacks| dropped_too_early(has, lacks).is_none()))
            },
        );
    assert_passes(feed);
}
