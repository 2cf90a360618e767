//! Plain stateright `Model`s, compared with stateright's own search.

use crate::models::{counterexample, finding, run, trace};
use quorate_check::{
    Checks, Engine, Run, Settings, Summary, Table, assumptions, junit, passed, replay, set_bound,
};
use quorate_model::Verdict::{Found, Holds, NotFound, Undecided, Violated};
use quorate_model::{
    Fairness, ModelScenario, NO_DEADLOCK, NO_FAILURE, Replay, ReplayMismatch, SharedModel, Stop,
};
use stateright::actor::register::{RegisterActor, RegisterMsg};
use stateright::actor::{Actor, ActorModel, Id, Network, Out};
use stateright::semantics::LinearizabilityTester;
use stateright::semantics::register::Register;
use stateright::{Checker, Expectation, Model, Property};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

const SAFE: &str = "no bad state";
const GOAL: &str = "the goal";

/// A graph whose first two states are initial. States from `limit` on are outside the boundary.
#[derive(Clone)]
struct Graph {
    edges: Vec<Vec<usize>>,
    bad: usize,
    goal: usize,
    limit: usize,
}

#[derive(Clone, Debug, PartialEq)]
struct To(usize);

impl Model for Graph {
    type State = usize;
    type Action = To;

    fn init_states(&self) -> Vec<usize> {
        vec![0, 1]
    }

    fn actions(&self, state: &usize, actions: &mut Vec<To>) {
        actions.extend(self.edges[*state].iter().copied().map(To));
    }

    fn next_state(&self, _: &usize, To(next): To) -> Option<usize> {
        assert_ne!(next, usize::MAX, "no such state");
        Some(next)
    }

    fn within_boundary(&self, state: &usize) -> bool {
        *state < self.limit
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always(SAFE, |graph: &Graph, state| {
            *state != graph.bad
        })]
    }
}

fn graph(edges: &[&[usize]]) -> Graph {
    Graph {
        edges: edges.iter().map(|targets| targets.to_vec()).collect(),
        bad: usize::MAX,
        goal: edges.len() - 1,
        limit: usize::MAX,
    }
}

fn random_graph(mut seed: u64, states: usize) -> Graph {
    let mut below = |bound: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) as usize % bound
    };
    Graph {
        edges: Vec::from_iter(
            (0..states).map(|_| Vec::from_iter((0..=below(3)).map(|_| below(states)))),
        ),
        bad: below(2 * states),
        goal: below(states),
        limit: states - below(states / 4),
    }
}

fn scenario(graph: Graph) -> ModelScenario<Graph> {
    ModelScenario::new("graph", graph)
}

fn reaching(graph: Graph) -> ModelScenario<Graph> {
    scenario(graph).leads_to(
        GOAL,
        |_, state| *state < 2,
        |graph, state| *state == graph.goal,
    )
}

fn checks<M: SharedModel>(scenario: ModelScenario<M>) -> Checks {
    Checks::new("toy").model(scenario)
}

fn on_threads(checks: Checks, threads: usize) -> Run {
    let settings = Settings {
        threads,
        ..Settings::default()
    };
    checks.run(&settings).unwrap().remove(0)
}

/// The length of a shortest path to the bad state, on which only the last state may be outside the bounds.
fn shortest_violation(graph: &Graph, depth: usize) -> Option<usize> {
    let mut states = BTreeSet::from([0, 1]);
    (0..=depth + 1).find(|_| {
        let is_violated = states.contains(&graph.bad);
        let inside = states.iter().filter(|state| **state < graph.limit);
        states = inside
            .flat_map(|state| graph.edges[*state].clone())
            .collect();
        is_violated
    })
}

#[test]
fn random_graphs_have_the_verdicts_of_a_naive_search_and_the_states_of_stateright() {
    let (mut violated, mut held) = (0, 0);
    for seed in 0..60 {
        let (graph, depth) = (
            random_graph(seed, [12, 3000][seed as usize % 2]),
            1 + seed as usize / 3,
        );
        let [one, three] = [1, 3]
            .map(|threads| on_threads(checks(scenario(graph.clone()).max_depth(depth)), threads));
        assert_eq!(
            (&one.findings, &one.counts),
            (&three.findings, &three.counts),
            "seed {seed}"
        );
        let found = one.finding(SAFE).unwrap();
        if let Some(steps) = shortest_violation(&graph, depth) {
            assert_eq!(
                (found.verdict, found.length),
                (Violated, Some(steps)),
                "seed {seed}"
            );
            violated += 1;
        } else {
            let theirs = graph
                .checker()
                .target_max_depth(depth + 1)
                .spawn_bfs()
                .join();
            assert_eq!(found.verdict, Holds, "seed {seed}");
            assert_eq!(
                one.count("unique"),
                Some(theirs.unique_state_count() as u64),
                "seed {seed}"
            );
            held += 1;
        }
    }
    assert!(violated > 5 && held > 5, "{violated} violated, {held} held");
}

#[test]
fn a_violation_is_reported_and_replayed() {
    let broken = |edges: &[&[usize]]| {
        checks(scenario(Graph {
            bad: 3,
            ..graph(edges)
        }))
    };
    let runs = run(broken(&[&[], &[2], &[0, 3], &[]]));
    let found = finding(&runs, Engine::Safety, SAFE);
    let text =
        "  initial state: 1\n   1. To(2)\n        now: 1 → 2\n   2. To(3)\n        now: 2 → 3\n";
    assert_eq!(trace(found).to_string(), text);
    assert!(junit(&runs).contains("<failure") && trace(found).to_svg().contains("To(3)"));

    let mut kept = counterexample("graph", found);
    let replayed = |edges: &[&[usize]], kept: &_| replay(broken(edges), kept).unwrap();
    assert!(
        !replayed(&[&[], &[2], &[0, 3], &[]], &kept)
            .unwrap()
            .passed()
    );
    assert!(!replayed(&[&[3], &[2], &[0], &[]], &kept).unwrap().passed());
    let fixed: &[&[usize]] = &[&[], &[2], &[0], &[]];
    assert!(matches!(
        replayed(fixed, &kept),
        Ok(Replay::Passed { taken: 1, .. })
    ));
    kept.steps[1] = "Jump(3)".to_owned();
    assert!(matches!(
        replayed(fixed, &kept),
        Err(ReplayMismatch::Step { number: 2, .. })
    ));
}

#[test]
fn a_limit_on_depth_is_named_in_the_verdict_if_it_cuts_off_a_step() {
    let summary = |depth| {
        let mut all = [checks(scenario(graph(&[&[], &[2], &[3], &[]])))];
        set_bound(&mut all, "depth", depth).unwrap();
        let [checks] = all;
        Summary(&run(checks)).to_string()
    };
    assert!(
        summary(1).contains("narrower than the stateright model: depth 1"),
        "{}",
        summary(1)
    );
    assert!(
        summary(2).contains("passed") && !summary(2).contains("narrower"),
        "{}",
        summary(2)
    );
}

#[test]
fn a_cycle_violates_liveness_unless_it_is_unfair() {
    let spinning = || reaching(graph(&[&[1], &[0, 2], &[]]));
    let verdict = |scenario| finding(&run(checks(scenario)), Engine::Liveness, GOAL).verdict;
    let moving = |fairness| {
        let leaving = spinning().fair("leave", fairness, |to| to.0 == 2);
        leaving.fair_each("move", Fairness::Weak, |_| true)
    };
    assert_eq!(verdict(moving(Fairness::Strong)), Holds);
    assert_eq!(verdict(moving(Fairness::Weak)), Violated);
    // With an assumption, the other steps need never happen.
    assert_eq!(
        verdict(spinning().fair("leave", Fairness::Strong, |to| to.0 == 2)),
        Violated
    );
    assert_eq!(verdict(reaching(graph(&[&[1], &[2], &[]]))), Holds);

    let runs = run(checks(spinning()));
    let found = finding(&runs, Engine::Liveness, GOAL);
    assert!(
        trace(found).to_string().contains("again and again"),
        "{}",
        trace(found)
    );
    let kept = counterexample("graph", found);
    assert!(!replay(checks(spinning()), &kept).unwrap().unwrap().passed());
    assert!(
        replay(checks(moving(Fairness::Strong)), &kept)
            .unwrap()
            .unwrap()
            .passed()
    );
}

#[test]
fn a_goal_beyond_the_depth_is_undecided_unless_runs_are_continued() {
    let chain = || reaching(graph(&[&[5, 1], &[2], &[3], &[4], &[5], &[]])).max_depth(1);
    let verdict = |scenario| finding(&run(checks(scenario)), Engine::Liveness, GOAL).verdict;
    assert_eq!(verdict(chain()), Undecided);
    assert_eq!(verdict(chain().continue_beyond_bounds()), Holds);
}

/// A counter whose step and properties are given.
struct Counter {
    step: Box<dyn Fn(u64) -> u64 + Send + Sync>,
    properties: fn() -> Vec<Property<Counter>>,
}

impl Model for Counter {
    type State = u64;
    type Action = &'static str;

    fn init_states(&self) -> Vec<u64> {
        vec![0]
    }

    fn actions(&self, _: &u64, actions: &mut Vec<&'static str>) {
        actions.push("count");
    }

    fn next_state(&self, count: &u64, _: &'static str) -> Option<u64> {
        Some((self.step)(*count))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        (self.properties)()
    }
}

fn counter(
    step: impl Fn(u64) -> u64 + Send + Sync + 'static,
    properties: fn() -> Vec<Property<Counter>>,
) -> Checks {
    let step = Box::new(step);
    checks(ModelScenario::new("counter", Counter { step, properties }))
}

#[test]
fn the_models_own_properties_are_decided() {
    let runs = run(counter(
        |count| (count + 1) % 4,
        || {
            vec![
                Property::sometimes("three", |_, count| *count == 3),
                Property::sometimes("four", |_, count| *count == 4),
                // stateright passes this one, because no path ends.
                Property::eventually("five", |_, count| *count == 5),
            ]
        },
    ));
    assert_eq!(finding(&runs, Engine::Safety, "three").verdict, Found);
    assert_eq!(finding(&runs, Engine::Safety, "four").verdict, NotFound);
    assert_eq!(finding(&runs, Engine::Liveness, "five").verdict, Violated);
}

#[test]
fn panics_and_second_results_are_violations_with_a_path() {
    let violated = |make: &dyn Fn() -> Checks, configuration, property, reason| {
        let runs = run(make());
        let found = finding(&runs, Engine::Safety, property);
        assert_eq!(
            (found.verdict, found.length),
            (Violated, Some(1)),
            "{}",
            Table(&runs)
        );
        assert!(found.reason().unwrap().contains(reason), "{found:?}");
        assert!(
            !replay(make(), &counterexample(configuration, found))
                .unwrap()
                .unwrap()
                .passed()
        );
    };
    let stepping = || checks(scenario(graph(&[&[], &[2], &[usize::MAX]])));
    violated(
        &stepping,
        "graph",
        NO_FAILURE,
        "`To(18446744073709551615)`, panicked",
    );
    let dividing = || {
        counter(
            |_| 1,
            || vec![Property::always("divides", |_, count| 1 / (1 - count) == 1)],
        )
    };
    violated(&dividing, "counter", "divides", "the property panicked");
    let wavering = || {
        let calls = AtomicU8::new(0);
        let step = move |count| 1 + count * u64::from(calls.fetch_add(1, Ordering::Relaxed) % 2);
        counter(move |count| step(count.min(1)), Vec::new)
    };
    violated(&wavering, "counter", NO_FAILURE, "not deterministic");
}

#[test]
fn an_empty_or_unfinished_search_is_undecided() {
    let runs = run(counter(|count| count, Vec::new));
    assert_eq!(
        finding(&runs, Engine::Safety, NO_FAILURE).verdict,
        Undecided
    );
    let settings = Settings {
        timeout: Some(Duration::ZERO),
        ..Settings::default()
    };
    let runs = counter(|count| count + 1, Vec::new).run(&settings).unwrap();
    assert!(
        !passed(&runs) && runs[0].stopped == Some(Stop::Time),
        "{}",
        Table(&runs)
    );
}

/// A server with a copy of a register, which it never replicates.
#[derive(Clone)]
struct Server;

impl Actor for Server {
    type Msg = RegisterMsg<u64, char, ()>;
    type State = char;
    type Timer = ();
    type Storage = ();
    type Random = ();

    fn on_start(&self, _: Id, _: &Option<()>, _: &mut Out<Self>) -> char {
        char::default()
    }

    fn on_msg(
        &self,
        _: Id,
        value: &mut Cow<char>,
        client: Id,
        message: Self::Msg,
        out: &mut Out<Self>,
    ) {
        match message {
            RegisterMsg::Put(request, new) => {
                *value.to_mut() = new;
                out.send(client, RegisterMsg::PutOk(request));
            }
            RegisterMsg::Get(request) => out.send(client, RegisterMsg::GetOk(request, **value)),
            _ => {}
        }
    }
}

type Registers = ActorModel<RegisterActor<Server>, (), LinearizabilityTester<Id, Register<char>>>;

fn registers(server_count: usize) -> Registers {
    let client = RegisterActor::Client {
        put_count: 1,
        server_count,
    };
    ActorModel::new((), LinearizabilityTester::new(Register(char::default())))
        .actors(vec![RegisterActor::Server(Server); server_count])
        .actors([client.clone(), client])
        .init_network(Network::new_ordered([]))
        .property(Expectation::Always, "linearizable", |_, state| {
            state.history.serialized_history().is_some()
        })
        .record_msg_in(RegisterMsg::record_returns)
        .record_msg_out(RegisterMsg::record_invocations)
}

#[test]
fn a_model_with_a_linearizability_tester_is_checked_as_it_is_and_converted() {
    use quorate_model::actors::ActorScenario;
    let plain = |servers| checks(ModelScenario::new("registers", registers(servers)));
    let converted = |servers| {
        Checks::new("toy").safety(ActorScenario::new("registers", registers(servers)).unwrap())
    };
    let states = registers(1)
        .checker()
        .spawn_bfs()
        .join()
        .unique_state_count();
    for make in [&plain as &dyn Fn(usize) -> Checks, &converted] {
        let runs = run(make(1));
        assert!(passed(&runs), "{}", Table(&runs));
        assert_eq!(runs[0].count("unique"), Some(states as u64));
        let kept = counterexample(
            "registers",
            finding(&run(make(2)), Engine::Safety, "linearizable"),
        );
        assert!(!replay(make(2), &kept).unwrap().unwrap().passed());
    }
}

#[test]
fn an_initial_state_outside_the_boundary_must_satisfy_the_invariants() {
    let model = |bad| {
        let (edges, limit) = (vec![vec![0], vec![]], 1);
        checks(scenario(Graph {
            edges,
            bad,
            limit,
            goal: 0,
        }))
    };
    let runs = run(model(1));
    let found = finding(&runs, Engine::Safety, SAFE);
    assert_eq!((found.verdict, found.length), (Violated, Some(0)));
    let replayed = replay(model(1), &counterexample("graph", found));
    assert!(!replayed.unwrap().unwrap().passed());
}

#[test]
fn overlapping_groups_of_fair_actions_decide_nothing() {
    // Spinning between 0 and 1 satisfies both assumptions, but not fairness of the rest of the second group.
    let model = reaching(graph(&[&[1, 2], &[0, 2], &[]]))
        .fair("spin", Fairness::Weak, |to| to.0 < 2)
        .fair("any", Fairness::Weak, |_| true);
    let runs = run(checks(model));
    let found = finding(&runs, Engine::Liveness, GOAL);
    assert_eq!(found.verdict, Undecided);
    assert!(found.reason().unwrap().contains("`spin` and `any`"));
}

/// A wide graph that leads to its goal, and that sometimes has one more initial state or loses the step of one state.
struct Flaky {
    calls: AtomicU8,
    state: Option<u16>,
}

impl Flaky {
    const GOAL: u16 = 1000;

    fn is_odd_call(&self) -> bool {
        self.calls.fetch_add(1, Ordering::Relaxed) == 5
    }
}

impl Model for Flaky {
    type State = u16;
    type Action = u16;

    fn init_states(&self) -> Vec<u16> {
        Vec::from_iter(0..=u16::from(self.state.is_none() && self.is_odd_call()))
    }

    fn actions(&self, state: &u16, actions: &mut Vec<u16>) {
        match *state {
            0 => actions.extend(1..=300),
            Self::GOAL => {}
            _ => actions.push(Self::GOAL),
        }
    }

    fn next_state(&self, state: &u16, next: u16) -> Option<u16> {
        (self.state != Some(*state) || !self.is_odd_call()).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::eventually(GOAL, |_, state| *state == Self::GOAL)]
    }
}

#[test]
fn a_second_result_early_in_a_model_fails_each_engine() {
    for (state, engine) in [
        (Some(7), Engine::Safety),
        (None, Engine::Safety),
        (Some(0), Engine::Liveness),
        (None, Engine::Liveness),
    ] {
        let calls = AtomicU8::new(0);
        let all = checks(ModelScenario::new("flaky", Flaky { calls, state }));
        let runs = run(all.only(|task| task.engine() == engine));
        let mut reasons = runs[0].findings.iter().filter_map(|one| one.reason());
        assert!(
            !passed(&runs) && reasons.any(|why| why.contains("not deterministic")),
            "{state:?}: {}",
            Table(&runs)
        );
    }
}

#[test]
fn every_report_names_a_limit_on_depth() {
    let runs = run(checks(
        scenario(graph(&[&[], &[2], &[3], &[]])).max_depth(1),
    ));
    let note = "is narrower than the stateright model: depth 1";
    let xml = junit(&runs);
    assert!(xml.contains(note) && xml.contains(r#""bound on depth" value="1""#));
    assert!(quorate_check::Markdown(&runs).to_string().contains(note));
}

#[test]
fn a_model_without_steps_is_undecided_with_any_number_of_initial_states() {
    let stuttering = graph(&[&[0], &[1]]);
    let cut_off = Graph {
        limit: 2,
        ..graph(&[&[2], &[2], &[]])
    };
    for idle in [graph(&[&[], &[]]), stuttering, cut_off] {
        let runs = run(checks(scenario(idle).always_eventually(GOAL, |_, _| true)));
        for (engine, property) in [(Engine::Safety, SAFE), (Engine::Liveness, GOAL)] {
            let reason = finding(&runs, engine, property).reason();
            assert!(reason.unwrap().contains("nothing happens"));
        }
    }
    assert!(passed(&run(checks(scenario(graph(&[&[1], &[]]))))));
}

#[test]
fn a_liveness_verdict_names_the_boundary_if_that_cuts_off_a_step() {
    for (limit, is_named) in [(3, true), (4, false)] {
        let chain = Graph {
            limit,
            ..graph(&[&[1], &[2], &[3], &[]])
        };
        let inside = scenario(chain).always_eventually(GOAL, |graph, state| *state < graph.limit);
        let runs = run(checks(inside).only(|task| task.engine() == Engine::Liveness));
        assert!(passed(&runs), "{}", Table(&runs));
        assert_eq!(
            assumptions(&runs).contains("outside the model's boundary"),
            is_named
        );
    }
}

#[test]
fn a_state_that_no_step_changes_is_a_deadlock_unless_it_is_final() {
    let ending = |graph| scenario(graph).no_deadlock(|graph, state| *state == graph.goal);
    let verdict = |scenario| finding(&run(checks(scenario)), Engine::Safety, NO_DEADLOCK).verdict;
    assert_eq!(verdict(ending(graph(&[&[1], &[0, 2], &[]]))), Holds);
    for stuck in [&[][..], &[2]] {
        let model = || checks(ending(graph(&[&[1], &[2, 3], stuck, &[]])));
        let runs = run(model());
        let found = finding(&runs, Engine::Safety, NO_DEADLOCK);
        assert_eq!((found.verdict, found.length), (Violated, Some(1)));
        let replayed = replay(model(), &counterexample("graph", found));
        assert!(!replayed.unwrap().unwrap().passed());
    }
    let chain = graph(&[&[1], &[2], &[3], &[4], &[], &[]]);
    assert_eq!(verdict(ending(chain.clone()).max_depth(1)), Holds);
    assert_eq!(
        verdict(ending(Graph {
            limit: 4,
            ..chain.clone()
        })),
        Holds
    );
    let undeclared = run(checks(scenario(chain)));
    assert!(passed(&undeclared) && assumptions(&undeclared).contains("no deadlock"));
}

#[test]
fn actors_that_never_ask_again_deadlock_only_on_a_lossy_network() {
    use quorate_model::actors::ActorScenario;
    use stateright::actor::{ActorModelState, LossyNetwork, register::RegisterActorState};
    let is_final = |_: &Registers, state: &ActorModelState<RegisterActor<Server>, _>| {
        let mut actors = state.actor_states.iter();
        actors.all(|one| {
            !matches!(
                **one,
                RegisterActorState::Client {
                    awaiting: Some(_),
                    ..
                }
            )
        })
    };
    let networks = [
        Network::new_ordered([]),
        Network::new_unordered_nonduplicating([]),
    ];
    for network in networks {
        for (lossy, expected) in [(LossyNetwork::No, Holds), (LossyNetwork::Yes, Violated)] {
            let model = || {
                registers(1)
                    .init_network(network.clone())
                    .lossy_network(lossy)
            };
            let plain = checks(ModelScenario::new("registers", model()).no_deadlock(is_final));
            let converted = ActorScenario::new("registers", model()).unwrap();
            for checks in [
                plain,
                Checks::new("toy").safety(converted.no_deadlock(is_final)),
            ] {
                assert_eq!(
                    finding(&run(checks), Engine::Safety, NO_DEADLOCK).verdict,
                    expected
                );
            }
        }
    }
}
