//! A `Hash`, an `Eq` or a `Clone` that omits a field neither hides a violation nor fails a correct model.

use super::toy::{checks, expect, expect_because, expect_violation, run};
use quorate_check::{Checks, Engine, assumptions, use_checkpoints};
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::Verdict::{Holds, Undecided};
use quorate_model::{
    Bounds, Checkpoint, Fairness, INCOMPLETE_HASH, ModelScenario, NO_FAILURE, Pattern, Scenario,
    State,
};
use stateright::{Model, Property};
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

const PROPERTY: &str = "the forbidden number is not the result";
const ASSUMPTION: &str = "neither hashed nor compared";

/// The trait that omits the number.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Flaw {
    #[default]
    None,
    Hash,
    Eq,
    EqAndHash,
    Clone,
}

#[derive(Debug, Default)]
struct Number(u8, Flaw);

impl Hash for Number {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let is_hashed = !matches!(self.1, Flaw::Hash | Flaw::EqAndHash);
        is_hashed.then_some(self.0).hash(hasher);
    }
}

impl PartialEq for Number {
    fn eq(&self, other: &Self) -> bool {
        self.1 == other.1 && (self.0 == other.0 || matches!(self.1, Flaw::Eq | Flaw::EqAndHash))
    }
}

impl Eq for Number {}

impl Clone for Number {
    fn clone(&self) -> Self {
        Number(if self.1 == Flaw::Clone { 0 } else { self.0 }, self.1)
    }
}

/// The only kind of value that has the number which the client has chosen.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Place {
    Node,
    Message,
    Disk,
    Output,
}

const PLACES: [Place; 4] = [Place::Node, Place::Message, Place::Disk, Place::Output];

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Keeper(Option<Number>);

impl Machine for Keeper {
    type Config = (Place, Flaw);
    type Command = u8;
    type Message = Number;
    type Timer = ();
    type Record = Number;
    type Durable = Number;
    type Output = Number;

    fn apply(durable: &mut Number, record: &Number) {
        *durable = Number(record.0, record.1);
    }

    fn start(_: &(Place, Flaw), _: &Number, _: &mut Effects<Self>) -> Self {
        Keeper(None)
    }

    fn step(&mut self, (place, flaw): &(Place, Flaw), event: Event<Self>, fx: &mut Effects<Self>) {
        match (event, place) {
            (Event::Command(n), Place::Node) => self.0 = Some(Number(n, *flaw)),
            (Event::Command(n), Place::Message) => fx.send(NodeId(2), Number(n, *flaw)),
            (Event::Command(n), Place::Disk) => fx.persist(Number(n, *flaw)),
            (Event::Command(n), Place::Output) => fx.output(Number(n, *flaw)),
            (Event::Receive { message, .. }, _) => self.0 = Some(Number(message.0, Flaw::None)),
            (Event::Timeout(()), _) => {}
        }
    }

    fn backed(_: NodeId, _: &Number, _: &Number) -> bool {
        true
    }
}

fn result(state: &State<Scenario<Keeper>>) -> u8 {
    let kept = state.machines().filter_map(|keeper| keeper.0.as_ref());
    let all = kept.chain(state.nodes().map(|node| node.durable()));
    all.chain(state.clients().outputs())
        .map(|number| number.0)
        .sum()
}

/// One request of the first node, with the number 1 or 2. The history does not say which.
fn keeper(place: Place, flaw: Flaw) -> Scenario<Keeper> {
    let bounds = Bounds {
        crashes: 0,
        ..Bounds::default()
    };
    let mut scenario =
        Scenario::<Keeper>::new("keeper", 2, move |_, _| (place, flaw)).bounds(bounds);
    for number in [1, 2] {
        scenario = scenario.client_fn(move |me, node| {
            (me.request().is_none() && node == NodeId(1)).then_some(number)
        });
    }
    scenario.forget(|seen| {
        if let [quorate_model::Seen::Asked { .. }] = seen[..] {
            let (node, command) = (NodeId(1), 0);
            *seen = Vec::from([0, 1].map(|client| quorate_model::Seen::Asked {
                client,
                node,
                command,
            }));
        }
    })
}

fn forbidding(number: u8, place: Place, flaw: Flaw) -> Checks {
    checks().safety(keeper(place, flaw).always(PROPERTY, move |state| result(state) != number))
}

#[test]
fn a_violation_is_found_whichever_number_is_seen_first() {
    for flaw in [Flaw::None, Flaw::Hash, Flaw::Eq, Flaw::EqAndHash] {
        for (place, number) in PLACES
            .into_iter()
            .flat_map(|place| [(place, 1), (place, 2)])
        {
            println!("{flaw:?} in {place:?}, {number}");
            expect_violation(|| forbidding(number, place, flaw), PROPERTY, "");
        }
    }
}

#[test]
fn a_correct_model_passes_with_a_note() {
    for place in PLACES {
        for flaw in [Flaw::None, Flaw::Hash, Flaw::Eq, Flaw::EqAndHash] {
            let runs = run(forbidding(3, place, flaw));
            expect(&runs, PROPERTY, Holds);
            let has_note = runs[0]
                .assumed
                .iter()
                .any(|note| note.starts_with(INCOMPLETE_HASH));
            assert_eq!(has_note, flaw == Flaw::Hash, "{flaw:?} in {place:?}");
            let is_assumed = assumptions(&runs).contains(ASSUMPTION);
            assert_eq!(is_assumed, flaw == Flaw::EqAndHash, "{flaw:?} in {place:?}");
        }
    }
}

#[test]
fn liveness_tells_values_with_one_hash_apart() {
    for (place, number) in PLACES
        .into_iter()
        .flat_map(|place| [(place, 1), (place, 2)])
    {
        let make = || {
            let scenario = keeper(place, Flaw::Hash).fair(Pattern::requests(), Fairness::Weak);
            checks()
                .liveness(scenario.eventually(PROPERTY, move |state| result(state) == 3 - number))
        };
        expect_violation(make, PROPERTY, "");
    }
}

#[test]
fn a_search_on_disk_refuses_an_incomplete_hash() {
    for place in PLACES {
        let directory = tempfile::tempdir().unwrap();
        let mut all = [forbidding(2, place, Flaw::Hash)];
        use_checkpoints(&mut all, &Checkpoint::new(directory.path()), None);
        let [on_disk] = all;
        expect_because(&run(on_disk), PROPERTY, Undecided, "have the same hash");
    }
}

#[test]
fn a_clone_that_omits_a_field_fails_the_step() {
    for place in PLACES {
        let make = || forbidding(3, place, Flaw::Clone);
        expect_violation(make, NO_FAILURE, "a clone differs");
    }
}

/// A flag that all clones share.
#[derive(Clone, Debug)]
struct Shared(Arc<AtomicU8>);

impl PartialEq for Shared {
    fn eq(&self, other: &Self) -> bool {
        self.0.load(Ordering::Relaxed) == other.0.load(Ordering::Relaxed)
    }
}

impl Eq for Shared {}

impl Hash for Shared {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.load(Ordering::Relaxed).hash(hasher);
    }
}

impl Machine for Shared {
    type Config = ();
    type Command = ();
    type Message = ();
    type Timer = ();
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}

    fn start((): &(), (): &(), _: &mut Effects<Self>) -> Self {
        Shared(Arc::default())
    }

    fn step(&mut self, (): &(), _: Event<Self>, _: &mut Effects<Self>) {
        self.0.store(1, Ordering::Relaxed);
    }

    fn backed(_: NodeId, (): &(), (): &()) -> bool {
        true
    }
}

#[test]
fn a_clone_that_shares_mutable_data_decides_nothing() {
    let scenario = Scenario::<Shared>::new("shared", 1, |_, _| ()).client([()]);
    let runs = run(checks().safety(scenario));
    expect_because(&runs, NO_FAILURE, Undecided, "share mutable data");
}

/// Chooses the number 1 or 2. With `counts`, the number then grows for ever.
struct Choice {
    forbidden: u64,
    counts: bool,
}

#[derive(Debug)]
struct Chosen {
    is_chosen: bool,
    number: u64,
}

impl Hash for Chosen {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.is_chosen.hash(hasher);
    }
}

impl Model for Choice {
    type State = Chosen;
    type Action = u64;

    fn init_states(&self) -> Vec<Chosen> {
        let (is_chosen, number) = (false, 0);
        vec![Chosen { is_chosen, number }]
    }

    fn actions(&self, state: &Chosen, actions: &mut Vec<u64>) {
        if !state.is_chosen || self.counts {
            actions.extend([1, 2].map(|step| 2 * state.number + step));
        }
    }

    fn next_state(&self, _: &Chosen, number: u64) -> Option<Chosen> {
        let is_chosen = true;
        Some(Chosen { is_chosen, number })
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let is_allowed = |model: &Self, state: &Chosen| state.number != model.forbidden;
        vec![
            Property::always(PROPERTY, is_allowed),
            Property::eventually("ends well", |model: &Self, state: &Chosen| {
                state.is_chosen && state.number != model.forbidden
            }),
        ]
    }
}

fn choice(forbidden: u64, counts: bool, engine: Engine) -> Checks {
    let all = checks().model(ModelScenario::new("choice", Choice { forbidden, counts }));
    all.only(|task| task.engine() == engine)
}

#[test]
fn the_states_of_a_plain_model_are_told_apart_by_their_debug_output() {
    for (engine, property) in [(Engine::Safety, PROPERTY), (Engine::Liveness, "ends well")] {
        for forbidden in [1, 2] {
            expect_violation(|| choice(forbidden, false, engine), property, "");
        }
        let runs = run(choice(3, false, engine));
        expect(&runs, property, Holds);
        assert!(!assumptions(&runs).contains(ASSUMPTION));
    }
}

#[test]
fn a_plain_model_may_omit_a_growing_number_from_its_hash() {
    let runs = run(choice(u64::MAX, true, Engine::Safety));
    expect(&runs, PROPERTY, Holds);
    assert!(assumptions(&runs).contains(ASSUMPTION));
}
