//! Three members that meet, restart and lose their data directories in any order.

use super::*;
use crate::identity::Joiner;
use proptest::collection::vec;
use proptest::prelude::*;
use std::rc::Rc;

const MEMBERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn incarnation(number: u64) -> Incarnation {
    Incarnation::new(number).unwrap()
}

fn identity(member: NodeId, number: u64, stage: Stage) -> Rc<Identity> {
    Rc::new(Identity {
        cluster: "test".into(),
        member,
        incarnation: incarnation(number),
        stage,
    })
}

#[derive(Clone, Debug)]
struct State {
    disks: [Rc<Identity>; 3],
    /// What each member has learned of the others since its start.
    met: [[Option<Rc<Identity>>; 3]; 3],
    /// Every roster that a member has ever founded.
    founded: BTreeSet<Roster>,
    /// Data directories made so far.
    directories: u64,
    /// Whether each member may propose a roster from a new directory.
    may_propose: [bool; 3],
}

impl State {
    fn first(stage: &Stage) -> State {
        let disk = |at: usize| identity(MEMBERS[at], at as u64 + 1, stage.clone());
        State {
            disks: std::array::from_fn(disk),
            met: Default::default(),
            founded: BTreeSet::new(),
            directories: 3,
            may_propose: [true; 3],
        }
    }

    fn next(&self, at: usize) -> Next {
        let listed = BTreeSet::from(MEMBERS);
        let introduced = |identity: &Rc<Identity>| {
            let (identity, listed) = (Identity::clone(identity), listed.clone());
            Met::Member(Introduced {
                identity,
                listed,
                address: Address::default(),
                joins: false,
            })
        };
        let met = self.met[at].iter().enumerate();
        let met = met.filter_map(|(peer, met)| Some((MEMBERS[peer], introduced(met.as_ref()?))));
        let view = View {
            own: &self.disks[at],
            address: &Address::default(),
            joins: false,
            listed: &listed,
            without: &BTreeSet::new(),
            awaits_init: (!self.may_propose[at]).then_some("it has no data"),
            met: &met.collect(),
        };
        view.next()
    }

    fn meet(&mut self, at: usize, peer: usize) {
        self.met[at][peer] = Some(self.disks[peer].clone());
    }

    /// Takes the member's next step, if there is one.
    fn advance(&mut self, at: usize) -> bool {
        let Next::Become(stage) = self.next(at) else {
            return false;
        };
        if let Stage::Founded(roster) = &stage {
            self.founded.insert(roster.clone());
        }
        let own = Identity::clone(&self.disks[at]);
        self.disks[at] = Rc::new(Identity { stage, ..own });
        true
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Meet(at, peer) => self.meet(at, peer),
            Step::Advance(at) => {
                self.advance(at);
            }
            Step::Restart(at) => self.met[at] = Default::default(),
            Step::Lose(at) => {
                self.directories += 1;
                self.met[at] = Default::default();
                self.disks[at] = identity(MEMBERS[at], self.directories, Stage::Fresh);
            }
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Meet(usize, usize),
    Advance(usize),
    Restart(usize),
    /// The member starts again with a new data directory.
    Lose(usize),
}

/// Steps of all members in any order.
fn steps(losses: bool) -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        10 => (0..3usize, 1..3usize).prop_map(|(at, by)| Step::Meet(at, (at + by) % 3)),
        10 => (0..3usize).prop_map(Step::Advance),
        1 => (0..3usize).prop_map(Step::Restart),
        u32::from(losses) => (0..3usize).prop_map(Step::Lose),
    ];
    vec(step, 0..60)
}

/// Two rosters that were ever founded are the same, or have no data directory in common.
fn founded_once(state: &State) {
    for one in &state.founded {
        for other in &state.founded {
            let common = |id| one.incarnation(id) == other.incarnation(id);
            let common = MEMBERS.into_iter().any(common);
            assert!(one == other || !common, "{one:?} and {other:?}: {state:?}");
        }
    }
}

/// Everybody meets everybody until nothing changes any more.
fn settle(mut state: State) -> State {
    let mut changed = true;
    while changed {
        changed = false;
        for at in 0..3 {
            for peer in (0..3).filter(|peer| *peer != at) {
                state.meet(at, peer);
            }
            changed |= state.advance(at);
        }
    }
    state
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4096))]

    #[test]
    fn members_that_keep_their_directories_found_one_cluster(steps in steps(false), old: bool) {
        let mut state = State::first(if old { &Stage::Existing } else { &Stage::Fresh });
        state.may_propose = [!old; 3];
        steps.into_iter().for_each(|step| state.step(step));
        let settled = settle(state);
        prop_assert_eq!(settled.founded.len(), 1);
        for at in 0..3 {
            prop_assert_eq!(settled.next(at), Next::Done);
        }
    }

    #[test]
    fn new_directories_found_a_cluster_only_after_one_init(steps in steps(true), at in 0..3usize) {
        let mut state = State::first(&Stage::Fresh);
        state.may_propose = [false; 3];
        steps.into_iter().for_each(|step| state.step(step));
        let mut state = settle(state);
        prop_assert!(state.disks.iter().all(|disk| disk.stage == Stage::Fresh));
        // The command lasts for one step of one member.
        state.may_propose[at] = true;
        prop_assert!(state.advance(at));
        state.may_propose[at] = false;
        let settled = settle(state);
        for at in 0..3 {
            prop_assert_eq!(settled.next(at), Next::Done);
        }
    }

    #[test]
    fn a_cluster_is_founded_once_whatever_directories_are_lost(steps in steps(true)) {
        let mut state = State::first(&Stage::Fresh);
        steps.into_iter().for_each(|step| state.step(step));
        founded_once(&settle(state));
    }
}

/// Members 1 and 3 have founded the cluster, and each is away while the other one is there.
#[test]
fn a_member_without_memory_founds_nothing_with_one_that_never_took_part() {
    let mut state = settle(State::first(&Stage::Fresh));
    state.disks[1] = identity(NodeId(2), 9, Stage::Fresh);
    state.met[1] = [None, None, Some(state.disks[2].clone())];
    let refused = Next::Refuse(FoundingError::NoMemory {
        member: NodeId(2),
        incarnation: incarnation(9),
        peer: NodeId(3),
        recorded: Some(incarnation(2)),
    });
    assert_eq!(state.next(1), refused);
    // Two new directories alone wait for the third member, which would remember.
    state.disks[2] = identity(NodeId(3), 10, Stage::Fresh);
    state.met[1] = [None, None, Some(state.disks[2].clone())];
    assert!(matches!(state.next(1), Next::Wait(missing) if missing[0].member == NodeId(1)));
}

#[test]
fn a_readmitted_member_takes_part_and_its_old_directory_does_not() {
    let mut state = settle(State::first(&Stage::Fresh));
    let Stage::Founded(mut roster) = state.disks[0].stage.clone() else {
        panic!("founded");
    };
    let entry = roster.seats.get_mut(&NodeId(2)).unwrap();
    entry.incarnation = Some(incarnation(9));
    entry.changes += 1;
    state.disks[0] = identity(NodeId(1), 1, Stage::Founded(roster.clone()));
    let old = state.disks[1].clone();
    state.disks[1] = identity(NodeId(2), 9, Stage::Fresh);
    let settled = settle(state);
    for at in 0..3 {
        assert_eq!(settled.disks[at].stage, Stage::Founded(roster.clone()));
    }
    let mut returned = settled.clone();
    returned.disks[1] = old;
    let replaced = matches!(
        returned.next(1),
        Next::Refuse(FoundingError::Replaced { .. })
    );
    assert!(replaced, "{:?}", returned.next(1));
}

#[test]
fn an_older_copy_of_a_directory_takes_no_part() {
    let mut state = settle(State::first(&Stage::Fresh));
    let start = |identity: &Identity| Rc::new(identity.clone().started(Address::default()));
    let copy = state.disks[1].clone();
    state.disks[1] = start(&copy);
    let state = settle(state);
    let known = state.disks[0].stage.roster().unwrap().seats[&NodeId(2)].clone();
    assert_eq!(known.start, state.disks[1].start());
    let mut copied = state.clone();
    copied.disks[1] = start(&copy);
    let refused = Next::Refuse(FoundingError::Outdated {
        member: NodeId(2),
        peer: NodeId(1),
    });
    assert_eq!(copied.next(1), refused);
    assert!(copied.disks[1].start().is_outdated(known.start));
    // The directory itself goes on.
    let mut restarted = state;
    restarted.disks[1] = start(&restarted.disks[1].clone());
    assert_eq!(settle(restarted).next(1), Next::Done);
}

/// What `own` does after it has met `peers`.
fn alone(own: &Identity, joins: bool, peers: &[&Identity]) -> Next {
    let met = peers.iter().map(|&peer| {
        let introduced = Introduced {
            identity: peer.clone(),
            listed: BTreeSet::from(MEMBERS),
            address: Address::default(),
            joins: false,
        };
        (peer.member, Met::Member(introduced))
    });
    let mut listed = BTreeSet::from(MEMBERS);
    listed.insert(own.member);
    let view = View {
        own,
        address: &Address::default(),
        joins,
        listed: &listed,
        without: &BTreeSet::new(),
        awaits_init: None,
        met: &met.collect(),
    };
    view.next()
}

#[test]
fn a_member_comes_after_the_founding_and_leaves_again() {
    let founded = settle(State::first(&Stage::Fresh));
    let first = founded.disks[0].clone();
    let with = |roster: &Roster| Identity {
        stage: Stage::Founded(roster.clone()),
        ..Identity::clone(&first)
    };
    let directory = |number| Identity::clone(&identity(NodeId(4), number, Stage::Fresh));
    let new = directory(9);
    assert_eq!(alone(&new, true, &[&first]), Next::Apply(Vec::new()));
    let member = NodeId(4);
    let unknown = Next::Refuse(FoundingError::NotAdded { member });
    assert_eq!(alone(&new, false, &[&first]), unknown);

    let mut roster = first.stage.roster().unwrap().clone();
    let joiner = |number| Joiner {
        member,
        incarnation: incarnation(number),
        address: Address::default(),
    };
    roster.admit(joiner(9));
    let next = Next::Become(Stage::Founded(roster.clone()));
    assert_eq!(alone(&new, true, &[&with(&roster)]), next);
    // A member that was away learns of the new one, if need be from the new one itself.
    let new = Identity {
        stage: Stage::Founded(roster.clone()),
        ..new
    };
    assert!(new.has_joined());
    assert_eq!(alone(&founded.disks[1], false, &[&new]), next);
    let other = alone(&directory(10), true, &[&with(&roster)]);
    assert!(matches!(
        other,
        Next::Refuse(FoundingError::NoMemory { .. })
    ));

    let entry = roster.seats[&member].marked_as_left();
    roster.seats.insert(member, entry);
    let left = Stage::Founded(roster.clone());
    let next = Next::Become(left.clone());
    assert_eq!(alone(&new, false, &[&with(&roster)]), next);
    let removed = Next::Refuse(FoundingError::Removed { member });
    let former = Identity { stage: left, ..new };
    assert_eq!(alone(&former, false, &[]), removed);
    // A removed member may join again, with its old data directory or with a new one.
    for directory in [&former, &directory(10)] {
        let next = alone(directory, true, &[&with(&roster)]);
        assert_eq!(next, Next::Apply(Vec::new()));
        let mut roster = roster.clone();
        roster.admit(joiner(directory.incarnation.get()));
        let next = alone(directory, true, &[&with(&roster)]);
        assert_eq!(next, Next::Become(Stage::Founded(roster.clone())));
        let next = alone(&founded.disks[1], false, &[&former, &with(&roster)]);
        assert_eq!(next, Next::Become(Stage::Founded(roster)));
    }
}

#[test]
fn who_takes_the_number_of_a_founder_is_none() {
    let founded = settle(State::first(&Stage::Fresh));
    let mut roster = founded.disks[0].stage.roster().unwrap().clone();
    let entry = roster.seats[&NodeId(3)].marked_as_left();
    roster.seats.insert(NodeId(3), entry);
    roster.admit(Joiner {
        member: NodeId(3),
        incarnation: incarnation(9),
        address: Address::default(),
    });
    assert_eq!(roster.founders().collect::<Vec<_>>(), MEMBERS);
    let stage = Stage::Founded(roster.clone());
    assert!(identity(NodeId(3), 9, stage.clone()).has_joined());
    assert!(!identity(NodeId(1), 1, stage).has_joined());

    // A founder that returns with its old data directory is a founder again.
    let entry = roster.seats[&NodeId(2)].marked_as_left();
    roster.seats.insert(NodeId(2), entry);
    roster.admit(Joiner {
        member: NodeId(2),
        incarnation: incarnation(2),
        address: Address::default(),
    });
    assert!(!identity(NodeId(2), 2, Stage::Founded(roster)).has_joined());
}

#[test]
fn a_lone_founder_yields_only_to_a_cluster_that_counts_on_its_id() {
    let grown = settle(State::first(&Stage::Fresh));
    let mut lone = Identity::clone(&identity(NodeId(1), 9, Stage::Fresh));
    let own = RosterEntry {
        incarnation: Some(lone.incarnation),
        ..RosterEntry::default()
    };
    lone.stage = Stage::Founded(Roster {
        cluster_id: 9,
        seats: [(NodeId(1), own)].into(),
    });
    let (member, peer) = (NodeId(1), NodeId(2));
    assert!(lone.is_second_to(&grown.disks[1]));
    let accepted = lone.clone().accepted("", false).unwrap();
    assert!(!accepted.is_second_to(&grown.disks[1]));
    for removed in [member, peer] {
        let mut roster = grown.disks[1].stage.roster().unwrap().clone();
        let entry = roster.seats[&removed].marked_as_left();
        roster.seats.insert(removed, entry);
        let caller = identity(peer, 2, Stage::Founded(roster));
        assert!(!lone.is_second_to(&caller));
    }
}
