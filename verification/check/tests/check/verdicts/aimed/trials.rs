//! A trial step on a clone changes nothing else, and has a bounded cost.

use super::super::toy::{self, checks};
use quorate_check::{Settings, SimulatedModel, Table, passed};
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::note::Note;
use quorate_model::{NO_PANIC, Scenario, State};
use quorate_simulator::fault::Kind;
use quorate_simulator::{Campaign, Failure, Plan, RunReport, Time, aimed_seed, run};
use std::cell::Cell;
use std::hash::{Hash, Hasher};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

thread_local! {
    /// The calls of `step` on this thread, in trials or not.
    static CALLS: Cell<u64> = const { Cell::new(0) };
}

/// A counter whose clones share it, and whether its hash includes it.
#[derive(Clone, Debug)]
struct Shared(Arc<AtomicU32>, bool);

impl Shared {
    fn get(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }
}

impl PartialEq for Shared {
    fn eq(&self, other: &Self) -> bool {
        self.get() == other.get()
    }
}

impl Eq for Shared {}

impl Hash for Shared {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.1.then(|| self.get()).hash(hasher);
    }
}

#[derive(Clone, Copy)]
enum Design {
    /// Has this many bytes, and no event changes it.
    Inert(usize),
    /// Counts its steps, both in a field of its own and in a shared one.
    Sharing { is_hashed: bool },
    /// The first node changes at each request, and the second panics.
    Panicking,
}

/// Forwards each request to both of two nodes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Probe {
    ballast: Vec<u8>,
    steps: u32,
    shared: Shared,
}

impl Machine for Probe {
    type Config = (NodeId, Design);
    type Command = ();
    type Message = ();
    type Timer = ();
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}

    fn start((_, design): &Self::Config, (): &(), _: &mut Effects<Self>) -> Self {
        let ballast = match design {
            Design::Inert(bytes) => vec![0; *bytes],
            _ => Vec::new(),
        };
        let is_hashed = matches!(design, Design::Sharing { is_hashed: true });
        Probe {
            ballast,
            steps: 0,
            shared: Shared(Arc::default(), is_hashed),
        }
    }

    fn step(&mut self, (me, design): &Self::Config, event: Event<Self>, fx: &mut Effects<Self>) {
        CALLS.set(CALLS.get() + 1);
        let is_request = matches!(event, Event::Command(()));
        match design {
            Design::Inert(_) => {}
            Design::Sharing { .. } => {
                self.steps += 1;
                self.shared.0.fetch_add(1, Ordering::Relaxed);
            }
            Design::Panicking if is_request => {
                assert!(*me == NodeId(1), "{PANIC}");
                self.ballast.push(0);
            }
            Design::Panicking => {}
        }
        if is_request {
            fx.send(NodeId(3 - me.0), ());
        } else {
            fx.output(());
        }
    }

    fn backed(_: NodeId, (): &(), (): &()) -> bool {
        true
    }
}

const PANIC: &str = "only the first node takes requests";

fn probes(design: Design) -> SimulatedModel<Scenario<Probe>> {
    let agree = |state: &State<Scenario<Probe>>| {
        (state.machines()).all(|probe| probe.steps <= probe.shared.get())
            && (state.machines()).all(|probe| probe.shared.get() <= probe.steps + 1)
    };
    let scenario = Scenario::new("probes", 2, move |me, _| (me, design));
    let scenario = scenario.client([(); 200]).forget(Vec::clear);
    let others = Kind::ALL.into_iter().filter(|kind| *kind != Kind::Replay);
    SimulatedModel::new(scenario.always("both counters agree", agree)).without_faults(others)
}

/// An aimed run, and the number of its trials.
fn tried(design: Design) -> (RunReport, u64) {
    let before = CALLS.get();
    let report = run(&Plan::new(aimed_seed(0), 20), |_| probes(design));
    let trials = CALLS.get() - before - report.steps;
    (report, trials)
}

#[test]
fn a_large_machine_has_fewer_trials() {
    let (small, trials) = tried(Design::Inert(0));
    assert_eq!(small.failure, None);
    assert!((100..=80 + 4 * small.steps).contains(&trials), "{trials}");
    let (large, trials) = tried(Design::Inert(1 << 20));
    assert_eq!(large.failure, None);
    let counter = ("runs with fewer trials for a large machine", 1);
    assert!(large.coverage.contains(&counter) && !small.coverage.contains(&counter));
    assert!(large.steps > 200 && large.counts.replayed > 0);
    assert!((1..=8 + large.steps / 256).contains(&trials), "{trials}");
}

#[test]
fn clones_that_share_state_cause_no_failure() {
    for is_hashed in [false, true] {
        let checks = checks().simulation("probes", move |_| probes(Design::Sharing { is_hashed }));
        let runs = checks.run_all(&Settings {
            seed: aimed_seed(0),
            ..toy::settings()
        });
        assert!(passed(&runs), "{}", Table(&runs));
        assert!(runs[0].count("steps") > Some(600), "{}", Table(&runs));
        let repeated = "reached: runs repeated because clones share state";
        assert_eq!(runs[0].count(repeated), Some(2));
    }
}

#[test]
fn a_run_that_cannot_be_repeated_ends_when_a_trial_changes_its_machine() {
    let (report, _) = tried(Design::Sharing { is_hashed: true });
    assert_eq!((report.failure, report.steps), (None, 0));
    let campaign = Campaign {
        coverage: report.coverage.into_iter().collect(),
        ..Campaign::default()
    };
    assert!(campaign.assumptions().contains(&Note::SharedState));
}

#[test]
fn a_panic_in_a_trial_leads_to_the_real_one() {
    let (report, trials) = tried(Design::Panicking);
    let checks = checks().simulation("probes", |_| probes(Design::Panicking));
    let simulate = checks.tasks()[0].simulation().expect("a simulation").run;
    assert_eq!(simulate(&Plan::new(aimed_seed(0), 20)), report);
    let Failure { violation, at, .. } = report.failure.expect("a failure");
    // After the faults, requests go to any node without a trial.
    assert!(at < Time::seconds(20), "{at}");
    assert_eq!(
        (&*violation.property, &*violation.reason),
        (NO_PANIC, PANIC)
    );
    assert!(trials > 0);
}

/// The hook belongs to the whole process, so the output is that of another one.
#[test]
fn only_the_real_panic_is_printed() {
    let output = Command::new(std::env::current_exe().expect("this program"))
        .args(["a_panic_in_a_trial_leads_to_the_real_one", "--nocapture"])
        .output()
        .expect("the program runs");
    let text = String::from_utf8_lossy(&output.stderr);
    // The test makes the run twice, once through `Checks`.
    assert_eq!(text.matches(PANIC).count(), 2, "{text}");
}
