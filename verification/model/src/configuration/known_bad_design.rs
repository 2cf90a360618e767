//! A design that is known to be wrong: a check that refutes it has passed.

use crate::report::Bound;
use crate::search::check::check_any;
use crate::search::replay::replay_except;
use crate::system::any::AnyProtocol;
use crate::{
    CheckError, Configuration, Counterexample, Covered, Declared, Explorable, Options, Protocol,
    Replay, ReplayMismatch, Report, Tuning, Verdict,
};
use std::sync::Arc;

/// A protocol that must break a property.
pub struct KnownBadDesign<P> {
    /// The protocol.
    pub protocol: P,
    /// The property that it must break.
    pub breaks: &'static str,
}

impl<P: Protocol> Configuration for KnownBadDesign<P> {
    fn title(&self) -> &str {
        self.protocol.name()
    }

    fn limits(&self) -> Vec<Bound> {
        Configuration::limits(&self.protocol)
    }

    fn description(&self) -> String {
        self.protocol.about()
    }

    fn declared(&self) -> Declared {
        Declared {
            safety: vec![self.breaks.to_owned()],
            must_fail: vec![self.breaks.to_owned()],
            ..Declared::default()
        }
    }

    fn check(self: Box<Self>, options: Options) -> Result<Report, CheckError> {
        let covered = self.check_covered(options, &Tuning::default());
        covered.map(|covered| covered.report)
    }

    fn check_covered(
        self: Box<Self>,
        options: Options,
        tuning: &Tuning,
    ) -> Result<Covered<Report>, CheckError> {
        let covered = check_any(
            AnyProtocol::shared(Arc::new(self.protocol)),
            options,
            tuning,
        )?;
        Ok(Covered {
            report: turned(covered.report, self.breaks),
            ..covered
        })
    }

    fn change_bound(&mut self, name: &str, limit: u64) -> bool {
        self.protocol.set_bound(name, limit)
    }

    fn explorable(self: Box<Self>) -> Explorable {
        Explorable::new(self.protocol).refuted_by(self.breaks)
    }

    fn replay(self: Box<Self>, counterexample: &Counterexample) -> Result<Replay, ReplayMismatch> {
        self.replay_tuned(counterexample, &Tuning::default())
    }

    fn replay_tuned(
        self: Box<Self>,
        counterexample: &Counterexample,
        tuning: &Tuning,
    ) -> Result<Replay, ReplayMismatch> {
        replay_except(
            AnyProtocol::shared(Arc::new(self.protocol)),
            counterexample,
            tuning,
            Some(self.breaks),
        )
    }
}

/// Turns the verdict on the property that must break. The search ends there, so what it left undecided
/// says nothing; what else is violated stays a failure.
fn turned(mut report: Report, breaks: &str) -> Report {
    let refuted = report.violations().any(|property| property.name == breaks);
    for property in &mut report.properties {
        if property.name == breaks {
            property.verdict = match property.verdict {
                Verdict::Violated => Verdict::Refuted,
                Verdict::Holds => Verdict::Survived,
                undecided => undecided,
            };
        }
    }
    if refuted {
        let properties = &mut report.properties;
        properties.retain(|property| property.verdict != Verdict::Undecided);
    }
    report
}
