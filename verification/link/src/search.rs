//! A breadth-first search in which every step is followed by a mapping.
//!
//! The rules' history is part of each state and multiplies the states, so the bounds are small. A search takes steps of
//! one of two sizes:
//!
//! - A small step is one event. Messages arrive in any order, at most once.
//! - A large step is a timeout, a request or a crash at one node, after which that node and any subset of the others sync
//!   and exchange messages in order until none is left. All other messages are lost. An election and a commit then take
//!   one step, so the search reaches later leaders.
//!
//! Small steps try every order, but are shallow: Raft needs nine events for its first commit. Large steps try few orders,
//! and take at most 1 000 events each. The replicated logs send one entry in a message, and take no snapshots.
//!
//! These are the default numbers of steps:
//!
//! | protocol | small steps, two nodes | small steps, three nodes (not in `quick`) | large steps, three nodes |
//! |---|--:|--:|--:|
//! | Raft, ZAB, Multi-Paxos | 14 | 10 | 4; 5 in `deep` |
//! | Paxos | 12 | 11 | |
//! | two-phase commit | 14 | 8 | |
//!
//! Each search has at most two requests and one crash. Raft's large steps also remove a node, and add it again.

mod state;
mod task;

pub(crate) use state::{Start, start};
pub(crate) use task::Search;

use crate::mapping::Mapped;
use quorate_model::{Stop, Trace};
use state::{Choice, State};
use std::collections::{HashSet, VecDeque};

/// The number of states that may wait in the queue. Each takes a few kilobytes.
const QUEUE_MAX: usize = 300_000;

/// The bounds of a search. All but `nodes` count events in one behaviour.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Bounds {
    pub(crate) nodes: u8,
    pub(crate) requests: u8,
    pub(crate) timeouts: u8,
    pub(crate) crashes: u8,
    pub(crate) steps: u8,
    /// Requests to change the members.
    pub(crate) changes: u8,
    pub(crate) has_large_steps: bool,
}

impl Bounds {
    /// Bounds for small steps, in the order of their fields.
    pub(crate) const fn new([nodes, requests, timeouts, crashes, steps]: [u8; 5]) -> Self {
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

    /// The events that may still happen after a step that begins with `choice`; `None` if there is no such step.
    fn after(mut self, choice: Choice) -> Option<Self> {
        let left = match choice {
            Choice::Deliver(_) if self.has_large_steps => return None,
            Choice::Deliver(_) | Choice::Sync => return Some(self),
            Choice::Timeout(_) => &mut self.timeouts,
            Choice::Request => &mut self.requests,
            Choice::Change => &mut self.changes,
            Choice::Crash => &mut self.crashes,
        };
        *left = left.checked_sub(1)?;
        Some(self)
    }
}

/// The result of a search.
#[derive(Default)]
struct Searched {
    transitions: u64,
    /// The hash of each state, with the events that are left in it.
    states: HashSet<(u64, Bounds)>,
    /// Whether some behaviour takes a step of the rules.
    has_step: bool,
    /// The first behaviour in which two nodes commit an entry as leaders.
    second_leader: Option<Trace>,
    violation: Option<Trace>,
    stopped: Option<Stop>,
}

/// A choice at a node, and the nodes that then exchange messages: a bit for each, and none in a small step.
type Step = (usize, Choice, u8);

/// A state, and the steps that lead to it.
struct Reached {
    contents: u64,
    state: Box<dyn State>,
    followed: Mapped,
    left: Bounds,
    path: Vec<Step>,
}

impl Reached {
    fn new((state, followed): (Box<dyn State>, Mapped), left: Bounds, path: Vec<Step>) -> Self {
        Reached {
            contents: state.contents(),
            state,
            followed,
            left,
            path,
        }
    }

    fn successors(&self, found: &mut Vec<Reached>) {
        for (at, choice) in self.state.choices() {
            let Some(left) = self.left.after(choice) else {
                continue;
            };
            let path = |side| [&self.path[..], &[(at, choice, side)]].concat();
            let (mut next, alone) = (self.state.copy(), u8::from(left.has_large_steps) << at);
            let followed = next.take(at, choice).and_then(|()| next.exchange(alone));
            if followed.is_err() || !left.has_large_steps {
                found.push(Reached::new((next, followed), left, path(alone)));
                continue;
            }
            // The other nodes matter only if there are messages for them.
            let all = match next.is_quiet() {
                true => alone,
                false => (1 << left.nodes) - 1,
            };
            for side in (alone..=all).filter(|side| side & alone != 0) {
                let mut next = next.copy();
                let followed = next.exchange(side);
                next.lose_messages();
                let next = Reached::new((next, followed), left, path(side));
                // A step without effect only uses up the bounds.
                if next.followed.is_err() || next.contents != self.contents {
                    found.push(next);
                }
            }
        }
    }

    /// Takes the steps to this state again, and records their events.
    fn trace(&self, start: Start) -> Trace {
        let (mut state, started) = start(self.left.nodes, true);
        let mut take = |&(at, choice, side): &Step| {
            state.take(at, choice)?;
            if side != 0 {
                state.exchange(1 << at)?;
                state.exchange(side)?;
                state.lose_messages();
            }
            Ok(())
        };
        let followed = started.and_then(|()| self.path.iter().try_for_each(&mut take));
        state.trace(&followed)
    }
}

/// Visits every state within `bounds`, unless `stop` returns a reason not to.
fn search(start: Start, bounds: Bounds, stop: &dyn Fn() -> Option<Stop>) -> Searched {
    let (mut searched, mut queue) = (Searched::default(), VecDeque::new());
    let mut found = vec![Reached::new(start(bounds.nodes, false), bounds, Vec::new())];
    loop {
        for reached in found.drain(..) {
            if reached.followed.is_err() {
                searched.violation = Some(reached.trace(start));
                searched.stopped = Some(Stop::Violation);
                return searched;
            }
            searched.transitions += 1;
            searched.has_step = searched.has_step || reached.state.has_step();
            if searched.second_leader.is_none() && reached.state.leaders() > 1 {
                searched.second_leader = Some(reached.trace(start));
            }
            let is_new = searched.states.insert((reached.contents, reached.left));
            let is_full = is_new && queue.len() == QUEUE_MAX;
            searched.stopped = stop().or(is_full.then_some(Stop::States));
            if searched.stopped.is_some() {
                return searched;
            }
            if is_new && reached.path.len() < bounds.steps.into() {
                queue.push_back(reached);
            }
        }
        match queue.pop_front() {
            Some(reached) => reached.successors(&mut found),
            None => return searched,
        }
    }
}
