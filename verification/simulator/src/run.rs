//! One run of a protocol.

use crate::driver::Driver;
use crate::durations::{Durations, TimerLog};
use crate::encoding::Encoding;
use crate::fault::{self, Fault, Injected, Kind};
use crate::journal::{Journal, Keep};
use crate::quiet::quietly;
use crate::report::{Failure, RunReport, progress_counter};
use crate::scramble::{AIMED, SCRAMBLED, Tempo, is_aimed, is_scrambled};
use crate::stated::Stated;
use crate::subject::{Subject, Violation};
use crate::trial::{Account, LARGE, REPEATED, SHARED};
use crate::world::aimed::Aimed;
use crate::world::{Streams, World};
use crate::{Random, Time};
use quorate_machine::Machine;
use quorate_model::{NO_PANIC, panic_text};
use quorate_wire::Wire;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The end of the reason of a failure that follows damage for which the subject has not asked.
const AFTER_REPAIR: &str = "; earlier, damaged records were replaced by the result of `Machine::repair` or `Machine::restore`, \
                            which a scenario's `losing_disks(0)` or `without_repairs()` turns off";

/// The end of the reason of a failure that follows a crash, if the searches of the same model have none.
pub const UNBOUNDED_CRASHES: &str = "`crashes: 0` bounds only searches; to exclude crashes from simulations too, use `never_crashing`";

/// The parameters of one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The seed of every random choice. It also says whether the run is [scrambled](crate#scrambled-runs) or
    /// [aimed](crate#aimed-runs).
    pub seed: u64,
    /// How long faults are injected, in virtual seconds.
    pub seconds: u64,
    /// Only these faults, by their numbers; all of them by default.
    pub only: Option<Vec<usize>>,
    /// Faults end here, if that is before [`Plan::seconds`].
    pub until: Option<Time>,
    /// The part of the log that is kept.
    pub keep: Keep,
}

impl Plan {
    /// The whole run of a seed, without a log.
    pub fn new(seed: u64, seconds: u64) -> Self {
        Plan {
            seed,
            seconds,
            only: None,
            until: None,
            keep: Keep::Nothing,
        }
    }

    /// When faults end.
    pub fn end(&self) -> Time {
        let end = Time::seconds(self.seconds);
        self.until.map_or(end, |until| until.min(end))
    }

    /// The random numbers from which the subject of the run is drawn.
    #[doc(hidden)]
    pub fn subject_stream(&self) -> Random {
        Random::new(self.seed, 1)
    }

    /// The faults, as far as the plan has them.
    fn faults(
        &self,
        nodes: usize,
        script: Option<Vec<(Range<Time>, Fault)>>,
        tempo: Option<Tempo>,
        stated: &Stated,
        tolerates: &dyn Fn(Kind) -> bool,
    ) -> Vec<Injected> {
        let mut random = Random::new(self.seed, 2);
        let whole = Time::seconds(self.seconds);
        let with_stated = |drawn| stated.schedule(drawn, &mut Random::new(self.seed, 11), whole);
        let mut faults = match (script, tempo) {
            (Some(script), _) => fault::numbered(
                script
                    .into_iter()
                    .map(|(at, fault)| (at.start, at.end, fault)),
            ),
            (None, Some(tempo)) => with_stated(tempo.schedule(&mut random, nodes, whole)),
            (None, None) => with_stated(fault::schedule(&mut random, nodes, whole)),
        };
        let end = self.end();
        faults.retain_mut(|injected| {
            injected.until = injected.until.min(end);
            let wanted = self.only.as_ref();
            let wanted = wanted.is_none_or(|only| only.contains(&injected.number));
            let is_possible = tolerates(injected.fault.kind()) && stated.allows(&injected.fault);
            wanted && injected.from < end && is_possible
        });
        faults
    }
}

/// Runs a plan, as [`run`] does for a protocol of one's own.
pub type Runner = dyn Fn(&Plan) -> RunReport + Sync;

/// Runs the protocol that `make` draws from the seed.
pub fn run<S: Subject>(plan: &Plan, make: impl FnOnce(&mut Random) -> S) -> RunReport {
    let subject = make(&mut plan.subject_stream());
    run_once(plan, subject, None, None, Account::default()).0
}

/// [`run`] in which messages and records pass through their [`Wire`] encoding, and must come out equal.
pub fn run_encoded<S>(plan: &Plan, make: impl FnOnce(&mut Random) -> S) -> RunReport
where
    S: Subject<Machine: Machine<Message: Wire, Record: Wire>>,
{
    let subject = make(&mut plan.subject_stream());
    let encoding = Some(Encoding::default());
    run_once(plan, subject, encoding, None, Account::default()).0
}

/// Runs the subject that `make` returns, and also returns it as it is at the end. Adds the run to `durations`, unless it fails.
/// If a trial on a clone may have caused a failure, or has ended the run, the result is that of a repetition without trials.
pub fn run_measured<S: Subject>(
    plan: &Plan,
    make: &dyn Fn() -> S,
    encoding: Option<Encoding<S::Machine>>,
    durations: &mut Durations,
) -> (RunReport, S) {
    let mut run = |account| run_once(plan, make(), encoding, Some(&mut *durations), account);
    // A panic is printed only once the repetition has confirmed it.
    let has_trials = is_aimed(plan.seed) && S::Machine::ALLOWS_TRIALS;
    let first = has_trials.then(|| quietly(|| run(Account::default())));
    let Some((first, subject, account)) = first.flatten() else {
        let (report, subject, _) = run(Account::default());
        return (report, subject);
    };
    if first.failure.is_none() && !account.is_spoiled {
        return (first, subject);
    }
    let (mut report, subject, _) = run(account.for_repetition());
    let end = |report: &RunReport| (report.steps, report.failure.is_some());
    if end(&report) != end(&first) {
        report.coverage.push((REPEATED, 1));
    }
    (report, subject)
}

fn run_once<S: Subject>(
    plan: &Plan,
    subject: S,
    encoding: Option<Encoding<S::Machine>>,
    durations: Option<&mut Durations>,
    trials: Account,
) -> (RunReport, S, Account) {
    let stream = |number| Random::new(plan.seed, number);
    let ids = subject.nodes().to_vec();
    let nodes = ids.len();
    let script = subject.scripted_faults();
    let tempo = (is_scrambled(plan.seed) && script.is_none())
        .then(|| Tempo::draw(&mut stream(10), is_aimed(plan.seed)));
    let (stated, is_scripted) = (Stated::of(&subject, stream(8)), script.is_some());
    let faults = plan.faults(nodes, script, tempo, &stated, &|kind| {
        subject.tolerates(kind)
    });
    let streams = Streams {
        network: stream(3),
        disks: stream(4),
        timers: stream(5),
        turns: stream(6),
        clients: stream(7),
        core: stream(8),
    };
    let mut driver = Driver::draw(stream(9), subject.varies_driver(), encoding, tempo);
    if durations.is_some() {
        let has_jumps = subject.clocks_jump() && subject.tolerates(Kind::Jump);
        let is_drift_stated = subject.drift_percent().is_some();
        driver.timers = Some(TimerLog::new(plan.end(), has_jumps, is_drift_stated));
    }
    let journal = Journal::new(plan.keep);
    let aimed = Aimed::new(nodes, stream(12), stream(13), trials);
    let mut world = World::new(subject, faults.clone(), streams, aimed, journal, driver);
    let end = plan.end();
    // A machine that panics has a failure like any other.
    let outcome = catch_unwind(AssertUnwindSafe(|| world.run(end, &stated)));
    let mut violation = match outcome {
        Ok(outcome) => outcome.err(),
        Err(payload) => Some(Violation::new(NO_PANIC, panic_text(&*payload))),
    };
    if let Some(violation) = violation.as_mut().filter(|_| world.has_tried_repair()) {
        violation.reason += AFTER_REPAIR;
    }
    let is_unexpected = world.counts.crashes > 0 && world.subject.is_searched_without_crashes();
    if let Some(violation) = violation.as_mut().filter(|_| is_unexpected) {
        // The first line of a panic's message identifies the failure.
        violation.reason += if violation.property == NO_PANIC {
            "\n"
        } else {
            "; "
        };
        violation.reason += UNBOUNDED_CRASHES;
    }
    let mut coverage = world.subject.coverage();
    coverage.extend(stated.coverage(&ids, world.stayed_down.len(), is_scripted));
    if world.subject.damages_records() {
        coverage.extend(world.repairs.coverage());
    }
    coverage.extend(world.driver.coverage());
    coverage.extend(tempo.map(|tempo| (tempo.aim.map_or(SCRAMBLED, |_| AIMED), 1)));
    coverage.extend(world.aimed.trials.is_spoiled.then_some((SHARED, 1)));
    coverage.extend(world.aimed.trials.was_too_large.then_some((LARGE, 1)));
    if world.has_settled {
        for name in world.subject.judged_liveness() {
            coverage.push((progress_counter(name), 1));
        }
    }
    // A seed's schedule also contains the faults that the subject ignores.
    let loses_disks = world.subject.loses_disks() || world.subject.damages_records();
    if !loses_disks && !world.has_tried_repair() {
        world.counts.discount(Kind::LostDisk);
    }
    if !world.subject.clocks_jump() {
        world.counts.discount(Kind::Jump);
    }
    if let Some(durations) = durations.filter(|_| violation.is_none()) {
        durations.add(world.take_durations().unwrap_or_default());
    }
    let (log, events, digest) = world.journal.finish();
    let report = RunReport {
        seed: plan.seed,
        nodes,
        ids,
        lasted: world.now,
        steps: world.steps,
        counts: world.counts,
        coverage,
        faults,
        log,
        events,
        digest,
        failure: violation.map(|violation| Failure {
            violation,
            step: world.steps,
            at: world.now,
        }),
    };
    (report, world.subject, world.aimed.trials)
}
