//! The barrier behind which an hour of the shared archive is marked complete.
//!
//! All members write files to one archive, partitioned by the hour in which each member has sealed the spans. A member
//! *passes* an hour when it has uploaded all its files of that hour and will write no more of them. The hour is *complete*
//! once every member has passed it, so a member that is down holds the barrier until it returns or is removed.
//!
//! A member that is removed without having emptied its queue takes spans with it. The barrier records that as a loss, and
//! the hours concerned are marked as partial. The table has no clock: all hours come from the members' reports.
//!
//! A member may be at most 24 hours ahead of the markers, which limits the harm of a wrong clock. A member whose clock is
//! set back writes into its first open hour, with the start of that hour as `sealed_at`. The barrier has unit tests and a
//! test against S3, but no model or specification.

use crate::{Health, Refusal, Response, Table};
use quorate_ledger::LedgerId;
use quorate_machine::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// Hours since 1970.
pub type Hour = u64;

/// How far a member may be ahead of the markers. This limits the harm of a clock that is far in the future.
const LEAD_MAX: Hour = 24;

/// A member's report to the barrier. It is encoded with postcard, so new variants go to the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ArchiveReport {
    /// A member has passed all hours before `before`. The first such report starts the barrier at that hour.
    Passed {
        /// The member.
        node: NodeId,
        /// The first hour in which it may still write.
        before: Hour,
        /// Whether it has failed to archive some traces since its previous report.
        has_lost: bool,
    },
    /// A leaving member owns no ledger, and its queue is empty.
    Finished {
        /// The member.
        node: NodeId,
        /// The number of the next ledger when it checked this. The report is void once that ledger is opened.
        next: LedgerId,
    },
    /// A member that has seen the removal of `node` gives the present hour, which is the last one with a loss.
    Dated {
        /// The removed member.
        node: NodeId,
        /// The present hour.
        hour: Hour,
    },
    /// The markers of all hours before this one are written.
    Marked(Hour),
}

/// The hours from which spans of a member may be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Loss {
    first: Hour,
    /// `None` until a member has reported the time.
    last: Option<Hour>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Progress {
    /// The first hour that the member has not passed.
    before: Hour,
    /// The ledger number of its latest [`ArchiveReport::Finished`].
    finished: Option<LedgerId>,
}

/// The progress of all members through the hours of the archive.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Barrier {
    /// The first hour without a marker.
    marked: Hour,
    /// The first hour that is not complete. It never decreases.
    complete: Hour,
    members: BTreeMap<NodeId, Progress>,
    /// The losses in hours without a marker.
    losses: BTreeMap<NodeId, Loss>,
}

impl Barrier {
    /// The first hour in which a member may write.
    pub fn first_open(&self, node: NodeId) -> Hour {
        let progress = self.members.get(&node);
        progress.map_or(self.complete, |progress| progress.before)
    }

    /// The highest value of `before` that a member may report.
    pub fn horizon(&self) -> Hour {
        self.marked.saturating_add(LEAD_MAX)
    }

    /// The complete hours that have no marker yet.
    pub fn unmarked(&self) -> Range<Hour> {
        self.marked..self.complete
    }

    /// The members that have not passed `hour`.
    pub fn awaited(&self, hour: Hour) -> impl Iterator<Item = NodeId> {
        let members = self.members.iter();
        let behind = members.filter(move |(_, progress)| progress.before <= hour);
        behind.map(|(node, _)| *node)
    }

    /// The members of which spans may be missing from an hour that has no marker yet.
    pub fn lost_in(&self, hour: Hour) -> impl Iterator<Item = NodeId> {
        let includes = move |loss: &Loss| (loss.first..=loss.last.unwrap_or(hour)).contains(&hour);
        let losses = self.losses.iter().filter(move |(_, loss)| includes(loss));
        losses.map(|(node, _)| *node)
    }

    /// The removed members for which an [`ArchiveReport::Dated`] is needed.
    pub fn undated(&self) -> impl Iterator<Item = NodeId> {
        let undated = self.losses.iter().filter(|(_, loss)| loss.last.is_none());
        undated.map(|(node, _)| *node)
    }

    fn lose(&mut self, node: NodeId, first: Hour, last: Option<Hour>) {
        self.losses.entry(node).or_insert(Loss { first, last }).last = last;
    }
}

impl Table {
    /// The barrier of the archive; `None` if no member has ever had an archive.
    pub fn barrier(&self) -> Option<&Barrier> {
        self.barrier.as_ref()
    }

    /// Whether a member can be removed without a loss to the archive.
    pub fn has_finished_archive(&self, node: NodeId) -> bool {
        let progress = self.barrier().and_then(|it| it.members.get(&node));
        progress.is_none_or(|progress| progress.finished == Some(self.view.next))
    }

    pub(crate) fn report_archive(&mut self, report: ArchiveReport) -> Result<Response, Refusal> {
        if let (None, ArchiveReport::Passed { before, .. }) = (&self.barrier, report) {
            self.barrier = Some(Barrier {
                marked: before,
                complete: before,
                members: BTreeMap::new(),
                losses: BTreeMap::new(),
            });
            self.advance_barrier();
            // The first report counts even if its member is not one that the barrier waits for.
            return Ok(Response::Done);
        }
        let barrier = self.barrier.as_mut().ok_or(Refusal::Invalid)?;
        match report {
            ArchiveReport::Passed { before, .. } if before > barrier.horizon() => {
                return Err(Refusal::Invalid);
            }
            ArchiveReport::Passed {
                node,
                before,
                has_lost,
            } => {
                let progress = barrier.members.get_mut(&node);
                let progress = progress.ok_or(Refusal::NoMember(node))?;
                let (first, before) = (progress.before, progress.before.max(before));
                progress.before = before;
                if has_lost {
                    barrier.lose(node, first, Some(before));
                }
            }
            ArchiveReport::Finished { node, next } => {
                let progress = barrier.members.get_mut(&node);
                progress.ok_or(Refusal::NoMember(node))?.finished = Some(next);
            }
            ArchiveReport::Dated { node, hour } => {
                if let Some(loss) = barrier.losses.get_mut(&node) {
                    loss.last.get_or_insert(hour.max(loss.first));
                }
            }
            ArchiveReport::Marked(before) => {
                barrier.marked = before.clamp(barrier.marked, barrier.complete);
                let marked = barrier.marked;
                let is_needed = |loss: &Loss| loss.last.is_none_or(|last| last >= marked);
                barrier.losses.retain(|_, loss| is_needed(loss));
            }
        }
        Ok(Response::Done)
    }

    /// Follows the members that have come or gone, and completes the hours that all have passed.
    pub(crate) fn advance_barrier(&mut self) {
        let Some(barrier) = &mut self.barrier else {
            return;
        };
        let members = self.members.iter();
        // A member that has never been up has sealed nothing.
        for (node, _) in members.filter(|(_, member)| member.health != Health::Joining) {
            barrier.members.entry(*node).or_insert(Progress {
                before: barrier.complete,
                finished: None,
            });
        }
        let is_gone = |node: &NodeId, _: &mut Progress| !self.members.contains_key(node);
        let gone: Vec<_> = barrier.members.extract_if(.., is_gone).collect();
        for (node, progress) in gone {
            if progress.finished != Some(self.view.next) {
                barrier.lose(node, progress.before, None);
            }
        }
        let passed = barrier.members.values().map(|progress| progress.before);
        let undated = barrier.losses.values().filter(|loss| loss.last.is_none());
        let least = passed.chain(undated.map(|_| barrier.complete)).min();
        barrier.complete = least.unwrap_or(barrier.complete);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Command;

    /// Three members with two copies, whose barrier has started at hour 100.
    fn started() -> Table {
        let mut table = Table::default();
        table.execute(&Command::Found {
            slots: 4,
            copies: 2,
        });
        table.execute(&Command::Health(NodeId(1), Health::Up));
        join(&mut table, 2);
        join(&mut table, 3);
        pass(&mut table, 1, 100);
        table
    }

    fn join(table: &mut Table, node: u32) {
        table.execute(&Command::Register { token: node.into() });
        table.execute(&Command::Health(NodeId(node), Health::Up));
    }

    fn report(table: &mut Table, report: ArchiveReport) -> Response {
        table.execute(&Command::Archive(report))
    }

    fn pass(table: &mut Table, node: u32, before: Hour) -> Response {
        let passed = ArchiveReport::Passed {
            node: NodeId(node),
            before,
            has_lost: false,
        };
        report(table, passed)
    }

    fn all_pass(table: &mut Table, members: u32, before: Hour) {
        for node in 1..=members {
            assert_eq!(pass(table, node, before), Response::Done);
        }
    }

    fn remove(table: &mut Table, node: u32) {
        let (node, accept_loss) = (NodeId(node), true);
        table.execute(&Command::Remove { node, accept_loss });
    }

    /// The hours that can be marked, each with its lost members.
    fn markers(table: &Table) -> Vec<(Hour, Vec<u32>)> {
        let barrier = table.barrier().expect("started");
        let marker = |hour| (hour, barrier.lost_in(hour).map(|node| node.0).collect());
        barrier.unmarked().map(marker).collect()
    }

    #[test]
    fn an_hour_is_complete_when_the_last_member_has_passed_it() {
        let mut table = started();
        pass(&mut table, 1, 102);
        pass(&mut table, 2, 101);
        table.execute(&Command::Health(NodeId(3), Health::Lost));
        assert_eq!(markers(&table), []);
        assert!(table.barrier().unwrap().awaited(100).eq([NodeId(3)]));
        pass(&mut table, 3, 102);
        assert_eq!(markers(&table), [(100, vec![])]);
        report(&mut table, ArchiveReport::Marked(102));
        pass(&mut table, 2, 102);
        assert_eq!(markers(&table), [(101, vec![])]);
    }

    #[test]
    fn a_new_member_holds_the_open_hour_and_cannot_write_into_a_complete_one() {
        let mut table = started();
        all_pass(&mut table, 3, 101);
        join(&mut table, 4);
        pass(&mut table, 4, 90);
        assert_eq!(table.barrier().unwrap().first_open(NodeId(4)), 101);
        all_pass(&mut table, 3, 102);
        assert_eq!(markers(&table), [(100, vec![])]);
    }

    #[test]
    fn the_hours_up_to_the_removal_of_a_dead_member_are_partial() {
        let mut table = started();
        pass(&mut table, 3, 101);
        remove(&mut table, 3);
        all_pass(&mut table, 2, 104);
        assert_eq!(markers(&table), []);
        let (node, hour) = (NodeId(3), 102);
        report(&mut table, ArchiveReport::Dated { node, hour });
        let expected = [(100, vec![]), (101, vec![3]), (102, vec![3]), (103, vec![])];
        assert_eq!(markers(&table), expected);
    }

    #[test]
    fn a_member_that_has_finished_leaves_without_a_loss_unless_a_ledger_was_opened_since() {
        for is_outdated in [false, true] {
            let mut table = started();
            let (node, next) = (NodeId(3), table.view().next);
            assert!(!table.has_finished_archive(node));
            report(&mut table, ArchiveReport::Finished { node, next });
            if is_outdated {
                table.execute(&Command::Arrange(table.plan().unwrap()));
            }
            assert_eq!(table.has_finished_archive(node), !is_outdated);
            remove(&mut table, 3);
            assert_eq!(
                table.barrier().unwrap().undated().count(),
                is_outdated.into()
            );
        }
    }

    #[test]
    fn traces_that_a_member_has_lost_make_its_hours_partial() {
        let mut table = started();
        let passed = ArchiveReport::Passed {
            node: NodeId(2),
            before: 101,
            has_lost: true,
        };
        report(&mut table, passed);
        all_pass(&mut table, 3, 103);
        let expected = [(100, vec![2]), (101, vec![2]), (102, vec![])];
        assert_eq!(markers(&table), expected);
    }

    #[test]
    fn a_clock_far_in_the_future_cannot_pass_more_than_a_day() {
        let mut table = started();
        assert_eq!(
            pass(&mut table, 1, 125),
            Response::Refused(Refusal::Invalid)
        );
        assert_eq!(pass(&mut table, 1, 124), Response::Done);
    }
}
