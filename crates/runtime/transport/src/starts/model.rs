//! An exhaustive search over one member and two peers, with the rules that production uses and with known-bad variants.
//!
//! Introductions and their answers are separate steps, so an answer may be out of date when the member acts on it. The peers
//! use only `Roster::merged` and `Start::is_outdated`, which are those of release 0.6.

use super::*;
use crate::copies::Verdict;
use crate::founding::{FoundingError, Introduced, Next};
use crate::identity::Incarnation;
use quorate_machine::NodeId;
use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};

const MEMBER: NodeId = NodeId(1);
const PEERS: [NodeId; 2] = [NodeId(2), NodeId(3)];

/// The search ends at this start number.
const NUMBER_MAX: u32 = 4;

const REFUSED: &str = "the member is refused with its own directory";
const ACCEPTED: &str = "an older copy passes at a peer that knew a later start";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    /// Kills, power failures, full disks of the member and of its peers, and a change of the members.
    Crashes,
    /// The directory is copied and put back at any time. The member is killed, and its disk fills up.
    Copies,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rules {
    Production,
    /// The rule of release 0.6.
    EveryRestartRaises,
    RaisesWithoutConfirmation,
    RaisesAtFirstConfirmation,
    AnnouncesUnwrittenStart,
    RestartsWithoutSync,
    AdoptsStartOfLog,
}

/// The member's entry in some roster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Entry {
    changes: u32,
    start: Start,
}

const FIRST: Entry = Entry {
    changes: 0,
    start: Start {
        number: 1,
        nonce: 1,
    },
};

impl Entry {
    fn roster(self) -> Roster {
        let seat = |id: NodeId| RosterEntry {
            incarnation: Incarnation::new(id.0.into()),
            address: Some(Address::default()),
            ..RosterEntry::default()
        };
        let own = RosterEntry {
            changes: self.changes,
            start: self.start,
            ..seat(MEMBER)
        };
        let seats = PEERS.map(|id| (id, seat(id))).into_iter();
        Roster {
            cluster_id: 1,
            seats: seats.chain([(MEMBER, own)]).collect(),
        }
    }

    fn of(roster: &Roster) -> Entry {
        let RosterEntry { changes, start, .. } = roster.seats[&MEMBER];
        Entry { changes, start }
    }

    fn identity(self, member: NodeId) -> Identity {
        Identity {
            cluster: String::new(),
            member,
            incarnation: Incarnation::new(member.0.into()).unwrap(),
            stage: Stage::Founded(self.roster()),
        }
    }

    fn merged(self, other: Entry) -> Entry {
        match self == other {
            true => self,
            false => Entry::of(&self.roster().merged(&other.roster())),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Answer {
    Pending,
    Unreachable,
    Knows(Entry),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct State {
    /// The entry that a restart reads. It may be only in the page cache.
    stored: Entry,
    durable: Entry,
    /// The entry that the running member announces.
    running: Option<Entry>,
    answers: [Answer; 2],
    peers: [Entry; 2],
    /// Changes whenever a number may be drawn a second time, so that it gets another nonce.
    random: u64,
    has_changed_members: bool,
    copy: Option<Entry>,
    is_reverted: bool,
    /// The peers that knew a later start when the copy was put back, and must therefore refuse it.
    witnesses: [bool; 2],
}

/// The member's next action.
enum Action {
    Stop,
    Write(Entry),
    Nothing,
}

impl State {
    fn stopped(self) -> State {
        State {
            running: None,
            answers: [Answer::Pending; 2],
            ..self
        }
    }

    fn written(self, entry: Entry) -> State {
        State {
            stored: entry,
            durable: entry,
            running: Some(entry),
            ..self
        }
    }

    fn action(&self, own: Entry, rules: Rules) -> Action {
        let met = PEERS.into_iter().zip(self.answers);
        let met = met.filter_map(|(peer, answer)| match answer {
            Answer::Pending if rules != Rules::RaisesAtFirstConfirmation => None,
            Answer::Pending | Answer::Unreachable => Some((peer, Met::Unreachable(String::new()))),
            Answer::Knows(entry) => Some((peer, Met::Member(Introduced::of(entry.identity(peer))))),
        });
        let view = View {
            own: &own.identity(MEMBER),
            address: &Address::default(),
            joins: false,
            listed: &BTreeSet::new(),
            without: &BTreeSet::new(),
            awaits_init: None,
            met: &BTreeMap::from_iter(met),
        };
        match view.next() {
            Next::Refuse(FoundingError::Outdated { .. }) => Action::Stop,
            Next::Become(_) if rules == Rules::AdoptsStartOfLog => {
                Action::Write(self.answers.iter().fold(own, |own, it| match it {
                    Answer::Knows(entry) => own.merged(*entry),
                    _ => own,
                }))
            }
            Next::Become(Stage::Founded(roster)) => Action::Write(Entry::of(&roster)),
            Next::Done if rules == Rules::RaisesWithoutConfirmation => Action::Write(Entry {
                start: own.start.raised(self.random),
                ..own
            }),
            Next::Done => view.raise(true, self.random).map_or(Action::Nothing, |it| {
                Action::Write(Entry::of(it.stage.roster().unwrap()))
            }),
            other => panic!("{other:?}"),
        }
    }

    /// Whether this is the admitted limit: a peer confirms the copy while no witness can be reached.
    fn is_excused(&self, own: Entry) -> bool {
        let confirms = |it: &Answer| matches!(it, Answer::Knows(it) if it.start == own.start);
        let is_silent = |at: usize| !self.witnesses[at] || self.answers[at] == Answer::Unreachable;
        self.answers.iter().any(confirms) && (0..2).all(is_silent)
    }

    fn restarts(self, rules: Rules, next: &mut Vec<State>) {
        let Entry { start, changes } = self.stored;
        let start = match rules {
            Rules::EveryRestartRaises => start.raised(self.random),
            _ => start.after_restart(self.random),
        };
        next.push(self.written(Entry { changes, start }));
        // The disk is full.
        next.push(match rules {
            Rules::RestartsWithoutSync => State {
                running: Some(self.stored),
                ..self
            },
            _ => self.written(self.stored),
        });
    }

    fn runs(
        self,
        own: Entry,
        (scope, rules): (Scope, Rules),
        next: &mut Vec<State>,
    ) -> Result<(), &'static str> {
        let action = self.action(own, rules);
        for (at, peer) in PEERS.into_iter().enumerate() {
            let is_informed = matches!(self.answers[at], Answer::Knows(_));
            let is_refused = own.start.is_outdated(self.peers[at].start);
            let stops = matches!(action, Action::Stop);
            if !self.is_reverted && (is_refused || stops) {
                return Err(REFUSED);
            }
            if self.witnesses[at] && (!is_refused || (is_informed && !stops)) {
                return Err(ACCEPTED);
            }
            // The rules for copies that run beside their originals must not keep a witness from being heard.
            if self.witnesses[at] && !is_heard(own, self.peers[at].identity(peer)) {
                return Err(ACCEPTED);
            }
            let [mut introduced, mut answered, mut unreachable] = [self; 3];
            introduced.peers[at] = self.peers[at].merged(own);
            answered.answers[at] = Answer::Knows(self.peers[at]);
            unreachable.answers[at] = Answer::Unreachable;
            next.extend([introduced, answered, unreachable]);
        }
        next.push(self.stopped());
        // A write that fails on a full disk changes nothing, so it needs no step.
        if let Action::Write(entry) = action {
            let mut written = self.written(entry);
            if self.is_excused(own) {
                written.witnesses = [false; 2];
            }
            next.push(written);
            if scope == Scope::Crashes && self.random == 0 {
                // The process is killed after it has renamed the file, and before it has synced the directory.
                next.push(State {
                    stored: entry,
                    random: 1,
                    ..self.stopped()
                });
            }
            if rules == Rules::AnnouncesUnwrittenStart {
                next.push(State {
                    running: Some(entry),
                    ..self
                });
            }
        }
        Ok(())
    }

    fn faults(self, scope: Scope, next: &mut Vec<State>) {
        match (scope, self.copy) {
            (Scope::Crashes, _) => {
                let [mut powerless, mut forgetful, mut changed] = [self.stopped(), self, self];
                powerless.stored = self.durable;
                // A peer with a full disk knows starts only until it restarts.
                forgetful.peers[0] = FIRST;
                next.extend([powerless, forgetful]);
                if !self.has_changed_members {
                    changed.has_changed_members = true;
                    changed.peers[0].changes += 1;
                    next.push(changed);
                }
            }
            (Scope::Copies, _) if self.is_reverted => {}
            (Scope::Copies, None) => next.push(State {
                copy: Some(self.stored),
                ..self
            }),
            (Scope::Copies, Some(copy)) => next.push(State {
                copy: None,
                is_reverted: true,
                random: 1,
                witnesses: self.peers.map(|it| copy.start.number < it.start.number),
                ..self.written(copy).stopped()
            }),
        }
    }
}

/// Whether the member believes a call of `peer` at once.
fn is_heard(own: Entry, peer: Identity) -> bool {
    let own = own.identity(MEMBER);
    own.judge_caller(&peer, true) == Verdict::Believe && own.restart_of(&peer).is_none()
}

/// Returns all reachable states, or the first violated property.
fn search(scope: Scope, rules: Rules) -> Result<HashSet<State>, &'static str> {
    let first = State {
        stored: FIRST,
        durable: FIRST,
        running: None,
        answers: [Answer::Pending; 2],
        peers: [FIRST; 2],
        random: 0,
        has_changed_members: false,
        copy: None,
        is_reverted: false,
        witnesses: [false; 2],
    };
    let (mut seen, mut queue) = (HashSet::from([first]), VecDeque::from([first]));
    while let Some(state) = queue.pop_front() {
        let mut next = Vec::new();
        match state.running {
            Some(own) => state.runs(own, (scope, rules), &mut next)?,
            None => state.restarts(rules, &mut next),
        }
        state.faults(scope, &mut next);
        let mut gossiped = [state; 2];
        for (at, it) in gossiped.iter_mut().enumerate() {
            it.peers[at] = state.peers[at].merged(state.peers[1 - at]);
        }
        next.extend(gossiped);
        next.retain(|it| it.stored.start.number <= NUMBER_MAX && seen.insert(*it));
        queue.extend(next);
    }
    Ok(seen)
}

#[test]
fn no_crash_or_full_disk_makes_peers_refuse_a_member() {
    let states = search(Scope::Crashes, Rules::Production).unwrap();
    let is_deep = |it: &State| {
        it.random > 0 && it.stored.changes > 0 && it.peers[1].start.number == NUMBER_MAX
    };
    assert!(states.iter().any(is_deep));
}

#[test]
fn a_peer_that_knows_a_later_start_refuses_a_copy_however_often_it_restarts() {
    let states = search(Scope::Copies, Rules::Production).unwrap();
    let is_confirmed_elsewhere = |it: &State| {
        it.witnesses == [true, false]
            && it.running == Some(it.peers[1])
            && it.peers[1].start.is_provisional()
    };
    assert!(states.iter().any(is_confirmed_elsewhere));
}

#[test]
fn the_search_finds_each_known_bad_variant() {
    for (rules, scope, violation) in [
        (Rules::EveryRestartRaises, Scope::Copies, ACCEPTED),
        (Rules::RaisesWithoutConfirmation, Scope::Copies, ACCEPTED),
        (Rules::RaisesAtFirstConfirmation, Scope::Copies, ACCEPTED),
        (Rules::AnnouncesUnwrittenStart, Scope::Crashes, REFUSED),
        (Rules::RestartsWithoutSync, Scope::Crashes, REFUSED),
        (Rules::AdoptsStartOfLog, Scope::Crashes, REFUSED),
    ] {
        assert_eq!(search(scope, rules).err(), Some(violation), "{rules:?}");
    }
}
