//! Model-checks the history, watches, compaction and leases together.
//!
//! The model runs the crate's own `Writer`, `View`, `Watches` and `Deadlines`. Each test explores all states of one scope
//! once, both for safety and for liveness under weak fairness.
//!
//! Every answer is compared with a naive store that keeps a copy of each revision. All scopes have at most three keys and
//! one lease.
//!
//! | topic | properties |
//! |---|---|
//! | events | They are ordered, unique, complete, filtered, atomic for each revision, and resumable. Each has the right type and previous value. |
//! | progress | It never overtakes an event, and never goes back. |
//! | watchers | `created` comes first, and nothing follows `canceled`. A watch below the compaction gets only an error. A running watcher is canceled only by the sweep. |
//! | reads | A read in the past never changes, and is refused exactly if it is compacted. Counts, headers, streams and the responses of transactions are right, also after a snapshot is restored. |
//! | space | A sweep deletes exactly what can no longer be read. |
//! | leases | No lease ends before its last renewal plus its time. |
//! | rights | In a model of their own: a user reads, writes and watches only what the accounts allow at that point of the log. |
//! | liveness | Every event arrives, a request for progress is answered, and a silent lease ends. |

mod client;
mod log;
mod rights;
mod system;
mod work;

use client::{Content, Stage, Watcher};
use log::Op::{self, *};
use quorate_fair::{Explorer, Fairness, Property as Goal, Verdict};
use stateright::{Checker, Expectation, HasDiscoveries, Model, Property};
use std::cell::{Cell, RefCell};
use std::ops::ControlFlow;
use std::rc::Rc;
use system::{Action, Budget, Scope, State, System};

fn has_all_events(state: &State) -> bool {
    state.watchers.iter().all(|watcher| match watcher.stage {
        Stage::Idle | Stage::Canceled => true,
        Stage::Requested => false,
        Stage::Open => (watcher.missing(&state.log.0.reference, i64::MAX).next()).is_none(),
    })
}

/// The results of the properties of states.
struct Findings {
    system: System,
    /// The invariants, and the situations that have not been reached yet.
    open: RefCell<Vec<Property<System>>>,
    is_violated: Cell<bool>,
}

impl Findings {
    fn see(&self, state: &State) {
        self.open.borrow_mut().retain(|property| {
            let holds = (property.condition)(&self.system, state);
            let is_invariant = property.expectation == Expectation::Always;
            if is_invariant && !holds {
                self.is_violated.set(true);
            }
            is_invariant || !holds
        });
    }
}

fn check(scope: Scope) {
    let (has_clock, system) = (scope.has_clock, System::new(scope));
    let findings = Rc::new(Findings {
        open: RefCell::new(system.properties()),
        is_violated: Cell::new(false),
        system,
    });
    explore(&findings, has_clock);
    let findings = Rc::into_inner(findings).expect("the search has ended");
    if findings.is_violated.get() {
        fail_with_counterexample(findings.system);
    }
    for property in findings.open.into_inner() {
        let is_invariant = property.expectation == Expectation::Always;
        assert!(is_invariant, "never reached: {}", property.name);
    }
}

/// Searches again with stateright, which finds the steps to a violation.
fn fail_with_counterexample(system: System) -> ! {
    let checker = system.checker().finish_when(HasDiscoveries::AnyFailures);
    let checker = checker.spawn_bfs().join();
    if let Some(path) = checker.discovery("safety") {
        let (verdict, log) = (path.last_state().verdict, path.last_state().log.clone());
        panic!(
            "{verdict:?} with the log {log:?} after {:?}",
            path.into_actions()
        );
    }
    checker.assert_properties();
    panic!("only the first of two searches has found a violation");
}

/// Shows every state to `findings`. Unless one violates an invariant, asserts the liveness properties.
fn explore(findings: &Rc<Findings>, has_clock: bool) {
    let observer = Rc::clone(findings);
    let class = |_: &State, action: &Action| action.is_fair().then_some(*action);
    let explored = Explorer::new(&findings.system, class)
        // The explorer evaluates each goal in every state.
        .property(Goal::eventually_always(
            "every event arrives",
            move |it: &State| {
                observer.see(it);
                has_all_events(it)
            },
        ))
        .property(Goal::eventually_always(
            "a request for progress is answered",
            |it: &State| !it.awaits_progress,
        ))
        .property(Goal::eventually_always(
            "a silent lease ends",
            move |it: &State| !has_clock || !it.log.0.reference.has_lease,
        ))
        .progress(|_| match findings.is_violated.get() {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        })
        .explore()
        .expect("the model is deterministic");
    if findings.is_violated.get() {
        return;
    }
    let report = explored.check(|_| Fairness::Weak);
    for property in report.expect("the search is complete").properties {
        let verdict = &property.verdict;
        assert!(
            matches!(verdict, Verdict::Holds),
            "{}: {verdict:?}",
            property.name
        );
    }
    eprintln!("{} states", explored.size().states);
}

fn in_order(ops: &[Op]) -> Vec<Vec<Op>> {
    ops.iter().map(|op| vec![*op]).collect()
}

fn is_queued(state: &State, is_wanted: impl Fn(&Content) -> bool) -> bool {
    state.queue.0.iter().any(|frame| is_wanted(&frame.content))
}

fn a_running_watcher_is_swept() -> Property<System> {
    Property::sometimes("a running watcher is swept", |_, state: &State| {
        state.watchers.iter().all(|watcher| !watcher.is_too_late)
            && is_queued(state, |content| matches!(content, Content::Canceled(1..)))
    })
}

fn progress_is_sent() -> Property<System> {
    Property::sometimes("progress is sent", |_, state: &State| {
        is_queued(state, |content| *content == Content::Progress)
    })
}

fn an_expiry_is_void() -> Property<System> {
    Property::sometimes("an expiry is void", |_, state: &State| {
        matches!(state.log.0.op, Expire(_)) && state.log.0.reference.has_lease
    })
}

fn an_expiry_deletes_a_key() -> Property<System> {
    Property::sometimes("an expiry deletes a key", |_, state: &State| {
        matches!(state.log.0.op, Expire(_)) && state.log.0.outcome.has_changed
    })
}

#[test]
fn every_short_history() {
    let writes = [
        Put("a"),
        PutLeased("b"),
        PutBoth,
        Delete("a"),
        Replace,
        Revoke,
    ];
    let any = [&writes[..], &[Compact(0), Compact(1)]].concat();
    check(Scope {
        commands: [vec![vec![Grant]], vec![any; 4], vec![vec![Compact(0)]]].concat(),
        checks_snapshots: true,
        ..Scope::default()
    });
}

#[test]
fn two_watchers_and_progress() {
    check(Scope {
        commands: in_order(&[PutBoth, Put("b"), Delete("a"), Put("a")]),
        watchers: vec![Watcher::new(Some("a"), 2), Watcher::new(None, 0)],
        budget: Budget {
            progress_requests: 1,
            ticks: 1,
            ..Budget::default()
        },
        slice: 1,
        expected: vec![progress_is_sent()],
        ..Scope::default()
    });
}

#[test]
fn two_watchers_and_compaction() {
    check(Scope {
        commands: in_order(&[PutBoth, Delete("a"), Compact(0), Replace, Compact(0)]),
        watchers: vec![Watcher::new(Some("a"), 3), Watcher::new(None, 2)],
        budget: Budget {
            cancels: 1,
            ..Budget::default()
        },
        slice: 3,
        expected: vec![a_running_watcher_is_swept()],
        ..Scope::default()
    });
}

/// A slice has room for both deletions, but only for one of their previous values.
#[test]
fn previous_values_end_a_slice() {
    let bounded = |_: &System, state: &State| {
        !is_queued(
            state,
            |it| matches!(it, Content::Events(events) if events.len() > 1),
        )
    };
    check(Scope {
        commands: in_order(&[PutBoth, Delete("a"), Delete("b"), Put("a")]),
        watchers: vec![Watcher::new(None, 3), Watcher::new(None, 5)],
        slice: 9,
        slice_bytes: Some(12),
        expected: vec![Property::always("a response is bounded", bounded)],
        ..Scope::default()
    });
}

#[test]
fn a_watcher_resumes_at_a_stale_member() {
    check(Scope {
        commands: in_order(&[Put("a"), Put("b"), Delete("a"), Compact(0), Put("a")]),
        watchers: vec![Watcher::new(Some("a"), 0)],
        budget: Budget {
            restarts: 1,
            progress_requests: 1,
            ticks: 1,
            ..Budget::default()
        },
        slice: 1,
        expected: vec![a_running_watcher_is_swept(), progress_is_sent()],
        ..Scope::default()
    });
}

#[test]
fn a_lease_is_renewed_and_granted_again() {
    check(Scope {
        commands: vec![
            vec![Grant],
            vec![PutLeased("a")],
            vec![Renew, Revoke],
            vec![Grant],
        ],
        budget: Budget {
            restarts: 1,
            ..Budget::default()
        },
        has_clock: true,
        has_follower: true,
        expected: vec![an_expiry_is_void(), an_expiry_deletes_a_key()],
        ..Scope::default()
    });
}

fn everything(budget: Budget) -> Scope {
    Scope {
        commands: in_order(&[Grant, PutLeased("a"), Renew, Compact(0)]),
        watchers: vec![Watcher::new(Some("a"), 0)],
        budget,
        has_clock: true,
        slice: 1,
        expected: vec![
            an_expiry_is_void(),
            an_expiry_deletes_a_key(),
            progress_is_sent(),
        ],
        ..Scope::default()
    }
}

#[test]
fn a_watched_lease_with_compaction_and_progress() {
    check(everything(Budget {
        progress_requests: 1,
        ..Budget::default()
    }));
}

#[test]
#[ignore = "takes minutes"]
fn a_watched_lease_with_a_restart() {
    check(everything(Budget {
        restarts: 1,
        ticks: 1,
        ..Budget::default()
    }));
}
