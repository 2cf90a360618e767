//! A breadth-first search in which every step is followed by a mapping.
//!
//! The model checker cannot do this, because the rules' history would be part of each of its states. That history also
//! multiplies the states here, so the bounds are small.
//!
//! A search takes steps of one of two sizes:
//!
//! - A small step is one event. Messages arrive in any order, at most once.
//! - A large step is a timeout, a request or a crash at one node, after which that node and any subset of the others sync
//!   and exchange messages in order until none is left. All other messages are lost. An election and a commit then take
//!   one step, so the search reaches later leaders.
//!
//! Small steps try every order, but are shallow: Raft needs nine events for its first commit. Large steps try few orders,
//! and take at most 1 000 events each. With its default bounds, a search in large steps fails unless a second leader
//! commits after the first one has.
//!
//! Timers of zero ticks fire at once, and a crash loses all unsynced records. The replicated logs send one entry in a
//! message, and take no snapshots. A violation is printed event by event, but has no diagram and no file for `--replay`.

mod state;

use crate::mapping::Mapped;
use crate::workload::Workload;
use quorate_machine::NodeId;
use state::{Choice, Group, State};
use std::collections::{HashSet, VecDeque};

/// The number of states that may wait in the queue. Each takes a few kilobytes.
const QUEUE_MAX: usize = 300_000;

/// The bounds of a search. All but `nodes` count events in one behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Bounds {
    /// The number of nodes.
    pub nodes: u8,
    /// Requests of clients.
    pub requests: u8,
    /// Timeouts.
    pub timeouts: u8,
    /// Crashes.
    pub crashes: u8,
    /// Steps of any kind.
    pub steps: u8,
    /// Requests to change the members.
    pub changes: u8,
    /// Whether the steps are large.
    pub has_large_steps: bool,
}

impl Bounds {
    /// Bounds for small steps, in the order of their fields.
    pub const fn new([nodes, requests, timeouts, crashes, steps]: [u8; 5]) -> Self {
        Bounds {
            nodes,
            requests,
            timeouts,
            crashes,
            steps,
            changes: 0,
            has_large_steps: false,
        }
    }

    /// Switches these bounds to large steps, and allows `changes` changes of members.
    pub(crate) const fn in_large_steps(mut self, changes: u8) -> Self {
        (self.changes, self.has_large_steps) = (changes, true);
        self
    }
}

/// The result of a search.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Searched {
    /// The number of transitions.
    pub transitions: u64,
    /// The number of distinct states.
    pub states: u64,
    /// The largest number of steps of the rules in one behaviour.
    pub steps: u64,
    /// The largest number of nodes that have committed an entry as leaders in one behaviour; 0 without a replicated log.
    pub leaders: usize,
    /// The reason why the search ended.
    pub ending: Ending,
}

/// The reason why a search ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// Every state within the bounds was visited.
    Complete,
    /// The caller stopped the search.
    Stopped,
    /// Too many states waited in the queue.
    Full,
    /// The last of these events departs from the rules.
    Departure {
        /// The departure.
        reason: String,
        /// The events from the start.
        events: Vec<String>,
    },
}

/// A choice of the environment at a node.
#[derive(Clone, Copy)]
struct Step {
    at: usize,
    choice: Choice,
    /// In a large step, the nodes that then exchange messages, with a bit for each.
    side: Option<u8>,
}

/// A state after a step, and whether the rules have followed the step.
type Successor<W> = (Step, State<W>, Mapped);

fn successors<W: Workload>(group: &Group<W>, state: &State<W>) -> Vec<Successor<W>> {
    let mut found = Vec::new();
    for (at, choice) in state.choices(group) {
        let (mut next, mut step) = (
            state.clone(),
            Step {
                at,
                choice,
                side: None,
            },
        );
        let mut followed = next.take(group, at, choice);
        let alone = 1 << at;
        if followed.is_ok() && state.left.has_large_steps {
            step.side = Some(alone);
            followed = next.exchange(group, alone, &mut |_, _, _| {});
        }
        if followed.is_err() || step.side.is_none() {
            found.push((step, next, followed));
            continue;
        }
        // The other nodes matter only if there are messages for them.
        let all = if next.is_quiet() {
            alone
        } else {
            (1 << group.members.len()) - 1
        };
        for side in (alone..=all).filter(|side| side & alone != 0) {
            let mut next = next.clone();
            let followed = next.exchange(group, side, &mut |_, _, _| {});
            next.lose_messages();
            // A step without effect only uses up the bounds.
            if followed.is_err() || next.contents() != state.contents() {
                let side = Some(side);
                found.push((Step { side, ..step }, next, followed));
            }
        }
    }
    found
}

/// The events of a behaviour as text.
fn describe<W: Workload>(group: &Group<W>, bounds: Bounds, path: &[Step]) -> Vec<String> {
    let (mut state, _) = State::start(group, bounds);
    let mut lines = Vec::new();
    let mut note = |state: &State<W>, at, choice| lines.push(state.describe(group, at, choice));
    for &Step { at, choice, side } in path {
        note(&state, at, choice);
        // Only the last event departs from the rules.
        let _ = state.take(group, at, choice).and_then(|()| {
            let Some(side) = side else { return Ok(()) };
            state.exchange(group, 1 << at, &mut note)?;
            state.exchange(group, side, &mut note)?;
            state.lose_messages();
            Ok(())
        });
    }
    lines
}

pub(crate) fn search<W: Workload>(bounds: &Bounds, should_stop: &dyn Fn() -> bool) -> Searched {
    let members = Vec::from_iter((1..=bounds.nodes.into()).map(NodeId));
    let configs = Vec::from_iter(members.iter().map(|id| W::config(*id, &members, None)));
    let group = Group::<W> { members, configs };
    let (mut seen, mut transitions, mut steps, mut leaders) = (HashSet::new(), 0, 0, 0);
    let ending = explore(&group, *bounds, &mut |state| {
        transitions += 1;
        leaders = W::leaders(state.link.mapping()).max(leaders);
        let is_new = seen.insert((state.contents(), state.left));
        if is_new {
            steps = state.link.steps().max(steps);
        }
        (!should_stop()).then_some(is_new)
    });
    Searched {
        transitions,
        states: seen.len() as u64,
        steps,
        leaders,
        ending,
    }
}

/// `visit` gets each state, and returns whether it is new; or `None` to stop the search.
fn explore<W: Workload>(
    group: &Group<W>,
    bounds: Bounds,
    visit: &mut dyn FnMut(&State<W>) -> Option<bool>,
) -> Ending {
    let mut queue = VecDeque::new();
    let mut found = vec![(State::start(group, bounds), Vec::new())];
    loop {
        for ((state, followed), path) in found.drain(..) {
            if let Err(departure) = followed {
                let (reason, events) = (departure.to_string(), describe(group, bounds, &path));
                return Ending::Departure { reason, events };
            }
            match visit(&state) {
                None => return Ending::Stopped,
                Some(true) if queue.len() == QUEUE_MAX => return Ending::Full,
                Some(true) if path.len() < bounds.steps.into() => queue.push_back((state, path)),
                Some(_) => {}
            }
        }
        let Some((state, path)) = queue.pop_front() else {
            return Ending::Complete;
        };
        for (step, next, followed) in successors(group, &state) {
            found.push(((next, followed), [&path[..], &[step]].concat()));
        }
    }
}
