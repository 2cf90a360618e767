//! Random executions, in which messages are lost, duplicated and reordered, members crash with unsynced writes, and
//! applications consume slowly.
//!
//! The expected causes of a message are the messages that its sender's application had received before the broadcast.
//! So the check does not rely on the protocol's vector clocks.

use crate::group::{Applications, Group, Member, Name, broadcast, consume, kept};
use proptest::prelude::*;
use quorate_broadcast::{Ledger, Timer};
use quorate_clocks::Causality;
use quorate_machine::{Machine, NodeId};
use quorate_scripts::{Link, Node, Result};

const MEMBERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Runs one random step for each number in `choices`. Then restarts the crashed members, and runs the group without
/// faults so that it can deliver all messages.
fn run(window: usize, choices: &[u32]) -> Result<Group> {
    let mut group = Group::new(Applications::with_limits(&MEMBERS, 3, window), &MEMBERS)?;
    for choice in choices.iter().map(|choice| *choice as usize) {
        random_step(&mut group, choice)?;
        check_compacted(group.node(MEMBERS[choice % MEMBERS.len()])?);
    }
    heal(&mut group)?;
    Ok(group)
}

fn random_step(group: &mut Group, choice: usize) -> Result {
    let (member, rest) = (MEMBERS[choice / 16 % MEMBERS.len()], choice / 64);
    let is_up = group.machine(member).is_ok();
    match (choice % 16, in_flight(group, rest)) {
        (0..=2, _) if is_up => {
            let first = group.protocol.commands * 8;
            broadcast(group, member, (first..=first + rest as u64 % 3).collect())
        }
        (kind @ 3..=8, Some((link, nth))) => group.deliver(link, nth, kind == 8),
        (9, Some((link, nth))) => group.lose(link, nth),
        (10 | 11, _) => group.fire(member, Timer::Flush).map(drop),
        (12, _) => group.fire(member, Timer::Repair).map(drop),
        (14, _) if is_up => consume(group, member, rest),
        (15, _) if rest.is_multiple_of(4) && is_up => group.crash(member, 0),
        (15, _) if rest.is_multiple_of(4) => group.recover(member),
        (13 | 15, _) => group.sync(member, usize::MAX),
        _ => Ok(()),
    }
}

/// Uses the random number `pick` to select a message in flight. Returns the message's link and its index on that link, or
/// `None` if no message is in flight.
fn in_flight(group: &Group, pick: usize) -> Option<(Link, usize)> {
    let wires = group.wires().iter();
    let all =
        Vec::from_iter(wires.flat_map(|(link, wire)| (0..wire.len()).map(|nth| (*link, nth))));
    Some(all[pick.checked_rem(all.len())?])
}

fn heal(group: &mut Group) -> Result {
    for member in MEMBERS {
        if group.machine(member).is_err() {
            group.recover(member)?;
        }
    }
    for _ in 0..200 {
        for member in MEMBERS {
            group.fire(member, Timer::Repair)?;
            group.fire(member, Timer::Flush)?;
        }
        group.run(true)?;
        for member in MEMBERS {
            consume(group, member, usize::MAX)?;
        }
    }
    Ok(())
}

/// Checks that the records of a compaction reproduce the member's ledger. They must do so both when applied to an empty
/// ledger, and when appended to the existing log.
fn check_compacted(node: &Node<Member>) {
    let Some(member) = node.machine() else {
        return;
    };
    let records = member.compact(node.config(), None);
    for mut ledger in [Ledger::default(), node.durable_once_synced()] {
        for record in &records {
            Member::apply(&mut ledger, record);
        }
        assert_eq!(ledger, *member.ledger());
    }
}

/// Whether `first` happened before `second`. This is true if the sender of `second` delivered the two messages in that
/// order.
fn happened_before(applications: &Applications, first: &Name, second: &Name) -> bool {
    let seen = &applications.seen[&second.0];
    let place = |name| seen.iter().position(|other| other == name);
    place(first) < place(second)
}

/// Returns `full` if `QUORATE_TEST_SCALE` is above 1, as it is in `.ci/release`. Otherwise returns `default`.
fn scaled<T>(default: T, full: T) -> T {
    let scale = std::env::var("QUORATE_TEST_SCALE").ok();
    match scale.and_then(|it| it.parse::<u64>().ok()) {
        Some(2..) => full,
        _ => default,
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(scaled(24, 96)))]

    #[test]
    fn every_member_delivers_every_message_in_causal_order(
        choices in proptest::collection::vec(any::<u32>(), 0..600),
        window in 4_usize..12,
    ) {
        let group = run(window, &choices)?;
        let all = group.node(MEMBERS[0])?.durable().received();
        let total: u64 = all.iter().map(|(_, count)| count).sum();
        for member in MEMBERS {
            let disk = group.node(member)?.durable();
            prop_assert_eq!(disk.received(), all);
            prop_assert_eq!(disk.delivered(), all);
            prop_assert_eq!(group.protocol.seen[&member].len() as u64, total);
            prop_assert_eq!(kept(&group, member)?, 0, "consumed messages are dropped");
        }
    }

    /// Compares the vector timestamps of all pairs of messages with the definition of happens-before.
    #[test]
    fn vector_timestamps_match_happens_before(
        choices in proptest::collection::vec(any::<u32>(), 0..300),
    ) {
        let applications = run(64, &choices)?.protocol;
        let before = |first, second| happened_before(&applications, first, second);
        for (one, clock) in &applications.clocks {
            for (other, later) in &applications.clocks {
                let expected = match (before(one, other), before(other, one)) {
                    _ if one == other => Causality::Equal,
                    (true, true) => unreachable!("each happened before the other"),
                    (true, false) => Causality::Before,
                    (false, true) => Causality::After,
                    (false, false) => Causality::Concurrent,
                };
                prop_assert_eq!(clock.compare(later), expected, "{:?} and {:?}", one, other);
            }
        }
    }
}
