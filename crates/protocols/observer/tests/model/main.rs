//! The model check of an observer with two members, in every order of messages, timeouts and crashes within bounds.

// A failed `unwrap` in a helper fails the test, as it should.
#![allow(clippy::unwrap_used)]

mod system;

use quorate_machine::NodeId;
use quorate_model::{
    Bounds, Fairness, Options, Pattern, Protocol, Scenario, Seen, State, Trace, Verdict, check,
    check_liveness,
};
use quorate_observer::{Config, Observer};
use quorate_replicated::Index;
use system::{Digits, LAST, Member, Node, Progress, Role, state_at};

const MEMBERS: [NodeId; 2] = [NodeId(1), NodeId(2)];

const PREFIX: &str = "the observer's state is the result of a committed prefix";
const MONOTONIC: &str = "the observer's state never goes back";
const READABLE: &str = "the observer can load every snapshot that it has assembled";
const CATCHES_UP: &str = "the observer catches up";

fn member(committed: u64, snapshot: u64) -> Member {
    Member {
        committed: Index(committed),
        snapshot: Index(snapshot),
    }
}

fn observer(state: &State<Scenario<Node>>) -> Option<&Observer<Digits>> {
    state.machines().find_map(|node| match node {
        Node::Observer(observer) => Some(observer),
        Node::Member(_) => None,
    })
}

fn has_caught_up(state: &State<Scenario<Node>>) -> bool {
    observer(state).is_some_and(|observer| observer.applied() == LAST)
}

/// Two members that begin with the progress `first`, and node 3 as their observer. `cut_off` knows no leader.
fn scenario(name: &str, first: [Member; 2], cut_off: Option<NodeId>) -> Scenario<Node> {
    let role = move |id: NodeId, _: &[NodeId]| match first.get(id.0 as usize - 1) {
        Some(&first) => Role::Member {
            id,
            first,
            has_leader: cut_off != Some(id),
        },
        None => Role::Observer(Config::new(
            Digits::default(),
            MEMBERS[0],
            MEMBERS.into(),
            1,
        )),
    };
    Scenario::new(name, 3, role)
        .copies(1)
        .forget(|seen| seen.retain(|event| !matches!(event, Seen::Told { output: false, .. })))
        .always(PREFIX, |state| {
            observer(state).is_none_or(|it| *it.replicated() == state_at(it.applied()))
        })
        .always(READABLE, |state| state.clients().outputs().next().is_none())
        .each_step_named(&[MONOTONIC], |_, before, after| match (before, after) {
            (Node::Observer(old), Node::Observer(new)) if new.applied() < old.applied() => {
                Err(MONOTONIC)
            }
            _ => Ok(()),
        })
        .sometimes(CATCHES_UP, has_caught_up)
}

fn bounds(crashes: u8, duplications: u8, in_flight: usize) -> Bounds {
    Bounds {
        crashes,
        duplications,
        in_flight,
        ..Bounds::default()
    }
}

fn failure(property: &str, trace: Option<&Trace>) -> String {
    let trace = trace.map(Trace::to_string).unwrap_or_default();
    format!("does not hold: {property}\n{trace}")
}

fn assert_safe(scenario: impl Protocol) {
    let report = check(scenario, Options::default()).unwrap();
    for it in &report.properties {
        // The search ends at the first violation, which leaves the other properties undecided.
        assert!(
            it.verdict != Verdict::Violated,
            "{}",
            failure(&it.name, it.trace.as_ref())
        );
    }
    assert!(report.passed() && report.complete(), "{report:#?}");
}

/// Timeouts are longer than a round trip, except once; a crashed node need not restart.
fn assert_catches_up(scenario: Scenario<Node>) {
    let scenario = scenario
        .eventually(CATCHES_UP, |state| {
            // The property is about an observer that runs.
            observer(state).is_none() || has_caught_up(state)
        })
        .fair(Pattern::recoveries(), Fairness::None)
        .losses(1)
        .with_liveness(|it| it.timely("when no message is in flight", 1, |at| at.is_quiet()));
    let report = check_liveness(scenario, Options::default()).unwrap();
    for it in &report.properties {
        assert!(
            it.verdict == Verdict::Holds,
            "{}",
            failure(&it.name, it.trace.as_ref())
        );
    }
    assert!(report.passed() && report.complete(), "{report:#?}");
}

#[test]
fn state_is_a_committed_prefix_while_a_member_commits_and_compacts() {
    use Progress::{Commit, TakeSnapshot};
    let script = [TakeSnapshot, Commit, TakeSnapshot, Commit];
    let scenario = scenario("a member advances", [member(1, 0), member(2, 2)], None)
        .bounds(bounds(1, 0, 2))
        .client_fn(move |me, node| {
            let next = script.get(me.requests().count()).copied();
            next.filter(|_| node == MEMBERS[0])
        });
    assert_safe(scenario);
}

#[test]
fn state_never_goes_back_when_answers_are_late() {
    let scenario = scenario("late answers", [member(2, 2), member(3, 0)], None);
    assert_safe(scenario.bounds(bounds(0, 1, 3)));
}

#[test]
fn snapshots_of_two_members_are_not_mixed() {
    let scenario = scenario("equal snapshots", [member(3, 2), member(3, 2)], None);
    assert_safe(scenario.bounds(bounds(0, 1, 3)));
}

#[test]
fn observer_catches_up_although_a_source_crashes() {
    let scenario = scenario("a source crashes", [member(3, 2), member(3, 3)], None);
    assert_catches_up(scenario.bounds(bounds(1, 0, 4)));
}

#[test]
fn observer_leaves_a_source_that_is_cut_off() {
    let first = [member(1, 0), member(3, 2)];
    let scenario = scenario("a source is cut off", first, Some(MEMBERS[0]));
    assert_catches_up(scenario.bounds(bounds(0, 0, 4)));
}
