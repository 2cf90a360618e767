//! Every fair behaviour within bounds, by `quorate-fair` through `quorate-model`.

use crate::safety::{memory, options};
use crate::{CheckError, Count, Engine, Evidence, Finding, Run, Settings, Task};
use quorate_model::note::Note;
use quorate_model::{
    Bound, Counterexample, Declared, Explorable, LivenessCheck, LivenessFinding, LivenessReport,
    Progress, Replay, ReplayMismatch, Tuning, Verdict,
};

/// A configuration whose fair behaviours are all judged.
pub(crate) struct LivenessTask(Box<dyn LivenessCheck>, Tuning);

impl LivenessTask {
    pub(crate) fn new(configuration: Box<dyn LivenessCheck>) -> Self {
        LivenessTask(configuration, Tuning::default())
    }
}

impl Task for LivenessTask {
    fn engine(&self) -> Engine {
        Engine::Liveness
    }

    fn part(&self) -> &str {
        self.0.title()
    }

    fn within(&self) -> Vec<Bound> {
        self.1.replace_limits(self.0.limits())
    }

    fn set_bound(&mut self, name: &str, limit: u64) -> bool {
        self.0.change_bound(name, limit) || self.1.set_bound(name, limit)
    }

    fn declared(&self) -> Declared {
        self.0.declared()
    }

    fn tuning_mut(&mut self) -> Option<&mut Tuning> {
        Some(&mut self.1)
    }

    fn liveness_explorable(self: Box<Self>) -> Option<Explorable> {
        Some(self.0.liveness_explorable().tuned(&self.1))
    }

    fn replay(
        self: Box<Self>,
        counterexample: &Counterexample,
    ) -> Option<Result<Replay, ReplayMismatch>> {
        let is_own = self.0.title() == counterexample.configuration;
        is_own.then(|| self.0.replay_liveness(counterexample, &self.1))
    }

    fn run(self: Box<Self>, settings: &Settings) -> Result<Run, CheckError> {
        let options = options(settings, &self.1, told);
        self.0
            .check_liveness_covered(options, &self.1)
            .map(Run::from)
    }
}

fn told(progress: &Progress, queued: usize) -> String {
    format!(
        "{} states, {queued} queued, {} edges, {:.0}/s{}",
        progress.unique,
        progress.states,
        progress.rate,
        memory(progress),
    )
}

/// The property; with the configuration, if that one is without something that is needed.
fn title(finding: &LivenessFinding, part: &str) -> String {
    match finding.verdict {
        Verdict::Refuted | Verdict::Survived if finding.without.is_none() => {
            format!("{} ({part})", finding.name)
        }
        _ => finding.title(),
    }
}

impl From<LivenessReport> for Run {
    fn from(report: LivenessReport) -> Self {
        let findings = report.properties.into_iter().map(|one| Finding {
            property: title(&one, &report.protocol),
            verdict: one.verdict,
            length: one.length,
            evidence: one.trace.map(|trace| Evidence::of(one.verdict, trace)),
        });
        let findings = findings.collect();
        let mut assumed = report.assumptions;
        if report.cut {
            assumed.push(Note::CutOff.into());
        }
        Run {
            protocol: String::new(),
            engine: Engine::Liveness,
            part: report.protocol,
            within: report.bounds,
            assumed,
            counts: vec![
                Count::new("states", report.states as u64),
                Count::new("edges", report.edges as u64),
                Count::new("depth", report.depth as u64),
            ],
            seconds: report.seconds,
            peak_rss_bytes: report.peak_rss_bytes,
            initial_rss_bytes: report.initial_rss_bytes,
            stopped: report.stopped,
            findings,
        }
    }
}
