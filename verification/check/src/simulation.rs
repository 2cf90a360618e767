//! Seeded runs in virtual time, by `quorate-simulator`.

use crate::link::SimulatedLink;
use crate::{
    CheckError, Count, Engine, Evidence, Finding, LinkedSimulation, Progress, Run, Settings, Shard,
    Simulation, Task,
};
use quorate_model::{
    Abandoned, Bound, Category, Counterexample, Coverage, Effect, Replay, ReplayMismatch, Stop,
    Trace, TraceStep, Verdict, Watchdog, What,
};
use quorate_simulator::{
    Campaign, Cause, Consequence, Limits, LoggedEvent, Plan, Random, RunReport, Simulated, Subject,
    campaign, minimise, run,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// How long faults are injected in each run, in virtual seconds.
pub(crate) const SECONDS: u64 = 20;
/// Runs that may be spent on making a failure small.
const MINIMISE_RUNS: usize = 200;
/// How many of the events before a failure are told.
const EVENTS: usize = 40;
/// How often progress is told.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// A run that takes longer than this on the wall clock is taken for an endless loop.
const RUN_TIME_MAX: Duration = Duration::from_secs(600);
/// The name under which a run records the seed that has failed.
const FAILED_SEED: &str = "failed seed";
/// The end of a configuration's name in the counterexample of a simulation, and the beginning of its only step.
const SIMULATED: &str = " (simulated)";
const SEED: &str = "seed ";
const HOLDS: &str = "every invariant after every step; progress once healed";
const MUTANT_IS_FOUND: &str = "the mutant is found";

type Runner = Arc<dyn Fn(&Plan) -> RunReport + Send + Sync>;

/// A protocol in virtual time.
pub(crate) struct SimulationTask {
    /// Its own name on the command line.
    name: Option<&'static str>,
    part: String,
    /// Whether it is broken on purpose, and must be refuted.
    is_mutant: bool,
    runner: Runner,
    shard: Shard,
    link: Option<SimulatedLink>,
}

impl SimulationTask {
    pub(crate) fn new<S: Subject>(
        part: impl Into<String>,
        make: impl Fn(&mut Random) -> S + Send + Sync + 'static,
    ) -> Self {
        SimulationTask {
            name: None,
            part: part.into(),
            is_mutant: false,
            runner: Arc::new(move |plan| run(plan, &make)),
            link: None,
            shard: Shard::default(),
        }
    }

    pub(crate) fn named(protocol: &'static Simulated) -> Self {
        SimulationTask {
            name: Some(protocol.name),
            part: protocol.about.to_owned(),
            is_mutant: protocol.is_mutant,
            runner: Arc::new(protocol.run),
            link: None,
            shard: Shard::default(),
        }
    }

    pub(crate) fn linked(link: LinkedSimulation) -> Self {
        SimulationTask {
            name: Some(link.name),
            part: link.about.to_owned(),
            is_mutant: false,
            runner: Arc::new(link.run),
            link: Some(link.link()),
            shard: Shard::default(),
        }
    }

    /// Marks this simulation as the test of `link`.
    pub(crate) fn of_link(self, link: SimulatedLink) -> Self {
        let link = Some(link);
        SimulationTask { link, ..self }
    }

    fn finding(&self, campaign: &Campaign) -> Finding {
        let failed = campaign.failures.first();
        let (property, verdict) = match (failed, self.is_mutant) {
            (Some(_), true) => (MUTANT_IS_FOUND, Verdict::Refuted),
            (None, true) => (MUTANT_IS_FOUND, Verdict::Survived),
            (Some(report), false) => {
                let failure = report.failure.as_ref();
                let name = failure.map(|failure| failure.violation.property.as_str());
                (name.unwrap_or_default(), Verdict::Violated)
            }
            (None, false) => (
                self.link.as_ref().map_or(HOLDS, |link| link.property),
                Verdict::Holds,
            ),
        };
        Finding {
            property: property.to_owned(),
            verdict,
            length: None,
            evidence: failed
                .filter(|_| verdict == Verdict::Violated)
                .map(|report| Evidence::Trace(self.told(report))),
        }
    }

    /// Runs the seeds, until one fails or a limit is reached.
    fn campaign(&self, seed: u64, runs: u64, settings: &Settings) -> Result<Campaign, Abandoned> {
        let watchdog = Watchdog {
            timeout: settings.timeout,
            rss_max_bytes: None,
            interrupt: Some(Arc::clone(&settings.interrupt)),
            activity_max: RUN_TIME_MAX,
            activities: Arc::default(),
        };
        let (runner, activities) = (Arc::clone(&self.runner), Arc::clone(&watchdog.activities));
        let watched = move |plan: &Plan| {
            let seed = plan.seed;
            let _activity = activities.begin(Box::new(move || format!("the run of seed {seed}")));
            runner(plan)
        };
        let settings = settings.clone();
        watchdog.run(Box::new(move || {
            let limits = Limits {
                seed,
                runs,
                seconds: SECONDS,
                wall: settings.timeout,
                threads: settings.threads,
                go_on: false,
                stop: &settings.interrupt,
            };
            let (begun, reported) = (Instant::now(), AtomicU64::new(0));
            campaign(&watched, limits, &|done| {
                let elapsed = begun.elapsed();
                let period = (elapsed.as_millis() / PROGRESS_INTERVAL.as_millis()) as u64;
                let is_due = reported.fetch_max(period, Ordering::Relaxed) < period;
                if let Some(listener) = settings.progress.as_ref().filter(|_| is_due) {
                    let text = format!("{done} of {runs} runs");
                    listener(&Progress { text, elapsed });
                }
            })
        }))
    }

    /// A failure, made small.
    fn told(&self, report: &RunReport) -> Trace {
        let plan = Plan::new(report.seed, SECONDS);
        let small = minimise(&*self.runner, &plan, MINIMISE_RUNS, EVENTS);
        trace(small.as_ref().map_or(report, |small| &small.report))
    }
}

/// The file for a violation that a simulation has found. The seed determines the whole run.
pub(crate) fn counterexample(run: &Run, finding: &Finding) -> Option<Counterexample> {
    let seed = run.within.iter().find(|bound| bound.name == FAILED_SEED)?;
    Some(Counterexample {
        configuration: format!("{}{SIMULATED}", run.part),
        violates: finding.property.clone(),
        steps: vec![format!("{SEED}{}", seed.limit)],
    })
}

/// The end of a run, in the form of the model's counterexamples.
fn trace(report: &RunReport) -> Trace {
    // Every run begins with the start of each node.
    let first = |event: &&LoggedEvent| event.number <= report.nodes as u64;
    let events: Vec<&LoggedEvent> = report.events.iter().skip_while(first).collect();
    let row = |number: u64| {
        let row = events.iter().position(|event| event.number == number);
        row.map_or(0, |row| row + 1)
    };
    let mut reason = report.outcome();
    for fault in &report.faults {
        reason += &format!("\nfault {fault}");
    }
    Trace {
        nodes: report.ids.iter().map(ToString::to_string).collect(),
        reason: Some(reason),
        steps: events.iter().map(|event| step(event, &row)).collect(),
        in_flight: Vec::new(),
        cycle: None,
    }
}

fn step(event: &LoggedEvent, row: &dyn Fn(u64) -> usize) -> TraceStep {
    let effects = event.effects.iter().cloned().map(|effect| match effect {
        Consequence::Persisted(record) => Effect::Persisted(record),
        Consequence::Durable(record) => Effect::Durable(record),
        Consequence::Output(output) => Effect::Told(output),
        Consequence::Sent { to, message } => Effect::Sent {
            to: to.to_string(),
            message,
        },
    });
    TraceStep {
        at: Some(event.at.to_string()),
        node: event.node.to_string(),
        what: match event.cause.clone() {
            Cause::Start => What::Recover,
            Cause::Command { client, command } => What::Request {
                client: u8::try_from(client).unwrap_or(u8::MAX),
                label: command,
            },
            Cause::Receive {
                from,
                message,
                sent_in,
            } => What::Deliver {
                from: from.to_string(),
                message,
                sent_in: row(sent_in),
                stays: false,
            },
            Cause::Timeout(timer) => What::Timeout { timer },
            Cause::Sync => What::Sync,
            Cause::Crash => What::Crash { lost: Vec::new() },
            Cause::LoseDisk => What::LoseDisk,
        },
        effects: effects.collect(),
        notices: Vec::new(),
        now: None,
        application: None,
    }
}

impl Task for SimulationTask {
    fn engine(&self) -> Engine {
        Engine::Simulation
    }

    fn part(&self) -> &str {
        &self.part
    }

    fn within(&self) -> Vec<Bound> {
        vec![Bound {
            name: "virtual seconds of faults a run".to_owned(),
            limit: SECONDS,
        }]
    }

    /// A mutant is not split, because a shard with few seeds might not find it. Nor might they take every action of
    /// the rules.
    fn split(&mut self, shard: Shard) -> bool {
        let can_split = !self.is_mutant && self.link.is_none();
        if can_split {
            self.shard = shard;
        }
        can_split
    }

    fn is_linked(&self) -> bool {
        self.link.is_some()
    }

    fn simulation(&self) -> Option<Simulation<'_>> {
        Some(Simulation {
            name: self.name,
            run: &*self.runner,
            is_mutant: self.is_mutant,
        })
    }

    fn replay(
        self: Box<Self>,
        counterexample: &Counterexample,
    ) -> Option<Result<Replay, ReplayMismatch>> {
        if counterexample.configuration.strip_suffix(SIMULATED) != Some(&self.part) {
            return None;
        }
        let step = counterexample.steps.first().cloned().unwrap_or_default();
        let Some(seed) = step.strip_prefix(SEED).and_then(|seed| seed.parse().ok()) else {
            return Some(Err(ReplayMismatch::Step {
                number: 1,
                step,
                states: 0,
            }));
        };
        let report = (self.runner)(&Plan::new(seed, SECONDS));
        let steps = usize::try_from(report.steps).unwrap_or(usize::MAX);
        Some(Ok(match report.failure {
            Some(_) => Replay::Violated(self.told(&report)),
            None => Replay::Passed {
                taken: steps,
                prevented: None,
                states: steps,
            },
        }))
    }

    fn run(self: Box<Self>, settings: &Settings) -> Result<Run, CheckError> {
        if settings.threads == 0 {
            return Err(CheckError::NoThreads);
        }
        let (seed, runs) = match &self.link {
            Some(link) => (settings.seed, (link.runs)(settings.runs)),
            None => self.shard.seeds(settings.seed, settings.runs),
        };
        let begun = Instant::now();
        let (campaign, stuck) = match self.campaign(seed, runs, settings) {
            Ok(campaign) => (campaign, None),
            Err(Abandoned::Panicked(text)) => return Err(CheckError::Worker(text)),
            Err(Abandoned::Stuck(_, reason)) => (Campaign::default(), reason),
        };
        let mut finding = self.finding(&campaign);
        finding.evidence = finding.evidence.or(stuck.map(Evidence::Text));
        if campaign.runs == 0 {
            finding.verdict = Verdict::Undecided;
        }
        let stopped = match finding.verdict {
            Verdict::Violated => Some(Stop::Violation),
            Verdict::Refuted => None,
            _ if campaign.runs == runs => None,
            _ if settings.is_interrupted() => Some(Stop::Interrupted),
            _ => Some(Stop::Time),
        };
        let mut within = self.within();
        within.push(Bound {
            name: "first seed".to_owned(),
            limit: seed,
        });
        if let (Some(failed), Verdict::Violated) = (campaign.failures.first(), finding.verdict) {
            within.push(Bound {
                name: FAILED_SEED.to_owned(),
                limit: failed.seed,
            });
        }
        let mut findings = vec![finding];
        findings.extend(self.link.iter().flat_map(|link| (link.findings)(&campaign)));
        let counts = &campaign.counts;
        let run = Run {
            protocol: String::new(),
            engine: Engine::Simulation,
            part: self.part.clone(),
            within,
            assumed: Vec::new(),
            counts: vec![
                Count::new("runs", campaign.runs),
                Count::new("virtual seconds", campaign.lasted.as_seconds() as u64),
                Count::new("steps", campaign.steps),
                Count::new("faults", counts.total_faults()),
                Count::new("crashes", counts.crashes),
            ],
            seconds: begun.elapsed().as_secs_f64(),
            peak_rss_bytes: None,
            initial_rss_bytes: None,
            stopped,
            findings,
        };
        Ok(run.with_coverage(&coverage(&campaign)))
    }
}

fn coverage(campaign: &Campaign) -> Coverage {
    let mut coverage = Coverage::default();
    for (kind, count) in &campaign.counts.faults {
        coverage.add(Category::Fault, kind.name(), *count);
    }
    for (name, count) in &campaign.coverage {
        coverage.add(Category::Reached, name, *count);
    }
    coverage
}
