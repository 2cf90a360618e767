//! Whether a member counts towards its group's majority: as the member sees itself, and as its leader sees it.

use crate::node::{Finding, OVERDUE, Severity};
use crate::protocol::majority;
use crate::replica::{ChangeError, Replica};
use crate::{Index, NodeId, StateMachine, Wire};
use quorate_raft::Command;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time that members have for acknowledging the entry that precedes a membership change.
const ACKNOWLEDGE_WITHIN: Duration = Duration::from_secs(3);

/// A member that is to leave counts as down if it has not acknowledged that entry within this time.
const LEAVING_WITHIN: Duration = Duration::from_millis(500);

/// The interval at which the leader counts these acknowledgements.
const COUNT_EVERY: Duration = Duration::from_millis(10);

/// An entry that the members must acknowledge before a membership change. It outlasts the call that has appended it, so
/// that callers with a short timeout get a result by repeating their call.
#[derive(Clone, Copy)]
pub(in crate::replica) struct TestEntry {
    index: Index,
    deadline: Instant,
}

impl<S: StateMachine> Replica<S> {
    /// The time for which this member has been trying to reach a position that its leader's log had. The position is
    /// compared once a second, so up to a second is normal under load.
    pub fn lag(&self) -> Duration {
        self.0.position.lag(Instant::now())
    }

    /// The current findings about this replica. The member counts towards the group's majority if neither these nor
    /// [those of its node](crate::Node::findings) are [`Severity::Unready`] or worse. This call does not wait.
    pub fn findings(&self) -> Vec<Finding> {
        let unready = |kind, message: String| Finding::new(kind, Severity::Unready, message);
        let status = self.status();
        let mut findings = Vec::from_iter(self.0.readability.borrow().finding(status.id));
        findings.extend(self.0.versions.finding());
        let Some(leader) = status.leader else {
            findings.push(unready("no_leader", self.why_no_leader().to_string()));
            return findings;
        };
        findings.extend(self.broken_links(leader));
        findings.extend(self.view_finding());
        findings.extend(self.lag_finding());
        findings
    }

    /// The finding `disk_stalled`, `second_cluster`, `copy_unusable` or `lagging`, if this member has one. Its state then does not follow the group,
    /// so a service ends the streams of changes and refuses new ones, and their clients continue at another member. Cheap.
    #[doc(hidden)]
    pub fn stall(&self) -> Option<Finding> {
        let (node, lag) = (self.node(), || self.lag_finding());
        let differs = || {
            let why = self.check_agrees().err()?.to_string();
            Some(Finding::new("copy_unusable", Severity::Unready, why))
        };
        let stall = node.disk_stall().or_else(|| node.second_cluster());
        stall.or_else(differs).or_else(lag)
    }

    fn lag_finding(&self) -> Option<Finding> {
        let seconds = Some(self.lag()).filter(|lag| *lag >= OVERDUE)?.as_secs();
        let status = Some(self.status()).filter(|status| status.leader.is_some())?;
        let (member, applied) = (status.id.0, status.applied.0);
        let message = format!(
            "member {member} is {seconds} s behind the leader's log, and has applied it up to entry {applied}"
        );
        Some(Finding::new("lagging", Severity::Unready, message))
    }

    /// The broken links because of which this member does not count. Two followers without a link cannot elect a leader
    /// together, so only the one with the lower id counts. The members that count can thus all reach each other.
    fn broken_links(&self, leader: NodeId) -> Vec<Finding> {
        let node = self.node();
        let is_needed = |peer| {
            peer == leader
                || (peer < self.id()
                    && node.is_reached_by(peer, leader)
                    && self.0.shared.members().borrow().members.has_vote(peer))
        };
        let silences = node.peer_silences().into_iter();
        let broken = silences.filter(|(peer, silence)| *silence >= OVERDUE && is_needed(*peer));
        Vec::from_iter(
            broken.map(|(peer, silence)| node.broken_link(peer, silence, Severity::Unready)),
        )
    }

    /// Whether a membership change has not begun yet, because the leader waits for the members to acknowledge an entry.
    #[doc(hidden)]
    pub fn is_testing_members(&self) -> bool {
        self.0.test_entry.lock().is_some()
    }
}

impl<S: StateMachine<Command: Wire, Query: Wire>> Replica<S> {
    /// Checks that a majority of `target` durably acknowledges a new entry, and returns the present `voters` that have done
    /// so. A connection proves nothing: it outlasts a power failure by seconds, and a hung disk for ever. New members count,
    /// because they get their votes only after they have caught up.
    ///
    /// With `has_views` the steps of the change depend on which members answer. A majority of `voters` must then answer too,
    /// and those that leave get a moment longer.
    pub(in crate::replica) async fn test_members(
        &self,
        voters: &[NodeId],
        target: &[NodeId],
        has_views: bool,
    ) -> Result<Vec<NodeId>, ChangeError> {
        let entry = self.test_entry().await?;
        let result = loop {
            let acknowledged = self.0.engine.look(|machine| (machine.acknowledged)()).await;
            let acknowledged = acknowledged.map_err(|_| ChangeError::Stopped)?;
            // Without acknowledgements this member no longer leads, or runs a user's protocol that does not report them.
            if acknowledged.is_empty() {
                break Ok(voters.to_vec());
            }
            let has_entry = |id: &NodeId| acknowledged.get(id).is_some_and(|it| *it >= entry.index);
            let counts = |id: &NodeId| !voters.contains(id) || has_entry(id);
            let too_few = |set: &[NodeId]| {
                let (members, answering) = (set.len(), set.iter().filter(|id| counts(id)).count());
                (answering < majority(members))
                    .then_some(ChangeError::TooFew { members, answering })
            };
            let remaining = entry.deadline.saturating_duration_since(Instant::now());
            let awaits_leaving = has_views
                && remaining > ACKNOWLEDGE_WITHIN - LEAVING_WITHIN
                && voters
                    .iter()
                    .any(|id| !target.contains(id) && !has_entry(id));
            match too_few(target).or_else(|| too_few(voters).filter(|_| has_views)) {
                None if !awaits_leaving => {
                    break Ok(voters.iter().copied().filter(has_entry).collect());
                }
                Some(error) if remaining.is_zero() => break Err(error),
                _ => {}
            }
            sleep(COUNT_EVERY).await;
        };
        *self.0.test_entry.lock() = None;
        result
    }

    /// Returns the entry of a call that was given up a moment ago, or else appends one.
    async fn test_entry(&self) -> Result<TestEntry, ChangeError> {
        let earlier = *self.0.test_entry.lock();
        if let Some(entry) = earlier.filter(|it| it.deadline.elapsed() < ACKNOWLEDGE_WITHIN) {
            return Ok(entry);
        }
        let last = self.last_entry().await.map_err(|_| ChangeError::Stopped)?;
        let entry = TestEntry {
            index: last.next(),
            deadline: Instant::now() + ACKNOWLEDGE_WITHIN,
        };
        // Any entry serves. A leader that refuses this one as busy is appending others, and the unused session expires.
        let nonce = self.0.shared.number();
        drop(self.0.relay.request(Command::Open { nonce }, 0));
        *self.0.test_entry.lock() = Some(entry);
        Ok(entry)
    }
}
