//! The production table and rule of three nodes with one group, in every order of heartbeats, turns and faults.
//!
//! Raft is reduced to the length of each log, and node 0 leads until it stops. Time does not pass: an action stands for each
//! timeout. The properties concern the state in which the nodes *settle* if no further fault occurs.
//!
//! The faults are lost heartbeats, cut links, stuck stores, stopped replicas, crashes, restarts and writes. A run has one of
//! them, or two in `.ci/release`. Once the nodes have settled, only a group that works may rest, and a healthy one must.

use super::rule::{Facts, Rule};
use super::table::{Mark, Table};
use crate::{GroupId, NodeId};
use stateright::{Checker, Model, Property};
use std::time::Duration;
use tokio::time::Instant;

const GROUP: GroupId = GroupId(7);
const LEADER: usize = 0;
const NODES: [usize; 3] = [0, 1, 2];
const LINKS: [(usize, usize); 4] = [(0, 1), (1, 0), (0, 2), (2, 0)];
const TIMEOUT: Duration = Duration::from_secs(1);

const FOLLOWER: &str =
    "a follower rests only while its leader works, reaches it and has the same log";
const MAJORITY: &str = "a leader rests only while a majority works and reaches it";
const NO_ELECTION: &str = "no working follower stays awake under a resting leader";
const RESTS: &str = "a healthy group comes to rest";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Health {
    Working,
    Stuck,
    /// The replica has stopped, and its node runs.
    Stopped,
    Crashed,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Node {
    table: Table,
    rule: Rule,
    health: Health,
    index: u64,
    knows_leader: bool,
    /// The length of each member's log, as far as this node knows it. `None` unless it leads.
    matched: Option<[u64; 3]>,
    rests: bool,
    is_woken: bool,
    /// How often this node has begun to rest as the leader. Each time raises the version of its list.
    rests_begun: u32,
}

impl Facts for Node {
    fn mark(&self) -> Mark {
        let (term, index) = (1, self.index);
        Mark { term, index }
    }

    fn is_applied(&self) -> bool {
        true
    }

    fn leader(&self) -> Option<NodeId> {
        self.knows_leader.then_some(id(LEADER))
    }

    fn round(&self) -> Option<u64> {
        self.matched.map(|_| 0)
    }

    fn is_idle(&self) -> bool {
        true
    }

    fn all_members(&self, holds: impl Fn(NodeId, bool) -> bool) -> bool {
        let has_log = |at: usize| self.matched.is_some_and(|it| it[at] == self.index);
        NODES.into_iter().all(|at| holds(id(at), has_log(at)))
    }

    fn is_member(&self, _: NodeId) -> bool {
        true
    }

    fn is_quorum(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        NODES.into_iter().filter(|at| counts(id(*at))).count() >= 2
    }
}

fn id(at: usize) -> NodeId {
    NodeId(at as u32)
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    nodes: [Node; 3],
    /// The link that loses all messages, although its connection stays open.
    cut: Option<(usize, usize)>,
    faults: u32,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Heartbeat(usize, usize),
    /// The second node notices that the first is silent.
    Silence(usize, usize),
    Turn(usize),
    /// The leader has been awake for an election timeout, in which its own messages have reached the working followers.
    Replicate,
    Fault(Fault),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Write,
    LostHeartbeat(usize, usize),
    FalseSilence(usize, usize),
    Cut(usize, usize),
    Heal,
    Become(usize, Health),
    Restart(usize),
}

/// A mistake in the code around the table, which the properties must find.
#[derive(Clone, Copy, PartialEq)]
enum Flaw {
    StuckStoreIsNotReported,
    StoppedReplicaIsNotReported,
    RestartKeepsItsList,
    DriversAreNotWoken,
}

struct Resting {
    now: Instant,
    faults: u32,
    rests_begun: u32,
    flaw: Option<Flaw>,
}

impl Resting {
    fn node(&self, at: usize, start: u32, index: u64) -> Node {
        let mut table = Table::default();
        table.add(GROUP, TIMEOUT);
        table.enable(start);
        Node {
            table,
            rule: Rule::new(id(at), GROUP, (TIMEOUT, TIMEOUT), self.now),
            health: Health::Working,
            index,
            knows_leader: false,
            matched: None,
            rests: false,
            is_woken: false,
            rests_begun: 0,
        }
    }

    fn works(state: &State, from: usize, to: usize) -> bool {
        let runs = |at: usize| state.nodes[at].health != Health::Crashed;
        runs(from) && runs(to) && state.cut != Some((from, to))
    }

    /// The actions that happen by themselves sooner or later.
    fn fair_actions(state: &State) -> impl Iterator<Item = Action> + use<> {
        let links = LINKS.map(|(from, to)| match Self::works(state, from, to) {
            true => Action::Heartbeat(from, to),
            false => Action::Silence(from, to),
        });
        (links.into_iter().chain(NODES.map(Action::Turn))).chain([Action::Replicate])
    }

    fn step(&self, state: &mut State, action: Action) {
        match action {
            Action::Heartbeat(from, to) => {
                let heartbeat = state.nodes[from].table.heartbeat(id(to));
                state.nodes[to].table.receive(id(from), heartbeat, self.now);
            }
            Action::Silence(from, to) => {
                let runs = |at: &usize| *at != to && state.nodes[*at].health != Health::Crashed;
                let connected = NODES.into_iter().filter(runs).map(id).collect();
                let table = &mut state.nodes[to].table;
                table.excuse(id(from), self.now - TIMEOUT);
                table.drop_silent(self.now, TIMEOUT);
                table.set_connected(connected);
            }
            Action::Turn(at) if !state.nodes[at].rests || state.nodes[at].is_woken => {
                self.turn(&mut state.nodes[at]);
            }
            Action::Turn(_) => {}
            Action::Replicate => self.replicate(state),
            Action::Fault(fault) => {
                state.faults += 1;
                self.inject(state, fault);
            }
        }
        for node in &mut state.nodes {
            let is_woken = !node.table.take_woken().is_empty();
            node.is_woken |= is_woken && node.rests && self.flaw != Some(Flaw::DriversAreNotWoken);
        }
    }

    fn turn(&self, node: &mut Node) {
        if matches!(node.health, Health::Working | Health::Stuck) {
            let (mut rule, mut table) = (node.rule.clone(), std::mem::take(&mut node.table));
            let rests = rule.rests(&mut table, node, self.now);
            node.rests_begun += u32::from(rests && !node.rests && node.matched.is_some());
            node.rests = rests;
            (node.rule, node.table, node.is_woken) = (rule, table, false);
        }
    }

    fn replicate(&self, state: &mut State) {
        let leader = &state.nodes[LEADER];
        let is_awake = leader.health == Health::Working && !leader.rests;
        let (Some(mut matched), index) = (leader.matched.filter(|_| is_awake), leader.index) else {
            return;
        };
        for at in [1, 2] {
            let is_heard = Self::works(state, at, LEADER);
            if Self::works(state, LEADER, at) && state.nodes[at].health == Health::Working {
                let follower = &mut state.nodes[at];
                (follower.index, follower.knows_leader) = (index, true);
                self.turn(follower);
                matched[at] = if is_heard { index } else { matched[at] };
            }
        }
        let leader = &mut state.nodes[LEADER];
        (leader.matched, leader.rule.awake_until) = (Some(matched), self.now);
        self.turn(leader);
    }

    fn inject(&self, state: &mut State, fault: Fault) {
        match fault {
            Fault::Write => {
                let leader = &mut state.nodes[LEADER];
                leader.index += 1;
                leader.matched.iter_mut().for_each(|it| it[LEADER] += 1);
                self.turn(leader);
            }
            Fault::LostHeartbeat(from, to) => drop(state.nodes[from].table.heartbeat(id(to))),
            Fault::FalseSilence(from, to) => self.step(state, Action::Silence(from, to)),
            Fault::Cut(from, to) => state.cut = Some((from, to)),
            Fault::Heal => state.cut = None,
            Fault::Become(at, health) => {
                let node = &mut state.nodes[at];
                node.health = health;
                match (health, self.flaw) {
                    (Health::Stuck, Some(Flaw::StuckStoreIsNotReported))
                    | (Health::Stopped, Some(Flaw::StoppedReplicaIsNotReported))
                    | (Health::Crashed, _) => {}
                    (Health::Stopped, _) => node.table.stop(GROUP),
                    _ => node.table.set_down(GROUP, health == Health::Stuck),
                }
            }
            Fault::Restart(at) => {
                let mut node = self.node(at, state.faults + 1, state.nodes[at].index);
                if self.flaw == Some(Flaw::RestartKeepsItsList) {
                    node.table = state.nodes[at].table.clone();
                    node.rests = true;
                }
                state.nodes[at] = node;
            }
        }
    }

    /// Repeats the fair actions until nothing changes. `None` if that does not happen.
    fn settled(&self, state: &State) -> Option<State> {
        let mut state = state.clone();
        for _ in 0..12 {
            let before = state.clone();
            Self::fair_actions(&before).for_each(|action| self.step(&mut state, action));
            if state == before {
                return Some(state);
            }
        }
        None
    }

    /// The first property that does not hold once `state` has settled.
    fn violated(&self, state: &State) -> Option<&'static str> {
        let Some(state) = &self.settled(state) else {
            return Some(RESTS);
        };
        let [leader, ..] = &state.nodes;
        let is_working = |at: usize| state.nodes[at].health == Health::Working;
        let rests = |at: usize| is_working(at) && state.nodes[at].rests;
        let leads = is_working(LEADER) && leader.matched.is_some();
        let reaches_leader = |at: usize| is_working(at) && Self::works(state, at, LEADER);
        let is_reached = |at: usize| Self::works(state, LEADER, at);
        let is_covered =
            |at: usize| leads && is_reached(at) && state.nodes[at].index == leader.index;
        let is_healthy = leads && state.cut.is_none() && NODES.into_iter().all(is_working);
        let mut followers = [1, 2].into_iter();
        if followers.clone().any(|at| rests(at) && !is_covered(at)) {
            Some(FOLLOWER)
        } else if leads && rests(LEADER) && !followers.clone().any(reaches_leader) {
            Some(MAJORITY)
        } else if leads
            && rests(LEADER)
            && followers.any(|at| reaches_leader(at) && is_reached(at) && !rests(at))
        {
            Some(NO_ELECTION)
        } else {
            (is_healthy && !NODES.into_iter().all(rests)).then_some(RESTS)
        }
    }
}

impl Model for Resting {
    type State = State;
    type Action = Action;

    /// A group that rests.
    fn init_states(&self) -> Vec<State> {
        let mut nodes = NODES.map(|at| self.node(at, 0, 1));
        (nodes[LEADER].matched, nodes[LEADER].knows_leader) = (Some([1, 0, 0]), true);
        for (at, node) in nodes.iter_mut().enumerate() {
            let others = NODES.into_iter().filter(|other| *other != at);
            node.table.set_connected(others.map(id).collect());
        }
        let (cut, faults) = (None, 0);
        let sound = Resting {
            flaw: None,
            ..*self
        };
        let mut settled = Vec::from_iter(sound.settled(&State { nodes, cut, faults }));
        settled[0].nodes[LEADER].rests_begun = 0;
        settled
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.extend(Self::fair_actions(state));
        if state.faults == self.faults {
            return;
        }
        let mut faults = Vec::from_iter(state.cut.map(|_| Fault::Heal));
        let leader = &state.nodes[LEADER];
        faults.extend(
            (leader.health == Health::Working && leader.matched.is_some()).then_some(Fault::Write),
        );
        // The followers are symmetric until the first fault.
        let nodes = if state.faults == 0 { 2 } else { 3 };
        for (from, to) in LINKS.into_iter().filter(|(from, to)| from + to < nodes) {
            faults.extend([
                Fault::LostHeartbeat(from, to),
                Fault::FalseSilence(from, to),
            ]);
            faults.extend(state.cut.is_none().then_some(Fault::Cut(from, to)));
        }
        for at in 0..nodes {
            let next: &[Health] = match state.nodes[at].health {
                Health::Working => &[Health::Stuck, Health::Stopped, Health::Crashed],
                Health::Stuck => &[Health::Working],
                Health::Stopped | Health::Crashed => &[],
            };
            faults.extend(next.iter().map(|health| Fault::Become(at, *health)));
            faults.push(Fault::Restart(at));
        }
        actions.extend(faults.into_iter().map(Action::Fault));
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut state = before.clone();
        self.step(&mut state, action);
        (state != *before).then_some(state)
    }

    /// Delayed heartbeats can wake a leader again and again. Settling is not limited by this.
    fn within_boundary(&self, state: &State) -> bool {
        state.nodes[LEADER].rests_begun <= self.rests_begun
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("the settled state is right", |model: &Self, state| {
                model.violated(state).is_none()
            }),
            Property::sometimes("all rest after a write", |_, state: &State| {
                state.nodes.iter().all(|it| it.index == 2 && it.rests)
            }),
            Property::sometimes("two nodes rest without the third", |_, state: &State| {
                let [leader, first, second] = &state.nodes;
                !leader.is_woken
                    && !leader.table.is_alive(id(1), GROUP)
                    && leader.rests
                    && second.rests
                    && first.health == Health::Crashed
            }),
        ]
    }
}

/// Returns the violated property with the path to it, or checks that the interesting state was reached.
fn check(
    (faults, rests_begun): (u32, u32),
    flaw: Option<Flaw>,
) -> Option<(&'static str, Vec<Action>)> {
    let now = Instant::now() + TIMEOUT;
    let model = Resting {
        now,
        faults,
        rests_begun,
        flaw,
    };
    let any_failure = stateright::HasDiscoveries::AnyFailures;
    let checker = model.checker().finish_when(any_failure).spawn_bfs().join();
    eprintln!("{} states", checker.unique_state_count());
    let Some(path) = checker.discovery("the settled state is right") else {
        checker.assert_properties();
        return None;
    };
    let property = checker.model().violated(path.last_state())?;
    Some((property, path.into_actions()))
}

#[test]
fn no_failure_of_a_resting_group_stays_unnoticed() {
    assert_eq!(check((1, 2), None), None);
}

#[test]
#[ignore = "takes a minute"]
fn no_two_failures_of_a_resting_group_stay_unnoticed() {
    assert_eq!(check((2, 1), None), None);
}

#[test]
fn each_flaw_is_found() {
    for (flaw, property) in [
        (Flaw::StuckStoreIsNotReported, FOLLOWER),
        (Flaw::StoppedReplicaIsNotReported, FOLLOWER),
        (Flaw::RestartKeepsItsList, FOLLOWER),
        (Flaw::DriversAreNotWoken, FOLLOWER),
    ] {
        assert_eq!(
            check((1, 1), Some(flaw)).map(|found| found.0),
            Some(property)
        );
    }
}
