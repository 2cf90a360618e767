//! The repair of groups that have lost records to damage, from what all members have left.
//!
//! Opening the node [salvages](RecordLog::open_or_salvage) the log. Each damaged group is repaired when it is started, because
//! only then is its machine known: [`Machine::repair`](crate::protocol::Machine::repair) decides whether the members that have answered
//! suffice, and [`decision`] decides what to do if they do not.
//!
//! The exchange is that of a restore, for the damaged groups only, and the member keeps its incarnation. A running group sends
//! no gaps, because it may act on records that it could not send: it heals first. Unlike a restore, a repair does not wait for
//! the end of a membership change, which may need the damaged member. A voter that has left meanwhile counts as one whose
//! records are unknown. The pieces stay until the new records are durable, so a crash at any point repeats the repair.
//!
//! # Limits
//!
//! - The unit of damage is the batch, so each entry needs one member on which its batch is intact. A batch has one entry on
//!   a quiet cluster and after a repair, and up to 4 MiB under load. It is the whole log of a store that was compacted
//!   without a snapshot. A repair writes the feed and the AP key spaces in parts of up to 1 MiB.
//! - Each member takes its own snapshots, so one snapshot must be intact as a whole.
//! - Damage that appears between the opening of the log and the start of a group makes that start fail. The next start
//!   repairs it.
//! - A damaged member that was removed from the cluster does not learn of that, and gives up after five minutes.
//! - The intact records of the damaged groups need free space twice: as their remains, and as the records of one member, which
//!   make room for the new ones. A repair that needs all members needs that space once more for each further one.

use super::answering::run_apart;
use super::decision::{self, Answers, Progress, Sources, Step};
use super::fetched::{self, Decoder};
use super::restore::Rewrite;
use super::{Phase, lost};
use crate::node::GroupError;
use crate::protocol::{Machine, majority};
use crate::{GroupId, Node, NodeId, Wire};
use quorate_driver::{DrivenMachine, StartError};
use quorate_machine::{Piece, Remains, Repair};
use quorate_storage::RecordLog;
use quorate_transport::{FetchError, FoundingError, Stage};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

const ASK_EVERY: Duration = Duration::from_millis(500);
const REPORT_EVERY: Duration = Duration::from_secs(10);

/// A member that cannot be repaired still answers for this time, so that other damaged members get its records too.
const LINGER: Duration = Duration::from_secs(3);

/// The files `damaged/discarded-GROUP` keep the remains of the groups that have [continued](Node::continue_after_loss).
const DISCARDED_PREFIX: &str = "discarded-";

/// Why a damaged group does not start. It is the source of [`StartError::Replay`].
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RepairError {
    /// Data that may have been acknowledged has no intact copy.
    #[error("the records of group {} are damaged, and no member has an intact copy of {what}", group.0)]
    #[non_exhaustive]
    Lost {
        /// The group.
        group: GroupId,
        /// The lost data, in the terms of the group's protocol.
        what: String,
        /// Whether a majority of the members has intact records of the group. The others can then work without this member,
        /// and [restore](Node::restore) it.
        is_majority_intact: bool,
    },
    /// The cluster would not accept this data directory even after a repair.
    #[error(transparent)]
    Refused(FoundingError),
    /// A member that the repair needs has not answered within five minutes.
    #[error("the records of group {} are damaged, and their repair needs member {}, but {reason}", group.0, member.0)]
    #[non_exhaustive]
    NoAnswer {
        /// The group.
        group: GroupId,
        /// The member.
        member: NodeId,
        /// The reason.
        reason: FetchError,
    },
    /// The other members' records do not fit on the disk. Those that were fetched have been deleted again.
    #[error(
        "the records of group {} are damaged, and their repair needs at least {} MiB of free space, but the disk has {} MiB",
        group.0, needed_bytes.div_ceil(1 << 20), free_bytes >> 20
    )]
    #[non_exhaustive]
    NoSpace {
        /// The group.
        group: GroupId,
        /// The space that has to be free, estimated from this member's intact records.
        needed_bytes: u64,
        /// The space that is free.
        free_bytes: u64,
    },
}

fn unread(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> GroupError {
    GroupError::Driver(StartError::Replay(error.into()))
}

/// Repairs a group from the fetched records. Returns `None` if it needs more answers.
type TryRepair<'a> = dyn Fn(&Answers) -> Option<Result<(), GroupError>> + 'a;

/// The part of a member's own remains that a repair uses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum Own {
    All,
    /// The pieces up to the first gap, as if the damage had reached to the end of the log.
    Prefix,
}

impl Node {
    fn needs_repairs(&self) -> bool {
        self.0.log.has_unknown_damage() || !self.0.log.damaged_groups().is_empty()
    }

    /// Drops the damaged groups that need no repair, and begins to answer other members if any are left.
    pub(in crate::node) fn begin_repairs(&self) -> io::Result<()> {
        let log = &self.0.log;
        let identity = self.0.transport.identity();
        // Such a member has exchanged no message with another one, and has answered no client.
        let is_new = matches!(
            identity.stage,
            Stage::Fresh
                | Stage::Bound {
                    existing: false,
                    ..
                }
        );
        for group in log.damaged_groups() {
            if is_new
                || group == super::recall::BARRIER
                || self.has_removed(group)
                || self.has_lost(group)
            {
                log.set_repaired(group, None)?;
            }
        }
        if is_new {
            log.set_all_suspected()?;
        }
        if !self.needs_repairs() {
            return self.tidy_after_repairs();
        }
        self.start_answering()
    }

    /// Asks the other members before the first group starts, without blocking them if they share this runtime.
    pub(in crate::node) async fn prepare_repairs(&self) {
        if self.needs_repairs() {
            let mut answers = None;
            // After an error the first damaged group asks again, and reports it.
            let _ = self.ask(&mut answers, self.first_sources()).await;
            *self.0.recovery.answers.lock() = answers;
        }
    }

    /// Lets `group` start although some of its records have no intact copy, provided that all other members are intact. The
    /// member then forgets its own records from the first damaged one on, and reports the loss. Call it before the group starts.
    ///
    /// This is for protocols that acknowledge data which only one disk has. The only other way to run them again is a
    /// [restore](Node::restore), which loses the same data.
    #[doc(hidden)]
    pub fn continue_after_loss(&self, group: GroupId) {
        self.0.recovery.state().continuing.insert(group);
    }

    /// Replaces the records of `group` if they are damaged. Blocks while the repair waits for other members.
    pub(in crate::node) fn repair<M: DrivenMachine>(
        &self,
        group: GroupId,
        config: &M::Config,
        admit: quorate_driver::AdmitRecord<M>,
    ) -> Result<(), GroupError> {
        self.repair_with(group, &|answers| {
            let repaired =
                self.try_repair::<M>(group, config, &answers.fetched, &answers.unknown(), admit);
            repaired.transpose()
        })
    }

    /// The part of [`Node::repair`] that is the same for all machines.
    fn repair_with(&self, group: GroupId, try_repair: &TryRepair<'_>) -> Result<(), GroupError> {
        let log = &self.0.log;
        log.suspect(group).map_err(unread)?;
        if !log.is_damaged(group) {
            return Ok(());
        }
        let mut answers = self.0.recovery.answers.lock();
        answers.take_if(|it| !it.covers(group));
        let result = self.follow_decisions(group, &mut answers, try_repair);
        // The fetched records of this group may be gone, so a further attempt at it must fetch them again.
        if result.is_err() && log.is_damaged(group) {
            *answers = None;
        }
        result
    }

    fn follow_decisions(
        &self,
        group: GroupId,
        answers: &mut Option<Answers>,
        try_repair: &TryRepair<'_>,
    ) -> Result<(), GroupError> {
        let is_starting = self.0.listener.lock().is_some();
        let (began, mut reported) = (Instant::now(), None::<Instant>);
        let (mut from, mut has_asked, mut is_tried) = (self.first_sources(), false, false);
        let no_answer = |member, reason| RepairError::NoAnswer {
            group,
            member,
            reason,
        };
        loop {
            let progress = Progress {
                is_starting,
                open_for: self.0.opened.elapsed(),
                waited: began.elapsed(),
                has_asked,
                is_tried,
            };
            match decision::next_step(answers.as_ref(), progress) {
                Step::Try => {
                    if let Some(result) = answers.as_ref().and_then(try_repair) {
                        return result;
                    }
                    is_tried = true;
                    continue;
                }
                Step::Ask => {}
                Step::AskAll => from = Sources::All,
                Step::Pause => thread::sleep(ASK_EVERY),
                Step::WaitFor(member, reason) => {
                    if reported.is_none_or(|at| at.elapsed() >= REPORT_EVERY) {
                        tracing::warn!(
                            "{}. This member waits for it. If that member is gone for good, restore or remove it meanwhile",
                            no_answer(member, reason)
                        );
                        reported = Some(Instant::now());
                    }
                    thread::sleep(ASK_EVERY);
                }
                Step::GiveUpOn(member, reason) => {
                    return Err(self.fail_repair(no_answer(member, reason)));
                }
                Step::Outdated(peer) => {
                    let member = self.id();
                    let refusal = FoundingError::Outdated { member, peer };
                    return Err(self.fail_repair(RepairError::Refused(refusal)));
                }
                Step::Undecided => {
                    return Err(unread("the protocol cannot repair the damaged records"));
                }
            }
            is_tried &= !self.ask_blocking(group, answers, from)?;
            has_asked = true;
        }
    }

    /// [`Node::ask`] on behalf of `group`, for a caller that may be blocking its runtime.
    fn ask_blocking(
        &self,
        group: GroupId,
        answers: &mut Option<Answers>,
        from: Sources,
    ) -> Result<bool, GroupError> {
        let ask = move || run_apart(move || self.ask(answers, from));
        let asking = thread::scope(|scope| scope.spawn(ask).join());
        let asked = asking.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        asked.flatten().map_err(|error| match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                self.fail_repair(self.no_space(group, from))
            }
            _ => unread(error),
        })
    }

    fn no_space(&self, group: GroupId, from: Sources) -> RepairError {
        let copies = match from {
            Sources::One => 1,
            Sources::All => self.members().len().saturating_sub(1) as u64,
        };
        let free_bytes = self.0.log.free_bytes().unwrap_or(0);
        let estimate = fetched::remains_bytes(&self.0.log).saturating_mul(copies);
        RepairError::NoSpace {
            group,
            needed_bytes: estimate.max(free_bytes.saturating_add(1)),
            free_bytes,
        }
    }

    /// Lets the group's machine decide from the records of the members `from`, and acts on that. Returns `None` if it needs
    /// those of the `unknown` members too.
    pub(super) fn try_repair<M: DrivenMachine>(
        &self,
        group: GroupId,
        config: &M::Config,
        from: &[NodeId],
        unknown: &[NodeId],
        admit: quorate_driver::AdmitRecord<M>,
    ) -> Result<Option<()>, GroupError> {
        let log = &self.0.log;
        let decide =
            |own| merge::<M>(log, (self.id(), own), group, config, from, unknown).map_err(unread);
        let (records, loss) = match decide(Own::All)? {
            Repair::Complete(records) => (records, None),
            Repair::NeedsAll => return Ok(None),
            Repair::Lost { what, rest } => {
                drop(rest);
                let intact = fetched::count_intact(log, group, from).map_err(unread)?;
                let may_continue = self.0.recovery.state().continuing.contains(&group)
                    && intact > 0
                    && intact == from.len() + unknown.len();
                match may_continue.then(|| decide(Own::Prefix)).transpose()? {
                    Some(Repair::Complete(records)) => (records, Some(what)),
                    _ => return Err(self.fail_with_loss(group, what, intact, from)),
                }
            }
            _ => return Err(self.fail_as_unsupported(group)),
        };
        records.iter().try_for_each(admit).map_err(unread)?;
        fetched::free(log, group, from).map_err(unread)?;
        // A crash may have interrupted an earlier attempt.
        log.discard(group);
        let mut rewrite = Rewrite::new(log, group);
        for record in records {
            rewrite.push::<M>(record).map_err(unread)?;
        }
        rewrite.finish().map_err(unread)?;
        self.end_repair(group, from, loss).map(Some).map_err(unread)
    }

    /// Makes the new records of `group` count. `loss` describes the data that they lack.
    fn end_repair(&self, group: GroupId, from: &[NodeId], loss: Option<String>) -> io::Result<()> {
        let (log, damage) = (&self.0.log, &self.0.recovery.damage);
        let kept = log
            .damaged_dir()
            .join(format!("{DISCARDED_PREFIX}{}", group.0));
        log.set_repaired(group, loss.is_some().then_some(kept.as_path()))?;
        damage.repaired_from(group, from);
        if let Some(what) = loss {
            damage.discarded(group, &what, &kept);
        }
        self.tidy_after_repairs()
    }

    /// Fails the repair because `what` has no copy. `intact` of the other members, `from`, have undamaged records.
    fn fail_with_loss(
        &self,
        group: GroupId,
        what: String,
        intact: usize,
        from: &[NodeId],
    ) -> GroupError {
        let is_answering = matches!(self.0.recovery.state().phase, Phase::Repairing(_));
        if is_answering && !from.is_empty() {
            thread::sleep(LINGER);
        }
        self.fail_repair(RepairError::Lost {
            group,
            what,
            is_majority_intact: intact >= majority(from.len() + 1),
        })
    }

    /// Gives up a group whose protocol keeps data that no other member has.
    fn fail_as_unsupported(&self, group: GroupId) -> GroupError {
        let given_up = match self.0.recovery.if_restoring(|_| ()) {
            // A new data directory has no damage to report, and no remains to keep.
            Some(()) => {
                (self.record_lost(&[group])).and_then(|()| self.0.log.set_repaired(group, None))
            }
            None => self.give_up(&[group]),
        };
        given_up.map_or_else(unread, |()| lost::error(group))
    }

    fn fail_repair(&self, error: RepairError) -> GroupError {
        self.0.recovery.state().error = Some(error.clone());
        unread(error)
    }

    /// The reason why the latest damaged group that failed to start was not repaired.
    pub fn repair_error(&self) -> Option<RepairError> {
        self.0.recovery.state().error.clone()
    }

    /// Deletes the damaged files and the other members' records, once nothing needs them.
    pub(super) fn tidy_after_repairs(&self) -> io::Result<()> {
        let log = &self.0.log;
        if !log.damaged_groups().is_empty() || self.0.recovery.if_restoring(|_| ()).is_some() {
            return Ok(());
        }
        if self.lost_to_damage().is_empty() {
            log.delete_damaged_files()?;
        }
        if !log.has_unknown_damage() {
            fetched::delete(&log.damaged_dir())?;
            // The directory stays if it has the remains of lost groups.
            let _ = fs::remove_dir(log.damaged_dir());
        }
        Ok(())
    }
}

/// Lets the machine decide, from the remains of `group` in `log` and the records that were fetched from the members `answered`.
pub(in crate::node) fn merge<M: Machine<Record: Wire>>(
    log: &RecordLog,
    (member, used): (NodeId, Own),
    group: GroupId,
    config: &M::Config,
    answered: &[NodeId],
    absent: &[NodeId],
) -> io::Result<Repair<M::Record>> {
    let (damaged, decoder) = (log.damaged_dir(), Decoder::default());
    let mut own = decoder.remains::<M>(member, &damaged, group)?;
    if used == Own::Prefix {
        let prefix = own.pieces.take_while(|piece| !matches!(piece, Piece::Gap));
        own = Remains::new(member, true, prefix.chain([Piece::Gap]));
    }
    let mut peers = Vec::from_iter(absent.iter().map(|member| Remains::absent(*member)));
    for member in answered {
        peers.push(decoder.remains::<M>(*member, &fetched::dir(&damaged, *member), group)?);
    }
    let repair = M::repair(config, own, peers);
    decoder.finish().map(|()| repair)
}
