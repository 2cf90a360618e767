//! A collector's findings, as its JSON and its metrics show them. Code raises them as [`quorate::node::Finding`].

use crate::Status;
use quorate::node::Severity;
use serde::{Deserialize, Serialize};

/// A [`quorate::node::Finding`] as a collector reports it. It may come from a node of another release.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Finding {
    /// A fixed name for metrics and scripts, such as `node_down`.
    pub kind: String,
    /// The effect.
    pub level: Level,
    /// A description for the operator.
    pub text: String,
}

impl Finding {
    /// Creates a finding.
    pub fn new(kind: &str, level: Level, text: impl Into<String>) -> Finding {
        Finding {
            kind: kind.to_owned(),
            level,
            text: text.into(),
        }
    }
}

impl From<quorate::node::Finding> for Finding {
    /// An unready collector refuses spans. A finding about queries needs [`Finding::new`] with [`Level::Queries`].
    fn from(finding: quorate::node::Finding) -> Finding {
        let level = match finding.severity {
            Severity::Notice => Level::Notice,
            Severity::Degraded => Level::Degraded,
            Severity::Unready => Level::Intake,
            _ => Level::Warning,
        };
        Finding::new(finding.kind, level, finding.message)
    }
}

/// A collector's name for a [`Severity`], which also says which probe fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Level {
    /// The node refuses spans.
    Intake,
    /// The node answers no queries.
    Queries,
    /// The cluster works with less redundancy, and normally recovers by itself.
    Degraded,
    /// There is nothing to do, and nothing to wait for.
    Notice,
    /// An operator is needed. An unknown level of a later release counts as this one.
    #[serde(other)]
    Warning,
}

impl Level {
    /// All levels.
    pub const ALL: [Level; 5] = [
        Level::Intake,
        Level::Queries,
        Level::Degraded,
        Level::Notice,
        Level::Warning,
    ];

    /// The name in JSON and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Level::Intake => "intake",
            Level::Queries => "queries",
            Level::Degraded => "degraded",
            Level::Notice => "notice",
            Level::Warning => "warning",
        }
    }
}

impl Status {
    /// Replaces the findings, and the warnings that are derived from them.
    pub fn set_findings(&mut self, findings: Vec<Finding>) {
        let warnings = findings.iter().filter(|it| it.level == Level::Warning);
        self.warnings = warnings.map(|it| it.text.clone()).collect();
        self.findings = findings;
    }

    /// Whether nothing is wrong, apart from notices. Any one node may then be stopped.
    pub fn is_well(&self) -> bool {
        self.not_ready.is_none()
            && self.slots_under_replicated == 0
            && self.findings.iter().all(|it| it.level == Level::Notice)
    }
}
