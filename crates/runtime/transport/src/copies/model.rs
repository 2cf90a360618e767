//! An exhaustive search over three members and running copies of two of them, with production's rules and known-bad variants.
//!
//! A call, its call back and its answer are one step. Member 1 may write, and a copy may remove member 3 or add member 4. A
//! process raises its start as soon as any peer confirms it, which is sooner than production does.
//!
//! The promise is that no original is refused, and that none takes over anything from the roster of a copy. The model also covers a
//! real recovery, in which the copies replace the cluster. An original then stands for a member that was started from an old
//! snapshot of its volume, and that must be refused.
//!
//! Rule 4 changes no roster and refuses no directory, so it has tests of its own.

use super::tests::{address, founded, identity, next, view};
use super::*;
use crate::founding::{Introduced, Met, Next};
use crate::identity::Joiner;
use crate::places::Directions;
use std::collections::{BTreeMap, HashSet, VecDeque};

/// The address of each process, and its member. The originals come first.
const PROCESSES: [(&str, u32); 6] = [
    ("n1", 1),
    ("n2", 2),
    ("n3", 3),
    ("c1", 1),
    ("c2", 2),
    ("c4", 4),
];
const ORIGINALS: usize = 3;
const NEWCOMER: usize = 5;

const REFUSED: &str = "an original is refused";
const DISTURBED: &str = "an original takes over a start or a change from a copy";
const DIALLED: &str = "a copy dials an original that its configuration does not list";
const SPARED: &str = "a reverted volume outlasts the call of a witness with a confirmed start";

#[derive(Clone, Copy, Debug)]
struct Scope {
    file: AcceptFile,
    /// The members for which the copies' configurations still have the original's address.
    mistakes: &'static [u32],
    /// Whether the originals also dial the copies, which run on their former machines.
    is_dialled: bool,
    /// Whether the originals run release 0.7, which believes every peer.
    is_credulous: bool,
    /// Whether the copy of member 1 announces the address of its original, and so is accepted in place.
    announces_original: bool,
    /// Whether the original of member 3 was down when member 2 left the machine on which its copy now runs.
    has_missed_move: bool,
    /// Whether the copies add member 4, instead of removing member 3.
    grows: bool,
    /// Whether the original of member 2 stops once, and starts again.
    restarts: bool,
    /// Whether the originals are reverted volumes, which must be refused.
    is_reverted: bool,
    rules: Rules,
}

impl Scope {
    fn announced(self, at: usize) -> Address {
        let is_mistaken = self.announces_original && at == ORIGINALS;
        address(PROCESSES[if is_mistaken { 0 } else { at }].0)
    }
}

/// The file `accept-older-copy` in the copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AcceptFile {
    Absent,
    /// An empty file. Text at a new address counts as the word.
    Empty,
    /// Like `Empty`, and created after a first start, which has recorded the copy's address.
    Late,
    Rehearsal,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rules {
    Production,
    /// The rules of release 0.7.
    None,
    KeepsAddresses,
    /// As in release 0.8, only the original applies rule 2, and only to its callers.
    JudgesOnlyCallers,
    /// As in release 0.8, a copy at another address has the leap of a recovery in place.
    IgnoresMoves,
    /// A copy sends its roster without asking who is there.
    SendsAtOnce,
    /// An earlier directory is separate even at its member's present address.
    SparesRevertedVolumes,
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
    rosters: [Roster; 6],
    phases: [Phase; 6],
}

impl State {
    fn first(scope: Scope) -> State {
        let roster = |at: usize| {
            let member = PROCESSES[at].1;
            let mut own = identity(member, founded());
            if at >= ORIGINALS {
                let place = scope.announced(at);
                own = match (scope.file, scope.rules) {
                    (AcceptFile::Absent, _) => own,
                    (AcceptFile::Empty, Rules::IgnoresMoves) => {
                        own.accepted(&format!("n{member}"), false).unwrap()
                    }
                    (AcceptFile::Late, _) => {
                        let started = own.started(place.clone());
                        started.accepted(&place.peer, false).unwrap()
                    }
                    (file, _) => {
                        (own.accepted(&place.peer, file == AcceptFile::Rehearsal)).unwrap()
                    }
                };
                own = own.started(place);
            }
            let mut roster = own.stage.roster().unwrap().clone();
            if matches!(scope.rules, Rules::None | Rules::KeepsAddresses) {
                let others = founded().seats.into_iter().filter(|(id, _)| id.0 != member);
                roster.seats.extend(others);
            }
            if scope.has_missed_move && at == 2 {
                let entry = roster.seats.get_mut(&NodeId(2)).unwrap();
                (entry.address, entry.start) = (Some(address("c2")), Start::default());
            }
            roster
        };
        // Two reverted volumes are a quorum. A third would only multiply the states.
        let running = if scope.is_reverted { 2 } else { ORIGINALS };
        State {
            rosters: std::array::from_fn(roster),
            phases: std::array::from_fn(|at| match at < running {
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
        let is_former =
            |to: usize| scope.is_dialled && at < ORIGINALS && PROCESSES[to].1 == member.0;
        let is_there =
            |to: &usize| is_former(*to) || places.iter().any(|it| it.address == PROCESSES[*to].0);
        let running = (0..PROCESSES.len()).filter(|to| self.phases[*to] == Phase::Running);
        running.filter(is_there).collect()
    }

    /// The verdicts that a call back may have, because the answers come in any order.
    fn call_back(&self, scope: Scope, at: usize, restart: Option<Restart>) -> Vec<Verdict> {
        let mut verdicts = Vec::new();
        if let Some(restart) = restart {
            let answers = self.dialled(scope, at, restart.member).into_iter();
            let answers = answers.map(|to| self.identity(to));
            let answers = answers.filter(|it| !self.identity(at).is_separate_from(it));
            verdicts.extend(answers.filter_map(|it| restart.verdict(&it)));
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

    fn call(
        &self,
        scope: Scope,
        from: usize,
        to: usize,
        next: &mut Vec<State>,
    ) -> Result<(), &'static str> {
        let (caller, callee) = (self.identity(from), self.identity(to));
        let is_off = |rules| [Rules::None, rules].contains(&scope.rules);
        let is_credulous =
            |at| scope.rules == Rules::None || (scope.is_credulous && at < ORIGINALS);
        let is_lax = |at| is_credulous(at) || (at >= ORIGINALS && is_off(Rules::JudgesOnlyCallers));
        let is_witness = scope.is_reverted
            && to < ORIGINALS
            && !caller.start().is_provisional()
            && (callee.start()).is_outdated(self.rosters[from].seats[&callee.member].start);
        let is_separate = match scope.rules {
            Rules::SparesRevertedVolumes => (from < ORIGINALS) != (to < ORIGINALS),
            _ => caller.is_separate_from(&callee),
        };
        let asks_first = caller.highest_start() >= LEAP;
        if asks_first && is_separate && !is_lax(from) && !is_off(Rules::SendsAtOnce) {
            return if is_witness { Err(SPARED) } else { Ok(()) };
        }
        let verdict = match is_lax(to) {
            true => Verdict::Believe,
            false => callee.judge_caller(&caller, true),
        };
        let restart = callee.restart_of(&caller);
        let restart = restart.filter(|_| !is_credulous(to) && !is_off(Rules::BelievesCallers));
        let verdicts = match verdict {
            Verdict::Believe => self.call_back(scope, to, restart),
            _ => vec![verdict],
        };
        let moved = caller.restart_of(&callee);
        let moved = moved.filter(|it| {
            it.is_doubtful_in_answer() && !is_credulous(from) && !is_off(Rules::BelievesAnswers)
        });
        let refuses_answer =
            is_separate && !is_credulous(from) && !is_off(Rules::JudgesOnlyCallers);
        for verdict in verdicts {
            let mut called = self.clone();
            if verdict == Verdict::Believe {
                called.learn(to, caller.member, met(&caller));
            }
            if is_witness && called.phases[to] != Phase::Refused {
                return Err(SPARED);
            }
            // The answer may be lost, or may not be believed.
            next.push(called.clone());
            let is_believed = || (self.call_back(scope, from, moved)).contains(&Verdict::Believe);
            match verdict {
                Verdict::Duplicate => called.learn(from, callee.member, Met::KnowsOriginal),
                Verdict::Believe | Verdict::Ignore if !refuses_answer && is_believed() => {
                    called.learn(from, callee.member, met(&callee));
                }
                _ => continue,
            }
            next.push(called);
        }
        Ok(())
    }

    fn raise(&self, scope: Scope, from: usize, confirmer: usize, next: &mut Vec<State>) {
        let own = self.identity(from);
        let unreachable = |id| (NodeId(id), Met::Unreachable(String::new()));
        let mut answers = BTreeMap::from([1, 2, 3, 4].map(unreachable));
        let confirmer = self.identity(confirmer);
        answers.insert(confirmer.member, met(&confirmer));
        let has_written = from == 0 && own.start() == founded().seats[&own.member].start;
        let place = scope.announced(from);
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
        let copies = (ORIGINALS..NEWCOMER).filter(|at| self.phases[*at] == Phase::Stopped);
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
        if self.phases[ORIGINALS] != Phase::Running || copy.start().is_provisional() {
            return;
        }
        if !scope.grows {
            let mut state = self.clone();
            let third = state.rosters[ORIGINALS].seats.get_mut(&NodeId(3)).unwrap();
            *third = third.marked_as_left();
            next.push(state);
        } else if self.phases[NEWCOMER] == Phase::Stopped {
            let mut state = with(NEWCOMER, Phase::Running);
            state.rosters[ORIGINALS].admit(Joiner {
                member: NodeId(4),
                incarnation: self.identity(NEWCOMER).incarnation,
                address: scope.announced(NEWCOMER),
            });
            state.rosters[NEWCOMER] = state.rosters[ORIGINALS].clone();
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
            match scope.is_reverted {
                // The witnesses list only one reverted volume, so nothing is left to check.
                true => continue,
                false => return Err(REFUSED),
            }
        }
        let is_changed = |it: &Roster| it.highest_start() >= LEAP || !it.agrees_with(&founded());
        let is_accepted = scope.file != AcceptFile::Absent && !scope.is_reverted;
        if is_accepted && state.rosters[..ORIGINALS].iter().any(is_changed) {
            return Err(DISTURBED);
        }
        let mut next = Vec::new();
        state.operate(scope, &mut next);
        for from in (0..PROCESSES.len()).filter(|at| state.phases[*at] == Phase::Running) {
            // A removed member is dialled too, to notify it.
            let peers = state.rosters[from]
                .seats
                .keys()
                .filter(|id| id.0 != PROCESSES[from].1);
            for to in peers.flat_map(|id| state.dialled(scope, from, *id)) {
                let is_stray = from >= ORIGINALS && to < ORIGINALS && scope.mistakes.is_empty();
                let is_checked = matches!(scope.rules, Rules::Production | Rules::KeepsAddresses);
                if is_stray && is_accepted && is_checked && !scope.announces_original {
                    return Err(DIALLED);
                }
                state.call(scope, from, to, &mut next)?;
                state.raise(scope, from, to, &mut next);
            }
        }
        next.retain(|it| *it != state && !seen.contains(it) && seen.insert(it.clone()));
        queue.extend(next);
    }
    Ok(seen)
}

const REHEARSAL: Scope = Scope {
    file: AcceptFile::Rehearsal,
    mistakes: &[],
    is_dialled: false,
    is_credulous: false,
    announces_original: false,
    has_missed_move: false,
    grows: false,
    restarts: true,
    is_reverted: false,
    rules: Rules::Production,
};

/// A copy of a stopped member counts as that member, so these originals keep running.
const UNACCEPTED: Scope = Scope {
    file: AcceptFile::Absent,
    restarts: false,
    ..REHEARSAL
};

/// The copies have no word, and each side dials the other.
const DRILL: Scope = Scope {
    file: AcceptFile::Empty,
    mistakes: &[3],
    is_dialled: true,
    ..REHEARSAL
};

const MISSED_MOVE: Scope = Scope {
    has_missed_move: true,
    ..DRILL
};

/// The newcomer of a rehearsal calls an original, at the address that its copy announces.
const GROWN_REHEARSAL: Scope = Scope {
    mistakes: &[1],
    announces_original: true,
    grows: true,
    restarts: false,
    ..REHEARSAL
};

/// Member 1 is recovered in place and member 2 moves. They and a member that they add call a reverted volume of member 1.
const REVERTED: Scope = Scope {
    file: AcceptFile::Empty,
    is_reverted: true,
    mistakes: &[],
    ..GROWN_REHEARSAL
};

const MISTAKES: [&[u32]; 3] = [&[], &[3], &[1, 2, 3]];

fn copies_work(state: &State) -> bool {
    let roster = &state.rosters[ORIGINALS + 1];
    !roster.has(NodeId(3)) || roster.has(NodeId(4))
}

#[test]
fn accepted_copies_find_each_other_and_disturb_no_original_whoever_dials() {
    for file in [AcceptFile::Empty, AcceptFile::Rehearsal] {
        for (mistakes, is_credulous, grows) in [
            (MISTAKES[0], false, false),
            (MISTAKES[1], true, true),
            (MISTAKES[2], false, false),
            (MISTAKES[2], true, false),
        ] {
            let scope = Scope {
                file,
                mistakes,
                is_credulous,
                grows,
                restarts: !grows,
                ..DRILL
            };
            let states = search(scope).unwrap_or_else(|why| panic!("{why}: {scope:?}"));
            let work = states.iter().any(copies_work);
            assert_eq!(work, !mistakes.contains(&1), "{scope:?}");
        }
    }
}

#[test]
fn outdated_addresses_do_not_make_a_copy_count_as_recovered_in_place() {
    let late = Scope {
        file: AcceptFile::Late,
        ..DRILL
    };
    for mut scope in [late, MISSED_MOVE] {
        scope.restarts = false;
        let states = search(scope).unwrap_or_else(|why| panic!("{why}: {scope:?}"));
        assert!(states.iter().any(copies_work));
    }
}

#[test]
fn the_newcomer_of_a_rehearsal_ends_no_original() {
    let states = search(GROWN_REHEARSAL).unwrap();
    assert!(
        states
            .iter()
            .any(|it| it.phases[NEWCOMER] == Phase::Running)
    );
}

#[test]
fn a_witness_of_a_recovery_ends_a_reverted_volume() {
    for grows in [false, true] {
        let states = search(Scope { grows, ..REVERTED }).unwrap();
        assert!(states.iter().any(copies_work));
        assert!(states.iter().any(|it| it.phases[0] == Phase::Refused));
    }
}

#[test]
fn other_copies_are_refused_and_end_no_running_original() {
    for mistakes in MISTAKES {
        let states = search(Scope {
            mistakes,
            ..UNACCEPTED
        });
        let are_refused = |it: &State| it.phases[ORIGINALS..NEWCOMER] == [Phase::Refused; 2];
        assert!(states.unwrap().iter().any(are_refused), "{mistakes:?}");
    }
}

#[test]
fn the_search_finds_each_known_bad_variant() {
    let former_machine = Scope {
        is_dialled: true,
        ..REHEARSAL
    };
    let of_0_7 = Scope {
        is_credulous: true,
        ..DRILL
    };
    let moved = Scope {
        restarts: true,
        ..UNACCEPTED
    };
    let in_place = Scope {
        is_reverted: false,
        ..REVERTED
    };
    for (rules, scope, violation) in [
        (Rules::None, REHEARSAL, DISTURBED),
        (Rules::None, UNACCEPTED, REFUSED),
        (Rules::KeepsAddresses, REHEARSAL, DIALLED),
        (Rules::JudgesOnlyCallers, former_machine, DISTURBED),
        (Rules::IgnoresMoves, MISSED_MOVE, DISTURBED),
        (Rules::SendsAtOnce, of_0_7, DISTURBED),
        (Rules::SparesRevertedVolumes, REVERTED, SPARED),
        (Rules::BelievesCallers, UNACCEPTED, REFUSED),
        (Rules::BelievesAnswers, UNACCEPTED, REFUSED),
        // These two limits are inherent. This copy of a stopped member has the same state as a member that has moved.
        (Rules::Production, moved, REFUSED),
        // This scope has the same states as `REVERTED`, in which the earlier directory must be refused.
        (Rules::Production, in_place, REFUSED),
    ] {
        let scope = Scope { rules, ..scope };
        assert_eq!(search(scope).err(), Some(violation), "{scope:?}");
    }
}
