//! An exhaustive search over three members and running copies of two of them, with production's rules and known-bad variants.
//!
//! A call, its call back and its answer are one step. Member 1 may write, and a copy may remove member 3. A process raises its
//! start as soon as any peer confirms it, which is sooner than production does.

use super::tests::{address, founded, identity, next, view};
use super::*;
use crate::founding::{Introduced, Met, Next};
use crate::places::Directions;
use std::collections::{BTreeMap, HashSet, VecDeque};

/// The address of each process, and its member. The originals come first.
const PROCESSES: [(&str, u32); 5] = [("n1", 1), ("n2", 2), ("n3", 3), ("c1", 1), ("c2", 2)];
const ORIGINALS: usize = 3;

const REFUSED: &str = "an original is refused";
const DIALLED: &str = "a copy dials an original that its configuration does not list";

#[derive(Clone, Copy, Debug)]
struct Scope {
    /// Whether the operator has accepted the copies.
    is_accepted: bool,
    /// The members for which the copies' configurations still have the original's address.
    mistakes: &'static [u32],
    /// Whether the original of member 2 stops once, and starts again.
    restarts: bool,
    rules: Rules,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rules {
    Production,
    /// The rules of release 0.7.
    None,
    KeepsAddresses,
    BelievesLeaps,
    BelievesCallers,
    BelievesAnswers,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    Stopped,
    Running,
    Refused,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    rosters: [Roster; 5],
    phases: [Phase; 5],
}

impl State {
    fn first(scope: Scope) -> State {
        let roster = |at: usize| {
            let (place, member) = PROCESSES[at];
            let mut own = identity(member, founded());
            if at >= ORIGINALS && scope.is_accepted {
                own = own.accepted_as_latest();
            }
            if at >= ORIGINALS {
                own = own.started(address(place));
            }
            let mut roster = own.stage.roster().unwrap().clone();
            if matches!(scope.rules, Rules::None | Rules::KeepsAddresses) {
                let others = founded().seats.into_iter().filter(|(id, _)| id.0 != member);
                roster.seats.extend(others);
            }
            roster
        };
        State {
            rosters: std::array::from_fn(roster),
            phases: std::array::from_fn(|at| match at < ORIGINALS {
                true => Phase::Running,
                false => Phase::Stopped,
            }),
        }
    }

    fn identity(&self, at: usize) -> Identity {
        identity(PROCESSES[at].1, self.rosters[at].clone())
    }

    /// The running processes that `at` may reach when it dials `member`.
    fn dialled(&self, scope: Scope, at: usize, member: NodeId) -> Vec<usize> {
        let lists_original = at < ORIGINALS || scope.mistakes.contains(&member.0);
        let listed = format!("{}{}", if lists_original { 'n' } else { 'c' }, member.0);
        let (listed, roster) = (Some(Place::at(&listed)), Some(&self.rosters[at]));
        let places = Directions::default().places(member, listed, roster);
        let is_there = |to: &usize| places.iter().any(|it| it.address == PROCESSES[*to].0);
        let running = (0..PROCESSES.len()).filter(|to| self.phases[*to] == Phase::Running);
        running.filter(is_there).collect()
    }

    /// The verdicts that a call back may have, because the answers come in any order.
    fn call_back(&self, scope: Scope, at: usize, restart: Option<Restart>) -> Vec<Verdict> {
        let mut verdicts = Vec::new();
        if let Some(restart) = restart {
            let answers = self.dialled(scope, at, restart.member).into_iter();
            verdicts.extend(answers.filter_map(|to| restart.verdict(&self.identity(to))));
        }
        if verdicts.is_empty() {
            verdicts.push(Verdict::Believe);
        }
        verdicts
    }

    fn learn(&mut self, at: usize, peer: NodeId, met: Met) {
        while self.phases[at] == Phase::Running {
            match next(&self.identity(at), peer, met.clone()) {
                Next::Become(Stage::Founded(roster)) => self.rosters[at] = roster,
                Next::Refuse(_) => self.phases[at] = Phase::Refused,
                _ => return,
            }
        }
    }

    fn call(&self, scope: Scope, from: usize, to: usize, next: &mut Vec<State>) {
        let (caller, callee) = (self.identity(from), self.identity(to));
        let is_off = |rules| [Rules::None, rules].contains(&scope.rules);
        let restart = callee.restart_of(&caller);
        let verdicts = match callee.judge_caller(&caller) {
            verdict if verdict != Verdict::Believe && !is_off(Rules::BelievesLeaps) => {
                vec![verdict]
            }
            _ => self.call_back(
                scope,
                to,
                restart.filter(|_| !is_off(Rules::BelievesCallers)),
            ),
        };
        let moved = caller.restart_of(&callee);
        let moved = moved.filter(|it| it.has_moved && !is_off(Rules::BelievesAnswers));
        for verdict in verdicts {
            let mut called = self.clone();
            if verdict == Verdict::Believe {
                called.learn(to, caller.member, met(&caller));
            }
            // The answer may be lost, or may not be believed.
            next.push(called.clone());
            let is_believed = || (self.call_back(scope, from, moved)).contains(&Verdict::Believe);
            match verdict {
                Verdict::Duplicate => called.learn(from, callee.member, Met::KnowsOriginal),
                Verdict::Believe | Verdict::Ignore if is_believed() => {
                    called.learn(from, callee.member, met(&callee));
                }
                _ => continue,
            }
            next.push(called);
        }
    }

    fn raise(&self, from: usize, confirmer: usize, next: &mut Vec<State>) {
        let own = self.identity(from);
        let unreachable = |id| (NodeId(id), Met::Unreachable(String::new()));
        let mut answers = BTreeMap::from([1, 2, 3].map(unreachable));
        let confirmer = self.identity(confirmer);
        answers.insert(confirmer.member, met(&confirmer));
        let has_written = from == 0 && own.start() == founded().seats[&own.member].start;
        let place = address(PROCESSES[from].0);
        if let Some(raised) = view(&own, &place, &answers).raise(has_written, from as u64) {
            let mut state = self.clone();
            state.rosters[from] = raised.stage.roster().unwrap().clone();
            next.push(state);
        }
    }

    /// The steps of the operator.
    fn operate(&self, scope: Scope, next: &mut Vec<State>) {
        let with = |at: usize, phase| {
            let mut state = self.clone();
            state.phases[at] = phase;
            state
        };
        let copies = (ORIGINALS..PROCESSES.len()).filter(|at| self.phases[*at] == Phase::Stopped);
        next.extend(copies.map(|at| with(at, Phase::Running)));
        if scope.restarts && self.identity(1).start().number == 1 {
            let mut restarted = with(1, Phase::Running);
            restarted.rosters[1]
                .seats
                .get_mut(&NodeId(2))
                .unwrap()
                .start = Start {
                number: 2,
                nonce: 0,
            };
            next.extend([with(1, Phase::Stopped), restarted]);
        }
        // A copy changes the members only with a majority, which has confirmed its start.
        let copy = self.identity(ORIGINALS);
        if self.phases[ORIGINALS] == Phase::Running && !copy.start().is_provisional() {
            let mut state = self.clone();
            let third = state.rosters[ORIGINALS].seats.get_mut(&NodeId(3)).unwrap();
            *third = third.marked_as_left();
            next.push(state);
        }
    }
}

fn met(identity: &Identity) -> Met {
    Met::Member(Introduced::of(identity.clone()))
}

/// Returns all reachable states, or the first violated property.
fn search(scope: Scope) -> Result<HashSet<State>, &'static str> {
    let first = State::first(scope);
    let (mut seen, mut queue) = (HashSet::from([first.clone()]), VecDeque::from([first]));
    while let Some(state) = queue.pop_front() {
        if state.phases[..ORIGINALS].contains(&Phase::Refused) {
            return Err(REFUSED);
        }
        let mut next = Vec::new();
        state.operate(scope, &mut next);
        for from in (0..PROCESSES.len()).filter(|at| state.phases[*at] == Phase::Running) {
            // A removed member is dialled too, to notify it.
            let peers = [1, 2, 3].into_iter().filter(|id| *id != PROCESSES[from].1);
            for to in peers.flat_map(|id| state.dialled(scope, from, NodeId(id))) {
                let is_stray = from >= ORIGINALS && to < ORIGINALS && scope.mistakes.is_empty();
                if is_stray && scope.is_accepted && scope.rules != Rules::None {
                    return Err(DIALLED);
                }
                state.call(scope, from, to, &mut next);
                state.raise(from, to, &mut next);
            }
        }
        next.retain(|it| *it != state && !seen.contains(it) && seen.insert(it.clone()));
        queue.extend(next);
    }
    Ok(seen)
}

const REHEARSAL: Scope = Scope {
    is_accepted: true,
    mistakes: &[],
    restarts: true,
    rules: Rules::Production,
};

/// A copy of a stopped member counts as that member, so these originals keep running.
const UNACCEPTED: Scope = Scope {
    is_accepted: false,
    restarts: false,
    ..REHEARSAL
};

const MISTAKES: [&[u32]; 3] = [&[], &[3], &[1, 2, 3]];

#[test]
fn accepted_copies_find_each_other_and_end_no_original() {
    for mistakes in MISTAKES {
        let states = search(Scope {
            mistakes,
            ..REHEARSAL
        });
        let has_removed = |it: &State| !it.rosters[ORIGINALS + 1].has(NodeId(3));
        let copies_work = states.unwrap().iter().any(has_removed);
        assert_eq!(copies_work, !mistakes.contains(&1), "{mistakes:?}");
    }
}

#[test]
fn other_copies_are_refused_and_end_no_running_original() {
    for mistakes in MISTAKES {
        let states = search(Scope {
            mistakes,
            ..UNACCEPTED
        });
        let are_refused = |it: &State| it.phases[ORIGINALS..] == [Phase::Refused; 2];
        assert!(states.unwrap().iter().any(are_refused), "{mistakes:?}");
    }
}

#[test]
fn the_search_finds_each_known_bad_variant() {
    let mistaken = Scope {
        mistakes: &[3],
        ..REHEARSAL
    };
    let moved = Scope {
        restarts: true,
        ..UNACCEPTED
    };
    for (rules, scope, violation) in [
        (Rules::None, REHEARSAL, REFUSED),
        (Rules::None, UNACCEPTED, REFUSED),
        (Rules::KeepsAddresses, REHEARSAL, DIALLED),
        (Rules::BelievesLeaps, mistaken, REFUSED),
        (Rules::BelievesCallers, UNACCEPTED, REFUSED),
        (Rules::BelievesAnswers, UNACCEPTED, REFUSED),
        // This is the admitted limit.
        (Rules::Production, moved, REFUSED),
    ] {
        let scope = Scope { rules, ..scope };
        assert_eq!(search(scope).err(), Some(violation), "{scope:?}");
    }
}
