//! Whether a member is fit to lead, derived from its [findings](super::findings).
//!
//! Each member judges itself, and sends the result in its answers to [probes](super::probes). A leader resigns only if it is
//! [`Fitness::Unfit`] and its successor is [`Fitness::Fit`]. Time lies between the two, so the leadership stays where it is if
//! all members are unfit, and does not follow a finding that comes and goes. A leader that lacks room refuses all writes, so it
//! also accepts a successor on probation.

use super::{Finding, Node, Severity};
use parking_lot::Mutex;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::Instant;

/// A finding must last this long. When clients fill all volumes at once, the leader has the others' reports by then.
const UNFIT_AFTER: Duration = Duration::from_secs(2);

/// The time without such a finding after which a member is fit again.
const PROBATION_MIN: Duration = Duration::from_secs(10);

/// Each further resignation multiplies the probation, because the leadership itself may be what makes a member unfit.
const PROBATION_FACTOR: u32 = 4;
const PROBATION_MAX: Duration = Duration::from_secs(600);

/// A resignation no longer counts after this time.
const FORGET_AFTER: Duration = Duration::from_secs(3600);

/// How suitable a member is as a leader, from the worst to the best. The numbers are sent to peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
pub(crate) enum Fitness {
    Unfit = 1,
    /// The member's finding is new, or has ended only recently. It keeps its role, and gets no further one.
    Doubtful = 2,
    Fit = 3,
}

impl Finding {
    /// Whether clients would be served better by a leader that lacks this finding.
    fn makes_unfit(&self) -> bool {
        match self.kind {
            "disk_short" | "memory_short" | "certificate_expired" => true,
            // These findings and a broken link do not show which member is at fault. Elections deal with them.
            "no_leader" | "lagging" => false,
            _ => self.severity >= Severity::Unready && self.peer.is_none(),
        }
    }

    /// Whether the member lacks room.
    pub(crate) fn is_shortage(&self) -> bool {
        matches!(self.kind, "disk_short" | "memory_short")
    }
}

/// The state from which a node derives its own [`Fitness`].
#[derive(Default)]
pub(super) struct Assessment {
    /// See [`Node::derive_fitness_from`].
    of_program: OnceLock<Box<dyn Fn() -> Vec<Finding> + Send + Sync>>,
    history: Mutex<History>,
}

#[derive(Default)]
struct History {
    /// The beginning of the present finding.
    unfit_since: Option<Instant>,
    probation_end: Option<Instant>,
    /// The time of the latest resignation, and the probation that follows from it.
    resigned: Option<(Instant, Duration)>,
}

impl History {
    fn assess(&mut self, has_finding: bool, now: Instant) -> Fitness {
        self.unfit_since = has_finding.then(|| self.unfit_since.unwrap_or(now));
        match self.unfit_since {
            Some(since) if now >= since + UNFIT_AFTER => {
                self.probation_end = Some(now + self.probation(now).unwrap_or(PROBATION_MIN));
                Fitness::Unfit
            }
            None if self.probation_end.is_none_or(|end| now >= end) => Fitness::Fit,
            _ => Fitness::Doubtful,
        }
    }

    fn probation(&self, now: Instant) -> Option<Duration> {
        let (at, probation) = self.resigned?;
        (now < at + FORGET_AFTER).then_some(probation)
    }

    /// All groups that are handed over during one finding count as one resignation.
    fn note_resignation(&mut self, now: Instant) {
        let latest = self.resigned.map(|(at, _)| at);
        if latest < self.unfit_since {
            let longer = |earlier: Duration| PROBATION_MAX.min(earlier * PROBATION_FACTOR);
            let probation = self.probation(now).map_or(PROBATION_MIN, longer);
            (self.resigned, self.probation_end) = (Some((now, probation)), Some(now + probation));
        }
    }
}

impl Node {
    /// Lets the findings of a whole program decide, beside the node's own, whether this member is fit to lead. `list` is
    /// called a few times a second. It must not block, and must not hold this node. Only the first call has an effect.
    #[doc(hidden)]
    pub fn derive_fitness_from(&self, list: Box<dyn Fn() -> Vec<Finding> + Send + Sync>) {
        self.0.assessment.of_program.get_or_init(|| list);
    }

    /// This member's fitness, and the finding that impairs it now. That is a shortage only if there is no other.
    pub(crate) fn fitness(&self) -> (Fitness, Option<Finding>) {
        let Assessment {
            of_program,
            history,
        } = &self.0.assessment;
        let further = of_program.get().into_iter().flat_map(|list| list());
        let findings = self.own_findings().into_iter().chain(further);
        let finding = findings
            .filter(Finding::makes_unfit)
            .min_by_key(Finding::is_shortage);
        let fitness = history.lock().assess(finding.is_some(), Instant::now());
        (fitness, finding)
    }

    /// Records that this member has handed a group over because it is unfit.
    pub(crate) fn note_resignation(&self) {
        let history = &self.0.assessment.history;
        history.lock().note_resignation(Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeId;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn only_findings_that_another_leader_would_cure_make_unfit() {
        use Severity::{Critical, Degraded, Notice, Unready};
        for (kind, severity, expected) in [
            ("disk_short", Degraded, true),
            ("memory_short", Degraded, true),
            ("certificate_expired", Degraded, true),
            ("disk_stalled", Unready, true),
            ("store_damaged", Critical, true),
            ("certificate_expiring", Notice, false),
            ("disk_slow", Notice, false),
            ("damage", Degraded, false),
            ("no_leader", Unready, false),
            ("lagging", Unready, false),
        ] {
            let finding = Finding::new(kind, severity, "");
            assert_eq!(finding.makes_unfit(), expected, "{kind}");
        }
        let mut link = Finding::new("link_broken", Unready, "");
        link.peer = Some(NodeId(2));
        assert!(!link.makes_unfit());
    }

    #[test]
    fn a_brief_finding_neither_makes_unfit_nor_begins_a_probation() {
        let (mut history, mut now) = (History::default(), Instant::now());
        for has_finding in [true, true, false].repeat(3) {
            now += SECOND;
            let expected = [Fitness::Fit, Fitness::Doubtful][usize::from(has_finding)];
            assert_eq!(history.assess(has_finding, now), expected);
        }
    }

    #[test]
    fn the_probation_grows_with_each_resignation_until_those_are_forgotten() {
        let (mut history, mut now) = (History::default(), Instant::now());
        for (pause_s, groups, probation_s) in [
            (0, 0, 10),
            (0, 3, 10),
            (0, 3, 40),
            (0, 0, 40),
            (0, 1, 160),
            (0, 1, 600),
            (0, 1, 600),
            (3600, 1, 10),
        ] {
            now += SECOND * pause_s;
            assert_eq!(history.assess(true, now), Fitness::Doubtful);
            now += UNFIT_AFTER;
            assert_eq!(history.assess(true, now), Fitness::Unfit);
            (0..groups).for_each(|_| history.note_resignation(now));
            now += SECOND * probation_s;
            assert_eq!(history.assess(false, now - SECOND), Fitness::Doubtful);
            assert_eq!(history.assess(false, now), Fitness::Fit);
        }
    }
}
