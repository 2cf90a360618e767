//! Every engine obeys a scenario's statements about crashes, and the verdict names what it assumes about them.

use super::toy::{self, Config, Input, Message, Model, TICKS, Timer, Toy};
use super::toy::{checks, counterexamples, counters, expect, expect_because, model, replay, run};
use quorate_check::{Checks, Run, Settings, SimulatedModel, Summary, Table};
use quorate_check::{assumptions, passed};
use quorate_machine::{Effects, Event, NodeId};
use quorate_model::Verdict::{Holds, Undecided, Violated};
use quorate_model::{
    Bounds, Fairness, Liveness, NO_DEADLOCK_WITHOUT_LOSSES, Pattern, Replay, State,
};
use quorate_simulator::fault::Kind;
use quorate_simulator::{self as simulator, Plan, Random, scrambled_seed};

const ENDS: &str = "a write ends";
const RESTARTS: &str = "every crashed node restarts (`staying_down`)";
const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn crashing(crashes: u8) -> Bounds {
    Bounds {
        crashes,
        ..Bounds::default()
    }
}

/// The first of three nodes writes when it starts, and waits for `needed` peers. Its `count` has a bit for each answer.
fn writer(needed: u32, repeats: bool) -> Model {
    let step = move |toy: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| {
        match input {
            Some(Event::Receive { from, message }) => match message {
                Message::Ask => fx.send(from, Message::Answer),
                Message::Answer => toy.count |= 1 << from.0,
            },
            _ if config.me != NODES[0] => {}
            _ => {
                let silent = |peer: &&NodeId| toy.count & (1 << peer.0) == 0;
                let peers = config.peers.iter().filter(silent);
                peers.for_each(|peer| fx.send(*peer, Message::Ask));
                if repeats {
                    fx.arm(Timer::Retry, TICKS);
                }
            }
        }
        toy.phase = u8::from(config.me == NODES[0] && toy.count.count_ones() < needed);
        if toy.phase == 0 {
            fx.disarm(Timer::Retry);
        }
    };
    let bounds = Bounds {
        in_flight: 6,
        ..crashing(1)
    };
    model(3, step).bounds(bounds).copies(1)
}

fn is_done(state: &State<Model>) -> bool {
    state.machines().all(|toy| toy.phase == 0)
}

fn write(needed: u32) -> Model {
    writer(needed, true).always_eventually(ENDS, is_done)
}

fn simulate(runs: u64, make: impl Fn() -> Model + Send + Sync + 'static) -> Vec<Run> {
    let settings = Settings {
        runs,
        ..toy::settings()
    };
    let checks = checks().simulation("toy", move |_| SimulatedModel::new(make()));
    checks.run_all(&settings)
}

/// The liveness search of Quorate's model, and that of the actor model.
fn liveness_searches(make: impl Fn() -> Model) -> [Vec<Run>; 2] {
    let own = || checks().liveness(make());
    [own(), own().in_actor_model()].map(run)
}

#[track_caller]
fn assert_passes_assuming(runs: &[Run], assumption: &str) {
    assert!(passed(runs), "{}", Table(runs));
    let text = assumptions(runs);
    assert!(text.contains(assumption), "{text}");
}

#[test]
fn a_write_that_waits_for_all_passes_only_because_nodes_restart() {
    for runs in liveness_searches(|| write(2)) {
        assert_passes_assuming(&runs, RESTARTS);
    }
    assert_passes_assuming(&simulate(20, || write(2)), RESTARTS);
}

#[test]
fn a_node_that_stays_down_stops_a_write_that_waits_for_all() {
    let make = || write(2).staying_down(1);
    for runs in liveness_searches(make) {
        expect(&runs, ENDS, Violated);
        let text = Summary(&runs).to_string();
        assert!(text.contains("stays down (`staying_down`)"), "{text}");
    }
    // The write takes a millisecond, so this needs a node that stops long before the other faults end.
    let runs = simulate(100, make);
    for part in [
        ENDS,
        "stays down (`staying_down`)",
        "its file replays the seed",
    ] {
        expect_because(&runs, simulator::PROGRESS, Violated, part);
    }

    let file = &counterexamples(&run(checks().liveness(make())))[0];
    assert!(!replay(checks().liveness(make()), file).passed());
    assert!(replay(checks().liveness(write(2)), file).passed());
}

#[test]
fn no_more_nodes_stay_down_than_are_stated() {
    let majority = |down| {
        let bounds = Bounds {
            in_flight: 6,
            ..crashing(2)
        };
        write(1).bounds(bounds).staying_down(down)
    };
    let assumed = "all crashed nodes but 1 restart";
    assert_passes_assuming(&run(checks().liveness(majority(1))), assumed);
    assert_passes_assuming(&simulate(40, move || majority(1)), assumed);
    expect(&run(checks().liveness(majority(2))), ENDS, Violated);
}

#[test]
fn too_few_crashes_leave_progress_and_deadlocks_undecided() {
    for runs in liveness_searches(|| write(1).staying_down(2)) {
        expect_because(&runs, ENDS, Undecided, "set `crashes: 2`");
    }
    let runs = run(checks().liveness(write(2).never_crashing(NODES).staying_down(1)));
    expect_because(&runs, ENDS, Undecided, "state `staying_down(0)`");

    let once = writer(1, false).never_crashing([NODES[0]]).staying_down(2);
    let runs = run(checks().safety(once.no_deadlock_without_losses(is_done)));
    expect_because(&runs, NO_DEADLOCK_WITHOUT_LOSSES, Undecided, "crashes=2");
    assert_eq!(runs[0].findings[0].verdict, Holds);

    let runs = simulate(20, || write(2).staying_down(1).never_crashing(NODES));
    expect_because(
        &runs,
        "every invariant after every step; progress once healed",
        Undecided,
        "`staying_down(1)`",
    );
}

#[test]
fn a_simulation_of_invariants_with_too_few_crashes_says_that_it_does_not_cover_the_statement() {
    let verdict = |make: fn(Model, &mut Random) -> SimulatedModel<Model>| {
        let make = move |random: &mut _| make(counters(3).staying_down(2), random);
        let runs = checks().simulation("toy", make).run_all(&Settings {
            runs: 12,
            ..toy::settings()
        });
        assert!(passed(&runs), "{}", Table(&runs));
        assumptions(&runs)
    };
    let note = "too few nodes crash to cover `staying_down(2)`";
    for text in [
        verdict(|model, _| SimulatedModel::new(model.never_crashing(NODES))),
        verdict(|model, _| SimulatedModel::new(model.never_crashing([NODES[0], NODES[1]]))),
        verdict(|model, _| SimulatedModel::new(model).without_faults([Kind::Crash])),
        verdict(|model, _| SimulatedModel::new(model.ordered_without_losses())),
    ] {
        assert!(text.contains(note), "{text}");
    }
    for text in [
        verdict(|model, _| SimulatedModel::new(model.never_crashing([NODES[0]]))),
        verdict(|model, _| SimulatedModel::new(model).core(2)),
        verdict(|model, random| {
            SimulatedModel::new(model).without_faults(random.percent(50).then_some(Kind::Crash))
        }),
    ] {
        assert!(!text.contains("too few nodes crash"), "{text}");
    }
}

#[test]
fn the_verdict_follows_the_fairness_of_recoveries() {
    let unfair = |pattern| run(checks().liveness(write(1).fair(pattern, Fairness::None)));
    let runs = unfair(Pattern::recoveries());
    assert!(passed(&runs) && !assumptions(&runs).contains("restart"));
    let runs = unfair(Pattern::recoveries().at(NODES[2]));
    assert_passes_assuming(&runs, "every crashed node restarts, except n3");
}

#[test]
fn a_configuration_without_crashes_does_not_hide_that_nodes_restart() {
    let both = checks().liveness(write(2).bounds(crashing(0)));
    assert_passes_assuming(&run(both.liveness(write(2))), RESTARTS);
}

#[test]
fn configurations_that_differ_in_restarts_share_the_weakest_assumption() {
    let both = checks().liveness(write(1).staying_down(1));
    let runs = run(both.liveness(write(2)));
    assert_passes_assuming(&runs, "all crashed nodes but 1 restart");
    assert_passes_assuming(&runs, "more in some configurations");
}

#[test]
fn a_node_that_stays_down_is_no_way_out_of_a_deadlock() {
    let make = || {
        let once = writer(2, false).never_crashing([NODES[0]]);
        once.no_deadlock_without_losses(is_done)
    };
    assert_passes_assuming(&run(checks().safety(make())), RESTARTS);
    let runs = run(checks().safety(make().staying_down(1)));
    expect(&runs, NO_DEADLOCK_WITHOUT_LOSSES, Violated);
}

const RUNS: &str = "the first node runs";

/// Three nodes, of which the first must never be down.
fn first_runs() -> Model {
    let is_up = |state: &State<Model>| state.nodes().next().is_some_and(|node| node.up().is_some());
    let step = |toy: &mut Toy, _: &Config, input: Input, fx: &mut Effects<Toy>| {
        if input.is_some() {
            toy.phase = 1;
            fx.persist(1);
        }
    };
    let model = model(3, step).client([0]).forget(Vec::clear);
    model.bounds(crashing(1)).always(RUNS, is_up)
}

#[test]
fn a_node_that_never_crashes_does_so_in_no_search() {
    let stable = || first_runs().never_crashing([NODES[0]]);
    let engines: [fn(Checks) -> Checks; 2] = [|own| own, Checks::in_actor_model];
    for engine in engines {
        expect(&run(engine(checks().safety(first_runs()))), RUNS, Violated);
        let runs = run(engine(checks().safety(stable())));
        assert_passes_assuming(&runs, "no crash of n1 (`never_crashing`)");
        assert!(runs[0].count("steps: crash") > Some(0));
    }
    expect(&run(checks().safety(stable().losing_disks(1))), RUNS, Holds);

    let peers_run = write(2)
        .staying_down(1)
        .never_crashing([NODES[1], NODES[2]]);
    assert_passes_assuming(&run(checks().liveness(peers_run)), "no crash of n2, n3");

    let file = &counterexamples(&run(checks().safety(first_runs())))[0];
    let replayed = replay(checks().safety(stable()), file);
    let is_prevented = matches!(&replayed, Replay::Passed { prevented, .. } if prevented.is_some());
    assert!(is_prevented, "{replayed}");
}

#[test]
fn a_search_without_crashes_names_the_node_that_keeps_its_disk() {
    let model = first_runs().bounds(crashing(0)).losing_disks(1);
    let runs = run(checks().safety(model.never_crashing([NODES[0]])));
    assert_passes_assuming(&runs, "no crash of n1 (`never_crashing`)");
}

#[test]
fn a_node_that_never_crashes_is_not_interchangeable_with_others() {
    let runs = run(checks().safety(first_runs().symmetric().never_crashing([NODES[0]])));
    expect(&runs, RUNS, Holds);
    assert_eq!(runs[0].assumed[0], "symmetry of n2, n3 (2 permutations)");
}

#[test]
fn a_node_that_never_crashes_does_so_in_no_simulated_run() {
    let make = || {
        let model = first_runs().losing_disks(1).staying_down(3);
        SimulatedModel::new(model.never_crashing([NODES[0]]))
    };
    let mut crashes = 0;
    for seed in (0..30).flat_map(|seed| [seed, scrambled_seed(seed)]) {
        let report = simulator::run(&Plan::new(seed, 5), |_| make());
        assert_eq!(report.failure, None, "{}", report.outcome());
        crashes += report.counts.crashes;
    }
    assert!(crashes > 60, "{crashes}");
}

#[test]
#[should_panic(expected = "`never_crashing` names n4, but the scenario has nodes 1 to 3")]
fn an_unknown_node_is_refused() {
    let _ = first_runs().never_crashing([NodeId(4)]);
}

#[test]
#[should_panic(expected = "`staying_down(4)` exceeds the scenario's number of nodes, which is 3")]
fn more_nodes_staying_down_than_exist_are_refused() {
    let _ = first_runs().staying_down(4);
}

#[test]
fn a_search_in_which_no_node_may_crash_names_never_crashing() {
    let stable = || write(2).never_crashing(NODES);
    let runs = run(checks().safety(stable()).liveness(stable()));
    assert_passes_assuming(&runs, "no crash of n1, n2, n3 (`never_crashing`)");
    let text = assumptions(&runs);
    assert!(!text.contains("`crashes`"), "{text}");
}

#[test]
fn a_simulated_crash_beyond_a_bound_of_zero_names_the_method_that_excludes_it() {
    let hint = "use `never_crashing`";
    let unbounded = || first_runs().bounds(crashing(0));
    expect_because(&simulate(50, unbounded), RUNS, Violated, hint);
    let runs = simulate(50, first_runs);
    assert!(
        !expect(&runs, RUNS, Violated)
            .reason()
            .unwrap()
            .contains(hint)
    );
    assert!(passed(
        &simulate(50, move || unbounded().never_crashing(NODES))
    ));
}

/// The second node has a token from its start. If it `talks`, it takes the token by a message to itself.
fn token(talks: bool) -> Model {
    let step =
        move |toy: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| match input {
            None if talks => fx.send(config.me, Message::Ask),
            _ => toy.phase = u8::from(config.me == NODES[1]),
        };
    let has_token = |state: &State<Model>| state.machines().any(|toy| toy.phase == 1);
    let model = model(2, step).never_crashing([NODES[0], NODES[1]]);
    model.client([0]).always("a node has the token", has_token)
}

#[test]
fn no_state_is_judged_before_all_nodes_have_started() {
    for talks in [false, true] {
        let runs = simulate(10, move || token(talks));
        assert!(passed(&runs), "{}", Table(&runs));
    }
    let report = simulator::run(&Plan::new(0, 1), |_| {
        let idle = quorate_model::Scenario::<Idle>::new("idle", 3, |me, _| me);
        let idle = idle.always("all run", |state| state.machines().count() == 3);
        SimulatedModel::new(idle).without_faults(Kind::ALL)
    });
    assert_eq!(report.failure, None);
}

/// A machine that does nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Idle;

impl quorate_machine::Machine for Idle {
    type Config = NodeId;
    type Command = ();
    type Message = ();
    type Timer = ();
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}

    fn start(_: &NodeId, (): &(), _: &mut Effects<Self>) -> Self {
        Idle
    }

    fn step(&mut self, _: &NodeId, _: Event<Self>, _: &mut Effects<Self>) {}

    fn backed(_: NodeId, (): &(), (): &()) -> bool {
        true
    }
}

#[test]
fn a_search_names_its_assumptions_only_where_they_apply() {
    let disks = "no disk is lost or damaged (`losing_disks`, `damaging_records`)";
    let timers = "timers ignore their durations (`drifting`)";
    let queues = "few messages and writes wait at a time (--bound)";
    let plain = assumptions(&run(checks().safety(counters(1))));
    let stable = || first_runs().never_crashing([NODES[0]]);
    let narrow = writer(2, true).bounds(Bounds {
        in_flight: 2,
        ..crashing(0)
    });
    for (model, assumption) in [
        (stable(), disks),
        (stable().losing_disks(1), "no record is damaged"),
        (writer(2, true).bounds(crashing(0)), timers),
        (narrow, queues),
    ] {
        assert!(!plain.contains(assumption), "{plain}");
        assert_passes_assuming(&run(checks().safety(model)), assumption);
    }
}

/// The second node counts the one message that the first sends, `ticks` after its start.
fn greeting(ticks: u32) -> Model {
    let step =
        move |toy: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| match input {
            None if config.me == NODES[0] => fx.arm(Timer::Tick, ticks..=ticks),
            Some(Event::Timeout(_)) => fx.send(NODES[1], Message::Ask),
            Some(Event::Receive { .. }) => toy.count += 1,
            _ => {}
        };
    let model = model(2, step).never_crashing([NODES[0], NODES[1]]);
    model.always("one greeting", |state| toy::highest_count(state) <= 1)
}

#[test]
fn a_simulation_repeats_the_messages_of_a_start_or_is_undecided() {
    const INVARIANTS: &str = "every invariant after every step";
    let simulated = |make: fn() -> Model, steps| {
        let checks = checks().simulation("toy", move |_| SimulatedModel::new(make()));
        let checks = checks.step_budget(steps);
        checks.run_all(&Settings::for_tests())
    };
    let is_violated = |runs: &[Run]| runs[0].findings[0].verdict == Violated;
    assert!(is_violated(&simulated(|| greeting(0), 200_000)));
    let runs = simulated(|| greeting(0).ordered().duplicating(1), 200_000);
    expect_because(&runs, INVARIANTS, Undecided, "the model has duplicates");
    expect(
        &simulated(|| greeting(0).ordered(), 200_000),
        INVARIANTS,
        Holds,
    );

    // One tick later, the faults of the start have ended, and others have seldom begun.
    let runs = simulated(|| greeting(1), 0);
    expect_because(&runs, INVARIANTS, Undecided, "no simulated run has");
}

#[test]
fn no_engine_steps_a_request_before_a_message_of_the_node_to_itself() {
    const ONCE: &str = "one client gets the lock";
    let step = |toy: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| match input {
        Some(Event::Command(_)) if toy.phase == 0 => fx.send(config.me, Message::Ask),
        Some(Event::Receive { .. }) => (toy.phase, toy.count) = (1, toy.count + 1),
        _ => {}
    };
    let lock = move || {
        let clients = model(1, step).client([0]).client([0]);
        (clients.never_crashing([NODES[0]])).always(ONCE, |state| toy::highest_count(state) <= 1)
    };
    let settings = Settings {
        runs: 2_000,
        ..toy::settings()
    };
    let runs = checks().protocol(lock).run_all(&settings);
    assert!(passed(&runs), "{}", Table(&runs));
}

#[test]
fn a_simulation_is_undecided_if_it_cannot_have_a_stated_fault() {
    let lossless = || first_runs().ordered_without_losses();
    let is_undecided = |runs: &[Run], reason: &str| {
        let finding = &runs[0].findings[0];
        assert_eq!(finding.verdict, Undecided);
        assert!(format!("{finding:?}").contains(reason), "{finding:?}");
    };
    is_undecided(&simulate(5, lossless), "the model has crashes");
    let accepted =
        move |_: &mut Random| SimulatedModel::new(lossless()).without_faults([Kind::Crash]);
    assert!(passed(&run(checks().simulation("toy", accepted))));

    let both = || write(1).staying_down(1).losing_disks(1);
    let spared = move || both().never_crashing([NODES[0], NODES[1]]);
    is_undecided(&simulate(5, spared), "assume_intact_disks()");
    let accepted = move || spared().with_liveness(Liveness::assume_intact_disks);
    assert!(passed(&simulate(5, accepted)));
}
