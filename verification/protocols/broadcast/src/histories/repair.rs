//! Damage to the logs of several members, and the promises of their repairs.

use super::application::{Messages, ids, set_of};
use super::group::{Group, Parcel, Peer, Write, counts_in, replay};
use super::promises::{
    Checked, POSITIONS_KEPT, REPAIR_FAILS, REPAIR_SKIPS, REPAIRED_TOGETHER, REPAIRED_WITHOUT_PEER,
    require,
};
use super::recovery::{Beginning, total};
use super::steps::Damage;
use quorate_broadcast::{Clock, Record};
use quorate_machine::{Machine, NodeId, Piece, Remains, Repair};
use std::collections::{BTreeMap, BTreeSet};

/// A member's log after the damage.
struct Log {
    writes: Vec<Write>,
    /// The indices of the damaged writes.
    gaps: Vec<usize>,
    /// The index of the last write that the stored outline covers.
    outlined: Option<usize>,
}

type Logs = BTreeMap<NodeId, Log>;

fn messages_in<'a>(records: impl IntoIterator<Item = &'a Record<Parcel>>) -> Messages {
    let batches = records.into_iter().flat_map(|record| &record.batches);
    set_of(batches.flat_map(|batch| &batch.payloads))
}

fn answering(logs: &Logs, absent: Option<NodeId>) -> impl Iterator<Item = &Log> {
    let present = logs.iter().filter(move |(id, _)| Some(**id) != absent);
    present.map(|(_, log)| log)
}

impl Log {
    fn records(&self, are_damaged: bool) -> impl Iterator<Item = &Record<Parcel>> {
        let writes = self.writes.iter().enumerate();
        let writes = writes.filter(move |(at, _)| self.gaps.contains(at) == are_damaged);
        writes.flat_map(|(_, write)| write.records.iter())
    }

    fn intact(&self) -> impl Iterator<Item = &Record<Parcel>> {
        self.records(false)
    }

    fn damaged(&self) -> impl Iterator<Item = &Record<Parcel>> {
        self.records(true)
    }

    fn remains(&self, id: NodeId) -> Remains<'static, Record<Parcel>> {
        let mut pieces = Vec::new();
        for (at, write) in self.writes.iter().enumerate() {
            match self.gaps.contains(&at) {
                true => pieces.push(Piece::Gap),
                false => pieces.extend(write.records.iter().cloned().map(Piece::Record)),
            }
            let outline = write.outline.filter(|_| self.outlined == Some(at));
            pieces.extend(outline.map(Piece::Outline));
        }
        Remains::of(id, pieces)
    }

    /// The messages that the member had discarded before the first gap that no compaction follows.
    fn discarded(&self) -> Clock {
        let compacts = |at: &usize| {
            let mut causes = self.writes[*at].records[0].causes.iter();
            !self.gaps.contains(at) && causes.any(|(id, clock)| clock.get(*id) == 0)
        };
        let start = (0..self.writes.len()).rfind(compacts).unwrap_or(0);
        let end = self.gaps.iter().copied().find(|at| *at >= start);
        let disk = replay(&self.writes[start..end.unwrap_or(self.writes.len())]);
        let mut discarded = disk.received().clone();
        for (sender, count) in disk.received().iter() {
            discarded.set(sender, count - disk.kept(sender).0 as u64);
        }
        discarded
    }

    /// Whether the intact parts show nothing of the member's positions.
    fn has_no_position(&self) -> bool {
        let has_position = |it: &Record<_>| it.consumed > 0 || !it.causes.is_empty();
        self.outlined.is_none() && self.gaps.contains(&0) && !self.intact().any(has_position)
    }

    /// Whether the outline covers all gaps, and the intact records before it have the last message of each sender that it
    /// counts. The repair then needs only the peers that have the damaged batches.
    fn shows_all_counts(&self) -> bool {
        let outlined = &self.writes[..self.outlined.map_or(0, |at| at + 1)];
        let records = |has_gaps: bool| {
            let writes = (0..).zip(outlined);
            let writes = writes.filter(move |(at, _)| !has_gaps || !self.gaps.contains(at));
            writes.flat_map(|(_, write)| write.records.iter())
        };
        self.gaps.iter().all(|at| *at < outlined.len())
            && self.gaps.iter().all(|at| self.writes[*at].is_ordinary)
            && counts_in(records(true)) == counts_in(records(false))
            && self
                .writes
                .iter()
                .flat_map(|it| it.records.iter())
                .all(|it| it.lost.is_empty())
    }

    /// Whether the log has the damage for which the documentation promises to keep the positions.
    fn has_one_simple_gap(&self) -> bool {
        let batches = self.damaged().flat_map(|record| &record.batches);
        let senders = BTreeSet::from_iter(batches.map(|batch| batch.sender));
        let mut records = self.writes.iter().flat_map(|write| write.records.iter());
        let first = records.clone().next();
        senders.len() <= 1
            && self.gaps.windows(2).all(|pair| pair[0] + 1 == pair[1])
            && self.gaps.last().copied() <= self.outlined
            && self.gaps.iter().all(|at| self.writes[*at].is_ordinary)
            && first.is_some_and(|it| !it.batches.is_empty() || !it.causes.is_empty())
            && self.damaged().all(|record| record.causes.is_empty())
            && records.all(|record| record.lost.is_empty())
    }
}

impl Group {
    /// Damages logs and repairs them, each from the damaged logs of the others. If a repair reports a loss, all damage
    /// is undone.
    pub(super) fn damage(&mut self, damage: &Damage) -> Checked {
        let logs = self.damaged_logs(damage);
        let copies = messages_in(logs.values().flat_map(Log::intact));
        let (mut repaired, mut has_failed) = (Vec::new(), false);
        for (&id, log) in logs.iter().filter(|(_, log)| !log.gaps.is_empty()) {
            let absent = damage.absent.filter(|it| logs[it].gaps.is_empty());
            let mut used = messages_in(answering(&logs, absent).flat_map(Log::intact));
            let mut result = self.repair(id, &logs, absent);
            let is_complete = matches!(result, Repair::Complete(_));
            self.note(REPAIRED_WITHOUT_PEER, is_complete && absent.is_some());
            let has_copies = |copies: Messages| messages_in(log.damaged()) & !copies == 0;
            let is_due = has_copies(used) && (log.has_one_simple_gap() || log.shows_all_counts());
            require!(
                REPAIR_COMPLETES,
                is_complete || (!is_due && (absent.is_none() || result == Repair::NeedsAll)),
                "{id} answers {result:?} without {absent:?}"
            );
            if !is_complete && absent.is_some() {
                (result, used) = (self.repair(id, &logs, None), copies);
            }
            if let Repair::Complete(records) = result {
                self.check_nothing_is_lost(id, &logs, &records)?;
                repaired.push((
                    id,
                    records,
                    log.has_one_simple_gap() && has_copies(used),
                    used,
                ));
            } else {
                self.check_failure(id, &logs, copies, &result)?;
                has_failed = true;
            }
        }
        if has_failed {
            return Ok(());
        }
        self.note(REPAIRED_TOGETHER, repaired.len() > 1);
        let before = self.clone();
        for (id, records, ..) in &repaired {
            let member = self.member(*id);
            member.erase();
            member.write(records, false);
        }
        for (id, records, is_simple, copies) in repaired {
            let beginning = Beginning {
                position: records.last().map_or(0, |last| last.consumed),
                skipped: records
                    .first()
                    .map(|it| it.floor.clone())
                    .unwrap_or_default(),
                guessed_from: logs[&id].has_no_position().then(|| total(&self.stored())),
                has_margin: self.changes > 0,
            };
            let application = &mut self.member(id).application;
            let is_new = beginning.position > application.position();
            if is_simple || (!is_new && beginning.guessed_from.is_none()) {
                require!(
                    KEPT_POSITIONS,
                    !is_new,
                    "{id} continues after @{}",
                    beginning.position
                );
                application.forget_consumed();
                self.note(POSITIONS_KEPT, true);
            } else {
                self.check_skipped(id, &logs, copies, &beginning.skipped)?;
                self.begin_anew(id, &beginning)?;
            }
            self.start(id)?;
            self.check_delivers_again(id, &before, &logs[&id], copies)?;
        }
        self.look_for_unrecoverable_cause();
        Ok(())
    }

    fn damaged_logs(&self, damage: &Damage) -> Logs {
        let hit = messages_in(&*self.members[&damage.at].log[damage.writes.start].records);
        let logs = self.members.iter().map(|(id, member)| {
            let is_damaged = |at: &usize| match *id == damage.at {
                true => damage.writes.contains(at),
                false => {
                    damage.also.contains(id) && messages_in(&*member.log[*at].records) & hit != 0
                }
            };
            let outlined =
                (damage.outline_lag).and_then(|lag| member.log.len().checked_sub(lag + 1));
            let log = Log {
                writes: member.log.clone(),
                gaps: (0..member.log.len()).filter(is_damaged).collect(),
                outlined: outlined.filter(|at| member.log[*at].outline.is_some()),
            };
            (*id, log)
        });
        logs.collect()
    }

    fn repair(&self, id: NodeId, logs: &Logs, absent: Option<NodeId>) -> Repair<Record<Parcel>> {
        let peers = self.peers(id).map(|peer| match Some(peer) == absent {
            true => Remains::absent(peer),
            false => logs[&peer].remains(peer),
        });
        Peer::repair(
            &self.members[&id].config,
            logs[&id].remains(id),
            peers.collect(),
        )
    }

    /// Checks that a repair to which all peers have answered has a reason not to complete.
    fn check_failure(
        &mut self,
        id: NodeId,
        logs: &Logs,
        copies: Messages,
        failure: &Repair<Record<Parcel>>,
    ) -> Checked {
        let stored = self.counted(&self.stored());
        let discarded = logs.values().map(|log| self.counted(&log.discarded()));
        let missing = stored & !copies & !discarded.fold(0, |all, some| all | some);
        let mut first_missing = ids(missing).into_iter().map(|id| &self.sent[id]);
        let causes = ids(self.counted(&self.members[&id].stored)).into_iter();
        let causes = causes.fold(0, |all, id| all | self.sent[id].causes);
        let is_right = match failure {
            Repair::Lost { what, .. } if what.starts_with("messages of other members") => {
                causes & (missing | !stored) != 0
            }
            Repair::Lost { what, .. } => first_missing.any(|first| {
                let (sender, number) = (first.sender, first.number);
                let later = self.parcels(sender, number..=self.stored().get(sender));
                let run = later.iter().take_while(|it| copies >> it.id & 1 == 0);
                (number..number + run.count() as u64).any(|last| {
                    what.starts_with(&format!(
                        "messages {number} to {last} of member {}",
                        sender.0
                    ))
                })
            }),
            _ => false,
        };
        require!(
            REPAIR_COMPLETES,
            is_right,
            "{id} answers {failure:?}, and the ids {:?} have no copy",
            ids(missing)
        );
        self.note(REPAIR_FAILS, true);
        Ok(())
    }

    /// Checks that the `records` of a repair have the messages that the member must have. These are the messages in its
    /// intact records, those that any intact record marks as stable, and its own that its outline or any intact record has.
    fn check_nothing_is_lost(
        &self,
        id: NodeId,
        logs: &Logs,
        records: &[Record<Parcel>],
    ) -> Checked {
        let (log, intact) = (&logs[&id], || logs.values().flat_map(Log::intact));
        let mut due = counts_in(log.intact());
        let outlined = &log.writes[..log.outlined.map_or(0, |at| at + 1)];
        let outlined = counts_in(outlined.iter().flat_map(|write| write.records.iter()));
        due.set(id, outlined.get(id).max(counts_in(intact()).get(id)));
        intact().for_each(|record| due.merge(&record.floor));
        let stored = counts_in(records);
        require!(
            REPAIR_REPORTS,
            due <= stored,
            "{id} has {stored:?} of {due:?}"
        );
        let stable = records
            .last()
            .map(|it| it.floor.clone())
            .unwrap_or_default();
        let is_kept = log.intact().all(|record| record.floor <= stable);
        require!(
            REPAIR_DISCARDS,
            is_kept,
            "{id} marks only {stable:?} as stable"
        );
        Ok(())
    }

    /// Checks the messages that a repair with new positions has skipped.
    fn check_skipped(
        &mut self,
        id: NodeId,
        logs: &Logs,
        copies: Messages,
        skipped: &Clock,
    ) -> Checked {
        // Without an intact record, the member may skip what its peers have discarded, like a restored member.
        let mut discarded = logs[&id].discarded();
        if logs[&id].intact().next().is_none() {
            let peers = Vec::from_iter(self.peers(id).map(|peer| logs[&peer].discarded()));
            for (sender, _) in self.stored().iter() {
                let counts = peers.iter().map(|peer| peer.get(sender));
                discarded.set(sender, counts.min().unwrap_or(0));
            }
        }
        require!(
            REPAIR_DISCARDS,
            discarded <= *skipped,
            "{id} skips {skipped:?} of {discarded:?}"
        );
        let finished = self.members[&id].application.finished() | self.counted(&discarded);
        for (sender, last) in skipped.iter() {
            let last = set_of(&self.parcels(sender, last..=last));
            let is_unfinished = last & !finished != 0;
            require!(
                REPAIR_KEEPS,
                !is_unfinished || last & copies == 0,
                "{id} skips {skipped:?}, although the id {:?} has a copy",
                ids(last)
            );
            self.note(REPAIR_SKIPS, is_unfinished);
        }
        Ok(())
    }

    /// Checks that a repaired member has delivered its own messages. If only batches were damaged, and each has a copy, it
    /// must have delivered all that it had before.
    fn check_delivers_again(
        &self,
        id: NodeId,
        before: &Group,
        log: &Log,
        copies: Messages,
    ) -> Checked {
        let (member, earlier) = (&self.members[&id], before.members[&id].application.known);
        let known = member.application.known;
        let own = set_of(&self.parcels(id, 1..=member.stored.get(id)));
        let waiting = ids(own & earlier & !known);
        require!(
            REPAIR_REPORTS,
            waiting.is_empty(),
            "{id} cannot deliver its ids {waiting:?}"
        );
        let is_recoverable = messages_in(log.damaged()) & !copies == 0
            && log
                .damaged()
                .all(|it| it.lost.is_empty() && it.causes.is_empty());
        let missing = ids(earlier & !known);
        require!(
            REPAIR_KEEPS,
            !is_recoverable || missing.is_empty(),
            "{id} omits the ids {missing:?}"
        );
        Ok(())
    }
}
