//! A design that is known to be wrong: a check that refutes it has passed.

use crate::{Configuration, Protocol, Report, SafetyCheck, Verdict};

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

    fn into_check(self: Box<Self>) -> SafetyCheck {
        SafetyCheck {
            breaks: Some(self.breaks),
            ..SafetyCheck::new(self.protocol)
        }
    }
}

/// Makes a violation of `breaks` a refutation, and its absence a failure. The search ends at that violation, so the undecided
/// properties are then omitted. Any other violation remains a failure.
pub(super) fn judge_refutation(report: &mut Report, breaks: &str) {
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
}
