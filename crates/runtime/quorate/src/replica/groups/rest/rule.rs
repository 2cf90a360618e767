//! Whether one replica rests. Like the table, this part has no I/O and reads no clock.

use super::table::{Mark, Table};
use crate::{GroupId, NodeId};
use std::time::Duration;
use tokio::time::Instant;

/// The facts about a replica's protocol that the rule needs.
pub(super) trait Facts {
    /// The term, and the end of the log.
    fn mark(&self) -> Mark;

    /// Whether the whole log is committed.
    fn is_applied(&self) -> bool;

    fn leader(&self) -> Option<NodeId>;

    /// The round of reads, if this member leads. The following methods are called only then.
    fn round(&self) -> Option<u64>;

    /// Whether no request, hand-over or change of members is under way.
    fn is_idle(&self) -> bool;

    /// Whether `holds` for each member, whose second argument says if that member has the whole log.
    fn all_members(&self, holds: impl Fn(NodeId, bool) -> bool) -> bool;

    fn is_member(&self, node: NodeId) -> bool;

    fn is_quorum(&self, counts: impl Fn(NodeId) -> bool) -> bool;
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Rule {
    me: NodeId,
    pub(super) group: GroupId,
    idle_after: Duration,
    two_quorum_checks: Duration,
    /// The end of the log and the read round at the leader's last turn. Every request changes one of them.
    activity: (Mark, u64),
    /// [`Table::arrivals`] at the leader's last turn.
    arrivals: u64,
    pub(super) awake_until: Instant,
    /// The leader under which this follower rests.
    pub(super) leader: Option<NodeId>,
}

impl Rule {
    /// The rule of the member `me`, whose election timeouts lie between `shortest` and `longest`.
    pub(super) fn new(
        me: NodeId,
        group: GroupId,
        (shortest, longest): (Duration, Duration),
        now: Instant,
    ) -> Self {
        Rule {
            me,
            group,
            idle_after: shortest,
            two_quorum_checks: 2 * longest,
            activity: Default::default(),
            arrivals: 0,
            awake_until: now,
            leader: None,
        }
    }

    /// Decides at the end of a turn whether the replica's timers stand still.
    pub(super) fn rests(&mut self, table: &mut Table, facts: &impl Facts, now: Instant) -> bool {
        let (mark, is_applied) = (facts.mark(), facts.is_applied());
        let leads = match facts.round() {
            Some(round) if table.is_enabled() && !table.is_down(self.group) => {
                self.leader_rests(table, facts, (mark, round), now) && is_applied
            }
            _ => false,
        };
        table.lead(self.group, leads.then_some(mark));
        let known = facts.leader().filter(|_| is_applied);
        self.leader = table.follow(self.group, known.map(|leader| (leader, mark)));
        leads || self.leader.is_some()
    }

    fn leader_rests(
        &mut self,
        table: &mut Table,
        facts: &impl Facts,
        activity: (Mark, u64),
        now: Instant,
    ) -> bool {
        let askers = table.take_askers(self.group);
        let is_asked = askers.into_iter().any(|peer| facts.is_member(peer));
        if std::mem::replace(&mut self.activity, activity) != activity || is_asked {
            self.awake_until = self.awake_until.max(now + self.idle_after);
        }
        // A node that returns may not run the group. The leader must find that out before it hands over to that node.
        if std::mem::replace(&mut self.arrivals, table.arrivals()) != table.arrivals() {
            self.awake_until = now + self.two_quorum_checks;
        }
        let is_alive = |member| member == self.me || table.is_alive(member, self.group);
        let needs_nothing = |member, has_log| match is_alive(member) {
            true => has_log,
            // A connected node that does not count runs too few groups, or its replica is down.
            false => !table.is_connected(member),
        };
        now >= self.awake_until
            && facts.is_idle()
            && facts.all_members(needs_nothing)
            && facts.is_quorum(is_alive)
    }
}
