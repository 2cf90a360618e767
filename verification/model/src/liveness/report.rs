//! The result of a liveness check.

use crate::{Bound, Stop, Trace, Verdict};
use serde::{Deserialize, Serialize};

/// The result of a liveness check.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LivenessReport {
    /// The protocol.
    pub protocol: String,
    /// The bounds within which behaviours were explored.
    pub bounds: Vec<Bound>,
    /// The assumptions as text: fairness, timing, losses.
    pub assumptions: Vec<String>,
    /// Distinct states.
    pub states: usize,
    /// Distinct steps between them.
    pub edges: usize,
    /// States on the longest of the shortest paths.
    pub depth: usize,
    /// Whether behaviours that leave the bounds were cut off. A property then holds if no behaviour inside them
    /// violates it and the bounds hide no stall; a violation is still real.
    pub cut: bool,
    /// Duration of exploring the graph and deciding the properties.
    pub seconds: f64,
    /// Peak resident memory of the process during the search; `None` if the system does not report it.
    pub peak_rss_bytes: Option<u64>,
    /// Resident memory of the process when the search began.
    pub initial_rss_bytes: Option<u64>,
    /// Why the search ended early, if it did.
    pub stopped: Option<Stop>,
    /// The results for the properties: first under all assumptions, then without those that they are claimed to need.
    pub properties: Vec<LivenessFinding>,
}

/// The result for one liveness property.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LivenessFinding {
    /// The property.
    pub name: String,
    /// The temporal form: *eventually*, *always eventually*, *leads to*, *eventually always*.
    pub form: String,
    /// The assumption that was dropped, if any: the property must then be violated.
    pub without: Option<String>,
    /// The verdict. If an assumption was dropped, a decided verdict is [`Verdict::Refuted`] or [`Verdict::Survived`].
    pub verdict: Verdict,
    /// States of the part of the graph in which a violation could be.
    pub region: usize,
    /// Strongly connected components that were judged there.
    pub components: usize,
    /// Time taken to decide the property.
    pub seconds: f64,
    /// Steps of the lasso, its cycle gone through once.
    pub length: Option<usize>,
    /// The lasso, verified. If the property is undecided, the trace has the [reason](LivenessFinding::reason), and the
    /// steps to a stall that the bounds hide, if there is one.
    pub trace: Option<Trace>,
}

impl LivenessFinding {
    pub(crate) fn undecided(name: &str, form: &str) -> Self {
        LivenessFinding {
            name: name.to_owned(),
            form: form.to_owned(),
            without: None,
            verdict: Verdict::Undecided,
            region: 0,
            components: 0,
            seconds: 0.0,
            length: None,
            trace: None,
        }
    }

    /// Why the property is undecided although the whole bounded graph was explored.
    pub fn reason(&self) -> Option<&str> {
        self.trace.as_ref()?.reason.as_deref()
    }

    /// The property's name, with the dropped assumption if there is one.
    pub fn title(&self) -> String {
        match &self.without {
            Some(without) => format!("{}, without {without}", self.name),
            None => self.name.clone(),
        }
    }
}

impl LivenessReport {
    /// The report before the search.
    pub(crate) fn planned(
        protocol: &str,
        bounds: Vec<Bound>,
        assumptions: Vec<String>,
        properties: Vec<LivenessFinding>,
    ) -> Self {
        LivenessReport {
            protocol: protocol.to_owned(),
            bounds,
            assumptions,
            states: 0,
            edges: 0,
            depth: 0,
            cut: false,
            seconds: 0.0,
            peak_rss_bytes: None,
            initial_rss_bytes: None,
            stopped: None,
            properties,
        }
    }

    /// Whether there are properties, and every verdict is the expected one: they hold, and fail where an assumption was dropped.
    pub fn passed(&self) -> bool {
        let mut findings = self.properties.iter();
        !self.properties.is_empty() && findings.all(|finding| finding.verdict.is_as_it_should_be())
    }

    /// Whether the whole bounded graph was explored.
    pub fn complete(&self) -> bool {
        self.stopped.is_none()
    }

    /// The result for a property under all assumptions.
    pub fn property(&self, name: &str) -> Option<&LivenessFinding> {
        let mut findings = self.properties.iter();
        findings.find(|finding| finding.name == name && finding.without.is_none())
    }

    /// The first result for which the assumption `label` was dropped.
    pub fn without(&self, label: &str) -> Option<&LivenessFinding> {
        let mut findings = self.properties.iter();
        findings.find(|finding| finding.without.as_deref() == Some(label))
    }
}
