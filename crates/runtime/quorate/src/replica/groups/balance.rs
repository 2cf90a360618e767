//! The hand-overs that a node makes by itself: when it is unfit to lead, and to spread the leaders of many groups.
//!
//! Each group prefers one of its voters, by its number. That voter is the first to stand after a start. A member that was
//! down has lost its groups to the others, and [`Node::balance_leaders`] hands them back.
//!
//! One task decides both, and returns a group only to a [fit](Fitness) member. So neither can undo the other.

use crate::checksums::Checksums;
use crate::node::{Finding, Fitness};
use crate::replica::RoleName;
use crate::replica::requests::relay::Relay;
use crate::{GroupId, Node, NodeId, Replica, StateMachine, Wire};
use parking_lot::Mutex;
use quorate_driver::Handle;
use quorate_process::task::Boxed;
use quorate_raft::{Raft, Role};
use rand::seq::SliceRandom;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A member gets groups back once it has been connected for so long without a break.
const STEADY_FOR: Duration = Duration::from_secs(3);

/// The hand-overs of one look, which run at the same time.
const HAND_OVERS_MAX: usize = 64;

/// The committed entries that a successor may still lack. Under load a follower is rarely quite up to date.
const LAG_MAX: usize = 1024;

/// The pause after a failed hand-over, during which the group's commands have waited for an election timeout.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// The pause after an unfit leader has failed to hand over. It is short, because that leader cannot serve its clients.
const RESIGN_AGAIN_AFTER: Duration = Duration::from_secs(5);

/// The voter that should lead `group`. Consecutive groups prefer consecutive voters, and group 1 the lowest.
pub(in crate::replica) fn preferred(group: GroupId, voters: &[NodeId]) -> Option<NodeId> {
    let slot = group.0.wrapping_sub(1).checked_rem(voters.len() as u64)?;
    Some(voters[slot as usize])
}

/// The facts about a node and its peers from which the hand-overs of one look follow.
#[derive(Clone)]
struct Situation {
    is_unfit: bool,
    /// Whether this member's trouble justifies a successor that is on probation.
    may_try_doubtful: bool,
    is_balancing: bool,
    /// The peers that have been connected for [`STEADY_FOR`] and can acknowledge writes, with the fitness that they report.
    steady: BTreeMap<NodeId, Option<Fitness>>,
}

/// A hand-over that is due.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Move {
    /// The possible successors.
    to: Vec<NodeId>,
    is_resignation: bool,
}

impl Situation {
    /// Decides for a group that this member leads. `others` are those of its voters that may take over.
    fn decide(&self, preferred: Option<NodeId>, others: &[NodeId], differs: bool) -> Option<Move> {
        let with = |fitness| {
            let has = |id: &NodeId| self.steady.get(id) == Some(&fitness);
            Vec::from_iter(others.iter().copied().filter(has))
        };
        let (fit, unknown) = (with(Some(Fitness::Fit)), with(None));
        let doubtful = with(Some(Fitness::Doubtful));
        let is_resignation = self.is_unfit || differs;
        let to = if !is_resignation {
            let is_due = |id: &NodeId| fit.contains(id) || unknown.contains(id);
            Vec::from_iter(preferred.filter(|id| self.is_balancing && is_due(id)))
        } else if !fit.is_empty() {
            fit
        } else if self.may_try_doubtful && !doubtful.is_empty() {
            doubtful
        } else if differs {
            // This leader gives wrong answers or none, and sends its state to members that need a snapshot.
            match unknown.is_empty() {
                true => [doubtful, with(Some(Fitness::Unfit))].concat(),
                false => unknown,
            }
        } else {
            Vec::new()
        };
        (!to.is_empty()).then_some(Move { to, is_resignation })
    }

    /// The situation once the doubtful peers have become fit.
    fn after_probations(&self) -> Situation {
        let mut later = self.clone();
        for fitness in later.steady.values_mut() {
            if *fitness == Some(Fitness::Doubtful) {
                *fitness = Some(Fitness::Fit);
            }
        }
        later
    }
}

/// A replica that can hand over, whatever its state machine.
trait Leading: Send + Sync {
    fn leads(&self) -> bool;

    /// The hand-over that is due, if this member leads.
    fn due(&self, situation: &Situation) -> Option<Move>;

    /// Hands over to one of `to`, and returns whether that has succeeded. Returns `None` if none of them is up to date.
    /// The choice moves on by one member with each of the recent `failures`.
    fn hand_over(&self, to: Vec<NodeId>, failures: u64) -> Boxed<'_, Option<bool>>;
}

struct Led<S: StateMachine<Command: Wire, Query: Wire>> {
    relay: Relay<S>,
    raft: Handle<Raft<S>>,
    checksums: Checksums,
}

impl<S: StateMachine<Command: Wire, Query: Wire>> Leading for Led<S> {
    fn leads(&self) -> bool {
        self.relay.shared().status().role == RoleName::Leader
    }

    fn due(&self, situation: &Situation) -> Option<Move> {
        let (shared, differs) = (self.relay.shared(), self.checksums.is_in_minority());
        let has_reason = situation.is_unfit || situation.is_balancing || differs;
        if !has_reason || !self.leads() {
            return None;
        }
        let known = shared.members().borrow().clone();
        let voters = known.members.voters.clone();
        let preferred = preferred(self.relay.group(), &voters).filter(|_| known.is_settled());
        let minority = self.checksums.comparison().minority;
        let mut agreeing = voters;
        agreeing.retain(|id| !minority.contains(id));
        let mut quick = agreeing.clone();
        quick.retain(|id| !shared.store_lags.is_slow(*id));
        match situation.decide(preferred, &quick, differs) {
            // A successor whose store lags is better than a leader whose copy differs.
            None if differs => situation.decide(preferred, &agreeing, differs),
            due => due,
        }
    }

    fn hand_over(&self, mut to: Vec<NodeId>, failures: u64) -> Boxed<'_, Option<bool>> {
        let turn = GroupId(self.relay.group().0.wrapping_add(failures));
        let successor = self.raft.look(move |raft| {
            let Role::Leader(leader) = raft.role() else {
                return None;
            };
            to.retain(|to| {
                leader.progress().iter().any(|of| {
                    of.member == *to && of.active && of.matched.plus(LAG_MAX) >= raft.commit()
                })
            });
            // The groups of a member that resigns are spread over its successors.
            preferred(turn, &to)
        });
        Box::pin(async move {
            let successor = successor.await.ok()??;
            Some(self.relay.hand_over(Some(successor)).await.is_ok())
        })
    }
}

/// The Raft replicas of a node.
#[derive(Default)]
pub(in crate::replica) struct Balance {
    groups: Arc<Mutex<BTreeMap<GroupId, Arc<dyn Leading>>>>,
    is_balancing: AtomicBool,
    started: OnceLock<()>,
}

pub(in crate::replica) fn register<S>(replica: &Replica<S>, raft: Handle<Raft<S>>)
where
    S: StateMachine<Command: Wire, Query: Wire>,
{
    let (node, relay) = (replica.node(), replica.0.relay.clone());
    let (group, balance) = (relay.group(), &node.replicas().balance);
    let led = Led {
        relay,
        raft,
        checksums: replica.0.checksums.clone(),
    };
    let groups = balance.groups.clone();
    groups.lock().insert(group, Arc::new(led));
    node.on_removal(group, move || drop(groups.lock().remove(&group)));
    balance.started.get_or_init(|| {
        node.tasks()
            .spawn("leader balance", keep_balanced(node.downgrade()));
    });
}

impl Node {
    /// From now on, hands each Raft group that this member leads to the voter that the group prefers, once that voter has
    /// been connected for three seconds, is up to date and is [fit](crate::replica::AsLeader::hand_over). Call it on every member.
    ///
    /// Groups with consecutive numbers prefer different voters, so their leaders are spread evenly again after a member
    /// has returned or joined. This also takes back a [hand-over](crate::replica::AsLeader::hand_over) to another voter.
    pub fn balance_leaders(&self) {
        let balance = &self.replicas().balance;
        balance.is_balancing.store(true, Ordering::Relaxed);
        self.start_probes();
    }
}

/// A group, its hand-over, and its replica.
type Due = (GroupId, Move, Arc<dyn Leading>);

/// The latest failed hand-over of a group.
struct Failure {
    at: Instant,
    /// The failures that have followed each other within [`RETRY_AFTER`].
    count: u64,
    /// Whether this was a resignation that has timed out, and may still succeed.
    is_overdue: bool,
}

/// The state that [`keep_balanced`] keeps between its looks.
#[derive(Default)]
struct Looks {
    /// For each connected peer, the number of its connection and the time at which that was first seen.
    connected: BTreeMap<NodeId, (u64, Instant)>,
    failed: BTreeMap<GroupId, Failure>,
    /// Whether the wait for a probation has been logged since this member became unfit.
    has_logged_wait: bool,
}

impl Looks {
    fn steady_peers(&mut self, node: &Node) -> BTreeMap<NodeId, Option<Fitness>> {
        let mut peers = node.transport().stats();
        peers.retain(|id, link| link.connected && !node.cannot_acknowledge(*id));
        self.connected = BTreeMap::from_iter(peers.into_iter().map(|(peer, link)| {
            let same = (self.connected.get(&peer)).filter(|it| it.0 == link.reconnects);
            (
                peer,
                same.copied().unwrap_or((link.reconnects, Instant::now())),
            )
        }));
        let steady = (self.connected.iter()).filter(|(_, it)| it.1.elapsed() >= STEADY_FOR);
        BTreeMap::from_iter(steady.map(|(peer, _)| (*peer, node.peer_fitness(*peer))))
    }

    /// The hand-overs that are due, and the reason for which this member would resign.
    fn due(&mut self, node: &Node) -> (Vec<Due>, String) {
        let (balance, (fitness, finding)) = (&node.replicas().balance, node.fitness());
        if fitness != Fitness::Fit {
            // The peers answer before this member is unfit. They start their own probes, and so learn to avoid it.
            node.start_probes();
        }
        let lacks_room = finding.as_ref().is_some_and(Finding::is_shortage);
        // A successor would refuse the writes too.
        let may_move = !lacks_room || node.check_majority_room().is_ok();
        let situation = Situation {
            is_unfit: may_move && fitness == Fitness::Unfit,
            may_try_doubtful: lacks_room,
            is_balancing: may_move && balance.is_balancing.load(Ordering::Relaxed),
            steady: self.steady_peers(node),
        };
        self.log_wait(node, &situation);
        self.failed.retain(|_, it| it.at.elapsed() < RETRY_AFTER);
        let may_try = |group: &GroupId, due: &Move| {
            let failed = self.failed.get(group);
            failed.is_none_or(|it| due.is_resignation && it.at.elapsed() >= RESIGN_AGAIN_AFTER)
        };
        let groups = balance.groups.lock();
        let due = groups.iter().filter_map(|(group, it)| {
            let due = it.due(&situation).filter(|due| may_try(group, due))?;
            Some((*group, due, it.clone()))
        });
        let differs = || "its copy differs from the majority".to_owned();
        (due.collect(), finding.map_or_else(differs, |it| it.message))
    }

    /// Logs once that this member would resign if its peers were not on probation.
    fn log_wait(&mut self, node: &Node, situation: &Situation) {
        self.has_logged_wait &= situation.is_unfit;
        if self.has_logged_wait || !situation.is_unfit {
            return;
        }
        let later = situation.after_probations();
        let groups = node.replicas().balance.groups.lock();
        self.has_logged_wait = groups
            .values()
            .any(|it| it.due(situation).is_none() && it.due(&later).is_some());
        drop(groups);
        if self.has_logged_wait {
            tracing::warn!(node = %node.id(), "this member is unfit to lead, but its hand-over waits for the probation of another member, at most ten minutes");
        }
    }

    fn failures(&self, group: GroupId) -> u64 {
        self.failed.get(&group).map_or(0, |it| it.count)
    }

    fn note_failure(&mut self, group: GroupId, is_overdue: bool) {
        let failure = Failure {
            at: Instant::now(),
            count: self.failures(group) + 1,
            is_overdue,
        };
        self.failed.insert(group, failure);
    }

    /// Counts the resignations that have succeeded after their timeout, each of them once.
    fn take_late_resignations(&mut self, node: &Node) -> usize {
        let groups = node.replicas().balance.groups.lock();
        let before = self.failed.len();
        self.failed.retain(|group, failure| {
            !failure.is_overdue || groups.get(group).is_none_or(|it| it.leads())
        });
        before - self.failed.len()
    }
}

async fn keep_balanced(node: impl Fn() -> Option<Node>) {
    let mut looks = Looks::default();
    let mut why = String::new();
    loop {
        sleep(LOOK_EVERY).await;
        // A node that shuts down hands its groups over after their pending requests.
        let running = node().filter(|node| !node.is_shutting_down());
        let Some((mut due, reason)) = running.map(|node| looks.due(&node)) else {
            return;
        };
        if due.iter().any(|(_, due, _)| due.is_resignation) {
            why = reason;
        }
        // In a fixed order, groups whose successor lags could keep all others waiting.
        due.shuffle(&mut rand::rng());
        let mut attempts = Vec::new();
        for (group, due, it) in due.into_iter().take(HAND_OVERS_MAX) {
            let Move { to, is_resignation } = due;
            let failures = looks.failures(group);
            attempts.push(async move {
                // A group whose driver hangs must not hold up the others.
                let outcome = timeout(RESIGN_AGAIN_AFTER, it.hand_over(to, failures)).await;
                (group, is_resignation, outcome)
            });
        }
        let mut resigned = 0;
        for (group, is_resignation, outcome) in JoinSet::from_iter(attempts).join_all().await {
            match outcome {
                Ok(Some(true)) => {
                    looks.failed.remove(&group);
                    resigned += usize::from(is_resignation);
                }
                Ok(Some(false)) => looks.note_failure(group, false),
                Ok(None) => {}
                Err(_) => looks.note_failure(group, is_resignation),
            }
        }
        let Some(node) = node() else {
            return;
        };
        resigned += looks.take_late_resignations(&node);
        if resigned > 0 {
            tracing::warn!(node = %node.id(), groups = resigned, why = why.as_str(), "this member is unfit to lead, and has handed over");
            node.note_resignation();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Fitness::{Doubtful, Fit, Unfit};

    /// The successors of member 1, if member 2 is preferred.
    fn successors(reasons: &str, second: Option<Fitness>, third: Option<Fitness>) -> Vec<u32> {
        let situation = Situation {
            is_unfit: reasons.contains("unfit"),
            may_try_doubtful: reasons.contains("short"),
            is_balancing: reasons.contains("balancing"),
            steady: [(NodeId(2), second), (NodeId(3), third)].into(),
        };
        let voters = [1, 2, 3].map(NodeId);
        let due = situation.decide(Some(NodeId(2)), &voters, reasons.contains("differs"));
        Vec::from_iter(due.into_iter().flat_map(|it| it.to).map(|id| id.0))
    }

    #[test]
    fn a_group_moves_only_to_a_member_that_will_not_pass_it_on() {
        for (reasons, second, third, expected) in [
            ("", Some(Fit), Some(Fit), vec![]),
            ("unfit", Some(Fit), Some(Fit), vec![2, 3]),
            ("unfit", Some(Doubtful), Some(Fit), vec![3]),
            ("unfit", Some(Doubtful), Some(Unfit), vec![]),
            ("unfit", None, Some(Fit), vec![3]),
            ("unfit", None, Some(Unfit), vec![]),
            ("unfit, short", Some(Fit), Some(Fit), vec![2, 3]),
            ("unfit, short", Some(Doubtful), Some(Fit), vec![3]),
            ("unfit, short", Some(Doubtful), Some(Unfit), vec![2]),
            ("unfit, short, differs", Some(Unfit), Some(Fit), vec![3]),
            ("differs", None, Some(Unfit), vec![2]),
            ("unfit, balancing", None, Some(Unfit), vec![]),
            ("differs", Some(Unfit), Some(Fit), vec![3]),
            ("differs", Some(Unfit), Some(Unfit), vec![2, 3]),
            ("balancing", Some(Fit), Some(Fit), vec![2]),
            ("balancing", None, Some(Fit), vec![2]),
            ("balancing", Some(Doubtful), Some(Fit), vec![]),
        ] {
            let found = successors(reasons, second, third);
            assert_eq!(found, expected, "{reasons}: {second:?}, {third:?}");
        }
    }
}
