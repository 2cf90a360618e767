//! The [comparison of the first data](quorate_stored::origin) on three members, whose operator changes their backups.
//!
//! An answer is recorded in one step and judged in another, so it may be outdated by any number of restarts of its sender.

use quorate_machine::NodeId;
use quorate_stored::origin::{Announced, Origin, Verdict};
use stateright::{Checker, HasDiscoveries, Model, Property};
use std::collections::BTreeMap;

const VOTERS: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];
const DATA: [Option<u64>; 3] = [None, Some(1), Some(2)];
const ONE: &str = "all members begin with the same data";

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Member {
    origin: Origin,
    announced: Announced,
    answers: BTreeMap<NodeId, Origin>,
}

impl Member {
    fn start(earlier: Option<Announced>, data: Option<u64>) -> Self {
        let (origin, announced) = Origin::announce(earlier, data);
        let answers = BTreeMap::new();
        Member {
            origin,
            announced,
            answers,
        }
    }

    fn agreed(data: u64) -> Self {
        let origin = Origin::Agreed(data);
        Member {
            origin,
            ..Member::start(None, None)
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Restart(usize, Option<u64>),
    /// The first member learns the origin of the second. If it has no data, it imports an image.
    Ask(usize, usize),
    Judge(usize),
}

struct Origins {
    restarts: u32,
    /// The flaw: a member does not store its announcements.
    forgets: bool,
}

impl Model for Origins {
    type State = ([Member; 3], u32);
    type Action = Action;

    /// The members are symmetric, so their data is sorted.
    fn init_states(&self) -> Vec<Self::State> {
        let all = (0..27).map(|number| [number / 9, number / 3 % 3, number % 3].map(|at| DATA[at]));
        let sorted = all.filter(|data| data.is_sorted());
        Vec::from_iter(sorted.map(|data| (data.map(|it| Member::start(None, it)), 0)))
    }

    fn actions(&self, (members, restarts): &Self::State, actions: &mut Vec<Action>) {
        for at in (0..3).filter(|at| !matches!(members[*at].origin, Origin::Agreed(_))) {
            actions.extend([
                Action::Ask(at, (at + 1) % 3),
                Action::Ask(at, (at + 2) % 3),
                Action::Judge(at),
            ]);
            if *restarts < self.restarts {
                actions.extend(DATA.map(|data| Action::Restart(at, data)));
            }
        }
    }

    fn next_state(&self, state: &Self::State, action: Action) -> Option<Self::State> {
        let (mut members, mut restarts) = state.clone();
        match action {
            Action::Restart(at, data) => {
                let earlier = (!self.forgets).then_some(members[at].announced);
                (members[at], restarts) = (Member::start(earlier, data), restarts + 1);
            }
            Action::Ask(at, other) => match (members[at].origin, members[other].origin) {
                (Origin::Missing, Origin::Agreed(data)) => members[at] = Member::agreed(data),
                (Origin::Missing, _) => return None,
                (_, answer) => drop(members[at].answers.insert(VOTERS[other], answer)),
            },
            Action::Judge(at) => {
                let Member {
                    origin, answers, ..
                } = &members[at];
                match origin.judge(&VOTERS, answers) {
                    Verdict::Agreed | Verdict::Majority => {
                        members[at] = Member::agreed(origin.proposal()?)
                    }
                    Verdict::Differs(_) | Verdict::TooFew => return None,
                }
            }
        }
        Some((members, restarts))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        fn count((members, _): &([Member; 3], u32), data: u64) -> usize {
            members
                .iter()
                .filter(|it| it.origin == Origin::Agreed(data))
                .count()
        }
        vec![
            Property::always(ONE, |_, state| count(state, 1) == 0 || count(state, 2) == 0),
            Property::sometimes("all begin", |_, state| count(state, 2) == 3),
            Property::sometimes("a changed member waits alone", |_, state: &Self::State| {
                count(state, 1) == 2 && state.0[0].origin == Origin::Changed(2)
            }),
        ]
    }
}

fn check(forgets: bool) -> impl Checker<Origins> {
    let checker = Origins {
        restarts: 2,
        forgets,
    }
    .checker();
    checker
        .finish_when(HasDiscoveries::AnyFailures)
        .spawn_bfs()
        .join()
}

#[test]
fn all_members_begin_with_the_same_data() {
    check(false).assert_properties();
}

#[test]
fn a_member_that_forgets_its_announcements_lets_two_backups_begin() {
    check(true).assert_any_discovery(ONE);
}
