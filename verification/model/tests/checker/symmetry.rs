//! Symmetry reduction changes the number of states, but no verdict.

use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::*;

/// One round of an election: a node whose timer fires asks for votes, and leads with a majority.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Voter {
    vote: Option<NodeId>,
    pub(crate) voters: Vec<NodeId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Message {
    Ask(NodeId),
    Vote,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    None,
    /// Votes are not written to disk.
    Forgetful,
    /// Only node 3 votes twice.
    ThirdVotesTwice,
}

impl Machine for Voter {
    type Config = (NodeId, Vec<NodeId>, Flaw);
    type Command = ();
    type Message = Message;
    type Timer = ();
    type Record = NodeId;
    type Durable = Option<NodeId>;
    type Output = ();

    fn apply(durable: &mut Option<NodeId>, vote: &NodeId) {
        *durable = Some(*vote);
    }
    fn start(_: &Self::Config, vote: &Option<NodeId>, fx: &mut Effects<Self>) -> Self {
        fx.arm((), 1..=2);
        Voter {
            vote: *vote,
            voters: Vec::new(),
        }
    }
    fn step(&mut self, (me, all, flaw): &Self::Config, event: Event<Self>, fx: &mut Effects<Self>) {
        let is_free = self.vote.is_none() || (*flaw == Flaw::ThirdVotesTwice && me.0 == 3);
        match event {
            Event::Timeout(()) if self.vote.is_none() => {
                all.iter()
                    .for_each(|node| fx.send(*node, Message::Ask(*me)));
            }
            Event::Receive {
                message: Message::Ask(candidate),
                ..
            } if is_free => {
                self.vote = Some(candidate);
                fx.persist(if *flaw == Flaw::Forgetful {
                    *me
                } else {
                    candidate
                });
                fx.send(candidate, Message::Vote);
            }
            Event::Receive {
                from,
                message: Message::Vote,
            } => {
                if let Err(at) = self.voters.binary_search(&from) {
                    self.voters.insert(at, from);
                }
            }
            _ => {}
        }
    }
    fn backed(_: NodeId, message: &Message, vote: &Option<NodeId>) -> bool {
        *message != Message::Vote || vote.is_some()
    }
}

const ONE_LEADER: &str = "at most one node leads";

pub(crate) fn election(nodes: u32, flaw: Flaw) -> Scenario<Voter> {
    let leads = move |voter: &&Voter| voter.voters.len() > nodes as usize / 2;
    Scenario::<Voter>::new("election", nodes, move |me, all| (me, all.to_vec(), flaw))
        .bounds(Bounds {
            in_flight: 2,
            crashes: (nodes < 4).into(),
            ..Bounds::default()
        })
        .always(ONE_LEADER, move |state| {
            state.machines().filter(leads).count() <= 1
        })
        .always("a vote is on disk", |state| {
            let mut running = state.nodes().filter_map(Node::up);
            running.all(|up| !up.unsynced.is_empty() || *up.durable == up.machine.vote)
        })
        .sometimes("a node leads", move |state| {
            state.machines().any(|one| leads(&one))
        })
        .symmetric()
}

/// The results with and without symmetry, which must agree on every verdict and length.
fn both(make: impl Fn() -> Scenario<Voter>, threads: usize) -> [Covered<Report>; 2] {
    let mut plain = Tuning::default();
    plain.ignore_symmetry();
    let [reduced, whole] = [Tuning::default(), plain].map(|tuning| {
        let options = Options {
            threads,
            shorten_states_max: 0,
            ..Options::default()
        };
        check_covered(make(), options, &tuning).expect("a result")
    });
    let verdicts = |found: &Covered<Report>| {
        let properties = found.report.properties.iter();
        let length = |one: &PropertyReport| one.length.filter(|_| threads == 1);
        Vec::from_iter(properties.map(|one| (one.verdict, length(one))))
    };
    assert_eq!(verdicts(&reduced), verdicts(&whole));
    [reduced, whole]
}

#[test]
fn three_interchangeable_nodes_have_a_fifth_of_the_states_or_fewer() {
    let counts = [1, 2].map(|threads| {
        let [reduced, whole] = both(|| election(3, Flaw::None), threads);
        assert!(reduced.report.passed(), "{reduced:?}");
        assert_eq!(reduced.notes, ["symmetry of n1, n2, n3 (6 permutations)"]);
        assert!(whole.notes.is_empty());
        (reduced.report.unique, whole.report.unique)
    });
    assert_eq!(counts[0], counts[1]);
    let (reduced, whole) = counts[0];
    // No class has more than six states, so fewer classes would mean that different states were merged.
    assert!(
        (5 * reduced..=6 * reduced).contains(&whole),
        "{reduced} of {whole}"
    );
}

#[test]
fn two_groups_multiply_their_permutations() {
    let pairs = || Symmetry::of([1, 2].map(NodeId)).and([2, 3, 4].map(NodeId));
    let small = || {
        let timers = |state: &State<Scenario<Voter>>| {
            state
                .nodes()
                .skip(2)
                .filter_map(Node::up)
                .any(|up| up.timers.is_empty())
        };
        election(4, Flaw::None).with_symmetry(pairs()).bound(
            "timeouts of n3 and n4",
            0,
            move |state| !timers(state),
        )
    };
    let [reduced, whole] = both(small, 1);
    assert_eq!(
        reduced.notes,
        ["symmetry of n1, n2 and of n3, n4 (4 permutations)"]
    );
    assert!(whole.report.unique > 3 * reduced.report.unique);
}

#[test]
fn symmetric_bug_is_found_with_a_real_counterexample() {
    let [reduced, _] = both(|| election(3, Flaw::Forgetful), 1);
    assert!(reduced.notes[0].starts_with("symmetry of"));
    let violated = reduced.report.violations().next().unwrap();
    let steps = Counterexample::new("election", &violated.name, violated.trace.as_ref().unwrap());
    let Ok(Replay::Violated(again)) = replay(election(3, Flaw::Forgetful), &steps) else {
        panic!("the counterexample does not replay");
    };
    assert_eq!(Some(again.steps.len()), violated.length);
}

#[test]
fn bug_of_one_node_turns_the_reduction_off_and_is_found() {
    let [reduced, _] = both(|| election(3, Flaw::ThirdVotesTwice), 1);
    assert_eq!(
        reduced.report.property(ONE_LEADER).unwrap().verdict,
        Verdict::Violated
    );
    assert!(
        reduced.notes[0].starts_with(NO_SYMMETRY),
        "{:?}",
        reduced.notes
    );
}

#[test]
fn property_about_one_node_turns_the_reduction_off() {
    let third = |state: &State<Scenario<Voter>>| {
        let third = state.nodes().nth(2).and_then(Node::machine);
        third.is_none_or(|voter| voter.voters.len() < 2)
    };
    let [reduced, _] = both(
        || election(3, Flaw::None).always("n3 never leads", third),
        1,
    );
    assert_eq!(reduced.report.violations().count(), 1);
    assert_eq!(
        reduced.notes,
        ["no symmetry reduction, because the property `n3 never leads` tells the nodes apart"]
    );
}

#[test]
fn bound_on_one_node_turns_the_reduction_off() {
    let is_up =
        |state: &State<Scenario<Voter>>| state.nodes().take(1).all(|node| node.up().is_some());
    let [reduced, whole] = both(
        || election(3, Flaw::None).bound("crashes of n1", 0, is_up),
        1,
    );
    assert!(reduced.notes[0].starts_with(NO_SYMMETRY));
    assert_eq!(reduced.report.unique, whole.report.unique);
}
