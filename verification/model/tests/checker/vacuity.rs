//! A bound that removes a behaviour leaves properties undecided, and the coverage shows what it removed.

use crate::checked;
use crate::toys::*;
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::*;

/// Node 1 asks all others on a command, and answers once two have agreed. The bug: it counts only one agreement, so it
/// stalls. If `is_fixed`, it counts all.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Poll {
    agreed: u8,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Message {
    Ask,
    Agree,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Begin;

impl Machine for Poll {
    type Config = (NodeId, bool);
    type Command = Begin;
    type Message = Message;
    type Timer = ();
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}
    fn start(_: &Self::Config, (): &(), _: &mut Effects<Self>) -> Self {
        Poll { agreed: 0 }
    }
    fn step(&mut self, (me, is_fixed): &Self::Config, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(Begin) if *me == N1 => {
                fx.send(N2, Message::Ask);
                fx.send(NodeId(3), Message::Ask);
            }
            // Another node answers at once, so requests occur and are answered under any bound.
            Event::Command(Begin) => fx.output(()),
            Event::Receive {
                from,
                message: Message::Ask,
            } => fx.send(from, Message::Agree),
            Event::Receive {
                message: Message::Agree,
                ..
            } => {
                self.agreed = if *is_fixed { self.agreed + 1 } else { 1 };
                if self.agreed == 2 {
                    fx.output(());
                }
            }
            Event::Timeout(()) => {}
        }
    }
    fn backed(_: NodeId, _: &Message, (): &()) -> bool {
        true
    }
}

const ANSWERED: &str = "a request is answered";

fn poll(is_fixed: bool, in_flight: usize) -> Scenario<Poll> {
    Scenario::new("poll", 3, move |me, _| (me, is_fixed))
        .bounds(Bounds {
            crashes: 0,
            duplications: 0,
            in_flight,
            ..Bounds::default()
        })
        .losses(0)
        .client([Begin])
        .leads_to(
            ANSWERED,
            |state| !state.clients().seen().is_empty(),
            |state| state.clients().outputs().count() > 0,
        )
}

fn agreed(state: &State<Scenario<Poll>>) -> u64 {
    state.machines().map(|poll| u64::from(poll.agreed)).sum()
}

fn finding(scenario: Scenario<Poll>, name: &str) -> LivenessFinding {
    let report = check_liveness(scenario, Options::default()).expect("a result");
    assert!(report.complete());
    report.property(name).expect("the property").clone()
}

fn safety(scenario: Scenario<Poll>) -> Covered<Report> {
    check_covered(scenario, Options::default(), &Tuning::default()).expect("a result")
}

#[test]
fn stall_is_undecided_under_a_tight_bound_and_refuted_under_a_wider_one() {
    let tight = finding(poll(false, 1), ANSWERED);
    assert_eq!(tight.verdict, Verdict::Undecided);
    assert_eq!(
        tight.reason(),
        Some("the bound `messages in flight: 1` cuts off every step that sends a `message Ask`")
    );
    let wider = finding(poll(false, 2), ANSWERED);
    assert_eq!(wider.verdict, Verdict::Violated);
    assert!(wider.trace.is_some_and(|trace| trace.cycle.is_some()));
    assert_eq!(finding(poll(true, 2), ANSWERED).verdict, Verdict::Holds);
}

#[test]
fn tuning_widens_a_bound_without_changing_the_model() {
    let mut tuning = Tuning::default();
    assert!(tuning.set_bound("messages in flight", 2));
    assert!(!tuning.set_bound("crashes", 256) && !tuning.set_bound("terms", 1));
    let found = check_liveness_covered(poll(false, 1), Options::default(), &tuning).unwrap();
    assert_eq!(found.report.properties[0].verdict, Verdict::Violated);
    let in_flight = found
        .report
        .bounds
        .iter()
        .find(|one| one.name == "messages in flight");
    assert_eq!(in_flight.map(|bound| bound.limit), Some(2));
}

#[test]
fn coverage_counts_steps_messages_and_cuts() {
    let covered = |in_flight| {
        let found = check_liveness_covered(
            poll(true, in_flight),
            Options::default(),
            &Tuning::default(),
        );
        found.unwrap().coverage
    };
    let tight = covered(1);
    assert_eq!(tight.count(Category::Request, "Begin"), 2);
    assert_eq!(tight.count(Category::CutOff, "messages in flight"), 1);
    assert_eq!(Vec::from_iter(tight.of(Category::Sent)), [("Ask", 0)]);
    // Each peer's question arrives while the other's exchange is in any of its three stages, and so does its answer.
    let wide = covered(2);
    assert_eq!(wide.count(Category::CutOff, "messages in flight"), 0);
    assert_eq!(wide.count(Category::Sent, "Ask"), 2);
    assert_eq!(
        Vec::from_iter(wide.of(Category::Delivered)),
        [("Agree", 6), ("Ask", 6)]
    );
    assert_eq!(wide.count(Category::Step, "delivery"), 12);
}

#[test]
fn safety_coverage_adds_up_to_the_generated_states() {
    for threads in [1, 2] {
        let toy = Toy::<Register<false>>::new(3)
            .crashes(1)
            .in_flight(2)
            .script(vec![(N1, 1), (N2, 2)]);
        let options = Options {
            threads,
            ..Options::default()
        };
        let Covered {
            report, coverage, ..
        } = check_covered(toy, options, &Tuning::default()).unwrap();
        let steps: u64 = coverage.of(Category::Step).map(|(_, count)| count).sum();
        assert_eq!(steps + 1, report.states as u64);
        for step in ["request", "delivery", "loss", "sync", "crash", "recovery"] {
            assert!(coverage.count(Category::Step, step) > 0, "{step}");
        }
        for bound in ["crashes", "duplications", "messages in flight"] {
            assert!(coverage.count(Category::CutOff, bound) > 0, "{bound}");
        }
        assert!(coverage.count(Category::AfterCrash, "message unnamed") > 0);
        assert_eq!(coverage.of(Category::AfterDuplication).count(), 0);
    }
}

#[test]
fn premise_that_never_holds_is_undecided() {
    let is_down = |state: &State<Scenario<Poll>>| state.machines().count() < 3;
    let recovers = finding(
        poll(true, 2).leads_to("recovers", is_down, move |s| !is_down(s)),
        "recovers",
    );
    assert_eq!(recovers.verdict, Verdict::Undecided);
    let reason = recovers.reason().unwrap();
    assert!(
        reason.starts_with("the premise holds in no state") && reason.contains("`crashes: 0`"),
        "{reason}"
    );

    let report = safety(
        poll(true, 2)
            .whenever("never applies", is_down, |_| false)
            .whenever(
                "applies",
                |state| agreed(state) == 2,
                |state| state.clients().outputs().count() == 1,
            ),
    )
    .report;
    let verdict = |name| report.property(name).unwrap().verdict;
    assert_eq!(verdict("never applies"), Verdict::Undecided);
    assert_eq!(
        [verdict("applies"), verdict(NO_FAILURE)],
        [Verdict::Holds; 2]
    );
    let wrong = safety(poll(true, 2).whenever("wrong", |state| agreed(state) == 2, |_| false));
    assert_eq!(wrong.report.violations().count(), 1);
}

#[test]
fn goal_beyond_the_bounds_is_undecided() {
    // Every kind of step occurs, but the second agreement does not.
    let scenario = poll(true, 2).at_most("agreements", 1, agreed);
    let scenario = scenario.leads_to(
        "ends",
        |state| agreed(state) == 1,
        |state| agreed(state) == 2,
    );
    let ends = finding(scenario, "ends");
    let reason = ends.reason().unwrap();
    assert_eq!(ends.verdict, Verdict::Undecided);
    assert!(
        reason.starts_with("every run leaves the bounds") && reason.contains("`agreements: 1`"),
        "{reason}"
    );
}

#[test]
fn own_bound_that_removes_a_message_leaves_invariants_undecided() {
    let bounded = || poll(true, 2).at_most("progress", 1, |state| 2 * agreed(state));
    let report = safety(bounded()).report;
    assert!(report.complete() && !report.passed());
    assert_eq!(
        report.property(NO_FAILURE).unwrap().reason(),
        Some("the bound `progress: 1` cuts off every step of the kind `message Agree`")
    );
    assert!(safety(bounded().omit("message Agree")).report.passed());
    let mut widened = bounded();
    assert!(widened.set_bound("progress", 4));
    assert!(safety(widened).report.passed());
}

#[test]
fn general_bounds_of_zero_that_remove_the_protocol_are_undecided() {
    let silent = safety(poll(true, 0)).report;
    let reason = silent.property(NO_FAILURE).unwrap().reason();
    assert_eq!(
        reason,
        Some("the bound `messages in flight: 0` loses every `message Ask`")
    );
    let mut toy = Toy::<Register<false>>::new(2).script(vec![(N1, 1)]);
    toy.bounds.unsynced = 0;
    let report = checked(toy);
    let reason = report.property(NO_FAILURE).unwrap().reason().unwrap();
    assert!(reason.contains("`unsynced batches a node: 0`"), "{reason}");
}

#[test]
fn deliberate_zeros_still_pass() {
    let Covered {
        report, coverage, ..
    } = safety(poll(true, 2).bound("agreements", 0, |state| agreed(state) == 0));
    assert!(report.passed(), "{report:?}");
    assert!(coverage.count(Category::CutOff, "crashes") > 0);
    assert!(coverage.count(Category::CutOff, "agreements") > 0);
    assert_eq!(coverage.count(Category::Delivered, "Agree"), 0);
}

#[test]
fn scenario_loses_disks_within_its_bound() {
    let lost = |scenario| safety(scenario).coverage.count(Category::Step, "lost disk");
    assert_eq!(lost(poll(true, 2)), 0);
    assert!(lost(poll(true, 2).losing_disks(1)) > 0);
    let mut none = poll(true, 2).losing_disks(1);
    assert!(none.set_bound("lost disks", 0));
    assert_eq!(lost(none), 0);
}
