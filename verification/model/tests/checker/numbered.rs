//! The numbered search against a plain search of [`System`], on random machines and all kinds of network.
//!
//! `QUORATE_TEST_SCALE=10` compares ten times as many cases.

use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::*;
use stateright::Model;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

/// The cases for each kind of network. Larger cases than [`STATES_MAX`] are not drawn.
const CASES: usize = 6;
const STATES_MIN: usize = 30;
const STATES_MAX: usize = 600;

/// From this seed on, nodes often claim to have saved a level that they have not saved.
const FIRST_LIAR: u64 = 1 << 32;

/// A number below `range` that depends on all `words`.
fn draw(words: &[u64], range: u64) -> u64 {
    let mix = |hash: u64, word: &u64| {
        let hash = (hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        hash ^ hash >> 29
    };
    (words.iter().chain(&[1, 2]).fold(7, mix) >> 16) % range
}

/// A node with a level that only rises. Its reactions are a random function of the level and the event, but not of any id.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Random(u8);

impl Machine for Random {
    /// The seed, and the other nodes.
    type Config = (u64, Vec<NodeId>);
    type Command = u8;
    /// A level, and whether the sender claims to have saved it.
    type Message = (u8, bool);
    type Timer = ();
    type Record = u8;
    type Durable = u8;
    type Output = u8;

    fn apply(durable: &mut u8, level: &u8) {
        *durable = *level;
    }

    fn start((seed, others): &Self::Config, level: &u8, fx: &mut Effects<Self>) -> Self {
        match draw(&[*seed, 1, u64::from(*level)], 6) {
            0 | 1 => fx.arm((), 1..=2),
            2 => others.iter().for_each(|to| fx.send(*to, (*level, false))),
            _ => {}
        }
        Random(*level)
    }

    fn step(&mut self, (seed, others): &Self::Config, event: Event<Self>, fx: &mut Effects<Self>) {
        let (input, from) = match event {
            Event::Command(command) => (command, None),
            Event::Timeout(()) => (4, None),
            Event::Receive { from, message } => (5 + message.0, Some(from)),
        };
        let before = [*seed, self.0.into(), input.into()];
        let draw = |what, range| draw(&[before[0], before[1], before[2], what], range);
        if from.is_some() && draw(0, 3) == 0 {
            return;
        }
        let rises = self.0 < 2 && draw(1, 3) > 0;
        self.0 += u8::from(rises);
        let is_saved = rises && draw(2, 3) > 0;
        if is_saved {
            fx.persist(self.0);
        }
        let lies = draw(3, if *seed < FIRST_LIAR { 40 } else { 2 }) == 0;
        let message = (self.0, is_saved || lies);
        match (draw(4, 6), from) {
            (0 | 1, Some(from)) => fx.send(from, message),
            (0..=2, None) | (2, _) => others.iter().for_each(|to| fx.send(*to, message)),
            (3, _) => {
                for level in [self.0, 0, self.0]
                    .into_iter()
                    .take(2 + draw(5, 2) as usize)
                {
                    others.iter().for_each(|to| fx.send(*to, (level, false)));
                }
            }
            (4, _) => fx.output(self.0),
            _ => {}
        }
    }

    fn backed(_: NodeId, (level, is_saved): &(u8, bool), disk: &u8) -> bool {
        !is_saved || disk >= level
    }

    fn restore(_: &Self::Config, own: &u8, peer: &u8) -> Option<Vec<u8>> {
        Some(vec![*own.max(peer)])
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Network {
    Unordered,
    WithLossSteps,
    WithCopies,
    Duplicating,
    Ordered,
    OrderedWithoutLosses,
}

/// The hashes of the states that an invariant has seen.
type Seen = BTreeSet<Vec<u64>>;

#[derive(Clone)]
struct Case {
    seed: u64,
    network: Network,
    nodes: Vec<NodeId>,
    configs: Vec<(u64, Vec<NodeId>)>,
    bounds: Bounds,
    /// Whether the recording invariant reads the network. That turns off the caches of properties.
    records_network: bool,
    seen: Arc<Mutex<Seen>>,
}

impl Case {
    fn new(seed: u64, network: Network) -> Case {
        let draw = |what: u64, range| draw(&[seed, 100 + what], range);
        let nodes = Vec::from_iter((1..=2 + u32::from(draw(0, 3) == 0)).map(NodeId));
        let others = |me| Vec::from_iter(nodes.iter().filter(|id| *id != me).copied());
        Case {
            seed,
            network,
            configs: nodes.iter().map(|me| (seed, others(me))).collect(),
            nodes,
            bounds: Bounds {
                crashes: draw(1, 2) as u8,
                duplications: (draw(2, 3) == 0).into(),
                in_flight: 1 + draw(3, 3) as usize,
                unsynced: 1 + draw(4, 2) as usize,
                own: Vec::new(),
            },
            records_network: false,
            seen: Arc::default(),
        }
    }

    /// A choice of this case among `range` variants of its protocol.
    fn variant(&self, what: u64, range: u64) -> u64 {
        draw(&[self.seed, 200 + what], range)
    }

    fn refuses_steps(&self) -> bool {
        self.variant(10, 6) == 0
    }

    fn recording(&self, records_network: bool) -> Case {
        Case {
            records_network,
            seen: Arc::default(),
            ..self.clone()
        }
    }

    fn seen(&self) -> Seen {
        self.seen.lock().expect("a set").clone()
    }
}

fn hashes(state: &State<Case>, with_network: bool) -> Vec<u64> {
    let mut hashes = Vec::from_iter(state.hashed_nodes().iter().map(Cached::cached_hash));
    let spent = state.spent();
    hashes.extend([spent.crashes, spent.duplications, spent.lost_disks].map(u64::from));
    hashes.push(state.hashed_clients().cached_hash());
    if with_network {
        hashes.extend(state.hashed_network().iter().map(Cached::cached_hash));
    }
    hashes
}

impl Protocol for Case {
    type Machine = Random;
    /// The number of requests, and the highest output.
    type Clients = (u8, u8);

    fn name(&self) -> &str {
        "random"
    }
    fn nodes(&self) -> &[NodeId] {
        &self.nodes
    }
    fn config(&self, node: NodeId) -> &(u64, Vec<NodeId>) {
        &self.configs[node.0 as usize - 1]
    }
    fn bounds(&self) -> &Bounds {
        &self.bounds
    }
    fn is_ordered(&self) -> bool {
        matches!(
            self.network,
            Network::Ordered | Network::OrderedWithoutLosses
        )
    }
    fn loses_messages(&self) -> bool {
        matches!(self.network, Network::Ordered | Network::WithLossSteps)
    }
    fn keeps_delivered(&self) -> bool {
        self.network == Network::Duplicating
    }
    fn copies(&self) -> usize {
        1 + usize::from(self.network == Network::WithCopies)
    }
    fn repeats_crashes(&self) -> bool {
        self.variant(0, 4) == 0
    }
    fn lost_disks(&self) -> u8 {
        (self.variant(1, 4) == 0).into()
    }
    fn disk_lost(&self, state: &State<Self>, _: NodeId) -> Option<(u8, u8)> {
        let is_quiet = self.variant(2, 2) == 0 && state.network().len() == 0;
        is_quiet.then(|| (state.clients().0, 0))
    }
    fn is_dead(&self, message: &(u8, bool), disk: &u8) -> bool {
        self.variant(3, 2) == 0 && message.0 < *disk
    }
    fn is_consumed(&self, state: &State<Self>, sent: &Envelope<Random>) -> bool {
        match self.variant(4, 4) {
            0 => sent.message.0 > 0,
            1 => state.clients().0 > 1,
            2 => state.network().len() > 1,
            _ => false,
        }
    }
    fn is_busy(&self, node: &Up<Random>) -> bool {
        self.variant(5, 3) == 0 && !node.unsynced.is_empty()
    }
    fn fires(&self, state: &State<Self>, _: NodeId, (): ()) -> bool {
        self.variant(6, 3) > 0 || state.network().len() == 0
    }
    fn exceeded(&self, state: &State<Self>) -> Option<&'static str> {
        match self.variant(7, 4) {
            0 => (state.network().len() > self.bounds.in_flight + 1).then_some("messages"),
            1 => (state.machines().filter(|node| node.0 == 2).count() > 1).then_some("levels"),
            _ => None,
        }
    }
    fn stepped(
        &self,
        clients: &(u8, u8),
        _: NodeId,
        _: &Random,
        after: &Random,
    ) -> Result<Option<(u8, u8)>, &'static str> {
        match self.refuses_steps() && clients.0 > 0 && after.0 > 0 {
            true => Err("a refused step"),
            false => Ok(None),
        }
    }
    fn clients(&self) -> (u8, u8) {
        (0, 0)
    }
    fn requests(&self, state: &State<Self>, out: &mut Vec<Request<Random>>) {
        let command = state.clients().0;
        let waits = self.variant(8, 3) == 0 && state.network().len() > 0;
        if u64::from(command) <= self.variant(9, 2) && !waits {
            out.extend(self.nodes.iter().map(|&node| Request {
                client: 0,
                node,
                command,
            }));
        }
    }
    fn requested(&self, clients: &mut (u8, u8), _: &Request<Random>) {
        clients.0 += 1;
    }
    fn output(&self, clients: &mut (u8, u8), _: NodeId, level: &u8) {
        clients.1 = clients.1.max(*level);
    }
    fn symmetry(&self) -> Symmetry<Random> {
        Symmetry::of(self.nodes.iter().copied())
    }
    fn properties(&self) -> Vec<Property<Self>> {
        let recorded = Property::always("recorded", |state, case: &Case| {
            let hashes = hashes(state, case.records_network);
            case.seen.lock().expect("a set").insert(hashes);
            true
        });
        let output = Property::sometimes("an output", |state, _: &Case| state.clients().1 > 0);
        let full = Property::sometimes("a full network", |state, case: &Case| {
            state.clients().0 > 0 && state.network().len() == case.bounds.in_flight + 1
        });
        vec![recorded, output, full]
    }
}

/// The result of a search that knows only the methods of [`Model`].
#[derive(Default)]
struct Reference {
    /// The states within all bounds.
    states: usize,
    /// Whether an overfull state has so many choices of losses that the search may store it.
    may_store_overfull: bool,
    /// The properties that a state decides.
    decided: BTreeSet<&'static str>,
    steps: BTreeMap<&'static str, u64>,
}

impl Reference {
    /// `None` if the case is too small or too large.
    fn of(case: &Case) -> Option<Reference> {
        let system = System::new(Arc::new(case.clone()));
        let (properties, mut found) = (system.properties(), Reference::default());
        let mut pending = system.init_states();
        pending.retain(|state| system.within_boundary(state));
        let mut seen = Seen::from_iter(pending.iter().map(|state| hashes(state, true)));
        while let Some(state) = pending.pop() {
            for property in &properties {
                let is_invariant = property.expectation == stateright::Expectation::Always;
                if (property.condition)(&system, &state) != is_invariant {
                    found.decided.insert(property.name);
                }
            }
            let in_flight = state.network().len();
            found.states += usize::from(in_flight <= case.bounds.in_flight);
            found.may_store_overfull |= in_flight > 8 || seen.len() == 1 && found.states == 0;
            for (action, next) in system.next_steps(&state) {
                if system.within_boundary(&next) {
                    *found.steps.entry(kind(&action)).or_default() += 1;
                    pending.extend(seen.insert(hashes(&next, true)).then_some(next));
                }
            }
            if seen.len() > STATES_MAX {
                return None;
            }
        }
        (found.states >= STATES_MIN).then_some(found)
    }
}

/// The name of a step in the coverage.
fn kind(action: &Action<Random>) -> &'static str {
    match action {
        Action::Request(_) => "request",
        Action::Deliver(_) => "delivery",
        Action::Duplicate(_) => "duplication",
        Action::Lose(_) => "loss",
        Action::Timeout(..) => "timer",
        Action::Sync(_) => "sync",
        Action::Crash(_) => "crash",
        Action::Recover(_) => "recovery",
        Action::LoseDisk(_) => "lost disk",
        Action::Readmit { .. } | Action::Restore { .. } => "restore",
    }
}

/// Compares one search with the reference, and returns its number of states. The search itself replays its examples.
fn compare(
    case: &Case,
    reference: &Reference,
    expected: &Seen,
    uses_symmetry: bool,
    threads: usize,
) -> usize {
    let context = format!(
        "seed {}, {:?}, symmetry: {uses_symmetry}, {threads} threads",
        case.seed, case.network
    );
    let mut tuning = Tuning::default();
    if !uses_symmetry {
        tuning.ignore_symmetry();
    }
    let options = Options {
        threads,
        search: match case.records_network && !uses_symmetry {
            true => Search::Dfs,
            false => Search::Bfs,
        },
        shorten_states_max: 0,
        ..Options::default()
    };
    let found = check_covered(case.clone(), options, &tuning).expect(&context);
    let is_refuted = found.notes.iter().any(|note| note.starts_with(NO_SYMMETRY));
    assert!(!is_refuted, "{context}: {:?}", found.notes);
    let report = &found.report;
    if [BACKED, NO_FAILURE]
        .iter()
        .any(|name| reference.decided.contains(name))
    {
        let violated = report.violations().next().expect(&context);
        assert!(
            reference.decided.contains(violated.name.as_str()),
            "{context}"
        );
        return 0;
    }
    let decided = report.properties.iter().filter(|one| one.length.is_some());
    let decided = BTreeSet::from_iter(decided.map(|one| one.name.as_str()));
    assert_eq!(decided, reference.decided, "{context}");
    // With symmetry, the invariant sees the other states as permutations.
    assert!(case.seen() == *expected, "{context}: other states");
    if !uses_symmetry {
        let is_exact = report.unique == reference.states;
        assert!(is_exact || reference.may_store_overfull, "{context}");
        for (kind, count) in reference.steps.iter().filter(|(kind, _)| **kind != "loss") {
            let counted = found.coverage.count(Category::Step, kind);
            assert_eq!(counted, *count, "{context}: {kind}");
        }
    }
    report.unique
}

fn compare_cases(network: Network) {
    let scale = std::env::var("QUORATE_TEST_SCALE").map_or(1, |it| it.parse().expect("a number"));
    let cases = (0..).map(|seed| Case::new(6 * seed + network as u64, network).recording(true));
    let cases = cases.filter_map(|case| Some((Reference::of(&case)?, case)));
    let (mut kinds, mut complete) = (BTreeSet::new(), 0);
    for (reference, case) in cases.take(CASES * scale) {
        let whole = case.seen();
        let core = |hashes: &Vec<u64>| hashes[..case.nodes.len() + 4].to_vec();
        let cores = whole.iter().map(core).collect();
        let run = |with_network, uses_symmetry, threads| {
            let expected = if with_network { &whole } else { &cores };
            let case = case.recording(with_network);
            compare(&case, &reference, expected, uses_symmetry, threads)
        };
        let (plain, reduced) = (run(true, false, 1), run(true, true, 2));
        assert_eq!(
            (run(false, false, 2), run(false, true, 1)),
            (plain, reduced)
        );
        let permutations: usize = (1..=case.nodes.len()).product();
        assert!(plain == 0 || reduced < plain && plain <= reduced * permutations);
        if plain > 0 {
            complete += 1;
            kinds.extend(reference.steps.keys().copied());
        }
    }
    assert!(complete >= CASES / 3, "{complete} complete searches");
    for kind in ["request", "delivery", "sync", "recovery"] {
        assert!(kinds.contains(kind), "no {kind} among {kinds:?}");
    }
}

#[test]
fn unordered_network() {
    compare_cases(Network::Unordered);
}

#[test]
fn unordered_network_whose_losses_are_steps() {
    compare_cases(Network::WithLossSteps);
}

#[test]
fn unordered_network_with_equal_messages() {
    compare_cases(Network::WithCopies);
}

#[test]
fn network_that_keeps_delivered_messages() {
    compare_cases(Network::Duplicating);
}

#[test]
fn ordered_links() {
    compare_cases(Network::Ordered);
}

#[test]
fn ordered_links_without_losses() {
    compare_cases(Network::OrderedWithoutLosses);
}

#[test]
fn unbacked_messages_and_refused_steps_have_counterexamples() {
    for (violated, first) in [(BACKED, FIRST_LIAR), (NO_FAILURE, 0)] {
        let cases = (first..).map(|seed| Case::new(seed, Network::Unordered));
        // With one message in flight, most violating steps also overfill the network.
        let cases = cases.filter(|case| case.bounds.in_flight == 1 && case.nodes.len() == 3);
        let cases = cases.filter(|case| case.refuses_steps() == (violated == NO_FAILURE));
        let cases = cases.filter_map(|case| Some((Reference::of(&case)?, case)));
        let cases = cases.filter(|(reference, _)| reference.decided.contains(violated));
        for (reference, case) in cases.take(CASES) {
            for records_network in [false, true] {
                let case = case.recording(records_network);
                compare(&case, &reference, &Seen::new(), false, 1);
            }
        }
    }
}
