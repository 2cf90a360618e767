//! Ordered links between machines.

use crate::models::{counterexample, finding, run, trace};
use quorate_check::{ActorSelection, Checks, Engine, SimulatedModel, Table, passed};
use quorate_check::{assumptions, covered};
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::actors::SAME_STATES;
use quorate_model::{
    Bounds, ClientView, Fairness, Pattern, Protocol, Scenario, State, Verdict, replay,
};

const IN_ORDER: &str = "numbers arrive in order";
const NO_GAP: &str = "no number is skipped";
const ARRIVES: &str = "the last number arrives";

/// Sends the numbers of a command to all other nodes, and keeps those that it receives. It ignores 0.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Stream(Vec<u8>);

impl Machine for Stream {
    type Config = Vec<NodeId>;
    type Command = Vec<u8>;
    type Message = u8;
    type Timer = ();
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}

    fn start(_: &Vec<NodeId>, (): &(), _: &mut Effects<Self>) -> Self {
        Stream(Vec::new())
    }

    fn step(&mut self, peers: &Vec<NodeId>, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(numbers) => {
                for number in numbers {
                    peers.iter().for_each(|peer| fx.send(*peer, number));
                }
            }
            Event::Receive { message, .. } if message > 0 => self.0.push(message),
            _ => {}
        }
    }

    fn backed(_: NodeId, _: &u8, (): &()) -> bool {
        true
    }
}

type Model = Scenario<Stream>;

fn stream(nodes: u32, numbers: &[u8]) -> Model {
    let peers = |me, all: &[NodeId]| all.iter().copied().filter(|one| *one != me).collect();
    let bounds = Bounds {
        crashes: 0,
        in_flight: 8,
        ..Bounds::default()
    };
    Scenario::new("stream", nodes, peers)
        .bounds(bounds)
        .client([numbers.to_vec()])
}

fn is_sorted(state: &State<Model>) -> bool {
    state.machines().all(|stream| stream.0.is_sorted())
}

fn has_no_gap(state: &State<Model>) -> bool {
    let mut streams = state.machines();
    streams.all(|stream| [1, 2, 3].starts_with(&stream.0))
}

fn has_three(state: &State<Model>) -> bool {
    state.machines().any(|stream| stream.0.contains(&3))
}

fn verdict(model: Model, property: &str) -> Verdict {
    let runs = run(Checks::new("toy").safety(model));
    finding(&runs, Engine::Safety, property).verdict
}

#[test]
fn only_an_unordered_network_reorders() {
    let model = || stream(2, &[1, 2, 3]).always(IN_ORDER, is_sorted);
    assert_eq!(verdict(model(), IN_ORDER), Verdict::Violated);
    let runs = run(Checks::new("toy").protocol(move || model().ordered()));
    assert!(passed(&runs), "{}", Table(&runs));
    assert_eq!(runs[0].assumed[0], "ordered links");
}

#[test]
fn a_loss_leaves_a_gap_and_is_a_step_that_replays() {
    let model = || stream(2, &[1, 2, 3]).always(NO_GAP, has_no_gap);
    let runs = run(Checks::new("toy").safety(model().ordered()));
    let file = counterexample("stream", finding(&runs, Engine::Safety, NO_GAP));
    assert_eq!(file.steps[1..], ["lost, n1 → n2: 1", "n1 → n2: 2"]);
    assert!(!replay(model().ordered(), &file).unwrap().passed());
    let lossless = replay(model().ordered_without_losses(), &file);
    assert!(!lossless.is_ok_and(|replay| !replay.passed()));
    assert_eq!(
        verdict(model().ordered_without_losses(), NO_GAP),
        Verdict::Holds
    );
}

#[test]
fn an_ignored_message_does_not_block_its_link() {
    let model = stream(2, &[0, 3]).ordered_without_losses();
    let runs = run(Checks::new("toy").safety(model.always("no 3", |state| !has_three(state))));
    assert_eq!(trace(finding(&runs, Engine::Safety, "no 3")).steps.len(), 3);
}

#[test]
fn equal_messages_keep_their_places() {
    let is_whole = |state: &State<Model>| state.machines().any(|one| one.0 == [1, 2, 1, 1]);
    let model = stream(2, &[1, 2, 1, 1]).copies(1).ordered_without_losses();
    assert_eq!(
        verdict(model.sometimes("all", is_whole), "all"),
        Verdict::Found
    );
}

#[test]
fn a_link_that_overflows_in_every_run_is_undecided() {
    let model = stream(2, &[1; 9]).ordered_without_losses();
    let model = model.always(IN_ORDER, is_sorted);
    assert_eq!(verdict(model, IN_ORDER), Verdict::Undecided);
}

fn in_flight(limit: u64, mut model: Model) -> Model {
    assert!(model.set_bound("messages in flight", limit));
    model
}

#[test]
fn broadcasts_race_although_together_they_overfill_the_links() {
    const NO_RACE: &str = "no two broadcasts are under way at once";
    let once = |sender: u8| {
        move |me: &ClientView<'_, Stream>, node| {
            (me.request().is_none() && node == NodeId(sender.into())).then(|| vec![sender])
        }
    };
    let peers = |me, all: &[NodeId]| all.iter().copied().filter(|one| *one != me).collect();
    let model = Model::new("stream", 3, peers).ordered();
    let model = model.client_fn(once(1)).client_fn(once(2));
    // Only the states within the bound count, because a search also judges those one step beyond it.
    let model = in_flight(2, model).always(NO_RACE, |state| {
        !state.network().map(|sent| sent.message).eq([1, 2])
    });
    assert_eq!(verdict(model, NO_RACE), Verdict::Violated);
}

#[test]
fn an_overfull_link_keeps_each_choice_of_its_messages_in_order() {
    for kept in [[1, 2], [1, 3], [1, 4], [2, 3], [2, 4], [3, 4]] {
        let model = || {
            let model = in_flight(2, stream(2, &[1, 2, 3, 4]).ordered());
            let differs = move |state: &State<Model>| state.machines().all(|one| one.0 != kept);
            model.always(IN_ORDER, is_sorted).always("other", differs)
        };
        let runs = run(Checks::new("toy").safety(model()));
        let found = finding(&runs, Engine::Safety, "other");
        assert_eq!(found.verdict, Verdict::Violated, "{kept:?}");
        let replayed = replay(model(), &counterexample("stream", found));
        assert!(!replayed.unwrap().passed(), "{kept:?}");
    }
    let model = in_flight(2, stream(2, &[1, 2, 3, 4]).ordered());
    assert_eq!(
        verdict(model.always(IN_ORDER, is_sorted), IN_ORDER),
        Verdict::Holds
    );
}

#[test]
fn the_verdict_names_runs_that_overfull_links_have_cut_off() {
    let is_named = |model: Model| {
        let model = in_flight(2, model).always("true", |_| true);
        let runs = run(Checks::new("toy").safety(model));
        assert!(passed(&runs), "{}", Table(&runs));
        let is_assumed = assumptions(&runs).contains("messages in flight are cut off");
        let is_listed = covered(&runs).contains("cut off beyond 2 messages in flight");
        assert_eq!(is_assumed, is_listed);
        is_assumed
    };
    let twice = || stream(2, &[1, 2]).client([vec![3]]);
    assert!(is_named(twice().ordered_without_losses()));
    assert!(!is_named(twice().ordered()));
    assert!(!is_named(stream(2, &[1, 2]).ordered_without_losses()));
    // The search cannot lose the second 1 and keep the first.
    assert!(is_named(stream(2, &[1, 2, 1]).ordered()));
}

#[test]
fn liveness_loses_a_message_unless_losses_are_excluded() {
    let model = || {
        let model = stream(2, &[0, 1, 3])
            .ordered()
            .eventually(ARRIVES, has_three);
        let model = model.eventually_always(IN_ORDER, is_sorted);
        model.fair(Pattern::requests(), Fairness::Weak)
    };
    let runs = run(Checks::new("toy").liveness(model().losses(0)));
    assert!(passed(&runs), "{}", Table(&runs));
    let runs = run(Checks::new("toy").liveness(model()));
    assert_eq!(
        finding(&runs, Engine::Liveness, ARRIVES).verdict,
        Verdict::Violated
    );
}

#[test]
fn symmetry_tells_the_orders_of_a_link_apart() {
    // The two requests can put the same messages on a link in either order.
    for order in [[1, 2], [2, 1]] {
        let is_queued = move |state: &State<Model>| {
            let queued = state.network().map(|sent| (sent.from, sent.message));
            let queued = Vec::from_iter(queued);
            matches!(queued[..], [(one, first), (other, second), _, _] if one == other && [first, second] == order)
                && queued[3].0 == queued[0].0
        };
        let model = || {
            let model = stream(3, &[1]).client([vec![2]]).ordered();
            model.sometimes("queued", is_queued)
        };
        let runs = run(Checks::new("toy")
            .safety(model())
            .safety(model().symmetric()));
        assert!(passed(&runs), "{}", Table(&runs));
        assert!(runs[1].count("unique") < runs[0].count("unique"));
    }
}

#[test]
fn the_actor_model_reaches_the_same_states() {
    for (order, duplications, limit) in [
        (Model::ordered as fn(_) -> _, 0, 8),
        (Model::ordered, 0, 2),
        (Model::ordered_without_losses, 1, 8),
    ] {
        let source = move || {
            let mut model = order(stream(2, &[0, 1, 1, 2])).always(IN_ORDER, is_sorted);
            assert!(model.set_bound("duplications", duplications));
            Checks::new("toy").safety(in_flight(limit, model))
        };
        let actors = Checks::new("toy").with_actors(&source, &ActorSelection::default());
        let runs = run(actors.unwrap().0);
        assert_eq!(runs.len(), 1);
        assert_eq!(runs[0].part, "stream (actors, ordered)");
        assert_eq!(
            finding(&runs, Engine::Safety, SAME_STATES).verdict,
            Verdict::Holds
        );
    }
}

#[test]
fn the_simulator_keeps_the_order() {
    let simulate = |order: fn(Model) -> Model| {
        let model = move || order(stream(2, &Vec::from_iter(1..20))).always(IN_ORDER, is_sorted);
        passed(&run(
            Checks::new("toy").simulation("stream", move |_| SimulatedModel::new(model()))
        ))
    };
    assert!(simulate(Model::ordered));
    assert!(!simulate(|model| model));
}
