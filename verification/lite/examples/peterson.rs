//! Peterson's lock for two threads as a plain stateright `Model`, with Quorate's checks and reports.

use quorate_lite::{Checks, Fairness, ModelScenario, command_line};
use stateright::{Model, Property};
use std::process::ExitCode;

/// The algorithm. A thread that does not yield takes the turn for itself, which is a bug.
struct Peterson {
    yields: bool,
}

#[derive(Clone, Debug, Hash)]
struct Lock {
    threads: [Phase; 2],
    turn: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Hash)]
enum Phase {
    Idle,
    Interested,
    Waiting,
    Inside,
}

#[derive(Debug)]
enum Action {
    Ask(usize),
    Continue(usize),
}

impl Model for Peterson {
    type State = Lock;
    type Action = Action;

    fn init_states(&self) -> Vec<Lock> {
        let threads = [Phase::Idle; 2];
        vec![Lock { threads, turn: 0 }]
    }

    fn actions(&self, lock: &Lock, actions: &mut Vec<Action>) {
        actions.extend([0, 1].map(|me| match lock.threads[me] {
            Phase::Idle => Action::Ask(me),
            _ => Action::Continue(me),
        }));
    }

    fn next_state(&self, lock: &Lock, action: Action) -> Option<Lock> {
        let (Action::Ask(me) | Action::Continue(me)) = action;
        let (mut next, other) = (lock.clone(), 1 - me);
        next.threads[me] = match lock.threads[me] {
            Phase::Idle => Phase::Interested,
            Phase::Interested => {
                next.turn = if self.yields { other } else { me };
                Phase::Waiting
            }
            Phase::Waiting if lock.threads[other] == Phase::Idle || lock.turn == me => {
                Phase::Inside
            }
            Phase::Waiting => return None,
            Phase::Inside => Phase::Idle,
        };
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("mutual exclusion", |_, lock: &Lock| {
                lock.threads != [Phase::Inside; 2]
            }),
            Property::sometimes("both wait", |_, lock: &Lock| {
                lock.threads == [Phase::Waiting; 2]
            }),
        ]
    }
}

fn checks(name: &str, model: Peterson) -> Checks {
    let scenario = ModelScenario::new("two threads", model)
        .no_deadlock(|_, _| false) // No state is final.
        .fair_each("threads run", Fairness::Weak, |action| {
            matches!(action, Action::Continue(_))
        })
        .leads_to(
            "a thread that asks gets the lock",
            |_, lock| lock.threads[0] == Phase::Interested,
            |_, lock| lock.threads[0] == Phase::Inside,
        );
    Checks::new(name).model(scenario)
}

fn main() -> ExitCode {
    command_line(|_| {
        vec![
            checks("peterson", Peterson { yields: true }),
            checks("selfish", Peterson { yields: false }).optional(),
        ]
    })
}

#[test]
fn the_guide_shows_this_example_and_its_counterexample() {
    use quorate_lite::{Settings, Table, passed};
    let run = |yields| checks("selfish", Peterson { yields }).run_all(&Settings::default());
    assert!(passed(&run(true)), "{}", Table(&run(true)));

    let guide = include_str!("../../../docs/checker/stateright.md");
    let words = |text: &str| Vec::from_iter(text.split_whitespace()).join(" ");
    let output = quorate_check::Summary(&run(false)).to_string();
    for (fence, source) in [
        ("```rust\n", include_str!("peterson.rs")),
        ("```text\n", &output),
    ] {
        let (_, block) = guide.split_once(fence).expect("the guide has such a block");
        let (block, _) = block.split_once("```").expect("the block ends");
        assert!(
            words(source).contains(&words(block)),
            "{block}\nis not in\n{source}"
        );
    }
}
