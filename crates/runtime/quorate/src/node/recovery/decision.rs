//! The decision whether the repair of a group asks the other members, waits for them or gives up.
//!
//! The functions here use no clock and no I/O. Whether the fetched records suffice is decided by the group's
//! [machine](crate::protocol::Machine::repair).

use crate::{GroupId, NodeId};
use quorate_transport::{FetchError, Incarnation};
use std::collections::BTreeMap;
use std::time::Duration;

/// The longest wait for the members that a repair needs, before the node has connected. Afterwards a group asks them once.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// A start waits this long for all members before it repairs from some. Members often start together.
const GRACE: Duration = Duration::from_secs(3);

/// Damaged groups up to this size are fetched from all members at once. That costs little space, and with more copies
/// the feed is more likely to keep its positions.
const SMALL_BYTES: u64 = 4 << 20;

/// The members that a repair fetches records from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sources {
    /// The first member that sends them. This needs the least free space, and usually suffices.
    One,
    /// All members that answer.
    All,
}

impl Sources {
    /// The sources of a first attempt. Only the answers of all members show which groups unknown damage has hit.
    pub(super) fn first(remains_bytes: u64, has_unknown_damage: bool) -> Sources {
        match remains_bytes > SMALL_BYTES && !has_unknown_damage {
            true => Sources::One,
            false => Sources::All,
        }
    }
}

/// The members of the cluster, each with its data directory.
pub(super) type Members = Vec<(NodeId, Option<Incarnation>)>;

/// The result of asking the other members.
#[derive(Clone, Debug, Default)]
pub(super) struct Answers {
    /// The groups that were asked for; all if it is empty.
    pub(super) groups: Vec<GroupId>,
    /// The members of the cluster when the records were fetched.
    pub(super) members: Members,
    /// The members whose records were fetched together, after each of them had been fenced.
    pub(super) fetched: Vec<NodeId>,
    /// The members that run, but whose records were left out to save space.
    pub(super) skipped: Vec<NodeId>,
    /// The other members, each with the reason.
    pub(super) absent: BTreeMap<NodeId, FetchError>,
    /// A member that knows a later data directory of this one.
    pub(super) outdated_at: Option<NodeId>,
}

impl Answers {
    pub(super) fn covers(&self, group: GroupId) -> bool {
        self.groups.is_empty() || self.groups.contains(&group)
    }

    /// The members whose records are not known.
    pub(super) fn unknown(&self) -> Vec<NodeId> {
        Vec::from_iter(self.absent.keys().chain(&self.skipped).copied())
    }

    /// Whether the records have to be fetched again, now that the cluster has `members`, of which `running` answer.
    ///
    /// Logs from before a change of the members still name the old voters, so the machine would report a removed member's
    /// records as lost.
    pub(super) fn are_stale(&self, members: &Members, running: &[NodeId], from: Sources) -> bool {
        let is_covered = |member| {
            self.fetched.contains(member) || (from == Sources::One && self.skipped.contains(member))
        };
        self.members != *members || !running.iter().all(is_covered)
    }
}

/// How far the repair of one group has come.
#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    /// Whether the node has yet to connect.
    pub(super) is_starting: bool,
    /// The time since the node was opened.
    pub(super) open_for: Duration,
    /// The time since this repair began.
    pub(super) waited: Duration,
    /// Whether this repair has asked the members itself, instead of using the answers to an earlier one.
    pub(super) has_asked: bool,
    /// Whether the machine has found that the latest records are not enough.
    pub(super) is_tried: bool,
}

/// The next step of a repair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Ask the members.
    Ask,
    /// Let the machine repair the group from the fetched records.
    Try,
    /// Fetch from all members from now on.
    AskAll,
    /// Ask again after a pause, because other members may be starting too.
    Pause,
    /// Ask again after a pause, because the repair needs this member.
    WaitFor(NodeId, FetchError),
    /// Fail, because this member has not answered in time.
    GiveUpOn(NodeId, FetchError),
    /// Fail, because this member knows a later data directory of the damaged one.
    Outdated(NodeId),
    /// Fail, because the machine wants further answers although all members have answered.
    Undecided,
}

pub(super) fn next_step(answers: Option<&Answers>, progress: Progress) -> Step {
    let Some(answers) = answers else {
        return Step::Ask;
    };
    if let Some(peer) = answers.outdated_at {
        return Step::Outdated(peer);
    }
    if progress.is_starting && progress.open_for < GRACE && !answers.absent.is_empty() {
        return Step::Pause;
    }
    if !progress.is_tried {
        return Step::Try;
    }
    if !answers.skipped.is_empty() {
        return Step::AskAll;
    }
    let Some((&member, reason)) = answers.absent.first_key_value() else {
        return Step::Undecided;
    };
    match progress.waited >= WAIT_MAX || (progress.has_asked && !progress.is_starting) {
        true => Step::GiveUpOn(member, reason.clone()),
        false => Step::WaitFor(member, reason.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DOWN: FetchError = FetchError::Unreachable;

    /// A start after its grace period, whose machine has rejected the fetched records.
    const TRIED: Progress = Progress {
        is_starting: true,
        open_for: GRACE,
        waited: GRACE,
        has_asked: true,
        is_tried: true,
    };

    fn ids(ids: &[u32]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn members(of: &[u32]) -> Members {
        let member = |id| (id, Incarnation::new(7));
        ids(of).into_iter().map(member).collect()
    }

    /// The answers that member 1 of three has received.
    fn answers(fetched: &[u32], skipped: &[u32], absent: &[u32]) -> Answers {
        Answers {
            members: members(&[1, 2, 3]),
            fetched: ids(fetched),
            skipped: ids(skipped),
            absent: ids(absent).into_iter().map(|id| (id, DOWN)).collect(),
            ..Answers::default()
        }
    }

    fn step(answers: &Answers, change: fn(&mut Progress)) -> Step {
        let mut progress = TRIED;
        change(&mut progress);
        next_step(Some(answers), progress)
    }

    #[test]
    fn a_start_gives_absent_members_a_moment_before_its_first_try() {
        assert_eq!(next_step(None, TRIED), Step::Ask);
        let early = |it: &mut Progress| (it.open_for, it.is_tried) = (Duration::ZERO, false);
        assert_eq!(step(&answers(&[2, 3], &[], &[]), early), Step::Try);
        assert_eq!(step(&answers(&[2], &[3], &[]), early), Step::Try);
        let one_absent = answers(&[2], &[], &[3]);
        assert_eq!(step(&one_absent, early), Step::Pause);
        assert_eq!(step(&one_absent, |it| it.is_tried = false), Step::Try);
    }

    #[test]
    fn a_start_waits_five_minutes_and_a_connected_node_asks_once() {
        let one_absent = answers(&[2], &[], &[3]);
        let waits = Step::WaitFor(NodeId(3), DOWN);
        let gives_up = Step::GiveUpOn(NodeId(3), DOWN);
        assert_eq!(step(&one_absent, |_| ()), waits);
        assert_eq!(step(&one_absent, |it| it.waited = WAIT_MAX), gives_up);
        assert_eq!(step(&one_absent, |it| it.is_starting = false), gives_up);
        let has_old_answers = |it: &mut Progress| (it.is_starting, it.has_asked) = (false, false);
        assert_eq!(step(&one_absent, has_old_answers), waits);
    }

    #[test]
    fn all_running_members_are_asked_before_a_repair_fails() {
        let late = |it: &mut Progress| it.waited = WAIT_MAX;
        assert_eq!(step(&answers(&[2], &[3], &[4]), late), Step::AskAll);
        assert_eq!(step(&answers(&[2, 3], &[], &[]), late), Step::Undecided);
    }

    #[test]
    fn an_outdated_directory_is_never_repaired() {
        let mut outdated = answers(&[2], &[], &[3]);
        outdated.outdated_at = Some(NodeId(3));
        let step = step(&outdated, |it| it.is_tried = false);
        assert_eq!(step, Step::Outdated(NodeId(3)));
    }

    #[test]
    fn records_are_fetched_again_after_a_member_has_returned_left_or_been_restored() {
        let (fetched, same) = (answers(&[2], &[], &[3]), members(&[1, 2, 3]));
        let is_stale = |members: &Members, running: &[u32]| {
            fetched.are_stale(members, &ids(running), Sources::All)
        };
        assert!(!is_stale(&same, &[2]));
        assert!(!is_stale(&same, &[]), "the records outlast their sender");
        assert!(is_stale(&same, &[2, 3]));
        assert!(is_stale(&members(&[1, 2]), &[2]));
        let mut restored = same.clone();
        restored[1].1 = Incarnation::new(8);
        assert!(is_stale(&restored, &[2]));
    }

    #[test]
    fn large_groups_come_from_one_member_until_all_are_needed() {
        assert_eq!(Sources::first(SMALL_BYTES, false), Sources::All);
        assert_eq!(Sources::first(SMALL_BYTES + 1, false), Sources::One);
        assert_eq!(Sources::first(SMALL_BYTES + 1, true), Sources::All);
        let (fetched, running) = (answers(&[2], &[3], &[]), ids(&[2, 3]));
        assert!(!fetched.are_stale(&fetched.members, &running, Sources::One));
        assert!(fetched.are_stale(&fetched.members, &running, Sources::All));
        assert_eq!(fetched.unknown(), ids(&[3]));
    }
}
