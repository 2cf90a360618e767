//! The findings that the members report about themselves, and their effect on the verdict.

use quorate::node::Severity;
use quorate_client::FindingStatus;

use super::{MemberStatus, Survey};

/// The kinds that a member's line or the verdict already describes.
const DESCRIBED_ELSEWHERE: &[&str] = &[
    "no_leader",
    "copy_unusable",
    "work_stalled",
    "disk_short",
    "memory_short",
];

/// A level of a later release counts as [`Severity::Unready`].
fn severity(finding: &FindingStatus) -> Severity {
    let known = Severity::ALL
        .iter()
        .find(|it| it.name() == finding.severity);
    known.copied().unwrap_or(Severity::Unready)
}

impl MemberStatus {
    /// The member's findings, the most severe first.
    pub fn findings(&self) -> &[FindingStatus] {
        &self.details.findings
    }
}

impl Survey {
    /// The findings of the members that answer, each with its member. The link to a member that does not answer is left
    /// out, because that member is reported itself.
    fn findings(&self) -> impl Iterator<Item = (u32, &FindingStatus)> {
        let members = self.answering_members().into_iter();
        let all = members.flat_map(|(id, seen)| seen.findings().iter().map(move |it| (id, it)));
        all.filter(|(_, it)| {
            it.peer
                .is_none_or(|peer| self.answers(peer) && self.counts(peer))
        })
    }

    /// Describes the most severe finding, if it has at least the severity `least`.
    pub(super) fn worst_finding(&self, least: Severity) -> Option<String> {
        let relevant = self.findings().filter(|(_, it)| severity(it) >= least);
        relevant
            .min_by_key(|(_, it)| std::cmp::Reverse(severity(it)))
            .map(describe)
    }

    /// Describes the reason why `member` is not ready, if it reports one.
    pub(super) fn why_unready(&self, member: u32) -> Option<&str> {
        let mut own = self.findings().filter(|(id, _)| *id == member);
        let (_, finding) = own.find(|(_, it)| severity(it) >= Severity::Unready)?;
        Some(&finding.message)
    }

    /// Describes the services that are stopped in a membership change, unless they work on a majority.
    pub(super) fn stopped_view(&self, leader: u32) -> Option<String> {
        let stopped = || self.findings().filter(|(_, it)| it.kind == "view_stopped");
        let mut working = self.answering_members();
        working.retain(|id, _| self.counts(*id) && stopped().all(|(other, _)| other != *id));
        let first = stopped()
            .next()
            .filter(|_| working.len() < self.needed_by(leader));
        first.map(describe)
    }

    pub(super) fn finding_warnings(&self) -> impl Iterator<Item = String> {
        let findings = self.findings();
        let further = findings.filter(|(_, it)| !DESCRIBED_ELSEWHERE.contains(&it.kind.as_str()));
        further.map(describe)
    }
}

fn describe((id, finding): (u32, &FindingStatus)) -> String {
    let member = format!("member {id}");
    match finding.message.contains(&format!("{member} ")) {
        true => finding.message.clone(),
        false => format!("{member}: {}", finding.message),
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::survey;
    use super::*;

    fn finding(severity: &str, peer: Option<u32>) -> FindingStatus {
        let mut finding = FindingStatus::default();
        (finding.severity, finding.peer) = (severity.to_owned(), peer);
        finding.message = "trouble".to_owned();
        finding
    }

    #[test]
    fn the_severity_of_a_finding_decides_which_verdicts_fail() {
        for (severity, works, works_with_all) in [
            ("notice", true, true),
            ("degraded", true, false),
            ("unready", true, false),
            ("of a later release", true, false),
            ("critical", false, false),
        ] {
            let mut survey = survey(&[(1, 2, 1), (2, 2, 1), (3, 2, 1)]);
            survey.members[2].details.findings = vec![finding(severity, None)];
            assert_eq!(survey.verdict().is_ok(), works, "{severity}");
            assert_eq!(
                survey.verdict_of_all().is_ok(),
                works_with_all,
                "{severity}"
            );
            assert_eq!(survey.warnings(), ["member 3: trouble"]);
        }
    }

    #[test]
    fn a_stopped_view_fails_the_verdict_unless_a_majority_has_settled() {
        let mut survey = survey(&[(1, 2, 1), (2, 2, 1), (3, 2, 1)]);
        let mut stopped = finding("degraded", None);
        stopped.kind = "view_stopped".to_owned();
        survey.members[2].details.findings = vec![stopped];
        assert!(survey.verdict().is_ok());
        survey.members[1].answer = Err("stopped".to_owned());
        assert_eq!(survey.verdict(), Err("member 3: trouble".to_owned()));
    }

    #[test]
    fn the_link_to_a_stopped_member_is_no_warning() {
        let mut survey = survey(&[(1, 2, 1), (2, 2, 1), (3, 2, 1)]);
        survey.members[0].details.findings = vec![finding("degraded", Some(3))];
        assert_eq!(survey.warnings().len(), 1);
        survey.members[2].answer = Err("stopped".to_owned());
        assert!(survey.warnings().is_empty());
    }
}
